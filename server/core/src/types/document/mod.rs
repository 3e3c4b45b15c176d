//! The JSON document: a tree of places, each with a register.
//!
//! - An object is the register `{}`, and a place below it for each member.
//! - A number is its register plus its slots, so increments add up.
//! - An array consists of *runs*: its register, which is the *base*, and a place for each push. An
//!   item is named by its run and its index there.
//! - An edit of an item is a place under that name, which a read lays over the text of the run. It
//!   counts only while the run is shown.
//! - A moved item keeps its name, and a register beside it has the id by which it sorts.
//! - A removal in an array leaves a *mark*: a register without a value. On a member it only hides
//!   the text. On an item it also beats concurrent edits, because half an item is useless.
//! - The latest register of a place decides its kind. If a removal has taken the register, the
//!   writes below it that the removal had not seen decide.
//!
//! These rules follow for concurrent writes:
//! - Two new objects merge, also at one index of an array. A value of another kind hides the edits
//!   of the old one. An increment also adds to a concurrent number.
//! - A new array replaces the old items with their edits, but concurrent pushes stay beside it.
//! - If a DELETE meets an edit of an item, the key stays as `{}`.
//! - A write with a context counts no increment twice. It is refused with `context_too_old` if a
//!   number that it replaces has had increments of one node both before and after the read. A write
//!   of a number or an array also waits until its node has those that the read has seen.
//! - An edit beyond the limits of an array, or more than 31 steps deep, stores the whole array
//!   anew, like a `set`. `meridian_array_folds_total` counts these writes.
//!
//! The increments that one node makes to a number may add up to about ±1.3 × 10¹⁹. Beyond that they
//! are refused, even if the value would fit, until the number is set again.
//!
//! A patch does not write the registers of objects that exist, so it conflicts only in the fields
//! that it names. An object that a path only implies has the timestamp 0, so it never hides an
//! array that has yet to arrive. The name of the base has the dot of its write, so edits never land
//! on the items of another array.

mod operation;
mod place;
mod items;
mod tree;
mod draft;
mod read;
mod compare;
mod plan;
mod effects;
mod write;
mod update;
mod edit;

pub use draft::{Document, DocumentRoom};
pub(crate) use edit::{EditedDocument, update};
pub use operation::{FIELDS_MAX, JsonAction, JsonOp, JsonStep, JsonUpdate};
pub use place::{check_places, steps, steps_of};
