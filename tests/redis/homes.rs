//! Clients of several nodes that share a home, and WAIT.

use crate::setup::{connect_all, expect, home, repeat_until, start};
use meridian_harness::resp::{Connection, Frame, encode_line};
use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use std::thread;
use std::time::Duration;

/// Starts two data nodes and a gateway in one region, and a data node in another.
fn two_regions(scratch: &Scratch, option: &str) -> Cluster {
    let places = ["--region=eu", "--region=eu", "--region=eu --gateway", "--region=us"];
    let options = places.map(|place| format!("{place} --shards=16 {option}"));
    let cluster = start(scratch, &options.each_ref().map(String::as_str));
    cluster.wait_healthy().and_then(|()| cluster.wait_converged()).expect("the nodes agree");
    cluster
}

/// Checks that no connection reads a stale value, and that one of them wins each lock.
#[track_caller]
fn act_as_one(connections: &mut [Connection]) {
    let count = connections.len();
    for round in 0..100 {
        expect(&mut connections[round % count], &format!("SET k {round}; DEL lock"));
        for reader in 1..count {
            expect(&mut connections[(round + reader) % count], &format!("GET k -> \"{round}\""));
        }
        assert_eq!(winners(connections, "lock"), 1, "in round {round}");
    }
}

fn winners(connections: &mut [Connection], key: &str) -> usize {
    let command = encode_line(&format!("SET {key} mine NX"));
    connections.iter_mut().for_each(|connection| connection.send(&command).expect("the node reads"));
    let replies = connections.iter_mut().map(|connection| connection.receive().expect("the node replies"));
    let has_won = |reply: &Frame| match reply {
        Frame::Status(_) => true,
        Frame::Null(_) => false,
        other => panic!("{other}"),
    };
    replies.filter(has_won).count()
}

/// Returns a connection on which a write has succeeded. An unknown outcome closes a connection.
fn reconnect(node: &NodeProcess) -> Connection {
    let writes = || match Connection::open(node.redis()).pipeline(&["SET probe 1"]).as_deref() {
        Ok([Frame::Status(_)]) => true,
        Ok([Frame::Error(text)]) if text.starts_with("TRYAGAIN") || text.starts_with("LOADING") => false,
        Ok(other) => panic!("{other:?}"),
        Err(_) => false,
    };
    wait_until(writes, || node.log());
    Connection::open(node.redis())
}

#[test]
fn clients_whose_commands_travel_to_the_home_together_get_their_own_replies() {
    let scratch = Scratch::new("redis-home-bundles");
    let cluster = two_regions(&scratch, "");
    let mut clients: Vec<_> = (0..150).map(|_| reconnect(&cluster.nodes[2])).collect();
    let value = |client: usize| format!("{client}.").repeat([1, 700, 40_000][client % 3]);
    for (client, connection) in clients.iter_mut().enumerate() {
        expect(connection, &format!("SET k{client} {}", value(client)));
    }
    for round in 1..=5 {
        // The node finds all of these at once.
        cluster.nodes[2].freeze().unwrap();
        for (client, connection) in clients.iter_mut().enumerate() {
            let lines = [format!("GET k{client}"), format!("INCRBY n{client} {client}")];
            connection.send(&lines.map(|line| encode_line(&line)).concat()).unwrap();
        }
        cluster.nodes[2].go_on().unwrap();
        for (client, connection) in clients.iter_mut().enumerate() {
            assert!(connection.receive().unwrap() == Frame::Bulk(value(client).into()), "client {client}");
            assert_eq!(connection.receive().unwrap(), Frame::Integer((round * client) as i64));
        }
    }
}

#[test]
fn a_region_acts_as_one_redis_also_after_its_home_has_died_and_returned() {
    let scratch = Scratch::new("redis-home-region");
    let mut cluster = two_regions(&scratch, "");
    act_as_one(&mut connect_all(&cluster)[..3]);
    // One of the two is the home.
    for dead in [0, 1] {
        cluster.nodes[dead].kill().unwrap();
        act_as_one(&mut [1 - dead, 2].map(|at| reconnect(&cluster.nodes[at])));
        expect(&mut reconnect(&cluster.nodes[2]), &format!("INCR deaths -> {}", dead + 1));
        cluster.nodes[dead].restart().unwrap();
        cluster.wait_healthy().and_then(|()| cluster.wait_converged()).expect("the nodes agree");
        act_as_one(&mut connect_all(&cluster)[..3]);
    }
    cluster.cut_off(3).unwrap();
    assert_eq!(winners(&mut connect_all(&cluster), "one-in-each-region"), 2);
}

#[test]
fn timed_a_write_waits_for_the_deputy_if_the_home_has_fallen_silent() {
    let scratch = Scratch::new("redis-home-silent");
    let mut cluster = two_regions(&scratch, "");
    let mut client = reconnect(&cluster.nodes[2]);
    expect(&mut client, "INCR n -> 1; WAIT 2 0 -> 2");
    cluster.nodes[home(&mut client)].kill().unwrap();
    // The gateway stays connected to the dead node for 3 s.
    thread::park_timeout(Duration::from_millis(2_400));
    expect(&mut client, "INCR n -> 2");
}

#[test]
fn a_cluster_with_one_home_acts_as_one_redis() {
    let scratch = Scratch::new("redis-home-cluster");
    act_as_one(&mut connect_all(&two_regions(&scratch, "--redis-home=cluster")));
}

#[test]
fn a_node_that_is_its_own_home_needs_no_other_and_wait_counts_the_copies() {
    let scratch = Scratch::new("redis-home-node");
    let cluster = two_regions(&scratch, "--redis-home=node");
    let [first, second, gateway, far] = &mut connect_all(&cluster)[..] else { unreachable!() };
    expect(gateway, "SET k 0; WAIT 2 0 -> 2");
    expect(first, r#"GET k -> "0"; MSET k 1 a 1 b 1 c 1; WAIT 2 0 -> 2; WAIT 3 100 -> 2"#);
    expect(far, r#"MGET k a b c -> ["1", "1", "1", "1"]"#);
    cluster.cut_off(1).unwrap();
    expect(first, "SET lock a NX -> OK; WAIT 1 0 -> 1; WAIT 2 100 -> 1");
    expect(second, "SET lock b NX -> OK; INCR k -> 2; WAIT 1 100 -> 0");
    second.send(&encode_line("WAIT 2 0")).unwrap();
    cluster.heal(1).unwrap();
    assert_eq!(second.receive().unwrap(), Frame::Integer(2));
    expect(far, r#"GET k -> "2"; WAIT x 0 -> -ERR value is not an integer…; WAIT 1 -1 -> -ERR timeout…"#);
}

#[test]
fn a_gateway_leaves_a_home_that_is_cut_off_and_wait_confirms_no_write_that_died_with_its_home() {
    let scratch = Scratch::new("redis-home-cut-off");
    let mut cluster = start(&scratch, &["--shards=1", "--shards=1", "--shards=1", "--shards=1 --gateway"]);
    cluster.wait_healthy().and_then(|()| cluster.wait_converged()).expect("the nodes agree");
    let mut connections = connect_all(&cluster);
    let first = home(&mut connections[3]);
    let [second, third] = [1, 2].map(|step| (first + step) % 3);
    expect(&mut connections[3], "SET k old; WAIT 2 0 -> 2");

    cluster.cut(first, &[second, third]).unwrap();
    let has_moved = |connections: &mut [Connection]| {
        [second, third].iter().all(|at| home(&mut connections[*at]) != first)
    };
    wait_until(|| has_moved(&mut connections), String::new);
    expect(&mut connections[second], "SET k new");
    repeat_until(&mut connections[3], "GET k", r#""new""#);

    // With all data nodes alone, the first one takes the gateway's writes.
    cluster.cut(second, &[third]).unwrap();
    repeat_until(&mut connections[3], "GET k", r#""old""#);
    expect(&mut connections[3], "SET only 1; WAIT 1 100 -> 0");
    cluster.nodes[first].kill().unwrap();
    cluster.heal(second).unwrap();
    wait_until(|| home(&mut connections[3]) != first, String::new);
    expect(&mut reconnect(&cluster.nodes[3]), "SET other 1; WAIT 1 0 -> 1");
    expect(&mut connections[3], "GET only -> nil; SET later 1; WAIT 1 500 -> 0");
    cluster.nodes[first].restart().unwrap();
    expect(&mut connections[3], r#"WAIT 2 0 -> 2; GET only -> "1""#);
}

#[test]
fn a_move_of_the_home_shows_in_the_log_and_the_metrics() {
    let scratch = Scratch::new("redis-home-shown");
    let mut cluster = start(&scratch, &["--shards=1"; 2]);
    cluster.wait_healthy().unwrap();
    let mut client = reconnect(&cluster.nodes[0]);
    let has_one_home = || {
        let home = home(&mut client);
        (0..2).all(|at| cluster.nodes[at].metric("meridian_redis_home").unwrap() == u64::from(at == home))
    };
    wait_until(has_one_home, || cluster.nodes[0].log());
    let logged = [0, 1].map(|at| cluster.nodes[at].log().len());
    let old = home(&mut client);
    cluster.wait_converged().unwrap();
    cluster.nodes[old].terminate().unwrap();
    let new = &cluster.nodes[1 - old];
    new.wait_for_metric("meridian_redis_home", |is_home| is_home == 1);
    let line = format!("Redis commands run at {}", new.name());
    wait_until(|| new.log()[logged[1 - old]..].contains(&line), || new.log());
}
