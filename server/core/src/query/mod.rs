//! Reads that go beyond one value of one key: listings, dumps, feeds and views of rows.
//!
//! The modules are listed in reading order.

pub mod awaited;
pub mod listing;
pub mod feed;
pub mod dump;
pub mod increment;
pub mod rehearsal;
pub mod plain_key;
pub mod key_news;
pub mod inspect;
