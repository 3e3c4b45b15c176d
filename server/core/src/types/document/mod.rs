//! The JSON document: a tree of places, each with a register.
//!
//! - An object is the register `{}`, and a place below it for each member.
//! - A number is its register plus its slots, so increments add up.
//! - An array is its register, followed by a place for each push. Any other change replaces them.
//! - The latest register of a place decides its kind. If a removal has taken the register, the
//!   writes below it that the removal had not seen decide.

mod operation;
mod place;
mod read;
mod write;

pub use operation::{JsonAction, JsonOp};
pub use place::{check_places, steps, steps_of};
pub use read::{Document, DocumentRoom};
pub(crate) use write::update;
