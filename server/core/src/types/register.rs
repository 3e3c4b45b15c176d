//! The register: the last write wins, by `(hlc, origin, sequence)`.
//!
//! A write removes the siblings that its author had seen. Concurrent writes all stay in the cell,
//! and the one with the highest timestamp is read. The others must not be dropped: a later delta
//! may remove only the winner, and then all replicas must read the next one.

use super::{Refusal, removed_heads};
use crate::base::hlc::Hlc;
use crate::base::id::Dot;
use crate::causal::cell::{Blob, Cell, Head, Register, Sibling, Type};
use crate::causal::context::Context;
use crate::causal::delta::Effect;

/// Maximum number of concurrent values of a key after a PUT. More is 422 `context_too_old`: read
/// the key again, and send the new context. Concurrent writes of several nodes may exceed the
/// limit.
pub const SIBLINGS_MAX: usize = 64;

/// Maximum size of all concurrent values of a key after a PUT, in bytes. More is 422
/// `context_too_old`. Concurrent writes of several nodes may exceed the limit.
pub const SIBLINGS_BYTES_MAX: usize = 16 << 20;

/// True if a value fits beside the siblings that a PUT leaves.
pub(super) fn has_room(head: &Cell<Sibling>, kills: &[Dot], value: &[u8]) -> bool {
    let kept = head.heads().filter(|(dot, _)| !kills.contains(dot));
    let mut count = 1;
    let mut bytes = value.len();
    for (_, head) in kept {
        count += 1;
        bytes += head.bytes().map_or(0, |(_, bytes)| bytes.len());
    }
    count == 1 || (count <= SIBLINGS_MAX && bytes <= SIBLINGS_BYTES_MAX)
}

/// Returns the write that is read: the one with the highest timestamp.
pub(crate) fn winner(head: &Cell<Sibling>) -> Option<(Dot, &Register)> {
    let writes = head.heads().filter_map(|(dot, head)| match head {
        Head::Register(register) => Some((dot, register)),
        _ => None,
    });
    writes.max_by_key(|(dot, register)| (register.hlc, *dot))
}

/// Returns the highest timestamp in the cell. A new write must exceed it.
fn highest(head: &Cell<Sibling>) -> Hlc {
    winner(head).map(|(_, register)| register.hlc).unwrap_or_default()
}

/// Replaces the register's siblings that the context has seen. Siblings of other types are kept.
///
/// # Errors
/// Returns [`Refusal::TooManySiblings`] if the context is so old that too many siblings would
/// remain.
pub(crate) fn put(
    head: &Cell<Sibling>,
    context: Option<&Context>,
    blob: Blob,
    hlc: Hlc,
) -> Result<Effect, Refusal> {
    let kills = removed_heads(head, context, |key_type| key_type == Type::Register);
    let Blob { content_type, value } = blob;
    let register = Register { hlc: hlc.above(highest(head)), content_type, value };
    if has_room(head, &kills, &register.value) {
        Ok(Effect::Head { kills, put: Some(Head::Register(register).into()) })
    } else {
        Err(Refusal::TooManySiblings)
    }
}
