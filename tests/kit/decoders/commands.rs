//! Redis commands as targets. Their arguments, paths, patterns and scripts are parsed only when
//! they run, so they run on two nodes in memory.
//!
//! An input has inline commands, and three more lines: `NODE` changes to the other node, `QUEUE` to
//! a queue database, and `PAUSE` lets the nodes exchange their writes and purge.

use super::Target;
use crate::lab::{Lab, Nobody, SHARD};
use meridian_core::base::name::DATABASES;
use meridian_core::node::{Input, Now, Output, RoundStart};
use meridian_redis::codec::{Parser, REQUEST_BYTES_MAX};
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Next, Run, Unit};
use meridian_redis::reply::Reply;
use meridian_redis::terms::Terms;
use std::time::Duration;

/// A short command may ask for a long reply.
const MEMORY_PER_BYTE: u64 = 32 << 20;
/// These limits are far below those of a node, so that an input reaches them quickly.
const VALUE_BYTES_MAX: usize = 16 << 10;
const SCRIPT_TIME_MAX: Duration = Duration::from_millis(20);

/// The targets differ only in their seeds.
pub const TARGETS: [Target; 2] = [
    Target { name: "redis-commands", check, seeds: || examples(false), memory_per_byte: MEMORY_PER_BYTE },
    Target { name: "redis-scripts", check, seeds: || examples(true), memory_per_byte: MEMORY_PER_BYTE },
];

/// Numbers at the limits of types. Mutations would hardly find them, so each of the highest bytes
/// stands for one, and replaces the number before it.
pub const EXTREMES: [&str; 16] = [
    "0",
    "-1",
    "2147483648",
    "4294967295",
    "281474976710655",
    "9007199254740993",
    "9223372036854775",
    "9223372036854775806",
    "9223372036854775807",
    "-9223372036854775807",
    "-9223372036854775808",
    "18446744073709551615",
    "1.7e308",
    "-1.7e308",
    "5e-324",
    "inf",
];

/// The reads in which both nodes must agree in the end. The seeds write to the key `k`.
const READS: &[u8] = b"DBSIZE\nGET k\nHGETALL k\nSCARD k\nZRANGE k 0 -1 WITHSCORES\nLRANGE k 0 -1\n\
    XINFO STREAM k\nJSON.GET k\n";

thread_local! {
    /// Two nodes, of which the first is the home of the queue databases.
    static NODES: Lab = {
        let mut lab = Lab::new(2);
        lab.step_ms = 0;
        lab.name_members();
        run_lines(&mut lab, 0, b"SET other 1\nPAUSE\nPAUSE\nPAUSE\n");
        lab
    };
}

fn examples(of_scripts: bool) -> Vec<Vec<u8>> {
    let all = include_str!("commands.txt").split_inclusive("\n\n");
    all.filter(|lines| lines.starts_with("EVAL") == of_scripts).map(Vec::from).collect()
}

/// No command damages a replica, or makes the nodes differ. Returns true if none has failed.
fn check(bytes: &[u8]) -> bool {
    if !bytes.contains(&b'\n') {
        return false;
    }
    let lab = &mut NODES.with(Lab::clone);
    let replies = run_lines(lab, 0, &with_extremes(bytes));
    lab.exchange_all();
    let is_damage = |(_, news): &&_| matches!(news, Output::Quarantined { .. } | Output::Diverged { .. });
    assert_eq!(lab.news.iter().find(is_damage), None);
    assert_eq!(lab.content(0), lab.content(1));
    assert_eq!(run_lines(lab, 0, READS), run_lines(lab, 1, READS));
    !replies.iter().any(|reply| matches!(reply, Reply::Error(_)))
}

fn with_extremes(bytes: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    for &byte in bytes {
        match EXTREMES.get(usize::from(!byte)) {
            Some(number) => {
                while text.pop_if(|last: &mut u8| last.is_ascii_digit() || *last == b'.').is_some() {}
                text.extend(number.bytes());
            }
            None => text.push(byte),
        }
    }
    text
}

fn run_lines(lab: &mut Lab, mut at: usize, mut lines: &[u8]) -> Vec<Reply> {
    let (mut parser, mut database, mut replies) = (Parser::default(), 0, Vec::new());
    loop {
        match parser.parse(&mut lines, REQUEST_BYTES_MAX) {
            Ok(Some(words)) => match &words[0][..] {
                b"NODE" => at = 1 - at,
                b"QUEUE" => database = DATABASES,
                b"PAUSE" => pause(lab),
                _ => replies
                    .push(Command::new(database, words).map_or_else(Reply::from, |it| run(lab, at, &it))),
            },
            Ok(None) => return replies,
            Err(error) => return vec![Reply::error(error.to_string())],
        }
    }
}

fn pause(lab: &mut Lab) {
    for _ in 0..6 {
        lab.step(0, Input::WantHome(SHARD));
        lab.tick_all(500);
        lab.exchange_all();
    }
}

fn run(lab: &mut Lab, at: usize, command: &Command) -> Reply {
    let (units, terms) = ([Unit::Command(command.clone())].into(), Terms::unlimited(VALUE_BYTES_MAX).into());
    let mut run = Run::new(Job { units, terms, shards: None });
    run.script_time_max = SCRIPT_TIME_MAX;
    while run.next() != Next::End {
        if let Next::Refused(refusal) = run.next() {
            return Reply::error(refusal.to_string());
        }
        let (now, member) = (Now { mono_ms: lab.now_ms, wall_ms: lab.now_ms }, &mut lab.members[at]);
        let is_in_round =
            command.queue().is_some() && member.node.begin_round(now, SHARD) == RoundStart::Begun;
        let stepped = member.node.transaction(now, &member.disk, |transaction| {
            run.rehearse(transaction, &Nobody, false);
            run.step(transaction, &Nobody)
        });
        stepped.expect("the disk works");
        let has_open_round = is_in_round && member.node.end_round(now, Vec::new()).is_some();
        lab.step(at, Input::Round);
        if has_open_round {
            lab.exchange_all();
        }
    }
    let reply = run.replies.pop().expect("a command has a reply");
    if command.may_block() {
        assert!(command.blocked(&reply).is_none_or(|blocked| !blocked.keys.is_empty()));
    }
    reply
}
