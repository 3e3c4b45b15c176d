//! Sorting, scripts, arrays of documents and large values in two regions.

use crate::blocking::{block_on, reply};
use crate::queue_databases::REGIONS;
use crate::setup::{connect_all, expect, repeat_until, start};
use anyhow::Result;
use meridian_harness::resp::{Connection, Frame};
use meridian_harness::{Cluster, Scratch};

#[test]
fn commands_give_the_same_results_in_the_other_region() -> Result<()> {
    let scratch = Scratch::new("reported-commands");
    let cluster = start(&scratch, &REGIONS[..2]);
    cluster.wait_healthy()?;
    for database in [16, 0] {
        let mut sides = connect_all(&cluster);
        for side in &mut sides {
            repeat_until(side, &format!("SELECT {database}"), "OK");
            repeat_until(side, "DBSIZE", "0");
        }
        wake_by_storing(&cluster, &mut sides)?;
        pack_many_values(&cluster, &mut sides)?;
    }
    insert_into_empty_arrays(&cluster)?;
    count_while_expiring(&cluster)
}

/// redis/redis#1668: a list that `SORT` or `RENAME` creates wakes no waiting client.
fn wake_by_storing(cluster: &Cluster, sides: &mut [Connection]) -> Result<()> {
    for steps in [
        "ZADD due 1 9 2 7; SORT due LIMIT 0 1 STORE work -> 1",
        "SORT none STORE work -> 0; EVAL return(redis.call('SORT','due','LIMIT',0,1,'STORE','work')) 0",
        "MULTI; SET work text; SORT due BY none DESC LIMIT 0 1 STORE work; EXEC",
        "RPUSH draft 7; COPY draft work -> 1",
        "RENAME draft work",
    ] {
        block_on(&cluster.nodes[1], &mut sides[1], "BLPOP work 0", 1);
        expect(&mut sides[0], steps);
        assert_eq!(reply(&mut sides[1]), r#"["work", "7"]"#, "{steps}");
        cluster.wait_converged()?;
    }
    Ok(())
}

/// redis/redis#901: unpacking a few hundred values crashes the server.
fn pack_many_values(cluster: &Cluster, sides: &mut [Connection]) -> Result<()> {
    let pack = "local levels = {} for i = 1, 5000 do levels[i] = -i end
        return redis.call('APPEND', KEYS[1], struct.pack('>' .. ('h'):rep(5000), unpack(levels)))";
    assert_eq!(sides[0].call(&["EVAL", pack, "1", "levels"]), Frame::Integer(10_000));
    cluster.wait_converged()?;
    let unpack = "local levels = {struct.unpack('>' .. ('h'):rep(5000), redis.call('GET', KEYS[1]))}
        return {levels[1], levels[5000], levels[5001]}";
    assert_eq!(sides[1].call(&["EVAL", unpack, "1", "levels"]).to_string(), "[-1, -5000, 10001]");
    expect(&mut sides[1], "EVAL return(struct.unpack(('B'):rep(1e6),('x'):rep(1e6))) 0 -> -ERR…");
    Ok(())
}

/// RedisJSON/RedisJSON#286: an empty array refuses an insertion at index 0.
fn insert_into_empty_arrays(cluster: &Cluster) -> Result<()> {
    let mut sides = connect_all(cluster);
    expect(&mut sides[0], r#"JSON.SET doc $ {"new":[],"used":[1,2]}; JSON.SET gone $ [1]"#);
    cluster.wait_converged()?;
    cluster.cut_off(1)?;
    expect(&mut sides[0], "JSON.ARRINSERT doc new 0 5 -> 1; JSON.ARRPOP doc used 0; DEL gone");
    expect(&mut sides[1], "JSON.ARRINSERT doc new 0 5 -> 1; JSON.ARRPOP doc used; JSON.ARRAPPEND gone $ 2");
    cluster.heal(1)?;
    cluster.wait_converged()?;
    expect(
        &mut sides[0],
        r#"JSON.ARRINSERT doc used -1 3 -> -ERR index…; JSON.ARRINSERT doc used 0 3 4 -> 2;
        JSON.ARRPOP gone -> "2"; JSON.ARRINSERT gone $ 0 3 -> [1]"#,
    );
    cluster.wait_converged()?;
    expect(&mut sides[1], r#"JSON.GET doc -> "{\"new\":[5,5],\"used\":[3,4]}"; JSON.GET gone -> "[3]""#);
    Ok(())
}

/// redis/redis#3397: a counter expires within a transaction, and comes back without its TTL. Here
/// it would get the default TTL of its database.
fn count_while_expiring(cluster: &Cluster) -> Result<()> {
    let mut sides = connect_all(cluster);
    for (database, bucket) in [(1, "redis-1"), (17, "queue:17")] {
        cluster.nodes[0].cli(&["bucket", "declare", bucket, "--ttl", "1d"]).run()?;
        cluster.wait_converged()?;
        for side in &mut sides {
            repeat_until(side, &format!("SELECT {database}"), "OK");
            repeat_until(side, "EXISTS none", "0");
        }
        expect(&mut sides[1], "INCR plain; TTL plain -> 86…; MULTI; SET hits 4 PX 5 NX");
        sides[1].call(&["EVAL", "for i = 1, 1e6 do end", "0"]);
        expect(&mut sides[1], "INCR hits; TTL hits; EXEC -> [OK, nil, 5, 0]");
        cluster.wait_converged()?;
        sides.iter_mut().for_each(|side| repeat_until(side, "TTL hits", "-2"));
    }
    Ok(())
}

/// redis/redis#2101: reading a whole long list kills the server for lack of memory.
#[test]
fn a_list_that_is_too_large_for_one_reply_is_refused_and_stays_whole() -> Result<()> {
    let scratch = Scratch::new("reported-large");
    let cluster = start(&scratch, &["--shards=1 --memory-bytes=512MiB"]);
    let (node, item) = (&cluster.nodes[0], "v".repeat(8 << 20));
    let connection = &mut node.redis_client();
    for count in 1..=9 {
        assert_eq!(connection.call(&["RPUSH", "films", &item]), Frame::Integer(count));
    }
    connection.call(&["SET", "film", &item]);
    expect(connection, &format!("RPUSH ids {}", "m ".repeat(1_000)));
    for read in ["LRANGE films 0 -1", "BLMPOP 0 1 films LEFT COUNT 9", "SORT ids BY none GET fil* STORE ids"]
    {
        expect(connection, &format!("{read} -> -ERR too much data…; LLEN films -> 9; LLEN ids -> 1000"));
    }
    assert!(connection.ask("LPOP films") == Frame::Bulk(item.into()), "the item has changed");
    let peak = node.process()?.memory_bytes("VmHWM")?;
    assert!(peak.is_none_or(|peak| peak < 512 << 20), "{peak:?}");
    Ok(())
}
