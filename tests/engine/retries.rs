//! Requests that are sent several times with an `Idempotency-Key`: they take effect once, and their
//! receipts are forgotten when no node accepts the key any more.

use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::node::{Config, Input, Members, Reply};
use meridian_core::replica::write::Write;
use meridian_core::store::storage::Space;
use meridian_core::types::Refusal;
use meridian_tests::lab::{Lab, add, config, field, increment, keyed, node_id, put, remove, reset};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const N1: usize = 0;
const N2: usize = 1;

/// Returns a key that was made at the beginning of the test.
fn request(name: u64) -> IdempotencyKey {
    IdempotencyKey { time_ms: 1_000, name }
}

/// Sends a write with a key, and returns whether it was applied before.
fn send(lab: &mut Lab, at: usize, name: &str, write: Write, key: u64) -> bool {
    match lab.ask(at, name, keyed(write, request(key))) {
        Reply::Written { is_repeated, .. } => is_repeated,
        other => panic!("{name} was to be written: {other:?}"),
    }
}

#[test]
fn a_node_applies_a_request_once() {
    let mut lab = Lab::new(2);
    for (name, write, undo, left) in [
        ("counter", increment(5), reset(), "0"),
        ("set", add(&["jazz"]), remove(&["jazz"]), "{}"),
        ("register", put("ada"), put("eve"), "eve"),
        ("map", field("visits", increment(5)), field("visits", reset()), "{visits: 0}"),
        ("gone", put("ada"), Write::Delete, "none"),
    ] {
        assert!(!send(&mut lab, N1, name, write.clone(), 1), "{name}");
        lab.exchange();
        lab.write(N2, name, undo);
        lab.exchange();
        for at in [N1, N2] {
            assert!(send(&mut lab, at, name, write.clone(), 1), "{name}");
            assert_eq!(lab.read(at, name, None), left, "{name}");
        }
        lab = Lab::new(2);
    }
    // A request that changes nothing leaves a receipt too.
    assert!(!send(&mut lab, N1, "set", remove(&["jazz"]), 1));
    lab.write(N1, "set", add(&["jazz"]));
    assert!(send(&mut lab, N1, "set", remove(&["jazz"]), 1));
    assert_eq!(lab.read(N1, "set", None), "{jazz}");
}

#[test]
fn an_increment_that_two_nodes_took_counts_once() {
    let visits = |by| field("visits", increment(by));
    let no_visits = || field("visits", reset());
    for (name, write, resets, values) in [
        ("both", increment(5), None, ["5", "5"]),
        ("reset by one", increment(5), Some(reset()), ["0", "0"]),
        ("field", visits(5), None, ["{visits: 5}", "{visits: 5}"]),
        ("field reset by one", visits(5), Some(no_visits()), ["{visits: 0}", "{visits: 0}"]),
    ] {
        let mut lab = Lab::new(2);
        for at in [N1, N2] {
            assert!(!send(&mut lab, at, name, write.clone(), 1), "{name}");
        }
        if let Some(reset) = resets {
            lab.write(N2, name, reset);
        }
        lab.exchange();
        assert_eq!([N1, N2].map(|at| lab.read(at, name, None)), values, "{name}");
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_increments_that_were_each_sent_to_two_nodes_under_faults_count_once() {
    let increments: u32 = meridian_harness::sized(20_000, 100_000);
    // Short logs, so that nodes are also repaired.
    let mut lab = Lab::with(3, Config { log_keep_bytes: 0, log_bytes_max: 20_000, ..config() });
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for number in 0..increments.into() {
        let first = rng.random_range(0..3);
        for at in [first, (first + rng.random_range(1..3)) % 3] {
            send(&mut lab, at, "visits", increment(1), number);
        }
        if rng.random_ratio(1, 100) {
            let to = rng.random_range(0..3);
            let mut messages = lab.take_messages(to);
            messages.retain(|_| rng.random());
            lab.deliver(to, messages);
        }
        if rng.random_ratio(10, increments) {
            let at = rng.random_range(0..3);
            lab.stop_and_start(at);
            lab.tick_all(500);
        }
    }
    lab.exchange_all();
    for _ in 0..20 {
        lab.tick_all(500);
        lab.exchange_all();
    }
    assert_eq!([0, 1, 2].map(|at| lab.read(at, "visits", None)), [(); 3].map(|()| increments.to_string()));
    lab.write(N1, "visits", reset());
    lab.exchange_all();
    assert_eq!([0, 1, 2].map(|at| lab.read(at, "visits", None)), ["0", "0", "0"]);
}

/// Returns the number of requests whose receipts a node has.
fn receipts(lab: &Lab, at: usize) -> usize {
    lab.rows(at, Space::Cell).iter().filter(|(row, _)| row[2] == 0).count()
}

#[test]
fn receipts_are_forgotten_when_every_node_refuses_their_keys() {
    const WINDOW_MS: u64 = 48_000;
    let mut lab = Lab::with(2, Config { key_window_ms: WINDOW_MS, ..config() });
    for at in [N1, N2] {
        lab.step(at, Input::Members(Members::everywhere(node_id(at), [node_id(1 - at)])));
    }
    for number in 0..600 {
        send(&mut lab, N1, "visits", increment(1), number);
    }
    let wait = |lab: &mut Lab, ms: u64| {
        for _ in 0..ms / 500 {
            lab.tick_all(500);
            lab.exchange_all();
        }
    };
    wait(&mut lab, WINDOW_MS / 2);
    assert_eq!([N1, N2].map(|at| receipts(&lab, at)), [600, 600]);
    // A node that does not answer may have a request that the others do not know.
    let mut alone = lab.clone();
    for _ in 0..WINDOW_MS / 250 {
        alone.now_ms += 500;
        alone.step(N1, Input::Tick);
        alone.take_messages(N1);
    }
    assert_eq!(receipts(&alone, N1), 600);
    wait(&mut lab, WINDOW_MS);
    assert_eq!([N1, N2].map(|at| receipts(&lab, at)), [0, 0]);
    let refused = lab.refused(N2, "visits", keyed(increment(1), request(7)));
    assert_eq!(refused, Refusal::KeyExpired);
    let later = IdempotencyKey { time_ms: lab.now_ms + WINDOW_MS, name: 1 };
    assert_eq!(lab.refused(N2, "visits", keyed(increment(1), later)), Refusal::KeyAhead);
    assert_eq!(lab.read(N2, "visits", None), "600");
}

#[test]
fn a_key_names_one_request() {
    let mut lab = Lab::new(1);
    send(&mut lab, N1, "visits", increment(1), 1);
    let mut other = keyed(increment(2), request(1));
    if let meridian_core::node::Operation::Write(write) = &mut other {
        write.keyed.as_mut().expect("it has a key").body = 7;
    }
    assert_eq!(lab.refused(N1, "visits", other), Refusal::KeyReused);
}
