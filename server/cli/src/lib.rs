//! The commands of `meridian` that are clients of a node, or that start a cluster on this machine.
//!
//! They are a crate of their own because no node runs them, and a change to them compiles no part
//! of the server again.
//!
//! - Client commands use the client library (`connect`, `key`, `list`, `watch`, `batch`, `bucket`,
//!   `lock`, `queue`, `cluster`, `token`, `transfer`).
//! - They print JSON with `--json` or if standard output is not a terminal, and text otherwise.
//!   `get` prints the value itself, unless `--json` is given.
//! - The exit code is 0 on success, 1 if the operation failed, 2 on wrong usage, 3 if a condition
//!   is false. Errors go to standard error. `lock` has the exit code of its command.

mod admin;
mod args;
mod batch;
mod bucket;
mod child;
mod cluster;
mod completions;
mod connect;
mod contents;
pub mod dev;
mod environment;
mod error;
pub mod gate;
mod guesses;
mod help;
mod key;
mod leaders;
mod list;
mod lock;
mod pins;
mod plan;
mod placements;
mod queue;
mod queue_region;
mod signals;
mod status;
mod table;
mod terminal;
mod tls;
mod token;
mod transfer;
mod version;
mod watch;
mod words;
#[cfg(any(test, fuzzing))]
pub mod decoders;

pub use environment::{
    CA_FILE_VARIABLE, DATA_DIR_VARIABLE, ENDPOINT_VARIABLE, ENDPOINTS_VARIABLE, Environment, TOKEN_VARIABLE,
};
pub use error::CliError;
pub use terminal::Terminal;
pub use words::arrange;

use clap::{ArgMatches, Command};
use meridian_core::base::planted::PLANTED_BUGS;
use meridian_server::saved::{elements, line, saved_stream};
use meridian_server::{auth, config, disk, http, identity};

/// Returns the text of `--version` for a build of this commit.
pub fn version_of(commit: &str, is_unoptimized: bool) -> String {
    let kind = if is_unoptimized { ", unoptimized" } else { "" };
    let warning = if PLANTED_BUGS { "\nplanted bugs: yes (a test build)" } else { "" };
    format!("{} ({commit}{kind}){warning}", env!("CARGO_PKG_VERSION"))
}

/// Returns the command-line definition of `meridian`.
pub fn command() -> Command {
    guesses::with_unknown_commands(known_commands())
}

fn known_commands() -> Command {
    let program = Command::new("meridian")
        .about("A replicated key-value store in which every node accepts writes")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .after_help(
            "A key is written as BUCKET/KEY. Commands ask the node at http://127.0.0.1:7480, unless\n\
             --endpoint or MERIDIAN_ENDPOINTS names another one.",
        );
    let mut commands = vec![
        dev::demo::command(),
        dev::command(),
        config::start_command(),
        config::config_command(),
        list::command(),
        watch::command(),
        batch::command(),
        transfer::export::command(),
        transfer::import::command(),
        transfer::backup::command::command(),
        transfer::backup::restore::command(),
        lock::command(),
        queue::command(),
        bucket::command(),
        cluster::status_command(),
        cluster::command(),
        token::command(),
        tls::command(),
        completions::command(),
    ];
    commands.extend(key::commands());
    help::with_grouped(program, commands)
}

/// Runs the client command `name` and prints its result.
///
/// # Errors
/// An unknown command, other wrong usage, an error of the node, or no response.
pub fn run(name: &str, matches: &ArgMatches, environment: Environment<'_>) -> Result<(), CliError> {
    let program = known_commands();
    guesses::check(&program, name, matches)?;
    match name {
        "tls" => tls::run(matches, environment.output),
        "completions" => completions::run(program, matches, environment),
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
            "del" if contents::deletes_many(matches) => contents::delete(matches, environment).await,
            "edit" => key::edit::run(matches, environment).await,
            "ttl" => key::ttl::run(matches, environment).await,
            "batch" => batch::run(matches, environment).await,
            "export" => transfer::export::run(matches, environment).await,
            "import" => transfer::import::run(matches, environment).await,
            "backup" => transfer::backup::command::run(matches, environment).await,
            "restore" => transfer::backup::restore::run(matches, environment).await,
            "watch" => watch::run(matches, environment).await,
            "lock" => lock::run(matches, environment).await,
            "queue" => queue::run(matches, environment).await,
            "bucket" => bucket::run(matches, environment).await,
            "token" => token::run(matches, environment).await,
            "status" => cluster::run_status(matches, environment).await,
            "cluster" => cluster::run(matches, environment).await,
            _ => key::run(name, matches, environment).await,
        }
    });
    // Do not wait for a DNS lookup that is still running.
    runtime.shutdown_background();
    result
}

#[cfg(test)]
mod tests;
