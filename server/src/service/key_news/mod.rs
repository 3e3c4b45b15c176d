//! The changes of Redis keys, for keyspace events and client tracking. A node gets them from the
//! homes that run its clients' reads, so a client that hears of a change then reads the new value.
//!
//! ```text
//!   home: core --> committer --> source ==(frames)==> follower --> resp::news :any node
//! ```

mod frames;
pub(super) mod source;
pub(crate) mod follower;
pub(crate) mod classes;
