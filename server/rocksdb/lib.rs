//! Links RocksDB, which `build.rs` compiles. The `rocksdb` crate has the Rust interface.

// It tells `build.rs` where the sources are.
use librocksdb_sys as _;

// It is a part of the build script, whose own tests cargo does not run.
#[cfg(test)]
mod cache_key;
