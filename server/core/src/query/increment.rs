//! The keys of a shard that an increment of a backup must have.
//!
//! A backup holds values, so no delta can be applied to it. The log only names the keys, and a
//! [dump](super::dump::key) gives their present state. A backup that has all keys at one frontier,
//! and then these keys, has what a dump of the whole replica has.

use super::feed::{FeedPosition, FeedSource, Resumed};
use crate::base::id::Dot;
use crate::base::name::{Bucket, Key};
use crate::store::rows;
use crate::store::storage::StorageError;
use alloc::collections::BTreeSet;
use core::ops::ControlFlow;

/// Maximum memory for the names of the keys that have changed in a shard, in bytes. Beyond it the
/// increment of a backup has the whole shard.
const CHANGED_BYTES_MAX: usize = 8 << 20;

/// Maximum number of changes that are read from the log. Beyond it the increment has the whole
/// shard too, because its client would give up after hearing nothing for so long.
const CHANGES_MAX: usize = 1_000_000;

/// The names of changed keys.
#[derive(Default)]
pub struct ChangedNames {
    names: BTreeSet<(Bucket, Key)>,
    bytes: usize,
    changes: usize,
}

impl ChangedNames {
    /// Adds the name of a change. Breaks when there are too many names or changes.
    pub fn add(&mut self, bucket: &Bucket, key: &Key) -> ControlFlow<()> {
        if self.names.insert((bucket.clone(), key.clone())) {
            self.bytes += size_of::<(Bucket, Key)>() + bucket.as_str().len() + key.as_bytes().len();
        }
        self.changes += 1;
        let is_full = self.bytes > CHANGED_BYTES_MAX || self.changes > CHANGES_MAX;
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Iterates over the names, bucket by bucket.
    pub fn iter(&self) -> impl Iterator<Item = &(Bucket, Key)> {
        self.names.iter()
    }
}

/// Returns the keys that may have changed since a frontier of any replica of the shard. Returns
/// `None` if the log cannot tell, or if they are too many.
///
/// # Errors
/// Returns errors of the storage.
pub fn changed_names(source: FeedSource<'_>, since: &[Dot]) -> Result<Option<ChangedNames>, StorageError> {
    // A replica that lacks some of the frontier cannot know which keys those deltas have changed.
    let Resumed::At(position) = FeedPosition::resume(source, since)? else { return Ok(None) };
    let mut changed = ChangedNames::default();
    if !position.visit_all(source, &mut |_, change| changed.add(&change.bucket, &change.key))? {
        return Ok(None);
    }
    // Time can hide a part of a key long before a delta purges it.
    let mut flow = ControlFlow::Continue(());
    rows::scan_expiries_after(source.rows.disk, source.shard, None, &mut |row| {
        if row.due > source.now {
            return ControlFlow::Break(());
        }
        flow = changed.add(&row.bucket, &row.key);
        flow
    })?;
    Ok(flow.is_continue().then_some(changed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_keys_and_many_changes_of_one_key_are_too_many() {
        let bucket = Bucket::new("b").unwrap();
        let taken = |key_of: fn(usize) -> usize| {
            let mut changed = ChangedNames::default();
            let key = |at| Key::new(&key_of(at).to_be_bytes()).unwrap();
            (0..).take_while(|at| changed.add(&bucket, &key(*at)).is_continue()).count()
        };
        assert!((50_000..200_000).contains(&taken(|at| at)));
        assert_eq!(taken(|_| 0), CHANGES_MAX);
    }
}
