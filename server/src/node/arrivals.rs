//! The clients that wait for an element, in a line for each collection.
//!
//! A wait takes nothing. It *releases* its client, who then pops like any other. So a wait can be
//! cancelled or moved to another node at any time, and no element is lost with it. A released
//! client keeps its place until it has tried, so that one element releases one client.

use meridian_core::base::path::PathKind;
use meridian_core::query::awaited::Awaited;
use meridian_core::store::rows;
use meridian_core::store::storage::{Batch, Space};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// A collection: the prefix of its key's rows, and its kind.
pub type LineName = (Vec<u8>, PathKind);
/// The order of a line: the time at which a client began to wait, and a number of its own.
type Ticket = (u64, u64);
type WaitingLine = BTreeMap<Ticket, Arc<LineMember>>;

/// All lines.
#[derive(Default)]
pub struct ElementWaits(Mutex<WaitingLines>);

#[derive(Default)]
struct WaitingLines {
    by_name: BTreeMap<LineName, WaitingLine>,
    joined: u64,
}

struct LineMember {
    /// The elements that the client will take. Only clients with the same value compete.
    taken: Option<Awaited>,
    woken: Notify,
    is_released: AtomicBool,
}

/// The place of a client in some lines. Dropping it lets the next ones look.
pub(crate) struct LinePlace {
    arrivals: Arc<ElementWaits>,
    names: Vec<LineName>,
    ticket: Ticket,
    member: Arc<LineMember>,
}

/// Returns the collections to which a batch writes elements, whatever has caused that.
pub(super) fn written(batch: &Batch) -> Vec<LineName> {
    let rows = batch.iter().filter(|(space, _, value)| *space == Space::Cell && value.is_some());
    let mut owners: Vec<_> = rows.filter_map(|(_, row, _)| rows::element_owner(row)).collect();
    owners.sort_unstable();
    owners.dedup();
    owners.into_iter().map(|(key, kind)| (key.to_vec(), kind)).collect()
}

impl ElementWaits {
    /// Puts a client into lines, in all of which it awaits the same kind of element. `since_ms` is
    /// the cluster time at which it began to wait.
    pub(crate) fn join(
        self: &Arc<Self>,
        names: Vec<LineName>,
        awaited: Option<&Awaited>,
        since_ms: u64,
    ) -> LinePlace {
        let taken = awaited.filter(|awaited| awaited.is_taken()).cloned();
        let member = Arc::new(LineMember { taken, woken: Notify::new(), is_released: false.into() });
        let mut lines = self.lines();
        lines.joined += 1;
        let ticket = (since_ms, lines.joined);
        for name in &names {
            lines.by_name.entry(name.clone()).or_default().insert(ticket, member.clone());
        }
        LinePlace { arrivals: self.clone(), names, ticket, member }
    }

    /// Lets the clients look who are next for these collections or their groups, and all readers.
    pub(super) fn wake(&self, names: &[LineName]) {
        let lines = self.lines();
        for (name, line) in names.iter().filter_map(|name| lines.by_name.get_key_value(name)) {
            let waiting = line.values().filter(|member| !member.is_released.load(Ordering::Relaxed));
            let mut served = Vec::new();
            for member in waiting.take(if name.1 == PathKind::Stream { usize::MAX } else { 1 }) {
                if member.taken.as_ref().is_none_or(|taken| !served.contains(&taken)) {
                    served.extend(&member.taken);
                    member.woken.notify_one();
                }
            }
        }
    }

    fn lines(&self) -> MutexGuard<'_, WaitingLines> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LinePlace {
    /// Returns the number of clients before this one in its `index`th line; `None` if one of them
    /// is not released yet. Nobody is before the reader of a stream.
    pub(crate) fn ahead(&self, index: usize) -> Option<u64> {
        let (lines, name) = (self.arrivals.lines(), &self.names[index]);
        let before = lines.by_name[name].range(..self.ticket).take_while(|_| self.member.taken.is_some());
        before
            .filter(|(_, member)| member.taken == self.member.taken)
            .try_fold(0, |count, (_, member)| member.is_released.load(Ordering::Relaxed).then_some(count + 1))
    }

    /// Waits until the client should look again.
    pub(crate) async fn woken(&self) {
        self.member.woken.notified().await;
    }

    /// Marks the client as released.
    pub(crate) fn release(&self) {
        self.member.is_released.store(true, Ordering::Relaxed);
        self.wake_next();
    }

    fn wake_next(&self) {
        if self.member.taken.is_some() {
            self.arrivals.wake(&self.names);
        }
    }
}

impl Drop for LinePlace {
    fn drop(&mut self) {
        let mut lines = self.arrivals.lines();
        for name in &self.names {
            if lines
                .by_name
                .get_mut(name)
                .is_some_and(|line| line.remove(&self.ticket).is_some() && line.is_empty())
            {
                lines.by_name.remove(name);
            }
        }
        drop(lines);
        self.wake_next();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn a_line_wakes_its_oldest_client_and_the_next_one_when_that_goes() {
        let (arrivals, names) = (Arc::<ElementWaits>::default(), vec![(b"k".to_vec(), PathKind::List); 2]);
        let [late, early, last] =
            [7, 5, 7].map(|since_ms| arrivals.join(names.clone(), Some(&Awaited::Item), since_ms));
        let is_woken = |place: &LinePlace| place.woken().now_or_never().is_some();
        arrivals.wake(&names[..1]);
        assert_eq!([&early, &late, &last].map(is_woken), [true, false, false]);
        assert_eq!([&early, &late].map(|place| place.ahead(0)), [Some(0), None]);
        early.release();
        assert!(is_woken(&late) && late.ahead(1) == Some(1) && last.ahead(0).is_none());
        drop((early, late));
        assert!(is_woken(&last) && last.ahead(0) == Some(0));
        drop(last);
        assert!(arrivals.lines().by_name.is_empty());
    }
}
