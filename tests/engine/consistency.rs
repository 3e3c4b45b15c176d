//! The cases of `docs/reference/merges.md`, run on real nodes. `make docs` writes that page from
//! this file: a section for each heading, and a case for each test.
//!
//! The first sentence of a test's comment is its claim. Its calls become the steps of the case, by
//! the phrases in `tests/tidy/reference/merges.rs`. A comment in a test is a step too, and stands
//! for the statements behind it that have no phrase.
//!
//! Values are compared as text: the text of a register, the number of a counter, the members of a
//! set in braces, `on` or `off` for a flag, the values of a multi-value register separated by bars,
//! the fields of a map in braces, `none` for a missing key, or the refusal.
//!
//! Messages are encoded, and delivered only when the test says so. After every exchange, replicas
//! with equal version vectors must have equal content.
//!
//! This is one file because it is the source of one page.

use meridian_core::base::codec::Encode;
use meridian_core::base::id::{OriginId, RequestId};
use meridian_core::causal::cell::Type;
use meridian_core::message::Message;
use meridian_core::node::{Config, Input, Now, OpenError, Operation, Output, Reply, Request};
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest, Written};
use meridian_core::store::storage::{Space, Storage};
use meridian_core::types::map::FieldWrite;
use meridian_core::types::{Refusal, Value};
use meridian_tests::lab::{
    Lab, Participant, SHARD, add, bucket, clear, config, disable, enable, field, fields, increment, key,
    observe, path, put, remove, reset, write_for, write_of,
};

const N1: usize = 0;
const N2: usize = 1;
const N3: usize = 2;

/// Returns the number of heads of a replica.
fn heads(nodes: &Lab, at: usize) -> usize {
    nodes.content(at).iter().filter(|(space, ..)| *space == Space::Head).count()
}

// -- late and lost messages -----------------------------------------------------------------------

/// Replicas that have exchanged their writes hold the same data. A node stores each write as a
/// delta, a small record of what has changed, and sends it to the other nodes at once. It crosses
/// to each other region only once.
#[test]
fn replicas_that_have_exchanged_their_deltas_hold_the_same() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    nodes.write(N2, "visits", increment(5));
    nodes.reads("name", ["ada", "none"]);
    nodes.reads("visits", ["none", "5"]);
    nodes.exchange();
    nodes.reads("name", ["ada", "ada"]);
    nodes.reads("visits", ["5", "5"]);
    assert_eq!(nodes.vector(N1), nodes.vector(N2));
    assert_eq!(nodes.content(N1), nodes.content(N2));
}

/// A delta waits for the earlier ones of its node. n1 adds `jazz`, then `opera`. The second message
/// arrives first.
#[test]
fn a_delta_waits_for_the_earlier_ones_of_its_node() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    let first = nodes.take_messages(N2);
    nodes.write(N1, "tags", add(&["opera"]));
    nodes.carry(N1, N2);
    nodes.reads("tags", ["{jazz, opera}", "none"]);
    nodes.put_messages(N2, first);
    nodes.carry(N1, N2);
    nodes.reads("tags", ["{jazz, opera}", "{jazz, opera}"]);
}

/// A delta waits for all deltas that its author had applied. n2 answers a question from n1. The
/// answer reaches n3 first, but n3 does not show it before the question.
#[test]
fn a_delta_waits_for_what_its_author_had_seen() {
    let mut nodes = Lab::new(3);
    nodes.write(N1, "question", put("tea?"));
    nodes.carry(N1, N2);
    nodes.write(N2, "answer", put("yes"));
    nodes.carry(N2, N3);
    nodes.reads("question", ["tea?", "tea?", "none"]);
    nodes.reads("answer", ["none", "yes", "none"]);
    nodes.carry(N1, N3);
    nodes.reads("question", ["tea?", "tea?", "tea?"]);
    nodes.reads("answer", ["none", "yes", "yes"]);
}

/// A delta that arrives twice is applied once. A member that was removed in between does not come
/// back.
#[test]
fn a_delta_that_arrives_again_changes_nothing() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    let sent = nodes.take_messages(N2);
    // The network makes a copy of them, for a second delivery.
    nodes.put_messages(N2, sent.clone());
    nodes.write(N1, "tags", remove(&["jazz"]));
    nodes.exchange();
    nodes.put_messages(N2, sent);
    nodes.exchange();
    nodes.reads("tags", ["{}", "{}"]);
}

/// The next delta reveals a lost one, and the node fetches it from any node that has it.
#[test]
fn a_lost_delta_is_asked_for_when_a_later_one_arrives() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(5));
    nodes.take_messages(N2);
    nodes.exchange();
    nodes.reads("visits", ["5", "none"]);
    nodes.write(N1, "visits", increment(1));
    nodes.exchange();
    nodes.reads("visits", ["6", "6"]);
}

/// A lost delta is also noticed if no other follows. Every node counts the deltas that it has
/// applied from each other node, and asks the others for these counts twice a second. Here n2 asks
/// when n1 connects again.
#[test]
fn a_lost_last_delta_is_asked_for_when_the_peer_comes_up_again() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(5));
    nodes.take_messages(N2);
    nodes.exchange();
    nodes.reads("visits", ["5", "none"]);
    nodes.reconnect(N1, N2);
    nodes.exchange();
    nodes.reads("visits", ["5", "5"]);
}

// -- crashes and damage ---------------------------------------------------------------------------

/// Requests that are processed together see each other's writes. Their responses leave together,
/// after one sync to disk.
#[test]
fn requests_of_one_turn_see_each_other_and_their_answers_leave_together() {
    let mut nodes = Lab::new(1);
    // n1 processes `increment 5` and a read together, and the read returns 5.
    let Participant { node, disk, .. } = &mut nodes.members[N1];
    let read = Operation::Read(ReadRequest::default());
    for (id, operation) in [(1, write_of(increment(5), None, None)), (2, read)] {
        let request = Request { bucket: bucket(), key: key("visits"), operation };
        let input = Input::Request { id: RequestId(id), request };
        node.step(Now::default(), disk, input).expect("the disk works");
    }
    let turn = node.end_turn();
    let [Output::Reply { .. }, Output::Reply { id, reply: Reply::Read(found) }, ..] = &turn.outputs[..]
    else {
        panic!("two requests, two replies: {:?}", turn.outputs);
    };
    assert_eq!((*id, &found.value), (RequestId(2), &Some(Value::Counter(5))));
    assert!(!turn.batch.is_empty() && disk.rows(Space::Log).count() == 0, "nothing is written yet");
}

/// A crash before the sync loses the write, but no client was told that it succeeded.
#[test]
fn a_crash_before_the_sync_takes_the_write_and_its_answer_together() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    // n1 takes `PUT eve`, and crashes before the sync.
    let request = Request { bucket: bucket(), key: key("name"), operation: write_of(put("eve"), None, None) };
    let member = &mut nodes.members[N1];
    let now = Now::default();
    let input = Input::Request { id: RequestId(1), request };
    member.node.step(now, &member.disk, input).expect("the disk works");
    let never_delivered = member.node.end_turn();
    member.disk.write(&never_delivered.batch).expect("the disk works");
    member.disk.crash(0);
    nodes.restart(N1, OriginId(0x201)).expect("a crash keeps whole batches");
    nodes.exchange();
    nodes.reads("name", ["ada", "ada"]);
}

/// An acknowledged write survives a crash and still reaches the other nodes.
#[test]
fn an_answered_write_outlives_a_crash_and_reaches_the_peers() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    nodes.take_messages(N2);
    // n1 crashes.
    nodes.members[N1].disk.crash(0);
    nodes.restart(N1, OriginId(0x201)).expect("the write is durable");
    nodes.reads("name", ["ada", "none"]);
    nodes.exchange();
    nodes.reads("name", ["ada", "ada"]);
}

/// A node takes a new identifier, its origin, at every start. It numbers its writes under that
/// origin, so a node that lost the end of its log in a crash never uses a number twice.
#[test]
fn a_run_under_an_origin_that_the_disk_knows_is_refused() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    // n1 refuses to start again with the same origin.
    let again = nodes.replica(N1).author();
    assert_eq!(nodes.restart(N1, again).err(), Some(OpenError::OriginUsed(again)));
}

/// A damaged row is never returned, sent or taken for a deleted one. The node takes the row's shard
/// out of service, and answers 503 `quarantined` for its keys. It then rebuilds the shard from
/// another node. Other shards are not affected.
#[test]
fn a_damaged_row_is_neither_served_nor_sent_nor_taken_for_absence() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    nodes.exchange();
    // The row is damaged on the disk of n1.
    let row = nodes.members[N1].disk.rows(Space::Head).next().expect("a head").0.to_vec();
    nodes.members[N1].disk.damage(Space::Head, &row, |value| value[3] ^= 1);
    nodes.write(N2, "name", put("eve"));
    nodes.exchange();
    nodes.reads("name", ["this replica is out of service: it has a damaged row or is being repaired", "eve"]);
    assert_eq!(nodes.refused(N1, "other", write_of(put("x"), None, None)), Refusal::Quarantined);
    nodes.reconnect(N1, N2);
    nodes.carry(N2, N1);
    let said = nodes.take_messages(N2);
    // n1 reports an empty replica, and rebuilds the shard from n2.
    let has_deltas = |bytes: &[u8]| match Message::from_bytes(bytes).expect("nodes send valid messages") {
        Message::Poll { .. } => false,
        Message::Report(report) => report.replicas.iter().any(|replica| !replica.vector.is_empty()),
        _ => true,
    };
    assert!(!said.iter().any(|(_, bytes)| has_deltas(bytes)), "the node reports an empty replica");
    nodes.step(N1, Input::Rebuild { shard: SHARD, origin: OriginId(0x201) });
    nodes.tick_all(1_000);
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
}

// -- the register ---------------------------------------------------------------------------------

/// The later of two concurrent PUTs is read. The other one is kept, because a later DELETE may
/// remove only the winner, and all nodes must then read the same value.
#[test]
fn of_two_concurrent_puts_the_higher_stamp_is_read() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    nodes.write(N2, "name", put("eve"));
    nodes.reads("name", ["ada", "eve"]);
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
}

/// Equal timestamps are decided by the nodes' random identifiers. The winner is arbitrary, but the
/// same on every node.
#[test]
fn of_two_equal_stamps_the_greater_origin_is_read() {
    let mut nodes = Lab::new(2);
    // The clocks stand still.
    nodes.step_ms = 0;
    nodes.write(N2, "name", put("eve"));
    nodes.write(N1, "name", put("ada"));
    assert_eq!(nodes.clock(N1), nodes.clock(N2));
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
}

/// A PUT replaces a value that its node has received, whatever the clocks say. The clock of n1 is
/// ten minutes ahead.
#[test]
fn a_put_that_saw_another_replaces_it_whatever_the_clocks_say() {
    let mut nodes = Lab::new(2);
    nodes.set_ahead(N1, 600_000);
    nodes.write(N1, "name", put("ada"));
    nodes.exchange();
    nodes.write(N2, "name", put("eve"));
    nodes.reads("name", ["ada", "eve"]);
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
}

/// A PUT wins over a concurrent DELETE. The DELETE removes what its node had received, and that was
/// `ada`.
#[test]
fn a_put_outlives_a_concurrent_delete() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    nodes.exchange();
    nodes.write(N1, "name", put("eve"));
    nodes.write(N2, "name", Write::Delete);
    nodes.reads("name", ["eve", "none"]);
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
}

/// A DELETE removes every value that its node has received, also those that are not shown.
#[test]
fn a_delete_takes_away_every_put_that_its_replica_saw() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    nodes.write(N2, "name", put("eve"));
    nodes.exchange();
    nodes.write(N1, "name", Write::Delete);
    nodes.reads("name", ["none", "eve"]);
    nodes.exchange();
    nodes.reads("name", ["none", "none"]);
}

/// An older value appears after a DELETE that had not received it. Without the DELETE, `eve` would
/// have won. But the DELETE removed only `eve`.
#[test]
fn a_losing_put_shows_after_a_delete_that_had_not_seen_it() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    nodes.write(N2, "name", put("eve"));
    nodes.write(N2, "name", Write::Delete);
    nodes.reads("name", ["ada", "none"]);
    nodes.exchange();
    nodes.reads("name", ["ada", "ada"]);
}

/// An older value can come back. n1 has received both values and reads `eve`. n2 has never received
/// `ada`, and deletes `eve`. Both then read `ada`, the only value left.
#[test]
fn a_loser_shows_again_when_the_winner_alone_is_killed() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    nodes.write(N2, "name", put("eve"));
    nodes.carry(N2, N1);
    nodes.reads("name", ["eve", "eve"]);
    let lost_on_the_way = nodes.take_messages(N2);
    nodes.write(N2, "name", Write::Delete);
    nodes.reads("name", ["eve", "none"]);
    nodes.put_messages(N2, lost_on_the_way);
    nodes.exchange();
    nodes.reads("name", ["ada", "ada"]);
}

/// A DELETE with a context removes only what its client has read. The client read `ada`. Its DELETE
/// arrives at a node that has `eve` by now.
#[test]
fn a_delete_with_a_context_leaves_what_its_client_had_not_seen() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    let seen = nodes.context(N1, "name");
    nodes.write(N1, "name", put("eve"));
    nodes.exchange();
    nodes.write_seen(N2, "name", Write::Delete, &seen);
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
}

/// A PUT with a context is read, and keeps what its client has not read. A register shows one
/// value, so the kept value stays hidden. The next PUT or DELETE without a context removes both. If
/// a context is so old that 64 values would be kept, the PUT is refused with `context_too_old`.
#[test]
fn a_put_with_a_context_is_read_and_keeps_what_its_client_had_not_seen() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    let seen = nodes.context(N1, "name");
    nodes.write(N1, "name", put("eve"));
    nodes.exchange();
    nodes.write_seen(N2, "name", put("joy"), &seen);
    nodes.reads("name", ["eve", "joy"]);
    nodes.exchange();
    nodes.reads("name", ["joy", "joy"]);
    assert_eq!(nodes.siblings(N1), ["eve", "joy"]);
    nodes.write(N1, "name", Write::Delete);
    nodes.exchange();
    nodes.reads("name", ["none", "none"]);
}

// -- the multi-value register ---------------------------------------------------------------------

/// Concurrent PUTs both stay.
#[test]
fn concurrent_puts_of_a_multi_are_siblings() {
    let mut nodes = Lab::new(2);
    nodes.write_as(N1, "name", Type::Multi, put("ada"));
    nodes.write_as(N2, "name", Type::Multi, put("eve"));
    nodes.reads("name", ["ada", "eve"]);
    nodes.exchange();
    nodes.reads("name", ["ada | eve", "ada | eve"]);
}

/// A PUT replaces what its client has read, and keeps the rest. A client that has read all values
/// replaces all of them.
#[test]
fn a_put_of_a_multi_replaces_what_its_client_had_seen_and_keeps_the_rest() {
    let mut nodes = Lab::new(2);
    nodes.write_as(N1, "name", Type::Multi, put("ada"));
    nodes.write_as(N2, "name", Type::Multi, put("eve"));
    let seen = nodes.context(N1, "name");
    nodes.exchange();
    nodes.write_seen(N2, "name", put("joy"), &seen);
    nodes.reads("name", ["ada | eve", "eve | joy"]);
    nodes.exchange();
    nodes.reads("name", ["eve | joy", "eve | joy"]);
    let seen = nodes.context(N1, "name");
    nodes.write_seen(N1, "name", put("kim"), &seen);
    nodes.exchange();
    nodes.reads("name", ["kim", "kim"]);
}

/// A PUT without a context is refused if there are values, unless it has `?overwrite=true`. The
/// refusal is `context_required`. An overwriting PUT replaces all values that its node has
/// received, and a concurrent PUT stays.
#[test]
fn a_put_of_a_multi_without_a_context_is_refused_unless_it_overwrites() {
    let mut nodes = Lab::new(2);
    nodes.write_as(N1, "name", Type::Multi, put("ada"));
    nodes.exchange();
    assert_eq!(nodes.refused(N1, "name", write_of(put("joy"), None, None)), Refusal::ContextRequired);
    let seen = nodes.context(N2, "name");
    nodes.write_seen(N2, "name", put("eve"), &seen);
    // n1 writes `PUT joy` with `?overwrite=true`.
    let overwrite = WriteRequest { overwrites: true, ..WriteRequest::of(put("joy")) };
    nodes.written(N1, "name", Operation::Write(overwrite.clone()));
    nodes.reads("name", ["joy", "eve"]);
    nodes.exchange();
    nodes.reads("name", ["joy | eve", "joy | eve"]);
    // n2 writes `PUT joy` with `?overwrite=true`.
    nodes.written(N2, "name", Operation::Write(overwrite));
    nodes.exchange();
    nodes.reads("name", ["joy", "joy"]);
}

/// A client can write again and again without reading. Each PUT returns a context, which the client
/// sends with its next PUT. This replaces the client's own earlier value, and keeps the values of
/// others. Here a client has read `ada`, and another client replaces `ada` by `eve`.
#[test]
fn a_put_of_a_multi_with_the_context_of_its_own_answer_neither_piles_up_nor_overwrites_unseen() {
    let mut nodes = Lab::new(2);
    nodes.write_as(N1, "name", Type::Multi, put("ada"));
    let own = nodes.context(N1, "name");
    nodes.write_seen(N1, "name", put("eve"), &own);
    let own = nodes.answered(N1, "name", put("joy"), Some(&own));
    nodes.reads("name", ["eve | joy", "none"]);
    let own = nodes.answered(N1, "name", put("kim"), Some(&own));
    nodes.reads("name", ["eve | kim", "none"]);
    nodes.exchange();
    nodes.write_seen(N2, "name", put("lea"), &own);
    nodes.exchange();
    nodes.reads("name", ["eve | lea", "eve | lea"]);
}

/// A PUT wins over a concurrent DELETE.
#[test]
fn a_put_of_a_multi_outlives_a_concurrent_delete() {
    let mut nodes = Lab::new(2);
    nodes.write_as(N1, "name", Type::Multi, put("ada"));
    nodes.exchange();
    nodes.write(N1, "name", Write::Delete);
    let seen = nodes.context(N2, "name");
    nodes.write_seen(N2, "name", put("eve"), &seen);
    nodes.reads("name", ["none", "eve"]);
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
}

/// A DELETE removes all values that its node has received. With a context, it removes those that
/// its client has read.
#[test]
fn a_delete_of_a_multi_takes_every_value_or_those_that_its_client_had_seen() {
    let mut nodes = Lab::new(2);
    nodes.write_as(N1, "name", Type::Multi, put("ada"));
    nodes.write_as(N2, "name", Type::Multi, put("eve"));
    let seen = nodes.context(N1, "name");
    nodes.exchange();
    nodes.write_seen(N2, "name", Write::Delete, &seen);
    nodes.reads("name", ["ada | eve", "eve"]);
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
    nodes.write(N1, "name", Write::Delete);
    nodes.exchange();
    nodes.reads("name", ["none", "none"]);
}

// -- clocks ---------------------------------------------------------------------------------------

/// A node whose clock is ahead wins concurrent PUTs. A timestamp comes from a hybrid logical clock
/// (Kulkarni et al., Logical Physical Clocks, 2014): the node's time in milliseconds, and a counter
/// for writes within one millisecond. Clients never send timestamps. Here `eve` is written after
/// `ada`.
#[test]
fn of_concurrent_puts_the_clock_that_is_ahead_wins() {
    let mut nodes = Lab::new(2);
    nodes.set_ahead(N1, 1_000);
    nodes.write(N1, "name", put("ada"));
    nodes.write(N2, "name", put("eve"));
    nodes.reads("name", ["ada", "eve"]);
    nodes.exchange();
    nodes.reads("name", ["ada", "ada"]);
}

/// A wrong clock pushes the clocks of other nodes ahead by at most 2 s. A node whose clock is over
/// a minute from that of most data nodes uses their time instead, but two nodes have no majority.
#[test]
fn a_remote_stamp_raises_a_clock_to_two_seconds_ahead_at_most() {
    let mut nodes = Lab::new(2);
    nodes.set_ahead(N1, 86_400_000);
    nodes.write(N1, "name", put("ada"));
    nodes.exchange();
    assert!(nodes.clock(N1).ms() >= 86_400_000);
    // The clock of n2 is now 2 s ahead.
    let ahead_ms = nodes.clock(N2).ms() - nodes.now_ms;
    assert!((1_900..=2_000).contains(&ahead_ms), "{ahead_ms}");
}

/// A wrong timestamp affects only its own key. The clock of n1 was a day ahead for one PUT. A node
/// that has received this PUT can replace it at once. A node that has not received it loses against
/// it. Other keys are not affected.
#[test]
fn a_poisoned_stamp_stays_in_its_key() {
    let mut nodes = Lab::new(2);
    nodes.set_ahead(N1, 86_400_000);
    nodes.write(N1, "name", put("ada"));
    nodes.exchange();
    nodes.set_ahead(N1, 0);
    nodes.write(N2, "name", put("eve"));
    nodes.write(N2, "other", put("joy"));
    assert!(nodes.clock(N2).ms() <= nodes.now_ms + 2_000, "the write did not raise the clock");
    nodes.exchange();
    nodes.reads("name", ["eve", "eve"]);
    nodes.reads("other", ["joy", "joy"]);
}

// -- the counter ----------------------------------------------------------------------------------

/// Concurrent increments add up.
#[test]
fn concurrent_increments_add_up() {
    let mut nodes = Lab::new(2);
    assert_eq!(nodes.write(N1, "visits", increment(5)), Written::Counter(5));
    assert_eq!(nodes.write(N2, "visits", increment(-2)), Written::Counter(-2));
    nodes.reads("visits", ["5", "-2"]);
    nodes.exchange();
    nodes.reads("visits", ["3", "3"]);
}

/// An increment survives a concurrent reset. The reset had not received the 3.
#[test]
fn an_increment_outlives_a_concurrent_reset() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(10));
    nodes.exchange();
    nodes.write(N1, "visits", reset());
    nodes.write(N2, "visits", increment(3));
    nodes.reads("visits", ["0", "13"]);
    nodes.exchange();
    nodes.reads("visits", ["3", "3"]);
}

/// A reset is also exact if the increments before and after it come from the same node. It removes
/// the 10 and not the 3.
#[test]
fn an_increment_outlives_a_concurrent_reset_that_saw_its_nodes_earlier_ones() {
    let mut nodes = Lab::new(2);
    nodes.write(N2, "visits", increment(10));
    nodes.exchange();
    nodes.write(N1, "visits", reset());
    nodes.write(N2, "visits", increment(3));
    nodes.reads("visits", ["0", "13"]);
    nodes.exchange();
    nodes.reads("visits", ["3", "3"]);
}

/// Two concurrent resets subtract only once.
#[test]
fn two_concurrent_resets_take_away_once() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(10));
    nodes.exchange();
    nodes.write(N1, "visits", reset());
    nodes.write(N2, "visits", reset());
    nodes.write(N2, "visits", increment(1));
    nodes.reads("visits", ["0", "1"]);
    nodes.exchange();
    nodes.reads("visits", ["1", "1"]);
}

/// A reset with a context removes only what its client has read.
#[test]
fn a_reset_with_a_context_leaves_what_its_client_had_not_seen() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(10));
    let seen = nodes.context(N1, "visits");
    nodes.write(N1, "visits", increment(3));
    nodes.exchange();
    nodes.write_seen(N2, "visits", reset(), &seen);
    nodes.reads("visits", ["13", "3"]);
    nodes.exchange();
    nodes.reads("visits", ["3", "3"]);
}

/// A deleted counter exists again after a concurrent increment.
#[test]
fn a_counter_whose_delete_raced_with_an_increment_exists() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(10));
    nodes.exchange();
    nodes.write(N1, "visits", Write::Delete);
    nodes.write(N2, "visits", increment(3));
    nodes.reads("visits", ["none", "13"]);
    nodes.exchange();
    nodes.reads("visits", ["3", "3"]);
    assert_eq!(heads(&nodes, N1), 0, "the counter has no head");
    nodes.write(N1, "visits", increment(1));
    assert_eq!(heads(&nodes, N1), 1, "the next write has created the head");
    nodes.exchange();
    nodes.reads("visits", ["4", "4"]);
}

/// Concurrent increments may exceed 64 bits, but no single request can. A request that would leave
/// the range, or move further out of it, is refused with `not_an_integer`.
#[test]
fn concurrent_increments_may_leave_64_bits_and_no_request_can() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(i64::MAX));
    nodes.write(N2, "visits", increment(1));
    nodes.exchange();
    nodes.reads("visits", ["9223372036854775808", "9223372036854775808"]);
    assert_eq!(nodes.refused(N1, "visits", write_of(increment(1), None, None)), Refusal::CounterOverflow);
    nodes.write(N1, "visits", increment(-1));
    nodes.exchange();
    nodes.reads("visits", ["9223372036854775807", "9223372036854775807"]);
}

/// A reset counter reads 0 until it is deleted.
#[test]
fn a_reset_counter_reads_zero_until_it_is_deleted() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(10));
    nodes.write(N1, "visits", reset());
    nodes.reads("visits", ["0", "none"]);
    nodes.exchange();
    nodes.reads("visits", ["0", "0"]);
    nodes.write(N2, "visits", Write::Delete);
    nodes.reads("visits", ["0", "none"]);
    nodes.exchange();
    nodes.reads("visits", ["none", "none"]);
}

// -- the set --------------------------------------------------------------------------------------

/// Concurrent adds are all in the set.
#[test]
fn concurrent_adds_are_all_in() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.write(N2, "tags", add(&["opera", "jazz"]));
    nodes.reads("tags", ["{jazz}", "{jazz, opera}"]);
    nodes.exchange();
    nodes.reads("tags", ["{jazz, opera}", "{jazz, opera}"]);
}

/// An add wins over a concurrent remove, even if the member was already in the set.
#[test]
fn an_add_again_beats_a_concurrent_remove() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.exchange();
    nodes.write(N1, "tags", remove(&["jazz"]));
    nodes.write(N2, "tags", add(&["jazz"]));
    nodes.reads("tags", ["{}", "{jazz}"]);
    nodes.exchange();
    nodes.reads("tags", ["{jazz}", "{jazz}"]);
}

/// A remove deletes only the adds that its node has received. Both nodes add `jazz`. n2 removes its
/// own add, and has not received the one of n1.
#[test]
fn a_remove_takes_out_what_its_replica_saw() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.write(N2, "tags", add(&["jazz"]));
    nodes.write(N2, "tags", remove(&["jazz"]));
    nodes.reads("tags", ["{jazz}", "{}"]);
    nodes.exchange();
    nodes.reads("tags", ["{jazz}", "{jazz}"]);
    nodes.write(N2, "tags", remove(&["jazz"]));
    nodes.exchange();
    nodes.reads("tags", ["{}", "{}"]);
}

/// An add wins over a concurrent clear.
#[test]
fn an_add_outlives_a_concurrent_clear() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.exchange();
    nodes.write(N1, "tags", clear());
    nodes.write(N2, "tags", add(&["opera"]));
    nodes.reads("tags", ["{}", "{jazz, opera}"]);
    nodes.exchange();
    nodes.reads("tags", ["{opera}", "{opera}"]);
}

/// A clear with a context removes only what its client has read.
#[test]
fn a_clear_with_a_context_leaves_what_its_client_had_not_seen() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    let seen = nodes.context(N1, "tags");
    nodes.write(N1, "tags", add(&["opera"]));
    nodes.exchange();
    nodes.write_seen(N2, "tags", clear(), &seen);
    nodes.reads("tags", ["{jazz, opera}", "{opera}"]);
    nodes.exchange();
    nodes.reads("tags", ["{opera}", "{opera}"]);
}

/// A context makes no difference to an add, because an add removes nothing.
#[test]
fn an_add_takes_nothing_away_whatever_its_context() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    let seen = nodes.context(N1, "tags");
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.exchange();
    nodes.write_seen(N2, "tags", add(&["jazz"]), &seen);
    nodes.exchange();
    nodes.reads("tags", ["{jazz}", "{jazz}"]);
    nodes.write(N1, "tags", remove(&["jazz"]));
    nodes.exchange();
    nodes.reads("tags", ["{}", "{}"]);
}

/// A deleted set exists again after a concurrent add. It then stays, even when it is emptied, until
/// it is deleted again.
#[test]
fn a_set_whose_delete_raced_with_an_add_exists() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.exchange();
    nodes.write(N1, "tags", Write::Delete);
    nodes.write(N2, "tags", add(&["opera"]));
    nodes.reads("tags", ["none", "{jazz, opera}"]);
    nodes.exchange();
    nodes.reads("tags", ["{opera}", "{opera}"]);
    assert_eq!(heads(&nodes, N1), 0, "the set has no head");
    nodes.write(N1, "tags", remove(&["opera"]));
    assert_eq!(heads(&nodes, N1), 1, "the next write has created the head");
    nodes.exchange();
    nodes.reads("tags", ["{}", "{}"]);
}

/// An emptied set exists until it is deleted. Then nothing of it is left on the disk, except in the
/// log for a while.
#[test]
fn an_emptied_set_stays_until_it_is_deleted_and_then_leaves_nothing() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.write(N1, "tags", remove(&["jazz"]));
    nodes.exchange();
    nodes.reads("tags", ["{}", "{}"]);
    nodes.write(N2, "tags", Write::Delete);
    nodes.exchange();
    nodes.reads("tags", ["none", "none"]);
    assert!(nodes.content(N1).is_empty() && nodes.content(N2).is_empty());
}

// -- the flag -------------------------------------------------------------------------------------

/// An enable wins over a concurrent disable.
#[test]
fn an_enable_wins_over_a_concurrent_disable() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "dark", enable());
    nodes.write(N1, "dark", disable());
    nodes.write(N2, "dark", enable());
    nodes.reads("dark", ["off", "on"]);
    nodes.exchange();
    nodes.reads("dark", ["on", "on"]);
}

/// An enable also wins over a concurrent disable if the flag was already on.
#[test]
fn enabling_again_wins_over_a_concurrent_disable() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "dark", enable());
    nodes.exchange();
    nodes.write(N1, "dark", disable());
    nodes.write(N2, "dark", enable());
    nodes.reads("dark", ["off", "on"]);
    nodes.exchange();
    nodes.reads("dark", ["on", "on"]);
}

/// A disable removes every enable that its node has received.
#[test]
fn a_disable_takes_away_every_enable_that_its_replica_saw() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "dark", enable());
    nodes.write(N2, "dark", enable());
    nodes.exchange();
    nodes.write(N1, "dark", disable());
    nodes.reads("dark", ["off", "on"]);
    nodes.exchange();
    nodes.reads("dark", ["off", "off"]);
}

/// A disable with a context removes only what its client has read. The flag may still be on
/// afterwards, and the answer says so.
#[test]
fn a_disable_with_a_context_leaves_what_its_client_had_not_seen() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "dark", enable());
    let seen = nodes.context(N1, "dark");
    nodes.write(N2, "dark", enable());
    nodes.exchange();
    assert_eq!(nodes.write_seen(N2, "dark", disable(), &seen), Written::Flag(true));
    nodes.exchange();
    nodes.reads("dark", ["on", "on"]);
    let seen = nodes.context(N1, "dark");
    nodes.write_seen(N1, "dark", disable(), &seen);
    nodes.exchange();
    nodes.reads("dark", ["off", "off"]);
}

/// An enable wins over a concurrent DELETE.
#[test]
fn an_enable_outlives_a_concurrent_delete() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "dark", enable());
    nodes.exchange();
    nodes.write(N1, "dark", Write::Delete);
    nodes.write(N2, "dark", enable());
    nodes.reads("dark", ["none", "on"]);
    nodes.exchange();
    nodes.reads("dark", ["on", "on"]);
}

/// A DELETE wins over a concurrent disable, also of a flag in a map.
#[test]
fn a_delete_wins_over_a_concurrent_disable() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "dark", enable());
    nodes.write(N1, "user", field("beta", enable()));
    nodes.exchange();
    nodes.write(N1, "dark", Write::Delete);
    nodes.write(N1, "user", Write::Delete);
    nodes.write(N2, "dark", disable());
    nodes.write(N2, "user", field("beta", disable()));
    nodes.reads("dark", ["none", "off"]);
    nodes.reads("user", ["none", "{beta: off}"]);
    nodes.exchange();
    nodes.reads("dark", ["none", "none"]);
    nodes.reads("user", ["none", "none"]);
}

// -- the maximum and the minimum ------------------------------------------------------------------

/// The highest or lowest number wins.
#[test]
fn the_highest_or_the_lowest_of_all_observations_is_read() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "high", observe(5));
    nodes.write(N2, "high", observe(9));
    nodes.write_as(N1, "low", Type::Min, observe(5));
    nodes.write_as(N2, "low", Type::Min, observe(9));
    nodes.reads("high", ["5", "9"]);
    nodes.reads("low", ["5", "9"]);
    nodes.exchange();
    nodes.reads("high", ["9", "9"]);
    nodes.reads("low", ["5", "5"]);
}

/// A higher number survives a concurrent DELETE.
#[test]
fn a_higher_observation_outlives_a_concurrent_delete() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "high", observe(5));
    nodes.exchange();
    nodes.write(N1, "high", Write::Delete);
    nodes.write(N2, "high", observe(9));
    nodes.reads("high", ["none", "9"]);
    nodes.exchange();
    nodes.reads("high", ["9", "9"]);
}

/// A number that is not higher does not survive a concurrent DELETE. Observing it writes nothing.
#[test]
fn an_observation_that_exceeds_nothing_is_no_write() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "high", observe(9));
    nodes.exchange();
    // The observations of n2 that follow write nothing.
    let before = nodes.vector(N2);
    nodes.write(N1, "high", Write::Delete);
    assert_eq!(nodes.write(N2, "high", observe(5)), Written::Extremum(Type::Max, 9));
    assert_eq!(nodes.write(N2, "high", observe(9)), Written::Extremum(Type::Max, 9));
    assert_eq!(nodes.vector(N2), before);
    nodes.reads("high", ["none", "9"]);
    nodes.exchange();
    nodes.reads("high", ["none", "none"]);
}

/// A lower number appears after a DELETE that had not received it. n1 has received both numbers and
/// reads `9`. The DELETE at n2 removes only the 9.
#[test]
fn a_lower_observation_shows_after_a_delete_that_had_not_seen_it() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "high", observe(5));
    nodes.write(N2, "high", observe(9));
    nodes.carry(N2, N1);
    let lost_on_the_way = nodes.take_messages(N2);
    nodes.write(N2, "high", Write::Delete);
    nodes.reads("high", ["9", "none"]);
    nodes.put_messages(N2, lost_on_the_way);
    nodes.exchange();
    nodes.reads("high", ["5", "5"]);
    nodes.write(N2, "high", Write::Delete);
    nodes.exchange();
    nodes.reads("high", ["none", "none"]);
}

// -- the map --------------------------------------------------------------------------------------

/// Fields merge independently.
#[test]
fn fields_of_a_map_merge_by_themselves() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "user", field("name", put("ada")));
    nodes.write(N2, "user", fields(vec![("visits", increment(5)), ("home/city", put("rome"))]));
    nodes.reads("user", ["{name: ada}", "{home: {city: rome}, visits: 5}"]);
    nodes.exchange();
    nodes.reads("user", ["{home: {city: rome}, name: ada, visits: 5}"; 2]);
}

/// Concurrent writes to one field merge by its type. The PUT of n2 is the later one.
#[test]
fn one_field_of_a_map_merges_as_its_type_does() {
    let mut nodes = Lab::new(2);
    // n1 and then n2 write the fields dark (enable, disable), high (5, 9), name (ada, eve)
    // and tags (jazz, opera).
    let n1 = [("dark", enable()), ("high", observe(5)), ("name", put("ada")), ("tags", add(&["jazz"]))];
    let n2 = [("dark", disable()), ("high", observe(9)), ("name", put("eve")), ("tags", add(&["opera"]))];
    nodes.write(N1, "user", fields(n1.to_vec()));
    nodes.write(N2, "user", fields(n2.to_vec()));
    nodes.write(N1, "user", field("visits", increment(5)));
    nodes.write(N2, "user", field("visits", increment(-2)));
    nodes.exchange();
    nodes.reads("user", ["{dark: on, high: 9, name: eve, tags: {jazz, opera}, visits: 3}"; 2]);
}

/// Removing a field removes everything below it that its node has received. A concurrent write
/// below it survives, without its neighbours.
#[test]
fn a_write_in_a_removed_field_stays_alone() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "user", fields(vec![("home/city", put("rome")), ("home/street", put("corso"))]));
    nodes.exchange();
    nodes.write(N1, "user", field("home", Write::Delete));
    nodes.write(N2, "user", field("home/city", put("oslo")));
    nodes.reads("user", ["{}", "{home: {city: oslo, street: corso}}"]);
    nodes.exchange();
    nodes.reads("user", ["{home: {city: oslo}}", "{home: {city: oslo}}"]);
}

/// A concurrent increment below a removed field is exact, even if the same node has made the
/// earlier ones.
#[test]
fn an_increment_in_a_removed_field_is_exact() {
    let mut nodes = Lab::new(2);
    nodes.write(N2, "user", field("stats/visits", increment(10)));
    nodes.exchange();
    nodes.write(N1, "user", field("stats", Write::Delete));
    nodes.write(N2, "user", field("stats/visits", increment(3)));
    nodes.reads("user", ["{}", "{stats: {visits: 13}}"]);
    nodes.exchange();
    nodes.reads("user", ["{stats: {visits: 3}}", "{stats: {visits: 3}}"]);
}

/// A removal with a context removes only what its client has read.
#[test]
fn a_removal_with_a_context_leaves_what_its_client_had_not_seen() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "user", field("home/city", put("rome")));
    let seen = nodes.context(N1, "user");
    nodes.write(N1, "user", field("home/street", put("corso")));
    nodes.exchange();
    nodes.write_seen(N2, "user", field("home", Write::Delete), &seen);
    nodes.reads("user", ["{home: {city: rome, street: corso}}", "{home: {street: corso}}"]);
    nodes.exchange();
    nodes.reads("user", ["{home: {street: corso}}", "{home: {street: corso}}"]);
}

/// A context is less exact for a counter in a map. If a node has incremented the counter since the
/// client read it, the removal keeps all increments of that node. Here n1 has made both 10s.
#[test]
fn with_a_context_a_fields_counter_that_its_node_incremented_since_stays_whole() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "user", fields(vec![("likes", increment(10)), ("visits", increment(10))]));
    nodes.exchange();
    let seen = nodes.context(N1, "user");
    nodes.write(N1, "user", field("visits", increment(3)));
    nodes.write(N2, "user", field("likes", increment(3)));
    nodes.exchange();
    // n2 removes likes and visits with the client's context.
    let removal = fields(vec![("likes", Write::Delete), ("visits", Write::Delete)]);
    nodes.write_seen(N2, "user", removal, &seen);
    nodes.reads("user", ["{likes: 13, visits: 13}", "{likes: 3, visits: 13}"]);
    nodes.exchange();
    nodes.reads("user", ["{likes: 3, visits: 13}", "{likes: 3, visits: 13}"]);
}

/// One request can remove a field and write it again. The concurrent writes of n2 survive.
#[test]
fn a_subtree_can_be_removed_and_written_again_in_one_request() {
    let mut nodes = Lab::new(2);
    // n1 writes user as {home: {city: rome, street: corso}, visits: 10}.
    let before = vec![("home/city", put("rome")), ("home/street", put("corso")), ("visits", increment(10))];
    nodes.write(N1, "user", fields(before));
    nodes.exchange();
    // n1 removes home and visits, puts oslo at home/city and increments visits, in one request.
    let anew = vec![
        ("home", Write::Delete),
        ("visits", Write::Delete),
        ("home/city", put("oslo")),
        ("visits", increment(1)),
    ];
    nodes.write(N1, "user", fields(anew));
    nodes.write(N2, "user", fields(vec![("home/street", put("kirkeveien")), ("visits", increment(3))]));
    nodes.reads(
        "user",
        ["{home: {city: oslo}, visits: 1}", "{home: {city: rome, street: kirkeveien}, visits: 13}"],
    );
    nodes.exchange();
    nodes.reads("user", ["{home: {city: oslo, street: kirkeveien}, visits: 4}"; 2]);
}

/// An emptied map or field exists until it is deleted.
#[test]
fn an_emptied_map_stays_until_it_is_deleted() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "user", field("home/city", put("rome")));
    nodes.write(N1, "user", field("home/city", Write::Delete));
    nodes.exchange();
    nodes.reads("user", ["{home: {}}", "{home: {}}"]);
    nodes.write(N2, "user", field("home", Write::Delete));
    nodes.exchange();
    nodes.reads("user", ["{}", "{}"]);
    nodes.write(N2, "user", Write::Delete);
    nodes.exchange();
    nodes.reads("user", ["none", "none"]);
    assert!(nodes.content(N1).is_empty() && nodes.content(N2).is_empty());
}

/// A written field survives a concurrent DELETE of its key.
#[test]
fn a_field_outlives_a_concurrent_delete_of_its_key() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "user", fields(vec![("city", put("rome")), ("name", put("ada"))]));
    nodes.exchange();
    nodes.write(N1, "user", Write::Delete);
    nodes.write(N2, "user", field("city", put("oslo")));
    nodes.reads("user", ["none", "{city: oslo, name: ada}"]);
    nodes.exchange();
    nodes.reads("user", ["{city: oslo}", "{city: oslo}"]);
}

/// Concurrent writes can give a field several types. It reads as the first type in a fixed order.
/// The others are kept, and a read can ask for one of them. A removal removes all.
#[test]
fn a_field_of_several_types_reads_as_the_first_and_keeps_the_others() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "user", field("home", put("rome")));
    nodes.write(N2, "user", field("home/city", put("oslo")));
    nodes.reads("user", ["{home: rome}", "{home: {city: oslo}}"]);
    nodes.exchange();
    nodes.reads("user", ["{home: {city: oslo}}", "{home: {city: oslo}}"]);
    assert_eq!(nodes.read_field(N1, "user", "home", None), ("{city: oslo}".into(), vec![Type::Register]));
    // Read as a register, the field home is rome.
    let as_register = nodes.read_field(N2, "user", "home", Some(Type::Register));
    assert_eq!(as_register, ("rome".into(), vec![Type::Map]));
    nodes.write(N1, "user", field("home", Write::Delete));
    nodes.exchange();
    nodes.reads("user", ["{}", "{}"]);
}

/// The order of types is `map`, `multi`, `register`, `set`, `counter`, `max`, `min`, `flag`. A
/// field that has several types reads as the first of them.
#[test]
fn the_types_of_a_field_are_read_in_a_fixed_order() {
    // Eight nodes write the field home, each as another type.
    let mut nodes = Lab::new(Type::PRECEDENCE.len());
    for (at, key_type) in Type::PRECEDENCE.into_iter().enumerate() {
        let (place, write) = match key_type {
            Type::Sorted | Type::List | Type::Stream | Type::Distinct | Type::Bounded | Type::Json => {
                unreachable!("no field is a sorted set")
            }
            Type::Map => ("home/city", put("oslo")),
            Type::Multi | Type::Register => ("home", put("rome")),
            Type::Set => ("home", add(&["jazz"])),
            Type::Counter => ("home", increment(5)),
            Type::Max | Type::Min => ("home", observe(9)),
            Type::Flag => ("home", enable()),
        };
        let named = (key_type != Type::Map).then_some(key_type);
        let write = FieldWrite { path: path(place), named, write };
        nodes.write(at, "user", Write::Map(vec![write]));
    }
    nodes.exchange();
    // The field reads as the map, and the other types are hidden.
    let (read, hidden) = nodes.read_field(N1, "user", "home", None);
    let order = Type::PRECEDENCE.map(Type::as_str).join(", ");
    assert_eq!(order, "map, multi, register, set, counter, max, min, flag");
    assert_eq!((read.as_str(), hidden.as_slice()), ("{city: oslo}", &Type::PRECEDENCE[1..]));
}

/// A write of another type than the field has is refused with `wrong_type`. So only concurrent
/// writes can give a field several types.
#[test]
fn a_write_that_would_give_a_field_a_second_type_is_refused() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "user", field("home", put("rome")));
    nodes.exchange();
    // n2 refuses an increment of home, a PUT of home/city and a PUT of the key itself.
    let is = Type::Register;
    let refusals = [field("home", increment(1)), field("home/city", put("oslo")), put("ada")]
        .map(|write| nodes.refused(N2, "user", write_of(write, None, None)));
    assert_eq!(
        refusals,
        [Refusal::WrongType { is }, Refusal::WrongType { is }, Refusal::WrongType { is: Type::Map },]
    );
    nodes.exchange();
    nodes.reads("user", ["{home: rome}", "{home: rome}"]);
}

// -- atomic batches -------------------------------------------------------------------------------

/// An atomic batch appears at once, but is not isolated. A concurrent write at another node merges
/// with it, by the rules of each type. Here both nodes sell an item, and n1 also notes the order.
#[test]
fn an_atomic_batch_appears_at_once_and_merges_with_a_concurrent_write() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "stock", increment(5));
    nodes.exchange();
    // In one batch, n1 increments stock by -1 and adds 7 to orders.
    let order = [("stock", increment(-1)), ("orders", add(&["7"]))];
    let answer = nodes.batch(N1, order.map(|(name, write)| (name, write_of(write, None, None))));
    assert!(matches!(&answer, Reply::Batch(replies) if replies.len() == 2), "{answer:?}");
    nodes.write(N2, "stock", increment(-1));
    nodes.reads("stock", ["4", "4"]);
    nodes.reads("orders", ["{7}", "none"]);
    nodes.exchange();
    nodes.reads("stock", ["3", "3"]);
    nodes.reads("orders", ["{7}", "{7}"]);
}

/// One refused operation refuses the whole batch.
#[test]
fn one_refused_operation_refuses_its_whole_batch() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "name", put("ada"));
    // n1 refuses a batch that increments visits and name.
    let writes = ["visits", "name"].map(|name| (name, write_of(increment(1), None, None)));
    let refusal = Refusal::WrongType { is: Type::Register };
    assert_eq!(nodes.batch(N1, writes), Reply::BatchRefused { position: 1, refusal });
    nodes.exchange();
    nodes.reads("visits", ["none", "none"]);
    nodes.reads("name", ["ada", "ada"]);
}

// -- contexts -------------------------------------------------------------------------------------

/// The context of a write may cover more than its client has seen, so use that of a read. If the
/// write had no context itself, the context of its answer covers everything that the node had. Here
/// the clear also removes `jazz`, which the client has never read.
#[test]
fn the_context_of_an_answer_covers_all_that_its_replica_had() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.exchange();
    // A client adds robots at n1, and keeps the context of the answer.
    let answer = nodes.ask(N1, "tags", write_of(add(&["robots"]), None, None));
    let Reply::Written { context, .. } = answer else { panic!("an add is written: {answer:?}") };
    nodes.write_seen(N1, "tags", clear(), &context);
    nodes.exchange();
    nodes.reads("tags", ["{}", "{}"]);
}

/// A write with a context returns a context that covers the same, and the write itself. So a client
/// can use it for its next write, and removes nothing that it has not seen.
#[test]
fn the_context_of_an_answer_to_a_request_with_one_covers_that_and_the_write() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    let seen = nodes.context(N1, "tags");
    nodes.write(N1, "tags", add(&["opera"]));
    let seen = nodes.answered(N1, "tags", add(&["robots"]), Some(&seen));
    nodes.exchange();
    nodes.write_seen(N2, "tags", clear(), &seen);
    nodes.reads("tags", ["{jazz, opera, robots}", "{opera}"]);
    nodes.exchange();
    nodes.reads("tags", ["{opera}", "{opera}"]);
}

/// The context of an answer that shows the whole value covers that value, as after a read. This is
/// so for counters, flags, `max` and `min`.
#[test]
fn the_context_of_an_answer_that_shows_the_value_covers_it() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "visits", increment(10));
    let seen = nodes.context(N1, "visits");
    nodes.write(N1, "visits", increment(3));
    let seen = nodes.answered(N1, "visits", increment(1), Some(&seen));
    nodes.exchange();
    nodes.write_seen(N2, "visits", reset(), &seen);
    nodes.reads("visits", ["14", "0"]);
    nodes.exchange();
    nodes.reads("visits", ["0", "0"]);
}

/// A write removes nothing that its node has not received, even if the context covers it. The
/// client read `jazz` and `opera` at n2, and clears at n1. n1 has not received `opera` yet, so
/// `opera` survives.
#[test]
fn a_context_from_another_node_takes_away_no_more_than_this_replica_has() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "tags", add(&["jazz"]));
    nodes.exchange();
    nodes.write(N2, "tags", add(&["opera"]));
    let seen = nodes.context(N2, "tags");
    nodes.write_seen(N1, "tags", clear(), &seen);
    nodes.reads("tags", ["{}", "{jazz, opera}"]);
    nodes.exchange();
    nodes.reads("tags", ["{opera}", "{opera}"]);
}

// -- large removals -------------------------------------------------------------------------------

/// Returns nodes that use a range tombstone for more than four rows, and that purge two rows at a
/// time when the test calls [`Lab::work`].
fn nodes_with_tombstones() -> Lab {
    let mut nodes = Lab::with(2, Config { removal_rows_max: 4, portion_rows: 2, ..config() });
    nodes.works = false;
    nodes
}

/// Removed data is never read, even before it is purged. A DELETE, a clear or the removal of a
/// field is one small write, however much it removes. If it covers more than 1,000 rows, the node
/// hides them at once, and purges them in the background. In the cases of this section, the limit
/// is four rows.
#[test]
fn what_was_removed_is_not_read_before_it_is_purged() {
    let mut nodes = nodes_with_tombstones();
    nodes.write(N1, "tags", add(&["a", "b", "c", "d", "e", "f"]));
    nodes.exchange();
    nodes.write(N1, "tags", clear());
    nodes.reads("tags", ["{}", "{a, b, c, d, e, f}"]);
    nodes.exchange();
    nodes.reads("tags", ["{}", "{}"]);
    assert_eq!(nodes.rows(N2, Space::Cell).len(), 6, "the rows are still there");
    nodes.work(N2);
    assert_eq!(nodes.rows(N2, Space::Cell).len(), 0);
    nodes.reads("tags", ["{}", "{}"]);
}

/// An add wins over a concurrent large clear, before and after the purge.
#[test]
fn an_add_outlives_a_concurrent_large_clear() {
    let mut nodes = nodes_with_tombstones();
    nodes.write(N1, "tags", add(&["a", "b", "c", "d", "e", "f"]));
    nodes.exchange();
    nodes.write(N1, "tags", clear());
    nodes.write(N2, "tags", add(&["f", "g"]));
    nodes.reads("tags", ["{}", "{a, b, c, d, e, f, g}"]);
    nodes.exchange();
    nodes.reads("tags", ["{f, g}", "{f, g}"]);
    nodes.work(N1);
    nodes.work(N2);
    nodes.reads("tags", ["{f, g}", "{f, g}"]);
}

/// A write below a large field survives the concurrent removal of that field. Increments are exact
/// there too.
#[test]
fn a_field_outlives_a_concurrent_large_removal() {
    let mut nodes = nodes_with_tombstones();
    // n1 puts x at home/a to home/e.
    let names = ["home/a", "home/b", "home/c", "home/d", "home/e"];
    nodes.write(N1, "user", fields(names.map(|name| (name, put("x"))).to_vec()));
    nodes.write(N1, "user", field("home/visits", increment(10)));
    nodes.exchange();
    nodes.write(N1, "user", field("home", Write::Delete));
    nodes.write(N2, "user", fields(vec![("home/a", put("y")), ("home/visits", increment(3))]));
    nodes.reads("user", ["{}", "{home: {a: y, b: x, c: x, d: x, e: x, visits: 13}}"]);
    nodes.exchange();
    nodes.reads("user", ["{home: {a: y, visits: 3}}", "{home: {a: y, visits: 3}}"]);
    nodes.work(N1);
    nodes.work(N2);
    nodes.reads("user", ["{home: {a: y, visits: 3}}", "{home: {a: y, visits: 3}}"]);
}

/// One request can remove a large field and write it again. A restart before the purge makes no
/// difference.
#[test]
fn a_large_subtree_can_be_removed_and_written_again_in_one_request() {
    let mut nodes = nodes_with_tombstones();
    // n1 puts x at home/a to home/e.
    let names = ["home/a", "home/b", "home/c", "home/d", "home/e"];
    nodes.write(N1, "user", fields(names.map(|name| (name, put("x"))).to_vec()));
    nodes.write(N1, "user", field("home/tags", add(&["jazz"])));
    nodes.exchange();
    // n1 removes home, puts z at home/a and adds opera to home/tags, in one request.
    let anew = vec![("home", Write::Delete), ("home/a", put("z")), ("home/tags", add(&["opera"]))];
    nodes.write(N1, "user", fields(anew));
    nodes.write(N2, "user", field("home/b", put("y")));
    nodes.reads(
        "user",
        ["{home: {a: z, tags: {opera}}}", "{home: {a: x, b: y, c: x, d: x, e: x, tags: {jazz}}}"],
    );
    nodes.exchange();
    nodes.reads("user", ["{home: {a: z, b: y, tags: {opera}}}"; 2]);
    nodes.restart(N1, OriginId(0x201)).expect("a disk with unpurged rows can be opened");
    nodes.exchange();
    nodes.reads("user", ["{home: {a: z, b: y, tags: {opera}}}"; 2]);
    nodes.work(N1);
    nodes.work(N2);
    nodes.reads("user", ["{home: {a: z, b: y, tags: {opera}}}"; 2]);
    assert_eq!(nodes.root(N1), nodes.root(N2));
}

/// A node has no checksum of a shard until the purge is done. Nodes compare checksums to find out
/// whether they agree, and hidden rows would make them differ. `/v1/cluster/convergence` shows the
/// checksum as `root`.
#[test]
fn a_replica_has_no_root_until_it_is_purged() {
    let mut nodes = nodes_with_tombstones();
    nodes.write(N1, "tags", add(&["a", "b", "c", "d", "e", "f"]));
    nodes.exchange();
    // Both nodes have a checksum, until the clear reaches them.
    let full = nodes.root(N1).expect("there is no removal in progress");
    nodes.write(N1, "tags", clear());
    assert_eq!((nodes.root(N1), nodes.root(N2)), (None, Some(full)));
    nodes.exchange();
    nodes.work(N2);
    // Only n2 has a checksum.
    assert_eq!(nodes.root(N1), None);
    nodes.work(N1);
    // Both nodes have the same checksum.
    assert!(nodes.root(N1).is_some_and(|root| root != full), "the removal is purged");
    assert_eq!(nodes.root(N1), nodes.root(N2));
}

// -- keys of two types ----------------------------------------------------------------------------

/// A key that two nodes create under two types keeps both. A read without `?type=` is refused with
/// `type_conflict`, and the answer lists the types. A read with `?type=` returns the value of that
/// type. The buckets of Redis show one type instead, and add a counter to a register that is an
/// integer.
#[test]
fn a_key_created_under_two_types_keeps_both() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", put("ada"));
    nodes.write(N2, "k", increment(5));
    nodes.reads("k", ["ada", "5"]);
    nodes.exchange();
    nodes.reads("k", ["conflict: register, counter", "conflict: register, counter"]);
    assert_eq!(nodes.read_as(N1, "k", Type::Register), "ada");
    assert_eq!(nodes.read_as(N2, "k", Type::Counter), "5");
}

/// A write to a key of two types must name the type, and changes only the value of that type.
#[test]
fn a_write_to_a_key_of_two_types_says_which_it_means() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", put("ada"));
    nodes.write(N2, "k", increment(5));
    nodes.exchange();
    // The key has two types.
    let types = vec![Type::Register, Type::Counter];
    assert_eq!(nodes.refused(N1, "k", write_of(put("eve"), None, None)), Refusal::TypeConflict { types });
    nodes.write_as(N1, "k", Type::Register, put("eve"));
    nodes.write_as(N2, "k", Type::Counter, increment(1));
    nodes.exchange();
    assert_eq!(nodes.read_as(N2, "k", Type::Register), "eve");
    assert_eq!(nodes.read_as(N1, "k", Type::Counter), "6");
}

/// A DELETE of one type ends the conflict. In HTTP it has a parameter like `?type=register`.
#[test]
fn a_delete_of_one_type_ends_the_conflict() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", put("ada"));
    nodes.write(N2, "k", increment(5));
    nodes.exchange();
    nodes.write_as(N1, "k", Type::Register, Write::Delete);
    nodes.reads("k", ["5", "conflict: register, counter"]);
    nodes.exchange();
    nodes.reads("k", ["5", "5"]);
}

/// A DELETE without a type removes all types.
#[test]
fn a_delete_without_a_type_takes_away_all_that_its_replica_sees() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", put("ada"));
    nodes.write(N2, "k", increment(5));
    nodes.exchange();
    nodes.write(N1, "k", Write::Delete);
    nodes.reads("k", ["none", "conflict: register, counter"]);
    nodes.exchange();
    nodes.reads("k", ["none", "none"]);
}

/// Any two types can conflict, here a map and a flag.
#[test]
fn a_map_and_a_flag_are_two_types() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", enable());
    nodes.write(N2, "k", field("name", put("ada")));
    nodes.exchange();
    nodes.reads("k", ["conflict: flag, map", "conflict: flag, map"]);
    assert_eq!(nodes.read_as(N1, "k", Type::Flag), "on");
    assert_eq!(nodes.read_as(N1, "k", Type::Map), "{name: ada}");
    nodes.write_as(N1, "k", Type::Map, field("name", put("eve")));
    nodes.write_as(N2, "k", Type::Flag, Write::Delete);
    nodes.reads("k", ["conflict: flag, map", "{name: ada}"]);
    nodes.exchange();
    nodes.reads("k", ["{name: eve}", "{name: eve}"]);
}

/// The types `register` and `multi` conflict, although both accept a PUT.
#[test]
fn a_register_and_a_multi_are_two_types() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", put("ada"));
    nodes.write_as(N2, "k", Type::Multi, put("eve"));
    nodes.exchange();
    nodes.reads("k", ["conflict: register, multi", "conflict: register, multi"]);
    nodes.write_as(N1, "k", Type::Register, Write::Delete);
    nodes.exchange();
    nodes.reads("k", ["eve", "eve"]);
}

/// Two nodes may create a key under the same type. That is not a conflict.
#[test]
fn a_key_created_twice_under_one_type_is_no_conflict() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", add(&["jazz"]));
    nodes.write(N2, "k", add(&["opera"]));
    nodes.exchange();
    nodes.reads("k", ["{jazz, opera}", "{jazz, opera}"]);
    nodes.write(N1, "k", Write::Delete);
    nodes.exchange();
    nodes.reads("k", ["none", "none"]);
}

/// A concurrent write can be hidden by a new type. n1 deletes the set and creates a register under
/// the same key. n2 adds a member to the set at the same time. The key is now a register, and the
/// member is hidden without a conflict. If you delete the key *as a register*, the set appears. A
/// DELETE without a type removes both.
#[test]
fn content_without_a_head_is_hidden_while_the_key_has_a_head_of_another_type() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", add(&["jazz"]));
    nodes.exchange();
    nodes.write(N1, "k", Write::Delete);
    nodes.write(N1, "k", put("ada"));
    nodes.write(N2, "k", add(&["opera"]));
    nodes.reads("k", ["ada", "{jazz, opera}"]);
    nodes.exchange();
    nodes.reads("k", ["ada", "ada"]);
    assert_eq!(nodes.read_as(N2, "k", Type::Set), Refusal::WrongType { is: Type::Register }.to_string());
    nodes.write_as(N1, "k", Type::Register, Write::Delete);
    nodes.exchange();
    nodes.reads("k", ["{opera}", "{opera}"]);
}

/// An operation that does not fit the type of the key is refused with `wrong_type`, and changes
/// nothing.
#[test]
fn a_type_that_the_key_does_not_have_is_refused() {
    let mut nodes = Lab::new(2);
    nodes.write(N1, "k", put("ada"));
    // The key is a register.
    let is = Type::Register;
    assert_eq!(nodes.refused(N1, "k", write_of(increment(1), None, None)), Refusal::WrongType { is });
    // The next PUT names the type `set`.
    let named = Type::Set;
    assert_eq!(nodes.refused(N1, "k", write_of(put("x"), Some(named), None)), Refusal::TypeMisfit { named });
    nodes.exchange();
    nodes.reads("k", ["ada", "ada"]);
}

// -- expiry ---------------------------------------------------------------------------------------

/// Returns two nodes that hold a key which expires after a second.
fn nodes_with_expiring(write: Write) -> Lab {
    let mut nodes = Lab::new(2);
    nodes.name_members();
    nodes.written(N1, "k", write_for(write, 1_000));
    nodes.exchange();
    nodes
}

/// A key expires on all nodes at the same time. A clock only hides the key. A node deletes its rows
/// a few seconds later, after it has asked the other replicas whether anybody has extended the key.
#[test]
fn a_key_expires_on_all_nodes_at_the_same_time() {
    let mut nodes = nodes_with_expiring(put("ada"));
    nodes.reads("k", ["ada", "ada"]);
    // 1000 ms pass.
    nodes.now_ms += 1_000;
    nodes.reads("k", ["none", "none"]);
    assert_eq!([N1, N2].map(|at| heads(&nodes, at)), [1, 1]);
    nodes.purge();
    assert_eq!([N1, N2].map(|at| nodes.content(at).len()), [0, 0]);
    nodes.reads("k", ["none", "none"]);
}

/// A concurrent PUT wins over the expiry.
#[test]
fn a_put_outlives_a_concurrent_expiry() {
    let mut nodes = nodes_with_expiring(put("ada"));
    nodes.write(N2, "k", put("eve"));
    nodes.tick_all(1_000);
    nodes.reads("k", ["none", "eve"]);
    nodes.exchange();
    nodes.reads("k", ["eve", "eve"]);
}

/// A concurrent `expire` or `persist` wins over the expiry. To the clients of n1 the key comes
/// back, because n1 did not know that its TTL was extended. It then also has what they wrote
/// meanwhile.
#[test]
fn a_new_expiry_time_outlives_a_concurrent_expiry() {
    let mut nodes = nodes_with_expiring(add(&["jazz"]));
    nodes.written(N2, "k", write_for(Write::Touch, 60_000));
    nodes.tick_all(10_000);
    nodes.reads("k", ["none", "{jazz}"]);
    nodes.write(N1, "k", add(&["opera"]));
    nodes.reads("k", ["{opera}", "{jazz}"]);
    nodes.purge();
    nodes.reads("k", ["{jazz, opera}", "{jazz, opera}"]);
}

/// A concurrent increment does not survive the expiry. It belongs to the expired key, however late
/// it arrives.
#[test]
fn an_increment_does_not_outlive_a_concurrent_expiry() {
    let mut nodes = nodes_with_expiring(increment(5));
    nodes.write(N2, "k", increment(100));
    nodes.reads("k", ["5", "105"]);
    nodes.tick_all(1_000);
    nodes.reads("k", ["none", "none"]);
    nodes.write(N1, "k", increment(1));
    nodes.exchange();
    nodes.reads("k", ["1", "1"]);
    nodes.purge();
    nodes.reads("k", ["1", "1"]);
    assert_eq!([N1, N2].map(|at| nodes.content(at).len()), [2, 2], "a head and a slot");
}

/// The latest of concurrent expiry times counts. `persist` is later than any time.
#[test]
fn the_latest_of_concurrent_expiry_times_counts() {
    let mut nodes = nodes_with_expiring(put("ada"));
    nodes.written(N1, "k", write_for(Write::Touch, 2_000));
    nodes.written(N2, "k", write_for(Write::Touch, 60_000));
    nodes.exchange();
    nodes.tick_all(2_000);
    nodes.exchange();
    nodes.reads("k", ["ada", "ada"]);
}

/// A new expiry time does not bring back an old value. n2 extends the TTL of `ada` after n1 has
/// replaced it.
#[test]
fn a_new_expiry_time_does_not_bring_back_an_old_value() {
    let mut nodes = nodes_with_expiring(put("ada"));
    nodes.write(N1, "k", put("eve"));
    nodes.written(N2, "k", write_for(Write::Touch, 60_000));
    nodes.reads("k", ["eve", "ada"]);
    nodes.exchange();
    nodes.reads("k", ["eve", "eve"]);
}

/// A DELETE wins over a concurrent `expire`. A concurrent PUT or add survives a DELETE, so extend a
/// login with `expire`, not with a PUT.
#[test]
fn a_delete_wins_over_a_concurrent_expiry_time() {
    let mut nodes = nodes_with_expiring(put("ada"));
    nodes.write(N1, "k", Write::Delete);
    nodes.written(N2, "k", write_for(Write::Touch, 60_000));
    nodes.reads("k", ["none", "ada"]);
    nodes.exchange();
    nodes.reads("k", ["none", "none"]);
    nodes.purge();
    assert_eq!([N1, N2].map(|at| heads(&nodes, at)), [0, 0]);
}
