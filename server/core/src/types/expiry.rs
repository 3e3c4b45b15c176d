//! The expiry time of a key, as a write leaves it.
//!
//! - A write that sets a time uses the oldest live generation, so it prolongs all that its node
//!   shows. It takes the time from the other siblings.
//! - If it adds nothing, it puts a sibling that is only a time. So a concurrent DELETE wins.
//! - Any other write uses the newest live generation. If it adds something, it puts the sibling of
//!   that generation again. Otherwise only its content would survive a concurrent deletion, and
//!   stay for ever.
//!
//! Concurrent writes have these surprising results:
//! - The latest time wins. An increment keeps the time that its node knows, so it can undo an
//!   `expire` that shortens the life of the key.
//! - An `expire` that loses to a DELETE can still prolong the key when it is created again, and a
//!   `persist` can remove its time. Both effects end if another node, which has received the
//!   `expire` or `persist`, creates the key concurrently.
//! - If two nodes create a key, each part has its own time, and the older part can expire first.
//!   The next write that sets a time gives both the same one.
//! - A write at a node that has not received the key's time still expires with the key. If it is
//!   also concurrent with a DELETE, it may never expire, or expire with another generation.
//! - Content without a time that survives a DELETE gets a time from the next write, as a new key
//!   does. This includes increments that the context of the DELETE does not cover.
//! - A removal also applies to expired content. At a node that has missed an extension, a removed
//!   member stays removed, and a disabled flag is deleted. A context from that node covers the
//!   expired content, although the read did not show it.
//!
//! While a holder is away:
//! - Expired keys keep their rows, and their watch events wait. After the expiry grace a majority
//!   of the holders deletes them, and an extension that it has not heard of is lost.
//! - A key keeps its 8 oldest expired generations. Further ones are deleted at once, and a late
//!   extension does not bring them back.
//! - The rows of deleted or reset counters stay until all data nodes answer, and for the grace
//!   after the removal of one. A removed node or an old backup that returns still later loses its
//!   unsent increments of those counters. So does a write that reaches a peer only after its sole
//!   disk was lost and those rows were purged. The rest of that write is applied.
//!
//! Until a majority of the data nodes agree on the time, a node reads and writes by its own clock.
//! It purges by the earliest clock of the connected data nodes, if these are a majority. A wrong
//! clock then hides keys at the wrong time, and writes wrong times. Content that has survived a
//! DELETE can even show again after its expiry, if the key is written while the clock is behind the
//! time at which that content was created. The only data node of a cluster is its own majority. If
//! it has met other nodes without joining them, it may have their keys, so it purges nothing until
//! its clock has run evenly for the grace.
//! - A write to a flag, maximum or minimum replaces the values of all visible generations, and gets
//!   the latest of their expiry times. These types have no rows that a sibling has to hide.
//! - A write without a TTL removes no expiry time from siblings that have no TTL either. So in a
//!   key that never had a TTL, concurrent writes do not change each other's siblings.
//! - A DELETE with a context or a type may leave a value whose expiry time another write has
//!   removed. It then writes the key's expiry time again.
//! - A DELETE of a counter that expires also resets the slots that its context covers without
//!   naming them. They were hidden from the client, and would otherwise count in the next
//!   generation.

use super::{extremum, flag, multi, register, removed_heads};
use crate::base::expiry::{ClusterTime, Generation};
use crate::base::hlc::Hlc;
use crate::base::id::Dot;
use crate::base::path::Path;
use crate::causal::cell::{Cell, Head, Register, Sibling, Type};
use crate::causal::delta::{self, Effect};
use crate::causal::lives;
use alloc::vec::Vec;

/// The life of a key in which a write takes part.
#[derive(Clone, Copy)]
pub(crate) struct Life {
    pub(crate) generation: Generation,
    /// True if the write sets the time of the key, as it does when it creates it.
    pub(crate) sets_time: bool,
    /// The time at which the key expires after the write.
    pub(crate) expiry: Option<ClusterTime>,
    /// True if the key follows the rules of [`super::plain`].
    pub(crate) is_plain: bool,
}

impl Life {
    /// Adds the sibling of this life to the effects of a write, if it needs one. `head` has the
    /// siblings that the key showed before.
    pub(crate) fn put(self, effects: &mut Vec<(Path, Effect)>, head: &Cell<Sibling>, key_type: Type) {
        let Life { generation, sets_time, is_plain, .. } = self;
        let adds = effects.iter().any(|(_, effect)| effect.adds());
        let is_own_type =
            |sibling: &Sibling| sibling.generation == generation && sibling.key_type() == Some(key_type);
        let (mut kills, mut value) = take_own(effects);
        // A value that replaces those of other generations lives as long as they would have.
        let is_renewed =
            |(dot, sibling): &&(Dot, Sibling)| sibling.generation == generation || kills.contains(dot);
        let before = lives::latest(head.siblings().iter().filter(is_renewed).map(|(_, sibling)| sibling));
        let expiry = if sets_time { self.expiry } else { before };
        if value.is_none() {
            let has_time = (adds || sets_time) && expiry.or(before).is_some();
            // The register of a plain number is the head of its increments too.
            let stands_in = |sibling: &Sibling| {
                key_type == Type::Counter
                    && sibling.generation == generation
                    && sibling.key_type() == Some(Type::Register)
            };
            let lacks_type = adds
                && !head.payloads().any(|sibling| is_own_type(sibling) || is_plain && stands_in(sibling));
            if !has_time && !lacks_type {
                return;
            }
            if adds {
                value = Some(present(head, key_type));
                kills.extend(head.siblings().iter().filter(|(_, old)| is_own_type(old)).map(|(dot, _)| *dot));
            }
        }
        let mut taken = Vec::new();
        for (dot, old) in head.siblings().iter().filter(|(_, old)| sets_time || old.generation == generation)
        {
            let has_other_time = old.expiry.or(expiry).is_some() && old.expiry != Some(ClusterTime::TAKEN);
            if old.head.is_none() {
                kills.push(*dot);
            } else if has_other_time && !kills.contains(dot) {
                taken.push(*dot);
            }
        }
        kills.sort_unstable();
        effects.push((
            Path::default(),
            Effect::Head { kills, put: Some(Sibling { head: value, expiry, generation }) },
        ));
        effects.extend((!taken.is_empty()).then(|| (Path::default(), Effect::TakeTime { dots: taken })));
        delta::sort(effects);
    }
}

/// Removes the effect on the key's own head from a list. Returns what it kills, and what it puts.
fn take_own(effects: &mut Vec<(Path, Effect)>) -> (Vec<Dot>, Option<Head>) {
    let own =
        effects.iter().position(|(path, effect)| path.is_root() && matches!(effect, Effect::Head { .. }));
    match own.map(|index| effects.remove(index)) {
        Some((_, Effect::Head { kills, put })) => (kills, put.and_then(|sibling| sibling.head)),
        _ => (Vec::new(), None),
    }
}

/// Puts the value of a key again with a new expiry time, for the planted bugs.
pub(crate) fn put_with_value(
    effects: &mut Vec<(Path, Effect)>,
    head: &Cell<Sibling>,
    key_type: Type,
    expiry: Option<ClusterTime>,
) {
    if expiry.is_some() || head.expiry().is_some() {
        let kills = removed_heads(head, None, |other| other == key_type);
        let put = Some(Sibling { expiry, ..present(head, key_type).into() });
        effects.push((Path::default(), Effect::Head { kills, put }));
    }
}

/// Returns a head with the present value. A register keeps its timestamp: with a new one an old
/// value would win over a concurrent PUT.
fn present(head: &Cell<Sibling>, key_type: Type) -> Head {
    let found = match key_type {
        Type::Counter => Some(Head::Counter),
        Type::Set => Some(Head::Set),
        Type::Map => Some(Head::Map),
        Type::Sorted => Some(Head::Sorted),
        Type::List => Some(Head::List),
        Type::Stream => Some(Head::Stream),
        Type::Distinct => Some(Head::Distinct),
        Type::Bounded => Some(Head::Bounded),
        Type::Json => Some(Head::Json),
        Type::Register => register::winner(head).map(|(_, register)| Head::Register(register.clone())),
        Type::Flag => flag::value(head).map(Head::Flag),
        Type::Max => extremum::value(head, key_type).map(Head::Max),
        Type::Min => extremum::value(head, key_type).map(Head::Min),
        Type::Multi => multi::values(head).next().map(|(_, blob)| Head::Multi(blob.clone())),
    };
    found.expect("the key has a head of its type")
}

/// Gives the register in the effects of a write this timestamp, for the planted bug.
pub(crate) fn restamp(effects: &mut [(Path, Effect)], stamp: Hlc) {
    for (_, effect) in effects {
        if let Effect::Head { put: Some(sibling), .. } = effect
            && let Some(Head::Register(Register { hlc, .. })) = &mut sibling.head
        {
            *hlc = stamp;
        }
    }
}
