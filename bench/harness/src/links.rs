//! Links between node processes, with delay, loss, limited bandwidth and cuts.
//!
//! Each node advertises the address of a proxy. The proxy of node `a` passes to `a` what the others
//! send there, and what `a` sends leaves from the proxy of `a`. So each node has one stable
//! address, needs no privileges, and is not changed for the test. Packets of one link keep their
//! order.

use crate::ports;
use anyhow::Result;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Interval at which idle threads check for the end.
const PAUSE: Duration = Duration::from_millis(50);
/// Random part of the delay.
pub const JITTER: f64 = 0.05;
/// Size of the largest UDP packet.
const PACKET_BYTES_MAX: usize = 65_536;
/// Bytes of the IP and UDP headers of a packet.
const HEADER_BYTES: usize = 28;
/// Bytes of a proxy's receive buffer, if the system allows it. A full buffer loses packets.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// The links between all nodes. They end on drop.
pub struct Links {
    network: Arc<ProxyNetwork>,
    /// The address that each node advertises.
    addresses: Vec<SocketAddr>,
}

/// One direction between two nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    /// Time that a packet takes.
    pub delay: Duration,
    /// Share of the packets that are lost.
    pub loss: f64,
    /// Limit of the bandwidth.
    pub bottleneck: Option<Bottleneck>,
    /// True if all packets are lost.
    pub is_cut: bool,
    /// Number of packets that passed.
    pub passed: u64,
    /// Bytes of the packets that passed, with their IP and UDP headers.
    pub bytes: u64,
    /// Number of packets that were lost.
    pub dropped: u64,
    /// Number of packets that have arrived.
    pub arrived: u64,
    /// Total time that these packets have taken, as the proxy has measured it.
    pub travelled: Duration,
    /// The arrival of the last packet.
    last: Option<Instant>,
    /// The time at which the queue of the bottleneck is empty.
    busy_until: Option<Instant>,
}

/// A limit of the bandwidth, with a queue before it.
#[derive(Clone, Copy, Debug)]
pub struct Bottleneck {
    /// Bits per second, including the headers of packets.
    pub bits_per_s: u64,
    /// Maximum time in the queue. A packet that would wait longer is lost.
    pub queue: Duration,
}

struct ProxyNetwork {
    /// The real address of each node.
    nodes: Vec<SocketAddr>,
    sockets: Vec<UdpSocket>,
    traffic: Mutex<Traffic>,
    /// Notified when a packet arrives.
    arrived: Condvar,
    is_over: AtomicBool,
}

struct Traffic {
    /// The links by sender and receiver.
    links: Vec<Vec<Link>>,
    /// Packets on their way, the next one first.
    packets: BinaryHeap<Reverse<Packet>>,
    number: u64,
    rng: ChaCha8Rng,
    /// The longest time by which a packet has left the proxy after it was due.
    lateness: Duration,
}

/// A packet on its way. Packets are ordered by their arrival.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Packet {
    due: Instant,
    number: u64,
    sent: Instant,
    from: usize,
    to: usize,
    bytes: Vec<u8>,
}

impl Link {
    /// Sets all counts to zero.
    pub fn count_anew(&mut self) {
        *self = Link { passed: 0, bytes: 0, dropped: 0, arrived: 0, travelled: Duration::ZERO, ..*self };
    }

    /// Queues a packet. Returns the time at which it leaves the bottleneck; `None` if it is lost.
    fn enqueue(&mut self, now: Instant, bytes: usize) -> Option<Instant> {
        let Some(Bottleneck { bits_per_s, queue }) = self.bottleneck else { return Some(now) };
        let turn = self.busy_until.map_or(now, |until| until.max(now));
        if turn - now > queue {
            return None;
        }
        let bits = 8 * (bytes + HEADER_BYTES) as u64;
        self.busy_until = Some(turn + Duration::from_nanos(bits * 1_000_000_000 / bits_per_s));
        self.busy_until
    }
}

impl Links {
    /// Starts a proxy for each of these nodes. The links have no delay at first.
    ///
    /// # Errors
    /// If there is no free port.
    pub fn start(nodes: Vec<SocketAddr>, seed: u64) -> Result<Links> {
        let mut sockets = Vec::new();
        for _ in &nodes {
            let socket = UdpSocket::bind(ports::unused()?)?;
            socket.set_read_timeout(Some(PAUSE))?;
            rustix::net::sockopt::set_socket_recv_buffer_size(&socket, SOCKET_BUFFER_BYTES)?;
            sockets.push(socket);
        }
        let addresses = sockets.iter().map(UdpSocket::local_addr).collect::<Result<_, _>>()?;
        let links = vec![vec![Link::default(); nodes.len()]; nodes.len()];
        let rng = ChaCha8Rng::seed_from_u64(seed);
        let traffic = Traffic { links, packets: BinaryHeap::new(), number: 0, rng, lateness: Duration::ZERO };
        let network = Arc::new(ProxyNetwork {
            nodes,
            sockets,
            traffic: Mutex::new(traffic),
            arrived: Condvar::new(),
            is_over: AtomicBool::new(false),
        });
        for to in 0..network.nodes.len() {
            let network = network.clone();
            thread::spawn(move || network.receive(to));
        }
        let sender = network.clone();
        thread::spawn(move || sender.send());
        Ok(Links { network, addresses })
    }

    /// Returns the address that a node must advertise.
    pub fn address(&self, node: usize) -> SocketAddr {
        self.addresses[node]
    }

    /// Returns the state of a link.
    pub fn link(&self, from: usize, to: usize) -> Link {
        self.network.traffic().links[from][to]
    }

    /// Returns the most that a busy machine has added to the delay of a packet since the last call.
    pub fn take_lateness(&self) -> Duration {
        std::mem::take(&mut self.network.traffic().lateness)
    }

    /// Changes all links between two different nodes, in both directions.
    pub fn change(&self, mut change: impl FnMut(usize, usize, &mut Link)) {
        for (from, links) in self.network.traffic().links.iter_mut().enumerate() {
            for (to, link) in links.iter_mut().enumerate().filter(|(to, _)| *to != from) {
                change(from, to, link);
            }
        }
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.network.is_over.store(true, Ordering::Relaxed);
        self.network.arrived.notify_all();
    }
}

impl ProxyNetwork {
    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Receives the packets for a node.
    fn receive(&self, to: usize) {
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        while !self.is_over.load(Ordering::Relaxed) {
            match self.sockets[to].recv_from(&mut buffer) {
                Ok((bytes, sender)) => {
                    if let Some(from) = self.nodes.iter().position(|node| *node == sender) {
                        self.traffic().accept(from, to, &buffer[..bytes]);
                        self.arrived.notify_one();
                    }
                }
                // A node that is not running refuses packets. The refusal arrives here.
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Err(error) => panic!("cannot receive packets for node {to}: {error}"),
            }
        }
    }

    /// Sends all packets when they are due.
    fn send(&self) {
        let mut traffic = self.traffic();
        while !self.is_over.load(Ordering::Relaxed) {
            let now = Instant::now();
            let pause = match traffic.packets.peek() {
                Some(Reverse(next)) if next.due <= now => {
                    let Some(Reverse(packet)) = traffic.packets.pop() else { continue };
                    let link = &mut traffic.links[packet.from][packet.to];
                    link.arrived += 1;
                    link.travelled += now - packet.sent;
                    traffic.lateness = traffic.lateness.max(now - packet.due);
                    drop(traffic);
                    // The receiver may not be running: then the packet is lost.
                    _ = self.sockets[packet.from].send_to(&packet.bytes, self.nodes[packet.to]);
                    traffic = self.traffic();
                    continue;
                }
                Some(Reverse(next)) => next.due - now,
                None => PAUSE,
            };
            traffic = self.arrived.wait_timeout(traffic, pause).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

impl Traffic {
    /// Drops a packet, or puts it on its way.
    fn accept(&mut self, from: usize, to: usize, bytes: &[u8]) {
        let link = &mut self.links[from][to];
        let sent = Instant::now();
        let is_lost = link.is_cut || self.rng.random_bool(link.loss);
        let Some(leaves) = link.enqueue(sent, bytes.len()).filter(|_| !is_lost) else {
            link.dropped += 1;
            return;
        };
        link.passed += 1;
        link.bytes += (bytes.len() + HEADER_BYTES) as u64;
        let delay = link.delay.mul_f64(1.0 + JITTER * self.rng.random::<f64>());
        let due = link.last.map_or(leaves + delay, |last| last.max(leaves + delay));
        link.last = Some(due);
        self.number += 1;
        self.packets.push(Reverse(Packet {
            due,
            number: self.number,
            sent,
            from,
            to,
            bytes: bytes.to_vec(),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bottleneck_spaces_packets_and_drops_those_beyond_its_queue() {
        let bottleneck = Bottleneck { bits_per_s: 8_000_000, queue: Duration::from_millis(2) };
        let mut link = Link { bottleneck: Some(bottleneck), ..Link::default() };
        let start = Instant::now();
        let leaves_ms = [0, 0, 0, 0, 1, 1, 50].map(|ms| {
            let leaves = link.enqueue(start + Duration::from_millis(ms), 1_000 - HEADER_BYTES)?;
            Some((leaves - start).as_millis())
        });
        assert_eq!(leaves_ms, [Some(1), Some(2), Some(3), None, Some(4), None, Some(51)]);
    }
}
