//! The requests of the comparison: those of other tests, random Redis commands, and those in the
//! files beside this one.
//!
//! In these files, a line with `((a ~ b))` stands for one line with `a` and one with `b`, and
//! `<<3*a>>` stands for `aaa`.

use super::differences::ANY;
use super::generator::{Database, Generator};
use anyhow::{Context as _, Result};
use meridian_redis::codec::{Parser, REQUEST_BYTES_MAX};
use std::fs;
use std::path::Path;

/// Number of random forms of commands for each kind of database.
const RANDOM_FORMS: usize = 4_000;
/// Maximum number of bytes of a word in the label of a Redis command.
const WORD_BYTES_MAX: usize = 60;

pub(super) enum Request {
    /// A line of the form `METHOD TARGET [BODY][|HEADER]…`.
    Http(String),
    Redis(Vec<Vec<u8>>),
    /// A line for `sh`, in which `meridian` is the binary of the side.
    Shell(String),
}

impl Request {
    /// Parses an inline Redis command.
    pub(super) fn redis(line: &str) -> Result<Request> {
        let words = Parser::default().parse(&mut format!("{line}\n").as_bytes(), REQUEST_BYTES_MAX)?;
        let whole =
            |word: Vec<u8>| str::from_utf8(&word).map_or_else(|_| word.clone(), |text| repeated(text).into());
        Ok(Request::Redis(words.context("an empty command")?.into_iter().map(whole).collect()))
    }

    /// Returns the text by which masks and reasons name the request.
    pub(super) fn label(&self) -> String {
        let shown = |word: &Vec<u8>| match word.get(..WORD_BYTES_MAX) {
            Some(start) => format!("{}{ANY}", start.escape_ascii()),
            None => word.escape_ascii().to_string(),
        };
        match self {
            Request::Http(line) | Request::Shell(line) => line.clone(),
            Request::Redis(words) => {
                let name = String::from_utf8_lossy(&words[0]).to_uppercase();
                [name].into_iter().chain(words[1..].iter().map(shown)).collect::<Vec<_>>().join(" ")
            }
        }
    }
}

/// Returns all requests, in their order.
pub(super) fn all() -> Result<Vec<Request>> {
    let mut all = own()?;
    // Of the help, only the names of the options are a promise.
    let options =
        |command| format!("meridian {command} --help | grep -oE '^ +(-., )?--[a-z-]+' | tr -d ' ' | sort");
    all.extend(commands().map(|command| Request::Shell(options(command))));
    all.extend(random_commands()?);
    // Some metrics exist only once they have counted something.
    all.push(Request::Http("GET /metrics".into()));
    Ok(all)
}

/// Returns the requests that are written down, here or for other tests.
pub(super) fn own() -> Result<Vec<Request>> {
    let mut all = Vec::new();
    // It makes all later revisions depend on the clock.
    let (last, http): (Vec<_>, _) =
        http_lines()?.into_iter().partition(|it| it.contains("/restore/revision"));
    for line in http {
        let is_stream = line.starts_with("GET /v1/watch/") || line.starts_with("GET /v1/backup/");
        if !is_stream && let Some(target) = line.strip_prefix("GET ") {
            all.push(Request::Http(format!("HEAD {target}")));
        }
        all.push(Request::Http(line));
    }
    for line in redis_lines()? {
        all.push(Request::redis(&line)?);
    }
    all.extend(read("shell.txt")?.iter().flat_map(|line| alternatives(line)).map(Request::Shell));
    all.extend(last.into_iter().map(Request::Http));
    Ok(all)
}

/// Returns the commands in the reference of the command line, like `cluster status`.
pub(super) fn commands() -> impl Iterator<Item = &'static str> {
    include_str!("../../../docs/cli.md").lines().filter_map(|line| line.strip_prefix("### meridian "))
}

/// Returns the lines of a file beside this one, without comments and empty lines.
pub(super) fn read(name: &str) -> Result<Vec<String>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/answers").join(name);
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(without_comments(&text).map(String::from).collect())
}

/// Writes out each `<<COUNT*TEXT>>`.
pub(super) fn repeated(line: &str) -> String {
    let first = || {
        let (before, rest) = line.split_once("<<")?;
        let (inner, after) = rest.split_once(">>")?;
        let (count, text) = inner.split_once('*')?;
        Some(format!("{before}{}{}", text.repeat(count.parse().ok()?), repeated(after)))
    };
    first().unwrap_or_else(|| line.into())
}

fn http_lines() -> Result<Vec<String>> {
    let seed = include_str!("../../cluster/openapi/seed.txt");
    let reads = include_str!("../../cluster/openapi/reads.txt")
        .replace("LEASE", "$lease")
        .replace("READER", "$token");
    let grants = r#"200 POST /v1/leases {"ttl":"1h"}
201 POST /v1/tokens {"name":"reader","allow":["read"],"buckets":["*"]}"#;
    let mut lines = Vec::new();
    for text in [&seed.replace('@', "users"), grants, &reads, &seed.replace('@', "all")] {
        // The expected status is that of a cluster of today's code.
        lines.extend(without_comments(text).map(|line| line["200 ".len()..].to_owned()));
    }
    lines.extend(read("http.txt")?.iter().flat_map(|line| alternatives(line)));
    Ok(lines)
}

fn redis_lines() -> Result<Vec<String>> {
    let mut lines = Vec::new();
    // A key that lives for 100 ms would make the replies depend on a race.
    let examples = include_str!("../../kit/decoders/commands.txt").replace(" 100", " 100000");
    for protocol in ["HELLO 2", "HELLO 3"] {
        lines.push(protocol.into());
        for example in examples.split("\n\n") {
            let database = if example.starts_with("QUEUE") { "SELECT 16" } else { "SELECT 0" };
            let commands = example.lines().filter(|line| !["QUEUE", "NODE", "PAUSE"].contains(line));
            lines.extend([database, "FLUSHDB"].into_iter().chain(commands).map(String::from));
        }
    }
    lines.push("QUIT".into());
    lines.extend(read("redis.txt")?.iter().flat_map(|line| alternatives(line)));
    Ok(lines)
}

fn random_commands() -> Result<Vec<Request>> {
    let mut all = Vec::new();
    let kinds = [(Database::Whole, ["HELLO 2", "SELECT 0"]), (Database::Queue, ["HELLO 3", "SELECT 16"])];
    for (seed, (database, first)) in (1..).zip(kinds) {
        for line in first {
            all.push(Request::redis(line)?);
        }
        let mut generator = Generator::new(seed, database);
        (generator.is_recent, generator.may_sort) = (true, false);
        for count in 0..RANDOM_FORMS {
            // In a full database, too many commands would find a key of another type.
            if count.is_multiple_of(200) {
                all.push(Request::redis("FLUSHDB")?);
            }
            let commands = generator.commands(true);
            // After a random pick the two sides would have different data.
            if !commands[0][0].eq_ignore_ascii_case(b"SPOP") {
                all.extend(commands.into_iter().map(Request::Redis));
            }
        }
    }
    Ok(all)
}

fn without_comments(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns a line for each combination of the choices in `((a ~ b))`.
fn alternatives(line: &str) -> Vec<String> {
    let Some((before, rest)) = line.split_once("((") else { return vec![line.into()] };
    let (choices, after) = rest.split_once("))").expect("the choices end");
    choices.split(" ~ ").flat_map(|choice| alternatives(&format!("{before}{choice}{after}"))).collect()
}
