//! Processes of the binary that ships, while they are cut off, killed, damaged and replaced.

mod containers;
mod backup;
mod contents;
mod crash;
mod custom_types;
mod damage;
mod dashboard;
mod dev;
mod discovery;
mod disks;
mod expiry;
mod failover;
mod forwarding;
mod gateway;
mod gateway_fleet;
mod guards;
mod health;
mod histories;
mod infrastructure;
mod large_set;
mod levels;
mod linearizable;
mod members;
mod monitoring;
mod placement;
mod recipes;
#[path = "../released/main.rs"]
mod released;
mod repair;
mod replication;
mod resources;
mod strong;
mod tls;
mod tokens;
mod versions;
mod watchers;
