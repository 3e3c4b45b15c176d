//! The binary `meridian`: runs one command and returns its exit code.

use clap::ArgMatches;
use meridian_cli::dev;
use meridian_cli::{self as cli, Environment, Terminal, gate};
use meridian_server::config::{self, ConfigError, Settings};
use meridian_server::run;
use std::env;
use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;

// Its build script compiles the RocksDB that the server links.
use meridian_rocksdb as _;
// Replaces `malloc`, which Rust and RocksDB use. (As Rust's global allocator it would be slower,
// because the crate then asks for aligned blocks only.)
use mimalloc as _;

/// Exit code of a command that failed.
const FAILED: u8 = 1;
/// Exit code after wrong usage.
const BAD_USAGE: u8 = 2;
/// True in the quick build, which nobody should measure or deploy.
const IS_UNOPTIMIZED: bool = matches!(env!("OPTIMIZATION").as_bytes(), b"0");

fn main() -> ExitCode {
    let mut words = env::args_os().skip(1);
    if words.next().is_some_and(|word| word == gate::ARGUMENT) {
        return gate::run(words).map_or_else(|error| fail(FAILED, error), |()| ExitCode::from(FAILED));
    }
    // Only this crate knows the commit, so that a new one compiles no library again.
    let command = cli::command().version(cli::version_of(env!("COMMIT"), IS_UNOPTIMIZED));
    let matches = command.get_matches_from(cli::arrange(env::args_os().collect()));
    let (name, matches) = matches.subcommand().expect("clap requires one");
    match name {
        "start" => start(matches),
        "dev" => exit(dev::run(matches)),
        "demo" => exit(dev::demo::run()),
        "config" => show_config(matches),
        _ => run_client(name, matches),
    }
}

fn start(matches: &ArgMatches) -> ExitCode {
    match run::run(matches, || settings(matches).and_then(Settings::config), IS_UNOPTIMIZED) {
        Err(error) if error.is::<ConfigError>() => fail(BAD_USAGE, error),
        ended => exit(ended),
    }
}

fn show_config(matches: &ArgMatches) -> ExitCode {
    match settings(matches) {
        Ok(settings) => match write!(io::stdout(), "{settings}") {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(FAILED, error),
        },
        Err(error) => fail(BAD_USAGE, error),
    }
}

fn settings(matches: &ArgMatches) -> Result<Settings, ConfigError> {
    let settings = config::resolve(matches, env::vars_os())?;
    for warning in settings.warnings() {
        eprintln!("meridian: warning: {warning}");
    }
    Ok(settings)
}

fn run_client(name: &str, matches: &ArgMatches) -> ExitCode {
    for warning in config::unknown_variables(env::vars_os()) {
        eprintln!("meridian: warning: {warning}");
    }
    let names @ [plural, singular] = [cli::ENDPOINTS_VARIABLE, cli::ENDPOINT_VARIABLE];
    let [several, one] = names.map(|name| env::var_os(name).filter(|value| !value.is_empty()));
    if several.is_some() && one.is_some() && several != one {
        eprintln!("meridian: warning: {singular} is ignored, because {plural} is set");
    }
    let environment = Environment {
        endpoints: several.or(one),
        data_dir: env::var_os(cli::DATA_DIR_VARIABLE),
        token: env::var_os(cli::TOKEN_VARIABLE),
        ca_file: env::var_os(cli::CA_FILE_VARIABLE),
        input: &mut io::stdin().lock(),
        output: &mut io::stdout().lock(),
        terminal: Terminal::of_standard_output(),
    };
    match cli::run(name, matches, environment) {
        Ok(()) => ExitCode::SUCCESS,
        Err(cli::CliError::Exit(code, message)) if message.is_empty() => ExitCode::from(code),
        Err(error) => fail(error.exit_code(), error),
    }
}

fn exit(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(FAILED, format_args!("{error:#}")),
    }
}

fn fail(code: u8, error: impl fmt::Display) -> ExitCode {
    eprintln!("meridian: {error}");
    ExitCode::from(code)
}
