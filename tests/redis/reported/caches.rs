//! Client tracking in two regions.

use crate::blocking::reply;
use crate::queue_databases::REGIONS;
use crate::setup::{connect_all, expect, repeat_until, start};
use anyhow::Result;
use meridian_harness::resp::{Connection, Frame, encode_line};
use meridian_harness::{Cluster, Scratch};

#[test]
fn every_cache_hears_of_changes_and_only_between_replies() -> Result<()> {
    let scratch = Scratch::new("reported-caches");
    let cluster = start(&scratch, &REGIONS[..2]);
    cluster.wait_healthy()?;
    for database in [0, 16] {
        expire_while_reading(&cluster, database)?;
        broadcast(&cluster, database)?;
    }
    Ok(())
}

/// redis/redis#8935: the invalidation of an expired key lands inside the reply to a read.
fn expire_while_reading(cluster: &Cluster, database: u8) -> Result<()> {
    for cache in &mut track(cluster, database, "") {
        for (key, ttl_ms) in [("a", 150), ("b", 151), ("c", 250)] {
            assert_eq!(ask(cache, &format!("SET {key} v PX {ttl_ms}"))?, "OK");
        }
        // A lost invalidation would leave this waiting for a push.
        loop {
            for command in ["MULTI", "MGET a b c", "EVAL return(redis.call('MGET','a','b','c')) 3 a b c"] {
                ask(cache, command)?;
            }
            let values = ask(cache, "EXEC")?;
            assert!(!values.contains("invalidate"), "{values}");
            if values == "[[null, null, null], [null, null, null]]" {
                break;
            }
            assert!(matches!(cache.receive()?, Frame::Push(_)), "after {values}");
        }
    }
    Ok(())
}

/// redis/redis#7122: of several clients with `BCAST`, only the last one is told.
fn broadcast(cluster: &Cluster, database: u8) -> Result<()> {
    for writer in 0..4 {
        let mut caches =
            Vec::from_iter((0..2).flat_map(|_| track(cluster, database, "BCAST PREFIX by/ NOLOOP")));
        let key = format!("by/{writer}");
        assert_eq!(ask(&mut caches[writer], &format!("SET {key} v"))?, "OK");
        for (_, cache) in caches.iter_mut().enumerate().filter(|(at, _)| *at != writer) {
            // A busy node may tell its clients to drop everything instead.
            let is_told = |push: String| push.contains(&key) || push == r#">["invalidate", null]"#;
            while !is_told(cache.receive()?.to_string()) {}
        }
    }
    Ok(())
}

/// Connects a cache to each node.
fn track(cluster: &Cluster, database: u8, options: &str) -> Vec<Connection> {
    let mut caches = connect_all(cluster);
    for cache in &mut caches {
        repeat_until(cache, &format!("SELECT {database}"), "OK");
        repeat_until(cache, "EXISTS none", "0");
        expect(cache, &format!("HELLO 3; CLIENT TRACKING ON {options}"));
    }
    caches
}

/// Returns the reply to a command, and skips the pushes before it.
fn ask(cache: &mut Connection, command: &str) -> Result<String> {
    cache.send(&encode_line(command))?;
    loop {
        match cache.receive()? {
            Frame::Push(_) => {}
            reply => return Ok(reply.to_string()),
        }
    }
}

#[test]
fn a_small_flush_drops_the_cache_of_its_own_client_with_noloop() -> Result<()> {
    let scratch = Scratch::new("reported-noloop");
    let cluster = start(&scratch, &["--shards=4"]);
    let [cache, writer] = &mut [(); 2].map(|()| cluster.nodes[0].redis_client());
    expect(writer, "SET a 1");
    expect(cache, "HELLO 3; CLIENT TRACKING ON NOLOOP; GET a; SELECT 1; GET last; SELECT 0; FLUSHDB");
    expect(writer, "SELECT 1; SET last v");
    assert_eq!(reply(cache), r#">["invalidate", null]"#);
    Ok(())
}

/// redis/redis#7019: `CLIENT CACHING` outlasts the command that it is meant for.
#[test]
fn a_refused_command_uses_up_client_caching() -> Result<()> {
    let scratch = Scratch::new("reported-optout");
    let cluster = start(&scratch, &["--shards=4"]);
    let [cache, writer] = &mut [(); 2].map(|()| cluster.nodes[0].redis_client());
    expect(cache, "HELLO 3; CLIENT TRACKING ON OPTOUT; CLIENT CACHING NO; GET -> -ERR…; GET a; GET last");
    expect(writer, "SET a 1; SET last 1");
    assert_eq!(reply(cache), r#">["invalidate", ["a"]]"#);
    Ok(())
}
