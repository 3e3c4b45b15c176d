//! The command line: the definitions of all commands, and the commands that are clients of a node.
//!
//! - Client commands use the client library (`connect`, `key`, `list`, `watch`, `batch`, `bucket`,
//!   `cluster`).
//! - They print JSON with `--json` or if standard output is not a terminal, and text otherwise.
//!   `get` prints the value itself, unless `--json` is given.
//! - The exit code is 0 on success, 1 if the operation failed, 2 on wrong usage. Errors go to
//!   standard error.

mod args;
mod batch;
mod bucket;
mod cluster;
mod completions;
mod connect;
mod key;
mod list;
mod plan;
mod table;
mod terminal;
mod tls;
mod version;
mod watch;

pub use terminal::Terminal;

use crate::{config, dev};
use clap::{ArgMatches, Command};
use meridian_client::Kind;
use meridian_core::planted::PLANTED_BUGS;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use terminal::{Format, escape};

/// Variable with the endpoints for commands without `--endpoint`, separated by commas.
pub const ENDPOINTS_VARIABLE: &str = "MERIDIAN_ENDPOINTS";
/// Variable with the data directory of a node, for commands without `--data-dir`.
pub const DATA_DIR_VARIABLE: &str = "MERIDIAN_DATA_DIR";
/// Variable with the access token, for commands without `--token-file`.
pub const TOKEN_VARIABLE: &str = "MERIDIAN_TOKEN";
/// Variable with the file of trusted authorities, for commands without `--ca-file`.
pub const CA_FILE_VARIABLE: &str = "MERIDIAN_CA_FILE";

/// Input, output and environment of a client command.
pub struct Environment<'a> {
    /// Value of [`ENDPOINTS_VARIABLE`].
    pub endpoints: Option<OsString>,
    /// Value of [`DATA_DIR_VARIABLE`].
    pub data_dir: Option<OsString>,
    /// Value of [`TOKEN_VARIABLE`].
    pub token: Option<OsString>,
    /// Value of [`CA_FILE_VARIABLE`].
    pub ca_file: Option<OsString>,
    /// Standard input.
    pub input: &'a mut dyn Read,
    /// Standard output.
    pub output: &'a mut dyn Write,
    /// Terminal that standard output goes to, if it does.
    pub terminal: Option<Terminal>,
}

/// Error of a client command, as the user reads it.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// Wrong usage. Nothing was sent.
    #[error("{0}")]
    Usage(String),
    /// The operation failed, or its outcome is unknown.
    #[error("{0}")]
    Failed(String),
}

impl CliError {
    /// Returns the exit code of the process.
    pub fn exit_code(&self) -> u8 {
        match self {
            CliError::Usage(_) => 2,
            CliError::Failed(_) => 1,
        }
    }

    /// Returns the error for a response that no Meridian node sends.
    fn unexpected_response() -> CliError {
        CliError::Failed("unexpected response: check that the endpoint is a Meridian node".into())
    }
}

impl From<meridian_client::Error> for CliError {
    fn from(error: meridian_client::Error) -> CliError {
        // Parts of the message come from the server.
        let message = escape(&error.to_string());
        match error.kind() {
            Kind::Invalid(_) => CliError::Usage(message),
            _ => CliError::Failed(message),
        }
    }
}

/// Returns the command-line definition of `meridian`.
pub fn command() -> Command {
    let version = if PLANTED_BUGS {
        concat!(env!("CARGO_PKG_VERSION"), "\nplanted bugs: yes (a test build)")
    } else {
        env!("CARGO_PKG_VERSION")
    };
    Command::new("meridian")
        .about("A replicated key-value store in which every node accepts writes")
        .version(version)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([dev::demo::command(), dev::command()])
        .subcommands([config::start_command(), config::config_command()])
        .subcommands(key::commands())
        .subcommands([
            list::command(),
            watch::command(),
            batch::command(),
            bucket::command(),
            cluster::command(),
        ])
        .subcommands([tls::command(), completions::command()])
        .after_help(
            "Examples:\n  \
             meridian demo                            See what Meridian does, in a few seconds\n  \
             meridian dev                             Start a cluster on this machine\n  \
             meridian put users/42 '{\"name\":\"Ada\"}'   Store a value\n  \
             meridian get users/42                    Print it\n\n\
             Use `meridian COMMAND --help` for the options and examples of a command.",
        )
}

/// Runs the client command `name` and prints its result.
///
/// # Errors
/// Wrong usage, an error of the node, or no response.
pub fn run(name: &str, matches: &ArgMatches, environment: Environment<'_>) -> Result<(), CliError> {
    match name {
        "tls" => tls::run(matches, environment.output),
        "completions" => completions::run(matches, environment),
        _ => run_client(name, matches, environment),
    }
}

/// Runs a command that sends requests to a node.
fn run_client(name: &str, matches: &ArgMatches, environment: Environment<'_>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CliError::Failed(format!("cannot start the client: {error}")))?;
    let result = runtime.block_on(async {
        match name {
            "ls" => list::run(matches, environment).await,
            "batch" => batch::run(matches, environment).await,
            "watch" => watch::run(matches, environment).await,
            "bucket" => bucket::run(matches, environment).await,
            "cluster" => cluster::run(matches, environment).await,
            _ => key::run(name, matches, environment).await,
        }
    });
    // Do not wait for a DNS lookup that is still running.
    runtime.shutdown_background();
    result
}

impl Environment<'_> {
    /// Returns the output format: JSON with `--json` or without a terminal.
    fn format(&self, matches: &ArgMatches) -> Format {
        match self.terminal {
            Some(terminal) if !args::flag(matches, "json") => Format::Text(terminal),
            _ => Format::Json,
        }
    }

    /// Writes to standard output. Returns false if the reader has closed it, as in `meridian ls
    /// users | head`.
    fn write(&mut self, output: impl AsRef<[u8]>) -> Result<bool, CliError> {
        match self.output.write_all(output.as_ref()).and_then(|()| self.output.flush()) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(CliError::Failed(format!(
                "the operation succeeded, but cannot write its result: {error}"
            ))),
        }
    }
}

#[cfg(test)]
mod tests;
