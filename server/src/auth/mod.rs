//! Access control: who makes a request, and what they may do.

mod caller;

pub use caller::{Caller, Right};
