//! The deterministic core of Meridian: it makes all decisions, and does no input or output.
//!
//! Core receives time, randomness and bytes as inputs. It has no clock, socket, file, thread or
//! `async`. So a whole cluster can run in one thread from one seed, and every bug in core can be
//! replayed from its seed. A [`node::Node`] is a value: it takes inputs, and returns a batch to
//! write and outputs to deliver once the batch is durable.
//!
//! The modules are listed in reading order. Each one uses only those above it (a test checks this).
#![no_std]

extern crate alloc;

pub mod base;
pub mod value;
pub mod causal;
pub mod store;
pub mod types;
pub mod replica;
pub mod query;
pub mod repair;
pub mod cluster;
pub mod strong;
pub mod message;
pub mod node;
pub mod migration;
