//! The Rust client of Meridian, a multi-master replicated key-value store.
//!
//! ```no_run
//! # async fn example() -> Result<(), meridian_client::Error> {
//! use meridian_client::Client;
//!
//! let client = Client::connect(["http://127.0.0.1:7480", "http://127.0.0.1:7481"])?;
//! let visits = client.bucket("stats").counter("home").increment(5).await?;
//! println!("{visits} visits");
//! # Ok(())
//! # }
//! ```
//!
//! - **A handle names a key and its type.** `client.bucket("stats").counter("home")` sends nothing.
//!   Handles are cheap to clone and can be stored. There is one for each type: [`Register`],
//!   [`Multi`], [`Counter`], [`Set`], [`Sorted`], [`List`], [`Stream`], [`Distinct`], [`Flag`],
//!   [`Max`], [`Min`], [`Map`], [`Bounded`], [`Json`]. If the key has another type, a call fails
//!   with [`Code::WrongType`]. A [`Crdt`] holds a type of your own.
//! - **A call is sent when it is awaited.** [`Call`] and [`Change`] implement `IntoFuture`, and
//!   each can have its own timeout. They borrow nothing, so you can spawn them or pass many of them
//!   to [`Client::all`], or send them in one request with [`Client::batch`].
//! - **A missing key reads as `None`.** Every other failure is an [`Error`]. It says what happened,
//!   [whether the request was applied](Error::outcome), and what to do.
//! - **Calls form a session.** A read includes everything that the client has read and written
//!   before, at whatever node. [`Call::at`] asks for more, like [`Level::Quorum`].
//! - **The client retries**, on the next node: see [`Client`]. An increment counts once
//!   nevertheless.
//! - **A document merges by place.** [`Json::update`] reads it, lets a closure change it, and
//!   writes only the differences.
//! - **A write can be limited to what you have read.** [`Multi::update`] does that by itself. For
//!   other writes, pass the context of a read: `tags.clear().seen(&read.context)`.
//! - **Strong keys are linearizable.** [`Client::strong`] has them, with locks, elections and
//!   queues.
//!
//! The client reports to [`tracing`](https://docs.rs/tracing), under the target `meridian_client`.
//! It never records a token, a key or a value.
//!
//! | level | span or event | fields |
//! |---|---|---|
//! | debug | the span `call`, around all attempts of a request | `method`, `bucket` |
//! | trace | `attempt answered` | `endpoint`, `status` |
//! | trace | `calls sent together` | `bucket`, `calls` |
//! | debug | `attempt failed` | `endpoint`, `cause`, `outcome` |
//! | debug | `call fails over` | `endpoint`, `round` |
//! | warn | `endpoint failed` | `endpoint` |
//! | info | `endpoint recovered` | `endpoint` |
//! | warn | `session dropped`: later reads may be older than earlier ones | |
//!
//! The client runs on tokio and speaks HTTP/1.1, with TLS to `https://` endpoints. Connections
//! belong to the runtime that opened them, so use a client in one runtime only.

#![expect(clippy::result_large_err, reason = "there is one failed attempt for a round trip at most")]

// Each module uses only those above it.
mod endpoint;
mod error;
mod exact;
mod value;
mod path;
mod request;
mod level;
mod items;
mod token;
mod tls;
mod settings;
mod transport;
mod retry;
mod health;
mod pins;
mod lanes;
mod session;
mod endpoints;
mod operation;
mod gather;
mod progress;
mod dispatch;
mod download;
mod collection;
mod call;
mod list;
mod watch;
mod policy;
mod contents;
mod key;
mod types;
mod bucket;
mod batch;
pub mod strong;
mod client;
mod defaults;
mod deprecated;

pub use batch::{Batch, BatchCall, BatchResults, LevelBatch};
pub use bucket::{Bucket, Key};
pub use call::{Call, Change, Changed, Context, LevelCall, Replicated, Seen};
pub use client::{Builder, Client};
pub use contents::{Buckets, Deleted, Deletion};
pub use crdts;
#[expect(deprecated, reason = "the name was released")]
pub use deprecated::Standing;
pub use download::Download;
pub use endpoint::Endpoint;
pub use endpoints::EndpointStatus;
pub use error::{Attempt, Error, Kind};
pub use items::Items;
pub use level::{Consistency, Level};
pub use list::{Entry, Fields, Keys, Members, Page};
pub use meridian_api::cluster;
pub use meridian_api::contents::BucketSize;
pub use meridian_api::elements::{ListItem, ListPage, NamedValues, Removed, Stored, StreamEntry, StreamPage};
pub use meridian_api::error::{Code, Outcome};
pub use meridian_api::level::Unconfirmed;
pub use meridian_api::name;
pub use meridian_api::placements::{Placement, Placements};
pub use meridian_api::sorted::{MemberRank, Score, ScoredMember, SortedPage};
pub use path::Path;
pub use policy::{Policies, Policy};
pub use request::{Answer, Method, Request};
pub use strong::{Job, Lease, Lock, Strong, Versioned};
// For the command line, which also opens connections that are not HTTP. Not a part of the API.
#[doc(hidden)]
pub use tls::{config as tls_config, handshake_failure};
pub use types::{
    Bounded, Changes, Counter, Crdt, Distinct, Edits, End, Flag, Handle, Json, Keep, LevelUpdate, List, Map,
    Max, Min, Multi, Ranks, Register, Set, Sibling, Sorted, Span, Stream, Type, Update,
};
pub use value::Value;
pub use watch::{KeyChange, Watch, WatchCursor, WatchEvent, WatchItem};
