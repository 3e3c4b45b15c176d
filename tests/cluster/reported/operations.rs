//! Reports about power failures, and about the retries and batches of clients.

use super::nodes;
use anyhow::Result;
use meridian_client::{Client, Value};
use meridian_harness::{Cluster, Scratch};
use serde_json::json;
use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// facebook/rocksdb#8682: a database does not open again, because its file `CURRENT` is damaged.
#[test]
fn a_node_that_cannot_find_its_manifest_is_rebuilt_from_its_peers() -> Result<()> {
    let scratch = Scratch::new("reported-current");
    let mut cluster = nodes(&scratch, 3).start()?;
    cluster.request(0, "PUT", "/v1/kv/b/k?consistency=all&timeout=60s", "kept")?;
    for content in ["", "\0\0\0\0", "MANIFEST-999999\n"] {
        cluster.wait_healthy()?;
        let node = &mut cluster.nodes[2];
        node.kill()?;
        fs::write(node.data().join("db/CURRENT"), content)?;
        node.restart()?;
        node.wait_for("/v1/kv/b/k", "kept");
    }
    Ok(())
}

/// man-group/arctic#517: an append that is repeated after a restart of the server counts twice.
#[test]
fn pinned_writes_count_once_through_a_crash_and_a_delete() -> Result<()> {
    const WRITES: [(&str, &str); 3] = [
        ("/v1/kv/b/list", r#"{"op":"push","value":1}"#),
        ("/v1/kv/b/doc", r#"{"op":"update","from":[1,2],"to":[1,2,3]}"#),
        ("/v1/kv/b/doc", r#"{"op":"remove","path":[0]}"#),
    ];
    let scratch = Scratch::new("reported-append");
    let mut cluster = nodes(&scratch, 2).faults().start()?;
    let put = cluster.request(0, "PUT", "/v1/kv/b/doc?type=json", "[1,2]")?;
    let pin = put.header("meridian-pin").expect("a pin");
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let count_confirmed = |cluster: &Cluster, at: usize| -> Result<usize> {
        let mut confirmed = 0;
        for (number, (key, body)) in WRITES.iter().enumerate() {
            let headers = [("idempotency-key", &format!("{now_s}:{number}")[..]), ("meridian-pin", pin)];
            let answer = cluster.nodes[at].request("POST", key, &headers, body.as_bytes())?;
            confirmed += usize::from(answer.status == 200);
        }
        Ok(confirmed)
    };
    cluster.wait_converged()?;
    cluster.cut_off(0)?;
    assert_eq!(count_confirmed(&cluster, 0)?, 3);
    cluster.nodes[0].kill()?;
    assert_eq!(count_confirmed(&cluster, 1)?, 0);
    cluster.nodes[0].restart()?;
    assert_eq!(count_confirmed(&cluster, 0)?, 3);
    assert_eq!(cluster.request(0, "GET", "/v1/kv/b/list", "")?.json(), json!([1]));
    cluster.request(0, "DELETE", "/v1/kv/b/list", "")?;
    cluster.wait_converged()?;
    assert_eq!(count_confirmed(&cluster, 1)?, 3);
    assert_eq!(cluster.nodes[1].get("/v1/kv/b/list")?.status, 404);
    assert_eq!(cluster.nodes[1].get("/v1/kv/b/doc")?.json(), json!([2, 3]));
    Ok(())
}

/// redis/ioredis#1931: one bad call in an automatic pipeline breaks the results of the others.
#[tokio::test]
async fn odd_calls_disturb_no_others_that_are_sent_with_them() -> Result<()> {
    const CALLS: usize = 64;
    let scratch = Scratch::new("reported-together");
    let cluster = nodes(&scratch, 1).options(&["--value-bytes-max=2000"]).start()?;
    // Each value fits in an answer, but those of a shared request do not.
    let builder = Client::builder().timeout(Duration::from_secs(120)).answer_bytes_max(8_000);
    let client = builder.connect([cluster.nodes[0].url()])?;
    let bucket = client.bucket("b");
    bucket.counter("12").increment(1).await?;
    let (wrong_type, long_value) = (12, 42);
    let register = |call: usize| bucket.register(call.to_string());
    let value = |call: usize| match call {
        _ if call == long_value => Value::from(vec![0; 3_000]),
        _ if call.is_multiple_of(10) => Value::new("application/json", "[".repeat(500) + &"]".repeat(500)),
        _ => Value::from(vec![call as u8; 1_500]),
    };
    let puts = client.all((0..CALLS).map(|call| register(call).put(value(call)))).await;
    let refused = Vec::from_iter((0..CALLS).filter(|call| puts[*call].is_err()));
    assert_eq!(refused, [wrong_type, long_value], "{puts:?}");
    let reads = client.all((0..CALLS).map(|call| register(call).get())).await;
    for (call, read) in reads.into_iter().enumerate().filter(|(call, _)| !refused.contains(call)) {
        assert_eq!(read?, Some(value(call)));
    }
    Ok(())
}
