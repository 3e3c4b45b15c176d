//! Wrong clocks: none of them does harm that outlasts its correction.

use crate::outsiders::{cluster, cluster_with, cut_off, remove, restart_alone, start_empty};
use crate::queue_homes::{pass, pass_losing};
use meridian_core::base::expiry::{Lifetime, Ttl};
use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::base::planted::{Bug, Planted};
use meridian_core::message::Message;
use meridian_core::node::{Config, Input, Operation, Output, Reply};
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::store::rows;
use meridian_core::store::storage::{Batch, Space, Storage as _};
use meridian_core::types::Refusal;
use meridian_tests::lab::{Lab, SHARD, config, increment, keyed, put};

const DAY_MS: u64 = 86_400_000;
/// The lead of a right wall clock over the time of the lab, and that of a wrong one.
const RIGHT_MS: u64 = 100 * DAY_MS;
const WRONG_MS: u64 = RIGHT_MS + 30 * DAY_MS;

fn set_clocks(lab: &mut Lab, ahead_ms: u64) {
    (0..lab.members.len()).for_each(|at| lab.set_ahead(at, ahead_ms));
    pass(lab, 3_000, &[]);
}

/// Returns a key that a client with a right clock makes now.
fn new_key(lab: &Lab) -> IdempotencyKey {
    IdempotencyKey { time_ms: lab.now_ms + RIGHT_MS, name: lab.now_ms }
}

/// Sends an increment. Returns whether it was applied before.
fn send(lab: &mut Lab, at: usize, key: IdempotencyKey) -> Result<bool, Refusal> {
    match lab.ask(at, "visits", keyed(increment(1), key)) {
        Reply::Written { is_repeated, .. } => Ok(is_repeated),
        Reply::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn lowered(lab: &Lab) -> usize {
    lab.news.iter().filter(|(_, news)| matches!(news, Output::KeyFloorLowered { .. })).count()
}

fn restart_with_wrong_floor(lab: &mut Lab, at: usize) {
    let mut batch = Batch::default();
    rows::put_floor(&mut batch, WRONG_MS);
    batch.keep();
    lab.members[at].disk.write(&batch).expect("the disk is in memory");
    restart_alone(lab, at);
}

fn receipts(lab: &Lab) -> usize {
    lab.rows(0, Space::Cell).iter().filter(|(row, _)| row[2] == 0).count()
}

#[test]
fn a_new_node_with_a_wrong_clock_closes_no_key() {
    let lab = &mut cluster(4);
    set_clocks(lab, RIGHT_MS);
    let earlier = new_key(lab);
    assert_eq!(send(lab, 0, earlier), Ok(false));
    cut_off(lab, 3);
    lab.set_ahead(3, WRONG_MS);
    start_empty(lab, 3);
    pass(lab, 5_000, &[3]);
    (0..3).for_each(|peer| lab.reconnect(3, peer));
    pass(lab, 10_000, &[]);
    for at in 0..4 {
        assert_eq!(send(lab, at, earlier), Ok(true), "n{}", at + 1);
        assert_eq!(send(lab, at, new_key(lab)), Ok(false), "n{}", at + 1);
    }
    assert_eq!(lowered(lab), 0);
}

#[test]
fn a_key_vouches_only_for_its_own_time() {
    let lab = &mut cluster(1);
    set_clocks(lab, RIGHT_MS);
    let key = new_key(lab);
    assert_eq!(send(lab, 0, key), Ok(false));
    set_clocks(lab, WRONG_MS);
    set_clocks(lab, RIGHT_MS);
    assert_eq!((send(lab, 0, key), lowered(lab)), (Ok(true), 0));
}

#[test]
fn floors_in_the_future_fall_to_the_present() {
    for count in [1, 3] {
        let lab = &mut cluster(count);
        set_clocks(lab, RIGHT_MS);
        let earlier = new_key(lab);
        (0..count).for_each(|at| restart_with_wrong_floor(lab, at));
        (0..count).for_each(|at| lab.meet(at));
        pass(lab, 3_000, &[]);
        for at in 0..count {
            assert_eq!(send(lab, at, new_key(lab)), Ok(false));
            assert_eq!(send(lab, at, earlier), Err(Refusal::KeyExpired), "its receipt may be gone");
        }
        assert_eq!(lowered(lab), count);
    }
}

/// A floor falls only once the clocks agree. The planted bug stands for the time until then.
#[test]
fn a_floor_in_the_future_deletes_no_young_receipt() {
    let lab = &mut cluster_with(1, Config { planted: Planted::bug(Bug::FloorNeverFalls), ..config() });
    set_clocks(lab, RIGHT_MS);
    assert_eq!(send(lab, 0, new_key(lab)), Ok(false));
    restart_with_wrong_floor(lab, 0);
    pass(lab, 10_000, &[]);
    assert_eq!((send(lab, 0, new_key(lab)), receipts(lab)), (Err(Refusal::KeyExpired), 1));
}

#[test]
fn a_single_node_forgets_receipts_by_elapsed_time_and_not_by_a_jump() {
    const WINDOW_MS: u64 = 48_000;
    let lab = &mut cluster_with(1, Config { key_window_ms: WINDOW_MS, ..config() });
    set_clocks(lab, RIGHT_MS);
    let key = new_key(lab);
    assert_eq!(send(lab, 0, key), Ok(false));
    pass(lab, 1_000, &[]);
    for ahead_ms in [WRONG_MS, RIGHT_MS] {
        set_clocks(lab, ahead_ms);
    }
    assert_eq!((send(lab, 0, key), receipts(lab)), (Ok(true), 1));
    // The clock is far behind for a moment, as after a boot.
    for ahead_ms in [0, RIGHT_MS] {
        set_clocks(lab, ahead_ms);
    }
    pass(lab, WINDOW_MS + 10_000, &[]);
    assert_eq!((send(lab, 0, key), receipts(lab)), (Err(Refusal::KeyExpired), 0));
}

#[test]
fn a_node_that_was_about_to_join_purges_by_its_own_clock_only_after_the_grace() {
    let lab = &mut cluster_with(2, Config { expiry_grace_ms: 60_000, ..config() });
    set_clocks(lab, RIGHT_MS);
    let lifetime = Lifetime::Ttl(Ttl::from_ms(DAY_MS).expect("it is valid"));
    lab.written(0, "session", Operation::Write(WriteRequest { lifetime, ..WriteRequest::of(put("ada")) }));
    cut_off(lab, 1);
    start_empty(lab, 1);
    lab.reconnect(1, 0);
    // The new node gets the key, but no map.
    pass_losing(lab, 3_000, |_, _, message| matches!(message, Message::Coordinator(_)));
    lab.reads("session", ["ada"; 2]);
    lab.set_ahead(1, WRONG_MS);
    restart_alone(lab, 1);
    pass(lab, 50_000, &[1]);
    let mut alone = lab.clone();
    lab.set_ahead(1, RIGHT_MS);
    lab.reconnect(1, 0);
    pass(lab, 10_000, &[]);
    lab.reads("session", ["ada"; 2]);
    // The other node may never return, and expired keys must not fill the disk.
    pass(&mut alone, 20_000, &[1]);
    assert_eq!(alone.rows(1, Space::Head), []);
}

#[test]
fn a_wrong_clock_does_not_win_against_later_writes() {
    let lab = &mut cluster(3);
    set_clocks(lab, RIGHT_MS);
    // The node has no agreed time yet, and its stamp is wrong.
    lab.set_ahead(2, WRONG_MS);
    restart_alone(lab, 2);
    lab.write(2, "other", put("early"));
    (0..2).for_each(|peer| lab.reconnect(2, peer));
    pass(lab, 3_000, &[]);
    lab.write(2, "name", put("earlier"));
    lab.now_ms += 5_000;
    lab.write(0, "name", put("later"));
    pass(lab, 3_000, &[]);
    lab.reads("name", ["later"; 3]);
}

#[test]
fn a_node_that_starts_alone_with_a_clock_that_is_behind_goes_on_from_the_last_confirmed_time() {
    let lab = &mut cluster(3);
    set_clocks(lab, RIGHT_MS);
    let lifetime = Lifetime::Ttl(Ttl::from_ms(60_000).expect("it is valid"));
    let login = |name| Operation::Write(WriteRequest { lifetime, ..WriteRequest::of(put(name)) });
    pass(lab, 70_000, &[]);
    lab.written(0, "old", login("ada"));
    pass(lab, 1_000, &[]);
    cut_off(lab, 2);
    lab.write(0, "name", put("earlier"));
    lab.set_ahead(2, RIGHT_MS - 30 * DAY_MS);
    // The second start finds the same time: an unconfirmed one does not replace it.
    for _ in 0..2 {
        restart_alone(lab, 2);
        pass(lab, 15_000, &[2]);
    }
    lab.written(2, "old", login("ada"));
    lab.written(2, "new", login("bob"));
    lab.write(2, "name", put("later"));
    assert_eq!(send(lab, 2, new_key(lab)), Ok(false));
    (0..2).for_each(|peer| lab.reconnect(2, peer));
    pass(lab, 5_000, &[]);
    lab.reads("old", ["ada"; 3]);
    lab.reads("new", ["bob"; 3]);
    lab.reads("name", ["later"; 3]);
}

#[test]
fn a_stored_time_in_the_future_falls_with_the_clocks() {
    // The node stays in its cluster, or is left as the only one.
    for removed in [0..0, 1..3] {
        let lab = &mut cluster(3);
        set_clocks(lab, WRONG_MS);
        let is_stored = |lab: &Lab| lab.rows(0, Space::Meta).iter().any(|(row, _)| *row == [0x1c]);
        assert!(is_stored(lab));
        for at in removed.clone() {
            remove(lab, at);
            cut_off(lab, at);
        }
        let away: Vec<_> = removed.collect();
        (0..3).for_each(|at| lab.set_ahead(at, RIGHT_MS));
        pass(lab, 3_000, &away);
        assert_eq!(is_stored(lab), away.is_empty());
        restart_alone(lab, 0);
        pass(lab, 1_000, &[0, 1, 2]);
        assert_eq!(send(lab, 0, new_key(lab)), Ok(false));
    }
}

#[test]
fn a_stamp_in_the_future_does_not_put_off_an_erasure() {
    let lab = &mut cluster_with(1, Config { erase_step_ms: Some(5_000), ..config() });
    set_clocks(lab, WRONG_MS);
    lab.write(0, "name", put("secret"));
    lab.set_ahead(0, RIGHT_MS);
    lab.step(0, Input::Tick);
    lab.write(0, "name", Write::Delete);
    pass(lab, 11_000, &[]);
    assert_eq!(lab.replica(0).log_bytes(), Some(0), "{SHARD:?}");
}

#[test]
fn a_removal_under_wrong_clocks_does_not_put_off_the_purge_of_counters() {
    let lab = &mut cluster_with(3, Config { expiry_grace_ms: 3_000, ..config() });
    set_clocks(lab, WRONG_MS);
    cut_off(lab, 2);
    remove(lab, 2);
    set_clocks(lab, RIGHT_MS);
    lab.write(0, "visits", increment(1));
    lab.write(0, "visits", Write::Delete);
    pass(lab, 10_000, &[2]);
    assert_eq!(lab.rows(0, Space::Cell), []);
}
