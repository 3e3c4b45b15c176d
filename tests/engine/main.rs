//! The engine, with nodes in memory.

mod commands;
mod consistency;
mod costs;
mod databases;
mod elements;
mod expiry;
mod health;
mod holders;
mod messages;
mod node;
mod policies;
mod pulls;
mod readiness;
mod regions;
mod rehearsal;
mod repair;
mod retries;
mod scripts;
mod sessions;
mod slow_links;
mod sorted;
mod storage;
mod strong;
mod undo;
mod versions;
mod wipes;
