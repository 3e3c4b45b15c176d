//! The copies of the store. Each is read after every turn that changes it, as a watcher reads it,
//! and is compared with the ledger when that turn is durable.

use super::ledger::Ledger;
use super::model::Entries;
use crate::sim::Simulation;
use meridian_core::base::id::RequestId;
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::node::{Input, Output, Turn};
use meridian_core::store::storage::{Read, Space, StorageError};
use meridian_core::strong::{EntryChanges, Revision, StrongAnswer, StrongCopy};
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

/// The row of a copy's header in [`Space::Meta`], and the first byte of its other rows.
const HEADER_ROW: [u8; 1] = [0x12];
const STORE_ROWS: u8 = 0x13;

/// All that is known of the copy on one machine.
#[derive(Default)]
pub(super) struct ObservedCopy {
    /// The lineage and the revision after the last turn.
    pub(super) written: Option<(Lineage, Revision)>,
    /// The same after the last turn that is durable.
    durable: Option<(Lineage, Revision)>,
    /// True if the durable copy is damaged, so that an older one may replace it.
    is_damaged: bool,
    /// The change of each turn that is not synced.
    unsynced: VecDeque<Option<Sighting>>,
    /// The lineage of the map after the last turn.
    lineage: Option<Lineage>,
    /// The lineage of the map before the first turn.
    started: Option<Lineage>,
    /// The lineage of each answer that waits for a sync.
    answers: BTreeMap<RequestId, Option<Lineage>>,
    /// The store in the last durable map.
    pub(super) store: Option<Lineage>,
}

/// A copy after a turn.
struct Sighting {
    store: Lineage,
    lineage: Lineage,
    revision: Revision,
    is_damaged: bool,
    /// The history after the previous revision, if the copy has it.
    history: Option<(Revision, EntryChanges)>,
    /// All keys, if they were read.
    keys: Option<Entries>,
}

impl Simulation {
    /// Notes the lineage with which a node starts. Its first turn may answer in it and leave it.
    pub(in crate::sim) fn observe_start(&mut self, at: usize) {
        self.strong.copies[at].started = self.machines[at].node.map().map(|map| map.lineage);
    }

    /// Reads a copy after a turn, and notes the lineage of the turn's answers.
    pub(in crate::sim) fn observe_turn(&mut self, at: usize, turn: &Turn) -> Result<(), String> {
        let lineage = self.machines[at].map().lineage;
        let observed = &mut self.strong.copies[at];
        let earlier = observed.lineage.replace(lineage);
        let is_same = earlier.or(observed.started).is_none_or(|earlier| earlier == lineage);
        for output in &turn.outputs {
            if let Output::StrongAnswer { id, .. } = output {
                observed.answers.insert(*id, is_same.then_some(lineage));
            }
        }
        let is_changed = turn.batch.iter().any(|(space, row, _)| space == Space::Meta && row == HEADER_ROW);
        let sighting = if is_changed || earlier.is_none() { self.sight(at) } else { Ok(None) };
        let sighting = sighting.map_err(|error| format!("cannot read the store of n{}: {error}", at + 1))?;
        self.strong.copies[at].unsynced.push_back(sighting);
        Ok(())
    }

    fn sight(&mut self, at: usize) -> Result<Option<Sighting>, StorageError> {
        let has_flip = self.has_flip(at);
        let machine = &self.machines[at];
        let observed = &mut self.strong.copies[at];
        let copy = StrongCopy::open(&machine.disk)?.filter(|copy| copy.lineage() == machine.map().lineage);
        let (Some(copy), Some(store)) = (copy, machine.map().store) else { return Ok(None) };
        let (lineage, revision) = (copy.lineage(), copy.revision());
        let before = observed.written.replace((lineage, revision));
        let is_damaged = has_flip || !copy.counts_in(lineage);
        if before == observed.written && !is_damaged {
            return Ok(None);
        }
        let after = before.filter(|(earlier, _)| *earlier == lineage).map_or(0, |(_, after)| after);
        let history = match copy.changes(after) {
            Err(_) if has_flip => None,
            history => history?.map(|changes| (after, changes)),
        };
        // The turn that begins the ledger may still wait for its sync.
        let is_first = !self.strong.ledgers.contains_key(&lineage)
            && before.is_none_or(|(earlier, _)| earlier != lineage);
        let reads_all = is_first || !has_flip && (history.is_none() || revision % 8 == 0);
        let keys = reads_all.then(|| all_keys(&copy, has_flip)).transpose()?;
        Ok(Some(Sighting { store, lineage, revision, is_damaged, history, keys }))
    }

    /// Checks the copies of the first turns, which are durable now.
    pub(in crate::sim) fn observe_sync(&mut self, at: usize, turns: usize) -> Result<(), String> {
        let unsynced = &mut self.strong.copies[at].unsynced;
        let sightings: Vec<Sighting> = unsynced.drain(..turns.min(unsynced.len())).flatten().collect();
        if self.options.only_history {
            return Ok(());
        }
        sightings.into_iter().try_for_each(|sighting| self.check_copy(at, sighting))
    }

    /// Takes note that a process has ended, and that its disk has kept some turns.
    pub(in crate::sim) fn observe_crash(&mut self, at: usize, kept: usize) -> Result<(), String> {
        self.observe_sync(at, kept)?;
        let ObservedCopy { durable, is_damaged, store, .. } = self.strong.copies[at];
        self.strong.copies[at] =
            ObservedCopy { written: durable, durable, is_damaged, store, ..Default::default() };
        Ok(())
    }

    /// Forgets a copy, because its disk is replaced.
    pub(in crate::sim) fn forget_copy(&mut self, at: usize) {
        self.strong.copies[at] = ObservedCopy::default();
    }

    /// Checks an output that leaves its node.
    pub(in crate::sim) fn observe_output(&mut self, at: usize, output: &Output) -> Result<(), String> {
        match output {
            Output::StrongAnswer { id, answer, .. } => {
                let lineage = self.strong.copies[at].answers.remove(id).flatten();
                self.answer_strong(*id, lineage, StrongAnswer::clone(answer))
            }
            _ if self.options.only_history => Ok(()),
            Output::Map(map) => self.check_store_kept(at, map.store),
            Output::StrongDamaged { .. } if self.strong.flips.is_empty() => {
                Err(format!("n{} reports a damaged copy of the store, but no bit has flipped", at + 1))
            }
            Output::StrongDamaged { .. } => {
                self.figures.strong.damaged += 1;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks that a copy only moves on, and equals all others at its revision.
    fn check_copy(&mut self, at: usize, sighting: Sighting) -> Result<(), String> {
        let Sighting { store, lineage, revision, is_damaged, history, keys } = sighting;
        let before = self.strong.copies[at].durable.replace((lineage, revision));
        let was_damaged = std::mem::replace(&mut self.strong.copies[at].is_damaged, is_damaged);
        let wrong =
            |what: String| format!("revisions: the copy of n{} at revision {revision}: {what}", at + 1);
        if !self.strong.ledgers.contains_key(&lineage) {
            let (first, keys) = match (&history, &keys) {
                (None, Some(keys)) => (revision, keys.clone()),
                _ => (0, Entries::new()),
            };
            let mut ledger = Ledger::new(store, first, keys, self.now_us);
            let is_seen = |(parent, last): &(Lineage, Revision)| {
                self.strong.ledgers.get(parent).is_some_and(|it| it.line(*last).is_some())
            };
            let source = self.strong.operator.source(lineage).filter(is_seen).or(before);
            ledger.parent = source.filter(|(parent, _)| self.strong.ledgers[parent].store == store);
            ledger.has_lost_rows = self.strong.operator.has_lost_rows(lineage);
            self.check_first_revision(lineage, &ledger)?;
            self.strong.ledgers.insert(lineage, ledger);
        }
        let ledger = self.strong.ledgers.get_mut(&lineage).expect("the lineage has a ledger");
        self.figures.strong.copies += u64::from(history.is_none() && revision > ledger.first);
        if let Some((after, history)) = history {
            ledger.follow(after, history, Some(self.now_us)).map_err(wrong)?;
        }
        match (ledger.line(revision), keys) {
            (None, _) if revision > ledger.first => return Err(wrong("no history leads to it".into())),
            (Some(line), Some(keys)) if *line.keys != keys && !ledger.has_lost_rows => {
                return Err(wrong(format!("it has {keys:?} instead of {:?}", line.keys)));
            }
            _ => {}
        }
        let began = |lineage| self.strong.operator.began(lineage);
        let Some((earlier, had)) = before else { return Ok(()) };
        let left = &self.strong.ledgers[&earlier];
        if earlier == lineage && revision < had && !was_damaged {
            Err(wrong(format!("it had revision {had} before")))
        } else if left.store == store && began(lineage) < began(earlier) {
            Err(format!(
                "holders: tokens fall on n{} from {had} to {revision}: an earlier recovery stays",
                at + 1
            ))
        } else {
            Ok(())
        }
    }

    /// Lets a watcher go on at a random node, from a cursor that it got a while ago. As in the
    /// server, the node is told of a damaged row that a reader finds.
    pub(super) fn watch_strong(&mut self) -> Result<(), String> {
        let at = self.strong.rng.random_range(0..8 * self.machines.len());
        let Some(machine) = self.machines.get(at) else { return Ok(()) };
        let has_flip = self.has_flip(at);
        let wrong = |what: String| format!("revisions: a watcher on n{}: {what}", at + 1);
        let copy = StrongCopy::open(&machine.disk).map_err(|error| wrong(error.to_string()))?;
        let Some(copy) = copy else { return Ok(()) };
        let Some(ledger) = self.strong.ledgers.get_mut(&copy.lineage()) else { return Ok(()) };
        let cursor = ledger.last().saturating_sub(self.strong.rng.random_range(0..20));
        let history = match all_keys(&copy, false).and_then(|_| copy.changes(cursor)) {
            Err(error) if has_flip => {
                self.enqueue(at, Input::StrongDamaged { error });
                return Ok(());
            }
            history => history.map_err(|error| wrong(error.to_string()))?,
        };
        match history {
            Some(history) if history.reached < copy.revision() => Err(wrong("the history ends early".into())),
            Some(history) => {
                self.figures.strong.watched += history.changes.len() as u64;
                ledger.follow(cursor, history, None).map_err(wrong)
            }
            None => Ok(()),
        }
    }

    /// Flips a bit in a row of a copy now and then, if no other copy is damaged.
    pub(in crate::sim) fn flip_strong_bit(&mut self, at: usize) {
        let is_damaged = (0..self.machines.len()).any(|at| self.has_flip(at));
        let super::StrongKeys { copies, rng, flips, .. } = &mut self.strong;
        let has_others =
            (0..copies.len()).any(|other| other != at && copies[other].durable == copies[at].durable);
        if is_damaged || !has_others || copies[at].durable.is_none() || !rng.random_ratio(1, 3) {
            return;
        }
        let disk = &mut self.machines[at].disk;
        let rows = disk.rows(Space::Meta).map(|(row, _)| row).filter(|row| row[0] == STORE_ROWS);
        let rows: Vec<Vec<u8>> = rows.map(<[u8]>::to_vec).collect();
        let Some(row) = rows.choose(rng) else { return };
        disk.damage(Space::Meta, row, |value| {
            let bit = rng.random_range(0..8 * value.len());
            value[bit / 8] ^= 1 << (bit % 8);
            flips.push((row.clone(), value.clone()));
        });
    }

    /// True if a row with a flipped bit is on a disk.
    pub(super) fn has_flip(&self, at: usize) -> bool {
        let disk = &self.machines[at].disk;
        self.strong.flips.iter().any(|(row, value)| disk.get(Space::Meta, row) == Ok(Some(value.clone())))
    }
}

/// Reads all keys of a copy.
fn all_keys(copy: &StrongCopy<'_>, skips_damage: bool) -> Result<Entries, StorageError> {
    let mut rows = Vec::new();
    copy.export(&mut |row| {
        rows.push(row.map(|(_, key, entry)| (key, entry)));
        ControlFlow::Continue(())
    })?;
    rows.into_iter().filter(|row| row.is_ok() || !skips_damage).collect()
}
