//! `meridian ls` without a bucket, and `meridian del` with `--prefix` or `--all`.

use super::args::{DeleteArg, KeyArg, flag, one};
use super::table::{Cell, Column, TextTable};
use super::terminal::{Format, escape_bytes};
use super::{CliError, Environment, connect};
use clap::ArgMatches;
use meridian_client::{BucketSize, Client, Deleted, Deletion, Level};
use meridian_core::base::name::Bucket;
use serde_json::json;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

/// Lists the buckets that hold keys.
pub(super) async fn list(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let mut buckets = connect::client(matches, &environment)?.buckets();
    let columns = vec![Column::left("BUCKET"), Column::right("KEYS"), Column::right("SIZE")];
    let mut table = match environment.format(matches) {
        Format::Text(terminal) => Some(TextTable::new(terminal, columns)),
        Format::Json => None,
    };
    let limit = one::<u64>(matches, "limit").and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX);
    let mut listed = 0;
    while listed < limit
        && let Some(mut page) = buckets.next_page().await?
    {
        page.truncate(limit - listed);
        listed += page.len();
        let line = |size| serde_json::to_string(size).expect("a size is plain data") + "\n";
        let text = match &mut table {
            Some(table) if !page.is_empty() => table.lines(page.iter().map(row).collect()),
            _ => page.iter().map(line).collect(),
        };
        if !environment.write(text)? {
            return Ok(());
        }
    }
    for name in buckets.unreachable() {
        warn_unreachable(name);
    }
    if listed == 0 && table.is_some() {
        environment.write("no buckets with keys\n")?;
    }
    Ok(())
}

/// Says that a listing lacks the buckets of a placement.
pub(super) fn warn_unreachable(placement: &str) {
    eprintln!(
        "meridian: warning: the placement `{}` cannot be reached, so its buckets are left out",
        escape_bytes(placement.as_bytes())
    );
}

/// Returns the cells for the name of a bucket, its number of keys and its size.
pub(super) fn row(size: &BucketSize) -> Vec<Cell> {
    let mark = match size {
        BucketSize { more: true, .. } => ">",
        BucketSize { exact: false, .. } => "~",
        _ => "",
    };
    let unit = [(1e12, "TB"), (1e9, "GB"), (1e6, "MB"), (1e3, "kB")]
        .into_iter()
        .find(|(unit, _)| size.bytes as f64 >= *unit);
    let bytes = match unit {
        Some((unit, name)) => format!("{mark}{:.1} {name}", size.bytes as f64 / unit),
        None => format!("{mark}{} B", size.bytes),
    };
    vec![Cell::new(&size.bucket), Cell::new(&format!("{mark}{}", size.keys)), Cell::new(&bytes)]
}

/// True if `del` is for many keys, and not for one.
pub(super) fn deletes_many(matches: &ArgMatches) -> bool {
    matches!(one(matches, "KEY"), Some(DeleteArg::Bucket(_)))
        || ["all", "dry-run"].iter().any(|name| flag(matches, name))
        || matches.contains_id("prefix")
}

/// Deletes the keys with a prefix, after it has counted them and asked.
pub(super) async fn delete(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let (bucket, prefix) = selection(matches)?;
    let client = connect::client(matches, &environment)?;
    let at_level = |deletion: Deletion| match one::<String>(matches, "consistency").as_deref() {
        Some("region_quorum") => deletion.at_region_quorum(),
        Some("quorum") => deletion.at(Level::Quorum),
        Some("all") => deletion.at(Level::All),
        _ => deletion,
    };
    let keys = client.bucket(bucket.as_str());
    let deletion =
        || at_level(prefix.clone().map_or_else(|| keys.delete_all(), |prefix| keys.delete_prefix(prefix)));
    let described = |count: u64| {
        let start = prefix.as_ref().map(|prefix| format!(" with the prefix `{}`", escape_bytes(prefix)));
        let noun = if count == 1 { "key" } else { "keys" };
        format!("{count} {noun}{} in the bucket {}", start.unwrap_or_default(), bucket.as_str())
    };
    let is_dry_run = flag(matches, "dry-run");
    let mut count = None;
    if is_dry_run || !flag(matches, "yes") {
        if !is_dry_run && environment.terminal.is_none() {
            return Err(CliError::Usage(
                "cannot ask for confirmation without a terminal: use --yes, or --dry-run to count the keys"
                    .into(),
            ));
        }
        count = Some(deletion().dry_run().await?.keys);
    }
    let Deleted { keys, unconfirmed, .. } = match count {
        Some(count) if is_dry_run => {
            let json = json!({"bucket": bucket.as_str(), "keys": count});
            return print(matches, &mut environment, &json, &described(count));
        }
        Some(0) => Deleted::default(),
        Some(count) => {
            environment.confirm(&format!("This deletes {}, and cannot be undone", described(count)))?;
            run(deletion()).await?
        }
        None => run(deletion()).await?,
    };
    if unconfirmed > 0 {
        eprintln!(
            "applied, but the level is not reached yet for {unconfirmed} keys: the other nodes follow later"
        );
    }
    let json = json!({"bucket": bucket.as_str(), "deleted": keys});
    print(matches, &mut environment, &json, &format!("deleted {}", described(keys)))
}

/// Returns the bucket, and the prefix unless all keys are meant.
fn selection(matches: &ArgMatches) -> Result<(Bucket, Option<Vec<u8>>), CliError> {
    let prefix = one::<OsString>(matches, "prefix").map(OsString::into_vec);
    let problem = match one(matches, "KEY") {
        Some(DeleteArg::Bucket(_)) if prefix.as_ref().is_some_and(Vec::is_empty) => {
            "the prefix is empty: to delete every key of the bucket, use --all"
        }
        Some(DeleteArg::Bucket(bucket)) if prefix.is_some() || flag(matches, "all") => {
            return Ok((bucket, prefix));
        }
        Some(DeleteArg::Bucket(_)) => {
            "expected BUCKET/KEY, like users/42, or a bucket with --prefix or --all"
        }
        _ => "expected a bucket without a key, like `meridian del users --prefix 42/`",
    };
    Err(CliError::Usage(problem.into()))
}

async fn run(mut deletion: Deletion) -> Result<Deleted, CliError> {
    let mut total = Deleted::default();
    loop {
        match deletion.step().await {
            Ok(Some(so_far)) => total = so_far,
            Ok(None) => return Ok(total),
            Err(error) if total.keys == 0 => return Err(error.into()),
            Err(error) => {
                let (error, keys) = (CliError::from(error), total.keys);
                let rest = "repeat the command to delete the rest";
                return Err(CliError::Failed(format!("{error}\nAt least {keys} keys are deleted: {rest}")));
            }
        }
    }
}

fn print(
    matches: &ArgMatches,
    environment: &mut Environment<'_>,
    json: &serde_json::Value,
    text: &str,
) -> Result<(), CliError> {
    let line =
        if environment.format(matches) == Format::Json { format!("{json}\n") } else { format!("{text}\n") };
    environment.write(line).map(|_| ())
}

/// Returns advice for the deletion of a key that looks like a pattern, unless the key exists.
pub(super) async fn pattern_advice(client: &Client, KeyArg { bucket, key }: &KeyArg) -> Option<String> {
    let key = key.as_bytes();
    let prefix = key.strip_suffix(b"*")?;
    // A token that may only write cannot look, and gets the advice too.
    let first = client.bucket(bucket.as_str()).keys().prefix(key).page_size(1).next().await;
    if first.is_ok_and(|first| first.is_some_and(|first| first.key == key)) {
        return None;
    }
    let quoted = escape_bytes(prefix).replace('\'', r"'\''");
    let option = if prefix.is_empty() { "--all".into() } else { format!("--prefix='{quoted}'") };
    Some(format!(
        "`*` is not a wildcard, and matches no other key: to delete keys by --prefix, use `meridian del {} {option}`",
        bucket.as_str()
    ))
}
