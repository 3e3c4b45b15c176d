//! The decoders of core, as targets for fuzzing. For any input the following holds:
//!
//! - A decoder returns a value or a typed error. It does not panic, overflow or hang.
//! - A value has one encoding: encoding it again gives the input. (Deltas in a message have two.
//!   There, the decoded values must be equal.)
//! - A decoder refuses an input with one byte more or less.
//! - The memory is limited by the length of the input, not by lengths written in it:
//!   [`Target::memory_max`].
//!
//! `tests/decoders.rs` runs these targets with mutated seeds, and `make fuzz` runs them with
//! libFuzzer. The server has its own list (`server/src/decoders.rs`), which is run in the same
//! ways.

use meridian_core::store::merkle::LEAVES;
use std::fs;
use std::path::Path;

pub mod samples;
mod values;
mod votes;
mod messages;
mod row_samples;
mod rows;
mod strong;
mod salvaged;
pub mod commands;
mod mutation;
mod short;

pub use short::short_run;

/// A decoder, or several decoders for the same input.
#[derive(Clone, Copy)]
pub struct Target {
    /// The name on the command line.
    pub name: &'static str,
    /// Decodes an input. Returns true if it is valid. Panics if a check fails.
    pub check: fn(&[u8]) -> bool,
    /// Returns valid inputs: encodings of every kind of value.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Maximum memory for each byte of the input, for decoding and encoding.
    pub memory_per_byte: u64,
}

/// Memory for any input: a Merkle tree allocates all its leaves at once.
const MEMORY_BASE: u64 = (LEAVES * size_of::<u128>() * 2) as u64;
/// Memory that no input may take beyond that.
const MEMORY_MAX: u64 = 512 << 20;

impl Target {
    /// Returns the maximum memory for an input of this length.
    pub fn memory_max(&self, bytes: usize) -> u64 {
        MEMORY_BASE + self.memory_per_byte.saturating_mul(bytes as u64).min(MEMORY_MAX)
    }
}

/// Returns all decoders of core.
pub fn all() -> Vec<Target> {
    [&messages::TARGETS[..], &values::TARGETS, &rows::TARGETS, &strong::TARGETS, &salvaged::TARGETS].concat()
}

/// Returns the inputs in `tests/fuzz/found` that once broke a target.
pub fn found(name: &str) -> Vec<Vec<u8>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/found").join(name);
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let paths = entries.map(|entry| entry.expect("the repository can be read").path());
    paths.map(|path| fs::read(path).expect("the repository can be read")).collect()
}

/// Returns the target for a kind of message. Every kind has one.
pub use messages::target_of as target_of_message;
/// Returns the targets for the rows of a space. Every space has one.
pub use rows::targets_of as targets_of_space;
