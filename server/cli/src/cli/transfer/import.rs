//! `meridian import`: checks a whole file, and then writes its records as keys.

use super::background::{progress, unless_interrupted};
use super::format::Record;
use super::live;
use super::repeats::Repeats;
use super::source::{ImportFile, Records};
use super::writer::KeyWriter;
use crate::cli::args::{bucket, flag, one};
use crate::cli::terminal::{Format, escape_bytes, escape_line};
use crate::cli::{CliError, Environment, connect};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use meridian_api::strong::is_strong;
use meridian_core::cell::Type;
use serde::Serialize;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

/// A file, and the options for reading it.
pub(super) struct Import {
    pub(super) file: ImportFile,
    pub(super) field: Option<String>,
    pub(super) is_csv: bool,
    pub(super) is_strong: bool,
    pub(super) skips_conflicts: bool,
    pub(super) pushes_items: bool,
}

/// The numbers of keys that were written and left out. Conflicts count as records.
#[derive(Default, Serialize)]
struct ImportSummary {
    imported: u64,
    skipped_expired: u64,
    skipped_leased: u64,
    skipped_items: u64,
    skipped_conflicts: u64,
}

/// Returns the command-line definition.
pub(in crate::cli) fn command() -> Command {
    let set = |name, help| Arg::new(name).long(name).help(help).action(ArgAction::SetTrue);
    let file = Arg::new("FILE").value_parser(value_parser!(PathBuf));
    let key = Arg::new("key").long("key").value_name("FIELD");
    let to = Arg::new("to").long("to").value_name("URL");
    let to = to.conflicts_with_all(["FILE", "key", "csv", "skip-conflicts", "push-items", "endpoint"]);
    // A URL is parsed later, because an error here would show its password.
    let first =
        |text: &str| if is_url(text) { Ok(text.to_owned()) } else { bucket(text).map(|_| text.into()) };
    let command = Command::new("import")
        .about("Writes an export, a JSON or CSV file, or the data of a Redis server as keys")
        .override_usage(
            "meridian import [OPTIONS] <BUCKET> <FILE>\n       \
             meridian import [OPTIONS] redis://SOURCE --to redis://NODE",
        );
    connect::with_arguments(
        command.args([
            Arg::new("BUCKET")
                .help("Name of the bucket, like users, or the URL of a Redis server")
                .required(true)
                .value_parser(first),
            file.help("File to read, or - for standard input"),
            key.help("Read JSON Lines, a JSON array or CSV, and store each record under its FIELD"),
            set("csv", "Read CSV, even if the file begins with [ or {").requires("key"),
            set("skip-conflicts", "Import only the first type of a key or field that has several"),
            set("push-items", "Push the items of queues, under new names [default: leave them out]"),
            to.help("Redis port of the node that gets the keys of the Redis server"),
            set("follow", "With --to: go on copying the keys that change, until Ctrl-C"),
        ]),
    )
    .after_help(
        "Examples:\n  \
         meridian import users users.jsonl\n  \
         meridian import users people.csv --key email\n  \
         gunzip < orders.json.gz | meridian import orders - --key id\n  \
         meridian import redis://old-cache:6379 --to redis://127.0.0.1:7680 --follow\n\n\
         The whole file is checked before anything is written. A key that exists is replaced.\n\n\
         A URL is redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS. Without a\n\
         database, all are copied. The source's password may be in REDISCLI_AUTH, and the node's is\n\
         its access token. Strings, hashes and sets are copied with their expiry times. Other keys\n\
         are named, and the exit code is then 1.",
    )
}

/// Runs the command.
pub(in crate::cli) async fn run(
    matches: &ArgMatches,
    mut environment: Environment<'_>,
) -> Result<(), CliError> {
    let first = one::<String>(matches, "BUCKET").expect("it is required");
    if let Some(target) = one::<String>(matches, "to") {
        return live::run(&first, &target, matches, environment).await;
    }
    let path = one::<PathBuf>(matches, "FILE");
    let is_server = |path: &PathBuf| path.starts_with("redis:") || path.starts_with("rediss:");
    if is_url(&first) || path.as_ref().is_some_and(is_server) || flag(matches, "follow") {
        let form = "meridian import redis://SOURCE --to redis://NODE [--follow]";
        return Err(CliError::Usage(format!("an import from a Redis server has the form `{form}`")));
    }
    let path =
        path.ok_or_else(|| CliError::Usage("name the FILE to import, or - for standard input".into()))?;
    let bucket = bucket(&first).map_err(CliError::Usage)?;
    let client = connect::client(matches, &environment)?;
    let is_input = path.as_os_str() == "-";
    let name = if is_input { "standard input".into() } else { path.to_string_lossy() };
    let refused = |cause: String| {
        CliError::Failed(escape_line(&format!("cannot import {name}: {cause}. Nothing was written")))
    };
    let file = if is_input {
        ImportFile::of_stream(environment.input)
    } else {
        File::open(&path).and_then(ImportFile::new)
    };
    let import = Import {
        file: file.map_err(|error| refused(error.to_string()))?,
        field: one(matches, "key"),
        is_csv: flag(matches, "csv"),
        is_strong: is_strong(bucket.as_str()),
        skips_conflicts: flag(matches, "skip-conflicts"),
        pushes_items: flag(matches, "push-items"),
    };
    let total = import.check().map_err(refused)?;
    let timeout = one::<Duration>(matches, "timeout").expect("it has a default");
    let writer = KeyWriter::open(client, bucket, timeout, import.field.is_none()).await?;
    let summary = unless_interrupted(import.write(writer, total)).await.map_err(|error| {
        let name = escape_line(&name);
        CliError::Failed(format!("the import of {name} is incomplete, and can be repeated: {error}"))
    })?;
    let text = match environment.format(matches) {
        Format::Json => serde_json::to_string(&summary).expect("it is plain data"),
        Format::Text(_) => summary.text(),
    };
    environment.write(text + "\n").map(drop)
}

impl Import {
    pub(super) fn records(&self) -> Result<Records<'_>, String> {
        self.file.records(self.field.as_deref(), self.is_csv)
    }

    /// Reads the whole file, and returns the number of records.
    pub(super) fn check(&self) -> Result<u64, String> {
        let bar = progress("checked", None);
        let failed = |error| format!("cannot search for repeated keys: {error}");
        let mut records = self.records()?;
        let mut repeats = Repeats::new();
        let mut previous: Option<Record> = None;
        let mut count = 0;
        while let Some(record) = records.next_record()? {
            count += 1;
            bar.inc(1);
            self.check_record(&record).map_err(|cause| format!("line {}: {cause}", record.line))?;
            if record.is_conflict {
                continue;
            }
            let before = previous.as_ref().filter(|previous| previous.goes_on_in(&record));
            if before.is_none() {
                repeats.add(&[b"k", record.key.as_bytes()].concat(), count).map_err(failed)?;
            }
            let is_part = |before: &Record| {
                record.has_parts() && (&before.path, before.kind) == (&record.path, record.kind)
            };
            if !record.path.is_empty() && !before.is_some_and(is_part) {
                let name = serde_json::to_vec(&(record.key.as_bytes(), &record.path)).expect("plain data");
                repeats.add(&name, count).map_err(failed)?;
            }
            previous = Some(record);
        }
        repeats.first().map_err(failed)?.map_or(Ok(count), |numbers| Err(self.repeated(numbers)?))
    }

    fn check_record(&self, record: &Record) -> Result<(), &'static str> {
        let is_register = matches!(record.kind, None | Some(Type::Register)) && record.path.is_empty();
        if record.is_conflict {
            let advice = "the key or field has several types, which no write can create: \
                 give --skip-conflicts to import only the first";
            return if self.skips_conflicts { Ok(()) } else { Err(advice) };
        }
        if self.is_strong && (!is_register || record.expires_at_ms.is_some()) {
            return Err("a strong bucket holds only registers that do not expire");
        }
        if record.is_item && self.pushes_items && !(self.is_strong && record.key.as_bytes().contains(&b'/')) {
            return Err("an item needs a strong bucket, and a key like QUEUE/NUMBER");
        }
        Ok(())
    }

    /// Returns the error for two records with the same name.
    fn repeated(&self, (earlier, later): (u64, u64)) -> Result<String, String> {
        let mut records = self.records()?;
        let mut nth = |skipped: u64| {
            (0..skipped).try_for_each(|_| records.next_record().map(drop))?;
            records.next_record()?.ok_or_else(|| "the file has changed".to_owned())
        };
        let first = nth(earlier - 1)?;
        let second = nth(later - earlier - 1)?;
        let is_field = !second.path.is_empty() && first.path == second.path;
        let field =
            if is_field { format!("the field `{}` of ", second.path.join("/")) } else { String::new() };
        let key = escape_bytes(second.key.as_bytes());
        Ok(format!("line {}: {field}the key `{key}` is repeated from line {}", second.line, first.line))
    }

    async fn write(&self, mut writer: KeyWriter, total: u64) -> Result<ImportSummary, CliError> {
        let unreadable = |cause: String| CliError::Failed(escape_line(&cause));
        let mut records = self.records().map_err(unreadable)?;
        if let Records::Csv(rows) = &records
            && rows.header_line > 1
        {
            eprintln!("meridian: the header is in line {}; the lines above it are ignored", rows.header_line);
        }
        let is_csv = matches!(records, Records::Csv(_));
        let bar = progress("imported", Some(total));
        let mut summary = ImportSummary::default();
        let mut conflicts = 0;
        let mut read = || loop {
            let record = records.next_record().map_err(unreadable)?;
            bar.inc(u64::from(record.is_some()));
            if !record.as_ref().is_some_and(|record| record.is_conflict) {
                return Ok::<_, CliError>(record);
            }
            conflicts += 1;
        };
        let mut next = read()?;
        let mut begins_key = true;
        let mut is_written = false;
        while let Some(record) = next {
            next = read()?;
            if begins_key {
                is_written = summary.count(&record, self.pushes_items);
            }
            if is_csv && next.is_none() && is_total(&record) {
                let line = record.line;
                bar.suspend(|| {
                    eprintln!("meridian: warning: line {line} looks like a total, and becomes a key");
                });
            }
            let more = next.as_ref().filter(|next| record.goes_on_in(next));
            if is_written {
                writer.write(&record, begins_key, more).await?;
            }
            begins_key = more.is_none();
        }
        writer.finish().await?;
        if bar.position() != total {
            return Err(CliError::Failed("the file has changed since it was checked".into()));
        }
        Ok(ImportSummary { skipped_conflicts: conflicts, ..summary })
    }
}

/// True if the text cannot be a bucket, and may have a password.
fn is_url(text: &str) -> bool {
    text.contains("://") || text.contains('@')
}

/// True if the key is what a spreadsheet calls its row of sums.
fn is_total(record: &Record) -> bool {
    let key = String::from_utf8_lossy(record.key.as_bytes()).to_lowercase();
    ["total", "totals", "grand total", "sum"].contains(&key.trim_matches([' ', ':']))
}

impl ImportSummary {
    /// Counts the key that begins with this record. Returns true if it is to be written.
    fn count(&mut self, record: &Record, pushes_items: bool) -> bool {
        let skipped = if record.is_leased {
            &mut self.skipped_leased
        } else if record.is_item && !pushes_items {
            &mut self.skipped_items
        } else if record.has_expired() {
            &mut self.skipped_expired
        } else {
            self.imported += 1;
            return true;
        };
        *skipped += 1;
        false
    }

    fn text(&self) -> String {
        let skipped = [
            (self.skipped_expired, "expired keys"),
            (self.skipped_leased, "leased keys"),
            (self.skipped_items, "items of queues (see --push-items)"),
            (self.skipped_conflicts, "records of conflicting types"),
        ];
        let skipped = skipped.iter().filter(|(count, _)| *count > 0);
        let lines: String = skipped.map(|(count, what)| format!("\nskipped {what}: {count}")).collect();
        format!("imported keys: {}{lines}", self.imported)
    }
}
