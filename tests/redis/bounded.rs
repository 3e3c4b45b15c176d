//! Bounded counters on several nodes.

use crate::setup::{connect_all, expect, repeat_until, start};
use meridian_harness::{Scratch, conditions};

#[test]
fn rights_come_from_other_regions_also_around_a_cut_link_and_on_new_disks() {
    let scratch = Scratch::new("redis-bounded");
    let mut cluster = start(&scratch, &["--region=eu", "--region=us", "--region=ap"]);
    cluster.wait_healthy().unwrap();
    let eu = &mut cluster.nodes[0].redis_client();
    expect(
        eu,
        "BOUNDED.INCRBY tv -1 -> -INSUFFICIENT…; EXISTS tv -> 0; BOUNDED.INCRBY tv 91; BOUNDED.INCRBY pc 90",
    );
    cluster.wait_converged().unwrap();
    for (connection, left) in connect_all(&cluster).iter_mut().zip(["90", "89", "88"]) {
        repeat_until(connection, "BOUNDED.INCRBY tv -1", left);
        cluster.wait_converged().unwrap();
    }
    expect(eu, r#"TYPE tv -> bounded; MGET tv -> ["88"]; DECR tv -> -WRONGTYPE…; EXPIRE tv 9 -> -ERR…"#);
    expect(eu, "MULTI; SET order 1; EXPIRE tv 9; EXEC -> -EXECABORT…; EXISTS order -> 0");
    let replies = eu.pipeline(&["MULTI", "SET order 1", "BOUNDED.INCRBY tv -99", "EXEC"]).unwrap();
    let reply = replies[3].to_string();
    assert!(reply.starts_with("-EXECABORT") && reply.contains("INSUFFICIENT"), "{reply}");
    expect(
        eu,
        "EVAL redis.call('SET','order',1)redis.pcall('BOUNDED.INCRBY','tv',-99) 0 -> -INSUFFICIENT…; EXISTS order -> 0",
    );

    cluster.cut_off(0).unwrap();
    expect(eu, "MULTI; SET order 1; BOUNDED.INCRBY tv -50; EXEC -> -TRYAGAIN…; EXISTS order -> 0");
    expect(eu, "SET tv 1 -> -TRYAGAIN…; BOUNDED.INCRBY tv -8 -> 80");
    cluster.heal(0).unwrap();
    cluster.cut(0, &[2]).unwrap();
    repeat_until(eu, "BOUNDED.INCRBY tv -80", "0");
    cluster.heal(0).unwrap();

    conditions::replace_disks(&mut cluster).unwrap();
    let us = &mut cluster.nodes[1].redis_client();
    repeat_until(us, "BOUNDED.INCRBY pc -90", "0");
    expect(us, "BOUNDED.INCRBY tv -1 -> -INSUFFICIENT…; DEL tv pc -> 2");
    expect(us, "SELECT 16; BOUNDED.INCRBY tv 5 -> 5; BOUNDED.INCRBY tv -5 -> 0");
}

#[test]
fn all_stock_can_be_sold_after_its_shards_have_moved() {
    let scratch = Scratch::new("redis-bounded-moves");
    let cluster = start(&scratch, &["--shards=16"; 4]);
    cluster.wait_healthy().unwrap();
    let mut connections = connect_all(&cluster);
    (0..16).for_each(|item| expect(&mut connections[0], &format!("BOUNDED.INCRBY {item} 10 -> 10")));
    cluster.spread(2).unwrap();
    for item in 0..16 {
        repeat_until(&mut connections[item % 4], &format!("BOUNDED.INCRBY {item} -10"), "0");
    }
}
