//! The Rust client against real nodes.

mod calls;
