//! The time from a write until the last of many watchers has it.

use crate::http::Connection;
use crate::load::{self, Node};
use crate::options::WatchOptions;
use anyhow::{Context as _, Result, ensure};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const BUCKET: &str = "bench-watch";
/// Maximum time for an event. Then the run fails.
const EVENT_TIME_MAX: Duration = Duration::from_secs(30);
/// Time between two rounds. Some then meet the bookmarks of the round before.
const PAUSE: Duration = Duration::from_millis(400);

/// Measures, and prints the result.
pub(crate) fn run(options: &WatchOptions) -> Result<()> {
    let nodes = load::resolve(std::slice::from_ref(&options.endpoint))?;
    // It refuses an unoptimized node.
    load::version(&nodes[0])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut times = runtime.block_on(measure(&nodes[0], options))?;
    times.sort_unstable();
    let WatchOptions { watchers, rounds, .. } = options;
    let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
    println!(
        "until all of {watchers} watchers have a write, {rounds} rounds: median {median:.0?}, worst {worst:.0?}"
    );
    Ok(())
}

async fn measure(node: &Node, options: &WatchOptions) -> Result<Vec<Duration>> {
    let host = &node.authority;
    let (sender, mut changes) = mpsc::unbounded_channel();
    for _ in 0..options.watchers {
        let mut socket =
            TcpStream::connect(node.address).await.context("cannot connect: check `ulimit -n` too")?;
        socket
            .write_all(format!("GET /v1/watch/{BUCKET} HTTP/1.0\r\nhost: {host}\r\n\r\n").as_bytes())
            .await?;
        let mut lines = BufReader::new(socket).lines();
        let status = timeout(EVENT_TIME_MAX, lines.next_line()).await??.unwrap_or_default();
        ensure!(status.contains(" 200 "), "the node has refused a watcher: {status}");
        let sender = sender.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                if line.starts_with("data: {\"key") && sender.send(line).is_err() {
                    break;
                }
            }
        });
    }
    let mut writer = Connection::new(node.address);
    let mut times = Vec::new();
    for round in 0..options.rounds.get() {
        sleep(PAUSE).await;
        let value = format!("{round:0100}");
        let put =
            format!("PUT /v1/kv/{BUCKET}/k HTTP/1.1\r\nhost: {host}\r\ncontent-length: 100\r\n\r\n{value}");
        let began = Instant::now();
        ensure!(writer.send(put.as_bytes()).await?.is_success(), "the node has refused a write");
        for _ in 0..options.watchers {
            let change =
                timeout(EVENT_TIME_MAX, changes.recv()).await.context("a watcher has missed a write")?;
            ensure!(change.is_some_and(|change| change.contains(&value)), "a watcher has got another value");
        }
        times.push(began.elapsed());
    }
    Ok(times)
}
