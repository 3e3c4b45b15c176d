//! The formats of exports and backups.

pub mod line;
pub mod saved_stream;
pub mod elements;
pub mod vector;
pub mod position;
