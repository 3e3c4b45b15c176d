//! The speed and the memory of `import`, `export`, `backup` and `restore`, on one node.

use crate::options::TransferOptions;
use crate::race::servers;
use anyhow::{Context as _, ensure};
use meridian_harness::{NodeProcess, Program};
use rand::distr::Alphanumeric;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// Time between two looks at the memory of a command.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Runs each command once, and prints a line for each.
///
/// # Errors
/// A command fails, or the restored keys are not the imported ones.
pub(crate) fn run(options: &TransferOptions) -> anyhow::Result<()> {
    let binary = options.bin.canonicalize().with_context(|| format!("--bin {}", options.bin.display()))?;
    let directory = tempfile::Builder::new().prefix("meridian-bench-").tempdir()?;
    let folder = directory.path();
    let start = |name| servers::node(&binary, &folder.join(name));
    let measure = |node: &NodeProcess, words: &[&str], output: &str| -> anyhow::Result<()> {
        // The shell sends only the standard output to the file, and becomes the command.
        let program = Program::new("sh").args(["-c", r#"exec "$@" >"$0""#, output]).arg(&binary).args(words);
        let (time, bytes) =
            timed(&program.arg(format!("--endpoint={}", node.address())).current_dir(folder))?;
        let (rate, seconds) = (options.keys as f64 / time.as_secs_f64(), time.as_secs_f64());
        Ok(writeln!(
            io::stdout(),
            "{:8} {rate:8.0} keys/s {seconds:7.1} s {:5.0} MB",
            words[0],
            bytes as f64 / 1e6
        )?)
    };
    write_records(&folder.join("records"), options.keys)?;
    let old = start("old")?;
    measure(&old, &["import", "b", "records", "--key=id"], "output")?;
    fs::remove_file(folder.join("records"))?;
    measure(&old, &["export", "b"], "imported")?;
    measure(&old, &["backup", "--to=backup"], "output")?;
    drop(old);
    let new = start("new")?;
    measure(&new, &["restore", "--from=backup"], "output")?;
    measure(&new, &["export", "b"], "restored")?;
    let lines = |name| File::open(folder.join(name)).map(|file| BufReader::new(file).lines());
    let mut equal = 0;
    for (imported, restored) in lines("imported")?.zip(lines("restored")?) {
        equal += u64::from(imported? == restored?);
    }
    ensure!(equal == options.keys + 2, "only {equal} lines of the two exports are equal");
    Ok(())
}

/// Writes records of 100 bytes, with random values and in no order.
pub(crate) fn write_records(path: &Path, keys: u64) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for number in 0..keys {
        let id = id_of(number);
        let value: String = (0..68).map(|_| char::from(rng.sample(Alphanumeric))).collect();
        writeln!(file, r#"{{"id":"{id}","v":"{value}"}}"#)?;
    }
    file.flush()
}

/// Returns the key of a record.
pub(crate) fn id_of(number: u64) -> String {
    format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Runs a command, which must succeed. Returns its time, and the peak of its resident bytes.
pub(crate) fn timed(program: &Program) -> anyhow::Result<(Duration, u64)> {
    let began = Instant::now();
    let mut process = program.start()?;
    let mut peak = 0;
    loop {
        peak = process.memory_bytes("VmHWM")?.unwrap_or(peak);
        if let Some(status) = process.exit_status()? {
            ensure!(status.success(), "{program:?} ended with {status}: {}", process.log());
            return Ok((began.elapsed(), peak));
        }
        thread::park_timeout(SAMPLE_INTERVAL);
    }
}
