//! The engine, with nodes in memory.

#![cfg_attr(debug_assertions, allow(dead_code, reason = "only `make check` runs the `heavy_` tests"))]

mod arrays;
mod bounded;
mod clocks;
mod commands;
mod consistency;
mod costs;
mod databases;
mod documents;
mod elements;
mod events;
mod expiry;
mod groups;
mod health;
mod holders;
mod log_epochs;
mod messages;
mod node;
mod outsiders;
mod policies;
mod pulls;
mod queue_homes;
mod readiness;
mod regions;
mod rehearsal;
mod repair;
mod replaced_disks;
mod retries;
mod rounds;
mod scripts;
mod sessions;
mod simulated;
mod slow_links;
mod sorted;
mod storage;
mod strong;
mod undo;
mod units;
mod versions;
mod wipes;
