//! The parts of an atomic batch appear together on every node.
//!
//! Clients add each member to two sets in one atomic batch, and never remove it. So a batch that
//! reads both sets shows the same members in both.

use super::violation::Violation;
use crate::history::{End, History, Ret, Seen};

/// The checker's name.
pub const NAME: &str = "batches";

/// Checks all batches that read.
///
/// # Errors
/// A read that shows a part of a batch.
pub fn check(history: &History) -> Result<(), Violation> {
    for op in history.ops.iter().filter(|op| op.twin.is_some()) {
        let Some((_, End::Ok { ret: Ret::Read(Seen::Fields(parts)), .. })) = &op.ended else { continue };
        let mut parts = parts.values();
        let first = parts.next();
        if let Some(other) = parts.find(|part| Some(*part) != first) {
            let (number, node, key) = (op.op, op.node, &op.key);
            let what =
                format!("request {number} at n{node} reads {first:?} in {key}, and {other:?} in its twin");
            return Err(Violation { checker: NAME, what });
        }
    }
    Ok(())
}
