//! The history of a run: all requests of clients, and their results.
//!
//! A history can be written as JSON lines ([`lines`]). It is the only input of the
//! [checkers](crate::checker), so they can check a simulated cluster and a real one. Rules:
//!
//! - Every request has a number and an end: `ok` with the result; `fail` if it was not applied;
//!   `info` if the outcome is unknown. In the last case it may be applied at any later time. A
//!   repeated request has a new number.
//! - Every value and every member is written once, except by repeated requests. So a read shows
//!   which request wrote the value.
//! - A key or a map field never changes its type.
//! - A [`Fact`] records what the checkers must know and clients cannot see.

pub mod case;
pub mod lines;
mod ops;

pub use case::{Case, Ended, Entry, Over, Subject, Takers};
pub use ops::{Asked, End, Fact, History, Kind, Level, Life, Listed, Listing, Lives, Op, Ret, Seen};
