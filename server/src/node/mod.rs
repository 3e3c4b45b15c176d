//! The threads around the core's node, and the way for requests and messages in and out.
//!
//! ```text
//! http, peers --> handle --> driver (core's turns) --> committer (writes, syncs) --> replies, outbox
//! ```

pub mod clock;
pub mod origin;
pub mod stalls;
pub mod outbox;
pub mod published;
pub mod readiness;
pub mod replies;
mod long_steps;
pub mod membership;
pub mod channels;
pub mod key_news;
pub mod arrivals;
pub mod queue_homes;
pub mod popped;
pub mod turn_queue;
pub mod writer;
pub mod committer;
pub mod turn_disk;
pub mod dropped;
pub mod handle;
pub mod strong_call;
pub(crate) mod cold;
pub(crate) mod jobs;
mod bulk;
mod rounds;
mod write_size;
pub mod driver;
