//! An HTTP proxy with faults. It passes each request to the next of its nodes, and never repeats
//! one.

use anyhow::{Context as _, Result};
use meridian_harness::ports;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const BAD_GATEWAY: &[u8] = b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n";
/// Time after which a connection on loopback counts as not accepted.
const CONNECT_TIME_MAX: Duration = Duration::from_millis(200);

/// The treatment of requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Requests and answers pass.
    #[default]
    Pass,
    /// The connection breaks in place of each successful answer to a POST.
    Lose,
    /// The connection breaks in place of each POST, which no node gets.
    Drop,
    /// Requests that name this bucket wait until the mode changes.
    Hold(String),
    /// The connection breaks at the first attempt of each POST, which waits for [`Proxy::deliver`].
    Delay,
}

/// A proxy on a port of its own.
pub(crate) struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
    /// The listener of a machine that is off, and the connections that fill its backlog.
    backlog: Option<(TcpListener, Vec<TcpStream>)>,
}

/// The calls that a proxy has seen since its mode was set. A call's attempts count once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Calls {
    pub(crate) lost: BTreeSet<String>,
    pub(crate) held: BTreeSet<String>,
    pub(crate) answered: BTreeSet<String>,
}

struct Shared {
    nodes: Vec<SocketAddr>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    mode: Mode,
    calls: Calls,
    is_listening: bool,
    requests: usize,
    accepted: usize,
    /// The open connections, by their numbers.
    connections: BTreeMap<usize, Arc<TcpStream>>,
    /// The connections with lower numbers are silent.
    silent_below: usize,
    delayed: BTreeMap<String, Message>,
}

/// A request or an answer.
struct Message {
    head: String,
    body: Vec<u8>,
}

impl Proxy {
    pub(crate) fn start(nodes: Vec<SocketAddr>) -> Result<Proxy> {
        let shared = Arc::new(Shared { nodes, state: Mutex::default(), changed: Condvar::new() });
        let mut proxy = Proxy { address: ports::unused()?, shared, acceptor: None, backlog: None };
        proxy.listen()?;
        Ok(proxy)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn calls(&self) -> Calls {
        self.shared.state().calls.clone()
    }

    pub(crate) fn set(&self, mode: Mode) {
        let mut state = self.shared.state();
        (state.mode, state.calls) = (mode, Calls::default());
        self.shared.changed.notify_all();
    }

    /// Lets the open connections swallow all requests. New connections work.
    pub(crate) fn silence(&self) {
        let mut state = self.shared.state();
        state.silent_below = state.accepted;
    }

    /// Sends each delayed request to every node. Returns their number.
    pub(crate) fn deliver(&self) -> Result<usize> {
        let delayed = std::mem::take(&mut self.shared.state().delayed);
        for request in delayed.values() {
            for node in &self.shared.nodes {
                request.exchange(&TcpStream::connect(node)?)?;
            }
        }
        Ok(delayed.len())
    }

    /// Accepts connections again.
    pub(crate) fn listen(&mut self) -> Result<()> {
        self.refuse();
        let listener = TcpListener::bind(self.address)?;
        // The backlog of the standard library is too short for a burst of calls.
        rustix::net::listen(&listener, 1024)?;
        self.shared.state().is_listening = true;
        let shared = Arc::clone(&self.shared);
        self.acceptor = Some(thread::spawn(move || shared.accept(&listener)));
        Ok(())
    }

    /// Closes all connections and refuses new ones, like a process that has ended.
    pub(crate) fn refuse(&mut self) {
        self.backlog = None;
        let Some(acceptor) = self.acceptor.take() else { return };
        self.shared.state().is_listening = false;
        // A connection wakes the thread. It fails if another one has done that already.
        drop(TcpStream::connect(self.address));
        acceptor.join().expect("the proxy has accepted all connections");
        self.shared.state().connections.values().for_each(|connection| close(connection));
    }

    /// Neither accepts nor refuses connections, like a machine that is off.
    pub(crate) fn switch_off(&mut self) -> Result<()> {
        self.refuse();
        let listener = TcpListener::bind(self.address)?;
        rustix::net::listen(&listener, 1)?;
        let mut waiting = Vec::new();
        loop {
            match TcpStream::connect_timeout(&self.address, CONNECT_TIME_MAX) {
                Ok(connection) => waiting.push(connection),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => break,
                Err(error) => return Err(error).context("cannot fill the backlog"),
            }
        }
        self.backlog = Some((listener, waiting));
        Ok(())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.refuse();
        self.set(Mode::Pass);
    }
}

impl Shared {
    fn accept(self: Arc<Self>, listener: &TcpListener) {
        for connection in listener.incoming() {
            let connection = Arc::new(connection.expect("the proxy can accept a connection"));
            let mut state = self.state();
            if !state.is_listening {
                return;
            }
            let number = state.accepted;
            state.accepted += 1;
            state.connections.insert(number, Arc::clone(&connection));
            let shared = Arc::clone(&self);
            thread::spawn(move || {
                // A client may close its connection at any time.
                drop(shared.serve(number, &connection));
                shared.state().connections.remove(&number);
            });
        }
    }

    /// Answers requests. Returns when the connection is to break.
    fn serve(&self, number: usize, mut connection: &TcpStream) -> Result<()> {
        let mut reader = BufReader::new(connection);
        loop {
            let request = Message::read(&mut reader)?;
            let is_post = request.head.starts_with("POST ");
            let call = request.header("idempotency-key").map_or_else(|| number.to_string(), String::from);
            let mut state = self.state();
            if number < state.silent_below {
                continue;
            }
            if state.mode == Mode::Delay && is_post && !state.delayed.contains_key(&call) {
                state.delayed.insert(call, request);
                return Ok(());
            }
            if state.mode == Mode::Drop && is_post {
                state.calls.lost.insert(call);
                return Ok(());
            }
            while matches!(&state.mode, Mode::Hold(bucket) if request.head.contains(bucket)) {
                state.calls.held.insert(call.clone());
                state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            let first = state.requests;
            state.requests += 1;
            drop(state);

            // A node that refuses the connection has got nothing, so the next one is no repeat.
            let mut nodes = self.nodes.iter().cycle().skip(first % self.nodes.len()).take(self.nodes.len());
            // Without any node, the proxy is as dead as they are.
            let node = nodes.find_map(|node| TcpStream::connect(node).ok()).context("no node listens")?;
            let answer = request.exchange(&node).map_or_else(|_| BAD_GATEWAY.into(), |it| it.bytes());
            let mut state = self.state();
            if state.mode == Mode::Lose && is_post && answer.starts_with(b"HTTP/1.1 2") {
                state.calls.lost.insert(call);
                return Ok(());
            }
            if is_post {
                state.calls.answered.insert(call);
            }
            drop(state);
            connection.write_all(&answer)?;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Message {
    /// Reads a message whose body has a length, or is absent.
    fn read(reader: &mut impl BufRead) -> Result<Message> {
        let mut message = Message { head: String::new(), body: Vec::new() };
        while !message.head.ends_with("\r\n\r\n") {
            anyhow::ensure!(reader.read_line(&mut message.head)? > 0, "the connection has ended");
        }
        assert_eq!(message.header("transfer-encoding"), None, "the proxy passes no chunks");
        message.body = vec![0; message.header("content-length").map_or(Ok(0), str::parse)?];
        reader.read_exact(&mut message.body)?;
        Ok(message)
    }

    fn exchange(&self, mut node: &TcpStream) -> Result<Message> {
        node.write_all(&self.bytes())?;
        Message::read(&mut BufReader::new(node))
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    fn bytes(&self) -> Vec<u8> {
        [self.head.as_bytes(), &self.body].concat()
    }
}

fn close(connection: &TcpStream) {
    // The other side may have closed it first.
    drop(connection.shutdown(Shutdown::Both));
}
