//! The newest changes of strong keys, decoded once for all watchers. A watcher is woken only by
//! changes of its own keys.

use meridian_core::cluster::coordinator::Lineage;
use meridian_core::query::feed::Selection;
use meridian_core::strong::{EntryChange, EntryChanges, Revision};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Maximum bytes of the changes in memory. A watcher that needs older ones reads the disk.
const BYTES_MAX: usize = 8 << 20;
/// Bytes of changes after which a watcher takes no further revision at once.
const TAKEN_BYTES_MAX: usize = 64 << 10;

/// The newest changes, and the watchers that follow them.
#[derive(Clone, Default)]
pub(in crate::service) struct Recent(Arc<Mutex<RecentChanges>>);

#[derive(Default)]
struct RecentChanges {
    /// True while a task adds the changes.
    is_fed: bool,
    /// The lineage of the changes; `None` if there are none.
    lineage: Option<Lineage>,
    /// The revision after which the changes are complete.
    from: Revision,
    /// The revision up to which they are complete.
    reached: Revision,
    changes: VecDeque<Arc<EntryChange>>,
    bytes: usize,
    readers: BTreeMap<u64, RecentReader>,
    last_reader: u64,
}

struct RecentReader {
    selection: Arc<Selection>,
    /// The revision up to which the watcher has all its changes.
    after: Revision,
    wake: Arc<Notify>,
}

/// The place of one watcher. Dropping it ends the subscription.
pub(in crate::service) struct Subscription {
    recent: Recent,
    number: u64,
    /// Notified when the watcher may have changes to take.
    pub(in crate::service) wake: Arc<Notify>,
}

impl Recent {
    /// Adds a watcher. Also returns true if the caller must start the task that adds the changes.
    pub(in crate::service) fn subscribe(
        &self,
        selection: Arc<Selection>,
        after: Revision,
    ) -> (Subscription, bool) {
        let mut recent = self.lock();
        recent.last_reader += 1;
        let number = recent.last_reader;
        let wake = Arc::new(Notify::new());
        recent.readers.insert(number, RecentReader { selection, after, wake: wake.clone() });
        let was_fed = std::mem::replace(&mut recent.is_fed, true);
        (Subscription { recent: self.clone(), number, wake }, !was_fed)
    }

    /// Frees the changes if there is no watcher. Returns true then, and the task must end.
    pub(in crate::service) fn close_if_unused(&self) -> bool {
        let mut recent = self.lock();
        let is_unused = recent.readers.is_empty();
        if is_unused {
            *recent = RecentChanges::default();
        }
        is_unused
    }

    /// Forgets all changes, begins again after a revision, and wakes all watchers.
    pub(in crate::service) fn restart(&self, start: Option<(Lineage, Revision)>) {
        let mut recent = self.lock();
        recent.lineage = start.map(|(lineage, _)| lineage);
        recent.from = start.map_or(0, |(_, revision)| revision);
        recent.reached = recent.from;
        recent.changes.clear();
        recent.bytes = 0;
        recent.readers.values().for_each(|reader| reader.wake.notify_one());
    }

    /// Adds the next changes, and wakes the watchers of their keys.
    pub(in crate::service) fn append(&self, EntryChanges { changes, reached, .. }: EntryChanges) {
        let keys: BTreeSet<(&str, &[u8])> =
            changes.iter().map(|change| (change.bucket.as_str(), change.key.as_bytes())).collect();
        let is_touched = |Selection { bucket, prefix }: &Selection| {
            let first = keys.range((bucket.as_str(), &prefix[..])..).next();
            first.is_some_and(|(found, key)| *found == bucket.as_str() && key.starts_with(prefix))
        };
        let mut recent = self.lock();
        let before = std::mem::replace(&mut recent.reached, reached);
        for reader in recent.readers.values_mut() {
            if reader.after < before || is_touched(&reader.selection) {
                reader.wake.notify_one();
            } else {
                reader.after = reader.after.max(reached);
            }
        }
        recent.bytes += changes.iter().map(footprint).sum::<usize>();
        recent.changes.extend(changes.into_iter().map(Arc::new));
        while recent.bytes > BYTES_MAX
            && let Some(oldest) = recent.changes.pop_front()
        {
            recent.bytes -= footprint(&oldest);
            recent.from = oldest.revision;
        }
    }

    fn lock(&self) -> MutexGuard<'_, RecentChanges> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Subscription {
    /// Takes the next changes of the watcher's keys, in whole revisions. Also returns the revision
    /// up to which the watcher then has all.
    ///
    /// # Errors
    /// The revision after which the watcher must read the disk.
    pub(in crate::service) fn take(
        &self,
        lineage: Lineage,
    ) -> Result<(Vec<Arc<EntryChange>>, Revision), Revision> {
        let recent = &mut *self.recent.lock();
        let reader = recent.readers.get_mut(&self.number).expect("it stays until the subscription ends");
        if recent.lineage != Some(lineage) || reader.after < recent.from {
            return Err(reader.after);
        }
        let first = recent.changes.partition_point(|change| change.revision <= reader.after);
        let mut taken: Vec<Arc<EntryChange>> = Vec::new();
        let mut bytes = 0;
        reader.after = reader.after.max(recent.reached);
        for change in recent.changes.range(first..).filter(|change| is_selected(&reader.selection, change)) {
            if bytes >= TAKEN_BYTES_MAX && taken.last().is_some_and(|last| last.revision < change.revision) {
                reader.after = change.revision - 1;
                break;
            }
            bytes += footprint(change);
            taken.push(change.clone());
        }
        Ok((taken, reader.after))
    }

    /// Notes that the watcher has read its changes up to a revision from the disk.
    pub(in crate::service) fn advance(&self, reached: Revision) {
        if let Some(reader) = self.recent.lock().readers.get_mut(&self.number) {
            reader.after = reached;
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.recent.lock().readers.remove(&self.number);
    }
}

/// True if a change is of a selected key.
pub(in crate::service) fn is_selected(selection: &Selection, change: &EntryChange) -> bool {
    change.bucket == selection.bucket && change.key.as_bytes().starts_with(&selection.prefix)
}

fn footprint(change: &EntryChange) -> usize {
    let value = change.entry.as_ref().map_or(0, |entry| entry.value.bytes.len());
    size_of::<EntryChange>() + change.bucket.as_str().len() + change.key.as_bytes().len() + value
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use meridian_core::base::id::OriginId;
    use meridian_core::base::name::{Bucket, ContentType, Key};
    use meridian_core::strong::{StrongEntry, StrongValue};

    const LINEAGE: Lineage =
        Lineage { founded_ms: 1, founder: OriginId(1), recoveries: 0, recoverer: OriginId(1) };

    /// Returns a revision that writes a large value to each key.
    fn revision(revision: Revision, keys: &[&str]) -> EntryChanges {
        let value = StrongValue { content_type: ContentType::new("a/b").unwrap(), bytes: vec![0; 1 << 20] };
        let entry = Some(StrongEntry { value, revision, created: revision, lease: None, attempts: None });
        let bucket = Bucket::new("strong.b").unwrap();
        let change = |key: &&str| {
            let key = Key::new(key.as_bytes()).unwrap();
            EntryChange { revision, bucket: bucket.clone(), key, entry: entry.clone() }
        };
        EntryChanges { changes: keys.iter().map(change).collect(), reached: revision, has_restore: false }
    }

    #[test]
    fn a_watcher_takes_whole_revisions_and_only_one_that_lags_reads_the_disk() {
        let recent = Recent::default();
        recent.restart(Some((LINEAGE, 0)));
        let [busy, idle] = ["a", "b"].map(|prefix| {
            let selection = Selection { bucket: Bucket::new("strong.b").unwrap(), prefix: prefix.into() };
            recent.subscribe(Arc::new(selection), 0).0
        });
        let take = |place: &Subscription| place.take(LINEAGE).map(|(changes, after)| (changes.len(), after));
        recent.append(revision(1, &["a1", "a2", "c"]));
        recent.append(revision(2, &["a1"]));
        assert_eq!([take(&busy), take(&busy), take(&busy)], [Ok((2, 1)), Ok((1, 2)), Ok((0, 2))]);
        (3..20).for_each(|number| recent.append(revision(number, &["a1"])));
        assert_eq!([take(&busy), take(&idle)], [Err(2), Ok((0, 19))]);
        let is_woken = |place: &Subscription| place.wake.notified().now_or_never().is_some();
        assert_eq!([is_woken(&busy), is_woken(&idle)], [true, false]);
    }
}
