//! Checkers of a [history](crate::history). Each checks one rule:
//!
//! - [`outcome`]: every request ends in time, with an answer that it can have;
//! - [`phantom`]: every value that is read was written;
//! - [`forgotten`]: a node continues to show what it has acknowledged or shown;
//! - [`resurrected`]: removed values do not come back;
//! - [`lost`]: acknowledged values that were not removed are there at the end;
//! - [`adds`]: an add wins over a removal that has not seen it;
//! - [`counter`]: a counter has a possible sum;
//! - [`register`]: a put does not win over a later one on the same node;
//! - [`siblings`]: a multi-value register has exactly the puts that no other put has seen;
//! - [`batches`]: the parts of an atomic batch appear together;
//! - [`listing`]: pages are in order, and have exactly the existing keys;
//! - [`convergence`]: at the end all nodes read the same.
//!
//! Most checkers look at one subject at a time: a key, or a field of a map. The module [`changes`]
//! proves that the checkers can find violations in a history.

pub mod adds;
pub mod batches;
pub mod changes;
pub mod convergence;
pub mod counter;
pub mod forgotten;
pub mod listing;
pub mod lost;
pub mod outcome;
pub mod phantom;
pub mod register;
pub mod resurrected;
pub mod siblings;
mod taken;
mod violation;

use crate::history::{Case, History};

pub use violation::Violation;

/// A checker. It gets a history, and the history of each subject.
pub type Check = fn(&History, &[Case<'_>]) -> Result<(), Violation>;

/// All checkers by name. The simplest rules come first.
pub const CHECKERS: [(&str, Check); 12] = [
    (outcome::NAME, |history, _| outcome::check(history)),
    (phantom::NAME, |_, cases| cases.iter().try_for_each(phantom::check)),
    (forgotten::NAME, |_, cases| cases.iter().try_for_each(forgotten::check)),
    (resurrected::NAME, |_, cases| cases.iter().try_for_each(resurrected::check)),
    (lost::NAME, |_, cases| cases.iter().try_for_each(lost::check)),
    (adds::NAME, |_, cases| cases.iter().try_for_each(adds::check)),
    (counter::NAME, |_, cases| cases.iter().try_for_each(counter::check)),
    (register::NAME, |_, cases| cases.iter().try_for_each(register::check)),
    (siblings::NAME, |_, cases| cases.iter().try_for_each(siblings::check)),
    (convergence::NAME, |_, cases| cases.iter().try_for_each(convergence::check)),
    (batches::NAME, |history, _| batches::check(history)),
    (listing::NAME, listing::check),
];

/// Runs all checkers.
///
/// # Errors
/// The first violation.
pub fn check(history: &History) -> Result<(), Violation> {
    match violations(history).into_iter().next() {
        Some(violation) => Err(violation),
        None => Ok(()),
    }
}

/// Runs all checkers, and returns the first violation of each.
pub fn violations(history: &History) -> Vec<Violation> {
    let cases = history.cases();
    CHECKERS.iter().filter_map(|(_, check)| check(history, &cases).err()).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::history::{Asked, End, Fact, Kind, Level, Op, Ret, Seen};
    use std::collections::BTreeSet;

    /// Returns a request about the only key, on the first node, without an outcome.
    pub(crate) fn asks(kind: Kind, asked: Asked) -> Op {
        Op {
            op: 0,
            client: 1,
            session: None,
            node: 1,
            level: Level::Local,
            key: "k".into(),
            path: None,
            kind: Some(kind),
            asked,
            context: None,
            twin: None,
            began: 0,
            ended: None,
        }
    }

    impl Op {
        pub(crate) fn ends(self, end: End) -> Op {
            Op { ended: Some((0, end)), ..self }
        }

        pub(crate) fn on(self, node: u32) -> Op {
            Op { node, ..self }
        }

        pub(crate) fn at_path(self, path: &str) -> Op {
            Op { path: Some(path.into()), ..self }
        }

        pub(crate) fn carries(self, context: &str) -> Op {
            Op { context: Some(context.into()), ..self }
        }

        pub(crate) fn gives(mut self, token: &str) -> Op {
            if let Some((_, End::Ok { context, .. })) = &mut self.ended {
                *context = Some(token.into());
            }
            self
        }
    }

    /// Returns a history of successive requests: each is sent at ten times its number, and answered
    /// five later.
    pub(crate) fn history(mut ops: Vec<Op>) -> History {
        for (op, number) in ops.iter_mut().zip(1..) {
            (op.op, op.began) = (number, number * 10);
            if let Some((at, _)) = &mut op.ended {
                *at = number * 10 + 5;
            }
        }
        History { ops, facts: Vec::new() }
    }

    /// Like [`history`], with a read on the first node at the end.
    pub(crate) fn story(mut ops: Vec<Op>, last: Seen) -> History {
        let kind = ops.first().and_then(|op| op.kind).expect("there is a first one");
        ops.push(asks(kind, Asked::Read).ends(read(last)));
        let mut history = history(ops);
        history.facts = vec![(history.ops.last().map_or(0, |op| op.began), Fact::Quiet)];
        history
    }

    /// Runs a checker on a history with one subject.
    pub(crate) fn told(
        check: fn(&Case<'_>) -> Result<(), Violation>,
        history: &History,
    ) -> Result<(), Violation> {
        history.cases().iter().try_for_each(check)
    }

    pub(crate) fn wrote() -> End {
        changed(None)
    }

    pub(crate) fn changed(changed: Option<u64>) -> End {
        End::Ok { ret: Ret::Wrote { changed, now: None }, context: None }
    }

    pub(crate) fn makes(now: Seen) -> End {
        End::Ok { ret: Ret::Wrote { changed: None, now: Some(now) }, context: None }
    }

    pub(crate) fn read(seen: Seen) -> End {
        End::Ok { ret: Ret::Read(seen), context: None }
    }

    pub(crate) fn refused() -> End {
        End::Fail { code: "quarantined".into() }
    }

    pub(crate) fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(ToString::to_string).collect()
    }

    pub(crate) fn put(kind: Kind, value: &str) -> Op {
        asks(kind, Asked::Put(value.into())).ends(wrote())
    }

    pub(crate) fn add(member: &str) -> Op {
        asks(Kind::Set, Asked::Add(names(&[member]))).ends(wrote())
    }

    pub(crate) fn remove(member: &str, removed: u64) -> Op {
        asks(Kind::Set, Asked::Remove(names(&[member]))).ends(changed(Some(removed)))
    }

    pub(crate) fn members(members: &[&str]) -> Seen {
        Seen::Members(names(members))
    }

    pub(crate) fn values(values: &[&str]) -> Seen {
        Seen::Values(names(values))
    }

    #[test]
    fn the_checkers_are_named_and_all_are_asked() {
        let history = story(vec![add("m1"), add("m2")], members(&["m1", "m3"]));
        let complaints = violations(&history);
        let by: Vec<&str> = complaints.iter().map(|violation| violation.checker).collect();
        assert_eq!(by, [phantom::NAME, forgotten::NAME, adds::NAME], "{complaints:?}");
        assert_eq!(check(&history), Err(complaints[0].clone()));
        assert_eq!(violations(&story(vec![add("m1")], members(&["m1"]))), []);
    }
}
