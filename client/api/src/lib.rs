//! Meridian's HTTP contract: the names and types that the server and its clients share.

pub mod backup;
pub mod batch;
pub mod cluster;
pub mod contents;
pub mod error;
pub mod header;
pub mod input;
pub mod kv;
pub mod leaders;
pub mod level;
pub mod limits;
pub mod listing;
pub mod name;
pub mod placements;
pub mod queues;
pub mod session;
pub mod sorted;
pub mod elements;
pub mod strong;
pub mod token;
pub mod ttl;
pub mod value;
