//! Redis commands on nodes in memory, and what the common ones cost.

use crate::costs::Counted;
use meridian_core::node::{Config, Input, Now};
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Next, Run, Unit};
use meridian_redis::output::Output;
use meridian_redis::reply::{Protocol, Reply};
use meridian_redis::terms::Terms;
use meridian_tests::lab::{Lab, Nobody, config};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Runs commands, which `;` separates, in one step. Returns the last reply, and the numbers of
/// reads, scans, scanned rows and written rows.
pub(crate) fn measure(lab: &mut Lab, at: usize, lines: &str) -> (Reply, [usize; 4]) {
    measure_all(lab, at, lines).0
}

/// Like [`measure`], also with the number of allocations.
fn measure_all(lab: &mut Lab, at: usize, lines: &str) -> ((Reply, [usize; 4]), u64) {
    let (Reply::Array(mut replies), cost, allocations) = attempt(lab, at, lines) else {
        panic!("{lines:.80} has failed")
    };
    ((replies.pop().expect("a reply"), cost), allocations)
}

/// Like [`measure_all`], with the reply to the whole MULTI, which may be an error. The lines may
/// begin with `SELECT 16`.
pub(crate) fn attempt(lab: &mut Lab, at: usize, lines: &str) -> (Reply, [usize; 4], u64) {
    let (mut run, cost, allocations) = run_multi(lab, at, lines);
    (run.replies.pop().expect("a reply"), cost, allocations)
}

fn run_multi(lab: &mut Lab, at: usize, lines: &str) -> (Run, [usize; 4], u64) {
    let (database, lines) = lines.strip_prefix("SELECT 16;").map_or((0, lines), |rest| (16, rest));
    let command =
        |line: &str| Command::new(database, line.split_whitespace().map(|word| word.into()).collect());
    let unit =
        Unit::Multi(lines.split(';').map(|line| command(line).expect("a command")).collect(), Vec::new());
    let mut run =
        Run::new(Job { units: [unit].into(), terms: Arc::new(Terms::unlimited(1 << 20)), shards: None });
    run.rows_max = 100_000;
    let (now, member) = (Now { mono_ms: lab.now_ms, wall_ms: lab.now_ms }, &mut lab.members[at]);
    let disk = Counted::new(&member.disk);
    let allocations = allocation_counter::measure(|| {
        member
            .node
            .transaction(now, &disk, |transaction| run.step(transaction, &Nobody))
            .expect("the disk works");
    });
    assert_eq!(run.next(), Next::End, "{lines:.80}");
    let (cost, written) = (disk.cost.get(), member.node.clone().end_turn().batch.len());
    lab.step(at, Input::Round);
    (run, [cost.gets, cost.scans, cost.rows_visited, written], allocations.count_total)
}

pub(crate) fn say(lab: &mut Lab, at: usize, lines: &str) -> String {
    fn words(reply: Reply) -> Vec<String> {
        match reply {
            Reply::Bulk(bytes) => vec![String::from_utf8(bytes).expect("text")],
            Reply::Integer(number) => vec![number.to_string()],
            Reply::Array(items) | Reply::Set(items) => items.into_iter().flat_map(words).collect(),
            Reply::Double(number) => vec![number],
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Keyed(pairs) => {
                pairs.into_iter().flat_map(<[Reply; 2]>::from).flat_map(words).collect()
            }
            other => vec![format!("{other:?}")],
        }
    }
    words(measure(lab, at, lines).0).join(" ")
}

/// Checks that the costs of commands on many elements exceed those on few only by the pages of
/// three more levels of the order.
#[track_caller]
pub(crate) fn assert_logarithmic(lines: &[&str], few: &[[usize; 4]], many: &[[usize; 4]]) {
    for ((line, few), many) in lines.iter().zip(few).zip(many) {
        let ([reads, scans, scanned, written], levels) = (*few, 3);
        let limit = [reads + 3 * levels, scans, scanned, written + 2 * levels];
        assert!(many.iter().zip(limit).all(|(cost, limit)| *cost <= limit), "{line}: {few:?}, {many:?}");
        assert!(scanned <= 4, "{line}: {few:?}");
    }
}

/// Returns nodes that have counted their rows, and do background work only when they are told to.
pub(crate) fn counted(count: usize, config: Config) -> Lab {
    let mut lab = Lab::with(count, config);
    lab.name_members();
    say(&mut lab, 0, "SET other 1");
    lab.purge();
    lab.works = false;
    lab
}

#[test]
fn a_write_of_many_bytes_or_rows_is_timed_until_it_is_durable() {
    let (lab, value) = (&mut counted(1, config()), "v".repeat(600_000));
    let members: String = (0..2_000).map(|number| format!(" {number}")).collect();
    let slow_sync = Duration::from_secs(3_600);
    let mut is_timed = |lines: &str| {
        let (run, ..) = run_multi(lab, 0, lines);
        run.heavy.iter().any(|unit| unit.notable_time(Instant::now() + slow_sync) >= Some(slow_sync))
    };
    assert!(is_timed(&format!("SET a {value}; SET b {value}")) && is_timed(&format!("SADD set {members}")));
    assert!(!is_timed(&format!("SET a {value}; SADD set a b c")));
}

#[test]
fn common_commands_keep_to_their_storage_operations_and_allocations() {
    // Reads, scans, scanned rows and written rows; and allocations, which include those of a MULTI
    // and of a new turn. Lower a number when a change allows it.
    let limits = [
        ("GET string", [1, 0, 0, 0], 4),
        ("SET string #", [2, 0, 0, 3], 23),
        ("INCR counter", [3, 1, 1, 3], 22),
        ("HSET hash field #", [9, 2, 0, 3], 51),
        ("SADD set member", [9, 2, 0, 4], 47),
    ];
    let (lab, value) = (&mut counted(1, config()), "v".repeat(100));
    say(lab, 0, &format!("SET string {value}; INCR counter; HSET hash field {value}; SADD set other"));
    let costs = limits.map(|(line, ..)| {
        let ((_, operations), allocations) = measure_all(lab, 0, &line.replace('#', &value));
        (line, operations, allocations)
    });
    let holds = costs.iter().zip(&limits).all(|(cost, limit)| cost.1 == limit.1 && cost.2 <= limit.2);
    assert!(holds, "{costs:?}");
}

#[test]
fn a_large_reply_is_in_memory_once_and_is_freed_while_it_is_sent() {
    const BYTES: usize = 16 << 20;
    for value_bytes in [1_000, 1 << 20] {
        let mut output = Output::default();
        let memory = allocation_counter::measure(|| {
            let values = vec![Reply::Bulk(vec![b'v'; value_bytes]); BYTES / value_bytes];
            output.push(Reply::Array(values), Protocol::Resp2);
            while output.unsent() > BYTES / 4 {
                output.advance(output.front().len());
            }
        });
        assert!(memory.bytes_max < BYTES as u64 * 11 / 10, "{memory:?}");
        assert!(memory.bytes_current < BYTES as i64 / 3, "{memory:?}");
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_work_that_a_short_command_multiplies_counts_for_the_limits() {
    let lab = &mut counted(1, config());
    let long = "x".repeat(900_000);
    let nested = format!(r#"{}"{long}"{}"#, "[".repeat(40), "]".repeat(40));
    say(lab, 0, &format!("ZADD z 1 {long}; ZADD few 1 a; PFADD p a; JSON.SET d $ {nested}"));
    let fields = Vec::from_iter((0..20_000).map(|n| format!(r#""{n}":1"#))).join(",");
    for (line, limit) in [
        (format!("ZDIFFSTORE out 101 z{}", " few".repeat(100)), "too much data"),
        (["COPY p out REPLACE"; 1_000].join(";"), "too many rows"),
        (format!(r#"JSON.SET out $ {{"{}":{{{fields}}}}}"#, &long[..4_000]), "too much data"),
        (format!("JSON.DEL d ${}", "[0]".repeat(40)), "search 64 MiB"),
    ] {
        let reply = attempt(lab, 0, &line).0;
        assert!(matches!(&reply, Reply::Error(text) if text.contains(limit)), "{line:.30}: {reply:?}");
        assert_eq!(say(lab, 0, "EXISTS out"), "0");
    }
}
