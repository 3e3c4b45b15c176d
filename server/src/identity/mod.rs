//! The identity of a node: a certificate from its cluster's certificate authority.
//!
//! | directory | files | used by |
//! |---|---|---|
//! | authority | `cluster.json`, `ca.pem`, `ca.key`, `issued.pem` | the operator (`authority`) |
//! | node's bundle | `cluster.json`, `ca.pem`, `node.pem`, `node.key` | the node (`--tls-dir`) |
//!
//! - `cluster.json` has the cluster's id and its secret. The secret signs tokens, and proves to
//!   peers that a node belongs to the cluster.
//! - A node's id is the UUIDv5 of the cluster's id and the node's name. The certificate contains
//!   it. So a node keeps its id even if its disk is lost.
//! - Both directories have `crl.pem` once a certificate was revoked (`revocation`).
//! - Without a bundle a node uses the *development authority* of the current user (`development`).

pub mod authority;
mod bundle;
mod certificate;
mod cluster;
pub mod development;
mod error;
mod files;
mod names;
mod reload;
mod revocation;
mod signer;
mod trust;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;

pub use bundle::Bundle;
pub use certificate::{Certificate, provider};
pub use cluster::Cluster;
pub use error::IdentityError;
pub use names::label;
pub use reload::Watched;

#[cfg(test)]
mod tests;
