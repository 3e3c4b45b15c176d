//! The options that all client commands share, and the client that they configure.

use super::args::one;
use super::terminal::escape;
use super::{CliError, ENDPOINTS_VARIABLE, Environment, TOKEN_VARIABLE};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use meridian_api::input;
use meridian_client::{Client, Endpoint};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Endpoint without `--endpoint` and without the variable.
const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:7480";
/// Number of times that all endpoints are tried: an error appears within a second if no node is
/// running.
const ROUNDS_MAX: u32 = 3;
/// Maximum of `--timeout`, in seconds: a day.
const TIMEOUT_SECONDS_MAX: f64 = 86_400.0;
/// Maximum size of an answer, or of all pages of one value. A larger one is an error.
const ANSWER_BYTES_MAX: usize = 1 << 30;
/// Maximum size of a token file. A larger one is an error.
const TOKEN_FILE_BYTES_MAX: u64 = 64 << 10;

/// Adds the options that all client commands share.
pub(super) fn with_arguments(command: Command) -> Command {
    let endpoint = Arg::new("endpoint").long("endpoint").value_name("URL").value_parser(endpoint_list);
    let endpoint_help = "Address of a node; repeat it or use commas to add fallback nodes \
         [default: http://127.0.0.1:7480] [env: MERIDIAN_ENDPOINTS=URL,URL]";
    let timeout = Arg::new("timeout").long("timeout").value_name("TIME").value_parser(seconds);
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
    let file = |name| Arg::new(name).long(name).value_name("FILE").value_parser(value_parser!(PathBuf));
    let ca_help = "PEM file with the authorities to trust for https:// \
         [default: those of the system] [env: MERIDIAN_CA_FILE=FILE]";
    let arguments = [
        endpoint.action(ArgAction::Append).help(endpoint_help),
        file("token-file").help("File with the access token, or with the JSON of `token create`; it wins over the variable [env: MERIDIAN_TOKEN=SECRET]"),
        file("ca-file").help(ca_help),
        timeout.default_value("10s").help("Maximum time for a request, including retries"),
        json.help("Print JSON, even on a terminal"),
    ];
    // After the command's own options.
    command.args(arguments.map(|argument| argument.display_order(100)))
}

/// Returns a client of the nodes that `--endpoint` names, or the variable, or of the default one.
///
/// # Errors
/// The variable does not hold valid endpoints, or the token or the CA file cannot be read.
pub(super) fn client(matches: &ArgMatches, environment: &Environment<'_>) -> Result<Client, CliError> {
    ClientAccess::of(matches, environment)?.client(matches, environment)
}

/// Like [`client`], but keeps trying until the timeout if no node answers.
pub(super) fn patient_client(
    matches: &ArgMatches,
    environment: &Environment<'_>,
) -> Result<Client, CliError> {
    ClientAccess::of(matches, environment)?.patient_client(matches, environment)
}

/// The nodes that a command asks, and its token.
pub(super) struct ClientAccess {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) token: Option<String>,
}

impl ClientAccess {
    /// Reads the options and the variables.
    pub(super) fn of(matches: &ArgMatches, environment: &Environment<'_>) -> Result<Self, CliError> {
        let endpoints = match matches.get_many::<Vec<Endpoint>>("endpoint") {
            Some(given) => given.flatten().cloned().collect(),
            None => endpoints(environment.endpoints.as_ref())?,
        };
        Ok(ClientAccess { endpoints, token: token(matches, environment)? })
    }

    pub(super) fn client(
        &self,
        matches: &ArgMatches,
        environment: &Environment<'_>,
    ) -> Result<Client, CliError> {
        self.with_rounds(matches, environment, ROUNDS_MAX)
    }

    /// Like [`ClientAccess::client`], but keeps trying until the timeout if no node answers.
    pub(super) fn patient_client(
        &self,
        matches: &ArgMatches,
        environment: &Environment<'_>,
    ) -> Result<Client, CliError> {
        self.with_rounds(matches, environment, u32::MAX)
    }

    fn with_rounds(
        &self,
        matches: &ArgMatches,
        environment: &Environment<'_>,
        rounds_max: u32,
    ) -> Result<Client, CliError> {
        let settings = Client::builder().rounds_max(rounds_max).answer_bytes_max(ANSWER_BYTES_MAX);
        let settings = settings.user_agent(concat!("meridian/", env!("CARGO_PKG_VERSION")));
        let settings = match one::<Duration>(matches, "timeout") {
            Some(timeout) => settings.timeout(timeout),
            None => settings,
        };
        let settings = settings.token(self.token.clone().unwrap_or_default());
        let settings = match ca_file(matches, environment) {
            Some(path) => settings.ca_file(path),
            None => settings,
        };
        Ok(settings.connect(self.endpoints.iter().map(Endpoint::to_string))?)
    }
}

/// Returns the file of `--ca-file`, or else of the variable.
pub(super) fn ca_file(matches: &ArgMatches, environment: &Environment<'_>) -> Option<PathBuf> {
    let variable = environment.ca_file.as_ref().filter(|path| !path.is_empty()).map(PathBuf::from);
    one::<PathBuf>(matches, "ca-file").or(variable)
}

/// Returns the access token of `--token-file`, or else of the variable; `None` if that is empty.
///
/// # Errors
/// The file cannot be read, or the text is not a token. The error does not show the text.
pub(super) fn token(matches: &ArgMatches, environment: &Environment<'_>) -> Result<Option<String>, CliError> {
    let (source, token) = match (one::<PathBuf>(matches, "token-file"), &environment.token) {
        (Some(path), _)
            if path.to_string_lossy().starts_with(crate::auth::SECRET_PREFIX) && !path.exists() =>
        {
            return Err(CliError::Usage(format!(
                "--token-file takes a file: put the token itself into {TOKEN_VARIABLE}"
            )));
        }
        (Some(path), _) => (escape(&path.to_string_lossy()), read_token(&path)),
        (None, Some(text)) => (TOKEN_VARIABLE.into(), parse_token(text.as_bytes())),
        (None, None) => return Ok(None),
    };
    token.map_err(|error| CliError::Usage(format!("cannot read the token in {source}: {error}")))
}

fn read_token(path: &Path) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(TOKEN_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > TOKEN_FILE_BYTES_MAX
    {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    parse_token(&bytes)
}

/// Parses a secret, or the JSON that `meridian token create` prints in a pipe.
pub(super) fn parse_token(bytes: &[u8]) -> io::Result<Option<String>> {
    let text = str::from_utf8(bytes).map_err(|_| io::Error::other("not UTF-8"))?;
    let text = text.trim_start_matches('\u{feff}').trim();
    let json: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let secret = json["token"].as_str().or(json.as_str()).unwrap_or(text);
    if secret.starts_with('{') || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(io::Error::other("expected only the secret, or the JSON of `meridian token create`"));
    }
    Ok((!secret.is_empty()).then(|| secret.to_owned()))
}

fn endpoints(variable: Option<&OsString>) -> Result<Vec<Endpoint>, CliError> {
    let usage = |error: &str| CliError::Usage(format!("{ENDPOINTS_VARIABLE}: {error}"));
    let text = variable.map(|text| text.to_str().ok_or_else(|| usage("not UTF-8"))).transpose()?;
    endpoint_list(text.filter(|text| !text.is_empty()).unwrap_or(ENDPOINT_DEFAULT))
        .map_err(|error| usage(&error))
}

pub(super) fn endpoint_list(text: &str) -> Result<Vec<Endpoint>, String> {
    let endpoints = input::list(text).map(str::parse).collect::<Result<Vec<_>, _>>()?;
    if endpoints.is_empty() {
        Err(format!("expected an endpoint, like {ENDPOINT_DEFAULT}"))
    } else {
        Ok(endpoints)
    }
}

/// Parses a number of seconds, also with an exponent, or a time with a unit.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let expected = "expected a time from 1ms to 1d, like 5s, or a number of seconds";
    let seconds = text.trim().parse().or_else(|_| input::duration(text, None).map(|time| time.as_secs_f64()));
    let seconds = seconds.map_err(|cause| format!("{expected}; {cause}"))?;
    (0.001..=TIMEOUT_SECONDS_MAX)
        .contains(&seconds)
        .then(|| Duration::from_secs_f64(seconds))
        .ok_or(expected.into())
}
