//! Keyspace events and shard channels in two regions.

use crate::blocking::reply;
use crate::queue_databases::{REGIONS, connect};
use crate::setup::{connect_all, expect, repeat_until, start};
use anyhow::Result;
use meridian_harness::{Cluster, Scratch};

#[test]
fn messages_have_the_same_names_in_both_regions() -> Result<()> {
    let scratch = Scratch::new("reported-events");
    let [eu, us] = [0, 1].map(|at| format!("{} --notify-keyspace-events=Egx", REGIONS[at]));
    let cluster = start(&scratch, &[&eu, &us]);
    cluster.wait_healthy()?;
    end_keys(&cluster)?;
    publish_to_shard_channels(&cluster);
    Ok(())
}

/// redis/redis#12211: a time in the past gives `del`, where the user expects `expired`. Redis means
/// it so, and a region that gets the change without its command must agree.
fn end_keys(cluster: &Cluster) -> Result<()> {
    let mut queue = connect(cluster).remove(0);
    repeat_until(&mut queue, "DBSIZE", "0");
    for (database, writer) in [(0, &mut cluster.nodes[0].redis_client()), (16, &mut queue)] {
        let mut subscribers = connect_all(cluster);
        for subscriber in &mut subscribers {
            expect(subscriber, &format!("PSUBSCRIBE __keyevent@{database}__:*[ld]"));
        }
        for (steps, event) in [
            ("SET a v; EXPIREAT a 1", r#"del", "a"]"#),
            ("SET b v; GETEX b PXAT 1", r#"del", "b"]"#),
            ("HSET c f v; MULTI; HSET c g v; PEXPIRE c 0; EXEC", r#"del", "c"]"#),
            ("JSON.SET d $ [1]; EVAL return(redis.call('EXPIRE','d',-1)) 1 d", r#"del", "d"]"#),
            ("RPUSH e v; SORT none STORE e -> 0", r#"del", "e"]"#),
            ("RPUSH f v; PEXPIRE f 1", r#"expired", "f"]"#),
        ] {
            expect(writer, steps);
            for message in subscribers.iter_mut().map(reply) {
                assert!(message.ends_with(event), "{steps} in database {database}: {message}");
            }
        }
    }
    Ok(())
}

/// dragonflydb/dragonfly#5738: shard channels use the message types of plain channels.
fn publish_to_shard_channels(cluster: &Cluster) {
    let publisher = &mut connect(cluster)[0];
    for (protocol, mark) in [(2, ""), (3, ">")] {
        let subscriber = &mut cluster.nodes[1].redis_client();
        let steps = r#"SUBSCRIBE ch -> #["subscribe", "ch", 1]; SSUBSCRIBE ch -> #["ssubscribe", "ch", 1]"#;
        expect(subscriber, &format!("HELLO {protocol}; {}", steps.replace('#', mark)));
        for (steps, kind) in [
            ("SPUBLISH ch m -> 1", "smessage"),
            ("PUBLISH ch m -> 1", "message"),
            ("MULTI; INCR n; SPUBLISH ch m; EXEC", "smessage"),
            ("EVAL return(redis.call('SPUBLISH','ch','m')) 0 -> 1", "smessage"),
        ] {
            expect(publisher, steps);
            assert_eq!(reply(subscriber), format!(r#"{mark}["{kind}", "ch", "m"]"#), "{steps}");
        }
        expect(subscriber, &format!(r#"UNSUBSCRIBE -> {mark}["unsubscribe", "ch", 0]"#));
        expect(publisher, r#"PUBSUB NUMSUB ch -> ["ch", 0]; PUBSUB SHARDNUMSUB ch -> ["ch", 1]"#);
        expect(subscriber, &format!(r#"SUNSUBSCRIBE -> {mark}["sunsubscribe", "ch", 0]; EXISTS ch -> 0"#));
    }
}

#[test]
fn a_document_that_has_outlasted_a_del_stays_without_its_last_field_and_has_no_del() -> Result<()> {
    let scratch = Scratch::new("reported-json");
    let cluster = start(&scratch, &[REGIONS[0], &format!("{} --notify-keyspace-events=Kg", REGIONS[1])]);
    cluster.wait_healthy()?;
    let mut sides = connect_all(&cluster);
    expect(&mut sides[0], r#"JSON.SET j $ {"a":1}; SET last v"#);
    cluster.wait_converged()?;
    cluster.cut_off(1)?;
    expect(&mut sides[0], "DEL j");
    expect(&mut sides[1], "JSON.SET j $.b 2");
    cluster.heal(1)?;
    cluster.wait_converged()?;
    let subscriber = &mut cluster.nodes[1].redis_client();
    expect(subscriber, "PSUBSCRIBE __keyspace@0__:*");
    expect(&mut sides[1], "JSON.DEL j $.b -> 1; EXISTS j -> 1; DEL last");
    let event = reply(subscriber);
    assert!(event.ends_with(r#":last", "del"]"#), "{event}");
    Ok(())
}
