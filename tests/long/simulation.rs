//! Simulated clusters: three cluster-hours without a violation, and planted bugs that must
//! be noticed.

use crate::planted;
use meridian_core::base::planted::Bug;
use meridian_tests::MODELLED_TYPES;
use meridian_tests::checker;
use meridian_tests::faults::{FAULTS, Fault};
use meridian_tests::history::History;
use meridian_tests::seeds::cores;
use meridian_tests::sim::{self, Cause, FaultKind, Figures, Options};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Mutex;

/// Runs seeds on all cores, and panics at the first violation, or if too much is excused.
fn run_all(seeds: u64, options: &Options) -> Figures {
    let (figures, failures) = sim::run_many(0..seeds, cores(), options, |failure| match failure {
        Some(_) => ControlFlow::Break(()),
        None => ControlFlow::Continue(()),
    });
    println!("{figures}");
    if let Some(failure) = failures.first() {
        panic!("{failure}");
    }
    if !options.storm {
        assert_eq!(figures.check_excuses(), Ok(()));
    }
    figures
}

fn run_one(seed: u64, options: &Options) {
    if let Err(failure) = sim::run(seed, options) {
        panic!("{failure}");
    }
}

#[test]
fn three_cluster_hours_have_no_violation() {
    // The largest clusters take most of the time. The test of strong keys has them at both sizes.
    let figures = run_all(70, &Options { nodes_max: meridian_harness::sized(5, 9), ..Options::default() });
    assert!(figures.simulated_us >= 3 * 3_600_000_000, "{figures}");
    let happened = [
        figures.requests,
        figures.messages,
        figures.dropped,
        figures.faults,
        figures.repairs,
        figures.quarantines,
        figures.repeats,
        figures.pages,
        figures.level_reads,
        figures.region_reads,
        figures.session_reads,
        figures.first_reads,
        figures.readied,
        figures.retries,
        figures.watched,
        figures.increments,
        figures.healthy,
        figures.full,
        figures.refused,
        figures.upgrades,
        figures.floors_harmed,
        figures.replaced,
        figures.moved,
    ];
    assert!(happened.iter().all(|count| *count > 10), "too few events: {figures}");
    // The caps allow for all modes. In this one, these causes are rarer.
    for cause in [Cause::Unread, Cause::Outside] {
        assert!(figures.excused[cause as usize] * 1_000 < figures.requests, "{cause:?}: {figures}");
    }
    let strong = figures.strong;
    // Only runs that are spent on strong keys end with the checker `leaders`.
    let missing = strong.counts().into_iter().filter(|(count, _)| *count == 0).map(|(_, name)| name);
    assert!(strong.answers > 10_000 && missing.eq(["handovers", "outages survived"]), "{strong}");
    for (key_type, judged) in MODELLED_TYPES.iter().zip(figures.judged) {
        println!("{key_type:?}: {judged}");
        let at_stake = [judged.kept, judged.gone, judged.deleted, judged.purged];
        assert!(at_stake.iter().all(|count| *count > 10), "too few judgements of a {key_type:?}: {judged}");
        assert!(judged.excused < judged.reads / 3, "too many exceptions for a {key_type:?}: {judged}");
    }
}

/// Number of seeds within which each bug must be noticed.
const SEEDS_MAX: u64 = 300;

/// Requires a run that fails with the bug, and only because of it.
fn assert_noticed(bug: Fault, sound: &Options) {
    let options = Options { bug: Some(bug), ..sound.clone() };
    // Checkers that are not about queues may notice these first.
    let symptom = match bug {
        Fault::ClocksApart => "gives the lock",
        Fault::Engine(Bug::UnitDivided) => "half a script",
        _ if bug.is_of_pins() => "the pinned write",
        _ => "",
    };
    let fails = |seed| sim::run(seed, &options).is_err_and(|failure| failure.to_string().contains(symptom));
    let seed = planted::find("simulator", bug, SEEDS_MAX, fails);
    // Many bugs show with the same seed.
    static SOUND_RUNS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let is_new =
        SOUND_RUNS.lock().expect("nothing panics with this lock").insert(format!("{seed} {sound:?}"));
    if is_new && let Err(failure) = sim::run(seed, sound) {
        panic!("fails without {bug} too: {failure}");
    }
}

/// Returns the options for three nodes with lost messages, cuts, and these faults.
fn storm(kinds: &[FaultKind]) -> Options {
    let is_out =
        |kind: &FaultKind| !kinds.contains(kind) && !matches!(kind, FaultKind::Loss | FaultKind::Partition);
    let without = FaultKind::ALL.iter().map(|(_, kind)| *kind).filter(is_out).collect();
    Options { hours: 0.03, nodes_max: 3, storm: true, without, ..Options::default() }
}

#[test]
fn planted_bugs_are_noticed() {
    for (_, bug) in FAULTS.into_iter().filter(|(_, bug)| {
        bug.is_for_simulator()
            && !bug.is_strong()
            && !bug.is_of_queues()
            && !bug.is_of_shop()
            && !bug.is_of_pins()
            && !bug.is_of_placements()
    }) {
        // Few runs have the moment in which a missing copy shows.
        let hours = if bug == Fault::Engine(Bug::FilledTooEarly) { 0.03 } else { 0.01 };
        assert_noticed(bug, &Options { hours, redis: bug.is_redis(), ..Options::default() });
    }
}

#[test]
fn runs_that_are_spent_on_strong_keys_have_no_violation() {
    let figures = run_all(60, &Options { hours: 0.015, strong: true, ..Options::default() });
    assert!(figures.strong.counts().iter().all(|(count, _)| *count > 0), "too few events: {figures}");
}

#[test]
fn runs_with_clients_of_redis_have_no_violation() {
    let figures = run_all(10, &Options { redis: true, ..Options::default() });
    assert!(figures.redis_merges > 1_000 && figures.redis_messages > 1_000, "too few events: {figures}");
    assert!(figures.redis_cached > 1_000, "too few cached values: {figures}");
    assert!(
        figures.redis_flushes > 20 && figures.redis_times > 20 && figures.counted > 100,
        "too few: {figures}"
    );
}

#[test]
fn runs_with_clients_of_a_queue_database_have_no_violation() {
    let figures = run_all(12, &Options { hours: 0.02, nodes_max: 5, queues: true, ..Options::default() });
    assert!(figures.queue_answers > 500 && figures.queue_homes > 10, "too few events: {figures}");
    assert!(figures.queue_answers_in_region > 50, "too few answers at region_quorum: {figures}");
    let kinds = [figures.queue_answers_in_rounds, figures.queue_reads, 10 * figures.queue_long_rounds];
    assert!(kinds.iter().all(|count| *count > 50), "too few rounds or reads: {figures}");
}

/// Only a home that is cut off loses a push that no other holder has heard of.
#[test]
fn runs_in_which_lost_pushes_may_run_again_have_no_violation() {
    let mut options = Options { queues: true, ..storm(&[]) };
    options.without.push(FaultKind::Loss);
    let figures = run_all(14, &options);
    assert!(figures.queue_repeats > 10, "too few lost pushes that may run again: {figures}");
}

#[test]
fn planted_bugs_of_queue_databases_are_noticed() {
    for (_, bug) in FAULTS.into_iter().filter(|(_, bug)| bug.is_for_simulator() && bug.is_of_queues()) {
        let kind = if bug == Fault::Engine(Bug::VoteNotCopied) { FaultKind::Wipe } else { FaultKind::Crash };
        let mut sound = Options { queues: true, ..storm(&[kind]) };
        // These need writes that follow each other closely, which lost messages prevent.
        match bug {
            Fault::Engine(Bug::ReadDuringRound) => sound.without.extend([FaultKind::Loss, kind]),
            Fault::Engine(Bug::MissedRoundIgnored | Bug::LongRoundKeepsLease | Bug::VoteNotCopied) => {
                sound.without.push(FaultKind::Loss);
            }
            // A storm begins after the switch.
            Fault::Engine(Bug::ClaimOutlivesSwitch) => sound.storm = false,
            _ => {}
        }
        assert_noticed(bug, &sound);
    }
}

#[test]
fn runs_with_bounded_counters_and_documents_have_no_violation() {
    let figures = run_all(24, &Options { hours: 0.02, nodes_max: 5, shop: true, ..Options::default() });
    assert!(figures.sales > 500 && figures.document_edits > 500, "too few events: {figures}");
    assert!(figures.cart_edits > 500, "too few carts: {figures}");
}

#[test]
fn planted_bugs_of_bounded_counters_and_documents_are_noticed() {
    use FaultKind::{Crash, Members, Pause, Shards, Wipe};
    for (_, bug) in FAULTS.into_iter().filter(|(_, bug)| bug.is_of_shop()) {
        let kinds = match bug {
            Fault::Engine(Bug::SpendsUnsettled) => [Pause, Wipe],
            Fault::Engine(Bug::FormerHolderSpends) => [Pause, Members],
            Fault::Engine(Bug::MemberByDisk) => [Crash, Members],
            _ => [Pause, Shards],
        };
        assert_noticed(bug, &Options { shop: true, ..storm(&kinds) });
    }
}

#[test]
fn runs_with_pins_have_no_violation() {
    let figures = run_all(12, &Options { hours: 0.02, nodes_max: 5, pins: true, ..Options::default() });
    let happened = [figures.pinned_writes, figures.pinned_repeats, figures.pins_changed];
    assert!(happened.iter().all(|count| *count > 100), "too few events: {figures}");
}

#[test]
fn planted_bugs_of_pins_are_noticed() {
    let sound = Options { hours: 0.015, pins: true, ..storm(&[FaultKind::OldImage, FaultKind::Shards]) };
    for (_, bug) in FAULTS.into_iter().filter(|(_, bug)| bug.is_of_pins()) {
        assert_noticed(bug, &sound);
    }
}

#[test]
fn runs_with_a_placement_have_no_violation() {
    let figures = run_all(8, &Options { hours: 0.02, nodes_max: 4, placements: true, ..Options::default() });
    assert!(figures.placed_batches > 1_000 && figures.outside_batches > 1_000, "too few events: {figures}");
}

#[test]
fn planted_bugs_of_placements_are_noticed() {
    let sound = Options { hours: 0.015, placements: true, ..storm(&[FaultKind::Wipe]) };
    for (_, bug) in FAULTS.into_iter().filter(|(_, bug)| bug.is_of_placements()) {
        assert_noticed(bug, &sound);
    }
}

#[test]
fn runs_whose_nodes_erase_their_history_have_no_violation() {
    let cut = |erase| run_all(4, &Options { erase, nodes_max: 4, hours: 0.03, ..Options::default() }).cut;
    assert!(cut(true) > cut(false), "nothing was erased");
}

#[test]
fn a_node_is_not_ready_while_a_shard_that_was_current_installs_a_repair() {
    run_one(9_600_388, &Options { nodes_max: 4, redis: true, ..Options::default() });
}

#[test]
fn a_clock_that_jumps_before_a_gateway_has_joined_is_no_violation() {
    run_one(18_530_901, &Options { nodes_max: 5, strong: true, ..Options::default() });
}

#[test]
fn nobody_inherits_the_rights_of_a_removed_node_that_sells_in_another_cluster() {
    let options = Options { nodes_max: 3, redis: true, queues: true, ..Options::default() };
    run_one(18_720_172, &Options { shop: true, placements: true, ..options });
}

/// The planted bugs that the maintenance at the end of a run shows.
const LEADER_BUGS: [Bug; 5] = [
    Bug::HandoverWithoutHold,
    Bug::HandoverUnannounced,
    Bug::HandoverToCutOff,
    Bug::WitnessNeverLeads,
    Bug::RegionHoldsMajority,
];

/// The planted bugs of the strong store, each with the faults that show it soon.
const STRONG_BUGS: [(Bug, &[FaultKind]); 12] = {
    use FaultKind::{Crash, Duplication, Loss, Members, OldImage, Partition, Wipe};
    [
        (Bug::VoteIgnoresRevision, &[Loss, Partition, Crash]),
        (Bug::ReadWithoutRound, &[Duplication, Partition]),
        (Bug::OldAcceptCounts, &[Duplication, Partition]),
        (Bug::AcceptWithoutCopy, &[Loss, Partition, Crash, Wipe]),
        (Bug::OlderCopyInstalled, &[Duplication, Wipe]),
        (Bug::OldDeadlineKept, &[Partition]),
        (Bug::RenewalKeepsCheckpoint, &[Crash]),
        (Bug::VotesCopied, &[OldImage]),
        (Bug::EnabledAtFounding, &[]),
        (Bug::MergeByRank, &[Partition, Crash, Wipe, Members]),
        (Bug::RecoveryAddsConstant, &[Partition, Crash, Wipe, Members]),
        (Bug::RecoveriesCounted, &[Partition, Crash, Wipe, Members]),
    ]
};

#[test]
fn planted_bugs_of_the_leaders_are_noticed() {
    let without = FaultKind::ALL.iter().map(|(_, kind)| *kind).collect();
    let sound = Options { hours: 0.002, nodes_max: 5, strong: true, without, ..Options::default() };
    LEADER_BUGS.into_iter().for_each(|bug| assert_noticed(Fault::Engine(bug), &sound));
}

#[test]
fn planted_bugs_of_the_strong_store_are_noticed() {
    let listed = || STRONG_BUGS.iter().map(|(bug, _)| bug).chain(&LEADER_BUGS);
    let is_listed = |fault: &Fault| listed().any(|bug| Fault::Engine(*bug) == *fault);
    assert!(FAULTS.iter().all(|(_, fault)| is_listed(fault) || !fault.is_strong()));
    for (bug, kinds) in STRONG_BUGS {
        let without =
            FaultKind::ALL.iter().map(|(_, kind)| *kind).filter(|kind| !kinds.contains(kind)).collect();
        // Few runs have recoveries that compete.
        let hours = if bug == Bug::RecoveriesCounted { 0.04 } else { 0.012 };
        let sound = Options { hours, nodes_max: 3, strong: true, without, ..Options::default() };
        assert_noticed(Fault::Engine(bug), &sound);
    }
}

#[test]
fn a_reduced_run_still_fails() {
    let options = Options { hours: 0.01, bug: Some(Fault::Engine(Bug::NoCausalGate)), ..Options::default() };
    let mut steps = 0;
    let smallest = sim::shrink(0, &options, &mut |_| steps += 1).expect("the run fails");
    assert!(steps > 0 && smallest.options.hours < options.hours, "{smallest}");
    assert!(!smallest.options.without.is_empty(), "{smallest}");
    sim::run(0, &smallest.options).expect_err("the reduced run fails");
    let words = smallest.to_string();
    assert!(words.contains("replay --seed 0 --hours") && words.contains("--bug no-causal-gate"), "{words}");
    let of_history = sim::Failure { options: Options { only_history: true, ..options }, ..*smallest };
    assert!(of_history.to_string().contains(" --only-history"), "{of_history}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let options = Options { hours: 0.01, ..Options::default() };
    for seed in 0..3 {
        let runs = [(); 2].map(|()| sim::run(seed, &options).map(|figures| figures.trace));
        match runs {
            [Ok(one), Ok(other)] => assert_eq!(one, other, "seed {seed}"),
            [Err(failure), _] | [_, Err(failure)] => panic!("{failure}"),
        }
    }
}

// -- histories ---------------------------------------------------------------------------

/// Bugs that are noticed in the history, each by another checker.
const NOTICED_IN_HISTORY: [(Fault, &str); 3] = [
    (Fault::Engine(Bug::AbsenceAnswered), "forgotten"),
    (Fault::Engine(Bug::RangeKillByReceiver), "adds"),
    (Fault::SyncSkipped, "listing"),
];

#[test]
fn checkers_notice_bugs_in_the_history_alone() {
    for (bug, by) in NOTICED_IN_HISTORY {
        // Only the checkers look for violations.
        let options = Options { hours: 0.01, bug: Some(bug), only_history: true, ..Options::default() };
        let seed = planted::find(by, bug, SEEDS_MAX, |seed| {
            let (_, saw) = sim::run_with_history(seed, &options);
            checker::violations(&saw).iter().any(|violation| violation.checker == by)
        });
        // The violation must come from the bug.
        let (_, saw) = sim::run_with_history(seed, &Options { bug: None, ..options });
        assert_eq!(checker::violations(&saw), [], "without {bug} too");
    }
}

#[test]
fn a_history_is_read_back_as_it_was_written() {
    let (outcome, saw) = sim::run_with_history(1, &Options { hours: 0.01, ..Options::default() });
    outcome.expect("the run succeeds");
    let mut lines = Vec::new();
    saw.write(&mut lines).expect("a write in memory succeeds");
    let history = History::read(lines.as_slice()).expect("the history is valid");
    assert!(history.ops.len() > 300 && history == saw, "{} requests", history.ops.len());
    assert_eq!(checker::violations(&history), []);
}

#[test]
fn each_checker_notices_a_changed_history() {
    let (_, saw) = sim::run_with_history(1, &Options { hours: 0.01, ..Options::default() });
    assert_eq!(checker::changes::unnoticed(&saw), [""; 0]);
    let unnoticed = checker::changes::unnoticed(&History::default());
    assert_eq!(unnoticed.len(), checker::CHECKERS.len(), "a history without requests proves nothing");
}
