//! The listener: accepts connections and distributes them over the threads that serve HTTP.

use super::app::App;
use super::slots::{REFUSED_MAX, WAITING_MAX};
use super::{admin, connection, forwarded as peer};
use crate::node::replies::ReplyQueue;
use crate::peers::ForwardedCall;
use anyhow::Context as _;
use meridian_api::error::Code;
use rustix::net::listen;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::{SocketAddr, TcpListener as StdListener};
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// Maximum number of connections that wait to be accepted. The client of a further one tries again
/// after a second. (The standard library sets 128.)
const BACKLOG: i32 = 4096;
/// Files that the node opens beside its HTTP connections: most are tables of the database.
const OTHER_FILES: usize = 1_500;

/// Returns the number of threads that serve HTTP: one for each core, at most eight.
pub fn runtime_count() -> usize {
    thread::available_parallelism().map_or(1, |cores| cores.get()).min(8)
}

/// A source of requests for a thread that serves HTTP.
enum Accepted {
    /// A client's connection.
    Client(std::net::TcpStream),
    /// One request that a peer forwards.
    Forwarded(ForwardedCall),
}

/// The threads that serve HTTP.
pub struct Listener {
    threads: Vec<JoinHandle<()>>,
    stop: watch::Sender<bool>,
}

impl Listener {
    /// Binds an address. Returns the bound address too: it has a port even if `address` has none.
    ///
    /// # Errors
    /// Fails if the address is in use or not available.
    pub fn bind(address: SocketAddr) -> anyhow::Result<(StdListener, SocketAddr)> {
        let listener =
            StdListener::bind(address).with_context(|| format!("cannot listen on {address} (--http)"))?;
        listen(&listener, BACKLOG)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        Ok((listener, address))
    }

    /// Serves HTTP on a bound address and on the administration socket in the data directory, and
    /// the requests that peers forward, with one thread for each reply queue.
    ///
    /// # Errors
    /// Fails if the system starts no thread.
    pub fn start(
        listener: StdListener,
        data_dir: &Path,
        forwarded: mpsc::UnboundedReceiver<ForwardedCall>,
        app: &Arc<App>,
        queues: Vec<ReplyQueue>,
    ) -> anyhow::Result<Listener> {
        let (stop, stopped) = watch::channel(false);
        let mut senders = Vec::new();
        let mut threads = Vec::new();
        for queue in queues {
            let (sender, streams) = mpsc::unbounded_channel();
            senders.push(sender);
            let app = Arc::new(app.at(&queue));
            let stopped = stopped.clone();
            let name = format!("http-{}", queue.number());
            threads.push(spawn(&name, async {
                tokio::spawn(queue.serve());
                serve(app, streams, stopped).await
            })?);
        }
        // This thread goes on until the connections to the peers are closed.
        let administration = admin::serve(app.clone(), data_dir.to_owned(), stopped.clone());
        spawn("http-accept", async {
            tokio::spawn(administration);
            accept(listener, forwarded, senders, stopped).await
        })?;
        Ok(Listener { threads, stop })
    }

    /// Stops accepting, and lets every connection finish its request. Returns false if some did not
    /// finish in `time_max`.
    pub async fn drain(self, time_max: Duration) -> bool {
        // All threads may have ended already.
        let _ended = self.stop.send(true);
        let ended = async {
            while self.threads.iter().any(|thread| !thread.is_finished()) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(time_max, ended).await.is_ok()
    }
}

/// Raises the limit of open files as far as the system allows. Returns how many HTTP connections
/// may be open: at most `connections_max`, and fewer if the limit is too low. The database must
/// always be able to open its files.
pub fn connections_allowed(connections_max: usize) -> usize {
    let others = (WAITING_MAX + REFUSED_MAX + OTHER_FILES) as u64;
    let needed = connections_max as u64 + others;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // `None` stands for no limit.
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    let files = if is_raised { maximum } else { current };
    let Some(files) = files.filter(|files| *files < needed) else { return connections_max };
    let allowed = files.saturating_sub(others).max(files / 4) as usize;
    tracing::warn!(
        "{files} open files allow {allowed} HTTP connections, not {connections_max}: raise the limit \
         (`ulimit -n {needed}`, or `LimitNOFILE=` of systemd)"
    );
    allowed.min(connections_max)
}

/// Starts a thread with a runtime that runs one future.
fn spawn(
    name: &str,
    task: impl Future<Output = anyhow::Result<()>> + Send + 'static,
) -> anyhow::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let thread = thread::Builder::new().name(name.into()).spawn(move || {
        if let Err(error) = runtime.block_on(task) {
            tracing::error!("HTTP stopped: {error:#}");
        }
    })?;
    Ok(thread)
}

/// Accepts connections and forwarded requests until the node stops, and sends them to the runtimes
/// in turn. Then refuses forwarded requests, so that the peers use other nodes.
async fn accept(
    listener: StdListener,
    mut forwarded: mpsc::UnboundedReceiver<ForwardedCall>,
    runtimes: Vec<mpsc::UnboundedSender<Accepted>>,
    mut stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    for runtime in runtimes.iter().cycle() {
        let accepted = tokio::select! {
            accepted = listener.accept() => {
                accepted.and_then(|(stream, _)| stream.into_std()).map(Accepted::Client)
            }
            Some(stream) = forwarded.recv() => Ok(Accepted::Forwarded(stream)),
            _ = stopped.changed() => break,
        };
        match accepted {
            // A runtime ends only when the node stops.
            Ok(accepted) => drop(runtime.send(accepted)),
            Err(error) => {
                // No file descriptor is free, or the client has gone. Later connections may
                // succeed.
                tracing::warn!(%error, "cannot accept a connection");
                sleep(Duration::from_millis(20)).await;
            }
        }
    }
    drop((listener, runtimes));
    while let Some(stream) = forwarded.recv().await {
        tokio::spawn(peer::refuse(stream, Code::NotReady, "the node is stopping: use another node"));
    }
    Ok(())
}

/// Serves connections and forwarded requests until the node stops.
async fn serve(
    app: Arc<App>,
    mut streams: mpsc::UnboundedReceiver<Accepted>,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let mut connections = tokio::task::JoinSet::new();
    loop {
        tokio::select! {
            accepted = streams.recv() => match accepted {
                Some(Accepted::Client(stream)) => match TcpStream::from_std(stream) {
                    Ok(stream) => {
                        connections.spawn(connection::serve(app.clone(), stream, stopped.clone()));
                    }
                    Err(error) => tracing::warn!(%error, "cannot register a connection"),
                },
                Some(Accepted::Forwarded(stream)) => {
                    connections.spawn(peer::serve(app.clone(), stream));
                }
                None => break,
            },
            Some(ended) = connections.join_next() => report(ended),
        }
    }
    while let Some(ended) = connections.join_next().await {
        report(ended);
    }
    Ok(())
}

/// Logs the panic of a connection's task.
fn report(ended: Result<(), tokio::task::JoinError>) {
    if let Err(panicked) = ended {
        tracing::error!("bug: the task of a connection panicked: {panicked}");
    }
}
