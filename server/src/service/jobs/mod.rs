//! The jobs of Redis clients. Each goes to a *home*, so that the clients of a region see one Redis.
//!
//! ```text
//! resp --> run_job --> view --> here (snapshot, or the driver's transaction)
//!                          \-> frames --> the home's peer --> here
//! ```
//!
//! A connection has one job under way, so its commands keep their order. A write that may have been
//! applied is never sent again.
//!
//! - A job holds the ranking with which it began. So the end of earlier jobs shows in a reference
//!   count, and a command takes no lock for it.
//! - Another node stands in only for a shard that the home cannot read.
//! - `WAIT` names the client's deltas, so any holder can count their copies after a home has
//!   failed.
//! - `WATCH` keeps the shard's version vector in the connection, and `EXEC` searches the log since
//!   then. So the home keeps nothing for a client.
//! - A time to live is always relative in core. Time stands still in a transaction, so `EXPIREAT`
//!   is exact without a second form.
//! - With spread data, a job has one part for each set of holders. A part then has one list of
//!   homes to try.
//! - Reads take a snapshot. One that meets over 1,000 rows starts again on another thread, and
//!   beyond 100,000 on a listing thread. So scans of a whole database hold up no shorter read.

mod frames;
mod written;
mod memory;
mod here;
mod refused;
mod away;
mod queues;
mod replicas;

pub(crate) use written::WrittenShards;
