//! The expiry time of a key, as a write leaves it.
//!
//! - A write that sets a time uses the oldest live generation, so it prolongs all that its node
//!   shows. It takes the time from the other siblings.
//! - If it adds nothing, it puts a sibling that is only a time. So a concurrent DELETE wins.
//! - Any other write uses the newest live generation. If it adds something, it puts the sibling of
//!   that generation again. Otherwise only its content would survive a concurrent deletion, and
//!   stay for ever.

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
