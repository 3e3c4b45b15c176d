//! `meridian import redis://SOURCE --to redis://NODE`: copies the keys of a running Redis server.
//!
//! One thread does the work with blocking calls. It scans the source, and gives each page of names
//! to `copy`, which uses `read` and `write`. Between pages, `follow` takes the notifications.

mod copy;
mod follow;
mod link;
mod streams;
mod read;
mod url;
mod write;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;

use super::background::{progress, unless_interrupted};
use crate::args::{flag, one};
use crate::terminal::{Format, escape_line};
use crate::{CliError, Environment, connect};
use clap::ArgMatches;
use copy::{Copier, CopySummary};
use follow::Follower;
use link::{Link, LinkSettings};
use read::{CURSOR_START, KeyReader};
use std::env;
use std::os::unix::ffi::OsStringExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use url::RedisUrl;

/// Pause after a look at the notifications has found none.
const IDLE_PAUSE: Duration = Duration::from_millis(20);
/// Time between two checks that the source still announces all changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

struct LiveImport {
    source: RedisUrl,
    target: RedisUrl,
    follows: bool,
    settings: LinkSettings,
}

/// Runs the command.
pub(super) async fn run(
    source: &str,
    target: &str,
    matches: &ArgMatches,
    mut environment: Environment<'_>,
) -> Result<(), CliError> {
    let import = Arc::new(LiveImport::new(source, target, matches, &environment)?);
    let shared = import.clone();
    let mut task = tokio::task::spawn_blocking(move || shared.run());
    // The first signal asks the thread to end. The second one does not wait for it.
    let ended = loop {
        match unless_interrupted(async { Ok((&mut task).await) }).await {
            Ok(ended) => break ended.unwrap_or_else(|error| Err(incomplete(&error.to_string()))),
            Err(error) if import.settings.stops_within(Duration::ZERO) => {
                break Err(incomplete(&format!("{error}; a large key may be only partly copied")));
            }
            Err(_) => import.settings.stop(),
        }
    };
    let summary = ended.map_err(|error| CliError::Failed(escape_line(&error)))?;
    let text = match environment.format(matches) {
        Format::Json => serde_json::to_string(&summary).expect("it is plain data"),
        Format::Text(_) => text(&summary),
    };
    environment.write(text + "\n")?;
    if summary.skipped > 0 { Err(CliError::Exit(1, String::new())) } else { Ok(()) }
}

impl LiveImport {
    fn new(
        source: &str,
        target: &str,
        matches: &ArgMatches,
        environment: &Environment<'_>,
    ) -> Result<LiveImport, CliError> {
        let parse = |role: &str, text| {
            RedisUrl::parse(text).map_err(|cause| {
                let form = "redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]";
                CliError::Usage(format!("invalid URL of the {role}: {cause}; expected {form}"))
            })
        };
        let mut source = parse("source", source)?;
        let mut target = parse("target", target)?;
        if source.database.is_none() && target.database.is_some() {
            let advice = "--to names a database, so the source needs one too, like redis://HOST/0";
            return Err(CliError::Usage(advice.into()));
        }
        if source.password.is_empty() {
            source.password = env::var_os("REDISCLI_AUTH").unwrap_or_default().into_vec();
        }
        if target.password.is_empty() {
            target.password = connect::token(matches, environment)?.unwrap_or_default().into_bytes();
        }
        let timeout = one::<Duration>(matches, "timeout").expect("it has a default");
        let settings = LinkSettings::new(timeout, connect::ca_file(matches, environment));
        Ok(LiveImport { source, target, follows: flag(matches, "follow"), settings })
    }

    fn run(&self) -> Result<CopySummary, String> {
        let (mut copier, mut follower, databases) = self
            .prepare()
            .map_err(|error| format!("{}. Nothing was written", error.trim_end_matches('.')))?;
        for database in databases {
            self.scan(database, &mut copier, &mut follower).map_err(|error| incomplete(&error))?;
        }
        copier.bar.finish_and_clear();
        if let Some(follower) = &mut follower {
            let count = copier.summary.imported;
            eprintln!("meridian: imported keys: {count}; following changes until Ctrl-C");
            copier.bar = progress("followed", None);
            self.follow(&mut copier, follower).map_err(|error| incomplete(&error))?;
        }
        Ok(copier.summary)
    }

    /// Connects, checks both servers, and subscribes. Also returns the databases to scan.
    fn prepare(&self) -> Result<(Copier<'_>, Option<Follower<'_>>, Vec<u32>), String> {
        let open_source = || Link::open("source", &self.source, &self.settings);
        let mut source = open_source()?;
        let mut target = Link::open("target", &self.target, &self.settings)?;
        let ids = [identity(&mut source)?, identity(&mut target)?];
        if source.peer == target.peer || (ids[0].is_some() && ids[0] == ids[1]) {
            return Err("the source and the target are the same server".into());
        }
        // Its INFO lists no databases, so nothing would be copied.
        if source.info("server")?.contains("server_name:meridian") {
            return Err(
                source.failed(&"it is a Meridian node: name the Redis server first, and the node with --to")
            );
        }
        let follower = if self.follows {
            Some(Follower::subscribe(open_source()?, self.source.database)?)
        } else {
            None
        };
        // This waits while the source loads its data, and its list of databases is incomplete.
        source.call(&[b"DBSIZE"])?;
        let mut databases = Vec::from_iter(self.source.database);
        let mut total = 0_u64;
        for line in source.info("keyspace")?.lines() {
            let Some((number, keys)) = keyspace_line(line) else { continue };
            if self.source.database.is_none() {
                databases.push(number);
            }
            if databases.contains(&number) {
                total = total.saturating_add(keys);
                if has_expiring_fields(line) {
                    eprintln!("meridian: warning: fields in database {number} lose their own expiry times");
                }
            }
        }
        let bar = progress("imported", Some(total));
        let mut copier = Copier::new(KeyReader::new(source)?, target, self.target.database, bar);
        databases.iter().try_for_each(|database| copier.select(*database))?;
        Ok((copier, follower, databases))
    }

    fn scan(
        &self,
        database: u32,
        copier: &mut Copier<'_>,
        follower: &mut Option<Follower<'_>>,
    ) -> Result<(), String> {
        let mut cursor = CURSOR_START.to_vec();
        loop {
            if self.settings.stops_within(Duration::ZERO) {
                return Err("interrupted".into());
            }
            copier.select(database)?;
            let keys;
            (cursor, keys) = copier.source.scan(&cursor)?;
            copier.copy(&keys, false)?;
            copier.bar.inc(keys.len() as u64);
            if let Some(follower) = follower
                && follower.listen()?
            {
                follower.copy_waiting(copier)?;
            }
            if cursor == CURSOR_START {
                return Ok(());
            }
        }
    }

    /// Copies changes until the request to stop, including all that were made before it.
    fn follow(&self, copier: &mut Copier<'_>, follower: &mut Follower<'_>) -> Result<(), String> {
        let mut checked = Instant::now();
        let mut pause = Duration::ZERO;
        loop {
            let is_last = self.settings.stops_within(pause);
            follower.listen()?;
            pause = if follower.copy_waiting(copier)? { Duration::ZERO } else { IDLE_PAUSE };
            copier.bar.set_position(copier.summary.updated + copier.summary.deleted);
            if is_last || checked.elapsed() >= CHECK_INTERVAL {
                follower.check(&mut copier.source.link)?;
                checked = Instant::now();
            }
            if is_last {
                return copier.copy_groups();
            }
        }
    }
}

/// Returns the `run_id` of a server. Fails if the server is not one that has all keys.
fn identity(link: &mut Link<'_>) -> Result<Option<String>, String> {
    let info = link.info("server")?;
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
    match field("redis_mode:").or(field("server_mode:")) {
        Some("cluster") => Err(link.failed(&"it is a node of a Redis Cluster, which is not supported")),
        Some("sentinel") => Err(link.failed(&"it is a Sentinel: give the address of the server itself")),
        _ => Ok(field("run_id:").map(String::from)),
    }
}

/// Returns the database and its number of keys from a line like `db0:keys=5,expires=0`.
fn keyspace_line(line: &str) -> Option<(u32, u64)> {
    let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
    Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
}

/// True if a line of `INFO keyspace` counts hashes with HEXPIRE, as Redis or as Valkey does.
fn has_expiring_fields(line: &str) -> bool {
    let mut counts = line.split(',').filter_map(|part| part.split_once('='));
    counts.any(|(name, count)| matches!(name, "subexpiry" | "keys_with_volatile_items") && count != "0")
}

fn incomplete(cause: &str) -> String {
    format!("the import is incomplete, and can be repeated: {cause}")
}

fn text(summary: &CopySummary) -> String {
    let others = [
        (summary.skipped, "skipped keys"),
        (summary.skipped_expired, "keys that expired or were deleted during the scan"),
        (summary.updated, "followed writes"),
        (summary.deleted, "followed deletions"),
    ];
    let others = others.iter().filter(|(count, _)| *count > 0);
    let lines: String = others.map(|(count, what)| format!("\n{what}: {count}")).collect();
    format!("imported keys: {}{lines}", summary.imported)
}

#[cfg(test)]
mod tests;
