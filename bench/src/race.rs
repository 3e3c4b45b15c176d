//! Races: several programs do the same work in turns, round after round.
//!
//! The speed of a machine varies, so only the ratios within a round count, and of those the median
//! of all rounds. All servers get the same load from the same threads, one after the other.

mod protobuf;
mod grpc;
pub(crate) mod clients;
pub(crate) mod redis;
pub(crate) mod summary;
pub(crate) mod servers;
pub(crate) mod report;

use crate::load::{self, Driver};
use crate::options::RunOptions;
use crate::plan::Plan;
use crate::report::Row;
use anyhow::{Context as _, ensure};
use summary::{Heat, Standing};

/// A function that measures a program once. It gets the number of the round.
type Measure<'a> = Box<dyn Fn(u32) -> anyhow::Result<Heat> + 'a>;

/// A program in a race.
pub(crate) struct Entrant<'a> {
    name: String,
    /// `None` if this machine cannot measure the program.
    measure: Option<Measure<'a>>,
}

impl<'a> Entrant<'a> {
    /// Creates an entrant that a function measures.
    pub(crate) fn new(name: &str, measure: Option<impl Fn(u32) -> anyhow::Result<Heat> + 'a>) -> Self {
        Entrant { name: name.into(), measure: measure.map(|measure| Box::new(measure) as Measure<'a>) }
    }

    /// Creates an entrant that gets load from a driver. One without endpoints is absent.
    pub(crate) fn server<D: Driver>(name: &str, run: RunOptions) -> Self {
        let is_present = !run.endpoints.is_empty();
        Entrant::new(name, is_present.then_some(move |_| row_with::<D>(&run).map(Heat::from)))
    }
}

/// Runs a race. The first entrant is compared with the others. Odd rounds have the reverse order.
pub(crate) fn run(work: &str, rounds: u32, entrants: &[Entrant<'_>]) -> anyhow::Result<Standing> {
    eprintln!("Measuring: {work}");
    let mut heats: Vec<_> = entrants.iter().map(|entrant| (entrant.name.clone(), Vec::new())).collect();
    let mut order: Vec<usize> = (0..entrants.len()).collect();
    for round in 0..rounds {
        for index in order.iter().copied() {
            let Entrant { name, measure: Some(measure) } = &entrants[index] else { continue };
            heats[index].1.push(measure(round).with_context(|| format!("{work}: {name}"))?);
        }
        order.reverse();
    }
    Ok(Standing::of(work, heats))
}

/// Writes all keys, and reads them at every endpoint. Does nothing without endpoints.
pub(crate) fn fill<D: Driver>(run: &RunOptions) -> anyhow::Result<()> {
    if run.endpoints.is_empty() {
        return Ok(());
    }
    let filled = load::keys_with::<D>(&Plan::new(run), run, &load::resolve(&run.endpoints)?);
    filled.map(drop).with_context(|| format!("cannot fill {}", run.endpoints.join(", ")))
}

/// Measures one workload. No request may fail.
pub(crate) fn row_with<D: Driver>(options: &RunOptions) -> anyhow::Result<Row> {
    let measured =
        load::measure_with::<D>(&Plan::new(options), options, &load::resolve(&options.endpoints)?)?;
    let records = &measured.records;
    let seconds = measured.seconds;
    let endpoint = options.endpoints.join(", ");
    ensure!(records.errors() == 0, "requests to {endpoint} failed: {:?}", records.errors_by_code());
    let (kind, record) = records.kinds().next().with_context(|| format!("no answer from {endpoint}"))?;
    Ok(Row::new(kind, record, seconds))
}
