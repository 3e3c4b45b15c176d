//! The decision about the switch, with nodes in memory.

use crate::node::sealed_meta;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::{NodeId, OriginId, RequestId};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::version::{FORMAT, FORMAT_OLDEST, FORMAT_PREVIOUS, KeyRule, Version, VersionNotice};
use meridian_core::cluster::coordinator::CoordinatorConfig;
use meridian_core::node::{Config, Input, Node, Now, Output, Request, Role};
use meridian_core::store::storage::{Batch, MemStorage, Space, Storage as _};
use meridian_tests::lab::{config, node_id, put};
use meridian_tests::writes::write_of;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const HOUR_MS: u64 = 3_600_000;

/// Nodes with a coordinator. All that run are connected.
#[derive(Default)]
struct Nodes {
    running: BTreeMap<usize, Node>,
    disks: [MemStorage; 4],
    now_ms: u64,
    loses_messages: bool,
}

fn joining() -> Config {
    Config { joins: true, ..config() }
}

fn holding() -> Config {
    Config { holds_version: true, ..config() }
}

impl Nodes {
    /// Returns three nodes with data that hold the version.
    fn held() -> Nodes {
        let mut nodes = Nodes::default();
        (0..3).for_each(|at| nodes.start(at, holding()));
        nodes.write(0);
        let version = nodes.settle();
        assert!(version.format == FORMAT_PREVIOUS && version.keys.hashes(0), "{version:?}");
        nodes
    }

    /// Returns three stopped nodes with data of an old format, and with this row for the version.
    fn of_format(format: u64, version: Option<Version>) -> Nodes {
        let mut nodes = Nodes::held();
        (0..3).for_each(|at| nodes.stop(at));
        let mut batch = Batch::default();
        batch.put(Space::Meta, vec![1], sealed_meta(1, &[format as u8, 1]));
        match version {
            Some(version) => batch.put(Space::Meta, vec![0x10], sealed_meta(0x10, &version.to_bytes())),
            None => batch.delete(Space::Meta, vec![0x10]),
        }
        nodes.disks[..3].iter_mut().for_each(|disk| disk.write(&batch).expect("the disk works"));
        nodes
    }

    fn write(&mut self, at: usize) {
        let (bucket, key) = (Bucket::new("b").expect("a bucket"), Key::new(b"k").expect("a key"));
        let request = Request { bucket, key, operation: write_of(put("v"), None, None) };
        self.give([(at, Input::Request { id: RequestId(1), request })]);
    }

    fn waits_for(&self, at: usize) -> BTreeSet<NodeId> {
        self.running[&at].versions().waits_for(self.running[&at].map())
    }

    fn start(&mut self, at: usize, config: Config) {
        self.stop(at);
        self.now_ms += 1;
        let own =
            CoordinatorConfig { node: node_id(at), started_ms: self.now_ms, ..CoordinatorConfig::default() };
        let config = Config { coordinator: Some(own), ..config };
        let node = Node::open(config, &self.disks[at], OriginId(self.now_ms)).expect("the disk opens");
        let up = |peer: &usize| [(at, Input::PeerUp(node_id(*peer))), (*peer, Input::PeerUp(node_id(at)))];
        let inputs: Vec<_> = self.running.keys().flat_map(up).collect();
        self.running.insert(at, node);
        self.give(inputs);
    }

    fn stop(&mut self, at: usize) {
        self.running.remove(&at);
        self.give_all(&Input::PeerDown(node_id(at)));
    }

    fn give_all(&mut self, input: &Input) {
        self.give((0..self.disks.len()).map(|at| (at, input.clone())));
    }

    /// Gives inputs to nodes, and delivers all messages that follow.
    fn give(&mut self, inputs: impl IntoIterator<Item = (usize, Input)>) {
        let mut queue = VecDeque::from_iter(inputs);
        let now = Now { mono_ms: self.now_ms, wall_ms: self.now_ms };
        while let Some((at, input)) = queue.pop_front() {
            let Some(node) = self.running.get_mut(&at) else { continue };
            node.step(now, &self.disks[at], input).expect("the disk works");
            let turn = node.end_turn();
            self.disks[at].write(&turn.batch).expect("the disk works");
            for output in turn.outputs.into_iter().filter(|_| !self.loses_messages) {
                let Output::Send { to, message } = output else { continue };
                let to = (0..self.disks.len()).find(|at| node_id(*at) == to).expect("a node");
                queue.push_back((to, Input::Message { from: node_id(at), message }));
            }
        }
    }

    /// Lets ten seconds pass, and returns the version that all running nodes have then.
    fn settle(&mut self) -> Version {
        for _ in 0..100 {
            self.now_ms += 100;
            self.give_all(&Input::Tick);
        }
        let versions: Vec<_> = self.running.values().map(|node| node.versions().own()).collect();
        assert!(versions.iter().all(|version| *version == versions[0]), "{versions:?}");
        versions[0]
    }
}

#[test]
fn the_switch_waits_for_absent_members_and_for_gateways() {
    let mut nodes = Nodes::held();
    nodes.start(3, Config { role: Role::Gateway, ..holding() });
    (0..3).for_each(|at| nodes.start(at, config()));
    assert_eq!(nodes.settle().format, FORMAT_PREVIOUS);
    assert_eq!(nodes.waits_for(0), [node_id(3)].into());
    nodes.stop(2);
    nodes.start(3, Config { role: Role::Gateway, ..config() });
    assert_eq!(nodes.settle().format, FORMAT_PREVIOUS, "a node that agreed may return with the old binary");
    assert_eq!(nodes.waits_for(0), [node_id(2)].into());
    nodes.loses_messages = true;
    nodes.start(2, config());
    nodes.loses_messages = false;
    let version = nodes.settle();
    assert!(version.format == FORMAT && version.keys.hashes(0), "{version:?}");
}

#[test]
fn nodes_of_format_8_hash_no_key_until_all_of_them_have_started() {
    let mut nodes = Nodes::of_format(FORMAT_OLDEST, None);
    let backup = nodes.disks[0].clone();
    (0..2).for_each(|at| nodes.start(at, config()));
    // An empty node that joins nobody hashes all keys, until it meets them.
    nodes.start(3, holding());
    nodes.now_ms += 3 * HOUR_MS;
    let version = nodes.settle();
    assert!(version.format == FORMAT_PREVIOUS && !version.keys.hashes(u64::MAX - 1), "{version:?}");
    nodes.start(2, config());
    let version = nodes.settle();
    assert_eq!(version.format, FORMAT_PREVIOUS, "the rule for keys does not wait for the switch");
    assert!(!version.keys.hashes(nodes.now_ms + HOUR_MS), "such a key may have been used already");
    assert!(version.keys.hashes(nodes.now_ms + HOUR_MS + 60_000));
    nodes.disks[0] = backup;
    nodes.start(0, config());
    assert_eq!(nodes.settle(), version, "a backup takes the rule of its cluster");
    nodes.start(3, config());
    assert_eq!(nodes.settle(), Version { format: FORMAT, ..version });
}

#[test]
fn a_node_of_format_9_has_format_10_when_it_opens_alone_and_keeps_its_rule_for_keys() {
    let keys = KeyRule { founded_ms: 5, hashed_from_ms: 6 };
    // A release that has migrated format 4 may have written no row.
    for (row, keys) in [(Some(Version { format: 9, keys }), keys), (None, KeyRule::FROM_START)] {
        let mut nodes = Nodes::of_format(9, row);
        let raised = Version { format: 10, keys };
        nodes.start(0, config());
        assert_eq!(nodes.running[&0].versions().own(), raised);
        assert_eq!(nodes.settle(), raised, "the switch waits for the others");
        for (row, body) in [(1, vec![10, 1]), (0x10, raised.to_bytes())] {
            let stored = nodes.disks[0].rows(Space::Meta).find(|(key, _)| *key == [row]);
            assert_eq!(stored.map(|(_, value)| value.to_vec()), Some(sealed_meta(row, &body)));
        }
        (1..3).for_each(|at| nodes.start(at, config()));
        assert_eq!(nodes.settle(), Version { format: FORMAT, keys });
    }
}

#[test]
fn the_previous_release_gets_notices_that_it_can_decode() {
    let version = Version { format: FORMAT_PREVIOUS, keys: KeyRule { founded_ms: 5, hashed_from_ms: 6 } };
    let notice = VersionNotice { version, format_max: FORMAT, founder: OriginId(7) };
    let bytes = notice.for_previous_release().map(|notice| notice.to_bytes());
    assert_eq!(bytes, Some(vec![10, 5, 6, 10, 0, 0, 0, 0, 0, 0, 0, 0]));
    assert_eq!(VersionNotice { version: Version::of(FORMAT), ..notice }.for_previous_release(), None);
}

#[test]
fn an_empty_node_stores_no_counts_before_it_has_a_version() {
    let mut nodes = Nodes::default();
    nodes.start(0, joining());
    assert_eq!(nodes.settle(), Version::OPEN);
    let has_counts = |nodes: &Nodes| nodes.disks[0].rows(Space::Meta).any(|(row, _)| row[0] == 20);
    assert!(!has_counts(&nodes), "0.2.0 could still give the directory format 9");
    nodes.give_all(&Input::Joined);
    assert!(nodes.settle().has_format(11) && has_counts(&nodes));
}

#[test]
fn a_backup_and_an_empty_disk_get_the_decision_of_their_cluster() {
    let mut nodes = Nodes::held();
    let backup = nodes.disks[0].clone();
    (0..3).for_each(|at| nodes.start(at, config()));
    let version = nodes.settle();
    assert!(version.has_format(FORMAT));
    let empty = MemStorage::default;
    for (disk, config) in [(backup.clone(), config()), (empty(), joining()), (empty(), config())] {
        nodes.disks[0] = disk;
        nodes.start(0, config);
        assert_eq!(nodes.settle(), version);
    }
    nodes.disks[0] = backup;
    nodes.loses_messages = true;
    nodes.start(0, holding());
    assert_eq!(nodes.running[&0].versions().own().format, FORMAT_PREVIOUS);
    nodes.loses_messages = false;
    assert_eq!(nodes.settle(), version);
    (0..3).for_each(|at| nodes.stop(at));
    nodes.start(0, holding());
    assert_eq!(nodes.settle(), version, "each node keeps the decision");
}

#[test]
fn empty_nodes_that_meet_each_other_first_wait_for_their_cluster() {
    let mut nodes = Nodes::held();
    (0..3).for_each(|at| nodes.stop(at));
    nodes.disks[1..].fill(MemStorage::default());
    nodes.start(3, Config { role: Role::Gateway, ..config() });
    (1..3).for_each(|at| nodes.start(at, joining()));
    assert_eq!(nodes.settle(), Version::OPEN);
    nodes.start(0, holding());
    nodes.give_all(&Input::Joined);
    assert_eq!(nodes.settle().format, FORMAT_PREVIOUS);
}

#[test]
fn a_node_stores_that_it_waits_to_be_admitted() {
    let mut nodes = Nodes::held();
    // The member that is left can admit nobody.
    (1..3).for_each(|at| nodes.stop(at));
    nodes.start(3, holding());
    let strangers = |nodes: &mut Nodes| {
        nodes.settle();
        nodes.write(3);
        let row = nodes.disks[3].rows(Space::Meta).find(|(row, _)| *row == [22]);
        row.map(|(_, value)| value.windows(16).any(|id| id == node_id(3).0.to_be_bytes()))
    };
    assert_eq!(strangers(&mut nodes), Some(true));
    nodes.start(1, holding());
    assert_eq!(strangers(&mut nodes), None);
}
