//! The load: writes the keys that a run reads, then runs the workload and measures it.
//!
//! Each thread has its own runtime and its share of the connections. The main thread shows the
//! progress.

use crate::http::{Connection, Response};
use crate::options::RunOptions;
use crate::pace::{Pace, Schedule, Times};
use crate::plan::{Operation, Plan, RequestGenerator};
use crate::record::Records;
use crate::workload::Kind;
use anyhow::{Context, bail};
use indicatif::{ProgressBar, ProgressStyle};
use meridian_api::header;
use serde::{Deserialize, Serialize};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Interval between two updates of the progress bar.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time for late answers after the end of a run, and for replication after loading.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);
/// Pause of a connection that was refused before it tries again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// A node to load.
pub(crate) struct Node {
    /// Host and port, as in the URL.
    pub(crate) authority: String,
    pub(crate) address: SocketAddr,
}

/// The number of keys written before a run, and the time it took.
#[derive(Serialize)]
pub(crate) struct Loaded {
    keys: u64,
    seconds: f64,
}

/// The results of a run.
pub(crate) struct Measured {
    pub(crate) records: Records,
    /// Time from the end of the warm-up to the last answer, or to the planned end if that is later.
    pub(crate) seconds: f64,
    /// Rate of an open loop, and its number of unsent requests.
    pub(crate) schedule: Option<(f64, u64)>,
}

/// A failed operation.
pub(crate) struct Failure {
    code: String,
    /// True if the connection was refused. An immediate retry would fail again.
    unreachable: bool,
}

impl Failure {
    /// Creates a failure that is counted under this text.
    pub(crate) fn new(code: impl ToString) -> Self {
        Failure { code: code.to_string(), unreachable: false }
    }
}

/// A connection that performs operations in the protocol of its server.
pub(crate) trait Driver: Send + 'static {
    /// Creates the connection without connecting yet.
    fn new(address: SocketAddr) -> Self;

    /// Sends the requests of an operation, and checks the answers.
    fn perform(
        &mut self,
        requests: &mut RequestGenerator,
        operation: Operation,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// Parses URLs and resolves their host names.
///
/// # Errors
/// A URL is invalid, or a host name cannot be resolved.
pub(crate) fn resolve(urls: &[String]) -> anyhow::Result<Vec<Node>> {
    let node = |url: &String| {
        let authority = url.strip_prefix("http://").map(|rest| rest.strip_suffix('/').unwrap_or(rest));
        let Some(authority) = authority.filter(|rest| !rest.contains('/')) else {
            bail!("invalid endpoint {url}: expected http://HOST:PORT");
        };
        let mut addresses = authority
            .to_socket_addrs()
            .with_context(|| format!("invalid endpoint {url}: expected http://HOST:PORT"))?;
        let address = addresses.next().with_context(|| format!("cannot resolve {authority}"))?;
        Ok(Node { authority: authority.into(), address })
    };
    urls.iter().map(node).collect()
}

/// Reads the version of a node from its metrics; `None` if there is none.
///
/// # Errors
/// The node is unoptimized, like those of `make dev`.
pub(crate) fn version(node: &Node) -> anyhow::Result<Option<String>> {
    let request = format!("GET /metrics HTTP/1.1\r\nhost: {}\r\n\r\n", node.authority);
    let metrics = async {
        let mut connection = Connection::new(node.address);
        let response = connection.send(request.as_bytes()).await.ok()?;
        str::from_utf8(response.body).ok().map(String::from)
    };
    let metrics = runtime()?.block_on(async { timeout(Duration::from_secs(5), metrics).await.ok()? });
    let Some(metrics) = metrics else { return Ok(None) };
    if is_unoptimized(&metrics) {
        bail!(
            "cannot measure {}: it is unoptimized; `make build` builds the binary that ships",
            node.authority
        );
    }
    Ok(version_in(&metrics).map(String::from))
}

fn is_unoptimized(metrics: &str) -> bool {
    metrics.lines().any(|line| line == "meridian_unoptimized 1")
}

fn version_in(metrics: &str) -> Option<&str> {
    let labels = metrics.lines().find_map(|line| line.strip_prefix("meridian_info{"))?;
    labels.split_once("version=\"")?.1.split('"').next()
}

/// Writes the keys that the run reads. With several nodes, waits until each node has them.
///
/// # Errors
/// A key cannot be written, or does not reach a node in time.
pub(crate) fn keys(plan: &Arc<Plan>, options: &RunOptions, nodes: &[Node]) -> anyhow::Result<Loaded> {
    keys_with::<Connection>(plan, options, nodes)
}

/// Like [`keys`], in any protocol.
pub(crate) fn keys_with<D: Driver>(
    plan: &Arc<Plan>,
    options: &RunOptions,
    nodes: &[Node],
) -> anyhow::Result<Loaded> {
    let began = Instant::now();
    let keys = options.keys;
    let next = Arc::new(AtomicU64::new(0));
    let bar = bar(keys, "loading {wide_bar} {pos}/{len} keys, {eta} left");
    let write = |slot: Slot| {
        let next = next.clone();
        let mut worker = Worker::<D>::new(slot, plan);
        async move {
            loop {
                let key = next.fetch_add(1, Ordering::Relaxed);
                if key >= keys {
                    return Ok(());
                }
                worker.load(key).await.with_context(|| format!("cannot write key {key}"))?;
            }
        }
    };
    on_threads(options, nodes, write, || bar.set_position(next.load(Ordering::Relaxed).min(keys)))?;
    if nodes.len() > 1 {
        let until = Instant::now() + ANSWER_TIME_MAX;
        let each = nodes.len();
        let connections = options.connections;
        let read = |slot: Slot| {
            // Connections 0, n, 2n, … belong to the first of n nodes. They share the keys.
            let first = slot.index / each;
            let step = (connections - slot.index % each).div_ceil(each);
            let mut worker = Worker::<D>::new(slot, plan);
            async move {
                for key in (first as u64..keys).step_by(step) {
                    worker.wait_until_replicated(key, until).await?;
                }
                Ok(())
            }
        };
        bar.set_message("waiting for replication");
        on_threads(options, nodes, read, || bar.tick())?;
    }
    bar.finish_and_clear();
    Ok(Loaded { keys, seconds: began.elapsed().as_secs_f64() })
}

/// Runs the workload.
///
/// # Errors
/// A node cannot be reached at the start. Later failures are counted.
pub(crate) fn measure(plan: &Arc<Plan>, options: &RunOptions, nodes: &[Node]) -> anyhow::Result<Measured> {
    measure_with::<Connection>(plan, options, nodes)
}

/// Like [`measure`], in any protocol.
pub(crate) fn measure_with<D: Driver>(
    plan: &Arc<Plan>,
    options: &RunOptions,
    nodes: &[Node],
) -> anyhow::Result<Measured> {
    for node in nodes {
        std::net::TcpStream::connect_timeout(&node.address, Duration::from_secs(5))
            .with_context(|| format!("cannot connect to http://{}", node.authority))?;
    }
    let times = Times::from_now(options.warmup, options.duration);
    let pace = Arc::new(match options.rate {
        Some(rate) => Pace::Open(Schedule::new(rate, times)),
        None => Pace::Closed(times.end),
    });
    let answered = Arc::new(AtomicU64::new(0));
    let records: Vec<_> = (0..options.threads).map(|_| Arc::new(Mutex::new(Records::new()))).collect();
    let run = |slot: Slot| {
        let records = records[slot.index % records.len()].clone();
        let pace = pace.clone();
        let answered = answered.clone();
        let worker = Worker::<D>::new(slot, plan);
        async move {
            worker.run(&pace, times, &records, &answered).await;
            Ok(())
        }
    };
    let bar = bar((times.end - times.begin).as_millis() as u64, "{msg} {wide_bar} {eta} left");
    let show = || {
        bar.set_position(times.begin.elapsed().as_millis() as u64);
        let rate = answered.load(Ordering::Relaxed) as f64 / times.begin.elapsed().as_secs_f64();
        let phase = if Instant::now() < times.measured_from { "warming up" } else { "measuring" };
        bar.set_message(format!("{phase} {rate:.0}/s"));
    };
    let ended = thread::scope(|scope| {
        if let Pace::Open(schedule) = &*pace {
            scope.spawn(|| schedule.run());
        }
        let ended = on_threads(options, nodes, run, show);
        if let Pace::Open(schedule) = &*pace {
            schedule.stop();
        }
        ended
    });
    bar.finish_and_clear();
    ended?;
    let mut all = Records::new();
    for records in records {
        let mut records = records.lock().unwrap_or_else(PoisonError::into_inner);
        all.merge(std::mem::replace(&mut records, Records::new()));
    }
    let schedule = match &*pace {
        Pace::Open(schedule) => Some((schedule.rate, schedule.unsent())),
        Pace::Closed(_) => None,
    };
    let ended = all.last.unwrap_or(times.end).max(times.end);
    Ok(Measured { records: all, seconds: (ended - times.measured_from).as_secs_f64(), schedule })
}

/// A connection's index in the run, and its node.
struct Slot {
    index: usize,
    address: SocketAddr,
    authority: String,
}

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Creates a progress bar on standard error. It is hidden if standard error is not a terminal.
fn bar(length: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is well formed");
    ProgressBar::new(length).with_style(style)
}

/// Runs a task for each connection on several threads, and calls `show` until they have finished.
fn on_threads<F>(
    options: &RunOptions,
    nodes: &[Node],
    task: impl Fn(Slot) -> F + Sync,
    show: impl Fn(),
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let slots = |thread: usize| {
        (thread..options.connections).step_by(options.threads).map(|index| {
            let Node { authority, address } = &nodes[index % nodes.len()];
            Slot { index, address: *address, authority: authority.clone() }
        })
    };
    let run = |thread: usize| {
        runtime()?.block_on(async {
            let mut tasks = JoinSet::new();
            slots(thread).for_each(|slot| drop(tasks.spawn(task(slot))));
            while let Some(ended) = tasks.join_next().await {
                ended.context("the task of a connection panicked")??;
            }
            Ok(())
        })
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..options.threads).map(|thread| scope.spawn(move || run(thread))).collect();
        while threads.iter().any(|thread| !thread.is_finished()) {
            show();
            thread::park_timeout(PROGRESS_INTERVAL);
        }
        let joined = threads.into_iter().map(|thread| thread.join().expect("no thread panics"));
        joined.collect::<anyhow::Result<()>>()
    })
}

/// A connection with the generator of its requests.
struct Worker<D> {
    connection: D,
    requests: RequestGenerator,
}

impl<D: Driver> Worker<D> {
    fn new(slot: Slot, plan: &Arc<Plan>) -> Self {
        Worker { connection: D::new(slot.address), requests: plan.requests(slot.index, &slot.authority) }
    }

    /// Sends requests until the end of the run.
    async fn run(mut self, pace: &Pace, times: Times, records: &Mutex<Records>, answered: &AtomicU64) {
        let until = tokio::time::Instant::from_std(times.end + ANSWER_TIME_MAX);
        let mut last_kind = None;
        let all = async {
            while let Some(begin) = pace.next().await {
                let operation = self.requests.draw();
                last_kind = Some(operation.kind);
                let outcome = self.perform(operation).await;
                self.requests.done(operation);
                let unreachable = outcome.as_ref().is_err_and(|failure| failure.unreachable);
                let now = Instant::now();
                if now >= times.measured_from {
                    let mut records = records.lock().unwrap_or_else(PoisonError::into_inner);
                    records.last = Some(now);
                    match outcome {
                        Ok(()) => records.done(operation.kind, now - begin),
                        Err(failure) => records.failed(operation.kind, failure.code),
                    }
                }
                answered.fetch_add(1, Ordering::Relaxed);
                if unreachable {
                    sleep(RECONNECT_PAUSE).await;
                }
            }
        };
        if tokio::time::timeout_at(until, all).await.is_err()
            && let Some(kind) = last_kind
        {
            let reason = format!("no answer within {} s after the end", ANSWER_TIME_MAX.as_secs());
            records.lock().unwrap_or_else(PoisonError::into_inner).failed(kind, reason);
        }
    }

    async fn perform(&mut self, operation: Operation) -> Result<(), Failure> {
        self.connection.perform(&mut self.requests, operation).await
    }

    /// Writes a key before the run.
    async fn load(&mut self, key: u64) -> anyhow::Result<()> {
        let written = self.perform(Operation { kind: Kind::Put, key }).await;
        written.map_err(|failure| anyhow::anyhow!(failure.code))
    }

    /// Reads a key until the node has it.
    async fn wait_until_replicated(&mut self, key: u64, until: Instant) -> anyhow::Result<()> {
        loop {
            match self.perform(Operation { kind: Kind::Get, key }).await {
                Ok(()) => return Ok(()),
                Err(failure) if failure.code.starts_with("404") && Instant::now() < until => {
                    sleep(Duration::from_millis(20)).await;
                }
                Err(failure) => bail!("key {key} did not reach a node: {}", failure.code),
            }
        }
    }
}

impl Driver for Connection {
    fn new(address: SocketAddr) -> Self {
        Connection::new(address)
    }

    async fn perform(
        &mut self,
        requests: &mut RequestGenerator,
        operation: Operation,
    ) -> Result<(), Failure> {
        if let Err(error) = self.open().await {
            return Err(Failure { code: format!("connect: {}", error.kind()), unreachable: true });
        }
        let response = checked(self.send(requests.request(operation)).await)?;
        if operation.kind == Kind::ReadModifyWrite {
            let context = response.header(header::CONTEXT).map(<[u8]>::to_vec);
            checked(self.send(requests.put(operation.key, context.as_deref())).await)?;
        }
        Ok(())
    }
}

/// The code in the body of an error.
#[derive(Deserialize)]
struct Problem {
    code: String,
}

/// Turns an error response or a broken connection into a failure.
pub(crate) fn checked(response: std::io::Result<Response<'_>>) -> Result<Response<'_>, Failure> {
    match response {
        Ok(response) if response.is_success() => Ok(response),
        Ok(Response { status, body, .. }) => {
            let code = match serde_json::from_slice::<Problem>(body) {
                Ok(problem) => format!("{status} {}", problem.code),
                Err(_) => status.to_string(),
            };
            Err(Failure { code, unreachable: false })
        }
        Err(error) => Err(Failure { code: format!("connection: {error}"), unreachable: false }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::tests::options;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// Starts a node that gives the same answer to every request, until the test ends.
    fn node(answer: &'static str) -> Vec<Node> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                thread::spawn(move || {
                    while stream.read(&mut [0; 4096]).is_ok_and(|bytes| bytes > 0) {
                        if stream.write_all(answer.as_bytes()).is_err() {
                            return;
                        }
                    }
                });
            }
        });
        resolve(&[url]).unwrap()
    }

    fn measured(answer: &'static str, words: &[&str]) -> Measured {
        let short = ["--connections", "2", "--warmup", "50ms", "--duration", "200ms", "--keys", "10"];
        let options = options(&[&short, words].concat());
        measure(&Plan::new(&options), &options, &node(answer)).unwrap()
    }

    const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
    const NOT_FOUND: &str =
        "HTTP/1.1 404 Not Found\r\ncontent-length: 24\r\n\r\n{\"code\":\"key_not_found\"}";

    #[test]
    fn a_closed_loop_counts_the_answers() {
        let measured = measured(OK, &["--workload", "f", "--threads", "2"]);
        let kinds: Vec<Kind> = measured.records.kinds().map(|(kind, _)| kind).collect();
        assert_eq!(kinds, [Kind::Get, Kind::ReadModifyWrite]);
        assert!(measured.records.count() > 10 && measured.records.errors() == 0);
        assert!(measured.schedule.is_none());
    }

    #[test]
    fn refused_requests_are_counted_by_their_code() {
        let measured = measured(NOT_FOUND, &["--workload", "get"]);
        let count = measured.records.count();
        let errors = measured.records.errors();
        assert!(count == 0 && errors > 10, "{count} {errors}");
        assert_eq!(measured.records.errors_by_code()["404 key_not_found"], errors);
    }

    #[test]
    fn an_open_loop_keeps_its_rate() {
        let measured = measured(OK, &["--workload", "put", "--rate", "500/s"]);
        assert_eq!(measured.schedule, Some((500.0, 0)));
        // 25 requests are due during the warm-up. Those that are answered after it count too.
        let count = measured.records.count();
        assert!((100..=125).contains(&count) && measured.seconds >= 0.2, "{count}");
    }

    #[test]
    fn an_endpoint_is_a_url_without_a_path() {
        let urls = |url: &str| resolve(&[url.into()]).map(|nodes| nodes[0].authority.clone());
        assert_eq!(urls("http://127.0.0.1:7480").unwrap(), "127.0.0.1:7480");
        assert_eq!(urls("http://[::1]:7480/").unwrap(), "[::1]:7480");
        for bad in
            ["127.0.0.1:7480", "https://127.0.0.1:7480", "http://127.0.0.1:7480/v1", "http://127.0.0.1"]
        {
            assert!(urls(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_version_is_read_from_the_metrics() {
        let metrics = "# TYPE meridian_info gauge\nmeridian_info{version=\"0.1.0\",node=\"n1\"} 1\n";
        assert_eq!(version_in(metrics), Some("0.1.0"));
        assert_eq!(version_in("x"), None);
        assert!(is_unoptimized(&format!("{metrics}meridian_unoptimized 1\n")));
        assert!(!is_unoptimized(metrics) && !is_unoptimized("meridian_unoptimized 0\n"));
    }

    #[test]
    fn loading_stops_at_the_first_refusal_and_reports_it() {
        let options = options(&["--keys", "10", "--connections", "2"]);
        let plan = Plan::new(&options);
        assert_eq!(keys(&plan, &options, &node(OK)).unwrap().keys, 10);
        let error = keys(&plan, &options, &node(NOT_FOUND)).err().unwrap();
        assert!(format!("{error:#}").contains("404 key_not_found"), "{error:#}");
    }
}
