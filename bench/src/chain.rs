//! The time and the size of increments, and the restore of a long chain, beside a full backup.

use crate::options::ChainOptions;
use crate::race::servers;
use crate::transfer::{id_of, timed, write_records};
use anyhow::{Context as _, ensure};
use meridian_harness::{NodeProcess, Program, pause_until};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::fs;
use std::io::{self, Write as _};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Number of pairs of a full backup and an increment, and of pairs of restores.
const BACKUP_PAIRS: u64 = 5;
const RESTORE_PAIRS: usize = 3;

/// Makes a chain on one node, and prints the medians of the pairs.
///
/// # Errors
/// A command fails, or the restored keys are not the saved ones.
pub(crate) fn run(options: &ChainOptions) -> anyhow::Result<()> {
    let ChainOptions { transfer, changed, increments } = options;
    let binary = transfer.bin.canonicalize().with_context(|| format!("--bin {}", transfer.bin.display()))?;
    let directory = tempfile::Builder::new().prefix("meridian-bench-").tempdir()?;
    let folder = directory.path();
    let command = |node: &NodeProcess, line: &str| {
        Program::new(&binary).words(line).arg(format!("--endpoint={}", node.address())).current_dir(folder)
    };
    let old = servers::node(&binary, &folder.join("old"))?;
    write_records(&folder.join("records"), transfer.keys)?;
    command(&old, "import b records --key=id").run()?;
    let back_up = |line: &str| -> anyhow::Result<[f64; 2]> {
        // A chain takes one increment in each second of the clock, and would wait for the next.
        let past = SystemTime::now().duration_since(UNIX_EPOCH)?.subsec_nanos();
        pause_until(Instant::now() + Duration::from_secs(1) - Duration::from_nanos(past.into()));
        let began = Instant::now();
        let saved: Value = serde_json::from_str(&command(&old, line).run()?)?;
        Ok([began.elapsed().as_secs_f64(), saved["bytes"].as_f64().context("the bytes are missing")?])
    };
    let add = "backup --to=chain --full-every=24h";
    back_up(add)?;
    let (mut rng, mut pairs) = (ChaCha8Rng::seed_from_u64(2), Vec::new());
    for number in 0..*increments {
        change(&old, (0..*changed).map(|_| rng.random_range(0..transfer.keys)), number)?;
        let increment = back_up(add)?;
        if number % (increments / BACKUP_PAIRS).max(1) == 0 || number + 1 == *increments {
            if !pairs.is_empty() {
                fs::remove_dir_all(folder.join("full"))?;
            }
            pairs.push([back_up("backup --to=full")?, increment]);
        }
    }
    report("backup, s", "increment", pairs.iter().map(|pair| pair.map(|[seconds, _]| seconds)))?;
    report("backup, MB", "increment", pairs.iter().map(|pair| pair.map(|[_, bytes]| bytes / 1e6)))?;
    let saved = command(&old, "export b").run()?;
    drop(old);

    let restore = |options: &str| {
        let new = servers::node(&binary, &folder.join("new"))?;
        let (time, bytes) = timed(&command(&new, &format!("restore {options}")))?;
        ensure!(command(&new, "export b").run()? == saved, "`restore {options}` gives other keys");
        drop(new);
        fs::remove_dir_all(folder.join("new"))?;
        Ok([time.as_secs_f64(), bytes as f64 / 1e6])
    };
    let pair = |_| Ok([restore("--from=full")?, restore("--from=chain --at=now")?]);
    let pairs = (0..RESTORE_PAIRS).map(pair).collect::<anyhow::Result<Vec<_>>>()?;
    report("restore, s", "chain", pairs.iter().map(|pair| pair.map(|[seconds, _]| seconds)))?;
    report("its memory, MB", "chain", pairs.iter().map(|pair| pair.map(|[_, megabytes]| megabytes)))
}

/// Gives some keys a new value of the same size.
fn change(node: &NodeProcess, keys: impl Iterator<Item = u64>, round: u64) -> anyhow::Result<()> {
    let put = |key| json!({"bucket": "b", "key": id_of(key), "put": {"id": id_of(key), "v": format!("{round:068}")}});
    for ops in Vec::from_iter(keys.map(put)).chunks(1_000) {
        let answer = node.request("POST", "/v1/batch", &[], json!({"ops": ops}).to_string().as_bytes())?;
        ensure!(answer.status == 200, "the keys cannot be changed: {}", answer.text());
    }
    Ok(())
}

/// Prints the medians of both sides of some pairs, and the median and the range of their ratios.
fn report(figure: &str, other: &str, pairs: impl Iterator<Item = [f64; 2]> + Clone) -> anyhow::Result<()> {
    let sorted = |of: fn([f64; 2]) -> f64| {
        let mut values = Vec::from_iter(pairs.clone().map(of));
        values.sort_by(f64::total_cmp);
        [values[0], values[values.len() / 2], values[values.len() - 1]]
    };
    let ([_, full, _], [_, own, _]) = (sorted(|[full, _]| full), sorted(|[_, own]| own));
    let [low, ratio, high] = sorted(|[full, own]| own / full);
    Ok(writeln!(
        io::stdout(),
        "{figure:16} full {full:8.3}  {other:9} {own:8.3}  ratio {ratio:.4} ({low:.4} to {high:.4})"
    )?)
}
