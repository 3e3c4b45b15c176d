//! The listener: accepts connections and distributes them over the threads that serve clients.

use super::tls::Tls;
use crate::file_limit::{FILES, FileShares};
use crate::node::replies::ReplyQueue;
use anyhow::Context as _;
use futures_util::future::BoxFuture;
use rustix::net::listen;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::sleep;

/// Maximum number of connections that wait to be accepted. The client of a further one tries again
/// after a second. (The standard library sets 128.)
const BACKLOG: u16 = 4096;

/// Permits for the sockets of clients, on all ports of the process.
static SOCKETS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(FILES.sockets));

/// Returns the number of threads that serve clients: one for each core, at most eight.
pub fn runtime_count() -> usize {
    thread::available_parallelism().map_or(1, |cores| cores.get()).min(8)
}

/// The way by which a client has reached the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// Address of the client.
    pub client: SocketAddr,
    /// True if only this machine can reach the port.
    pub is_loopback: bool,
    /// True if the TLS handshake was for a name of the node's certificate, other than `localhost`.
    pub has_certified_name: bool,
}

/// A new connection.
pub(crate) struct Accepted {
    pub(crate) tcp: TcpStream,
    /// The TLS that the port demands. The handshake is still to be done.
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) arrival: Arrival,
    /// Changes when the node stops.
    pub(crate) stopped: watch::Receiver<bool>,
}

/// A bound address for clients. It refuses connections until [`Port::listen`], so that the clients
/// of a node that starts slowly turn to another one.
pub struct Port {
    socket: TcpSocket,
    address: SocketAddr,
    option: &'static str,
    tls: Option<Arc<Tls>>,
}

impl Port {
    /// Binds the address that `option` has set.
    ///
    /// # Errors
    /// Fails if the address is in use or not available.
    pub fn bind(address: SocketAddr, option: &'static str, tls: Option<Arc<Tls>>) -> anyhow::Result<Port> {
        let socket = reserve(address).with_context(|| cannot_listen(address, option))?;
        Ok(Port { address: socket.local_addr()?, socket, option, tls })
    }

    /// Lets clients connect.
    ///
    /// # Errors
    /// Fails if another process has begun to listen on the address meanwhile.
    pub fn listen(&self) -> anyhow::Result<()> {
        // Connections inherit the flag. Without it they would keep the port from the next start.
        self.socket.set_reuseaddr(true)?;
        listen(&self.socket, BACKLOG.into()).with_context(|| cannot_listen(self.address, self.option))
    }

    /// Returns the bound address: it has a port even if the option has none.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// True if the port demands TLS.
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Accepts connections until the node stops, and calls `serve` for each on one of the workers.
    pub(crate) async fn accept<S: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
        self,
        mut workers: Workers<S>,
        mut stopped: watch::Receiver<bool>,
        serve: impl Fn(S, Accepted) -> F + Clone + Send + 'static,
    ) -> anyhow::Result<()> {
        let listener = self.socket.listen(BACKLOG.into())?;
        let is_loopback = self.address.ip().to_canonical().is_loopback();
        loop {
            let next = async {
                let permit = SOCKETS.acquire().await.expect("the semaphore is never closed");
                (permit, listener.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                // A connection that still waits would be reset, perhaps with a request in it.
                biased;
                next = next => next,
                _ = stopped.changed() => return Ok(()),
            };
            match accepted.and_then(|(tcp, client)| Ok((tcp.into_std()?, client))) {
                Ok((tcp, client)) => {
                    let arrival = Arrival { client, is_loopback, has_certified_name: false };
                    let tls = self.tls.clone();
                    let stopped = stopped.clone();
                    let serve = serve.clone();
                    workers.spawn(|state| async move {
                        let _permit = permit;
                        let Some(tcp) = register(tcp) else { return };
                        serve(state, Accepted { tcp, tls, arrival, stopped }).await;
                    });
                }
                Err(error) => {
                    // No file descriptor is free, or the client has gone. Later connections may
                    // succeed.
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(Duration::from_millis(20)).await;
                }
            }
        }
    }
}

/// Binds a socket that does not listen yet. `SO_REUSEADDR` lets a second process do the same, so it
/// is set only if the address is in use: the connections of the last run may linger.
fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let bind = |reuses| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(reuses)?;
        socket.bind(address).map(|()| socket)
    };
    bind(false).or_else(|_| bind(true))
}

fn cannot_listen(address: SocketAddr, option: &str) -> String {
    format!("cannot listen on {address} ({option})")
}

/// A handle of the threads that serve clients, with the state of each. The threads end when all
/// handles are dropped and all tasks have ended.
#[derive(Clone)]
pub(crate) struct Workers<S> {
    threads: Vec<(S, mpsc::UnboundedSender<BoxFuture<'static, ()>>)>,
    next: usize,
}

impl<S: Clone> Workers<S> {
    /// Leaves out one thread, unless it is the only one.
    pub(crate) fn all_but_one(mut self) -> Self {
        self.threads.truncate(self.threads.len().max(2) - 1);
        Workers { next: 0, ..self }
    }

    /// Runs a task on the next thread, with the state of that thread.
    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(&mut self, task: impl FnOnce(S) -> F) {
        let (state, tasks) = &self.threads[self.next];
        self.next = (self.next + 1) % self.threads.len();
        // A thread ends only when the node stops.
        drop(tasks.send(Box::pin(task(state.clone()))));
    }
}

/// The threads that serve clients.
pub struct Listener {
    threads: Vec<JoinHandle<()>>,
    stop: watch::Sender<bool>,
}

impl Listener {
    /// Starts a worker for each reply queue, and a thread for `accept`. That function must drop the
    /// workers when the node stops.
    ///
    /// # Errors
    /// Fails if the system starts no thread.
    pub(crate) fn start<S, F: Future<Output = anyhow::Result<()>> + Send + 'static>(
        queues: Vec<ReplyQueue>,
        state: impl Fn(&ReplyQueue) -> S,
        accept: impl FnOnce(Workers<S>, watch::Receiver<bool>) -> F,
    ) -> anyhow::Result<Listener> {
        let (stop, stopped) = watch::channel(false);
        let mut workers = Workers { threads: Vec::new(), next: 0 };
        let mut threads = Vec::new();
        for queue in queues {
            let (sender, tasks) = mpsc::unbounded_channel();
            workers.threads.push((state(&queue), sender));
            let name = format!("http-{}", queue.number());
            threads.push(spawn(&name, async {
                tokio::spawn(queue.serve());
                work(tasks).await;
                Ok(())
            })?);
        }
        spawn("http-accept", accept(workers, stopped))?;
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

/// Returns how many HTTP connections may be open: at most `connections_max`, and fewer if the limit
/// of open files is too low.
pub fn connections_allowed(connections_max: usize) -> usize {
    let FileShares { all: files, served: allowed, .. } = *FILES;
    if allowed >= connections_max {
        return connections_max;
    }
    let mut limits = (10..usize::BITS).map(|bits| 1 << bits);
    let needed = limits.find(|limit| FileShares::of(*limit).served >= connections_max).unwrap_or(usize::MAX);
    tracing::warn!(
        "{files} open files allow {allowed} HTTP connections, not {connections_max}: raise the limit \
         (`ulimit -n {needed}`, or `LimitNOFILE=` of systemd)"
    );
    allowed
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

/// Registers a connection with the runtime of this thread.
fn register(tcp: std::net::TcpStream) -> Option<TcpStream> {
    if let Err(error) = tcp.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY: small answers may be delayed");
    }
    TcpStream::from_std(tcp).inspect_err(|error| tracing::warn!(%error, "cannot register a connection")).ok()
}

/// Runs tasks until there will be no more, and all have ended.
async fn work(mut tasks: mpsc::UnboundedReceiver<BoxFuture<'static, ()>>) {
    let mut running = tokio::task::JoinSet::new();
    loop {
        tokio::select! {
            Some(task) = tasks.recv() => drop(running.spawn(task)),
            Some(ended) = running.join_next() => report(ended),
            else => break,
        }
    }
}

/// Logs the panic of a connection's task.
fn report(ended: Result<(), tokio::task::JoinError>) {
    if let Err(panicked) = ended {
        tracing::error!("bug: the task of a connection panicked: {panicked}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(address: SocketAddr) -> Result<Port, String> {
        let port = Port::bind(address, "--http", None).and_then(|port| port.listen().map(|()| port));
        port.map_err(|error| error.to_string())
    }

    #[test]
    fn a_port_refuses_clients_until_it_listens() {
        let address = meridian_harness::ports::unused().expect("a free port");
        let port = Port::bind(address, "--http", None).expect("the address is free");
        let connect = || std::net::TcpStream::connect(address).map(drop).map_err(|error| error.kind());
        assert_eq!(connect(), Err(io::ErrorKind::ConnectionRefused));
        port.listen().expect("the address is reserved");
        assert_eq!(connect(), Ok(()));
        assert_eq!(take(address).err(), Some(format!("cannot listen on {address} (--http)")));
    }

    #[test]
    fn one_of_two_nodes_gets_a_port_whose_old_connections_linger() {
        let address = meridian_harness::ports::unused().expect("a free port");
        let old = take(address).expect("the address is free");
        let client = std::net::TcpStream::connect(address).expect("the port listens");
        rustix::io::ioctl_fionbio(&old.socket, false).expect("the socket can block");
        // The side that closes first lingers.
        drop(rustix::net::accept(&old.socket).expect("a client has connected"));
        drop((client, old));
        let late = Port::bind(address, "--redis", None).expect("a node can start again");
        let _first = take(address).expect("nobody listens");
        let error = late.listen().expect_err("the address is taken");
        assert_eq!(error.to_string(), format!("cannot listen on {address} (--redis)"));
    }
}
