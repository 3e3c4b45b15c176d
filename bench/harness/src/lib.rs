//! The harness of the tests and benchmarks. Nothing here depends on the engine.
//!
//! - [`history`]: the requests of clients and their results, also as JSON lines;
//! - [`checker`]: the rules that every history must satisfy;
//! - [`workload`]: random requests of clients, for simulated and for real nodes;
//! - [`http`], [`process`] and [`cluster`]: the released binary, as one process or several;
//! - [`links`]: delay, loss and cuts between such processes;
//! - [`strong`]: a cluster with strong keys, and the faults of its leader.

mod scratch;
pub mod history;
pub mod checker;
pub mod workload;
pub mod http;
pub mod resp;
pub mod node;
pub mod links;
pub mod cluster;
pub mod strong;

pub use node as process;
