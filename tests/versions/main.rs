//! The version switch. `make upgrade-test` tries it with the binary of the previous release.

mod decision;
mod messages;
mod processes;
