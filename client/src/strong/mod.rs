//! Strong keys: linearizable registers, and the leases, locks, names and queues that are built on
//! them.
//!
//! ```no_run
//! # async fn example(client: meridian_client::Client) -> Result<(), meridian_client::Error> {
//! let app = client.strong("strong.app");
//! let revision = app.key("n").put(7).if_absent().await?;
//! app.key("n").put(8).if_revision(revision).await?;
//!
//! let lock = app.lock("cron").await?;
//! app.transaction().holding(&lock).put("a", 1).delete("b").await?;
//! lock.unlock().await?;
//! # Ok(())
//! # }
//! ```
//!
//! - A false condition is an error with [`Code::ConditionFailed`](crate::Code::ConditionFailed).
//! - Every write has an `Idempotency-Key`, so it is applied once, however often it is sent.
//! - A [`Lease`], a [`Lock`] and a [`Job`] are guards. They renew their lease in a task of the
//!   runtime, so do not block that runtime.

// Each module uses only those above it.
mod send;
mod lease;
mod key;
mod lock;
mod transaction;
mod mirror;
mod election;
mod service;
mod queue;
mod bucket;

pub use bucket::Strong;
pub use election::{Election, Observer};
pub use key::{Delete, Get, Put, StrongKey, Versioned};
pub use lease::Lease;
pub use lock::{Acquire, Lock};
pub use queue::{Job, Queue};
pub use service::{Instance, Service, ServiceWatch};
pub use transaction::{Committed, Item, Transaction};
