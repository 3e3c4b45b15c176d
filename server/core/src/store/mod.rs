//! The disk as core sees it, and the rows in which data is stored.
//!
//! The modules are listed in reading order.

pub mod storage;
pub mod merkle;
pub(crate) mod order;
pub mod counts;
pub mod rows;
pub(crate) mod order_tree;
pub mod wipes;
pub mod range_tombstones;
