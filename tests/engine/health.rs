//! Each problem of a cluster is named by its cause, and its consequences are left out.

use meridian_core::base::id::{NodeId, OriginId};
use meridian_core::base::name::ShardCount;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::base::planted::Planted;
use meridian_core::cluster::coordinator::{
    ClusterMap, ClusterMember, Copies, Holders, Lineage, NextHolders, Placement, Role, Site, VoterId,
};
use meridian_core::cluster::health::{
    HealthView, LinkHealth, NodeHealth, Problem, Remedy, Standing, map_hash,
};

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

type Change = fn(&mut HealthView<'_>);

#[test]
fn each_problem_is_named_once_by_its_cause() {
    let cases: [(&str, Change); 28] = [
        ("", |_| {}),
        ("", |view| node(view, 1).standing = None),
        ("unreachable", |view| drop(view.nodes.remove(&NODES[1]))),
        ("other_cluster", |view| view.rivals = [NODES[1]].into()),
        ("not_serving", |view| node(view, 1).is_refusing = true),
        ("map_differs", |view| standing(view, 1).map_hash ^= 1),
        ("not_admitted", |view| standing(view, 1).is_admitted = false),
        ("incomplete", |view| standing(view, 1).incomplete_shards = 1),
        ("strong_behind", |view| standing(view, 1).lacks_strong_keys = true),
        ("disk_full", |view| {
            (node(view, 1).is_disk_full, standing(view, 1).lacks_strong_keys) = (true, true);
        }),
        ("unreachable no_coordinator", |view| drop(view.nodes.remove(&NODES[0]))),
        ("unreachable", |view| {
            view.nodes.remove(&NODES[0]);
            node(view, 2).coordinator = Some(NODES[0]);
        }),
        ("lost_placement", |view| standing(view, 1).lost_placement = PlacementName::new(b"eu")),
        ("damaged", |view| node(view, 1).damaged_shards = 1),
        ("lost_shards", |view| node(view, 1).lost_shards = 1),
        ("disk_full", |view| node(view, 1).is_disk_full = true),
        ("certificate_expired", |view| node(view, 1).is_certificate_expired = true),
        ("stalled", |view| (node(view, 1).disk_wait_ms, link(view, 0, 1).behind_ms) = (9_000, Some(9_000))),
        ("disconnected", |view| {
            (link(view, 1, 2).is_connected, link(view, 2, 1).is_connected) = (false, false);
        }),
        ("behind", |view| link(view, 1, 2).behind_ms = Some(5_001)),
        ("", |view| node(view, 2).full_links = [(NODES[1], 100)].into()),
        ("slow_link", |view| slow_link(view, 2, 1)),
        ("behind", |view| {
            link(view, 1, 2).behind_ms = Some(5_001);
            node(view, 1).full_links = [(NODES[2], 100)].into();
        }),
        ("disk_full", |view| {
            slow_link(view, 2, 1);
            node(view, 1).is_disk_full = true;
        }),
        ("behind behind", |view| node(view, 1).links.clear()),
        ("clock", |view| link(view, 2, 1).clock_ahead_ms = Some(3_000)),
        ("unreachable unreachable unreachable unreadable no_coordinator", |view| view.nodes.clear()),
        ("voters_replaced", |view| {
            node(view, 0).is_coordinator = false;
            (0..2).for_each(|at| standing(view, at).is_admitted = false);
        }),
    ];
    let mut map = map();
    for (expected, change) in cases {
        let mut view = view(&map);
        change(&mut view);
        let kinds: Vec<&str> = view.problems().iter().map(Problem::kind).collect();
        assert_eq!(kinds.join(" "), expected);
        assert!(kinds.iter().all(|kind| Problem::KINDS.contains(kind)), "{expected} has no metric");
    }
    let mut recovered = map.clone();
    recovered.members.get_mut(&NODES[0]).unwrap().role = Role::Gateway;
    let mut led_by_gateway = view(&recovered);
    standing(&mut led_by_gateway, 1).lacks_strong_keys = true;
    assert_eq!(led_by_gateway.problems().iter().map(Problem::kind).collect::<Vec<_>>(), ["strong_behind"]);
    map.members.get_mut(&NODES[2]).unwrap().is_voter = false;
    assert_eq!(view(&map).problems(), [Problem::FewVoters]);
}

#[test]
fn missing_copies_come_with_a_remedy_that_works() {
    let in_lost_region =
        Copies { regions: [("west".into(), 2), ("east".into(), 1)].into(), ..Copies::anywhere(3) };
    for (copies, moves, remedy) in [
        (Copies::anywhere(2), true, None),
        (Copies::anywhere(3), true, Some(Remedy::Wait)),
        (Copies::anywhere(3), false, Some(Remedy::Commit)),
        (Copies::anywhere(4), true, Some(Remedy::AddNode(3))),
        (in_lost_region, false, Some(Remedy::AddNode(3))),
    ] {
        let next = moves.then(|| NextHolders { nodes: NODES.into(), ..NextHolders::default() });
        let holders = Holders { nodes: [NODES[0], NODES[1]].into(), next, ..Holders::default() };
        let placement = Some(Placement { copies, earlier: Copies::default(), shards: vec![holders] });
        let expected = remedy.map(|remedy| Problem::MissingCopies(None, 1, remedy));
        assert_eq!(view(&ClusterMap { placement, ..map() }).problems(), expected.as_slice());
    }
}

#[test]
fn the_docs_explain_each_kind_of_problem() {
    for kind in Problem::KINDS {
        assert!(include_str!("../../docs/runbook.md").contains(&format!("`{kind}`")), "{kind}");
    }
}

fn map() -> ClusterMap {
    let run = OriginId(1);
    let site = Site { region: "west".into(), zone: String::new() };
    let member = ClusterMember {
        voter_id: VoterId { run, number: 1 },
        is_voter: true,
        joined: 1,
        site,
        role: Role::Data,
        is_witness: false,
    };
    ClusterMap {
        lineage: Lineage { founded_ms: 0, founder: run, recoveries: 0, recoverer: run },
        epoch: 1,
        rank: 0,
        members: NODES.map(|node| (node, member.clone())).into(),
        removed: [].into(),
        members_since: 1,
        placement: None,
        placements: [].into(),
        store: None,
        replaces: [].into(),
        leaders: Vec::new(),
        queues: meridian_core::cluster::coordinator::QueueRules::default(),
        deleted: [].into(),
        removed_ms: 0,
        departed: [].into(),
    }
}

/// Returns a view in which no node reports a problem.
fn view(map: &ClusterMap) -> HealthView<'_> {
    let link = LinkHealth { is_connected: true, behind_ms: Some(5_000), clock_ahead_ms: None };
    let health = |node| NodeHealth {
        links: NODES.into_iter().filter(|other| *other != node).map(|other| (other, link)).collect(),
        standing: Some(Standing { map_hash: map_hash(map), is_admitted: true, ..Standing::default() }),
        is_coordinator: node == NODES[0],
        ..NodeHealth::default()
    };
    let nodes = NODES.map(|node| (node, Some(health(node)))).into();
    let shards = ShardCount::new(1).expect("a power of two");
    HealthView { map, shards, nodes, rivals: [].into(), planted: Planted::default() }
}

fn slow_link(view: &mut HealthView<'_>, from: usize, to: usize) {
    node(view, from).full_links.insert(NODES[to], 100);
    link(view, to, from).behind_ms = Some(5_001);
}

fn node<'a>(view: &'a mut HealthView<'_>, at: usize) -> &'a mut NodeHealth {
    view.nodes.get_mut(&NODES[at]).and_then(Option::as_mut).expect("the node answers")
}

fn standing<'a>(view: &'a mut HealthView<'_>, at: usize) -> &'a mut Standing {
    node(view, at).standing.as_mut().expect("the node runs this release")
}

fn link<'a>(view: &'a mut HealthView<'_>, at: usize, to: usize) -> &'a mut LinkHealth {
    node(view, at).links.get_mut(&NODES[to]).expect("the link exists")
}

#[test]
fn the_loss_of_a_region_stops_what_needs_its_nodes() {
    use meridian_core::cluster::coordinator::{Copies, Holders, Placement, QueueMajority, Role};
    use meridian_core::cluster::health::Outage::{
        Backups, MemberChanges, QueueDatabases, Quorum, SomeKeys, StrongKeys,
    };
    use meridian_core::cluster::health::{BackupLevel, RegionLoss};
    let shards = ShardCount::new(1).expect("a power of two");
    let in_regions = |regions: [&str; 3]| {
        let mut map = map();
        map.store = Some(map.lineage);
        map.members.values_mut().zip(regions).for_each(|(member, region)| member.site.region = region.into());
        map
    };
    let loss = |map: &ClusterMap, region| {
        let RegionLoss { outages, backup_level, .. } = RegionLoss::of(map, shards, region);
        (outages, backup_level)
    };
    let mut three = in_regions(["de", "fr", "us"]);
    assert_eq!(loss(&three, "de"), (vec![Backups], Some(BackupLevel::Quorum)));
    let holders = Holders { nodes: [NODES[2]].into(), half: 1, since: 1, next: None };
    three.placement =
        Some(Placement { copies: Copies::anywhere(1), earlier: Copies::anywhere(1), shards: vec![holders] });
    assert_eq!(loss(&three, "us"), (vec![SomeKeys, Quorum, QueueDatabases, Backups], None));

    let mut witnessed = in_regions(["de", "fr", "us"]);
    let witness = witnessed.members.get_mut(&NODES[2]).expect("a member");
    (witness.role, witness.is_witness) = (Role::Gateway, true);
    assert_eq!(
        loss(&witnessed, "de"),
        (vec![Quorum, QueueDatabases, Backups], Some(BackupLevel::RegionQuorum))
    );
    assert_eq!(loss(&witnessed, "us"), (vec![], Some(BackupLevel::All)));

    let mut uneven = in_regions(["de", "de", "us"]);
    let all = vec![MemberChanges, StrongKeys, Quorum, QueueDatabases, Backups];
    assert_eq!(loss(&uneven, "de"), (all, Some(BackupLevel::Local)));
    for (region, stops) in [("de", false), ("us", true)] {
        uneven.queues.majority = QueueMajority::Within(region.into());
        assert_eq!(loss(&uneven, "us").0.contains(&QueueDatabases), stops);
    }
}
