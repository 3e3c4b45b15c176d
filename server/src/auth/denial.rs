//! The error of access control.

use meridian_api::error::Code;

/// The reason why a request is refused. It never contains a secret.
#[derive(Debug, thiserror::Error)]
#[error("{detail}")]
pub struct Denial {
    /// The code for the client.
    pub code: Code,
    /// A description of the problem and of what to do.
    pub detail: String,
}

impl Denial {
    pub(super) fn new(code: Code, detail: impl Into<String>) -> Denial {
        Denial { code, detail: detail.into() }
    }
}
