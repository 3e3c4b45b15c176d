//! The error of a client command.

use super::terminal::escape;
use meridian_client::{Code, Kind};

/// Exit code if the condition of a write is false.
const CONDITION_FAILED: u8 = 3;

/// Advice of a node for HTTP, each with its form for the command line.
const ADVICE: [(&str, &str); 10] = [
    (
        "send `Authorization: Bearer TOKEN`, or set MERIDIAN_TOKEN for the commands",
        "set MERIDIAN_TOKEN, or give --token-file. At the node's machine, give --data-dir DIR to an administrative \
         command, or --token-file DIR/admin.token to any",
    ),
    ("?accept_strong_loss=true", "--accept-strong-loss"),
    (": create it with PUT or POST", ""),
    ("send the Meridian-Context of a read", "give the --context of `get --json`"),
    ("a PUT that has a context and ?ttl=", "a `put` that has --context and --ttl"),
    (" ?overwrite=true", " --overwrite"),
    (" ?type=json", " --type json"),
    (" ?type=", " --type"),
    ("inspection: read with `?stale=true`", "inspection: read with `get --stale`"),
    (" copies=", " --copies "),
];

/// Error of a client command, as the user reads it.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// Wrong usage. Nothing was sent.
    #[error("{0}")]
    Usage(String),
    /// The operation failed, or its outcome is unknown.
    #[error("{0}")]
    Failed(String),
    /// The process ends with this exit code. The message is empty if there is nothing to say.
    #[error("{1}")]
    Exit(u8, String),
}

impl CliError {
    /// Returns the exit code of the process.
    pub fn exit_code(&self) -> u8 {
        match self {
            CliError::Usage(_) => 2,
            CliError::Failed(_) => 1,
            CliError::Exit(code, _) => *code,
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
        let message = for_command_line(&error.to_string());
        match error.kind() {
            Kind::Invalid(_) => CliError::Usage(message),
            Kind::Refused { code: Some(Code::ConditionFailed), .. } => {
                CliError::Exit(CONDITION_FAILED, message)
            }
            _ => CliError::Failed(message),
        }
    }
}

/// Returns a node's message with options in place of HTTP parameters, and safe for a terminal.
pub(super) fn for_command_line(message: &str) -> String {
    ADVICE.iter().fold(escape(message), |message, (http, option)| message.replace(http, option))
}
