//! Changes that each checker must notice. They prove that it can find a violation in a history.

use super::*;
use crate::history::{Asked, End, Kind, Op, Ret, Seen};
use std::collections::{BTreeMap, BTreeSet};

/// Breaks the rule of each checker in a copy of the history. Returns the checkers that find no
/// violation in it.
pub fn unnoticed(history: &History) -> Vec<&'static str> {
    let is_unnoticed = |(name, check): &&(&str, Check)| {
        let mut changed = history.clone();
        break_rule(name, &mut changed);
        check(&changed, &changed.cases()).is_ok()
    };
    CHECKERS.iter().filter(is_unnoticed).map(|(name, _)| *name).collect()
}

/// Breaks the rule of a checker.
fn break_rule(checker: &str, history: &mut History) {
    let written = written(history);
    let (kind, found): (Kind, &dyn Fn(&Op) -> Seen) = match checker {
        phantom::NAME => (Kind::Register, &|_| Seen::Values(["never written".into()].into())),
        forgotten::NAME => (Kind::Counter, &|_| Seen::Nothing),
        resurrected::NAME => (Kind::Set, &|op| Seen::Members(written[&op.key].clone())),
        lost::NAME => (Kind::Flag, &|_| Seen::Nothing),
        adds::NAME => (Kind::Set, &|_| Seen::Nothing),
        counter::NAME => (Kind::Counter, &|_| Seen::Number(i128::from(i64::MAX))),
        register::NAME => (Kind::Register, &|op| Seen::Values(written[&op.key].clone())),
        siblings::NAME => (Kind::Multi, &|_| Seen::Nothing),
        convergence::NAME => (Kind::Max, &|op| Seen::Number(op.node.into())),
        outcome::NAME => return history.ops.iter_mut().rev().take(1).for_each(|op| op.ended = None),
        batches::NAME => return history.ops.iter_mut().for_each(remove_one_part),
        listing::NAME => return history.ops.iter_mut().for_each(remove_last_entry),
        _ => return,
    };
    let quiet_at = history.quiet_at().unwrap_or(u64::MAX);
    for op in history.ops.iter_mut().filter(|op| op.began >= quiet_at && op.kind == Some(kind)) {
        let ret = Ret::Read(found(op));
        op.ended = Some((op.began, End::Ok { ret, context: None }));
    }
}

/// Returns the values and members that were written to each key.
fn written(history: &History) -> BTreeMap<String, BTreeSet<String>> {
    let mut written = BTreeMap::<_, BTreeSet<_>>::new();
    for op in &history.ops {
        let of_key = written.entry(op.key.clone()).or_default();
        match &op.asked {
            Asked::Put(value) => _ = of_key.insert(value.clone()),
            Asked::Add(members) => of_key.extend(members.iter().cloned()),
            _ => {}
        }
    }
    written
}

fn remove_last_entry(op: &mut Op) {
    if let Some((_, End::Ok { ret: Ret::Page { entries, .. }, .. })) = &mut op.ended {
        entries.pop();
    }
}

fn remove_one_part(op: &mut Op) {
    if let Some((_, End::Ok { ret: Ret::Read(Seen::Fields(parts)), .. })) = &mut op.ended
        && op.twin.is_some()
    {
        *parts.entry(op.key.clone()).or_insert(Seen::Nothing) = Seen::Members(["another".into()].into());
    }
}
