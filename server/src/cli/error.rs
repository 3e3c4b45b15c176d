//! The error of a client command.

use super::terminal::escape;
use meridian_client::Kind;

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
    pub(super) fn unexpected_response() -> CliError {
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
