//! The RocksDB storage, which must pass the conformance suite, and the data directory.

use meridian_core::store::rows::reencode::sealed;
use meridian_core::store::rows::{LogEpoch, split_slot};
use meridian_core::store::storage::{Batch, Read, Space};
use meridian_server::disk::data_dir::{DataDir, DataDirError, is_in_use};

use meridian_server::disk::rocks::{Rocks, Snapshot};
use meridian_tests::storage_suite::{conforms, scan};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use uuid::Uuid;

const CACHE_BYTES: usize = 4 << 20;

fn directory() -> TempDir {
    tempfile::tempdir().expect("a directory for a test")
}

fn open(directory: &TempDir) -> Rocks {
    Rocks::open(directory.path(), CACHE_BYTES).expect("it opens")
}

fn put(rocks: &Rocks, key: &str, value: &str) {
    let mut batch = Batch::default();
    batch.put(Space::Cell, key.into(), value.into());
    batch.put(Space::Log, key.into(), value.into());
    rocks.write_batch(&batch).expect("it is written");
}

fn get(disk: &dyn Read, key: &str) -> Option<String> {
    let found = disk.get(Space::Cell, key.as_bytes()).expect("it can be read");
    found.map(|value| String::from_utf8(value).expect("text"))
}

// -- the database ---------------------------------------------------------------------------------

#[test]
fn rocksdb_conforms() {
    conforms(&mut open(&directory())).expect("it does what every storage must do");
}

#[test]
fn a_new_log_takes_only_the_space_that_it_uses() {
    let dir = directory();
    let rocks = open(&dir);
    put(&rocks, "k", "v");
    rocks.sync_wal().expect("it syncs");
    let files = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap());
    let bytes: u64 = files.map(|file| file.blocks() * 512).sum();
    assert!(bytes < 1 << 20, "the files take {bytes} bytes");
}

#[test]
fn cached_slots_are_read_as_they_were_written_at_each_version() {
    const PREFIX: &[u8] = b"\0\0b\0k\0\x01";
    assert_eq!(split_slot(PREFIX), Some((PREFIX, &[][..])));
    let dir = directory();
    let rocks = open(&dir);
    let mut rows = BTreeMap::new();
    let mut versions = Vec::new();
    // The list grows beyond what is cached, and shrinks again.
    for step in 0..400_usize {
        let mut batch = Batch::default();
        for slot in [step * 7 % 40, step * 13 % 40] {
            let key = [PREFIX, &[slot as u8; 16]].concat();
            if step % 5 == 4 || step / 100 % 2 == 1 && slot % 8 > 0 {
                batch.delete(Space::Cell, key.clone());
                rows.remove(&key);
            } else {
                batch.put(Space::Cell, key.clone(), vec![step as u8; 60]);
                rows.insert(key, vec![step as u8; 60]);
            }
        }
        rocks.write_batch(&batch).unwrap();
        versions.push((rocks.snapshot(), rows.clone()));
        let snapshots = versions.iter().rev().take(3).map(|(snapshot, rows)| (snapshot as &dyn Read, rows));
        for (disk, rows) in snapshots.chain([(&rocks as &dyn Read, &rows)]) {
            assert_eq!(scan(disk, Space::Cell, PREFIX, b"", 99).unwrap(), Vec::from_iter(rows.clone()));
            let key = [PREFIX, &[(step % 40) as u8; 16]].concat();
            assert_eq!(disk.get(Space::Cell, &key).unwrap().as_ref(), rows.get(&key));
        }
    }
}

#[test]
fn many_starts_leave_few_files() {
    let dir = directory();
    for number in 0..40 {
        let rocks = open(&dir);
        put(&rocks, &format!("{number:02}"), "v");
        rocks.flush().expect("it is written");
    }
    let rocks = open(&dir);
    assert_eq!(scan(&rocks, Space::Cell, b"", b"", 99).expect("it can be read").len(), 40);
    drop(rocks);
    let files = fs::read_dir(dir.path()).expect("a directory");
    let tables =
        files.filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|end| end == "sst"));
    assert!(tables.count() < 40, "the small files were not merged");
}

#[test]
fn a_snapshot_does_not_change_and_outlives_the_database() {
    fn is_sendable<T: Send + Sync + 'static>(_: &T) {}
    let dir = directory();
    let rocks = open(&dir);
    let empty: Snapshot = rocks.snapshot();
    put(&rocks, "a", "1");
    let one = rocks.snapshot();
    is_sendable(&one);
    put(&rocks, "a", "2");
    put(&rocks, "b", "2");
    assert_eq!(get(&empty, "a"), None);
    assert_eq!(get(&one, "a").as_deref(), Some("1"));
    let rows = |disk: &dyn Read| scan(disk, Space::Cell, b"", b"", 9).expect("it can be read").len();
    assert_eq!([rows(&empty), rows(&one), rows(&rocks)], [0, 1, 2]);
    assert!(empty.version() < one.version() && one.version() < rocks.version());
    drop(rocks);
    assert_eq!(get(&one, "a").as_deref(), Some("1"));
    assert_eq!(rows(&one), 1);
}

#[test]
fn a_scan_stays_within_its_prefix_even_if_the_prefix_has_no_upper_bound() {
    let dir = directory();
    let rocks = open(&dir);
    let keys: [&[u8]; 6] = [b"", b"a\xff", b"a\xff\xff\x01", b"b", b"\xff\xff", b"\xff\xff\x01"];
    let mut batch = Batch::default();
    for key in keys {
        batch.put(Space::Meta, key.to_vec(), Vec::new());
    }
    rocks.write_batch(&batch).expect("it is written");
    for disk in [&rocks as &dyn Read, &rocks.snapshot()] {
        let found = |prefix: &[u8]| -> Vec<Vec<u8>> {
            let rows = scan(disk, Space::Meta, prefix, b"", 99).expect("it can be read");
            rows.into_iter().map(|(key, _)| key).collect()
        };
        assert_eq!(found(b"a\xff"), keys[1..3]);
        assert_eq!(found(b"\xff\xff"), keys[4..]);
        assert_eq!(found(b"\xff\xff\x01"), keys[5..]);
        assert_eq!(found(b""), keys);
    }
}

#[test]
fn written_rows_survive_a_close_and_a_drop() {
    let dir = directory();
    let rocks = open(&dir);
    put(&rocks, "a", "1");
    rocks.sync_wal().expect("it is synced");
    let version = rocks.version();
    rocks.close(Duration::MAX).expect("it is flushed");
    let rocks = open(&dir);
    assert_eq!(get(&rocks, "a").as_deref(), Some("1"));
    assert_eq!(rocks.version(), version, "a restart does not change the version");
    put(&rocks, "a", "2");
    drop(rocks);
    assert_eq!(Rocks::version_at(dir.path()), Ok(version + 2));
    assert_eq!(get(&open(&dir), "a").as_deref(), Some("2"));
}

#[test]
fn a_database_that_has_too_little_time_to_flush_keeps_every_write() {
    for flush_time in [Duration::ZERO, Duration::from_micros(1)] {
        let dir = directory();
        let rocks = open(&dir);
        (0..500).for_each(|round| put(&rocks, &format!("k{round}"), &"v".repeat(10_000)));
        let version = rocks.version();
        rocks.close(flush_time).expect("it is closed");
        let rocks = open(&dir);
        assert_eq!(rocks.version(), version);
        assert_eq!(scan(&rocks, Space::Cell, b"k", b"", usize::MAX).expect("it can be read").len(), 500);
    }
}

#[test]
fn syncs_run_at_the_same_time_as_writes() {
    let dir = directory();
    let rocks = open(&dir);
    let committer = rocks.clone();
    std::thread::scope(|scope| {
        scope.spawn(move || (0..50).for_each(|_| committer.sync_wal().expect("it is synced")));
        (0..500).for_each(|round| put(&rocks, &format!("k{round}"), "v"));
    });
    assert_eq!(scan(&rocks, Space::Cell, b"k", b"", usize::MAX).expect("it can be read").len(), 500);
}

#[test]
fn an_empty_batch_changes_nothing_and_statistics_are_reported() {
    let dir = directory();
    let rocks = open(&dir);
    let before = rocks.version();
    rocks.write_batch(&Batch::default()).expect("nothing is written");
    assert_eq!(rocks.version(), before);
    put(&rocks, "a", &"x".repeat(100_000));
    let statistics = rocks.statistics().expect("statistics");
    assert!(statistics.disk_bytes > 100_000 && statistics.memtable_bytes > 100_000, "{statistics:?}");
    assert_eq!((statistics.background_errors, statistics.write_stopped, rocks.corruptions()), (0, false, 0));
}

/// Returns the bytes that this thread reads from files during `action`.
#[cfg(target_os = "linux")]
fn bytes_read(action: impl FnOnce()) -> usize {
    let read = || {
        let text = fs::read_to_string("/proc/thread-self/io").expect("Linux counts reads");
        let bytes: usize = text.split_whitespace().nth(1).expect("rchar").parse().expect("a number");
        (bytes, text.len())
    };
    let (before, own) = read();
    action();
    read().0 - before - own
}

#[test]
#[cfg(target_os = "linux")]
fn a_read_loads_only_a_part_of_a_filter_that_is_larger_than_the_cache() {
    let dir = directory();
    let rocks = Rocks::open(dir.path(), 0).expect("it opens with the smallest cache");
    for first in (0..300_000_u32).step_by(100) {
        let mut batch = Batch::default();
        (first..first + 100).for_each(|key| batch.put(Space::Head, key.to_be_bytes().into(), vec![1]));
        rocks.write_batch(&batch).expect("it is written");
    }
    rocks.compact(Space::Head);
    let get = |key: u32| assert_eq!(rocks.get(Space::Head, &(key * 3_000).to_be_bytes()), Ok(Some(vec![1])));
    let bytes = bytes_read(|| (0..100).for_each(get)) / 100;
    println!("{bytes} bytes for each read");
    assert!((1..30_000).contains(&bytes), "the filter has 375,000 bytes");
}

#[test]
#[cfg(target_os = "linux")]
fn statistics_read_no_table_and_estimate_the_uncompressed_size() {
    let dir = directory();
    let rocks = open(&dir);
    for table in 0..30 {
        put(&rocks, &format!("k{table:02}"), &"x".repeat(100_000));
        rocks.flush_space(Space::Cell).expect("it is flushed");
    }
    rocks.close(Duration::MAX).expect("it is closed");
    // A start opens only 16 tables of a space.
    let rocks = open(&dir);
    let mut data_bytes = 0;
    assert_eq!(bytes_read(|| data_bytes = rocks.statistics().expect("statistics").data_bytes), 0);
    assert!(data_bytes.abs_diff(3_000_000) < 300_000, "{data_bytes} bytes");
}

#[test]
fn an_open_database_cannot_be_opened_again() {
    let dir = directory();
    let _open = open(&dir);
    let error = Rocks::open(dir.path(), CACHE_BYTES).err().expect("the lock is held");
    assert!(error.to_string().contains("lock"), "{error}");
}

// -- the directory --------------------------------------------------------------------------------

fn refusal(path: &Path, name: &str) -> DataDirError {
    DataDir::open(path, name).expect_err("it is refused")
}

/// Returns the names in a directory, to check that a refusal changed nothing.
fn names(path: &Path) -> Vec<String> {
    let entries = fs::read_dir(path).expect("it can be listed");
    let mut names: Vec<String> =
        entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[test]
fn a_directory_is_created_and_reopened() {
    let dir = directory();
    let path = dir.path().join("some/node");
    let version = {
        let data = DataDir::open(&path, "n1").expect("it is made");
        let rocks = data.open_database(CACHE_BYTES).expect("it opens");
        put(&rocks, "a", "1");
        rocks.sync_wal().expect("it is synced");
        data.record_synced(rocks.version()).expect("it is noted");
        assert!(data.free_bytes().expect("the disk answers") > 0);
        rocks.version()
    };
    assert_eq!(names(&path), ["FORMAT", "LOCK", "NODE", "SYNCED", "db"]);
    let data = DataDir::open(&path, "n1").expect("it exists");
    let rocks = data.open_database(CACHE_BYTES).expect("it opens");
    assert_eq!((get(&rocks, "a").as_deref(), rocks.version()), (Some("1"), version));
}

#[test]
fn a_directory_is_used_by_one_process_at_a_time() {
    let dir = directory();
    let data = DataDir::open(dir.path(), "n1").expect("it is made");
    let error = refusal(dir.path(), "n1");
    assert!(matches!(error, DataDirError::InUse { .. }), "{error}");
    assert!(error.to_string().contains(&dir.path().display().to_string()), "{error}");
    drop(data);
    DataDir::open(dir.path(), "n1").expect("the lock is free");
}

#[test]
fn a_directory_with_other_files_is_refused() {
    let dir = directory();
    fs::write(dir.path().join("thesis.txt"), "years of work").expect("a file");
    let error = refusal(dir.path(), "n1");
    assert!(matches!(error, DataDirError::NotADataDir { .. }), "{error}");
    assert!(error.to_string().contains("thesis.txt"), "{error}");
    assert_eq!(names(dir.path()), ["thesis.txt"]);
}

#[test]
fn an_interrupted_first_start_is_repeated() {
    let dir = directory();
    fs::write(dir.path().join("LOCK"), "").expect("a file");
    fs::write(dir.path().join("NODE"), "n0").expect("a file");
    fs::write(dir.path().join("FORMAT.new"), "").expect("a file");
    DataDir::open(dir.path(), "n1").expect("there is no data yet");
}

#[test]
fn a_newer_layout_another_name_and_missing_files_are_refused() {
    let dir = directory();
    drop(DataDir::open(dir.path(), "n1").expect("it is made"));
    let error = refusal(dir.path(), "n2");
    assert!(matches!(&error, DataDirError::OtherName { found, .. } if found == "n1"), "{error}");
    fs::write(dir.path().join("FORMAT"), "7\n").expect("a file");
    let error = refusal(dir.path(), "n1");
    assert!(matches!(error, DataDirError::TooNew { found: 7, .. }), "{error}");
    assert!(error.to_string().contains("unsupported layout 7"), "{error}");
    fs::write(dir.path().join("FORMAT"), "one").expect("a file");
    let error = refusal(dir.path(), "n1");
    assert!(matches!(error, DataDirError::Unreadable { file: "FORMAT", .. }), "{error}");
    fs::write(dir.path().join("FORMAT"), "1").expect("a file");
    fs::remove_file(dir.path().join("NODE")).expect("it was there");
    let error = refusal(dir.path(), "n1");
    assert!(matches!(error, DataDirError::Unreadable { file: "NODE", .. }), "{error}");
}

#[test]
fn a_directory_belongs_to_one_cluster_and_stores_the_member_list() {
    let dir = directory();
    let data = DataDir::open(dir.path(), "n1").expect("it is made");
    let (ours, theirs) = (Uuid::from_u128(5), Uuid::from_u128(6));
    data.enter(ours).expect("it has no cluster yet");
    data.enter(ours).expect("it is the same cluster");
    let error = data.enter(theirs).expect_err("it is another cluster");
    assert!(matches!(error, DataDirError::OtherCluster { .. }), "{error}");
    assert_eq!(data.members::<String>().expect("none yet"), Vec::<String>::new());
    data.keep_members(&["a".to_string()]).expect("it is written");
    assert_eq!(data.members::<String>().expect("it is there"), ["a"]);
    fs::write(dir.path().join("MEMBERS"), "[").expect("a file");
    let error = data.members::<String>().expect_err("it is not complete");
    assert!(matches!(error, DataDirError::Unreadable { file: "MEMBERS", .. }), "{error}");
}

#[test]
fn a_directory_is_in_use_until_it_is_dropped() {
    let dir = directory();
    assert!(!is_in_use(dir.path()));
    let data = DataDir::open(dir.path(), "n1").expect("it is made");
    assert!(is_in_use(dir.path()));
    drop(data);
    assert!(!is_in_use(dir.path()));
}

#[test]
fn a_directory_with_recorded_damage_is_refused_until_the_record_is_removed() {
    let dir = directory();
    let data = DataDir::open(dir.path(), "n1").expect("it is made");
    drop(data.open_database(CACHE_BYTES).expect("it opens"));
    data.mark_damaged("a row of shard 3").expect("it is recorded");
    data.mark_damaged("a row of shard 5").expect("it is recorded");
    let error = data.open_database(CACHE_BYTES).err().expect("it is refused");
    assert!(matches!(&error, DataDirError::Damaged { .. }), "{error}");
    assert!(error.to_string().contains("shard 3") && error.to_string().contains("shard 5"), "{error}");
    fs::remove_file(dir.path().join("DAMAGED")).expect("it was there");
    data.open_database(CACHE_BYTES).expect("it opens");
}

// -- old epochs of the log ------------------------------------------------------------------------

#[test]
fn old_epochs_are_dropped_when_no_snapshot_can_read_them() {
    const ROW_BYTES: usize = 1 << 20;
    let directory = directory();
    let rocks = open(&directory);
    let write = |space, key: Vec<u8>, value: Option<Vec<u8>>| {
        let mut batch = Batch::default();
        match value {
            Some(value) => batch.put(space, key, value),
            None => batch.delete(space, key),
        }
        rocks.write_batch(&batch).expect("it is written");
    };
    let segment = |epoch: u8| [&[0x1b][..], &[epoch; 18], &[0, 0, 0, epoch]].concat();
    write(Space::Meta, vec![0x1a], Some(sealed(Space::Meta, &[0x1a], &[40])));
    let mut random = fastrand::Rng::with_seed(1);
    for epoch in 0..40 {
        // Random bytes cannot be compressed, so the rows fill several tables.
        let mut value = vec![0; ROW_BYTES];
        random.fill(&mut value);
        write(Space::Log, LogEpoch(epoch).row(&[1; 18]), Some(value));
    }
    [1, 38].into_iter().for_each(|epoch| write(Space::Meta, segment(epoch), Some(Vec::new())));
    rocks.flush().expect("it is flushed");
    rocks.compact(Space::Log);
    let epochs = |disk: &dyn Read| -> Vec<u32> {
        let is_there = |epoch: &u32| disk.get(Space::Log, &LogEpoch(*epoch).row(&[1; 18])).unwrap().is_some();
        (0..40).filter(is_there).collect()
    };

    let reader = rocks.snapshot();
    write(Space::Meta, segment(1), None);
    let needed = rocks.needed_epoch().expect("the segments are read");
    assert_eq!(rocks.drop_epochs_before(needed), Ok(false));
    rocks.compact(Space::Log);
    assert_eq!(epochs(&reader).len(), 40);

    drop(reader);
    assert_eq!(rocks.drop_epochs_before(needed), Ok(true));
    let left = epochs(&rocks);
    assert!(left.len() < 30 && left.starts_with(&[0]) && left.ends_with(&[38, 39]), "{left:?}");
    rocks.compact(Space::Log);
    assert_eq!(epochs(&rocks), [0, 38, 39]);
}
