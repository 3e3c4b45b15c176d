//! Storage: the RocksDB database, and the data directory around it.

pub mod rocks;
pub mod data_dir;
pub mod reclaimer;
