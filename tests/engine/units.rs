//! Deltas that replicate together, also to a slow or full peer.

use crate::commands::{attempt, counted, say};
use crate::wipes::{all_say, fill};
use meridian_core::base::name::ShardCount;
use meridian_core::base::planted::{Bug, Planted};
use meridian_core::node::{Config, Input, Room};
use meridian_tests::lab::{Lab, config};

#[test]
fn a_key_that_is_stored_anew_is_never_absent_at_a_peer_that_pulls_in_small_parts() {
    assert_eq!(pulled_states(Planted::default()), ["1: a b", "2: a b", "2: b c"]);
    assert!(pulled_states(Planted::bug(Bug::UnitDivided)).contains(&"2: ".into()));
}

/// Returns the states that a peer shows while it pulls a MULTI.
fn pulled_states(planted: Planted) -> Vec<String> {
    let lab = &mut counted(2, Config { pull_bytes_max: 1, planted, ..config() });
    say(lab, 0, "RPUSH l a b");
    lab.exchange_all();
    say(lab, 0, "SET other 2; DEL l; RPUSH l b; RPUSH l c; SET last 1");
    drop(lab.take_messages(1));
    let mut shown = Vec::new();
    while say(lab, 1, "EXISTS last") == "0" {
        assert!(shown.len() < 100, "the peer does not catch up");
        lab.tick_all(100);
        lab.carry(1, 0);
        lab.carry(0, 1);
        shown.push(format!("{}: {}", say(lab, 1, "GET other"), say(lab, 1, "LRANGE l 0 -1")));
    }
    shown.dedup();
    shown
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_full_peer_takes_both_halves_of_a_move_and_of_a_large_trim() {
    let lab = &mut counted(2, Config { shards: ShardCount::new(8).unwrap(), ..config() });
    fill(lab, "RPUSH l #", 0..21_000);
    lab.exchange_all();
    (0..2).for_each(|at| drop(lab.step(at, Input::Room(Room::Removals))));
    for line in ["LTRIM l -4 -1", "LMOVE l taken LEFT RIGHT", "LMOVE l {l}taken LEFT RIGHT", "LPOP l"] {
        say(lab, 0, line);
        lab.exchange_all();
    }
    all_say(
        lab,
        &[("LRANGE l 0 -1", "20999"), ("LRANGE taken 0 -1", "20996"), ("LRANGE {l}taken 0 -1", "20997")],
    );
    // A deletion that only makes way for more data waits with it.
    lab.step(0, Input::Room(Room::Enough));
    say(lab, 0, "DEL l; RPUSH l new");
    lab.exchange_all();
    assert_eq!(say(lab, 1, "LRANGE l 0 -1"), "20999");
}

#[test]
fn a_script_that_has_taken_a_task_may_write_in_the_first_part_of_the_reserve() {
    let lab = &mut counted(2, config());
    say(lab, 0, "RPUSH tasks a b; ZADD delayed 1 c");
    lab.exchange_all();
    let work =
        |pop: &str, key: &str| format!("EVAL redis.call('{pop}','{key}')return(redis.call('INCR','done')) 0");
    lab.step(0, Input::Room(Room::Low));
    lab.step(1, Input::Room(Room::Removals));
    assert_eq!(say(lab, 0, &work("LPOP", "tasks")), "1");
    assert_eq!(say(lab, 0, &work("ZPOPMIN", "delayed")), "2");
    lab.exchange_all();
    for (at, line) in [(0, work("LPOP", "none")), (0, work("DEL", "tasks")), (1, work("LPOP", "tasks"))] {
        let reply = attempt(lab, at, &line).0;
        assert!(format!("{reply:?}").contains("OOM"), "{line}: {reply:?}");
    }
    all_say(lab, &[("GET done", "2"), ("LRANGE tasks 0 -1", "b")]);
}

#[test]
fn a_worker_may_note_its_task_for_a_minute_and_no_producer_may_push() {
    let lab = &mut counted(1, config());
    let is_refused = |lab: &mut Lab, line| format!("{:?}", attempt(lab, 0, line).0).contains("OOM");
    let note = "ZADD taken 1 a; HSET tasks a 1";
    say(lab, 0, "RPUSH queue a b c; BRPOP queue 0");
    lab.step(0, Input::Room(Room::Low));
    assert!(!is_refused(lab, note) && is_refused(lab, "LPUSH queue d"));
    lab.tick_all(60_000);
    say(lab, 0, "BRPOP empty 0; LPOP queue");
    assert!(is_refused(lab, note));
    say(lab, 0, "BRPOP queue 0");
    assert!(!is_refused(lab, note));
    lab.step(0, Input::Room(Room::Removals));
    assert!(is_refused(lab, note));
}
