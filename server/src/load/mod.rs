//! The load of a node: the times of its requests, and their history of the last hour.

mod latencies;
mod history;

pub(crate) use history::{Load, SHOWN_KEY_BYTES_MAX, STEP_MS, Sample, SlowRequest};
pub(crate) use latencies::{BOUNDS_SECONDS, Distribution};
