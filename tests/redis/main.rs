//! The Redis protocol, on processes of the binary that ships.

mod access;
mod blocking;
mod bounded;
mod buckets;
mod channels;
mod differential;
mod documents;
mod faults;
mod groups;
mod handover;
mod homes;
mod import;
mod input;
mod large;
mod linearizable;
mod long_scripts;
mod memory;
mod merging;
mod observed;
mod queue_databases;
mod queue_failures;
mod reported;
mod setup;
mod slow_home;
mod spread;
mod tools;
