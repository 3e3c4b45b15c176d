//! Writes that cannot be merged count once, also if their endpoint is not the node that holds them.

use anyhow::Result;
use meridian_harness::http::Answer;
use meridian_harness::{Cluster, NodeProcess, Scratch, eventually, wait_until};
use serde_json::json;
use std::net::TcpStream;
use std::time::SystemTime;

const PUSH: &str = r#"{"op":"push","value":"job"}"#;
const RETURN: &str = r#"{"op":"increment","by":1}"#;

/// A write with an idempotency key.
struct KeyedWrite {
    target: String,
    body: String,
    key: String,
}

impl KeyedWrite {
    fn new(target: &str, body: &str) -> KeyedWrite {
        let time = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
        let key = format!("{}:{}", time.as_secs(), time.as_nanos());
        KeyedWrite { target: target.into(), body: body.into(), key }
    }

    /// Sends an attempt. An empty pin is none.
    fn send(&self, node: &NodeProcess, pin: &str) -> Result<Answer> {
        let headers = [("Idempotency-Key", &*self.key), ("Meridian-Pin", pin)];
        node.request("POST", &self.target, &headers[..=usize::from(!pin.is_empty())], self.body.as_bytes())
    }
}

/// Starts two holders and a gateway.
fn start(scratch: &Scratch) -> Result<Cluster> {
    let cluster =
        Cluster::build(scratch.path()).nodes(2).gateway("g").faults().options(&["--shards=4"]).start()?;
    cluster.wait_healthy()?;
    eventually(|| cluster.request(0, "POST", "/v1/kv/b/stock?type=bounded&consistency=all", RETURN))?;
    Ok(cluster)
}

/// Cuts the two holders from each other.
fn part(cluster: &Cluster) -> Result<()> {
    cluster.cut(0, &[1])?;
    cluster.cut(1, &[0])
}

fn pin_of(answer: &Answer) -> String {
    answer.header("meridian-pin").unwrap_or_else(|| panic!("no pin: {}", answer.text())).into()
}

/// Returns the index of the holder that has answered.
fn holder_of(answer: &Answer) -> usize {
    let node = answer.header("meridian-served-by").expect("each answer names a node");
    ["n1;", "n2;"].iter().position(|holder| node.starts_with(holder)).expect("a holder has answered")
}

fn refusal(answer: &Answer) -> (u16, String) {
    (answer.status, answer.field("outcome"))
}

/// Returns the numbers of jobs and of items in stock, once the holders agree.
fn counts(cluster: &Cluster) -> Result<(usize, String)> {
    (0..2).try_for_each(|holder| cluster.heal(holder))?;
    let read =
        |key: &str| eventually(|| cluster.request(0, "GET", &format!("/v1/kv/b/{key}?consistency=all"), ""));
    Ok((read("jobs")?.text().matches("job").count(), read("stock")?.text().trim().into()))
}

#[test]
fn an_increment_and_a_push_count_once_at_whichever_nodes_they_are_repeated() -> Result<()> {
    let scratch = Scratch::new("pins-once");
    let cluster = start(&scratch)?;
    let pin = pin_of(&cluster.nodes[0].get("/v1/kv/b/jobs")?);
    for (key, body, right) in
        [("n", r#"{"op":"increment"}"#, "1"), ("jobs", r#"{"op":"push","value":7}"#, "[7]")]
    {
        let target = format!("/v1/kv/b/{key}?consistency=all&timeout=60s");
        let write = KeyedWrite::new(&target, body);
        for node in cluster.nodes.iter().chain(&cluster.nodes[..1]) {
            let status = write.send(node, &pin)?.status;
            let read = node.get(&target)?.text();
            assert_eq!((status, read.as_str()), (200, right), "a repeat at {} counts again", node.name());
        }
    }
    Ok(())
}

#[test]
fn only_the_pinned_node_applies_a_write_and_any_holder_answers_its_repeat() -> Result<()> {
    let scratch = Scratch::new("pins");
    let mut cluster = start(&scratch)?;
    let pins =
        [pin_of(&cluster.nodes[0].get("/v1/kv/b/stock")?), pin_of(&cluster.nodes[1].get("/v1/kv/b/none")?)];
    let atomic =
        json!({"atomic": true, "ops": [{"bucket": "b", "key": "jobs", "op": "push", "value": "job"}]});
    for (target, body) in
        [("/v1/kv/b/jobs", PUSH), ("/v1/kv/b/stock", RETURN), ("/v1/batch", &atomic.to_string())]
    {
        for (index, node) in cluster.nodes.iter().enumerate() {
            let write = KeyedWrite::new(target, body);
            let asked = write.send(node, "new")?;
            assert_eq!(refusal(&asked), (428, "not_applied".into()), "{target} at {index}");
            assert_eq!(pin_of(&asked), pins[holder_of(&asked)]);
            let other = 1 - holder_of(&asked);
            let answer = write.send(node, &pins[other])?;
            assert_eq!((answer.status, holder_of(&answer)), (200, other), "{}", answer.text());
            // Each node has the next write go to itself, or to the holder that it prefers. The
            // gateway may change its mind between two requests, so it is asked again.
            let preferred = [asked, KeyedWrite::new(target, body).send(node, "new")?].map(|it| pin_of(&it));
            assert!(preferred.contains(&pin_of(&answer)), "{target} at {index}: {answer:?}, {preferred:?}");
        }
    }
    let merging = KeyedWrite::new("/v1/kv/b/visits", RETURN).send(&cluster.nodes[2], "new")?;
    assert_eq!(merging.text().trim(), "1");

    let copied = KeyedWrite::new("/v1/kv/b/jobs", PUSH);
    assert_eq!(copied.send(&cluster.nodes[2], &pins[1])?.status, 200);
    cluster.wait_converged()?;
    part(&cluster)?;
    let alone = [KeyedWrite::new("/v1/kv/b/jobs", PUSH), KeyedWrite::new("/v1/kv/b/stock", RETURN)];
    for write in &alone {
        assert_eq!(write.send(&cluster.nodes[2], &pins[1])?.status, 200);
    }
    cluster.nodes[1].kill()?;
    for node in [&cluster.nodes[0], &cluster.nodes[2]] {
        let repeat = copied.send(node, &pins[1])?;
        assert_eq!(repeat.header("meridian-duplicate"), Some("true"), "{}", repeat.text());
        for write in &alone {
            // Until the node has noticed the death, it cannot tell what has arrived.
            let send = || write.send(node, &pins[1]).expect("the node answers");
            wait_until(|| send().status != 504, || send().text());
            assert_eq!((refusal(&send()), pin_of(&send())), ((428, "not_applied".into()), pins[0].clone()));
        }
    }
    cluster.nodes[1].restart()?;
    let ended = KeyedWrite::new("/v1/kv/b/jobs", PUSH).send(&cluster.nodes[1], &pins[1])?;
    assert_eq!(ended.status, 428);
    assert_ne!(pin_of(&ended), pins[1]);
    assert_eq!(alone[0].send(&cluster.nodes[1], &pins[1])?.header("meridian-duplicate"), Some("true"));
    assert_eq!(counts(&cluster)?, (8, "5".into()));

    // A silent holder cannot have applied an edit by index, so the client may take another pin.
    let edit = json!({"op": "remove", "type": "json", "path": ["items", "0"]}).to_string();
    let edit = KeyedWrite::new("/v1/kv/b/cart", &edit);
    wait_until(|| edit.send(&cluster.nodes[2], &pins[1]).is_ok_and(|it| it.status == 428), String::new);
    cluster.nodes[0].freeze()?;
    assert_eq!(refusal(&edit.send(&cluster.nodes[2], &pins[1])?), (428, "not_applied".into()));
    cluster.nodes[0].go_on()
}

#[test]
fn a_repeat_without_a_pin_applies_only_at_the_node_that_got_the_first_attempt() -> Result<()> {
    for is_spread in [false, true] {
        let scratch = Scratch::new("pins-absent");
        let mut cluster = start(&scratch)?;
        if is_spread {
            cluster.spread(2)?;
        }
        part(&cluster)?;
        let batch = json!({"ops": [{"bucket": "b", "key": "jobs", "op": "push", "value": "job"}]});
        let writes = [
            KeyedWrite::new("/v1/kv/b/jobs", PUSH),
            KeyedWrite::new("/v1/kv/b/stock?type=bounded", RETURN),
            KeyedWrite::new("/v1/kv/b/stock", RETURN),
            KeyedWrite::new("/v1/batch", &batch.to_string()),
        ];
        let merging = KeyedWrite::new("/v1/kv/b/visits", RETURN);
        assert_eq!(merging.send(&cluster.nodes[2], "")?.status, 200);
        // The gateway prefers the holder that answers faster, which can change with any request.
        // The answer to a batch that it has divided names no holder, but only one of them changes.
        let values =
            || ["jobs", "stock"].map(|key| cluster.nodes[1].get(&format!("/v1/kv/b/{key}")).unwrap().text());
        let mut holders = Vec::new();
        for write in &writes {
            let before = values();
            assert_eq!(write.send(&cluster.nodes[2], "")?.status, 200);
            holders.push(usize::from(values() != before));
        }
        let first = holders[0];
        cluster.nodes[first].kill()?;
        // A counter that merges goes on at the other holder.
        assert_eq!(merging.send(&cluster.nodes[2], "")?.text().trim(), "1");
        for (write, holder) in writes.iter().zip(holders) {
            let repeat = write.send(&cluster.nodes[2], "")?.text();
            assert_eq!(repeat.contains("outcome_unknown"), holder == first, "{}: {repeat}", write.target);
        }
        cluster.nodes[first].restart()?;
        assert_eq!(counts(&cluster)?, (2, "3".into()), "spread: {is_spread}");
    }
    Ok(())
}

#[test]
fn no_node_gives_a_pin_before_the_version_switch_and_a_wrong_one_is_refused() -> Result<()> {
    let scratch = Scratch::new("pins-held");
    let cluster =
        Cluster::build(scratch.path()).nodes(1).gateway("g").options(&["--hold-version"]).start()?;
    cluster.wait_healthy()?;
    for node in &cluster.nodes {
        let write = KeyedWrite::new("/v1/kv/b/jobs", PUSH);
        let asked = write.send(node, "new")?;
        assert_eq!((asked.status, asked.header("meridian-pin")), (428, None));
        let answer = write.send(node, "")?;
        assert_eq!((answer.status, answer.header("meridian-pin")), (200, None));

        let keyless = node.request("POST", "/v1/kv/b/jobs", &[("Meridian-Pin", "new")], PUSH.as_bytes())?;
        let not_atomic = KeyedWrite::new("/v1/batch", r#"{"ops":[]}"#).send(node, "new")?;
        for wrong in [write.send(node, "old")?, keyless, not_atomic] {
            assert_eq!((wrong.status, &*wrong.field("code")), (400, "invalid_parameter"));
        }
    }
    Ok(())
}

#[test]
fn timed_a_node_that_stops_answers_a_last_push_on_each_open_connection() -> Result<()> {
    let scratch = Scratch::new("last-request");
    let mut node = NodeProcess::start(scratch.path(), &[])?;
    let address = node.address();
    let mut clients = [node.client()?, node.client()?, node.client()?];
    // One connection has had no request, and the others were served in different ways.
    clients[1].request("PUT", "/v1/kv/b/k", &[], b"v")?;
    clients[2].request("POST", "/v1/kv/b/jobs", &[], PUSH.as_bytes())?;
    std::thread::scope(|scope| {
        let stop = scope.spawn(|| node.terminate());
        wait_until(|| TcpStream::connect(address).is_err(), String::new);
        for client in &mut clients {
            let answer = client.request("POST", "/v1/kv/b/jobs", &[], PUSH.as_bytes())?;
            assert_eq!((answer.status, answer.header("connection")), (200, Some("close")));
        }
        assert!(stop.join().expect("the thread does not panic")?.success());
        Ok(())
    })
}
