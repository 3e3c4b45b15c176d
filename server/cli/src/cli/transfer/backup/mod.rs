//! `meridian backup` and `meridian restore`.
//!
//! A backup is a folder of files in a `place`. `save` writes one for each part that the cluster
//! names, and their checksums last. `verify` reads them all, and `restore` reads them a second time
//! to write their records as an import does.

mod s3;
mod s3_folder;
mod place;
mod part;
mod contents;
mod manifest;
mod verify;
mod fill;
pub(in crate::cli) mod save;
pub(in crate::cli) mod restore;
