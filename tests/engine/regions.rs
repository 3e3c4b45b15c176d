//! Two regions of three nodes: the ways that deltas and reports take.

use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::RequestId;
use meridian_core::message::Message;
use meridian_core::node::{Condition, Config, Input, Level, Members, Output, Wait};
use meridian_tests::lab::{Lab, SHARD, config, node_id, put};

const NODES: usize = 6;

fn region(at: usize) -> &'static str {
    if at < 3 { "eu" } else { "us" }
}

fn two_regions(config: Config) -> Lab {
    let mut lab = Lab::with(NODES, config);
    for at in 0..NODES {
        let others = (0..NODES).filter(|peer| *peer != at).map(node_id);
        let regions = (0..NODES).map(|node| (node_id(node), region(node).into())).collect();
        lab.step(at, Input::Members(Members { regions, ..Members::everywhere(node_id(at), others) }));
    }
    lab.purge();
    lab
}

/// Delivers all messages, but none to the node `dead`. Returns those between the regions.
fn crossings(lab: &mut Lab, dead: Option<usize>) -> Vec<(usize, usize, Message)> {
    let mut crossed = Vec::new();
    for to in (0..NODES).cycle().take(20 * NODES) {
        let messages = lab.take_messages(to);
        let far = messages.iter().filter(|(from, _)| region(*from) != region(to));
        crossed.extend(far.map(|(from, bytes)| (*from, to, Message::from_bytes(bytes).expect("a message"))));
        if dead != Some(to) {
            lab.deliver(to, messages);
        }
    }
    crossed
}

/// Returns the links between the regions that deltas have taken.
fn links_of_deltas(crossed: Vec<(usize, usize, Message)>) -> Vec<(usize, usize)> {
    let has_deltas = |message: &Message| {
        matches!(message, Message::Fresh { .. } | Message::Relay { .. } | Message::Missing { .. })
    };
    crossed.into_iter().filter(|(.., message)| has_deltas(message)).map(|(from, to, _)| (from, to)).collect()
}

#[test]
fn each_write_crosses_once_and_all_nodes_share_the_work() {
    let mut lab = two_regions(config());
    for at in 0..NODES {
        let value = format!("of n{at}");
        lab.write(at, "name", put(&value));
        assert_eq!(links_of_deltas(crossings(&mut lab, None)), [(at, (at + 3) % NODES)]);
        lab.reads("name", [value.as_str(); NODES]);
    }
    for _ in 0..20 {
        lab.tick_all(100);
        assert_eq!(links_of_deltas(crossings(&mut lab, None)), []);
    }
}

#[test]
fn a_write_that_overtakes_the_one_before_fetches_nothing_across() {
    let mut lab = two_regions(config());
    lab.write(0, "name", put("ada"));
    lab.carry(0, 1);
    lab.write(1, "name", put("bob"));
    lab.carry(1, 4);
    assert_eq!(links_of_deltas(crossings(&mut lab, None)), [(0, 3)]);
    lab.reads("name", ["bob"; NODES]);
}

#[test]
fn without_its_relay_a_write_arrives_within_a_second_and_later_ones_take_another() {
    let mut lab = two_regions(config());
    lab.write(0, "name", put("ada"));
    for _ in 0..10 {
        lab.tick_all(100);
        crossings(&mut lab, Some(3));
    }
    lab.reads("name", ["ada", "ada", "ada", "none", "ada", "ada"]);
    lab.step(0, Input::PeerDown(node_id(3)));
    lab.write(0, "name", put("bob"));
    assert_eq!(links_of_deltas(crossings(&mut lab, Some(3))), [(0, 4)]);
    lab.reads("name", ["bob", "bob", "bob", "none", "bob", "bob"]);
}

#[test]
fn a_node_that_fills_a_new_disk_is_no_relay_unless_all_of_its_region_do() {
    let mut lab = two_regions(config());
    for (filling, relay) in [(&[3][..], 4), (&[3, 4], 5), (&[3, 4, 5], 3), (&[], 3)] {
        lab.tick_all(500);
        (3..NODES).for_each(|far| lab.carry(0, far));
        for (from, bytes) in lab.take_messages(0) {
            let mut message = Message::from_bytes(&bytes).expect("a message");
            if let Message::Report(report) = &mut message {
                report.is_intact = !filling.contains(&from);
            }
            lab.step(0, Input::Message { from: node_id(from), message });
        }
        crossings(&mut lab, None);
        let value = format!("while {filling:?} fill");
        lab.write(0, "name", put(&value));
        assert_eq!(links_of_deltas(crossings(&mut lab, None)), [(0, relay)], "{value}");
        lab.reads("name", [value.as_str(); NODES]);
    }
}

#[test]
fn a_poll_counts_although_it_was_sent_before_the_last_one_was_answered() {
    let mut lab = two_regions(config());
    let covered_ms = |lab: &Lab| lab.members[0].node.freshness().peers[&node_id(3)].covered_ms.unwrap();
    let before_ms = covered_ms(&lab);
    lab.write(3, "name", put("ada"));
    (0..2).for_each(|_| lab.tick_all(1_000));
    crossings(&mut lab, None);
    assert!(covered_ms(&lab) >= before_ms + 2_000, "{} after {before_ms}", covered_ms(&lab));
}

#[test]
fn a_request_whose_poll_overtakes_its_write_waits_for_no_further_poll() {
    let mut lab = two_regions(config());
    lab.write(0, "name", put("ada"));
    let until = Condition::Copied(lab.replica(0).vector().clone(), Level::All);
    lab.step(0, Input::Wait { id: RequestId(7), wait: Wait { shard: SHARD, until, deadline_ms: u64::MAX } });
    lab.carry(0, 4);
    lab.carry(0, 5);
    crossings(&mut lab, None);
    let is_done =
        |(_, news): &(usize, Output)| matches!(news, Output::Waited { waited, .. } if waited.copies == NODES);
    assert!(lab.news.iter().any(is_done), "{:?}", lab.news);
}

#[test]
fn other_regions_get_the_root_of_a_changed_replica_within_eleven_seconds() {
    let mut lab = two_regions(config());
    lab.write(0, "name", put("ada"));
    let mut roots = Vec::new();
    for _ in 0..22 {
        lab.tick_all(500);
        for (from, to, message) in crossings(&mut lab, None) {
            if let (0, 4, Message::Report(report)) = (from, to, message) {
                roots.extend(report.replicas.iter().map(|replica| replica.root.is_some()));
            }
        }
    }
    assert_eq!(roots, [false, true]);
}

/// Writes twenty values in eu that do not reach these nodes, and then connects them anew.
fn miss_writes(lab: &mut Lab, away: &[usize]) {
    for number in 0..20 {
        lab.write(0, "name", put(&number.to_string()));
    }
    for to in (0..NODES).cycle().take(2 * NODES) {
        let messages = lab.take_messages(to);
        if !away.contains(&to) {
            lab.deliver(to, messages);
        }
    }
    for at in away {
        (0..NODES).filter(|peer| peer != at).for_each(|peer| lab.reconnect(*at, peer));
    }
}

/// Lets time pass. Returns the nodes that have got deltas from the other region.
fn catch_up(lab: &mut Lab, ms: u64, dead: Option<usize>) -> Vec<usize> {
    let mut links = links_of_deltas(crossings(lab, dead));
    for _ in 0..ms / 100 {
        lab.tick_all(100);
        links.extend(links_of_deltas(crossings(lab, dead)));
    }
    links.into_iter().map(|(_, to)| to).collect()
}

#[test]
fn what_a_region_has_missed_crosses_once() {
    let mut lab = two_regions(config());
    miss_writes(&mut lab, &[3, 4, 5]);
    assert_eq!(catch_up(&mut lab, 1_000, None), [3]);
    lab.reads("name", ["19"; NODES]);
}

#[test]
fn a_node_catches_up_by_itself_if_its_neighbour_does_not() {
    let mut lab = two_regions(config());
    miss_writes(&mut lab, &[3, 4, 5]);
    catch_up(&mut lab, 2_000, Some(3));
    lab.reads("name", ["19", "19", "19", "none", "19", "19"]);
}

#[test]
fn a_request_does_not_wait_for_the_neighbour_that_catches_up() {
    let mut lab = two_regions(config());
    miss_writes(&mut lab, &[3, 4, 5]);
    crossings(&mut lab, Some(3));
    assert_eq!(lab.read(4, "name", None), "none");
    let until = Condition::Newest(Level::Quorum);
    lab.step(4, Input::Wait { id: RequestId(7), wait: Wait { shard: SHARD, until, deadline_ms: u64::MAX } });
    crossings(&mut lab, Some(3));
    assert_eq!(lab.read(4, "name", None), "19");
}
