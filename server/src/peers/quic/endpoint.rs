//! The QUIC endpoint for peers. Both sides always authenticate with certificates (TLS 1.3). One
//! socket dials and accepts.

use super::congestion::{CONNECTION_WINDOW, CongestionControl};
use super::faults::{CutSocket, Cuts};
use super::verifier::{RecordingVerifier, Shown};
use crate::identity::{Bundle, provider};
use anyhow::Context as _;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, Endpoint, EndpointConfig, Incoming, Runtime, ServerConfig, TokioRuntime, TransportConfig,
};
use quinn_proto::HashedConnectionIdGenerator;
use ring::hmac;
use rustix::io::Errno;
use rustix::net::sockopt;
use rustls::client::Resumption;
use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum time without a packet from a peer. Then the connection is closed.
pub(in crate::peers) const PEER_SILENCE_MAX: Duration = Duration::from_secs(3);
/// Name of the protocol for TLS. An incompatible protocol needs another number.
const ALPN: &[u8] = b"meridian/1";
/// Time between packets on an idle connection.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Maximum bytes of one stream that were received but not read. At the limit the peer stops
/// sending. All four streams of data may be at the limit, and the connection's window still has
/// room for polls and elections.
const STREAM_WINDOW: u32 = (CONNECTION_WINDOW - (2 << 20)) / 4;
/// Bytes of each buffer of the socket. When the receive buffer is full, the system drops packets.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// Maximum number of requests of a peer that are processed at the same time. At the limit the peer
/// waits. Watches may take 7,000 of them.
pub(in crate::peers) const REQUESTS_MAX: u32 = 8192;
/// The limit of requests until the peer forwards a call. The full one takes 0.5 MB.
pub(in crate::peers) const OWN_REQUESTS_MAX: u32 = 256;
/// The limit of requests until a connection is in use. quinn allocates the state of all streams in
/// advance, which would cost each attempt to connect many times as much as its handshake.
const FIRST_REQUESTS_MAX: u32 = 16;
/// Maximum number of simultaneous incoming handshakes. As many others wait, and further ones are
/// refused.
pub(in crate::peers) const HANDSHAKES_MAX: usize = 64;
/// Maximum number of waiting attempts among which the newest are chosen. The others come next.
const WAITING_ATTEMPTS_MAX: usize = 1024;

/// The QUIC endpoint. Each handshake uses the newest certificates.
pub(in crate::peers) struct PeerEndpoint {
    pub(in crate::peers) endpoint: Endpoint,
    /// The address of the socket.
    pub(in crate::peers) address: SocketAddr,
    pub(in crate::peers) bundles: watch::Receiver<Arc<Bundle>>,
    transport: Arc<TransportConfig>,
}

impl PeerEndpoint {
    /// Returns the configuration for dialling once. The peer's certificate goes to `shown`.
    pub(in crate::peers) fn client_config(&self, shown: Shown) -> ClientConfig {
        let mut config = ClientConfig::new(Arc::new(client_crypto(&self.bundles.borrow(), shown)));
        config.transport_config(self.transport.clone());
        config
    }

    /// Returns the configuration for accepting.
    pub(in crate::peers) fn server_config(&self) -> Arc<ServerConfig> {
        Arc::new(server_config(&self.bundles.borrow(), &self.transport))
    }

    /// Waits for attempts to connect, until none has come for the time `gap`. Returns the newest
    /// one of each address, or `None` if the endpoint is closed.
    ///
    /// A peer tries several times a second. So a node that starts, or is short of processor time,
    /// finds many attempts that were given up. If it answered all, it would fall further behind.
    pub(in crate::peers) async fn newest_attempts(&self, gap: Duration) -> Option<Vec<Incoming>> {
        let first = self.endpoint.accept().await?;
        let mut newest = BTreeMap::from([(first.remote_address(), first)]);
        for _ in 1..WAITING_ATTEMPTS_MAX {
            let Ok(Some(next)) = timeout(gap, self.endpoint.accept()).await else { break };
            if let Some(older) = newest.insert(next.remote_address(), next) {
                older.refuse();
            }
        }
        Some(newest.into_values().collect())
    }
}

/// Listens for peers on a bound socket. Must be called within the runtime that drives the endpoint.
pub(in crate::peers) fn listen(
    bundles: watch::Receiver<Arc<Bundle>>,
    socket: UdpSocket,
    congestion_control: CongestionControl,
    cuts: Option<Arc<Cuts>>,
) -> anyhow::Result<PeerEndpoint> {
    let bundle = bundles.borrow().clone();
    let transport = Arc::new(transport(congestion_control));
    let server = server_config(&bundle, &transport);
    // The key is the same after a restart. So the node can reset connections of its earlier run,
    // and peers notice the restart at once.
    let mut seed = b"meridian stateless reset".to_vec();
    seed.extend_from_slice(&bundle.node().0.to_be_bytes());
    let secret = hmac::Key::new(hmac::HMAC_SHA256, &bundle.cluster.secret);
    let reset_key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&secret, &seed).as_ref());
    let mut config = EndpointConfig::new(Arc::new(reset_key));
    // Only packets whose connection id has this key's signature get a reset.
    seed.extend_from_slice(b"connection ids");
    let id_key = u64::from_be_bytes(*hmac::sign(&secret, &seed).as_ref().first_chunk().expect("32 bytes"));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
    let address = socket.local_addr()?;
    let mut socket = TokioRuntime.wrap_udp_socket(socket)?;
    if let Some(cuts) = cuts {
        socket = Arc::new(CutSocket { socket, cuts });
    }
    let endpoint = Endpoint::new_with_abstract_socket(config, Some(server), socket, Arc::new(TokioRuntime))?;
    Ok(PeerEndpoint { endpoint, address, bundles, transport })
}

/// Binds the address for peers.
pub(in crate::peers) fn bind(address: SocketAddr) -> anyhow::Result<UdpSocket> {
    let socket =
        UdpSocket::bind(address).with_context(|| format!("cannot listen on {address}/udp (--peer)"))?;
    socket.set_nonblocking(true)?;
    let granted = set_buffers(&socket, SOCKET_BUFFER_BYTES).context("cannot set the UDP buffers")?;
    if granted < SOCKET_BUFFER_BYTES {
        tracing::warn!(
            "the system limits UDP buffers to {granted} bytes, so packets of other nodes may be lost under load. \
             On Linux, run `sysctl -w net.core.rmem_max={SOCKET_BUFFER_BYTES} \
             net.core.wmem_max={SOCKET_BUFFER_BYTES}` and restart the node"
        );
    }
    Ok(socket)
}

/// Asks for buffers of this size in both directions. Returns the size of the smaller one.
fn set_buffers(socket: &UdpSocket, bytes: usize) -> Result<usize, Errno> {
    for set in [sockopt::set_socket_recv_buffer_size, sockopt::set_socket_send_buffer_size] {
        match set(socket, bytes) {
            // Linux silently lowers a size beyond its limit. Other systems refuse it.
            Ok(()) | Err(Errno::NOBUFS) => {}
            Err(error) => return Err(error),
        }
    }
    let size = sockopt::socket_recv_buffer_size(socket)?.min(sockopt::socket_send_buffer_size(socket)?);
    // Linux reports twice the size, which includes its own bookkeeping.
    Ok(if cfg!(target_os = "linux") { size / 2 } else { size })
}

fn transport(congestion_control: CongestionControl) -> TransportConfig {
    let mut transport = TransportConfig::default();
    transport
        .congestion_controller_factory(congestion_control.factory())
        .max_concurrent_bidi_streams(FIRST_REQUESTS_MAX.into())
        .max_concurrent_uni_streams(16_u32.into())
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(CONNECTION_WINDOW.into())
        .send_window(u64::from(CONNECTION_WINDOW))
        .datagram_receive_buffer_size(None)
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(PEER_SILENCE_MAX.try_into().expect("a few seconds are valid")));
    transport
}

fn server_config(bundle: &Bundle, transport: &Arc<TransportConfig>) -> ServerConfig {
    let mut tls = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring supports TLS 1.3")
        .with_client_cert_verifier(bundle.trust.clients.clone())
        .with_cert_resolver(bundle.certificate.resolver());
    tls.alpn_protocols = vec![ALPN.to_vec()];
    // A resumed session would skip the check of the certificate, which may be revoked by then.
    tls.send_tls13_tickets = 0;
    let crypto = QuicServerConfig::try_from(tls).expect("ring has the cipher that QUIC needs");
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(transport.clone()).max_incoming(HANDSHAKES_MAX).migration(false);
    config
}

fn client_crypto(bundle: &Bundle, shown: Shown) -> QuicClientConfig {
    let verifier = RecordingVerifier { inner: bundle.trust.servers.clone(), shown };
    let mut tls = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring supports TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(bundle.certificate.resolver());
    tls.alpn_protocols = vec![ALPN.to_vec()];
    tls.resumption = Resumption::disabled();
    tls.try_into().expect("ring has the cipher that QUIC needs")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::authority::Authority;
    use futures_util::future::join_all;
    use quinn::{Connection, ConnectionError};
    use std::net::Ipv4Addr;

    const TIME_MAX: Duration = Duration::from_secs(10);

    fn bundles(names: [&str; 2]) -> [Arc<Bundle>; 2] {
        let dir = tempfile::tempdir().unwrap();
        Authority::init(dir.path()).unwrap();
        let authority = Authority::read(dir.path()).unwrap();
        names.map(|name| Arc::new(authority.issue(name, &[], 1).unwrap()))
    }

    fn start(bundle: &Arc<Bundle>) -> (PeerEndpoint, SocketAddr) {
        let socket = bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        (listen(watch::channel(bundle.clone()).1, socket, CongestionControl::Bbr, None).unwrap(), address)
    }

    /// Returns a configuration that trusts a cluster, and may have a certificate.
    fn config(trusts: &Bundle, shows: Option<&Bundle>, alpn: &[u8]) -> ClientConfig {
        let tls = rustls::ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_webpki_verifier(trusts.trust.servers.clone());
        let mut tls = match shows {
            Some(own) => tls.with_client_cert_resolver(own.certificate.resolver()),
            None => tls.with_no_client_auth(),
        };
        tls.alpn_protocols = vec![alpn.to_vec()];
        ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()))
    }

    /// Dials an endpoint, and returns the result of each side. The dialling side waits a while for
    /// the connection to be closed.
    async fn connect(
        own: &PeerEndpoint,
        config: ClientConfig,
        to: (&PeerEndpoint, SocketAddr),
        name: &str,
    ) -> (Result<Connection, ConnectionError>, Result<Connection, ConnectionError>) {
        let dialled = async {
            let connection = own.endpoint.connect_with(config, to.1, name).unwrap().await?;
            match timeout(Duration::from_millis(500), connection.closed()).await {
                Ok(ended) => Err(ended),
                Err(_) => Ok(connection),
            }
        };
        let accepted = async { to.0.endpoint.accept().await.expect("it is listening").await };
        timeout(TIME_MAX, async { tokio::join!(dialled, accepted) }).await.expect("both sides end")
    }

    /// Returns the TLS alert that closed a connection, as a QUIC error code (RFC 9001 §4.8).
    fn alert(ended: Result<Connection, ConnectionError>) -> u64 {
        match ended.expect_err("the connection ends") {
            ConnectionError::ConnectionClosed(close) => close.error_code.into(),
            other => panic!("unexpected end: {other}"),
        }
    }

    #[test]
    fn buffers_that_the_system_limits_are_noticed() {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert_eq!(set_buffers(&socket, 64 << 10), Ok(64 << 10));
        assert!(set_buffers(&socket, 1 << 30).unwrap() < 1 << 30);
    }

    #[tokio::test]
    async fn only_the_newest_waiting_attempt_of_each_peer_is_answered() {
        let [n1, n2] = bundles(["n1", "n2"]);
        let (server, address) = start(&n1);
        let [eager, other] = [(); 2].map(|()| start(&n2).0);
        let name = n1.cluster.server_name(n1.node());
        let mut attempts = Vec::new();
        for peer in [&eager, &other, &eager, &eager] {
            let config = peer.client_config(Shown::default());
            attempts.push(peer.endpoint.connect_with(config, address, &name).unwrap());
            // Attempts that wait together for a new socket are sent in another order.
            tokio::task::yield_now().await;
        }
        let newest = server.newest_attempts(Duration::from_millis(200)).await.unwrap();
        let _accepted = Vec::from_iter(newest.into_iter().map(|incoming| incoming.accept().unwrap()));
        let ended = join_all(attempts).await;
        assert_eq!(Vec::from_iter(ended.iter().map(Result::is_ok)), [false, true, false, true]);
    }

    #[tokio::test]
    async fn a_missing_or_foreign_certificate_or_another_protocol_is_refused() {
        let [n1, n2] = bundles(["n1", "n2"]);
        let [foreign, _] = bundles(["n2", "n3"]);
        let (server, address) = start(&n1);
        let (client, _) = start(&n2);
        let name = n1.cluster.server_name(n1.node());
        for (config, expected) in [
            (config(&n1, None, ALPN), 0x100 + 116),
            (config(&n1, Some(&foreign), ALPN), 0x100 + 48),
            (config(&n1, Some(&n2), b"h3"), 0x100 + 120),
        ] {
            let (dialled, accepted) = connect(&client, config, (&server, address), &name).await;
            assert!(accepted.is_err(), "no connection is accepted");
            assert_eq!(alert(dialled), expected);
        }
        let (dialled, accepted) =
            connect(&client, client.client_config(Shown::default()), (&server, address), &name).await;
        let certificates = accepted.expect("a member is accepted").peer_identity().expect("certificates");
        let certificates =
            certificates.downcast::<Vec<rustls::pki_types::CertificateDer<'_>>>().expect("certificates");
        assert_eq!(n1.cluster.node_of(&certificates[0]), Some(n2.node()));
        assert!(dialled.is_ok());
    }

    #[tokio::test]
    async fn a_connection_to_another_member_than_expected_is_closed() {
        let [n1, n2] = bundles(["n1", "n2"]);
        let (server, address) = start(&n1);
        let (client, _) = start(&n2);
        let config = client.client_config(Shown::default());
        let other = n1.cluster.server_name(n2.node());
        let (dialled, _) = connect(&client, config, (&server, address), &other).await;
        assert!(matches!(dialled, Err(ConnectionError::TransportError(_))), "{dialled:?}");
    }
}
