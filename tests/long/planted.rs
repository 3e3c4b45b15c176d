//! The search for a seed that shows a planted bug. The seed that was found last is tried first.

use meridian_tests::faults::Fault;
use meridian_tests::seeds::{self, cores};
use std::fs::{self, File};
use std::ops::ControlFlow;

/// The stored seeds. Each line has a tester, a bug and a seed.
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/long/planted-seeds.txt");

/// Returns a seed below `limit` for which `shows` is true. With `WRITE_SEEDS=1`, stores a new one.
pub(crate) fn find(tester: &str, bug: Fault, limit: u64, shows: impl Fn(u64) -> bool + Sync) -> u64 {
    let name = format!("{tester} {bug} ");
    let lines = include_str!("planted-seeds.txt").lines();
    let stored = lines.filter_map(|line| line.strip_prefix(&name)?.parse().ok()).find(|seed| *seed < limit);
    if let Some(seed) = stored.filter(|seed| shows(*seed)) {
        return seed;
    }
    let mut found = Vec::new();
    let hear = |shown: Option<u64>| {
        found.extend(shown);
        if found.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    seeds::run_all(0..limit, cores(), |seed| shows(seed).then_some(seed), hear);
    let seed = found.into_iter().min();
    let seed = seed.unwrap_or_else(|| panic!("{tester} does not notice {bug} with {limit} seeds"));
    println!("{tester} notices {bug} with seed {seed}: `make planted-seeds` stores it");
    if std::env::var_os("WRITE_SEEDS").is_some() {
        store(&name, seed);
    }
    seed
}

fn store(name: &str, seed: u64) {
    let lock = File::open(FILE).expect("the file of seeds exists");
    lock.lock().expect("the file can be locked");
    let text = fs::read_to_string(FILE).expect("the file is text");
    let others = text.lines().filter(|line| !line.starts_with(name));
    let mut lines: Vec<String> = others.map(|line| format!("{line}\n")).collect();
    lines.push(format!("{name}{seed}\n"));
    lines.sort();
    fs::write(FILE, lines.concat()).expect("the file can be written");
}
