//! The homes of queue databases. The simulator checks them under faults.

use meridian_core::base::codec::Encode as _;
use meridian_core::base::planted::{Bug, Planted};
use meridian_core::cluster::coordinator::{QueueMajority, QueueRules};
use meridian_core::message::Message;
use meridian_core::message::queue_round::KeptReply;
use meridian_core::node::{Config, HomeState, Input, Members, Now, Output, Room, RoundStart, RoundTicket};
use meridian_core::types::Refusal;
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Next, Run, Unit};
use meridian_redis::reply::Reply;
use meridian_redis::terms::Terms;
use meridian_tests::lab::{Lab, Nobody, SHARD, config, node_id};
use std::cell::RefCell;

fn state(lab: &Lab, at: usize) -> HomeState {
    let of_node = |(from, output): &(usize, Output)| match output {
        Output::Home { state, .. } if *from == at => Some(*state),
        _ => None,
    };
    lab.news.iter().rev().find_map(of_node).unwrap_or_default()
}

pub(crate) fn homes(lab: &Lab) -> Vec<usize> {
    (0..lab.members.len()).filter(|at| state(lab, *at).tenure.admits(lab.now_ms)).collect()
}

/// Lets time pass, while some nodes hear nothing and are not heard.
pub(crate) fn pass(lab: &mut Lab, ms: u64, silent: &[usize]) {
    let most = pass_losing(lab, ms, |from, to, _| silent.contains(&from) || silent.contains(&to));
    assert!(most <= 1, "two homes before {} ms", lab.now_ms);
}

/// Lets time pass, while some messages are lost. Returns the highest number of homes at one time.
pub(crate) fn pass_losing(lab: &mut Lab, ms: u64, is_lost: impl Fn(usize, usize, Message) -> bool) -> usize {
    let mut most = 0;
    for _ in 0..ms / 100 {
        lab.tick_all(100);
        deliver_all(lab, &is_lost);
        most = most.max(homes(lab).len());
    }
    most
}

fn deliver_all(lab: &mut Lab, is_lost: impl Fn(usize, usize, Message) -> bool) {
    for to in (0..8).flat_map(|_| 0..lab.members.len()).collect::<Vec<_>>() {
        let mut messages = lab.take_messages(to);
        messages.retain(|(from, bytes)| !is_lost(*from, to, Message::from_bytes(bytes).expect("a message")));
        lab.deliver(to, messages);
    }
}

/// Returns nodes that all have clients, and of which the first is the home.
pub(crate) fn with_home(count: usize, bug: Option<Bug>) -> Lab {
    with_home_of(count, Config { planted: bug.map(Planted::bug).unwrap_or_default(), ..config() })
}

/// Like [`with_home`], before the version switch.
pub(crate) fn with_old_home(count: usize) -> Lab {
    with_home_of(count, Config { holds_version: true, ..config() })
}

fn with_home_of(count: usize, config: Config) -> Lab {
    let mut lab = Lab::with(count, config);
    lab.step_ms = 0;
    lab.name_members();
    crate::commands::say(&mut lab, 0, "SET other 1");
    pass(&mut lab, 4_000, &[]);
    (0..count).for_each(|at| drop(lab.step(at, Input::WantHome(SHARD))));
    pass(&mut lab, 500, &[]);
    assert_eq!(homes(&lab), [0]);
    lab
}

pub(crate) fn now(lab: &Lab) -> Now {
    Now { mono_ms: lab.now_ms, wall_ms: lab.now_ms }
}

/// Returns a job for the database 16, whose commands `;` separates.
pub(crate) fn job(lines: &str) -> Run {
    let unit = |line: &str| {
        Unit::Command(Command::new(16, line.split_whitespace().map(Vec::from).collect()).expect("a command"))
    };
    Run::new(Job {
        units: lines.split(';').map(unit).collect(),
        terms: Terms::unlimited(1 << 20).into(),
        shards: None,
    })
}

/// Runs a [`job`]. No peer has its round yet.
pub(crate) fn propose(lab: &mut Lab, at: usize, lines: &str) -> (Run, Option<RoundTicket>) {
    let mut run = job(lines);
    let (now, member) = (now(lab), &mut lab.members[at]);
    assert_ne!(member.node.begin_round(now, SHARD), RoundStart::Busy, "{lines:.80}");
    // A script that takes a while ends its step.
    for _ in lines.split(';') {
        member.node.transaction(now, &member.disk, |it| run.step(it, &Nobody)).expect("the disk works");
    }
    let ticket = member.node.end_round(now, vec![KeptReply { id: 1, bytes: Vec::new() }]);
    lab.step(at, Input::Round);
    (run, ticket)
}

pub(crate) fn verdict(lab: &Lab, at: usize, ticket: Option<RoundTicket>) -> Option<bool> {
    ticket.expect("the job has written").verdict(&lab.members[at].node)
}

/// Like [`propose`], and commits the round at once.
pub(crate) fn run(lab: &mut Lab, at: usize, lines: &str) -> Run {
    run_without(lab, at, lines, &[])
}

/// Like [`run`], while some nodes hear nothing.
pub(crate) fn run_without(lab: &mut Lab, at: usize, lines: &str, silent: &[usize]) -> Run {
    let (run, ticket) = propose(lab, at, lines);
    deliver_all(lab, |from, to, _| silent.contains(&from) || silent.contains(&to));
    assert!(ticket.is_none() || verdict(lab, at, ticket) == Some(true), "{lines:.80} is not committed");
    run
}

#[test]
fn only_the_home_writes_and_only_in_a_round() {
    let lab = &mut with_home(3, None);
    assert_eq!(run(lab, 1, "RPUSH l a").next(), Next::Refused(Refusal::NoHome));
    assert_eq!(state(lab, 1).other, Some(node_id(0)));
    let before = lab.vector(0);
    assert!(propose(lab, 0, "LLEN l; LPOP l").1.is_none(), "a job that writes nothing is answered at once");
    let ticket = propose(lab, 0, "RPUSH l a").1;
    assert_eq!((verdict(lab, 0, ticket), lab.vector(0)), (None, before));
    lab.exchange();
    assert_eq!(verdict(lab, 0, ticket), Some(true));
    assert_eq!([lab.vector(1), lab.vector(2)], [lab.vector(0), lab.vector(0)]);
    assert!(propose(&mut with_home(1, None), 0, "RPUSH l a").1.is_none(), "a sole holder needs no round");
}

#[test]
fn before_the_switch_only_a_job_that_removes_is_answered_at_once() {
    let lab = &mut with_old_home(3);
    assert_eq!(run(lab, 1, "RPUSH l a").next(), Next::Refused(Refusal::NoHome));
    assert!(
        run(lab, 0, "RPUSH l a b c d; ZADD z 1 a 2 b; SADD s a b; HSET h a 1 b 2; SET k v; EXPIRE l 99")
            .needs_copies()
    );
    for line in ["LPOP l", "ZPOPMIN z", "SPOP s", "HDEL h a", "GETDEL k"] {
        assert!(!run(lab, 0, line).needs_copies(), "{line}");
    }
    for line in ["LLEN l", "LPOP none", "EXPIRE l 999", "LMOVE l m LEFT LEFT", "LPOP l; SET k v"] {
        assert!(run(lab, 0, line).needs_copies(), "{line}");
    }
}

#[test]
fn before_the_switch_a_home_confirms_only_what_a_majority_has_within_its_tenure() {
    let lab = &mut with_old_home(5);
    run(lab, 0, "RPUSH l a");
    let (id, deltas) = (state(lab, 0).tenure.id, lab.replica(0).vector().deltas());
    propose(lab, 0, "RPUSH l b");
    pass(lab, 1_000, &[0]);
    assert_eq!([deltas, deltas + 1].map(|it| state(lab, 0).tenure.confirms(id, it)), [Some(true), None]);
    pass(lab, 3_000, &[0]);
    assert_eq!(homes(lab), [1]);
    pass(lab, 4_000, &[]);
    assert_eq!((homes(lab), lab.vector(0)), (vec![1], lab.vector(1)));
    assert_eq!(state(lab, 0).tenure.confirms(id, deltas + 1), Some(false));
}

#[test]
fn a_home_that_stops_or_is_slow_commits_its_round_and_hands_over_at_once() {
    for input in [Input::Retire, Input::SlowSyncs(400)] {
        let lab = &mut with_home(3, None);
        pass(lab, 1_000, &[]);
        let ticket = propose(lab, 0, "RPUSH l a").1;
        lab.step(0, input);
        pass(lab, 200, &[]);
        assert_eq!((homes(lab), verdict(lab, 0, ticket)), (vec![1], Some(true)));
        pass(lab, 5_000, &[]);
        assert_eq!(homes(lab), [1]);
    }
}

#[test]
fn a_second_hand_over_is_as_fast_as_the_first() {
    let lab = &mut with_home(3, None);
    pass(lab, 1_000, &[]);
    for (home, ms) in [(0, 700), (1, 200)] {
        lab.step(home, Input::Retire);
        pass(lab, ms, &[]);
        assert_eq!(homes(lab), [home + 1]);
    }
}

#[test]
fn a_database_without_clients_has_no_home() {
    let lab = &mut with_home(3, None);
    pass(lab, 61_000, &[]);
    assert_eq!((homes(lab), state(lab, 1).other), (vec![], None));
}

#[test]
fn a_holder_that_has_forgotten_its_promise_helps_no_second_home() {
    for bug in [None, Some(Bug::PromiseAfterStart)] {
        let lab = &mut with_home(3, bug);
        pass(lab, 4_000, &[1]);
        crate::wipes::restart(lab, 2);
        let most = pass_losing(lab, 5_000, |from, to, _| from == 0 || to == 0);
        assert_eq!((most, homes(lab)), (1 + usize::from(bug.is_some()), vec![1]));
    }
}

#[test]
fn a_new_home_serves_only_with_the_committed_writes() {
    let lab = &mut with_home(3, None);
    run_without(lab, 0, "RPUSH l a", &[1]);
    pass_losing(lab, 5_000, |from, to, it| from == 0 || to == 0 || matches!(it, Message::Missing { .. }));
    assert!(homes(lab).iter().all(|home| lab.vector(*home) == lab.vector(0)));
    pass(lab, 10_000, &[0]);
    assert_eq!((homes(lab).len(), lab.vector(1)), (1, lab.vector(0)));
}

/// Returns three nodes, of which one lacks several portions of what the home has committed.
fn with_one_behind(behind: usize) -> Lab {
    let mut lab = with_home(3, None);
    for _ in 0..6 {
        run_without(&mut lab, 0, &format!("RPUSH l {}", "x".repeat(100_000)), &[behind]);
    }
    pass(&mut lab, 500, &[behind]);
    lab
}

#[test]
fn a_fail_over_needs_no_answer_to_an_ordinary_pull() {
    for behind in [1, 2] {
        let lab = &mut with_one_behind(behind);
        pass_losing(lab, 4_000, |from, to, message| {
            from == 0
                || to == 0
                || matches!(message, Message::Missing { number, .. } if number != Message::EXPRESS)
        });
        assert_eq!(homes(lab), [1]);
        assert_eq!([lab.vector(1), lab.vector(2)], [lab.vector(0), lab.vector(0)]);
    }
}

/// Lets time pass while no delta arrives. Returns the sorted recipients of express portions.
fn express_recipients(lab: &mut Lab, ms: u64, silent: &[usize]) -> Vec<usize> {
    let recipients = RefCell::new(Vec::new());
    pass_losing(lab, ms, |from, to, message| {
        if matches!(message, Message::Missing { number: Message::EXPRESS, .. }) {
            recipients.borrow_mut().push(to);
        }
        silent.contains(&from)
            || silent.contains(&to)
            || matches!(message, Message::Fresh { .. } | Message::Relay { .. } | Message::Missing { .. })
    });
    let mut recipients = recipients.into_inner();
    recipients.sort_unstable();
    recipients
}

#[test]
fn express_deltas_are_sent_again_only_on_a_new_connection() {
    for behind in [1, 2] {
        let lab = &mut with_one_behind(behind);
        assert_eq!(express_recipients(lab, 10_000, &[0]), [behind]);
        lab.reconnect(1, 2);
        assert_eq!(express_recipients(lab, 10_000, &[0]), [behind]);
    }
}

#[test]
fn express_deltas_cross_to_another_region_once() {
    let lab = &mut with_home(5, None);
    set_majority(lab, &[0, 1, 2, 3, 4], &QueueRules::default().majority, 0);
    pass(lab, 1_000, &[]);
    crate::commands::say(lab, 0, "SET other 2");
    propose(lab, 0, "RPUSH l a");
    assert_eq!(express_recipients(lab, 2_000, &[]), [1, 2, 3]);
}

#[test]
fn a_new_home_leaves_a_lock_to_its_holder_for_a_second_more() {
    let lab = &mut with_home(3, None);
    run(lab, 0, "SET lock ada NX PX 6000; SET freed ada NX PX 6000");
    pass(lab, 500, &[]);
    pass(lab, 5_000, &[0]);
    assert_eq!(
        run_without(lab, 1, "DEL freed; SET own bob NX PX 500", &[0]).replies,
        [true.into(), Reply::OK]
    );
    pass(lab, 1_400, &[0]);
    let replies = run_without(
        lab,
        1,
        "SET lock bob NX; SET lock bob NX GET; SETNX lock bob; SETNX freed 1; SETNX own 1",
        &[0],
    )
    .replies;
    assert_eq!(replies, [Reply::Null, Reply::bulk("ada"), false.into(), true.into(), true.into()]);
    pass(lab, 100, &[0]);
    assert_eq!(run(lab, 1, "SET lock bob NX").replies, [Reply::OK]);
}

#[test]
fn a_lock_keeps_its_time_when_the_home_follows_clocks_that_are_ahead() {
    let lab = &mut with_home(3, None);
    assert_eq!(run(lab, 0, "SET lock ada NX PX 6000").replies, [Reply::OK]);
    (1..3).for_each(|at| lab.set_ahead(at, 900));
    pass(lab, 5_900, &[]);
    assert_eq!(run(lab, 0, "GET lock; SETNX lock bob").replies, [Reply::Null, false.into()]);
    for _ in 0..2 {
        pass(lab, 300, &[]);
        assert_eq!(run(lab, 0, "SET lock bob NX PX 200").replies, [Reply::OK], "later locks end on time");
    }
}

/// Tells some of five nodes the majority. The first three lie in `eu`.
pub(crate) fn set_majority(lab: &mut Lab, nodes: &[usize], majority: &QueueMajority, since: u64) {
    for at in nodes {
        let regions = (0..5).map(|at| (node_id(at), if at < 3 { "eu" } else { "us" }.into())).collect();
        let queues = QueueRules { majority: majority.clone(), since, ..QueueRules::default() };
        let everywhere = Members::everywhere(node_id(*at), (0..5).filter(|peer| peer != at).map(node_id));
        lab.step(*at, Input::Members(Members { regions, queues, ..everywhere }));
    }
}

#[test]
fn a_region_that_counts_alone_serves_clients_elsewhere_and_is_left_only_with_both_majorities() {
    for bug in [None, Some(Bug::OneMajorityInChange)] {
        let lab = &mut with_home(5, bug);
        set_majority(lab, &[0, 1, 2, 3, 4], &QueueMajority::Within("eu".into()), 1);
        pass(lab, 125_000, &[]);
        assert_eq!(homes(lab).len(), 0);
        lab.step(4, Input::WantHome(SHARD));
        pass(lab, 300, &[]);
        assert_eq!((homes(lab), state(lab, 4).other), (vec![0], Some(node_id(0))));

        let ticket = propose(lab, 0, "RPUSH l a").1;
        set_majority(lab, &[2, 3, 4], &QueueMajority::Leaving("eu".into()), 2);
        let most = pass_losing(lab, 8_000, |from, to, _| (from < 2) != (to < 2));
        assert_eq!((most, verdict(lab, 0, ticket)), (1 + usize::from(bug.is_some()), Some(true)));
    }
}

#[test]
fn a_write_during_a_change_needs_both_majorities() {
    for (silent, is_confirmed) in [(&[1, 2][..], false), (&[2, 3, 4], false), (&[2, 3], true)] {
        let lab = &mut with_home(5, None);
        set_majority(lab, &[0, 1, 2, 3, 4], &QueueMajority::Entering("eu".into()), 1);
        pass(lab, 3_000, &[]);
        let home = homes(lab)[0];
        let silent: Vec<_> = silent.iter().map(|at| if *at == home { 0 } else { *at }).collect();
        let ticket = propose(lab, home, "RPUSH l a").1;
        pass(lab, 500, &silent);
        assert_eq!(verdict(lab, home, ticket), is_confirmed.then_some(true), "{silent:?}");
    }
}

#[test]
fn a_queue_is_drained_while_most_disks_are_nearly_full() {
    let lab = &mut with_home(3, None);
    lab.step(1, Input::Room(Room::Removals));
    pass(lab, 1_000, &[]);
    lab.step(2, Input::Room(Room::Removals));
    // The home does not know of the second disk yet. Other buckets share the shard.
    crate::commands::say(lab, 0, "SET other 2");
    let ticket = propose(lab, 0, "RPUSH l a b").1;
    pass(lab, 1_500, &[]);
    assert_eq!(verdict(lab, 0, ticket), Some(true));
    let replies = run(lab, 0, "RPUSH l c; LMOVE l taken LEFT LEFT").replies;
    assert!(
        matches!(&replies[..], [Reply::Error(text), Reply::Bulk(_)] if text.starts_with("OOM")),
        "{replies:?}"
    );

    (1..3).for_each(|at| drop(lab.step(at, Input::Room(Room::None))));
    propose(lab, 0, "LMOVE l taken LEFT LEFT");
    pass(lab, 3_000, &[]);
    assert_eq!(homes(lab).len(), 0, "clients must be refused, and not wait");
    lab.step(2, Input::Room(Room::Enough));
    pass(lab, 3_000, &[]);
    assert_eq!(run(lab, homes(lab)[0], "RPUSH l c").replies, [Reply::Integer(1)]);
}

#[test]
fn a_candidate_with_a_full_disk_does_not_keep_the_role_from_the_others() {
    for room in [Room::Removals, Room::None] {
        let lab = &mut with_home(5, None);
        lab.step(1, Input::Room(room));
        run(lab, 0, "RPUSH l a");
        pass(lab, 500, &[]);
        pass(lab, 8_000, &[0]);
        assert_eq!(homes(lab), [2], "{room:?}");
    }
}

#[test]
fn a_slow_home_does_not_take_its_role_back_while_its_release_waits_for_the_disk() {
    let lab = &mut with_home(3, None);
    pass(lab, 1_000, &[]);
    lab.step(0, Input::SlowSyncs(400));
    let is_late = |message| matches!(message, Message::Promise(promise) if !promise.is_early());
    pass_losing(lab, 3_600, |from, _, message| from == 0 && is_late(message));
    assert_eq!(homes(lab), [1]);
}

#[test]
fn a_node_whose_disk_was_slow_gets_the_role_only_after_a_minute_of_fast_syncs() {
    let lab = &mut with_home(2, None);
    pass(lab, 1_000, &[]);
    lab.step(0, Input::SlowSyncs(400));
    pass(lab, 1_000, &[]);
    lab.step(1, Input::Room(Room::Removals));
    for (ms, home) in [(50_000, 1), (15_000, 0)] {
        lab.step(0, Input::SlowSyncs(0));
        lab.step(1, Input::WantHome(SHARD));
        pass(lab, ms, &[]);
        assert_eq!(homes(lab), [home]);
    }
}

#[test]
fn a_slow_home_keeps_its_successor_while_that_waits_for_its_last_writes() {
    let lab = &mut with_home(3, None);
    pass(lab, 1_000, &[]);
    let id = state(lab, 0).tenure.id;
    propose(lab, 0, "RPUSH l a");
    lab.step(0, Input::SlowSyncs(400));
    let is_early = |message| matches!(message, Message::Promise(promise) if promise.is_early());
    pass_losing(lab, 2_500, |from, _, message| from == 0 && !is_early(message));
    pass(lab, 4_000, &[]);
    assert_eq!((homes(lab), state(lab, 0).tenure.id), (vec![1], id), "it has had no further tenure");
}
