//! The limit of the disk: one writer that reads, writes and syncs rows like those of a PUT, on the
//! node's database with the node's options, but without the node.

use crate::DiskOptions;
use anyhow::{Context as _, ensure};
use meridian_core::store::rows::LogEpoch;
use meridian_core::store::storage::{Batch, Read as _, Space};
use meridian_server::disk::rocks::Rocks;
use serde::Serialize;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of fdatasync calls that are measured.
const SYNCS: usize = 400;
/// Bytes appended before each of them.
const SYNC_BYTES: usize = 4096;
/// Bytes of a head's row beyond the value: timestamp, dot, content type, checksum.
const HEAD_OVERHEAD_BYTES: usize = 40;
/// Bytes of a log row beyond the value.
const LOG_OVERHEAD_BYTES: usize = 80;
/// Number of writes of 100 bytes in an epoch of the log.
const EPOCH_WRITES: u64 = 400_000;
/// Size of the database's cache: the default of a node.
const CACHE_BYTES: usize = 64 << 20;

/// The measured speed of the disk.
#[derive(Serialize)]
pub(crate) struct DiskSpeed {
    /// Durable read-modify-writes per second.
    writes_per_second: f64,
    /// Synced batches per second.
    batches_per_second: f64,
    writes_in_a_batch: u64,
    /// Median duration of fdatasync after 4 KiB were appended, in milliseconds.
    fdatasync_ms: f64,
    /// 99th percentile of the same.
    fdatasync_p99_ms: f64,
}

/// Measures fdatasync first, then the database.
pub(crate) fn measure(options: &DiskOptions) -> anyhow::Result<DiskSpeed> {
    let directory = &options.data_dir;
    let name = || directory.display().to_string();
    fs::create_dir_all(directory).with_context(name)?;
    ensure!(
        fs::read_dir(directory).with_context(name)?.next().is_none(),
        "{} is not empty: name a new directory",
        name()
    );
    let syncs = sync_times(&directory.join("fdatasync")).with_context(name)?;
    let rocks = Rocks::open(&directory.join("db"), CACHE_BYTES)?;
    let (batches, seconds) = write(&rocks, options)?;
    rocks.close(Duration::MAX)?;
    let ms = |time: Duration| time.as_secs_f64() * 1000.0;
    Ok(DiskSpeed {
        writes_per_second: (batches * options.batch) as f64 / seconds,
        batches_per_second: batches as f64 / seconds,
        writes_in_a_batch: options.batch,
        fdatasync_ms: ms(syncs[SYNCS / 2]),
        fdatasync_p99_ms: ms(syncs[SYNCS * 99 / 100]),
    })
}

/// Returns the durations of fdatasync in ascending order.
fn sync_times(path: &Path) -> std::io::Result<Vec<Duration>> {
    let mut file = File::create(path)?;
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        file.write_all(&[b'x'; SYNC_BYTES])?;
        let began = Instant::now();
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times)
}

/// Reads a head and writes it together with a log row, in a loop. Returns the number of batches and
/// the seconds they took.
fn write(rocks: &Rocks, options: &DiskOptions) -> anyhow::Result<(u64, f64)> {
    let time_max = Duration::from_secs(options.seconds);
    let began = Instant::now();
    let mut batches = 0;
    while began.elapsed() < time_max {
        let mut batch = Batch::default();
        for index in 0..options.batch {
            let count = batches * options.batch + index;
            let key = xxh3_64_with_seed(&count.to_be_bytes(), 0) % options.keys;
            let shard = ((key % 256) as u16).to_be_bytes();
            let head = [&shard[..], b"bench\0", format!("key-{key:012}").as_bytes()].concat();
            let epoch = LogEpoch((count / EPOCH_WRITES) as u32 + 1);
            let log = epoch.row(&[&shard[..], &[7; 8], &count.to_be_bytes()].concat());
            let old = rocks.get(Space::Head, &head)?.map_or(0, |value| value[0]);
            let value = |overhead| {
                let mut value = vec![b'v'; options.value_bytes + overhead];
                value[0] = old.wrapping_add(1);
                value
            };
            batch.put(Space::Head, head, value(HEAD_OVERHEAD_BYTES));
            batch.put(Space::Log, log, value(LOG_OVERHEAD_BYTES));
        }
        batch.keep();
        rocks.write_batch(&batch)?;
        rocks.sync_wal()?;
        batches += 1;
    }
    Ok((batches, began.elapsed().as_secs_f64()))
}
