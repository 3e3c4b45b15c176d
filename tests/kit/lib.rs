//! The test kit of Meridian.
//!
//! - [`writes`]: short functions for clients' writes;
//! - [`seeds`]: runs many seeds on all cores;
//! - [`trace`]: the hash of a node's turns;
//! - [`lab`]: a few nodes in memory, controlled step by step by the test;
//! - [`script`]: test cases as text, run on such nodes;
//! - [`model`]: the reference model of a replica, which shares no rule with the engine;
//! - [`content`]: the content of an engine's replica, in the terms of the model;
//! - [`schedule`]: random schedules that run real nodes and the model, and compare them after each
//!   step;
//! - [`sim`]: a simulated cluster in one thread, from one seed;
//! - [`storage_suite`]: the conformance tests for storages;
//! - [`stored_log`]: the log as a disk has it;
//! - [`decoders`]: the decoders of core, as targets for fuzzing;
//! - [`mod@bench`]: one node process with a connection, for tests of single requests;
//! - [`transcript`]: requests that all nodes must answer alike;
//! - [`manual`]: the generated parts of the pages in `docs`;
//! - [`faults`]: the planted bugs that the tests must notice.
//!
//! Node processes, histories and their checkers come from [`meridian_harness`].

pub mod storage_suite;
pub mod stored_log;
pub mod writes;
pub mod seeds;
pub mod trace;
mod words;
pub mod lab;
pub mod script;
pub mod model;
pub mod content;
pub mod faults;
pub mod schedule;
pub mod sim;
pub mod decoders;
pub mod released;
pub mod bench;
pub mod transcript;
pub mod manual;

pub use meridian_harness::{checker, history, workload};

use meridian_core::causal::cell::Type;

/// The types that the model and the histories know. Sorted sets have the oracles of
/// [`sim`]'s Redis clients.
pub const MODELLED_TYPES: [Type; 8] =
    [Type::Register, Type::Counter, Type::Set, Type::Multi, Type::Flag, Type::Max, Type::Min, Type::Map];
