//! The harness of the tests and benchmarks. Nothing here depends on the engine.
//!
//! - [`Scratch`]: the directory of a test, and its claim on the machine;
//! - [`Program`] and [`Process`]: any program, run to its end or in the background;
//! - [`NodeProcess`] and [`Cluster`]: the released binary, as one process or several;
//! - [`wait_until`], [`eventually`] and [`Deadline`]: waits, which all end after [`PATIENCE`];
//! - [`sized`]: the short or the full size of a test;
//! - [`ports`]: loopback ports that no other test uses;
//! - [`http`] and [`resp`]: blocking clients;
//! - [`links`]: delay, loss and cuts between nodes;
//! - [`strong`]: a cluster with strong keys, and the faults of its leader;
//! - [`redis_server`]: a real Redis, to compare with;
//! - [`etcd`]: three members of etcd, to compare with;
//! - [`browser`]: Chromium without a window;
//! - [`conditions`]: slow and full disks, pauses, rolling restarts and the like, one call each;
//! - [`history`]: the requests of clients and their results, also as JSON lines;
//! - [`checker`]: the rules that every history must satisfy;
//! - [`workload`]: random requests of clients, for simulated and for real nodes.
//!
//! `wait_until`, `wait_within` and the methods `wait_for…` are assertions of tests: they panic. All
//! other waits return an error.

pub mod history;
pub mod checker;
pub mod workload;
mod wait;
pub mod ports;
mod process;
mod processor;
mod program;
mod scratch;
mod size;
pub mod http;
pub mod resp;
mod node;
pub mod links;
mod cluster;
pub mod strong;
pub mod redis_server;
pub mod etcd;
pub mod browser;
pub mod conditions;

pub use cluster::{Cluster, ClusterBuilder};
pub use node::{NodeProcess, members};
pub use process::{Output, Process, Signal, raise_file_limit};
pub use processor::processor_time;
pub use program::{Program, binary, optimized};
pub use scratch::{Scratch, copy_directory};
pub use size::sized;
pub use wait::{Deadline, PATIENCE, eventually, pause_until, wait_until, wait_within};
