//! Access tokens: the bodies of `/v1/tokens`, and tickets for watches.

use serde::{Deserialize, Serialize};

/// The path of all tokens. That of one token adds `/{name}`.
pub const TOKENS: &str = "/v1/tokens";
/// The start of every secret and ticket, by which logs and secret scanners recognize one.
pub const SECRET_PREFIX: &str = "mdn_";
/// The entry of [`Rights::buckets`] that stands for all buckets.
pub const ALL_BUCKETS: &str = "*";

/// A kind of request that a token can allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Allow {
    /// Reading, listing, watching and inspecting keys.
    Read,
    /// Writing and deleting keys.
    Write,
    /// Reading the metrics and the state of the cluster.
    Monitor,
    /// Everything, in all buckets.
    Admin,
}

impl Allow {
    /// All kinds.
    pub const ALL: &[Allow] = &[Allow::Read, Allow::Write, Allow::Monitor, Allow::Admin];

    /// Returns the name.
    pub fn as_str(self) -> &'static str {
        match self {
            Allow::Read => "read",
            Allow::Write => "write",
            Allow::Monitor => "monitor",
            Allow::Admin => "admin",
        }
    }
}

/// The body of `POST /v1/tokens`. An unknown field is refused, because it may be meant as a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewToken {
    /// The name, for listings, logs and the revocation.
    #[cfg_attr(feature = "schema", schemars(pattern("^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")))]
    pub name: String,
    /// The kinds of requests.
    #[cfg_attr(feature = "schema", schemars(length(min = 1)))]
    pub allow: Vec<Allow>,
    /// The buckets for `read` and `write`, or `*` for all.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(length(max = 32)))]
    pub buckets: Vec<String>,
    /// The prefix of the keys for `read` and `write`.
    #[serde(default)]
    pub prefix: String,
    /// Maximum number of requests a second at each node.
    #[cfg_attr(feature = "schema", schemars(range(min = 1, max = 1_000_000)))]
    pub rate: Option<u32>,
    /// The time to live, like `30d`. Without it the token does not expire.
    pub ttl: Option<String>,
}

/// The requests that a token allows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Rights {
    /// The kinds of requests.
    pub allow: Vec<Allow>,
    /// The buckets for `read` and `write`, or `*` for all.
    pub buckets: Vec<String>,
    /// The prefix of the keys for `read` and `write`.
    pub prefix: String,
    /// Maximum number of requests a second at each node.
    pub rate: Option<u32>,
}

/// A token without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ListedToken {
    /// The name.
    pub name: String,
    /// The requests that the token allows.
    #[serde(flatten)]
    pub rights: Rights,
    /// Milliseconds until the token expires, if it does; 0 after it has expired.
    pub expires_in_ms: Option<u64>,
}

/// The answer to `GET /v1/tokens`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TokenList {
    /// The tokens that are not revoked, by name.
    pub tokens: Vec<ListedToken>,
}

/// The answer to `POST /v1/tokens`.
// It has no `Debug`, which would print the secret.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CreatedToken {
    /// The secret. No node can show it again.
    pub token: String,
    /// The token as it is listed.
    #[serde(flatten)]
    pub listed: ListedToken,
    /// The members that may not know the token yet.
    pub unconfirmed: Vec<String>,
}

/// The answer to `DELETE /v1/tokens/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RevokedToken {
    /// The name of the token.
    pub name: String,
    /// The members that may still accept the token.
    pub unconfirmed: Vec<String>,
}

/// The answer to `POST /v1/watch/{bucket}/ticket`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WatchTicket {
    /// The value for the watch's parameter `ticket`.
    pub ticket: String,
    /// Milliseconds for which the ticket opens the watch.
    pub expires_in_ms: u64,
}
