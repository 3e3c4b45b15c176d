//! A check that events are not scheduled twice. It notices when a repeated event, such as a tick,
//! is scheduled once more each time.
//!
//! At any time there may be one tick, one turn, one sync and one start for each run of a machine,
//! one request for each client, one check for each link, and one fault of each kind. The other
//! events may occur any number of times: messages, pages, timeouts and the ends of partitions.

use super::plan::FaultKind;
use super::{Event, FaultEnd};
use std::collections::BTreeSet;

/// The key of an event that may be scheduled only once at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EventKey {
    Tick { machine: usize, run: u32 },
    Turn { machine: usize, run: u32 },
    Sync { machine: usize, run: u32 },
    Start { machine: usize, run: u32 },
    CheckLink { one: usize, other: usize },
    ClientRequest { client: usize },
    StrongStep,
    Fault(FaultKind),
    SlowDiskEnds { machine: usize },
    FullDiskEnds { machine: usize },
}

impl EventKey {
    /// Returns the key of an event, or `None` if there may be many of them.
    pub(super) fn of(event: &Event) -> Option<EventKey> {
        match event {
            Event::Tick { machine, run } => Some(EventKey::Tick { machine: *machine, run: *run }),
            Event::Turn { machine, run } => Some(EventKey::Turn { machine: *machine, run: *run }),
            Event::Synced { machine, run, .. } => Some(EventKey::Sync { machine: *machine, run: *run }),
            Event::Start { machine, run } => Some(EventKey::Start { machine: *machine, run: *run }),
            Event::CheckLink { one, other } => Some(EventKey::CheckLink { one: *one, other: *other }),
            Event::ClientRequest { client } => Some(EventKey::ClientRequest { client: *client }),
            Event::StrongStep => Some(EventKey::StrongStep),
            Event::Fault(kind) => Some(EventKey::Fault(*kind)),
            Event::FaultEnds(FaultEnd::SlowDisk(machine)) => {
                Some(EventKey::SlowDiskEnds { machine: *machine })
            }
            Event::FaultEnds(FaultEnd::FullDisk(machine)) => {
                Some(EventKey::FullDiskEnds { machine: *machine })
            }
            Event::Deliver { .. }
            | Event::ListPage { .. }
            | Event::Timeout { .. }
            | Event::FaultEnds(FaultEnd::Partition(_)) => None,
        }
    }
}

/// The scheduled events.
#[derive(Debug, Default)]
pub(super) struct EventKeys {
    named: BTreeSet<EventKey>,
    /// The number of scheduled events without a key.
    unnamed: usize,
    /// An event that was scheduled twice.
    duplicate: Option<EventKey>,
}

impl EventKeys {
    pub(super) fn add(&mut self, due: Option<EventKey>) {
        match due {
            None => self.unnamed += 1,
            Some(due) if self.named.insert(due) => {}
            Some(due) => self.duplicate = Some(due),
        }
    }

    pub(super) fn done(&mut self, due: Option<EventKey>) {
        match due {
            None => self.unnamed -= 1,
            Some(due) => drop(self.named.remove(&due)),
        }
    }

    pub(super) fn has(&self, due: EventKey) -> bool {
        self.named.contains(&due)
    }

    /// Checks that `due` events are scheduled.
    ///
    /// # Errors
    /// An event is scheduled twice, or the number is wrong.
    pub(super) fn check(&self, due: usize) -> Result<(), String> {
        match self.duplicate {
            Some(duplicate) => Err(format!("{duplicate:?} is scheduled twice")),
            None if due == self.named.len() + self.unnamed => Ok(()),
            None => {
                Err(format!("{due} events are in the queue, and {} keys", self.named.len() + self.unnamed))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_run_may_have_only_one_tick() {
        let mut event_keys = EventKeys::default();
        let tick = |run| Some(EventKey::Tick { machine: 0, run });
        event_keys.add(tick(1));
        event_keys.add(tick(2));
        event_keys.add(None);
        assert_eq!(event_keys.check(3), Ok(()));
        event_keys.check(4).expect_err("the number is wrong");
        event_keys.done(tick(1));
        event_keys.add(tick(1));
        assert_eq!(event_keys.check(3), Ok(()));
        event_keys.add(tick(1));
        event_keys.check(4).expect_err("the tick is scheduled twice");
    }
}
