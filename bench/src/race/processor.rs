//! The processor time that the servers of a race take.
//!
//! A server goes on working after its round, for example to compact its files. So its time belongs
//! to the entrant that has last given it load, until another one does.

use anyhow::Result;
use meridian_harness::{Process, processor_time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The times of all entrants.
#[derive(Default)]
pub(super) struct ProcessorLedger {
    /// For each process, the entrant that has last given it load, and its time at that moment.
    owners: BTreeMap<u32, (usize, Duration)>,
    totals: BTreeMap<usize, Duration>,
}

impl ProcessorLedger {
    /// Takes note that an entrant begins to give load to its servers.
    pub(super) fn begin(&mut self, entrant: usize, servers: &[&Process]) -> Result<()> {
        // Other systems do not tell the time.
        for server in servers.iter().filter(|_| cfg!(target_os = "linux")) {
            self.book(entrant, server.id(), processor_time(server.id())?);
        }
        Ok(())
    }

    /// Returns the time of each entrant that has servers.
    pub(super) fn finish(mut self) -> Result<BTreeMap<usize, Duration>> {
        for (process, (entrant, _)) in self.owners.clone() {
            self.book(entrant, process, processor_time(process)?);
        }
        Ok(self.totals)
    }

    fn book(&mut self, entrant: usize, process: u32, time: Duration) {
        if let Some((owner, since)) = self.owners.insert(process, (entrant, time)) {
            *self.totals.entry(owner).or_default() += time - since;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(10);

    #[test]
    fn a_server_counts_for_an_entrant_until_another_one_uses_it() {
        let mut ledger = ProcessorLedger::default();
        for (entrant, process, ticks) in [(0, 7, 10), (1, 8, 0), (2, 7, 15), (1, 8, 3), (0, 7, 17)] {
            ledger.book(entrant, process, TICK * ticks);
        }
        assert_eq!(ledger.totals, [(0, TICK * 5), (1, TICK * 3), (2, TICK * 2)].into());
    }
}
