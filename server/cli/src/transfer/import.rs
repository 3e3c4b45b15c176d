//! `meridian import`: checks a whole file, and then writes its records as keys.

use super::background::{progress, unless_interrupted};
use super::check::{CheckedFile, Import};
use super::csv_header::CsvOptions;
use super::format::Record;
use super::limits::NodeLimits;
use super::live;
use super::source::{FileForm, ImportFile};
use super::writer::KeyWriter;
use crate::args::{bucket, flag, one};
use crate::connect::ClientAccess;
use crate::terminal::{Format, escape_line};
use crate::{CliError, Environment, connect};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, value_parser};
use meridian_api::strong::is_strong;
use meridian_client::Client;
use meridian_core::base::name::Key;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The numbers of keys that were written and left out. Conflicts and invalid ones count as
/// records.
#[derive(Default, Serialize)]
struct ImportSummary {
    imported: u64,
    skipped_expired: u64,
    skipped_leased: u64,
    skipped_items: u64,
    skipped_conflicts: u64,
    skipped_invalid: u64,
    /// Keys that were not replaced, because they still have values that no write can create.
    kept_live: u64,
}

/// Returns the command-line definition.
pub(crate) fn command() -> Command {
    let set = |name, help| Arg::new(name).long(name).help(help).action(ArgAction::SetTrue);
    let file = Arg::new("FILE").value_parser(value_parser!(PathBuf));
    let option = |name, value, help| Arg::new(name).long(name).value_name(value).help(help);
    let of_own_file = |name, value, help| option(name, value, help).requires("key");
    let to = Arg::new("to").long("to").value_name("URL");
    let to =
        to.conflicts_with_all(["FILE", "key", "csv", "skip-conflicts", "push-items", "type", "endpoint"]);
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
            option("key", "FIELD", "Read JSON or CSV, and store each record under its FIELD, like id or user.id"),
            of_own_file("array", "FIELD", "Array with the records, in a file that is one JSON object [default: the one whose records have the key]")
                .conflicts_with("for-csv"),
            set("csv", "Read CSV, even if the file begins with [ or {").requires("key"),
            of_own_file("header-line", "N", "Line of the CSV header [default: the first with the key's column]")
                .value_parser(value_parser!(u64).range(1..)),
            of_own_file("columns", "NAMES", "Names for the columns of CSV without a header, like id,name")
                .conflicts_with("header-line"),
            of_own_file("separator", "CHAR", "Character between the cells of CSV, or tab [default: that of the header]")
                .value_parser(character),
            of_own_file("quote", "CHAR", "Character that encloses cells of CSV, or none [default: the double quote]")
                .value_parser(|text: &str| (text != "none").then(|| character(text)).transpose()),
            of_own_file("skip-invalid", "FILE", "Write invalid records and repeated keys to this new file, and import the rest")
                .value_parser(value_parser!(PathBuf)),
            option("type", "TYPE", "Store each record as a document, which merges by field. In an export, this converts the registers that hold a JSON object or array")
                .ignore_case(true)
                .value_parser(["json"]),
            set("skip-conflicts", "Import only the first type of a key or field that has several"),
            set("push-items", "Push the items of queues, under new names [default: leave them out]"),
            to.help("Redis port of the node that gets the keys of the Redis server"),
            set("follow", "With --to: go on copying the keys that change, until Ctrl-C"),
        ]),
    )
    .group(ArgGroup::new("for-csv").args(["csv", "header-line", "columns", "separator", "quote"]).multiple(true))
    .after_help(
        "Examples:\n  \
         meridian import users users.jsonl\n  \
         meridian import users people.csv --key email\n  \
         meridian import users users.json --key id --type json\n  \
         meridian import films films.tsv --key title --quote none --skip-invalid refused.tsv\n  \
         gunzip < orders.json.gz | meridian import orders - --key id\n  \
         meridian import redis://old-cache:6379 --to redis://127.0.0.1:7680 --follow\n\n\
         The whole file is checked before anything is written. A key that exists is replaced.\n\n\
         A URL is redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS. Without a\n\
         database, all are copied. The source's password may be in REDISCLI_AUTH, and the node's is\n\
         its access token. Keys are copied with their expiry times. Consumer groups need a queue\n\
         database at the node. Keys that cannot be copied are named, and the exit code is then 1.",
    )
}

/// Runs the command.
pub(crate) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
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
    if matches.contains_id("type") && is_strong(bucket.as_str()) {
        return Err(CliError::Usage("a strong bucket holds no documents: leave out --type".into()));
    }
    let access = ClientAccess::of(matches, &environment)?;
    let client = access.client(matches, &environment)?;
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
    let file = file.map_err(|error| refused(error.to_string()))?;
    let array = one::<String>(matches, "array");
    let form = file.form(one(matches, "key"), array.as_deref(), csv_options(matches)?).map_err(refused)?;
    let mut import = Import {
        file,
        form,
        limits: NodeLimits::default(),
        is_strong: is_strong(bucket.as_str()),
        stores_documents: matches.contains_id("type"),
        skips_conflicts: flag(matches, "skip-conflicts"),
        skips_invalid: matches.contains_id("skip-invalid"),
        pushes_items: flag(matches, "push-items"),
    };
    let aside =
        one::<PathBuf>(matches, "skip-invalid").map(|path| open_new(&path)).transpose().map_err(refused)?;
    let checked = check(&mut import, &client, refused).await?;
    // The check may have taken longer than a node keeps an idle connection.
    let live = checked.conflicts.find_live(&access.client(matches, &environment)?, &bucket).await?;
    if let Some(file) = aside.filter(|_| checked.invalid > 0) {
        import.set_aside(&checked, &mut BufWriter::new(file)).map_err(refused)?;
    }
    // The writer's client runs on another thread.
    let client = access.client(matches, &environment)?;
    let timeout = one::<Duration>(matches, "timeout").expect("it has a default");
    let writer = KeyWriter::open(client, bucket, timeout, matches!(import.form, FileForm::Export)).await?;
    let summary = unless_interrupted(import.write(writer, &checked, &live)).await.map_err(|error| {
        let name = escape_line(&name);
        CliError::Failed(format!("the import of {name} is incomplete, and can be repeated: {error}"))
    })?;
    let text = match environment.format(matches) {
        Format::Json => serde_json::to_string(&summary).expect("it is plain data"),
        Format::Text(_) => summary.text(),
    };
    environment.write(text + "\n").map(drop)
}

/// Checks the file against the limits of the node. A bad file is named even if no node answers.
async fn check(
    import: &mut Import,
    client: &Client,
    refused: impl Fn(String) -> CliError,
) -> Result<CheckedFile, CliError> {
    let asked = NodeLimits::ask(client).await.map(|limits| import.limits = limits);
    let checked = import.check().map_err(&refused)?;
    asked?;
    import.limits.check_room(checked.strong_bytes).map_err(refused)?;
    checked.notes.iter().for_each(|note| eprintln!("meridian: {}", escape_line(note)));
    Ok(checked)
}

/// Returns the options for CSV, if any is given.
fn csv_options(matches: &ArgMatches) -> Result<Option<CsvOptions>, CliError> {
    let options = CsvOptions {
        header_line: one(matches, "header-line"),
        columns: one::<String>(matches, "columns").map(|names| names.split(',').map(String::from).collect()),
        separator: one(matches, "separator"),
        quote: one(matches, "quote").unwrap_or(CsvOptions::default().quote),
    };
    if options.separator.is_some() && options.separator == options.quote {
        return Err(CliError::Usage("--separator and --quote must differ".into()));
    }
    Ok(matches.contains_id("for-csv").then_some(options))
}

/// Parses a separator or a quote.
fn character(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !matches!(byte, b'\r' | b'\n') => Ok(*byte),
        _ => Err("expected one ASCII character, or tab"),
    }
}

/// Opens the file of `--skip-invalid`. It replaces nothing, least of all the file that is imported.
fn open_new(path: &Path) -> Result<File, String> {
    let opened = File::options().create(true).append(true).open(path).and_then(|file| {
        if file.metadata()?.len() == 0 {
            Ok(file)
        } else {
            Err(io::Error::other("it is not empty: name a new file"))
        }
    });
    opened.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

impl Import {
    /// Writes the records, except those of the keys that stay `live`.
    async fn write(
        &self,
        mut writer: KeyWriter,
        checked: &CheckedFile,
        live: &BTreeSet<Key>,
    ) -> Result<ImportSummary, CliError> {
        let unreadable = |cause: String| CliError::Failed(escape_line(&cause));
        let mut pass = self.pass(checked).map_err(unreadable)?;
        let is_csv = matches!(self.form, FileForm::Csv(..));
        let bar = progress("imported", Some(checked.total));
        let mut summary = ImportSummary::default();
        let (mut conflicts, mut invalid) = (0, 0);
        let mut read = || loop {
            let record = pass.next().map_err(unreadable)?;
            bar.set_position(pass.count);
            match record {
                Some(Ok(record)) if record.is_conflict => conflicts += 1,
                Some(Ok(record)) if live.contains(&record.key) => {}
                Some(Err(_)) if invalid < checked.invalid => invalid += 1,
                record => return record.transpose().map_err(unreadable),
            }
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
        if (pass.count, invalid) != (checked.total, checked.invalid) {
            return Err(CliError::Failed("the file has changed since it was checked".into()));
        }
        Ok(ImportSummary {
            skipped_conflicts: conflicts,
            skipped_invalid: invalid,
            kept_live: live.len() as u64,
            ..summary
        })
    }
}

/// True if the text cannot be a bucket, and may have a password.
fn is_url(text: &str) -> bool {
    text.contains("://") || text.contains('@') && bucket(text).is_err()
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
            (self.kept_live, "keys that still have such types"),
            (self.skipped_invalid, "invalid records"),
        ];
        let skipped = skipped.iter().filter(|(count, _)| *count > 0);
        let lines: String = skipped.map(|(count, what)| format!("\nskipped {what}: {count}")).collect();
        format!("imported keys: {}{lines}", self.imported)
    }
}
