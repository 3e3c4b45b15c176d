//! Random histories on real processes: all types, and partitions in every order. The reference
//! model predicts every answer.
//!
//! The cluster has three nodes. Each phase of an episode cuts some of them off and reconnects
//! others. One node of each partition takes writes. Then the partitions settle, and each node must
//! return what the model says for every key, and list exactly the keys that exist. The model knows
//! what each node and client has seen, so there is only one correct answer, and it follows from
//! `docs/reference/merges.md`.
//!
//! A failure prints the seed of its episode and the history of the key.

mod history;
mod writes;

use history::{History, Refused};
use meridian_harness::{Cluster, Deadline, Scratch};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

const NODES: usize = 3;
/// Number of episodes.
const EPISODES: u64 = 6;
/// Number of keys in an episode. Each has its own history.
const HISTORIES: usize = 12;
/// Number of phases in an episode.
const PHASES: usize = 6;
/// Maximum number of writes to one key by one partition in one phase.
const WRITES_MAX: usize = 3;
/// Pause between two writes. Timestamps have milliseconds, and the later write must have the later
/// one.
const WRITE_PAUSE: Duration = Duration::from_millis(3);

#[test]
fn every_node_answers_random_histories_as_the_model_predicts() {
    let scratch = Scratch::new("histories");
    let cluster = Cluster::start(scratch.path(), NODES).expect("three nodes");
    let mut writes = 0;
    let mut refused = 0;
    let mut cuts = 0;
    for seed in 0..EPISODES {
        let mut episode = Episode::new(&cluster, seed);
        episode.run();
        writes += episode.writes;
        refused += episode.refused;
        cuts += episode.cuts;
    }
    println!("{} histories, {writes} writes, {refused} refused, {cuts} cuts", EPISODES as usize * HISTORIES);
    assert!(writes > 1_000 && refused > 20 && cuts > 20, "the histories are too quiet to prove anything");
    for node in &cluster.nodes {
        let metrics = node.get("/metrics").expect("the node answers").text();
        assert!(metrics.contains("meridian_divergence_total 0"), "{metrics}");
    }
}

struct Episode<'a> {
    cluster: &'a Cluster,
    seed: u64,
    rng: ChaCha8Rng,
    histories: Vec<History>,
    /// Nodes that are cut off from all others.
    cut_off: BTreeSet<usize>,
    writes: usize,
    refused: usize,
    cuts: usize,
}

impl<'a> Episode<'a> {
    fn new(cluster: &'a Cluster, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let histories = (0..HISTORIES).map(|number| History::new(seed, number, NODES, &mut rng)).collect();
        Episode { cluster, seed, rng, histories, cut_off: BTreeSet::new(), writes: 0, refused: 0, cuts: 0 }
    }

    fn run(&mut self) {
        for phase in 0..PHASES {
            self.change_links();
            // Wait for what reconnected nodes receive before the next write.
            self.settle_all(phase);
            for partition in self.partitions() {
                let writer = *partition.choose(&mut self.rng).expect("a partition has a node");
                for number in 0..HISTORIES {
                    for _ in 0..self.rng.random_range(0..=WRITES_MAX) {
                        self.write(number, writer);
                    }
                }
            }
            self.settle_all(phase);
        }
        for node in std::mem::take(&mut self.cut_off) {
            self.cluster.heal(node).expect("the node is reconnected");
        }
        self.settle_all(PHASES);
        self.cluster.wait_converged().expect("all replicas are equal in the end");
    }

    /// Cuts off or reconnects one or two nodes.
    fn change_links(&mut self) {
        let mut nodes: Vec<usize> = (0..NODES).collect();
        nodes.shuffle(&mut self.rng);
        for node in &nodes[..self.rng.random_range(1..NODES)] {
            if self.cut_off.remove(node) {
                self.cluster.heal(*node).expect("the node is reconnected");
            } else {
                self.cluster.cut_off(*node).expect("the node is cut off");
                self.cut_off.insert(*node);
                self.cuts += 1;
            }
        }
    }

    /// Returns the partitions: nodes that can reach each other.
    fn partitions(&self) -> Vec<Vec<usize>> {
        let together: Vec<usize> = (0..NODES).filter(|node| !self.cut_off.contains(node)).collect();
        let alone = self.cut_off.iter().map(|node| vec![*node]);
        alone.chain((!together.is_empty()).then_some(together)).collect()
    }

    fn write(&mut self, number: usize, node: usize) {
        thread::park_timeout(WRITE_PAUSE);
        let history = &mut self.histories[number];
        let Some(request) = history.next(node, &self.cluster.nodes[node], &mut self.rng) else { return };
        let headers: Vec<(&str, &str)> =
            request.headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let answer = self.cluster.nodes[node].request(
            request.method,
            &request.target,
            &headers,
            request.body.as_bytes(),
        );
        let answer = answer.expect("the node answers");
        self.writes += 1;
        match history.wrote(node, &request, &answer) {
            Ok(()) => {}
            Err(Refused::AsExpected) => self.refused += 1,
            Err(Refused::Unexpected(reason)) => panic!("seed {}: {reason}\n{history}", self.seed),
        }
    }

    /// Waits until each partition has settled, and compares the answers of its nodes.
    fn settle_all(&mut self, phase: usize) {
        for partition in self.partitions() {
            self.settle(&partition);
            for history in &mut self.histories {
                history.share(&partition);
            }
            for history in &self.histories {
                let answers: Vec<Vec<u8>> =
                    partition.iter().map(|node| self.answer(history, *node, phase)).collect();
                assert!(
                    answers.windows(2).all(|two| two[0] == two[1]),
                    "seed {}: the answers of a partition differ\n{history}",
                    self.seed
                );
            }
            partition.iter().for_each(|node| self.check_listing(*node));
        }
    }

    /// Reads a key at a node and compares the answer with the model.
    fn answer(&self, history: &History, node: usize, phase: usize) -> Vec<u8> {
        history.check(node, &self.cluster.nodes[node]).unwrap_or_else(|reason| {
            panic!("seed {}, phase {phase}, n{}: {reason}\n{history}", self.seed, node + 1)
        })
    }

    /// Waits until all nodes of a partition have applied the same deltas in every shard.
    fn settle(&self, partition: &[usize]) {
        let deadline = Deadline::default();
        let first = partition[0];
        loop {
            let answer =
                self.cluster.nodes[first].get("/v1/cluster/convergence?all=true").expect("the node answers");
            let view = answer.json();
            let names: Vec<&str> = partition.iter().map(|node| self.cluster.nodes[*node].name()).collect();
            let shards = view["shards"].as_array().expect("all shards");
            if shards.iter().all(|shard| are_equal(shard, &names)) {
                return;
            }
            assert!(deadline.pause().is_ok(), "seed {}: {names:?} do not settle: {view}", self.seed);
        }
    }

    /// Checks that a node lists exactly the keys that exist there, with their types.
    fn check_listing(&self, node: usize) {
        let path = format!("/v1/kv/{}?limit=1000", history::bucket(self.seed));
        let answer = self.cluster.nodes[node].get(&path).expect("the node answers");
        let page = answer.json();
        let entry = |entry: &Json| {
            let types =
                entry.get("types").cloned().unwrap_or_else(|| Json::from(vec![entry["type"].clone()]));
            (entry["key"].as_str().unwrap_or_default().to_owned(), types)
        };
        let listed: Vec<_> = page["keys"].as_array().expect("keys").iter().map(entry).collect();
        let mut expected: Vec<_> = self.histories.iter().filter_map(|history| history.listed(node)).collect();
        expected.sort_by(|a, b| a.0.cmp(&b.0));
        assert_eq!(listed, expected, "seed {}: n{}'s listing", self.seed, node + 1);
    }
}

/// Checks that the named replicas of a shard have equal version vectors.
fn are_equal(shard: &Json, names: &[&str]) -> bool {
    let replicas = shard["replicas"].as_array().expect("replicas");
    let vectors: Vec<&Json> = names
        .iter()
        .filter_map(|name| replicas.iter().find(|replica| replica["node"] == **name))
        .map(|replica| &replica["vv"])
        .collect();
    vectors.len() == names.len() && vectors.windows(2).all(|two| two[0] == two[1])
}
