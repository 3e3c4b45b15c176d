//! Scripts whose work grows with a backlog: they finish, and other clients wait.

use crate::access::{create, log_in};
use crate::queue_databases::{connect, home};
use crate::setup::{expect, repeat_until, start};
use meridian_harness::resp::{Connection, Frame, encode};
use meridian_harness::{Scratch, wait_until};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

/// Returns a script that counts its runs, and takes about four seconds on this machine.
fn busy_script(connection: &mut Connection) -> String {
    let measure = |_| {
        let began = Instant::now();
        assert_eq!(connection.call(&["EVAL", "for i = 1, 5e6 do end return 1", "0"]), Frame::Integer(1));
        began.elapsed()
    };
    let fastest = (0..5).map(measure).min().expect("five times");
    // Only at its end does it show that it needs more memory than a command gets at first.
    format!(
        "for i = 1, {} do end redis.call('SET', 'large', string.rep('v', 5e6))
        return redis.call('INCR', 'runs')",
        4.0 * 5e6 / fastest.as_secs_f64()
    )
}

#[test]
fn a_script_of_four_seconds_finishes_once_while_the_clients_of_all_nodes_wait() {
    let scratch = Scratch::new("queue-long-script");
    let cluster = start(&scratch, &["--redis-script-timeout-ms=30000"; 3]);
    cluster.wait_healthy().unwrap();
    let mut callers = connect(&cluster);
    repeat_until(&mut callers[0], "EXISTS runs", "0");
    let script = busy_script(&mut callers[0]);
    let (at, is_done) = (home(&cluster), &AtomicBool::new(false));
    let counted: usize = thread::scope(|scope| {
        let count = |mut connection: Connection| {
            scope.spawn(move || {
                let replies = std::iter::repeat_with(|| connection.ask("INCR count"));
                let is_counted = |reply: &Frame| assert!(matches!(reply, Frame::Integer(_)), "{reply}");
                replies.inspect(is_counted).take_while(|_| !is_done.load(Ordering::Relaxed)).count() + 1
            })
        };
        let clients: Vec<_> = connect(&cluster).into_iter().map(count).collect();
        let replies = [at, (at + 1) % 3].map(|at| {
            callers[at]
                .send(&encode(&["EVAL", &script, "1", "line\nbreak"]))
                .and_then(|()| callers[at].receive())
                .ok()
        });
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(replies, [1, 2].map(|runs| Some(Frame::Integer(runs))));
        clients.into_iter().map(|client| client.join().unwrap()).sum()
    });
    expect(&mut callers[0], &format!(r#"MGET runs count -> ["2", "{counted}"]"#));
    let logs = || cluster.nodes.iter().map(|node| node.log()).collect::<String>();
    let hash = callers[0].call(&["SCRIPT", "LOAD", &script]).text();
    let line =
        format!(r#"has held up all other writes command="script {hash}" database=16 key="line\nbreak""#);
    wait_until(|| logs().matches(&line).count() == 2, logs);
    let turns = |bound| {
        cluster.nodes[at].metric(&format!(r#"meridian_turn_seconds_bucket{{le="{bound}"}}"#)).unwrap()
    };
    assert!(turns("0.1") + 2 <= turns("+Inf"));
}

/// Three nodes take both cores. With a tenth of one, the home is silent for so long while it
/// encodes the round that its peers take it for dead.
#[test]
fn timed_quiet_a_unit_that_exceeds_the_frames_of_earlier_releases_reaches_all_holders() {
    let scratch = Scratch::alone("queue-large-unit");
    let cluster = start(&scratch, &["--memory-bytes=2GiB"; 3]);
    cluster.wait_healthy().unwrap();
    let connection = &mut connect(&cluster)[1];
    repeat_until(connection, "LLEN jobs", "0");
    let script = "for i = 1, 40 do redis.call('RPUSH', 'jobs', string.rep('v', 2^20)) end
        return redis.call('LRANGE', 'jobs', 0, -1)";
    assert_eq!(connection.call(&["EVAL", script, "0"]).items().len(), 40);
    cluster.wait_converged().unwrap();
    assert!(
        cluster.nodes.iter().all(|node| node.metric("meridian_peer_messages_dropped_total").unwrap() == 0)
    );
}

#[test]
fn rows_that_a_script_only_reads_or_compares_do_not_count_and_a_reader_gets_little_time() {
    let scratch = Scratch::new("redis-read-rows");
    let cluster = start(&scratch, &["--memory-bytes=512MiB"]);
    let connection = &mut cluster.nodes[0].redis_client();
    let script = "for i = 1, 800 do redis.call('LPUSH', 'active', i) end
        for i = 1, 200 do redis.call('LRANGE', 'active', 0, -1) end
        for i = 1, 800 do redis.call('LREM', 'active', 1, i) end
        return redis.call('LLEN', 'active')";
    assert_eq!(connection.call(&["EVAL", script, "0"]), Frame::Integer(0));
    let reader = &mut log_in(&cluster.nodes[0], &create(&cluster.nodes[0], "reader", &["read"], ""));
    let reply = reader.call(&["EVAL", "while true do end", "0"]).to_string();
    assert!(reply.contains("ran longer than 400 ms"), "{reply}");
}

#[test]
fn a_multi_counts_the_text_of_a_repeated_script_once() {
    let scratch = Scratch::new("queue-repeated-script");
    let cluster = start(&scratch, &[""; 3]);
    cluster.wait_healthy().unwrap();
    let mut connections = connect(&cluster);
    repeat_until(&mut connections[0], "EXISTS sum", "0");
    let connection = &mut connections[(home(&cluster) + 1) % 3];
    let [add, double] = ["ARGV[1]", "redis.call('GET', KEYS[1])"].map(|amount| {
        let script = format!("return redis.call('INCRBY', KEYS[1], {amount}) --{}", "-".repeat(60_000));
        connection.call(&["SCRIPT", "LOAD", &script]).to_string().replace('"', "")
    });
    let additions = format!("EVALSHA {add} 1 sum 2; ").repeat(300);
    expect(connection, &format!("MULTI; PING; SET sum 1; EVALSHA {double} 1 sum; {additions}"));
    expect(connection, &format!("EVALSHA {double} 1 sum; EXEC; GET sum -> \"1204\""));
}
