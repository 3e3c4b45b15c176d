//! Removed values do not come back: not at the end, and not on a node that has removed them or has
//! shown that they are gone.
//!
//! The module `taken` finds the values that were surely removed. Only an old disk can bring them
//! back: the rule holds for a node until its disk is replaced, and a removal whose only disk is
//! destroyed is excused.

use super::taken::{items, read_again, taken, times, unique};
use super::violation::{Violation, wrong};
use crate::history::{Asked, Case, Kind, Life, Seen};
use std::collections::{BTreeSet, HashMap, HashSet};

/// The checker's name.
pub const NAME: &str = "resurrected";

/// Checks one subject.
///
/// # Errors
/// A value came back.
pub fn check(case: &Case<'_>) -> Result<(), Violation> {
    let all = taken(case, |entry| !matches!(entry.asked, Asked::Put(_)));
    if let Some((what, by, how)) = read_again(case, &all) {
        return Err(wrong(NAME, &case.subject, format!("{what} was taken away by request {by}, and {how}")));
    }
    check_shown(case)
}

/// Checks that a node does not show a value again after a read without it. Only a read that began
/// after the value was shown proves that it has gone: answers may overtake each other.
fn check_shown(case: &Case<'_>) -> Result<(), Violation> {
    // A register shows another of its siblings when the one is taken away that it showed.
    if case.subject.kind == Kind::Register {
        return Ok(());
    }
    let unique = unique(case);
    // The end of the first read that has shown each value.
    let mut shown: HashMap<Life, HashMap<&str, u64>> = HashMap::new();
    let mut gone: HashSet<(Life, &str)> = HashSet::new();
    let none = BTreeSet::new();
    for (at, begins, place) in times(case) {
        let entry = &case.entries[place];
        let seen = match entry.seen() {
            Some((_, seen)) if *entry.asked == Asked::Read => seen,
            _ => continue,
        };
        let there = match (items(seen), seen) {
            (Some(there), _) => there,
            (None, Seen::Nothing) => &none,
            _ => continue,
        };
        if begins {
            let back = there.iter().find(|item| gone.contains(&(entry.life, item.as_str())));
            if let Some(item) = back {
                let (node, op) = (entry.life.0, entry.op);
                return Err(wrong(
                    NAME,
                    &case.subject,
                    format!("{item} was gone from n{node}, which shows it in request {op}"),
                ));
            }
            continue;
        }
        let shown = shown.entry(entry.life).or_default();
        let earlier = shown.iter().filter(|(_, shown_at)| **shown_at <= entry.began);
        let went: Vec<&str> = earlier.map(|(item, _)| *item).filter(|item| !there.contains(*item)).collect();
        for item in went {
            shown.remove(item);
            gone.insert((entry.life, item));
        }
        let new = there.iter().map(String::as_str).filter(|item| unique.contains(item));
        for item in new.filter(|item| !gone.contains(&(entry.life, *item))) {
            shown.entry(item).or_insert(at);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::tests::{add, asks, members, put, read, remove, story, told, values, wrote};
    use super::*;
    use crate::history::{Fact, History};

    fn is_bad(history: &History) {
        assert_eq!(told(check, history).expect_err("it came back").checker, NAME, "{history:?}");
    }

    #[test]
    fn what_comes_back_at_the_end_is_noticed() {
        let removed = |removed, last| story(vec![add("a"), remove("a", removed).on(2)], members(last));
        assert_eq!(told(check, &removed(1, &[])), Ok(()));
        assert_eq!(told(check, &removed(0, &["a"])), Ok(()), "it had not seen the add");
        is_bad(&removed(1, &["a"]));
        let mut excused = removed(1, &["a"]);
        excused.facts.insert(0, (0, Fact::Destroyed { op: 2 }));
        assert_eq!(told(check, &excused), Ok(()), "the removal is lost with its disk");
        let again = story(vec![add("a"), add("a").on(2), remove("a", 1)], members(&["a"]));
        assert_eq!(told(check, &again), Ok(()), "it may have seen one of two");
        let cleared = |node| {
            let clear = asks(Kind::Set, Asked::TakeAll).ends(wrote()).on(node);
            story(vec![add("a"), clear], members(&["a"]))
        };
        assert_eq!(told(check, &cleared(2)), Ok(()), "another node need not have had it");
        is_bad(&cleared(1));
        let mut replaced = cleared(1);
        replaced.facts.insert(0, (18, Fact::Replaced { node: 1 }));
        assert_eq!(told(check, &replaced), Ok(()), "an older disk need not have had it");
        let deleted =
            |kind| story(vec![put(kind, "v1"), asks(kind, Asked::TakeAll).ends(wrote())], values(&["v1"]));
        is_bad(&deleted(Kind::Register));
        is_bad(&deleted(Kind::Multi));
    }

    #[test]
    fn what_comes_back_on_a_node_is_noticed() {
        let reads = |there: &[&str]| asks(Kind::Set, Asked::Read).ends(read(members(there)));
        let gone = |second: &[&str], node| {
            story(vec![add("a").on(2), reads(&["a"]), reads(&[]), reads(second).on(node)], members(&[]))
        };
        assert_eq!(told(check, &gone(&[], 1)), Ok(()));
        assert_eq!(told(check, &gone(&["a"], 2)), Ok(()), "another node need not know that it is gone");
        is_bad(&gone(&["a"], 1));
        let mut overtaken = gone(&["a"], 1);
        overtaken.ops[2].began = overtaken.ops[0].began;
        assert_eq!(told(check, &overtaken), Ok(()), "a slow read may be older than the add");
        let after = |began| {
            let mut history = story(vec![add("a"), remove("a", 1), reads(&["a"])], members(&[]));
            history.ops[2].began = began;
            history
        };
        assert_eq!(told(check, &after(24)), Ok(()), "it may have been read before it was removed");
        is_bad(&after(25));
    }
}
