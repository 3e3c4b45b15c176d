//! The processor time that the servers of a race take.
//!
//! A server goes on working after its round, for example to compact its files. So its time belongs
//! to the entrant that has last given it load, until another one does.

use anyhow::{Context as _, Result};
use meridian_harness::Process;
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

/// Unit of the times in `/proc/PID/stat`, which is the same on all of Linux's usual processors.
const TICK: Duration = Duration::from_millis(10);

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
            self.book(entrant, server.id(), time_of(server.id())?);
        }
        Ok(())
    }

    /// Returns the time of each entrant that has servers.
    pub(super) fn finish(mut self) -> Result<BTreeMap<usize, Duration>> {
        for (process, (entrant, _)) in self.owners.clone() {
            self.book(entrant, process, time_of(process)?);
        }
        Ok(self.totals)
    }

    fn book(&mut self, entrant: usize, process: u32, time: Duration) {
        if let Some((owner, since)) = self.owners.insert(process, (entrant, time)) {
            *self.totals.entry(owner).or_default() += time - since;
        }
    }
}

/// Returns the time of all threads of a process, in its own code and in the kernel.
fn time_of(process: u32) -> Result<Duration> {
    let path = format!("/proc/{process}/stat");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    parse(&text).with_context(|| format!("cannot parse {path}"))
}

fn parse(stat: &str) -> Option<Duration> {
    // The name of the program may contain spaces and brackets.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<u32>().ok();
    Some(TICK * (ticks()? + ticks()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_the_sum_of_two_fields() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 90 0 2 0 120 35 9 9 20 0 8 0 500";
        assert_eq!(parse(stat), Some(Duration::from_millis(1_550)));
    }

    #[test]
    fn a_server_counts_for_an_entrant_until_another_one_uses_it() {
        let mut ledger = ProcessorLedger::default();
        for (entrant, process, ticks) in [(0, 7, 10), (1, 8, 0), (2, 7, 15), (1, 8, 3), (0, 7, 17)] {
            ledger.book(entrant, process, TICK * ticks);
        }
        assert_eq!(ledger.totals, [(0, TICK * 5), (1, TICK * 3), (2, TICK * 2)].into());
    }
}
