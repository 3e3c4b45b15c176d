//! `meridian ls`: lists the keys of a bucket, one page at a time, so its memory does not grow with
//! the bucket.

use super::args::{self, ScopeArg, flag, one};
use super::table::{Cell, Column, TextTable};
use super::terminal::{Format, on_one_line};
use super::{CliError, Environment, connect, contents};
use clap::builder::styling::AnsiColor;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use meridian_api::kv::{key_path, key64, with_parameter};
use meridian_api::listing::{KeyEntry, KeyPage};
use meridian_api::strong::is_strong;
use meridian_client::{Client, Code, Keys, Method, Request};
use meridian_core::base::name::Bucket;
use serde_json::json;
use serde_json::value::RawValue;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

/// Maximum number of entries that a node returns in a page.
const PAGE_MAX: u64 = 1_000;
/// Options that select a range of keys.
const BOUNDS: [(&str, &str); 3] = [
    ("prefix", "List only keys that start with KEY"),
    ("start", "List only keys from KEY on"),
    ("end", "List only keys before KEY"),
];

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let name = Arg::new("BUCKET")
        .help("Bucket, like users, or bucket and prefix, like users/42/; without it the buckets are listed")
        .value_parser(OsStringValueParser::new().try_map(args::scope));
    let bounds = BOUNDS.map(|(bound, help)| {
        let arg = Arg::new(bound).long(bound).value_name("KEY").help(help);
        arg.value_parser(value_parser!(OsString)).allow_hyphen_values(true).requires("BUCKET")
    });
    let set = |name, help| Arg::new(name).long(name).help(help).action(ArgAction::SetTrue).requires("BUCKET");
    let delimiter = Arg::new("delimiter").long("delimiter").value_name("TEXT").value_parser(delimiter);
    let limit = Arg::new("limit").long("limit").value_name("N").value_parser(value_parser!(u64).range(1..));
    let ls =
        Command::new("ls").about("Lists the keys of a bucket in byte order, or the buckets that hold keys");
    connect::with_arguments(ls.aliases(["list", "keys"]).arg(name))
        .args(bounds)
        .args([
            set("reverse", "List in reverse order"),
            delimiter.requires("BUCKET").help("Group keys by the part up to TEXT, like directories"),
            limit.help("Maximum number of entries [default: all]"),
            set("values", "Include the values"),
        ])
        .after_help(
            "Examples:\n  \
             meridian ls    (~ marks an estimate, and > a number that is too low)\n  \
             meridian ls users/42/    (the same as `ls users --prefix 42/`)\n  \
             meridian ls users --delimiter /\n  \
             meridian ls users --values --limit 10 --reverse\n  \
             meridian ls users | jq -r .key",
        )
}

/// Lists the keys.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let Some(ScopeArg { bucket, prefix }) = args::given_scope(matches)? else {
        return contents::list(matches, environment).await;
    };
    let client = connect::client(matches, &environment)?;
    let mut left = one::<u64>(matches, "limit").unwrap_or(u64::MAX);
    let mut keys = keys(&client, &bucket, &prefix, matches);
    let mut output = ListOutput::new(environment.format(matches), &bucket, flag(matches, "values"));
    let mut is_empty = true;
    // A table shows only the beginning of a value.
    let needs_values = flag(matches, "values") && matches!(output, ListOutput::Json);
    let is_large =
        |entry: &Entry<'_>| needs_values && entry.key.as_ref().is_some_and(|key| key.page_required);
    while left > 0
        && let Some(page) = keys.next_page_as_given().await?
    {
        let mut entries =
            entries(page.get(), flag(matches, "reverse")).map_err(|_| CliError::unexpected_response())?;
        entries.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        left -= entries.len() as u64;
        is_empty &= entries.is_empty();
        for part in entries.chunk_by(|one, next| !is_large(one) && !is_large(next)) {
            let text = match part {
                [entry] if is_large(entry) => line_with_value(&client, &bucket, entry).await?,
                _ => output.page(part),
            };
            if !environment.write(text)? {
                return Ok(());
            }
        }
    }
    match output {
        ListOutput::Table(_) if is_empty && prefix.contains(&b'*') => environment
            .write("no keys: `*` is not a wildcard, so give only the beginning of the keys\n")
            .map(drop),
        ListOutput::Table(_) if is_empty => environment.write("no keys\n").map(|_| ()),
        _ => Ok(()),
    }
}

/// Fetches a value that is too large for a listing. Returns no line if the key is gone by now.
async fn line_with_value(client: &Client, bucket: &Bucket, entry: &Entry<'_>) -> Result<String, CliError> {
    let mut key = entry.key.clone().expect("only keys have values");
    let path = key_path(bucket.as_str(), &entry.name);
    let path = with_parameter(&path, "type", key.kind.as_deref().unwrap_or_default());
    let answer = match client.send_paged(Request::new(Method::GET, path)).await {
        Err(error) if error.code() == Some(Code::KeyNotFound) => return Ok(String::new()),
        answer => answer?,
    };
    key.value = Some(serde_json::from_slice(&answer.body).map_err(|_| CliError::unexpected_response())?);
    key.page_required = false;
    Ok(on_one_line(&serde_json::to_string(&key).expect("an entry is plain data")) + "\n")
}

fn keys(client: &Client, bucket: &Bucket, prefix: &[u8], matches: &ArgMatches) -> Keys {
    let bound = |name: &str| one::<OsString>(matches, name).map(|bytes| bytes.as_bytes().to_vec());
    let limit = one::<u64>(matches, "limit").unwrap_or(PAGE_MAX).min(PAGE_MAX);
    let mut keys = client.bucket(bucket.as_str()).keys().page_size(limit as u16);
    if !prefix.is_empty() {
        keys = keys.prefix(prefix);
    }
    if let Some(start) = bound("start") {
        keys = keys.start(start);
    }
    if let Some(end) = bound("end") {
        keys = keys.end(end);
    }
    if let Some(delimiter) = one::<String>(matches, "delimiter") {
        keys = keys.delimiter(&delimiter);
    }
    if flag(matches, "reverse") {
        keys = keys.reverse();
    }
    if flag(matches, "values") {
        keys = keys.with_values();
    }
    keys
}

fn delimiter(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("expected at least one character, like /".into()) } else { Ok(text.into()) }
}

// -- the response of a node -----------------------------------------------------------------------

/// A key in the response.
type ListedKey<'a> = KeyEntry<'a, &'a RawValue>;

/// A key, or a prefix that several keys share.
pub(super) struct Entry<'a> {
    /// Bytes of the key or prefix.
    name: Vec<u8>,
    json: String,
    /// Details, if it is a key.
    key: Option<ListedKey<'a>>,
}

pub(super) type Parsed<T> = Result<T, Box<dyn std::error::Error>>;

/// Returns the entries of a page in byte order. The response has separate lists of keys and
/// prefixes.
fn entries(page: &str, reverse: bool) -> Parsed<Vec<Entry<'_>>> {
    let page: KeyPage<&RawValue> = serde_json::from_str(page)?;
    let mut entries = page.keys.iter().copied().map(Entry::of_key).collect::<Parsed<Vec<_>>>()?;
    for name in page.prefix_bytes()? {
        let json = match str::from_utf8(&name) {
            Ok(text) => json!({"prefix": text}),
            Err(_) => json!({"prefix64": key64(&name)}),
        };
        entries.push(Entry { name, json: json.to_string(), key: None });
    }
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    if reverse {
        entries.reverse();
    }
    Ok(entries)
}

impl<'a> Entry<'a> {
    /// Parses a key.
    pub(super) fn of_key(json: &'a RawValue) -> Parsed<Entry<'a>> {
        let key: ListedKey<'a> = serde_json::from_str(json.get())?;
        let name = key.key_bytes()?;
        Ok(Entry { name, json: on_one_line(json.get()), key: Some(key) })
    }
}

// -- output ---------------------------------------------------------------------------------------

/// Output of keys, page by page.
pub(super) enum ListOutput {
    /// JSON, one line for each key.
    Json,
    /// A table.
    Table(TextTable),
}

impl ListOutput {
    /// Creates the output in a format.
    pub(super) fn new(format: Format, bucket: &Bucket, with_values: bool) -> ListOutput {
        match format {
            Format::Json => ListOutput::Json,
            Format::Text(terminal) => {
                ListOutput::Table(TextTable::new(terminal, columns(bucket, with_values)))
            }
        }
    }

    /// Formats some keys.
    pub(super) fn page(&mut self, entries: &[Entry<'_>]) -> String {
        match self {
            ListOutput::Json => entries.iter().map(|entry| format!("{}\n", entry.json)).collect(),
            ListOutput::Table(table) => table.lines(entries.iter().map(row).collect()),
        }
    }
}

fn columns(bucket: &Bucket, with_values: bool) -> Vec<Column> {
    let mut columns = vec![Column::left("KEY"), Column::left("TYPE"), Column::right("BYTES")];
    columns.extend(is_strong(bucket.as_str()).then(|| Column::right("REVISION")));
    columns.extend(with_values.then(|| Column::truncated("VALUE")));
    columns
}

fn row(entry: &Entry<'_>) -> Vec<Cell> {
    let name = Cell::from_bytes(&entry.name);
    let Some(key) = &entry.key else {
        return vec![name.painted(AnsiColor::Blue).bold(), Cell::new(""), Cell::new(""), Cell::new("")];
    };
    let kind = key.kind.as_deref().unwrap_or_default();
    let kind = if key.deleted {
        Cell::new("deleted").painted(AnsiColor::Red)
    } else if key.types.is_empty() {
        Cell::new(kind).painted(AnsiColor::Cyan)
    } else {
        Cell::new(&format!("{kind}: {}", key.types.join(", "))).painted(AnsiColor::Red)
    };
    let bytes = key.bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
    let revision = key.revision.map(|revision| Cell::new(&revision.to_string()));
    [name, kind, Cell::new(&bytes)].into_iter().chain(revision).chain([Cell::new(&value(key))]).collect()
}

/// Returns the value for the table: a string without quotes, anything else as JSON.
fn value(key: &ListedKey<'_>) -> String {
    match key.value {
        Some(json) => serde_json::from_str::<String>(json.get()).unwrap_or_else(|_| on_one_line(json.get())),
        None if key.page_required => "(too many members to list)".into(),
        None => String::new(),
    }
}
