//! Random schedules of coordinators that exchange messages, without the rest of the node. At any
//! time, a term has one leader and an epoch has one map. In the end all nodes agree.

mod absent;
mod leaders;
mod placement;
mod residency;

use super::*;
use crate::base::name::ShardCount;
use crate::store::storage::{MemStorage, Storage as _};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use proptest::prelude::*;
use xxhash_rust::xxh3;

/// Interval between two ticks of a node, in milliseconds.
const TICK_MS: u64 = 100;

/// Number of shards of the cluster.
const SHARDS: u16 = 16;

/// A message on its way: the sender, the receiver and the content.
type Flight = (usize, usize, CoordinatorMessage);

struct Seat {
    coordinator: Coordinator,
    storage: MemStorage,
    disk: u64,
    region: usize,
}

struct World {
    seats: Vec<Seat>,
    /// Number of data nodes. The later seats are gateways.
    data_nodes: usize,
    draws: u64,
    seed: u64,
    now_ms: u64,
    planted: Planted,
    flights: Vec<Flight>,
    cut: BTreeSet<usize>,
    leaders: BTreeMap<(Lineage, u64), VoterId>,
    maps: BTreeMap<(Lineage, u64), ClusterMap>,
    /// The last epoch that each term has committed.
    committed: BTreeMap<(Lineage, u64), u64>,
    answers: BTreeMap<RequestId, Result<u64, ClusterError>>,
    violation: Option<&'static str>,
}

fn id(at: usize) -> NodeId {
    NodeId(at as u128)
}

fn recover(coordinator: &mut Coordinator, _now_ms: u64) {
    assert_eq!(coordinator.recover(RequestId(0), StoreRecovery::default()), None, "there is no store");
}

fn shards() -> ShardCount {
    ShardCount::new(SHARDS).expect("a number of shards")
}

impl World {
    fn new(count: usize, seed: u64, planted: Planted) -> World {
        World::with_gateways(count, 0, seed, planted)
    }

    fn with_gateways(data_nodes: usize, gateways: usize, seed: u64, planted: Planted) -> World {
        let count = data_nodes + gateways;
        let mut world = World {
            seats: Vec::new(),
            data_nodes,
            draws: 0,
            seed,
            now_ms: 0,
            planted,
            flights: Vec::new(),
            cut: BTreeSet::new(),
            leaders: BTreeMap::new(),
            maps: BTreeMap::new(),
            committed: BTreeMap::new(),
            answers: BTreeMap::new(),
            violation: None,
        };
        for at in 0..count {
            let storage = MemStorage::default();
            let coordinator = world.open(at, &storage, at as u64, at % 3);
            world.seats.push(Seat { coordinator, storage, disk: at as u64, region: at % 3 });
        }
        (0..count).for_each(|at| world.connect(at));
        world
    }

    fn draw(&mut self, below: usize) -> usize {
        self.draws += 1;
        (xxh3::xxh3_64_with_seed(&self.draws.to_be_bytes(), self.seed) % below as u64) as usize
    }

    fn open(&mut self, at: usize, storage: &MemStorage, disk: u64, region: usize) -> Coordinator {
        self.draws += 1;
        let origin = OriginId(xxh3::xxh3_64_with_seed(b"origin", self.draws));
        let site = Site { region: format!("r{region}"), zone: "z".into() };
        let started_ms = self.now_ms;
        let config = CoordinatorConfig {
            node: id(at),
            disk,
            started_ms,
            site,
            replace_ms: 10_000,
            ..Default::default()
        };
        let role = if at < self.data_nodes { Role::Data } else { Role::Gateway };
        Coordinator::open(storage, config, role, origin, self.planted).expect("the state is whole")
    }

    /// Starts a node again, with its disk or another one.
    fn restart(&mut self, at: usize, storage: MemStorage, disk: u64) {
        let region = self.seats[at].region;
        let coordinator = self.open(at, &storage, disk, region);
        self.seats[at] = Seat { coordinator, storage, disk, region };
        self.connect(at);
    }

    fn connect(&mut self, at: usize) {
        for other in (0..self.seats.len()).filter(|other| *other != at) {
            for (one, peer) in [(at, other), (other, at)] {
                self.act(one, |coordinator, _| coordinator.peer_up(id(peer)));
            }
        }
    }

    /// Runs one turn of a node, and checks its result.
    fn act(&mut self, at: usize, act: impl FnOnce(&mut Coordinator, u64)) {
        let Seat { coordinator, storage, .. } = &mut self.seats[at];
        act(coordinator, self.now_ms);
        // Each node that a shard moves to has it at once.
        let moves = |shard: &ShardId| {
            let next = coordinator.map().holders(*shard).and_then(|holders| holders.next.as_ref());
            next.is_some_and(|next| next.nodes.contains(&id(at)))
        };
        let filled = shards().shards().filter(moves).collect();
        coordinator.set_filled(filled);
        let mut batch = Batch::default();
        let effects = coordinator.end_turn(&mut batch);
        storage.write(&batch).unwrap();
        storage.sync().unwrap();
        let map = coordinator.map();
        if self.maps.entry((map.lineage, map.epoch)).or_insert_with(|| map.clone()) != map {
            self.violation = Some("two maps of one epoch");
        }
        if let Some(term) = coordinator.leads() {
            let VoterState { voter_id, accepted, .. } = &coordinator.durable;
            let (first, now) = ((map.lineage, 0), (map.lineage, term));
            if self.leaders.entry(now).or_insert(*voter_id) != voter_id {
                self.violation = Some("two leaders in one term");
            }
            if self.committed.range(first..now).any(|(_, epoch)| *epoch > accepted.epoch) {
                self.violation = Some("a leader without a committed map");
            }
            if accepted == map {
                self.committed.insert(now, map.epoch);
            }
        }
        self.answers.extend(effects.answers);
        let sent = effects.messages.into_iter().map(|(to, message)| (at, to.0 as usize, message));
        self.flights.extend(sent);
    }

    fn deliver(&mut self, (from, to, message): Flight) {
        if !self.cut.contains(&from) && !self.cut.contains(&to) {
            let bytes = message.to_bytes();
            let message = CoordinatorMessage::from_bytes(&bytes).expect("messages are valid");
            self.act(to, |coordinator, now_ms| coordinator.message(now_ms, id(from), message));
        }
    }

    /// Lets time pass without faults: each tick is followed by all messages.
    fn calm(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.now_ms += TICK_MS;
            (0..self.seats.len()).for_each(|at| self.act(at, Coordinator::tick));
            for _ in 0..20 {
                core::mem::take(&mut self.flights).into_iter().for_each(|flight| self.deliver(flight));
            }
        }
    }

    fn command(&mut self, at: usize, command: ClusterCommand) -> RequestId {
        self.draws += 1;
        let request = RequestId(self.draws);
        self.act(at, |coordinator, now_ms| coordinator.command(now_ms, request, command));
        request
    }

    fn map(&self, at: usize) -> &ClusterMap {
        self.seats[at].coordinator.map()
    }

    /// Takes a random step, with or without a fault.
    fn random_step(&mut self) {
        let at = self.draw(self.seats.len());
        let if_epoch = self.map(at).epoch;
        let node = id(self.draw(self.seats.len()));
        match self.draw(402) {
            400 => {
                let copies = Copies::anywhere(1 + self.draw(4) as u8);
                self.command(at, ClusterCommand::Place { copies, shards: shards(), if_epoch });
            }
            401 => drop(self.command(at, ClusterCommand::Cancel)),
            0 => drop(self.command(at, ClusterCommand::Remove { node, if_epoch })),
            1 => drop(self.command(at, ClusterCommand::Allow { node, if_epoch })),
            2..5 => self.restart(at, self.seats[at].storage.clone(), self.seats[at].disk),
            5 => {
                let storage =
                    if self.draw(2) == 0 { MemStorage::default() } else { self.seats[at].storage.clone() };
                self.draws += 1;
                self.restart(at, storage, 1_000 + self.draws);
            }
            6..9 => drop(self.cut.insert(at)),
            9..20 => drop(self.cut.pop_first()),
            20..100 => {
                self.now_ms += TICK_MS / self.seats.len() as u64;
                self.act(at, Coordinator::tick);
            }
            _ if self.flights.is_empty() => {}
            action => {
                let index = self.draw(self.flights.len());
                match action {
                    100..110 => drop(self.flights.swap_remove(index)),
                    110..120 => self.flights.push(self.flights[index].clone()),
                    _ => {
                        let flight = self.flights.swap_remove(index);
                        self.deliver(flight);
                    }
                }
            }
        }
    }

    fn leader(&self) -> Option<usize> {
        self.seats.iter().position(|seat| seat.coordinator.leads().is_some())
    }

    fn has_rivals(&self) -> bool {
        self.seats.iter().any(|seat| seat.coordinator.rivals().next().is_some())
    }

    /// Recovers the cluster on the first node that allows it.
    fn recover(&mut self) {
        for at in 0..self.seats.len() {
            self.act(at, recover);
            if self.answers[&RequestId(0)].is_ok() {
                return;
            }
        }
    }

    /// Returns true if all nodes have one map, all nodes that were not removed are members, and no
    /// shard moves.
    fn all_agree(&self) -> bool {
        let map = self.map(0);
        let mut placed = map.placement.iter().flat_map(|placement| &placement.shards);
        self.leader().is_some()
            && placed.all(|holders| holders.next.is_none())
            && self.seats.iter().enumerate().all(|(at, seat)| {
                let member = map.members.get(&id(at)).map(|member| member.voter_id);
                let is_known = member == Some(seat.coordinator.durable.voter_id);
                seat.coordinator.map() == map && (is_known || map.removed.contains_key(&id(at)))
            })
    }
}

fn run(seed: u64, steps: usize, planted: Planted) -> Result<(), String> {
    let mut world = World::new(1 + seed as usize % 7, seed, planted);
    for _ in 0..steps {
        world.random_step();
        world.violation.map_or(Ok(()), |violation| Err(String::from(violation)))?;
    }
    world.cut.clear();
    for _ in 0..4 {
        world.calm(20_000);
        world.violation.map_or(Ok(()), |violation| Err(String::from(violation)))?;
        if world.all_agree() {
            return Ok(());
        }
        if world.leader().is_none() || world.has_rivals() {
            world.recover();
        }
    }
    let state = |seat: &Seat| {
        let VoterState { voter_id, term, accepted, map, .. } = &seat.coordinator.durable;
        let voters = [accepted, map].map(|map| (map.epoch, map.voters().collect::<Vec<_>>()));
        format!("{voter_id:?} in term {term}: {voters:?}, removed: {:?}", map.removed)
    };
    Err(format!("the nodes do not agree: {:#?}", world.seats.iter().map(state).collect::<Vec<_>>()))
}

#[test]
fn a_voter_that_is_losing_its_vote_does_not_share_the_turn_of_another() {
    assert_eq!(run(9_118_230_638_421_926_327, 3_000, Planted::default()), Ok(()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]
    #[test]
    fn nodes_agree_after_any_schedule(seed: u64) {
        prop_assert_eq!(run(seed, 3_000, Planted::default()), Ok(()));
    }
}

#[test]
fn voters_are_in_distinct_regions_and_are_replaced() {
    let mut world = World::new(6, 1, Planted::default());
    world.calm(10_000);
    assert!(world.all_agree());
    assert_eq!(world.map(0).voters().count(), 5);
    let lost = world.map(0).voters().next().expect("a cluster has voters").0;
    world.cut.insert(lost.0 as usize);
    for other in (0..6).filter(|other| id(*other) != lost) {
        world.act(other, |coordinator, _| coordinator.peer_down(lost));
    }
    world.calm(20_000);
    let other = (lost.0 as usize + 1) % 6;
    assert_eq!(world.map(other).voters().count(), 5);
    assert!(!world.map(other).members[&lost].is_voter, "the lost voter is replaced");
}

#[test]
fn no_region_gets_a_majority_of_the_voters_if_that_can_be_avoided() {
    for (regions, voters, deciding) in [
        (&[0, 0, 0, 1, 2][..], 3, None),
        (&[0, 0, 0, 0, 0, 1, 2], 3, None),
        (&[0, 0, 0, 1, 1, 2], 5, None),
        (&[0, 0, 1, 2, 3], 5, None),
        (&[0, 0, 0, 0, 1], 5, Some("r0")),
        (&[0, 0, 1], 3, Some("r0")),
        (&[0, 0, 0], 3, None),
    ] {
        let mut world = World::new(regions.len(), 1, Planted::default());
        for (at, region) in regions.iter().enumerate() {
            world.seats[at].region = *region;
            world.restart(at, world.seats[at].storage.clone(), world.seats[at].disk);
        }
        world.calm(10_000);
        let map = world.map(0);
        assert_eq!((map.voters().count(), map.deciding_region()), (voters, deciding), "{regions:?}");
    }
}

#[test]
fn a_removed_node_stays_out_until_it_is_allowed() {
    let mut world = World::new(2, 2, Planted::default());
    world.calm(5_000);
    let leader = world.leader().expect("there is a leader");
    let if_epoch = world.map(0).epoch;
    // The only voter is removed after the other member has become a voter.
    let request = world.command(1 - leader, ClusterCommand::Remove { node: id(leader), if_epoch });
    world.calm(5_000);
    assert!(world.answers[&request].is_ok(), "{:?}", world.answers);
    assert_eq!(world.leader(), Some(1 - leader));
    assert!(!world.map(leader).members.contains_key(&id(leader)));
    let if_epoch = world.map(0).epoch;
    world.command(leader, ClusterCommand::Allow { node: id(leader), if_epoch });
    world.calm(5_000);
    assert!(world.map(0).members.contains_key(&id(leader)));
    assert!(world.all_agree());
}

#[test]
fn without_a_majority_commands_are_refused_until_a_recovery() {
    let mut world = World::new(3, 3, Planted::default());
    world.calm(5_000);
    assert_eq!(world.map(0).voters().count(), 3);
    for lost in [1, 2] {
        world.cut.insert(lost);
        world.act(0, |coordinator, _| coordinator.peer_down(id(lost)));
    }
    let if_epoch = world.map(0).epoch;
    let request = world.command(0, ClusterCommand::Remove { node: id(1), if_epoch });
    world.calm(1_100);
    assert_eq!(world.answers[&request], Err(ClusterError::NoCoordinator));
    world.act(0, recover);
    assert!(world.answers[&RequestId(0)].is_ok());
    world.calm(1_000);
    assert_eq!(world.leader(), Some(0));
    world.cut.clear();
    (1..3).for_each(|at| world.connect(at));
    world.calm(5_000);
    assert!(world.all_agree());
    world.act(0, recover);
    assert_eq!(world.answers[&RequestId(0)], Err(ClusterError::NotLost));
}

#[test]
fn a_recovery_decides_between_two_clusters_with_removals() {
    let mut world = World::new(4, 4, Planted::default());
    for (here, elsewhere) in [([0, 1], [2, 3]), ([2, 3], [0, 1])] {
        world.cut = elsewhere.into();
        world.calm(5_000);
        let if_epoch = world.map(here[0]).epoch;
        world.command(here[0], ClusterCommand::Remove { node: id(here[1]), if_epoch });
        world.calm(5_000);
    }
    world.cut.clear();
    world.calm(5_000);
    for (at, rivals) in [(0, [2, 3]), (2, [0, 1])] {
        assert!(world.seats[at].coordinator.rivals().eq(rivals.map(id)), "neither cluster gives way");
    }
    world.act(0, recover);
    world.calm(5_000);
    assert!(world.all_agree());
    assert!(world.map(2).members.contains_key(&id(2)) && !world.has_rivals());
}

/// Each node has the disk of the other one, on which it was removed.
#[test]
fn a_cluster_whose_members_have_left_can_be_recovered() {
    let mut world = World::new(2, 5, Planted::default());
    for (here, other) in [(0, 1), (1, 0)] {
        world.cut = [other].into();
        world.calm(5_000);
        let if_epoch = world.map(here).epoch;
        world.command(here, ClusterCommand::Remove { node: id(other), if_epoch });
        world.calm(5_000);
    }
    let [one, other] = [0, 1].map(|at| world.seats[at].storage.clone());
    world.restart(0, other, 2);
    world.restart(1, one, 3);
    world.cut.clear();
    world.calm(5_000);
    assert!([0, 1].into_iter().all(|at| world.map(at).removed.contains_key(&id(at))));
    world.act(0, recover);
    world.calm(5_000);
    assert!(world.all_agree() && world.map(1).members.contains_key(&id(0)));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn schedules_notice_planted_bugs() {
    // Each search begins at a seed that has shown the bug.
    for (bug, first) in [(Bug::SecondVote, 96), (Bug::OldMapElected, 104), (Bug::MinorityCommits, 109)] {
        let is_noticed = (first..2_000).any(|seed| run(seed, 3_000, Planted::bug(bug)).is_err());
        assert!(is_noticed, "{bug:?} is not noticed");
    }
}
