//! `meridian backup` and `meridian restore`.
//!
//! A backup is a folder of files in a `place`. `save` writes one for each part that the cluster
//! names, and their checksums last. `chain` adds a file with the later changes, again and again.
//! `verify` reads them all through `merge`, and `restore` reads them a second time to write their
//! records as an import does. `series` makes backups on a schedule, each full one in a folder of
//! its own, and `retention` deletes those that a new one replaces.

mod moment;
mod part;
mod key;
mod s3;
mod s3_folder;
mod place;
mod compression;
mod files;
mod contents;
mod manifest;
mod summary;
mod increment;
mod merge;
mod list;
mod choice;
mod verify;
mod outcome;
mod presence;
mod fill;
mod fetch;
mod save;
mod chain;
mod retention;
mod series;
pub(crate) mod command;
mod targets;
pub(crate) mod restore;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;
#[cfg(test)]
mod tests;
