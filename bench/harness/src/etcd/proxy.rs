//! TCP proxies between the members of etcd, with the delays and cuts of the nodes' [links](Links).
//!
//! Each member advertises the address of its proxy. A member that sends Raft messages names its own
//! address in the header `X-PeerURLs`, which tells the proxy the link. Other connections only ask
//! for health and versions, and pass at once.
//!
//! A cut holds the bytes until it ends, as TCP would. The proxy cannot lose single packets.

use crate::links::{JITTER, Links};
use crate::ports;
use anyhow::Result;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum number of reads that are on their way in one direction. Then the sender waits.
const CHUNKS_MAX: usize = 4_096;
/// Interval at which held bytes check for the end of a cut.
const PAUSE: Duration = Duration::from_millis(10);

/// The proxies of all members. They end on drop.
pub(super) struct PeerProxy {
    /// The address that each member advertises.
    pub(super) addresses: Vec<SocketAddr>,
    shared: Arc<Switch>,
    _end: oneshot::Sender<()>,
}

/// The traffic between the members, in reads from a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Carried {
    /// Number of times that a cut has stopped a connection.
    pub stopped: u64,
    /// Number of reads that were delivered.
    pub delivered: u64,
    /// Total time that these have taken.
    pub travelled: Duration,
    /// Total delay of their links at the time of the delivery.
    pub delays: Duration,
}

struct Switch {
    links: Arc<Links>,
    /// The header with which each member names itself, in lower case.
    headers: Vec<String>,
    carried: Mutex<Carried>,
}

impl PeerProxy {
    /// Starts a proxy for each of these members.
    pub(super) fn start(members: &[SocketAddr], links: Arc<Links>) -> Result<PeerProxy> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let bind = |_| Ok(std::net::TcpListener::bind(ports::unused()?)?);
        let listeners = members.iter().map(bind).collect::<Result<Vec<_>>>()?;
        let addresses =
            listeners.iter().map(|listener| listener.local_addr()).collect::<io::Result<Vec<_>>>()?;
        let headers = addresses.iter().map(|address| format!("x-peerurls: http://{address}\r")).collect();
        let shared = Arc::new(Switch { links, headers, carried: Mutex::default() });
        for (to, listener) in listeners.into_iter().enumerate() {
            let _entered = runtime.enter();
            listener.set_nonblocking(true)?;
            runtime.spawn(shared.clone().accept(TcpListener::from_std(listener)?, to, members[to]));
        }
        let (_end, ended) = oneshot::channel();
        thread::spawn(move || runtime.block_on(ended));
        Ok(PeerProxy { addresses, shared, _end })
    }

    /// Returns the traffic since the last call.
    pub(super) fn take_carried(&self) -> Carried {
        std::mem::take(&mut self.shared.carried())
    }
}

impl Switch {
    fn carried(&self) -> MutexGuard<'_, Carried> {
        self.carried.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, to: usize, member: SocketAddr) {
        loop {
            let (dialer, _) = listener.accept().await.expect("the proxy can accept connections");
            // A connection fails if a member is not running. The other one then dials again.
            tokio::spawn(self.clone().connect(dialer, to, member));
        }
    }

    async fn connect(self: Arc<Self>, dialer: TcpStream, to: usize, member: SocketAddr) -> io::Result<()> {
        let listener = TcpStream::connect(member).await?;
        dialer.set_nodelay(true)?;
        listener.set_nodelay(true)?;
        let (requests, to_dialer) = dialer.into_split();
        let (answers, to_listener) = listener.into_split();
        let from = OnceLock::new();
        let forward = |bytes: &[u8]| {
            let named = || {
                let text = String::from_utf8_lossy(bytes).to_ascii_lowercase();
                let sender = self.headers.iter().position(|header| text.contains(header))?;
                Some(from.get_or_init(|| sender))
            };
            Some((*from.get().or_else(named)?, to))
        };
        let back = |_: &[u8]| Some((to, *from.get()?));
        tokio::try_join!(self.pass(requests, to_listener, forward), self.pass(answers, to_dialer, back))?;
        Ok(())
    }

    /// Passes bytes in one direction. `link` returns their sender and receiver, if these are known.
    async fn pass(
        &self,
        mut input: OwnedReadHalf,
        mut output: OwnedWriteHalf,
        link: impl Fn(&[u8]) -> Option<(usize, usize)>,
    ) -> io::Result<()> {
        let (queue, mut queued) = mpsc::channel(CHUNKS_MAX);
        let read = async move {
            let mut buffer = vec![0; 16 << 10];
            let mut rng = ChaCha8Rng::seed_from_u64(0);
            while let length @ 1.. = input.read(&mut buffer).await? {
                let link = link(&buffer[..length]);
                let delay = link.map_or(Duration::ZERO, |(from, to)| self.links.link(from, to).delay);
                let delay = delay.mul_f64(1.0 + JITTER * rng.random::<f64>());
                let chunk = (link, Instant::now(), delay, buffer[..length].to_vec());
                queue.send(chunk).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
            io::Result::Ok(())
        };
        let write = async move {
            while let Some((link, sent, delay, bytes)) = queued.recv().await {
                if let Some(link) = link {
                    self.travel(link, sent, delay).await;
                }
                output.write_all(&bytes).await?;
            }
            output.shutdown().await
        };
        tokio::try_join!(read, write).map(drop)
    }

    /// Waits until bytes have crossed a link.
    async fn travel(&self, (from, to): (usize, usize), sent: Instant, delay: Duration) {
        sleep_until(sent + delay).await;
        self.carried().stopped += u64::from(self.links.link(from, to).is_cut);
        while self.links.link(from, to).is_cut {
            sleep(PAUSE).await;
        }
        let delay = self.links.link(from, to).delay;
        let mut carried = self.carried();
        carried.delivered += 1;
        carried.travelled += sent.elapsed();
        carried.delays += delay;
    }
}
