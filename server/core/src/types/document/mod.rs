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
