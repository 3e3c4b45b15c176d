//! The rounds of queue databases: a schedule for each rule, which a planted bug makes fail.

use crate::commands::say;
use crate::queue_homes::{
    homes, job, now, pass, pass_losing, propose, run, run_without, set_majority, verdict, with_home,
};
use meridian_core::base::id::{OriginId, RequestId};
use meridian_core::base::name::Bucket;
use meridian_core::base::planted::Bug;
use meridian_core::causal::cell::Type;
use meridian_core::cluster::coordinator::QueueMajority;
use meridian_core::message::Message;
use meridian_core::message::promise::{PromiseContent, PromiseMessage, PromiseRequest};
use meridian_core::message::queue_round::VoteMessage;
use meridian_core::node::{
    AtomicBatch, Condition, Input, Level, Operation, Output, Request, RoundStart, RoundTicket, Wait,
};
use meridian_core::replica::write::WriteRequest;
use meridian_core::store::storage::Space;
use meridian_core::types::Refusal;
use meridian_redis::reply::Reply;
use meridian_tests::lab::{Lab, Nobody, SHARD, bucket, config, increment, key, node_id};

/// Returns the answer of a node's replica.
fn shown(lab: &mut Lab, at: usize, line: &str) -> String {
    say(lab, at, &format!("SELECT 16; {line}"))
}

/// Lets the first node commit a round with the votes of some others. No other node learns of that.
fn commit_with(lab: &mut Lab, voters: &[usize], lines: &str) {
    let ticket = propose(lab, 0, lines).1;
    assert!(voters.iter().all(|voter| vote(lab, *voter, ticket) || Some(voter) != voters.last()));
    (0..lab.members.len()).for_each(|at| drop(lab.take_messages(at)));
}

/// Lets a holder answer the first node. Returns true if that commits the round.
fn vote(lab: &mut Lab, voter: usize, ticket: Option<RoundTicket>) -> bool {
    lab.carry(0, voter);
    lab.carry(voter, 0);
    verdict(lab, 0, ticket) == Some(true)
}

fn has_deltas(message: &Message) -> bool {
    matches!(message, Message::Fresh { .. } | Message::Missing { .. })
}

/// The rows of the table are those that merged late without rounds.
#[test]
fn a_write_of_a_home_that_was_cut_off_never_undoes_an_answered_one() {
    for (before, unanswered, answered, read, expected) in [
        ("DEL id", "INCR id; HSET job:1 a 1", "INCR id; HSET job:1 b 1", "HKEYS job:1", "b"),
        ("DEL jobs", "RPUSH jobs a", "RPUSH jobs a; LREM jobs 0 a", "LLEN jobs", "0"),
        ("DEL meta", "HSET meta paused 1", "HSET meta paused 1; HDEL meta paused", "HLEN meta", "0"),
        ("RPUSH jobs a", "LMOVE jobs working LEFT LEFT", "LLEN working", "LRANGE jobs 0 -1", "a"),
        ("RPUSH jobs a", "LPOP jobs; INCR done", "LLEN jobs", "LRANGE jobs 0 -1", "a"),
        ("SET stock 1", "DECR stock", "DECR stock", "GET stock", "0"),
        ("RPUSH mail a", "EXPIRE mail 8", "RPUSH mail b; PERSIST mail", "LRANGE mail 0 -1", "a b"),
        ("DEL lock", "ZADD lock 1 ada", "ZADD lock 1 bob", "ZRANGE lock 0 -1", "bob"),
        ("SET secret s", "GETDEL secret", "GETDEL secret; SET secret t", "GET secret", "t"),
    ] {
        let lab = &mut with_home(3, None);
        run(lab, 0, before);
        let ticket = propose(lab, 0, unanswered).1;
        pass(lab, 4_000, &[0]);
        assert_eq!(homes(lab), [1]);
        run_without(lab, 1, answered, &[0]);
        assert_ne!(verdict(lab, 0, ticket), Some(true));
        crate::wipes::restart(lab, 0);
        pass(lab, 10_000, &[]);
        assert_eq!([0, 1, 2].map(|at| shown(lab, at, read)), [expected; 3], "{unanswered}");
    }
}

#[test]
fn the_next_home_has_a_round_that_only_the_last_one_has_applied() {
    use Bug::{HomeLacksWrites, RepliesNotRepeated, RoundInMemory, RoundNotRepeated};
    for (voter, bug) in [
        (1, None),
        (2, None),
        (1, Some(RoundNotRepeated)),
        (2, Some(HomeLacksWrites)),
        (2, Some(RoundInMemory)),
        (1, Some(RepliesNotRepeated)),
    ] {
        let lab = &mut with_home(3, bug);
        commit_with(lab, &[voter], "RPUSH l a b; LPOP l");
        if bug != Some(HomeLacksWrites) {
            crate::wipes::restart(lab, voter);
        }
        pass(lab, 8_000, &[0]);
        let has_reply = lab.news.iter().any(|(at, output)| *at > 0 && matches!(output, Output::KeptReply(_)));
        let list = shown(lab, homes(lab)[0], "LRANGE l 0 -1");
        assert_eq!(list == "b" && has_reply, bug.is_none(), "{bug:?}");
    }
}

#[test]
fn a_third_home_does_not_revive_a_round_that_the_second_has_answered_without() {
    for bug in [None, Some(Bug::NoOpeningRound)] {
        let lab = &mut with_home(3, bug);
        propose(lab, 0, "RPUSH l a");
        let opens = |vote: &VoteMessage| vote.round.is_some() && vote.accepted.term == vote.term;
        pass_losing(lab, 4_500, |from, to, message| {
            from == 0 || to == 0 || from == 1 && matches!(message, Message::Vote(vote) if opens(&vote))
        });
        let has_answered = homes(lab) == [1];
        pass(lab, 8_000, &[1]);
        assert_eq!(shown(lab, homes(lab)[0], "LLEN l"), "1");
        assert_eq!(has_answered, bug.is_some());
    }
}

#[test]
fn a_round_waits_for_the_writes_to_other_keys_on_which_it_depends() {
    for bug in [None, Some(Bug::BaseIgnored)] {
        let lab = &mut with_home(3, bug);
        say(lab, 0, "SET other 2");
        let ticket = propose(lab, 0, "RPUSH l a").1;
        pass_losing(lab, 1_000, |_, _, message| has_deltas(&message));
        assert_eq!(verdict(lab, 0, ticket).is_some(), bug.is_some());
        lab.reconnect(0, 1);
        pass(lab, 1_000, &[]);
        assert_eq!((verdict(lab, 0, ticket), shown(lab, 1, "LLEN l")), (Some(true), "1".into()));
    }
}

#[test]
fn a_dot_of_a_round_that_was_dropped_is_not_proposed_again() {
    for bug in [None, Some(Bug::RoundOriginReused)] {
        let lab = &mut with_home(5, bug);
        propose(lab, 0, "SET k dropped");
        lab.carry(0, 4);
        pass(lab, 4_000, &[0, 4]);
        pass(lab, 3_000, &[4]);
        lab.step(1, Input::Retire);
        pass(lab, 1_000, &[4]);
        run_without(lab, 0, "SET k answered", &[4]);
        pass_losing(lab, 3_000, |_, _, message| has_deltas(&message));
        pass(lab, 3_000, &[]);
        assert_eq!(lab.content(4) == lab.content(0), bug.is_none());
    }
}

#[test]
fn a_new_disk_votes_only_with_the_round_that_it_has_forgotten() {
    for bug in [None, Some(Bug::VoteNotCopied)] {
        let lab = &mut with_home(3, bug);
        commit_with(lab, &[1], "RPUSH l a");
        lab.wipe(1);
        lab.name_members();
        pass(lab, 10_000, &[0]);
        assert_eq!(homes(lab).len(), usize::from(bug.is_some()), "a home would lack the round");
        pass(lab, 5_000, &[]);
        pass(lab, 8_000, &[0]);
        assert_eq!(shown(lab, homes(lab)[0], "LLEN l"), "1");
    }
}

#[test]
fn a_new_disk_copies_the_votes_only_when_its_forgotten_answer_no_longer_counts() {
    for bug in [None, Some(Bug::LostVoteAsksAtOnce)] {
        let lab = &mut with_home(5, bug);
        let ticket = propose(lab, 0, "RPUSH l a").1;
        assert!(!vote(lab, 1, ticket));
        let late = lab.take_messages(2);
        lab.wipe(1);
        lab.name_members();
        pass(lab, 500, &[0]);
        lab.put_messages(2, late);
        assert!(vote(lab, 2, ticket));
        pass_losing(lab, 4_000, |from, to, it| from == 0 || to == 0 || matches!(it, Message::Promise(_)));
        pass(lab, 6_000, &[0, 2]);
        assert_eq!(shown(lab, homes(lab)[0], "LLEN l") == "1", bug.is_none());
    }
}

#[test]
fn a_region_that_was_forced_out_loses_against_the_rounds_since() {
    for bug in [None, Some(Bug::TermWithoutEpoch)] {
        let lab = &mut with_home(5, bug);
        set_majority(lab, &[0, 1, 2, 3, 4], &QueueMajority::Within("eu".into()), 1);
        pass(lab, 3_000, &[]);
        set_majority(lab, &[3, 4], &QueueMajority::Within("us".into()), 2);
        let is_cut = |from: usize, to: usize| (from < 3) != (to < 3);
        // The old region has several homes meanwhile.
        for _ in 0..3 {
            let home = homes(lab)[0];
            pass_losing(lab, 5_000, |from, to, _| is_cut(from, to) || from == home || to == home);
            (0..5).for_each(|at| drop(lab.step(at, Input::WantHome(SHARD))));
        }
        let ticket = propose(lab, 3, "RPUSH l a").1;
        lab.carry(3, 4);
        lab.carry(4, 3);
        assert_eq!(verdict(lab, 3, ticket), Some(true));
        set_majority(lab, &[0, 1, 2, 4], &QueueMajority::All, 3);
        pass(lab, 10_000, &[2, 3]);
        assert_eq!(shown(lab, homes(lab)[0], "LLEN l") == "1", bug.is_none());
    }
}

#[test]
fn no_read_sees_a_key_expire_that_an_open_round_keeps() {
    for bug in [None, Some(Bug::ReadDuringRound)] {
        let lab = &mut with_home(3, bug);
        run(lab, 0, "SET k v PX 500");
        propose(lab, 0, "PERSIST k");
        pass(lab, 800, &[0]);
        let now = now(lab);
        assert_eq!(lab.members[0].node.begin_round(now, SHARD) == RoundStart::Busy, bug.is_none());
        assert_eq!(shown(lab, 0, "EXISTS k"), "0");
        pass(lab, 500, &[]);
        assert_eq!(run(lab, 0, "EXISTS k").replies, [Reply::Integer(1)]);
    }
}

#[test]
fn a_read_at_quorum_waits_for_a_round_that_only_its_home_has_applied() {
    for bug in [None, Some(Bug::OpenRoundUnread)] {
        let lab = &mut with_home(3, bug);
        commit_with(lab, &[1], "RPUSH l a");
        let until = [Condition::Newest(Level::Quorum), Condition::Committed(Level::Quorum)];
        for (id, until) in (0..).map(RequestId).zip(until) {
            lab.step(2, Input::Wait { id, wait: Wait { shard: SHARD, until, deadline_ms: u64::MAX } });
        }
        let ended = |lab: &Lab| lab.news.iter().filter(|(_, it)| matches!(it, Output::Waited { .. })).count();
        pass(lab, 1_000, &[0]);
        assert_eq!(ended(lab), 1 + usize::from(bug.is_some()), "reads of other keys do not wait");
        pass(lab, 4_000, &[0]);
        assert_eq!((ended(lab), shown(lab, 2, "LLEN l")), (2, "1".into()));
    }
}

#[test]
fn no_purge_deletes_a_key_that_an_open_round_keeps() {
    for bug in [None, Some(Bug::OpenRoundUnread)] {
        let lab = &mut with_home(3, bug);
        run(lab, 0, "SET k v PX 500");
        propose(lab, 0, "PERSIST k");
        lab.carry(0, 1);
        pass_losing(lab, 8_000, |_, _, message| matches!(message, Message::Vote(_)));
        pass(lab, 5_000, &[]);
        assert_eq!(run(lab, homes(lab)[0], "EXISTS k").replies, [bug.is_none().into()]);
    }
}

/// A holder that has left may have a round that keeps the key, and return before the next home.
#[test]
fn no_purge_deletes_a_key_between_a_change_of_the_majority_and_the_next_home() {
    let lab = &mut with_home(5, None);
    run(lab, 0, "SET k v PX 5000");
    let heads = lab.rows(0, Space::Head).len();
    set_majority(lab, &[0, 1, 2, 3, 4], &QueueMajority::All, 1);
    pass_losing(lab, 30_000, |_, _, message| matches!(message, Message::Promise(_)));
    assert_eq!(lab.rows(0, Space::Head).len(), heads);
    pass(lab, 15_000, &[]);
    assert_eq!(lab.rows(0, Space::Head).len(), heads - 1);
}

/// The absent holder may have a round that keeps the key, and return before the next home.
#[test]
fn only_a_home_purges_without_all_holders() {
    let lab = &mut with_home(3, None);
    run(lab, 0, "SET k v PX 5000");
    pass(lab, 1_000, &[]);
    let heads = lab.rows(1, Space::Head).len();
    propose(lab, 0, "PERSIST k");
    (0..3).for_each(|at| lab.set_ahead(at, 2 * config().expiry_grace_ms));
    pass_losing(lab, 40_000, |from, to, message| {
        from == 0 || to == 0 || matches!(message, Message::Promise(_))
    });
    assert_eq!(lab.rows(1, Space::Head).len(), heads);
    pass(lab, 60_000, &[0]);
    assert_eq!(lab.rows(1, Space::Head).len(), heads - 1);
}

#[test]
fn a_holder_that_has_switched_supports_no_home_without_rounds() {
    for bug in [None, Some(Bug::OldHomeSupported)] {
        let lab = &mut with_home(3, bug);
        pass(lab, 65_000, &[]);
        let request = PromiseRequest {
            run: OriginId(1),
            asked_ms: 1,
            holders_since: 0,
            majority_since: 0,
            deltas: 0,
            is_home: true,
            lacks_room: false,
            has_rounds: false,
        };
        let message =
            Message::Promise(PromiseMessage { shard: SHARD, request, content: PromiseContent::Ask });
        lab.take_messages(0);
        lab.step(1, Input::Message { from: node_id(0), message });
        assert_eq!(lab.take_messages(0).len(), usize::from(bug.is_some()));
    }
}

#[test]
fn a_unit_that_is_undone_leaves_the_others_of_its_round() {
    let lab = &mut with_home(3, None);
    let crosses = "EVAL redis.call('RPUSH','l','x')redis.call('SELECT',0)redis.call('GET','k') 0";
    let replies = run(lab, 0, &format!("RPUSH l a; {crosses}; RPUSH l b")).replies;
    assert!(matches!(&replies[..], [Reply::Integer(1), Reply::Error(_), Reply::Integer(2)]), "{replies:?}");
    assert_eq!([0, 1, 2].map(|at| shown(lab, at, "LRANGE l 0 -1")), ["a b"; 3]);
    assert!((0..3).all(|at| lab.root(at).is_some() && lab.root(at) == lab.root(0)));
}

#[test]
fn a_flush_is_committed_although_no_log_can_tell_what_it_leaves() {
    let lab = &mut with_home(3, None);
    run(lab, 0, "RPUSH l a; INCR n");
    let ticket = propose(lab, 0, "FLUSHDB; INCR n").1;
    let held = [1, 2].map(|at| lab.take_messages(at));
    say(lab, 0, &["SET other 1"; 10_001].join(";"));
    lab.exchange();
    [1, 2].into_iter().zip(held).for_each(|(at, messages)| lab.deliver(at, messages));
    lab.exchange();
    assert_eq!(verdict(lab, 0, ticket), Some(true));
    assert_eq!([0, 1, 2].map(|at| shown(lab, at, "LLEN l; MGET n l")), ["1 Null"; 3]);
    crate::wipes::settle(lab);
}

#[test]
fn a_round_spends_no_rights_to_a_counter_of_another_bucket() {
    let lab = &mut with_home(3, None);
    let request = |(bucket, named)| {
        let operation = Operation::Write(WriteRequest { named, ..WriteRequest::of(increment(1)) });
        Request { bucket, key: key("k"), operation }
    };
    let requests = [(Bucket::of_database(16), None), (bucket(), Some(Type::Bounded))].map(request);
    let batch = AtomicBatch::new(lab.config.shards, requests.into()).expect("there is one shard");
    let (now, member) = (now(lab), &mut lab.members[0]);
    assert_eq!(member.node.begin_round(now, SHARD), RoundStart::Begun);
    member.node.step(now, &member.disk, Input::Batch { id: RequestId(0), batch }).expect("the disk works");
    let refused =
        meridian_core::node::Reply::BatchRefused { position: 1, refusal: Refusal::StockBesideQueue };
    assert_eq!((member.node.take_reply(), member.node.end_round(now, Vec::new())), (refused, None));
}

/// Lets the first node make a round for 5 s, in which the others have clients.
fn run_long_script(lab: &mut Lab, reminds: bool) -> Option<RoundTicket> {
    let began = now(lab);
    let member = &mut lab.members[0];
    assert_eq!(member.node.begin_round(began, SHARD), RoundStart::Begun);
    let run = &mut job("INCR runs");
    member.node.transaction(began, &member.disk, |it| run.step(it, &Nobody)).expect("the disk works");
    let reminder = member.node.round_draft().expect("the round is being made").reminder.clone();
    for _ in 0..50 {
        lab.now_ms += 100;
        for (to, message) in reminder.messages().filter(|_| reminds) {
            let at = (1..3).find(|at| node_id(*at) == to).expect("a holder");
            lab.step(at, Input::Message { from: node_id(0), message });
        }
        (1..3).for_each(|at| drop(lab.step(at, Input::Tick)));
        for (from, to) in [(1, 2), (2, 1)].repeat(4) {
            lab.carry(from, to);
        }
    }
    let ended = now(lab);
    let ticket = lab.members[0].node.end_round(ended, Vec::new());
    lab.step(0, Input::Round);
    ticket
}

#[test]
fn a_home_that_reminds_its_holders_commits_a_script_of_five_seconds() {
    for reminds in [true, false] {
        let lab = &mut with_home(3, None);
        let ticket = run_long_script(lab, reminds);
        pass(lab, 3_000, &[]);
        assert_eq!(verdict(lab, 0, ticket), Some(reminds));
        assert_eq!([0, 1, 2].map(|at| shown(lab, at, "EXISTS runs") == "1"), [reminds; 3]);
    }
}

#[test]
fn a_home_needs_new_promises_after_a_long_script() {
    for bug in [None, Some(Bug::LongRoundKeepsLease)] {
        let lab = &mut with_home(3, bug);
        run_long_script(lab, false);
        assert_eq!(homes(lab).len(), if bug.is_some() { 2 } else { 1 });
    }
}

#[test]
fn a_home_that_stops_during_a_long_script_commits_it_first() {
    let lab = &mut with_home(3, None);
    let ticket = run_long_script(lab, true);
    lab.step(0, Input::Retire);
    pass(lab, 1_000, &[]);
    assert_eq!(verdict(lab, 0, ticket), Some(true));
    assert_eq!((homes(lab).contains(&0), shown(lab, 1, "GET runs")), (false, "1".into()));
}

/// The rounds of `propose` name the job 1.
#[test]
fn the_next_home_runs_a_job_again_only_if_it_knows_that_no_round_has_it() {
    for (voters, bug, is_new) in [
        (&[][..], None, [true, true]),
        (&[1], None, [false, true]),
        // The next home gets this round only when it is closed, and has lost its names.
        (&[2], None, [false, false]),
        (&[2], Some(Bug::MissedRoundIgnored), [true, true]),
    ] {
        let lab = &mut with_home(3, bug);
        pass(lab, 100, &[]);
        let sent_ms = lab.now_ms;
        let ticket = propose(lab, 0, "RPUSH l a").1;
        assert!(voters.iter().all(|voter| vote(lab, *voter, ticket)));
        if voters == [2] {
            lab.carry(0, 2);
        }
        (0..3).for_each(|at| drop(lab.take_messages(at)));
        pass(lab, 4_000, &[0]);
        assert_eq!(homes(lab), [1]);
        assert_eq!(shown(lab, 1, "LLEN l"), voters.len().to_string());
        let (now, node) = (now(lab), &mut lab.members[1].node);
        assert_eq!(node.begin_round(now, SHARD), RoundStart::Begun);
        assert_eq!([1, 2].map(|name| node.is_new_job(SHARD, name, Some(sent_ms))), is_new, "{voters:?}");
        assert!(!node.is_new_job(SHARD, 2, Some(0)), "the node has not seen the rounds before its start");
    }
}

#[test]
fn a_holder_that_has_missed_rounds_learns_that_while_the_database_is_idle() {
    let lab = &mut with_home(3, None);
    run_without(lab, 0, "RPUSH l a", &[1]);
    pass(lab, 2_000, &[1]);
    pass(lab, 5_000, &[]);
    let sent_ms = lab.now_ms;
    pass(lab, 4_000, &[0]);
    assert_eq!(homes(lab), [1]);
    let (now, node) = (now(lab), &mut lab.members[1].node);
    assert_eq!(node.begin_round(now, SHARD), RoundStart::Begun);
    assert!(node.is_new_job(SHARD, 2, Some(sent_ms)));
}
