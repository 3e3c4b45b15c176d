//! The revisions of one lineage, as the first durable copy has shown each of them.

use super::model::{Edits, Entries};
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::strong::{EntryChanges, Revision};
use std::rc::Rc;

/// All revisions of a lineage.
pub(super) struct Ledger {
    /// The id of the store.
    pub(super) store: Lineage,
    /// The copy from which a recovery made this lineage, and its revision.
    pub(super) parent: Option<(Lineage, Revision)>,
    /// True if the lineage comes from the recovery of a damaged copy, which gives no guarantees.
    pub(super) has_lost_rows: bool,
    /// The first revision that was seen. Its edits are unknown.
    pub(super) first: Revision,
    lines: Vec<LedgerLine>,
}

/// One revision.
pub(super) struct LedgerLine {
    /// The time at which the first copy with the revision was durable.
    pub(super) seen_us: u64,
    pub(super) edits: Edits,
    /// The keys after the edits.
    pub(super) keys: Rc<Entries>,
}

impl Ledger {
    pub(super) fn new(store: Lineage, first: Revision, keys: Entries, seen_us: u64) -> Ledger {
        let line = LedgerLine { seen_us, edits: Edits::new(), keys: Rc::new(keys) };
        Ledger { store, parent: None, has_lost_rows: false, first, lines: vec![line] }
    }

    pub(super) fn last(&self) -> Revision {
        self.first + self.lines.len() as u64 - 1
    }

    pub(super) fn line(&self, revision: Revision) -> Option<&LedgerLine> {
        self.lines.get(usize::try_from(revision.checked_sub(self.first)?).ok()?)
    }

    /// Returns the keys at a revision, which must be in the ledger.
    pub(super) fn keys(&self, revision: Revision) -> &Entries {
        &self.line(revision).expect("the revision is in the ledger").keys
    }

    /// Compares the history after a revision with the ledger. With `seen_us`, appends the revisions
    /// that are new.
    pub(super) fn follow(
        &mut self,
        after: Revision,
        history: EntryChanges,
        seen_us: Option<u64>,
    ) -> Result<(), String> {
        let mut changes = history.changes.into_iter().peekable();
        for revision in after + 1..=history.reached {
            let mut edits = Edits::new();
            while let Some(change) = changes.next_if(|change| change.revision == revision) {
                edits.insert(change.key, change.entry);
            }
            match (self.line(revision), seen_us) {
                (Some(line), _) if revision > self.first && line.edits != edits => {
                    return Err(format!("revision {revision} is {edits:?}, and was {:?}", line.edits));
                }
                (None, Some(seen_us)) if revision == self.last() + 1 => self.append(edits, seen_us),
                _ => {}
            }
        }
        changes.next().map_or(Ok(()), |change| Err(format!("{change:?} is out of order")))
    }

    fn append(&mut self, edits: Edits, seen_us: u64) {
        let mut keys = self.lines.last().expect("a ledger has a revision").keys.clone();
        for (key, entry) in &edits {
            match entry {
                Some(entry) => Rc::make_mut(&mut keys).insert(key.clone(), entry.clone()),
                None => Rc::make_mut(&mut keys).remove(key),
            };
        }
        self.lines.push(LedgerLine { seen_us, edits, keys });
    }
}
