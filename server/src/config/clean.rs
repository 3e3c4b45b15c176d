//! Converts the value of an option from the form in which it was typed to its plain form: `1KiB`
//! becomes `1024`. The placeholder in the help selects the rule, so a new option needs no code.

use super::options::OptionSpec;
use anyhow::{Context as _, Result, bail, ensure};
use meridian_api::input;
use std::env;
use std::path::Path;
use std::time::Duration;
use tracing_subscriber::filter::LevelFilter;

const HOUR: Duration = Duration::from_secs(60 * 60);
/// Beginnings of the names under which the node and its libraries log.
const LOG_TARGETS: [&str; 9] =
    ["meridian", "audit", "request", "quinn", "rustls", "hyper", "h2", "tokio", "rocksdb"];

/// Returns the plain form of a value, or the cause for which it has none.
pub(super) fn clean(spec: &OptionSpec, text: &str) -> Result<String> {
    Ok(match spec.value {
        "BYTES" => input::size(text)?.to_string(),
        "BOOL" => input::boolean(text)?.to_string(),
        "MS" => input::duration(text, Some(Duration::from_millis(1)))?.as_millis().to_string(),
        "HOURS" => {
            let ms = input::duration(text, Some(HOUR))?.as_millis();
            ensure!(ms.is_multiple_of(HOUR.as_millis()), "it is not a whole number of hours");
            (ms / HOUR.as_millis()).to_string()
        }
        "TIME" => input::duration(text, None).map(|_| text.trim().into())?,
        "ADDR" | "HOST:PORT" => address(spec, text)?,
        "NAME" | "REGION" | "ZONE" | "FORMAT" => input::word(text),
        "ORIGIN" => input::word(text).trim_end_matches('/').into(),
        "DIR" | "FILE" => path(text)?,
        "FILTER" => input::list(text).map(log_directive).collect::<Result<Vec<_>>>()?.join(","),
        _ => text.trim().into(),
    })
}

fn address(spec: &OptionSpec, text: &str) -> Result<String> {
    let mut address = input::address(text)?;
    if let Some(scheme) = address.scheme.as_ref().filter(|scheme| *scheme != spec.name) {
        bail!("this address is not for {}://", scheme.escape_debug());
    }
    if spec.value == "ADDR" && address.host.eq_ignore_ascii_case("localhost") {
        address.host = "127.0.0.1";
    }
    Ok(address.authority())
}

/// Expands `~`. Earlier releases created a directory of that name: a path that exists stays.
fn path(text: &str) -> Result<String> {
    let Some(rest) = text.strip_prefix('~') else { return Ok(text.into()) };
    if Path::new(text).try_exists()? {
        return Ok(format!("./{text}"));
    }
    ensure!(rest.is_empty() || rest.starts_with('/'), "`~user` is not expanded: write the whole path");
    let home = env::home_dir().and_then(|home| home.into_os_string().into_string().ok());
    Ok(home.context("the home directory is unknown: write the whole path")? + rest)
}

/// Cleans `level`, `module` or `module=level`. The library takes any unknown word for a module, and
/// then logs nothing else.
fn log_directive(text: &str) -> Result<String> {
    match text.split_once('=') {
        Some((module, level)) => Ok(format!("{}={}", module.trim(), log_level(level)?)),
        None if LOG_TARGETS.iter().any(|known| text.starts_with(known)) => Ok(text.into()),
        None => log_level(text),
    }
}

fn log_level(text: &str) -> Result<String> {
    let level = input::word(text).replace("warning", "warn");
    ensure!(level.parse::<LevelFilter>().is_ok(), "the levels are off, error, warn, info, debug and trace");
    Ok(level)
}
