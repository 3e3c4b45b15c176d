//! `meridian bucket`: shows and sets the policy of a bucket, which determines the types of new keys
//! and their time to live.

use super::args::{self, one};
use super::table::{Cell, Column, TextTable};
use super::terminal::{Format, Terminal};
use super::{CliError, Environment, admin, contents};
use clap::{Arg, ArgMatches, Command};
use meridian_api::{input, ttl};
use meridian_client::{Client, Policy};
use meridian_core::base::name::Bucket;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let name = || {
        Arg::new("BUCKET").required(true).help("Name of the bucket, like users").value_parser(args::bucket)
    };
    let list = Command::new("list").alias("ls").about("Lists the buckets with their policies").after_help(
        "A terminal gets all buckets that have keys or a policy. With --json or in a pipe, only those\n\
         with a policy are listed: `meridian ls` lists those with keys.",
    );
    let show = Command::new("show").about("Prints the policy of a bucket").arg(name());
    let default =
        Arg::new("DEFAULT").value_name("OPERATION=TYPE").num_args(1..).required_unless_present("ttl");
    let default_help = "Type of a key that the operation creates, like put=multi. Operations: put, observe, increment, \
         add, remove, clear, enable, disable";
    let ttl = Arg::new("ttl").long("ttl").value_name("TTL").value_parser(args::time_to_live);
    let ttl = ttl.help("Time after which a key expires, unless a write says otherwise, like 30m");
    let declare = Command::new("declare")
        .about("Sets the policy of a bucket, in place of the previous one. Existing keys keep their type")
        .args([name(), default.help(default_help).value_parser(parse_default), ttl])
        .after_help(
            "Examples:\n  \
             meridian bucket declare users put=multi observe=min\n  \
             meridian bucket declare sessions --ttl 30m",
        );
    let forget =
        Command::new("forget").about("Removes the policy of a bucket, but none of its keys").arg(name());
    Command::new("bucket")
        .about("Shows and sets the types that new keys of a bucket get, and their time to live")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([list, show, declare, forget].map(admin::with_arguments))
        .after_help(
            "Examples:\n  \
             meridian bucket declare users put=multi observe=min\n  \
             meridian bucket show users\n  \
             meridian bucket list\n  \
             meridian bucket forget users",
        )
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let (verb, matches) = matches.subcommand().expect("clap requires one");
    let client = admin::access(matches, &environment).await?.client(matches, &environment)?;
    let format = environment.format(matches);
    if verb == "list" {
        return match format {
            Format::Json => list_policies(&client, &mut environment).await,
            Format::Text(terminal) => environment.write(overview(&client, terminal).await?).map(drop),
        };
    }
    let name = one::<Bucket>(matches, "BUCKET").expect("clap requires it");
    let bucket = client.bucket(name.as_str());
    let (json, text) = match verb {
        "show" => {
            let policy = bucket.policy().await?;
            let declared = policy.is_some();
            let policy = policy.unwrap_or_default();
            let text = if declared { defaults(&policy, "\n") } else { "no policy".into() };
            (PolicyJson { declared: Some(declared), ..PolicyJson::new(name.as_str(), &policy) }.json(), text)
        }
        _ => {
            if verb == "declare" {
                bucket.declare(&policy(matches)?).await?;
            } else {
                bucket.forget_policy().await?;
            }
            (json!({"bucket": name.as_str(), "ok": true}).to_string(), "ok".into())
        }
    };
    let output = if format == Format::Json { json } else { text };
    environment.write(output + "\n").map(|_| ())
}

async fn list_policies(client: &Client, environment: &mut Environment<'_>) -> Result<(), CliError> {
    let mut policies = client.policies();
    while let Some(page) = policies.next_page().await? {
        let lines: String =
            page.iter().map(|(name, policy)| PolicyJson::new(name, policy).json() + "\n").collect();
        if !environment.write(lines)? {
            break;
        }
    }
    Ok(())
}

/// Returns a table of the buckets that have keys or a policy.
async fn overview(client: &Client, terminal: Terminal) -> Result<String, CliError> {
    let mut policies = BTreeMap::new();
    let mut pages = client.policies();
    while let Some(page) = pages.next_page().await? {
        policies.extend(page);
    }
    let mut rows = BTreeMap::new();
    // A token may be allowed to read the policies, and not the keys.
    let is_counted = match add_sizes(client, &mut rows).await {
        Ok(is_complete) => is_complete,
        Err(error) => {
            eprintln!("meridian: warning: cannot list the buckets that hold keys: {error}");
            false
        }
    };
    for name in policies.keys() {
        let cells = if is_counted { [name.as_str(), "0", "0 B"] } else { [name.as_str(), "?", "?"] };
        rows.entry(name.clone()).or_insert_with(|| cells.map(Cell::new).into());
    }
    if rows.is_empty() {
        let text =
            if is_counted { "no buckets: the first `meridian put` creates one\n" } else { "no policies\n" };
        return Ok(text.into());
    }
    for (name, row) in &mut rows {
        row.push(Cell::new(&policies.get(name).map_or("none".into(), |policy| defaults(policy, " "))));
    }
    let columns = vec![
        Column::left("BUCKET"),
        Column::right("KEYS"),
        Column::right("SIZE"),
        Column::truncated("POLICY"),
    ];
    Ok(TextTable::new(terminal, columns).lines(rows.into_values().collect()))
}

/// Adds a row for each bucket that holds keys. Returns false if a placement cannot be reached.
async fn add_sizes(client: &Client, rows: &mut BTreeMap<String, Vec<Cell>>) -> Result<bool, CliError> {
    let mut buckets = client.buckets();
    while let Some(page) = buckets.next_page().await? {
        rows.extend(page.iter().map(|size| (size.bucket.clone(), contents::row(size))));
    }
    let mut is_complete = true;
    for name in buckets.unreachable() {
        contents::warn_unreachable(name);
        is_complete = false;
    }
    Ok(is_complete)
}

/// Formats a policy as `declare` accepts it: `observe=min put=multi`.
fn defaults(policy: &Policy, separator: &str) -> String {
    let defaults = policy.defaults.iter().map(|(operation, named)| format!("{operation}={named}"));
    let ttl = policy.ttl.map(|ttl| format!("--ttl {}", ttl::format(ttl)));
    defaults.chain(ttl).collect::<Vec<_>>().join(separator)
}

/// A policy in the format of the HTTP API.
#[derive(Serialize)]
struct PolicyJson<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    declared: Option<bool>,
    #[serde(flatten)]
    policy: &'a Policy,
}

impl<'a> PolicyJson<'a> {
    fn new(bucket: &'a str, policy: &'a Policy) -> PolicyJson<'a> {
        PolicyJson { bucket, declared: None, policy }
    }

    fn json(&self) -> String {
        serde_json::to_string(self).expect("strings can be written")
    }
}

// -- parsing --------------------------------------------------------------------------------------

fn parse_default(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((operation, named)) if !operation.is_empty() && !named.is_empty() => {
            Ok((input::word(operation), named.into()))
        }
        _ => Err("expected OPERATION=TYPE, like put=multi".into()),
    }
}

fn policy(matches: &ArgMatches) -> Result<Policy, CliError> {
    let mut policy = Policy { ttl: one(matches, "ttl"), ..Policy::default() };
    for (operation, named) in matches.get_many::<(String, String)>("DEFAULT").into_iter().flatten() {
        if operation == "ttl" {
            if policy.ttl.replace(args::time_to_live(named).map_err(CliError::Usage)?).is_some() {
                return Err(CliError::Usage("the time to live is given twice".into()));
            }
        } else if policy.defaults.insert(operation.clone(), named.clone()).is_some() {
            return Err(CliError::Usage(format!("duplicate operation {operation}")));
        }
    }
    Ok(policy)
}
