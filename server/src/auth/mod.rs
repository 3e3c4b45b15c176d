//! Access control: who a client is, and what it may do. Every protocol uses it.
//!
//! The modules are listed in reading order: each uses only those above it.

mod denial;
mod grant;
mod caller;
pub mod audit;
mod table;
mod ticket;
mod access;
mod changes;
mod backup;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;

pub use access::Access;
pub use caller::{Caller, Right};
pub use denial::Denial;
#[cfg(test)]
pub(crate) use grant::Grant;
pub use grant::{RATE_USED_UP, SECRET_PREFIX, check_name, check_new};
