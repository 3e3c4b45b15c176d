//! Input, output and variables of a client command.

use super::terminal::{Format, Terminal, escape_json};
use super::{CliError, args};
use clap::ArgMatches;
use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, Read, Write};

/// Variable with the endpoints for commands without `--endpoint`, separated by commas.
pub const ENDPOINTS_VARIABLE: &str = "MERIDIAN_ENDPOINTS";
/// Variable that is read if [`ENDPOINTS_VARIABLE`] is not set.
pub const ENDPOINT_VARIABLE: &str = "MERIDIAN_ENDPOINT";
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

impl Environment<'_> {
    /// Returns the output format: JSON with `--json` or without a terminal.
    pub(super) fn format(&self, matches: &ArgMatches) -> Format {
        match self.terminal {
            Some(terminal) if !args::flag(matches, "json") => Format::Text(terminal),
            _ => Format::Json,
        }
    }

    /// Shows the effect of a command, and fails unless the user agrees.
    pub(super) fn confirm(&mut self, effect: &str) -> Result<(), CliError> {
        self.write(format!("{effect}.\nContinue? [y/N] "))?;
        let mut answer = String::new();
        let read = BufReader::new(&mut *self.input).read_line(&mut answer);
        if read.is_err() || !answer.trim().eq_ignore_ascii_case("y") {
            return Err(CliError::Failed("nothing was changed".into()));
        }
        Ok(())
    }

    /// Writes to standard output. Returns false if the reader has closed it, as in `meridian ls
    /// users | head`.
    pub(super) fn write(&mut self, output: impl AsRef<[u8]>) -> Result<bool, CliError> {
        if self.terminal.is_none() {
            return self.write_exact(output.as_ref());
        }
        // Text is escaped where it is formatted, so this changes only JSON.
        self.write_exact(escape_json(&String::from_utf8_lossy(output.as_ref())).as_bytes())
    }

    /// Like [`Environment::write`], but escapes nothing on a terminal.
    pub(super) fn write_exact(&mut self, output: &[u8]) -> Result<bool, CliError> {
        match self.output.write_all(output).and_then(|()| self.output.flush()) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(CliError::Failed(format!(
                "the operation succeeded, but cannot write its result: {error}"
            ))),
        }
    }
}
