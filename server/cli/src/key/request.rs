//! Builds the request of a command on a key.
//!
//! - `put`, `get` and `del` send a PUT, GET or DELETE. With `--path` a write is an operation on a
//!   field, sent by POST.
//! - The client repeats a request where that is safe. A write that two nodes must not both apply
//!   has a pin, and a pop is never repeated.

use super::{commands, elements};
use crate::CliError;
use crate::args::{DeleteArg, FieldArg, KeyArg, flag, one};
use crate::config::VALUE_BYTES_LIMIT;
use crate::line::raw;
use crate::pins;
use clap::ArgMatches;
use meridian_api::sorted::Score;
use meridian_api::{header, kv, strong, ttl};
use meridian_client::{Method, Request};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

/// Argument that stands for standard input.
const STANDARD_INPUT: &str = "-";
const JSON: &str = "application/json";

/// Options that are sent as parameters with the same name.
const LEVEL_PARAMETERS: [&str; 2] = ["consistency", "max_staleness"];

/// Kind of result that a command prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResultKind {
    /// The value that was read.
    Value,
    /// Nothing but success.
    Done,
    /// The new value of a counter, a `max` or a `min`, or a score.
    Number,
    /// The new value of a flag.
    Bool,
    /// The number of members or fields that changed.
    ChangeCount,
    /// The id of a new item or entry.
    Stored,
    /// The item that was taken from a list.
    Item,
    /// The time until the key expires.
    Ttl,
    /// The state of a key on each replica.
    Inspection,
}

/// A request with what is needed to print its result.
pub(super) struct Call {
    pub(super) request: Request,
    pub(super) key: KeyArg,
    pub(super) result: ResultKind,
}

/// Arguments that most commands on a key have.
pub(super) struct KeyOptions {
    pub(super) key: KeyArg,
    pub(super) kind: Option<String>,
    pub(super) field: Option<FieldArg>,
    context: Option<String>,
    /// The time to live, with its parameter.
    ttl: Option<(&'static str, Duration)>,
    /// Parameters that set the consistency level and the wait.
    level: Vec<(&'static str, String)>,
}

/// Builds the request of a command. Reads the value from a file or from `input` if the arguments
/// say so.
pub(super) fn call(name: &str, matches: &ArgMatches, input: &mut dyn Read) -> Result<Call, CliError> {
    let options = KeyOptions::of(matches);
    let has_field = options.field.is_some();
    let (request, result) = match name {
        "get" => (options.get(matches), ResultKind::Value),
        "inspect" => (options.inspect(), ResultKind::Inspection),
        "put" if !has_field => (options.put(matches, input)?, ResultKind::Done),
        "expire" | "persist" => {
            let request = options.operation(operation(name, matches, input)?);
            (request.header("prefer", "return=minimal"), ResultKind::Done)
        }
        "push" if has_field => (options.operation(operation(name, matches, input)?), ResultKind::ChangeCount),
        _ if elements::NAMES.contains(&name) => {
            let pushed = (name == "push").then(|| value(matches, input)).transpose()?;
            let request = options.post(options.path(), elements::body(name, matches, pushed)?);
            match name {
                "pop" => (request.at_most_once(), ResultKind::Item),
                "trim" => (request, ResultKind::ChangeCount),
                _ => (request, ResultKind::Stored),
            }
        }
        "del" if !has_field => (Request::new(Method::DELETE, options.path()), ResultKind::Done),
        _ => (options.operation(operation(name, matches, input)?), operation_result(name, has_field)),
    };
    let request = match &options.context {
        Some(token) => request.header(header::CONTEXT, token),
        None => request,
    };
    Ok(Call { request: with_condition(request, &options.key, matches)?, key: options.key, result })
}

/// Adds the condition of a write.
fn with_condition(request: Request, key: &KeyArg, matches: &ArgMatches) -> Result<Request, CliError> {
    let (name, value) = match one(matches, "if-revision") {
        Some(revision) => ("if-match", strong::etag(revision)),
        None if flag(matches, "if-absent") => ("if-none-match", "*".into()),
        None => return Ok(request),
    };
    if !strong::is_strong(key.bucket.as_str()) {
        return Err(CliError::Usage("a condition needs a bucket whose name begins with `strong.`".into()));
    }
    Ok(request.header(name, value))
}

/// Returns the kind of an operation's result. For a field it is always the number of changes.
fn operation_result(name: &str, has_field: bool) -> ResultKind {
    match name {
        "inc" | "reset" | "observe" | "score" if !has_field => ResultKind::Number,
        "enable" | "disable" if !has_field => ResultKind::Bool,
        _ => ResultKind::ChangeCount,
    }
}

impl KeyOptions {
    pub(super) fn of(matches: &ArgMatches) -> KeyOptions {
        let mut level: Vec<(&str, String)> =
            LEVEL_PARAMETERS.iter().filter_map(|name| Some((*name, one(matches, name)?))).collect();
        // The node waits up to 1 s for the level. Its answer must come before the command ends.
        let time_max = one::<Duration>(matches, "timeout").unwrap_or(Duration::MAX) / 2;
        if !level.is_empty() && time_max < Duration::from_secs(1) {
            level.push(("timeout", format!("{}ms", time_max.as_millis())));
        }
        level.extend(one(matches, "wait").map(|wait| ("wait", ttl::format(wait))));
        let key = match one(matches, "KEY") {
            Some(DeleteArg::Key(key)) => key,
            _ => one(matches, "KEY").expect("clap requires it"),
        };
        KeyOptions {
            key,
            kind: one(matches, "type"),
            field: one(matches, "path"),
            context: one(matches, "context"),
            ttl: ["ttl", "initial_ttl"].into_iter().find_map(|name| Some((name, one(matches, name)?))),
            level,
        }
    }

    /// Returns the path of the key, with the type as a parameter.
    pub(super) fn path(&self) -> String {
        let path = self.path_without_type();
        self.kind.iter().fold(path, |path, kind| kv::with_parameter(&path, "type", kind))
    }

    fn path_without_type(&self) -> String {
        let path = kv::key_path(self.key.bucket.as_str(), self.key.key.as_bytes());
        self.level.iter().fold(path, |path, (name, value)| kv::with_parameter(&path, name, value))
    }

    /// Adds the time to live to the path of a write.
    fn with_ttl(&self, path: String) -> String {
        self.ttl.iter().fold(path, |path, (name, ttl)| kv::with_parameter(&path, name, &ttl::format(*ttl)))
    }

    pub(super) fn get(&self, matches: &ArgMatches) -> Request {
        let mut path = self.path();
        if let Some(field) = &self.field {
            path = kv::with_parameter(&path, "path", &field.pointer);
        }
        if let Some(member) = one::<String>(matches, "contains") {
            path = kv::with_parameter(&path, "contains", &member);
        }
        for name in commands::ranks().iter().map(|option| option.get_id().as_str()) {
            path = one::<String>(matches, name)
                .iter()
                .fold(path, |path, it| kv::with_parameter(&path, name, it));
        }
        if flag(matches, "stale") {
            path = kv::with_parameter(&path, "stale", "true");
        }
        Request::new(Method::GET, path)
    }

    fn inspect(&self) -> Request {
        Request::new(Method::GET, kv::inspect_path(self.key.bucket.as_str(), self.key.key.as_bytes()))
    }

    fn put(&self, matches: &ArgMatches, input: &mut dyn Read) -> Result<Request, CliError> {
        let overwrites = flag(matches, "overwrite");
        let mut path = self.path();
        if overwrites {
            path = kv::with_parameter(&path, "overwrite", "true");
        }
        let request = Request::new(Method::PUT, self.with_ttl(path)).body(value(matches, input)?);
        Ok(match one::<String>(matches, "content-type") {
            Some(kind) => request.header("content-type", kind),
            None => request,
        })
    }

    /// Builds the POST of an operation on the key, or on its field.
    fn operation(&self, operation: Operation<'_>) -> Request {
        let (path, operation) = match &self.field {
            Some(field) => (
                self.path_without_type(),
                Operation { path: Some(&field.names), kind: self.kind.as_deref(), ..operation },
            ),
            None => (self.path(), operation),
        };
        let body = serde_json::to_vec(&operation).expect("strings, numbers and checked JSON can be written");
        self.post(path, body)
    }

    pub(super) fn post(&self, path: String, body: Vec<u8>) -> Request {
        let request = Request::new(Method::POST, self.with_ttl(path)).header("content-type", JSON);
        pins::with_operations(request, body, self.kind.as_deref())
    }
}

// -- operations -----------------------------------------------------------------------------------

/// Body of a POST.
#[derive(Default, Serialize)]
struct Operation<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep: Option<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<Vec<&'a String>>,
    op: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<&'a [String]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
}

fn operation<'a>(
    name: &'a str,
    matches: &'a ArgMatches,
    input: &mut dyn Read,
) -> Result<Operation<'a>, CliError> {
    let members = || Some(matches.get_many::<String>("MEMBER").into_iter().flatten().collect());
    let default = Operation::default();
    Ok(match name {
        "put" => Operation { op: "set", value: Some(json_value(name, matches, input)?), ..default },
        "merge" | "push" => Operation { op: name, value: Some(json_value(name, matches, input)?), ..default },
        "del" => Operation { op: "remove", ..default },
        "inc" => {
            Operation { op: "increment", by: Some(raw(&one::<i64>(matches, "BY").unwrap_or(1))), ..default }
        }
        "score" => {
            let (member, number) = (matches.get_one("MEMBER"), matches.get_one::<Score>("SCORE").map(raw));
            if flag(matches, "add") {
                Operation { op: "increment", member, by: number, ..default }
            } else {
                Operation { op: "score", member, value: number, keep: matches.get_one("keep"), ..default }
            }
        }
        "add" => Operation { op: "add", members: members(), ..default },
        "rem" => Operation { op: "remove", members: members(), ..default },
        "observe" => {
            let number = one::<i64>(matches, "NUMBER").expect("clap requires it");
            let number = to_raw_value(&number).expect("a number can be written");
            Operation { op: "observe", value: Some(number), ..default }
        }
        "expire" => {
            let ttl = one(matches, "TTL").expect("clap requires it");
            Operation { op: "expire", ttl: Some(ttl::format(ttl)), ..default }
        }
        // These commands have the names of their operations.
        "enable" | "disable" | "reset" | "clear" | "persist" => Operation { op: name, ..default },
        _ => unreachable!("clap knows no command {name:?}"),
    })
}

/// Returns the value of a field: a string, or JSON if the content type says so.
fn json_value(command: &str, matches: &ArgMatches, input: &mut dyn Read) -> Result<Box<RawValue>, CliError> {
    let usage = |message: String| CliError::Usage(format!("invalid value for a field: {message}"));
    let is_json = match one::<String>(matches, "content-type").as_deref() {
        None => command == "merge",
        Some(JSON) => true,
        Some(other) => {
            return Err(usage(format!("unsupported content type {other:?}: use {JSON} or none")));
        }
    };
    let text = String::from_utf8(value(matches, input)?).map_err(|_| usage("not UTF-8".into()))?;
    if is_json {
        serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| usage(format!("not JSON: {error}")))
    } else {
        Ok(to_raw_value(&text).expect("a string can be written"))
    }
}

// -- values ---------------------------------------------------------------------------------------

/// Returns the argument `VALUE`, or the content of the file or input that stands for it.
pub(crate) fn value(matches: &ArgMatches, input: &mut dyn Read) -> Result<Vec<u8>, CliError> {
    if let Some(path) = one::<PathBuf>(matches, "file") {
        let read = File::open(&path).and_then(|mut file| read_value(&mut file));
        return read.map_err(|error| CliError::Failed(format!("cannot read {}: {error}", path.display())));
    }
    let value = one::<OsString>(matches, "VALUE").expect("clap requires it");
    if value == STANDARD_INPUT {
        read_value(input).map_err(|error| CliError::Failed(format!("cannot read standard input: {error}")))
    } else {
        Ok(value.as_bytes().to_vec())
    }
}

/// Reads a value to its end. A value that no node accepts is an error.
fn read_value(from: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut value = Vec::new();
    from.take(VALUE_BYTES_LIMIT as u64 + 1).read_to_end(&mut value)?;
    if value.len() > VALUE_BYTES_LIMIT {
        return Err(io::Error::other(format!("the value is larger than {VALUE_BYTES_LIMIT} bytes")));
    }
    Ok(value)
}
