//! Availability, latency and staleness, from the requests of a run.

use super::clients::{Log, beat_region};
use super::results::{Cell, Phase, Second};
use meridian_harness::history::{Asked, End, Op, Ret, Seen};
use std::collections::BTreeMap;

/// The beats of one region: the values that its client has written, with the times of the answers.
type Beats = BTreeMap<u64, u64>;

/// Refusals that ask the client for something. The node has answered.
const ANSWERS: [&str; 3] = ["context_required", "context_too_old", "page_required"];

/// The log of a run, with what its beats say.
pub struct LogFigures<'a> {
    log: &'a Log,
    regions: &'a [String],
    beats: Vec<Beats>,
}

impl<'a> LogFigures<'a> {
    /// Collects the beats of all regions.
    pub fn new(log: &'a Log, regions: &'a [String]) -> LogFigures<'a> {
        let mut beats = vec![Beats::new(); regions.len()];
        for (region, number, at) in log.history.ops.iter().filter_map(written) {
            beats[region].insert(number, at);
        }
        LogFigures { log, regions, beats }
    }

    /// Returns the cells of a phase: reads and writes in each region.
    pub fn cells(&self, index: usize, phase: &Phase) -> Vec<Cell> {
        let mut cells = Vec::new();
        for (region, name) in self.regions.iter().enumerate() {
            for writes in [true, false] {
                let of_cell = |(op, due): &(&Op, u64)| {
                    let is_write = !matches!(op.asked, Asked::Read | Asked::List(_));
                    let is_in_time = (phase.from_ms..phase.to_ms).contains(&(due / 1000));
                    is_write == writes && is_in_time && op.node as usize == region + 1
                };
                let mut cell = Cell {
                    phase: index,
                    level: "local".into(),
                    region: name.clone(),
                    writes,
                    ..Cell::default()
                };
                self.fill(&mut cell, self.requests().filter(of_cell));
                cells.push(cell);
            }
        }
        cells
    }

    /// Counts the requests of a cell.
    fn fill(&self, cell: &mut Cell, requests: impl Iterator<Item = (&'a Op, u64)>) {
        let mut latencies = Vec::new();
        let mut ages = Vec::new();
        for (op, due) in requests {
            cell.asked += 1;
            match &op.ended {
                Some((at, end)) if is_answer(end) => {
                    cell.ok += 1;
                    latencies.push(at.saturating_sub(due));
                }
                Some((_, End::Fail { code })) => *cell.refused.entry(code.clone()).or_default() += 1,
                _ => cell.unknown += 1,
            }
            ages.extend(self.age(op));
        }
        cell.p50_ms = percentile_ms(&mut latencies, 50);
        cell.p99_ms = percentile_ms(&mut latencies, 99);
        cell.age_p99_ms = percentile_ms(&mut ages, 99);
    }

    /// Counts the requests of each second and region.
    pub fn timeline(&self) -> Vec<Second> {
        let mut seconds: BTreeMap<(u64, u32), Second> = BTreeMap::new();
        for (op, due) in self.requests() {
            let at_s = due / 1_000_000;
            let second = seconds.entry((at_s, op.node)).or_insert_with(|| Second {
                at_s,
                region: self.regions[op.node as usize - 1].clone(),
                ..Second::default()
            });
            match &op.ended {
                Some((_, end)) if is_answer(end) => second.ok += 1,
                Some((_, End::Fail { .. })) => second.refused += 1,
                _ => second.unknown += 1,
            }
            let age = self.age(op).map(|age| age as f64 / 1e3);
            second.age_max_ms = second.age_max_ms.into_iter().chain(age).reduce(f64::max);
        }
        seconds.into_values().collect()
    }

    fn requests(&self) -> impl Iterator<Item = (&'a Op, u64)> {
        self.log.history.ops.iter().zip(self.log.due.iter().copied())
    }

    /// Returns the age in µs of the beat that a request has read: the time since a newer one was
    /// acknowledged. `None` for all other requests.
    fn age(&self, op: &Op) -> Option<u64> {
        let beats = &self.beats[beat_region(&op.key)?];
        let seen = seen(op)?;
        let newer = beats.range(seen + 1..).map(|(_, at)| *at).min();
        Some(newer.map_or(0, |at| op.began.saturating_sub(at)))
    }
}

/// Returns the time in µs at which every region had read what every other region had written last
/// before `healed`. `None` if one has not yet. Reads only the requests around that time, because
/// the clients wait meanwhile.
pub(crate) fn agreed_at(log: &Log, regions: usize, healed: u64) -> Option<u64> {
    let ops = &log.history.ops;
    let (before, after) = ops.split_at(ops.partition_point(|op| op.began < healed));
    let mut agreed = healed;
    for writer in 0..regions {
        let mut beats = before.iter().rev().filter_map(written);
        let Some((_, last, _)) = beats.find(|(region, _, at)| *region == writer && *at <= healed) else {
            continue;
        };
        for reader in (0..regions).filter(|reader| *reader != writer) {
            let is_read = |op: &&Op| {
                op.node as usize == reader + 1
                    && beat_region(&op.key) == Some(writer)
                    && seen(op).is_some_and(|seen| seen >= last)
            };
            agreed = agreed.max(after.iter().find(is_read)?.ended.as_ref()?.0);
        }
    }
    Some(agreed)
}

/// Returns the region, the number and the time of the answer, if a request has written a beat.
fn written(op: &Op) -> Option<(usize, u64, u64)> {
    let (Asked::Put(value), Some((at, End::Ok { .. }))) = (&op.asked, &op.ended) else { return None };
    Some((beat_region(&op.key)?, value.parse().expect("a beat is a number"), *at))
}

fn is_answer(end: &End) -> bool {
    match end {
        End::Ok { .. } => true,
        End::Fail { code } => ANSWERS.contains(&code.as_str()),
        End::Info { .. } => false,
    }
}

/// Returns the number that a read of a beat has returned; 0 if there was none yet.
fn seen(op: &Op) -> Option<u64> {
    match &op.ended {
        Some((_, End::Ok { ret: Ret::Read(Seen::Values(values)), .. })) => values.first()?.parse().ok(),
        Some((_, End::Ok { ret: Ret::Read(Seen::Nothing), .. })) => Some(0),
        _ => None,
    }
}

/// Sorts times in µs, and returns a percentile in ms.
pub(crate) fn percentile_ms(times: &mut [u64], percent: usize) -> Option<f64> {
    times.sort_unstable();
    let index = (times.len() * percent / 100).min(times.len().checked_sub(1)?);
    Some(times[index] as f64 / 1e3)
}
