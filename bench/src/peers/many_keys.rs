//! A node with many keys, compared with one that has a tenth of them.

use crate::http::Connection;
use crate::options::{CeilingOptions, RunOptions};
use crate::race::summary::Standing;
use crate::race::{self, Entrant, ageing, servers};
use crate::workload::Workload;
use anyhow::Context as _;
use std::path::Path;

/// Measures reads and writes of random keys, right after they were written.
pub(super) fn run(
    options: &CeilingOptions,
    directory: &Path,
    keys: u64,
    cache: Option<&str>,
) -> anyhow::Result<Vec<Standing>> {
    let start = |keys: u64| -> anyhow::Result<_> {
        eprintln!("Writing {keys} keys");
        let node = servers::node_with_cache(&options.bin, &directory.join(keys.to_string()), cache)?;
        let run = RunOptions { keys, ..options.run(&[node.address()], Workload::Get) };
        ageing::fill_log(&node, options)?;
        ageing::write_keys(&node, &run).context("cannot write the keys")?;
        Ok((node, run))
    };
    let (few, many) = (start(keys / 10)?, start(keys)?);
    let race = |(name, workload): (&str, Workload)| {
        let entrants = [&many, &few].map(|(node, run)| {
            let measure = move |round: u32| {
                // Each round and each workload has other keys.
                let seed =
                    options.seed.wrapping_add(2 * u64::from(round) + u64::from(workload == Workload::Put));
                race::heat::<Connection>(&RunOptions { seed, workload, ..run.clone() })
            };
            Entrant::new(&format!("{} keys", run.keys), Some(measure)).served_by(node.process().ok())
        });
        race::run(&format!("{name} among many keys"), options.rounds, &entrants)
    };
    [("GET", Workload::Get), ("PUT", Workload::Put)].into_iter().map(race).collect()
}
