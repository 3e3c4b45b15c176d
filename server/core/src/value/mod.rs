//! The values that keys hold, and their encodings.
//!
//! The modules are listed in reading order.

pub mod decimal;
pub mod json;
pub mod score;
pub mod item_id;
pub mod stream_entry;
pub mod group_record;
pub mod sketch;
