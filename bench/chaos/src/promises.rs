//! The promises of each column, checked in its [history](ProbeLog).
//!
//! A beat is *older* than another one if it was acknowledged before the other one began. Writes
//! that overlap may take effect in any order, and a write without an answer at any later time.

use crate::clients::REPLICATION_US_MAX;
use crate::columns::Column;
use crate::probes::{Action, ProbeCall, ProbeEnd, ProbeLog};
use crate::sites::region_of;
use std::collections::BTreeMap;

/// A rule for the history of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// Every acknowledged entry is on every node at the end. A level that needs one disk only may
    /// lose what was acknowledged just before that disk was lost.
    Kept,
    /// Every value that is read or listed was written, by a request that was not refused.
    Written,
    /// A read includes the writes that were acknowledged before it: in its session, in its region,
    /// or anywhere.
    Fresh,
    /// A read includes what earlier reads have returned: in its session, or anywhere.
    Forward,
}

/// The requests that a read must not fall behind: the region of the beat, then the region of the
/// clients if it matters, then the number of the session or of the disk.
type Scope = (usize, Option<usize>, usize);

impl Promise {
    /// Returns the promises of a column.
    pub fn of(column: Column) -> &'static [Promise] {
        use Promise::{Forward, Fresh, Kept, Written};
        match column {
            Column::Local => &[Kept, Written],
            Column::RegionQuorum | Column::Quorum | Column::All => &[Kept, Written, Fresh],
            Column::Session | Column::Strong | Column::Etcd => &[Kept, Written, Fresh, Forward],
        }
    }

    /// Returns the name for reports.
    pub fn name(self) -> &'static str {
        match self {
            Promise::Kept => "kept",
            Promise::Written => "written",
            Promise::Fresh => "fresh",
            Promise::Forward => "forward",
        }
    }

    /// Returns the promise of a column as a sentence.
    pub fn describe(self, column: Column) -> &'static str {
        match (self, column) {
            (Promise::Kept, Column::Local | Column::Session) => {
                "An acknowledged write is lost only with the disk that has just got it."
            }
            (Promise::Kept, Column::RegionQuorum) => {
                "With several nodes in its region, no acknowledged write is lost with a disk."
            }
            (Promise::Kept, _) => "No acknowledged write is lost, also with a disk.",
            (Promise::Written, _) => "A refused write never shows.",
            (Promise::Fresh, Column::Session) => "A session reads its own writes, also in another region.",
            (Promise::Fresh, Column::RegionQuorum) => "A read includes the earlier writes of its region.",
            (Promise::Fresh, _) => "A read includes the earlier writes of all regions.",
            (Promise::Forward, Column::Session) => "A read includes what its session has read before.",
            (Promise::Forward, _) => "A read includes what any client has read before.",
        }
    }

    /// Returns the first violation in the history of a column.
    pub fn violation(self, log: &ProbeLog, column: Column) -> Option<String> {
        match self {
            Promise::Kept => {
                let (entry, node) = lost(log, column).find(|(entry, _)| !may_be_lost(log, entry))?;
                Some(format!("node {node} lacks the acknowledged entry {}", entry.number))
            }
            Promise::Written => unwritten(log, column),
            Promise::Fresh => behind(log, column, |probe| {
                (probe.action == Action::Beat && probe.end == ProbeEnd::Wrote).then_some(probe)
            })
            .or_else(|| lost_session(log, column)),
            Promise::Forward => behind(log, column, |probe| match probe.end {
                // The token of such an answer is not kept.
                ProbeEnd::Found(Some(number)) if !probe.is_abroad() => log.probes.get(number),
                _ => None,
            }),
        }
    }

    /// Breaks the promise in a copy of the history. Returns true if that is noticed.
    pub fn can_fail(self, log: &ProbeLog, column: Column) -> bool {
        let mut changed = log.clone();
        let is_beat = |probe: &&ProbeCall| probe.action == Action::Beat && probe.end == ProbeEnd::Wrote;
        let Some(first) = log.of(column).find(is_beat) else { return false };
        match self {
            Promise::Kept => {
                let is_safe = |entry: &&ProbeCall| is_entry(entry) && !may_be_lost(log, entry);
                let Some(entry) = log.of(column).find(is_safe) else { return false };
                changed.lists.iter_mut().for_each(|list| _ = list.entries.remove(&entry.number));
            }
            Promise::Written => {
                let writes = changed.probes.iter_mut().filter(|probe| probe.end == ProbeEnd::Wrote);
                writes.for_each(|probe| probe.end = ProbeEnd::Refused("changed".into()));
            }
            // Every second read of one beat returns its first value.
            Promise::Fresh | Promise::Forward => {
                let is_read = |probe: &&mut ProbeCall| {
                    probe.column == column
                        && probe.action == Action::Read(first.region)
                        && probe.is_answered()
                };
                let reads = changed.probes.iter_mut().filter(is_read).step_by(2);
                reads.for_each(|probe| probe.end = ProbeEnd::Found(Some(first.number)));
            }
        }
        self.violation(&changed, column).is_some()
    }
}

/// Returns the acknowledged entries that are missing at the end, each with a node that lacks it.
pub fn lost(log: &ProbeLog, column: Column) -> impl Iterator<Item = (&ProbeCall, usize)> {
    log.of(column).filter(|probe| is_entry(probe)).filter_map(move |entry| {
        let mut lists = log.lists.iter().filter(|list| list.column == column);
        Some((entry, lists.find(|list| !list.entries.contains(&entry.number))?.node))
    })
}

fn is_entry(probe: &ProbeCall) -> bool {
    probe.action == Action::Entry && probe.end == ProbeEnd::Wrote
}

fn may_be_lost(log: &ProbeLog, entry: &ProbeCall) -> bool {
    let is_destroyed = |(at, node): &(u64, usize)| {
        *node == entry.node && (entry.began..entry.ended + REPLICATION_US_MAX).contains(at)
    };
    entry.column.needs_one_disk(log.nodes_per_region) && log.replaced.iter().any(is_destroyed)
}

/// Finds a session that was given up although no disk had been lost.
fn lost_session(log: &ProbeLog, column: Column) -> Option<String> {
    let is_lost = |probe: &&ProbeCall| {
        probe.end == ProbeEnd::Refused("session_lost".into())
            && log.replaced.iter().all(|(at, _)| *at > probe.ended)
    };
    log.of(column).find(is_lost).map(|probe| format!("request {} has lost its session", probe.number))
}

fn unwritten(log: &ProbeLog, column: Column) -> Option<String> {
    let written = |number: usize, action: Action| {
        let write = log.probes.get(number).filter(|write| (write.column, write.action) == (column, action));
        write.filter(|write| !matches!(write.end, ProbeEnd::Refused(_)))
    };
    let is_wrong = |read: &&ProbeCall| match read.end {
        ProbeEnd::Found(Some(number)) => !written(number, Action::Beat)
            .is_some_and(|write| read.action == Action::Read(write.region) && write.began <= read.ended),
        ProbeEnd::Invalid(_) => true,
        _ => false,
    };
    if let Some(read) = log.of(column).find(is_wrong) {
        return Some(format!("read {} returns {:?}, which was not written", read.number, read.end));
    }
    log.lists.iter().filter(|list| list.column == column).find_map(|list| {
        let number = list.entries.iter().find(|number| written(**number, Action::Entry).is_none())?;
        Some(format!("node {} has the entry {number}, which was not written", list.node))
    })
}

/// Finds a read that returns an older beat than one that a request in its scope had shown before.
/// `shown` returns the beat that a request has written or read.
fn behind<'a>(
    log: &'a ProbeLog,
    column: Column,
    shown: impl Fn(&'a ProbeCall) -> Option<&'a ProbeCall>,
) -> Option<String> {
    // For each scope: requests in the order of their ends, each with a newer beat than all before.
    let mut newest = BTreeMap::<Scope, Vec<(&ProbeCall, &ProbeCall)>>::new();
    let mut witnesses: Vec<_> = log.of(column).filter_map(|probe| Some((probe, shown(probe)?))).collect();
    witnesses.sort_by_key(|(witness, _)| witness.ended);
    for (witness, beat) in witnesses {
        let known = newest.entry(scope(log, witness, beat.region, witness.began)).or_default();
        if known.last().is_none_or(|(_, last)| last.began < beat.began) {
            known.push((witness, beat));
        }
    }
    log.of(column).find_map(|read| {
        let (Action::Read(region), ProbeEnd::Found(found)) = (read.action, &read.end) else { return None };
        let known = newest.get(&scope(log, read, region, read.ended))?;
        let (witness, beat) =
            known[..known.partition_point(|(witness, _)| witness.ended < read.began)].last()?;
        is_older(log, *found, beat).then(|| {
            format!(
                "read {} at node {} returns {found:?}, but request {} had shown {} before",
                read.number, read.node, witness.number, beat.number
            )
        })
    })
}

/// Returns true if the result of a read is older than a beat.
pub(crate) fn is_older(log: &ProbeLog, found: Option<usize>, beat: &ProbeCall) -> bool {
    let is_before = |write: &ProbeCall| write.end == ProbeEnd::Wrote && write.ended < beat.began;
    found.is_none_or(|number| log.probes.get(number).is_some_and(is_before))
}

/// Returns the scope that a request for the beat of a region has at a time.
fn scope(log: &ProbeLog, probe: &ProbeCall, beat: usize, at: u64) -> Scope {
    match probe.column {
        Column::Session => (beat, Some(probe.region), probe.session as usize),
        // The only node of a region forgets with its disk.
        Column::RegionQuorum if log.nodes_per_region == 1 => {
            let is_before = |(time, node): &&(u64, usize)| region_of(*node) == probe.region && *time <= at;
            (beat, Some(probe.region), log.replaced.iter().filter(is_before).count())
        }
        Column::RegionQuorum => (beat, Some(probe.region), 0),
        _ => (beat, None, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::FinalList;
    use Column::{All, Etcd, Local, Quorum, RegionQuorum, Session, Strong};

    const BEAT: (usize, Action, ProbeEnd) = (0, Action::Beat, ProbeEnd::Wrote);

    fn read(region: usize, number: usize) -> (usize, Action, ProbeEnd) {
        (region, Action::Read(0), ProbeEnd::Found(Some(number)))
    }

    /// Returns the columns in which successive requests break a promise. The last list is empty.
    fn broken(requests: &[(usize, Action, ProbeEnd)], change: impl Fn(&mut ProbeLog)) -> Vec<Column> {
        let is_broken = |column: &Column| {
            let probe = |(number, (region, action, end)): (usize, (usize, Action, ProbeEnd))| {
                let began = 10 * number as u64;
                ProbeCall {
                    number,
                    began,
                    ended: began + 5,
                    end,
                    ..ProbeCall::new(*column, region, region, action)
                }
            };
            let mut log = ProbeLog {
                nodes_per_region: 3,
                probes: requests.iter().cloned().enumerate().map(probe).collect(),
                replaced: Vec::new(),
                lists: vec![FinalList { column: *column, node: 0, entries: [].into() }],
            };
            change(&mut log);
            Promise::of(*column).iter().any(|promise| promise.violation(&log, *column).is_some())
        };
        Column::ALL.into_iter().filter(is_broken).collect()
    }

    #[test]
    fn a_stale_read_breaks_the_levels_whose_scope_has_the_write() {
        assert_eq!(broken(&[BEAT, BEAT, read(0, 1), read(1, 1)], |_| {}), []);
        assert_eq!(broken(&[BEAT, BEAT, read(1, 0)], |_| {}), [Quorum, All, Strong, Etcd]);
        let stale = [BEAT, BEAT, read(0, 0)];
        assert_eq!(broken(&stale, |_| {}), Column::ALL[1..]);
        assert_eq!(broken(&stale, |log| log.probes[2].end = ProbeEnd::Found(None)), Column::ALL[1..]);
        assert_eq!(broken(&stale, |log| log.probes[2].session = 1), Column::ALL[2..]);
        assert_eq!(broken(&stale, |log| log.probes[0].ended = 12), [], "the writes overlap");
        assert_eq!(broken(&stale, |log| log.probes[1].ended = 22), [], "the read overlaps");
        let replace = |log: &mut ProbeLog| log.replaced.push((17, 0));
        assert!(broken(&stale, replace).contains(&RegionQuorum));
        let alone = broken(&stale, |log| (log.nodes_per_region, log.replaced) = (1, vec![(17, 0)]));
        assert_eq!(alone, [Session, Quorum, All, Strong, Etcd]);
    }

    #[test]
    fn a_read_that_goes_back_breaks_sessions_and_linearizable_keys() {
        let open = (0, Action::Beat, ProbeEnd::Unknown("timeout".into()));
        assert_eq!(broken(&[BEAT, open.clone(), read(1, 1), read(1, 0)], |_| {}), [Session, Strong, Etcd]);
        assert_eq!(broken(&[BEAT, open, read(1, 1), read(2, 0)], |_| {}), [Strong, Etcd]);
    }

    #[test]
    fn only_a_write_on_one_disk_may_be_lost_with_that_disk() {
        let entry = [(0, Action::Entry, ProbeEnd::Wrote)];
        assert_eq!(broken(&entry, |log| _ = log.lists[0].entries.insert(0)), []);
        assert_eq!(broken(&entry, |log| log.replaced.push((9, 0))), Column::ALL[2..]);
        for (at, node) in [(9, 1), (REPLICATION_US_MAX + 9, 0)] {
            assert_eq!(broken(&entry, |log| log.replaced.push((at, node))), Column::ALL);
        }
    }

    #[test]
    fn a_refused_or_invented_write_must_not_show() {
        let refused = ProbeEnd::Refused("not_ready".into());
        assert_eq!(broken(&[(0, Action::Beat, refused.clone()), read(0, 0)], |_| {}), Column::ALL);
        let entry = [(0, Action::Entry, refused)];
        assert_eq!(broken(&entry, |log| _ = log.lists[0].entries.insert(0)), Column::ALL);
        assert!(broken(&[read(0, 7)], |_| {}).contains(&Local));
    }
}
