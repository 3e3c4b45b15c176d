//! Availability, latency and staleness of a column.

use super::{Action, ProbeCall, ProbeEnd, ProbeLog};
use crate::clients::TIMEOUT;
use crate::columns::Column;
use crate::figures::percentile_ms;
use crate::promises::is_older;
use crate::results::{Cell, Phase};
use crate::sites::REGIONS;

impl ProbeLog {
    /// Returns the cells of a column in a phase: writes and reads in each region.
    ///
    /// The last requests of a phase do not count. They could wait for the end of the fault, and
    /// would then pass for requests that were answered during it.
    pub fn cells(&self, column: Column, index: usize, phase: &Phase) -> Vec<Cell> {
        let counted = phase.from_ms..phase.to_ms.saturating_sub(TIMEOUT.as_millis() as u64);
        let is_beat = |probe: &&ProbeCall| probe.action == Action::Beat && probe.end == ProbeEnd::Wrote;
        let mut beats = [const { Vec::new() }; REGIONS.len()];
        self.of(column).filter(is_beat).for_each(|beat| beats[beat.region].push(beat));
        let mut cells = Vec::new();
        for (region, name) in REGIONS.into_iter().enumerate() {
            for writes in [true, false] {
                let level = column.name().into();
                let mut cell = Cell { phase: index, level, region: name.into(), writes, ..Cell::default() };
                let is_counted = |probe: &&ProbeCall| {
                    let is_in_time = counted.contains(&(probe.due / 1000));
                    is_in_time && (probe.region, probe.is_write()) == (region, writes) && !probe.is_abroad()
                };
                self.fill(&mut cell, self.of(column).filter(is_counted), &beats);
                cells.push(cell);
            }
        }
        cells
    }

    fn fill<'a>(
        &self,
        cell: &mut Cell,
        probes: impl Iterator<Item = &'a ProbeCall>,
        beats: &[Vec<&ProbeCall>],
    ) {
        let mut latencies = Vec::new();
        let mut ages = Vec::new();
        for probe in probes {
            cell.asked += 1;
            match &probe.end {
                ProbeEnd::Wrote | ProbeEnd::Found(_) => {
                    cell.ok += 1;
                    latencies.push(probe.ended.saturating_sub(probe.due));
                }
                ProbeEnd::Refused(code) => *cell.refused.entry(code.clone()).or_default() += 1,
                _ => cell.unknown += 1,
            }
            ages.extend(self.age(probe, beats));
        }
        cell.p50_ms = percentile_ms(&mut latencies, 50);
        cell.p99_ms = percentile_ms(&mut latencies, 99);
        cell.age_p99_ms = percentile_ms(&mut ages, 99);
    }

    /// Returns the age in µs of what a read has returned: the time from the acknowledgement of a
    /// newer beat to the start of the read. `beats` has the acknowledged beats of each region.
    fn age(&self, read: &ProbeCall, beats: &[Vec<&ProbeCall>]) -> Option<u64> {
        let (Action::Read(region), ProbeEnd::Found(found)) = (read.action, &read.end) else { return None };
        let beats = &beats[region];
        let newer = &beats[beats.partition_point(|beat| !is_older(self, *found, beat))..];
        let ages = newer.iter().take_while(|beat| beat.began < read.began);
        Some(ages.map(|beat| read.began.saturating_sub(beat.ended)).max().unwrap_or(0))
    }
}
