//! The epochs of the log: a full log is cut without deletions, and its old rows take little space.

use meridian_core::base::id::OriginId;
use meridian_core::base::name::ShardCount;
use meridian_core::node::{Config, Input};
use meridian_core::store::rows::LogEpoch;
use meridian_core::store::storage::Space;
use meridian_tests::lab::{Lab, bucket, config, key, put};
use meridian_tests::stored_log;

const N1: usize = 0;
const KEPT: u64 = 80_000;
const EPOCH_BYTES: u64 = KEPT / 16;
/// Number of writes that fill the log once, at least.
const FILL: usize = 400;

fn settings() -> Config {
    let shards = ShardCount::new(4).expect("a power of two");
    Config { shards, log_keep_bytes: KEPT, log_epoch_bytes_min: 0, ..config() }
}

fn alone(config: Config) -> Lab {
    let mut lab = Lab::with(1, config);
    lab.name_members();
    lab
}

/// Writes while time passes and the disk drops old epochs. Returns the number of rows that it has
/// dropped, and the most bytes that rows of the log have taken.
fn write(lab: &mut Lab, keys: &[String], count: usize) -> (u64, u64) {
    let (mut dropped, mut bytes_max) = (0, 0);
    for name in keys.iter().cycle().take(count) {
        lab.write(N1, name, put(&"x".repeat(200)));
        lab.tick_all(100);
        dropped += stored_log::drop_old_epochs(&mut lab.members[N1].disk);
        let bytes = lab.members[N1].disk.rows(Space::Log).map(|(row, value)| row.len() + value.len());
        bytes_max = bytes_max.max(bytes.sum::<usize>() as u64);
    }
    (dropped, bytes_max)
}

fn keys() -> Vec<String> {
    (0..20).map(|number| format!("k{number}")).collect()
}

fn epochs(lab: &Lab) -> Vec<LogEpoch> {
    lab.rows(N1, Space::Log).iter().map(|(row, _)| LogEpoch::split(row).0).collect()
}

#[test]
fn the_disk_drops_all_that_is_cut_off_a_full_log() {
    let mut lab = alone(settings());
    write(&mut lab, &keys(), FILL);
    let (dropped, bytes_max) = write(&mut lab, &keys(), 2 * FILL);
    assert!(dropped > 2 * FILL as u64 * 95 / 100, "{dropped} rows were dropped, and the others deleted");
    assert!(bytes_max < KEPT + 4 * EPOCH_BYTES, "{bytes_max} bytes");

    // After a crash the node counts the log anew, without the rows that were left.
    let bytes = lab.members[N1].node.gauges().log_bytes;
    assert_eq!(stored_log::rows(&lab.members[N1].disk).iter().map(|row| row.bytes).sum::<u64>(), bytes);
    lab.restart(N1, OriginId(7)).expect("it opens");
    lab.work(N1);
    assert_eq!(lab.members[N1].node.gauges().log_bytes, bytes);
}

#[test]
fn the_log_stays_at_its_limit_while_clients_write_more_than_a_portion_for_each_step() {
    let mut lab = alone(Config { portion_rows: 2, ..settings() });
    write(&mut lab, &keys(), FILL);
    lab.works = false;
    for round in 0..FILL / 4 {
        for name in keys() {
            lab.write(N1, &name, put(&"x".repeat(200)));
        }
        lab.tick_all(1_000);
        lab.work_once(N1);
        let bytes = lab.members[N1].node.gauges().log_bytes;
        assert!(bytes < KEPT * 5 / 4, "{bytes} bytes in round {round}");
    }
}

#[test]
fn a_shard_that_holds_an_epoch_back_does_not_make_the_disk_grow() {
    let mut lab = alone(settings());
    write(&mut lab, &keys(), FILL);
    let (row, _) = lab.rows(N1, Space::Head).swap_remove(0);
    lab.members[N1].disk.damage(Space::Head, &row, |value| value[0] ^= 1);
    let shard_of = |name: &String| settings().shards.shard_of(&bucket(), &key(name));
    let damaged = keys().iter().map(shard_of).min().expect("there are keys");
    lab.step(N1, Input::Check { shard: damaged });
    lab.work(N1);
    assert!(lab.members[N1].node.replica(damaged).expect("it exists").is_out_of_service());

    let others: Vec<String> = keys().into_iter().filter(|name| shard_of(name) != damaged).collect();
    let held = stored_log::rows(&lab.members[N1].disk).into_iter().filter(|row| row.shard == damaged);
    let held_bytes: u64 = held.map(|row| row.bytes).sum();
    let (_, bytes_max) = write(&mut lab, &others, 3 * FILL);
    assert!(bytes_max < KEPT + held_bytes + 4 * EPOCH_BYTES, "{bytes_max} bytes beside {held_bytes}");
}

#[test]
fn a_node_that_erases_leaves_no_row_of_what_it_cuts_off() {
    let mut lab = alone(Config { erase_step_ms: Some(3_600_000), ..settings() });
    assert_eq!(write(&mut lab, &keys(), 2 * FILL).0, 0);
    assert_eq!(epochs(&lab).len(), stored_log::rows(&lab.members[N1].disk).len());
}

#[test]
fn rows_get_an_epoch_only_after_the_switch_and_the_earlier_ones_drain() {
    let mut lab = alone(Config { holds_version: true, ..settings() });
    write(&mut lab, &keys(), FILL);
    assert!(epochs(&lab).iter().all(|epoch| *epoch == LogEpoch::NONE));

    lab.config.holds_version = false;
    lab.stop_and_start(N1);
    lab.name_members();
    write(&mut lab, &keys(), FILL / 4);
    let mixed = epochs(&lab);
    assert!(mixed.contains(&LogEpoch::NONE) && mixed.contains(&LogEpoch(1)));
    lab.restart(N1, OriginId(7)).expect("it opens");
    lab.name_members();
    write(&mut lab, &keys(), FILL);
    assert!(!epochs(&lab).contains(&LogEpoch::NONE));
    assert!(write(&mut lab, &keys(), FILL).0 > FILL as u64 * 9 / 10);
}
