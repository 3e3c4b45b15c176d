//! `meridian export` and `meridian import`: a bucket as JSON Lines, and files as keys.
//!
//! - `format` defines the lines of an export, and `export` writes them with the help of `walk`.
//! - `import` reads a file twice, through `source`: first for `check`, then for `writer`.
//! - `live` imports the keys of a running Redis server.
//! - `backup` saves a whole cluster in such lines, and restores it through `writer`.
//! - Requests run on a thread of their own, so that a slow file or pipe cannot make them time out.

mod background;
pub(super) mod backup;
mod check;
mod clock;
mod conflicts;
mod csv_header;
mod csv_rows;
pub(super) mod export;
mod format;
pub(super) mod import;
mod inner_array;
mod json_texts;
mod limits;
pub(super) mod live;
mod repeats;
mod send;
mod siblings;
mod source;
mod walk;
mod restoring;
mod writer;
#[cfg(any(test, fuzzing))]
pub(super) mod decoders;

#[cfg(test)]
mod tests;
