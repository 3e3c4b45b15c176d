//! The requests of clients, and their waits for other nodes.

pub(super) mod level;
pub(super) mod condition;
pub(super) mod operation;
pub(super) mod completeness;
mod open_wait;
pub(super) mod waits;
pub(super) mod channels;
pub(super) mod news;
pub(super) mod unit;
mod key_floor;
pub(super) mod receipts;
pub(super) mod requests;
pub(super) mod batch;
pub(super) mod transaction;
