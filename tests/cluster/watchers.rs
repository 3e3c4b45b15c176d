//! Many watchers, watchers that stop reading, and one whose nearest node has cut its log.

use anyhow::{Result, ensure};
use meridian_harness::{Cluster, NodeProcess, PATIENCE, Scratch, raise_file_limit, wait_until};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// A client that reads events only when it is told to.
struct Stream {
    lines: BufReader<TcpStream>,
    cursor: String,
}

impl Stream {
    fn connect(node: &NodeProcess, target: &str) -> Result<Stream> {
        let mut socket = TcpStream::connect(node.address())?;
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.write_all(format!("GET /v1/watch/{target} HTTP/1.0\r\n\r\n").as_bytes())?;
        Ok(Stream { lines: BufReader::new(socket), cursor: String::new() })
    }

    /// Connects, and reads the first cursor.
    fn open(node: &NodeProcess, target: &str) -> Result<Stream> {
        let mut stream = Stream::connect(node, target)?;
        stream.bookmark()?;
        Ok(stream)
    }

    /// Returns the next line that begins like this.
    fn find(&mut self, start: &str) -> Result<String> {
        let began = Instant::now();
        loop {
            let mut line = String::new();
            self.lines.read_line(&mut line)?;
            ensure!(
                line.ends_with('\n') && !line.contains("urn:meridian:error"),
                "the stream ends: {line:.300}"
            );
            ensure!(began.elapsed() < PATIENCE, "no line begins with {start}");
            if let Some(cursor) = line.strip_prefix("id: ") {
                self.cursor = cursor.trim().into();
            }
            if line.starts_with(start) {
                return Ok(line);
            }
        }
    }

    fn bookmark(&mut self) -> Result<()> {
        self.find("id: ").map(drop)
    }

    fn change(&mut self) -> Result<Json> {
        Ok(serde_json::from_str(&self.find("data: {\"key")?["data: ".len()..])?)
    }
}

/// Starts a data node and a gateway.
pub(crate) fn with_gateway(scratch: &Scratch, options: &[&str]) -> Result<Cluster> {
    Cluster::build(scratch.path()).nodes(1).gateway("g1").options(options).start()
}

#[test]
fn a_change_reaches_5000_watchers_and_only_those_of_its_key() -> Result<()> {
    raise_file_limit()?;
    let scratch = Scratch::new("watchers-many");
    let cluster = with_gateway(&scratch, &["--shards=8"])?;
    let open = |number: usize| Stream::open(&cluster.nodes[number % 2], &format!("b?prefix={}/", number % 5));
    let mut streams = (0..5_000).map(open).collect::<Result<Vec<_>>>()?;
    for group in 0..5 {
        cluster.request(1, "PUT", &format!("/v1/kv/other/{group}/x"), "v")?;
        cluster.request(1, "PUT", &format!("/v1/kv/b/{group}/k"), "v")?;
    }
    for (number, stream) in streams.iter_mut().enumerate() {
        assert_eq!(stream.change()?["key"], format!("{}/k", number % 5));
    }
    Ok(())
}

#[test]
fn only_the_watchers_that_stop_reading_suffer_and_they_can_resume() -> Result<()> {
    const KEYS: usize = 8;
    let scratch = Scratch::new("watchers-stalled");
    let cluster = with_gateway(&scratch, &["--http-bytes-in-flight-max=16000000"])?;
    let mut stalled =
        (0..80).map(|at| Stream::open(&cluster.nodes[at % 2], "stalled")).collect::<Result<Vec<_>>>()?;
    let value = "v".repeat(900_000);
    for key in 0..KEYS {
        cluster.request(key % 2, "PUT", &format!("/v1/kv/stalled/{key}"), &value)?;
    }
    for (at, node) in cluster.nodes.iter().enumerate() {
        let mut reading = Stream::open(node, "other")?;
        reading.bookmark()?;
        cluster.request(at, "PUT", "/v1/kv/other/k", &value)?;
        assert!(cluster.request(at, "GET", "/v1/kv/other/k", "")?.text() == value);
        assert!(reading.change()?["value"] == value);
    }
    stalled.truncate(2);
    for (mut stream, node) in stalled.into_iter().zip(&cluster.nodes) {
        let mut seen = BTreeMap::new();
        let mut has_resumed = false;
        while seen.len() < KEYS {
            match stream.change() {
                Ok(change) => drop(seen.insert(change["key"].to_string(), change["value"] == value)),
                Err(error) if has_resumed => return Err(error),
                Err(_) => {
                    stream = Stream::open(node, &format!("stalled?since={}", stream.cursor))?;
                    has_resumed = true;
                }
            }
        }
        assert!(seen.values().all(|is_whole| *is_whole));
    }
    Ok(())
}

#[test]
fn a_watcher_that_falls_behind_and_changes_nodes_misses_no_key() -> Result<()> {
    const KEYS: usize = 6_000;
    let scratch = Scratch::new("watchers-behind");
    let cluster = &Cluster::start(scratch.path(), 2)?;
    let mut stream = Stream::open(&cluster.nodes[0], "b")?;
    // Both nodes increment each counter once. The large batches are too much for a follower.
    let write = move |node: usize| -> Result<()> {
        let mut keys =
            (0..KEYS).map(|key| json!({"bucket": "b", "key": format!("{key:0100}"), "op": "increment"}));
        for size in [1, 900, 3, 20, 76].repeat(KEYS / 1_000) {
            cluster.request(
                node,
                "POST",
                "/v1/batch",
                &json!({"ops": keys.by_ref().take(size).collect::<Vec<_>>()}).to_string(),
            )?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let writers = [0, 1].map(|node| scope.spawn(move || write(node)));
        let mut complete = BTreeMap::new();
        let mut resumed = (0, stream.cursor.clone());
        while complete.len() < KEYS {
            let change = stream.change()?;
            let key = change["key"].to_string();
            if change["value"] == 2 {
                complete.insert(key, resumed.0);
            } else {
                assert_ne!(complete.get(&key), Some(&resumed.0), "a stream goes back in time: {change}");
            }
            if stream.cursor != resumed.1 {
                stream =
                    Stream::open(&cluster.nodes[(resumed.0 + 1) % 2], &format!("b?since={}", stream.cursor))?;
                resumed = (resumed.0 + 1, stream.cursor.clone());
            }
        }
        writers.into_iter().try_for_each(|writer| writer.join().unwrap())
    })
}

#[test]
fn a_gateway_resumes_a_watch_at_the_holder_that_has_kept_its_log() -> Result<()> {
    let scratch = Scratch::new("watchers-log");
    let builder =
        Cluster::build(scratch.path()).node("near", &["--log-keep-bytes=0"]).node("far", &["--region=us"]);
    let cluster = builder.gateway("g1").options(&["--shards=1"]).links(1).start()?;
    let delay = |from, to| Duration::from_millis(if from == 1 || to == 1 { 50 } else { 0 });
    cluster.links().change(|from, to, link| link.delay = delay(from, to));
    cluster.wait_healthy()?;
    let resumed = format!("b?since={}", Stream::open(&cluster.nodes[2], "b")?.cursor);
    cluster.request(0, "PUT", "/v1/kv/b/k?consistency=all&timeout=60s", "v")?;
    let has_cut = || Stream::open(&cluster.nodes[0], &resumed).is_err();
    wait_until(has_cut, || "the near node keeps its log".into());
    assert_eq!(cluster.nodes[0].get(&format!("/v1/watch/{resumed}"))?.field("code"), "cursor_too_old");
    let mut stream = Stream::connect(&cluster.nodes[2], &resumed)?;
    assert_eq!(stream.change()?["key"], "k");
    Ok(())
}
