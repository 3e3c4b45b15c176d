//! Parsers for the arguments of client commands: keys, buckets, members, paths. They run before
//! anything is sent.

use crate::CliError;
use crate::http::{self, pointer};
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{Arg, ArgMatches};
use meridian_api::name::to_text;
use meridian_api::{input, strong, ttl};
use meridian_core::base::name::{Bucket, ContentType, Key};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

/// The argument `BUCKET/KEY`.
#[derive(Clone, Debug)]
pub(super) struct KeyArg {
    pub(super) bucket: Bucket,
    pub(super) key: Key,
}

/// The argument of `del`.
#[derive(Clone, Debug)]
pub(super) enum DeleteArg {
    Key(KeyArg),
    Bucket(Bucket),
}

/// The argument `BUCKET[/PREFIX]` of `ls` and `watch`.
#[derive(Clone, Debug)]
pub(super) struct ScopeArg {
    pub(super) bucket: Bucket,
    /// The beginning of the keys, which may be empty.
    pub(super) prefix: Vec<u8>,
}

/// The argument of `--path`: a field of a map.
#[derive(Clone, Debug)]
pub(super) struct FieldArg {
    /// The argument itself, a JSON Pointer.
    pub(super) pointer: String,
    /// Field names from the top of the map down.
    pub(super) names: Vec<String>,
}

/// Returns the argument `KEY` of a command that works only in strong buckets.
pub(super) fn strong_key(help: &'static str) -> Arg {
    let parse = |text| match key(text)? {
        key if strong::is_strong(key.bucket.as_str()) => Ok(key),
        _ => Err("expected a bucket whose name begins with `strong.`, like strong.app/cron".to_owned()),
    };
    Arg::new("KEY").help(help).required(true).value_parser(OsStringValueParser::new().try_map(parse))
}

/// Returns the option `--ttl` for a lease.
pub(super) fn lease_ttl(help: &'static str) -> Arg {
    let parse = |text: &str| match time_to_live(text)? {
        ttl if (strong::LEASE_TTL_MIN..=strong::LEASE_TTL_MAX).contains(&ttl) => Ok(ttl),
        _ => Err("expected a time from 1s to 1h".to_owned()),
    };
    Arg::new("ttl").long("ttl").value_name("TIME").help(help).default_value("15s").value_parser(parse)
}

// -- reading arguments ----------------------------------------------------------------------------

/// Returns the value of an argument, if the command has it and it was given.
pub(super) fn one<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, name: &str) -> Option<T> {
    matches.try_get_one::<T>(name).ok().flatten().cloned()
}

/// Returns true if a flag was given.
pub(super) fn flag(matches: &ArgMatches, name: &str) -> bool {
    one::<bool>(matches, name).unwrap_or_default()
}

/// Returns the argument `BUCKET` of `ls` or `watch`, with the prefix after its slash or that of
/// `--prefix`.
///
/// # Errors
/// Both prefixes are given.
pub(super) fn given_scope(matches: &ArgMatches) -> Result<Option<ScopeArg>, CliError> {
    let Some(mut scope) = one::<ScopeArg>(matches, "BUCKET") else { return Ok(None) };
    if let Some(prefix) = one::<OsString>(matches, "prefix") {
        if !scope.prefix.is_empty() {
            return Err(CliError::Usage(
                "the prefix is given twice: after the bucket, and with --prefix".into(),
            ));
        }
        scope.prefix = prefix.as_bytes().to_vec();
    }
    Ok(Some(scope))
}

// -- parsing arguments ----------------------------------------------------------------------------

/// Parses `BUCKET/KEY`.
pub(super) fn key(text: OsString) -> Result<KeyArg, String> {
    let bytes = text.as_bytes();
    let slash = bytes.iter().position(|b| *b == b'/').ok_or("expected BUCKET/KEY, like users/42")?;
    let bucket = str::from_utf8(&bytes[..slash]).unwrap_or_default();
    let bucket = Bucket::new(bucket).map_err(|error| error.to_string())?;
    let key = Key::new(&bytes[slash + 1..]).map_err(|error| error.to_string())?;
    Ok(KeyArg { bucket, key })
}

/// Parses `BUCKET/KEY` or `BUCKET`.
pub(super) fn key_or_bucket(text: OsString) -> Result<DeleteArg, String> {
    if text.as_bytes().contains(&b'/') {
        key(text).map(DeleteArg::Key)
    } else {
        bucket(&text.to_string_lossy()).map(DeleteArg::Bucket)
    }
}

/// Parses `BUCKET`, `BUCKET/` or `BUCKET/PREFIX`.
pub(super) fn scope(text: OsString) -> Result<ScopeArg, String> {
    let mut parts = text.as_bytes().splitn(2, |byte| *byte == b'/');
    let name = String::from_utf8_lossy(parts.next().unwrap_or_default());
    if name.contains('*') {
        return Err("`*` is not a wildcard: `meridian ls` lists the buckets, and `meridian ls users/4` the keys of `users` that start with 4".into());
    }
    Ok(ScopeArg { bucket: bucket(&name)?, prefix: parts.next().unwrap_or_default().to_vec() })
}

/// Parses the name of a bucket.
pub(super) fn bucket(text: &str) -> Result<Bucket, String> {
    if text.contains('/') {
        return Err("expected the name of a bucket without a key, like users".into());
    }
    Bucket::new(text).map_err(|error| error.to_string())
}

/// Parses a JSON Pointer.
pub(super) fn field(text: &str) -> Result<FieldArg, String> {
    let path = pointer(text)?;
    let names = path.fields().iter().map(|field| to_text(field.as_bytes()).into_owned()).collect();
    Ok(FieldArg { pointer: text.to_owned(), names })
}

/// Parses a member of a set.
pub(super) fn member(text: &str) -> Result<String, String> {
    http::member(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

/// Parses a time to live.
pub(super) fn time_to_live(text: &str) -> Result<Duration, String> {
    input::duration(text, ttl::BARE_UNIT).map_err(|cause| format!("expected a time, like 30m or 7d; {cause}"))
}

/// Parses a maximum age, and returns it as a parameter.
pub(super) fn staleness(text: &str) -> Result<String, String> {
    let age = input::duration(text, None).map_err(|cause| format!("expected a time, like 500ms; {cause}"))?;
    Ok(ttl::format(age))
}

/// Parses a list of names, or of names with numbers, like `eu=2, us=1`.
pub(super) fn names(text: &str) -> Result<String, String> {
    let item = |item: &str| item.split('=').map(input::word).collect::<Vec<_>>().join("=");
    word(&input::list(text).map(item).collect::<Vec<_>>().join(","))
}

/// Parses the name of a type.
pub(super) fn keyword(text: &str) -> Result<String, String> {
    word(&input::word(text))
}

/// Parses a content type.
pub(super) fn content_type(text: &str) -> Result<String, String> {
    ContentType::new(text).map(|it| it.as_str().to_owned()).map_err(|error| error.to_string())
}

/// Parses a text that can be sent in a header or parameter without encoding: a token, or the name
/// of a type.
pub(super) fn word(text: &str) -> Result<String, String> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_graphic()) {
        return Err("expected printable ASCII characters without spaces".into());
    }
    Ok(text.to_owned())
}
