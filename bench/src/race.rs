//! Races: several programs do the same work in turns, round after round.
//!
//! The speed of a machine varies, so only the ratios within a round count, and of those the median
//! of all rounds. All servers get the same load from the same threads, one after the other.

mod protobuf;
mod grpc;
mod processor;
pub(crate) mod ageing;
pub(crate) mod clients;
pub(crate) mod driver;
pub(crate) mod redis;
pub(crate) mod summary;
pub(crate) mod servers;
pub(crate) mod report;

use crate::load::{self, Driver};
use crate::options::RunOptions;
use crate::plan::Plan;
use crate::report::Row;
use anyhow::{Context as _, ensure};
use meridian_harness::Process;
use processor::ProcessorLedger;
use summary::{Heat, Standing};

/// A function that measures a program once. It gets the number of the round.
type Measure<'a> = Box<dyn Fn(u32) -> anyhow::Result<Heat> + 'a>;

/// A program in a race.
pub(crate) struct Entrant<'a> {
    name: String,
    /// `None` if this machine cannot measure the program.
    measure: Option<Measure<'a>>,
    /// The processes whose processor time is reported.
    servers: Vec<&'a Process>,
}

impl<'a> Entrant<'a> {
    /// Creates an entrant that a function measures.
    pub(crate) fn new(name: &str, measure: Option<impl Fn(u32) -> anyhow::Result<Heat> + 'a>) -> Self {
        let measure = measure.map(|measure| Box::new(measure) as Measure<'a>);
        Entrant { name: name.into(), measure, servers: Vec::new() }
    }

    /// Creates an entrant that gets load from a driver. One without endpoints is absent.
    pub(crate) fn server<D: Driver>(name: &str, run: RunOptions) -> Self {
        let is_present = !run.endpoints.is_empty();
        Entrant::new(name, is_present.then_some(move |_| heat::<D>(&run)))
    }

    /// Names the processes that answer its requests.
    pub(crate) fn served_by(self, servers: impl IntoIterator<Item = &'a Process>) -> Self {
        Entrant { servers: servers.into_iter().collect(), ..self }
    }
}

/// Runs a race. The first entrant is compared with the others. Odd rounds have the reverse order.
pub(crate) fn run(work: &str, rounds: u32, entrants: &[Entrant<'_>]) -> anyhow::Result<Standing> {
    eprintln!("Measuring: {work}");
    let mut heats: Vec<_> = entrants.iter().map(|entrant| (entrant.name.clone(), Vec::new())).collect();
    let mut order: Vec<usize> = (0..entrants.len()).collect();
    let mut ledger = ProcessorLedger::default();
    for round in 0..rounds {
        for index in order.iter().copied() {
            let Entrant { name, measure: Some(measure), servers } = &entrants[index] else { continue };
            ledger.begin(index, servers)?;
            heats[index].1.push(measure(round).with_context(|| format!("{work}: {name}"))?);
        }
        order.reverse();
    }
    Ok(Standing::of(work, heats, &ledger.finish()?))
}

/// Writes all keys, and reads them at every endpoint. Does nothing without endpoints.
pub(crate) fn fill<D: Driver>(run: &RunOptions) -> anyhow::Result<()> {
    if run.endpoints.is_empty() {
        return Ok(());
    }
    let filled = load::keys_with::<D>(&Plan::new(run), run, &load::resolve(&run.endpoints)?);
    filled.map(drop).with_context(|| format!("cannot fill {}", run.endpoints.join(", ")))
}

/// Measures one round of a workload.
pub(crate) fn heat<D: Driver>(options: &RunOptions) -> anyhow::Result<Heat> {
    let Row { count, per_second, p50_ms, p99_ms, .. } = row_with::<D>(options)?;
    // The requests of the warm-up are not counted, but the server has worked for them too.
    let requests = count as f64 + per_second * options.warmup.as_secs_f64();
    Ok(Heat { per_second, p50_p99_ms: Some([p50_ms, p99_ms]), requests })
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
