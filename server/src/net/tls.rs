//! TLS for clients, versions 1.2 and 1.3, with a certificate that can be replaced.

use super::socket::Socket;
use crate::identity::{Certificate, provider};
use arc_swap::ArcSwap;
use rustls::ServerConfig;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

/// First byte that a TLS client sends.
const HANDSHAKE_RECORD: u8 = 22;

/// The TLS configuration of a port.
pub struct Tls {
    protocols: &'static [&'static [u8]],
    /// The acceptors with those protocols and without ALPN, and their certificate.
    current: ArcSwap<([TlsAcceptor; 2], Certificate)>,
}

impl Tls {
    /// Creates a configuration that offers `protocols` by ALPN, the preferred one first.
    pub fn new(certificate: Certificate, protocols: &'static [&'static [u8]]) -> Tls {
        Tls { protocols, current: ArcSwap::from_pointee((acceptors(&certificate, protocols), certificate)) }
    }

    /// Returns the certificate in use.
    pub fn certificate(&self) -> Certificate {
        self.current.load().1.clone()
    }

    /// Uses a certificate for new connections. Earlier sessions cannot be resumed.
    pub fn replace(&self, certificate: Certificate) {
        self.current.store(Arc::new((acceptors(&certificate, self.protocols), certificate)));
    }

    /// Performs the handshake. Returns a plain socket if the client does not speak TLS, so that it
    /// can be told so.
    pub(crate) async fn accept(&self, tcp: TcpStream) -> io::Result<Socket> {
        self.handshake(tcp, true).await
    }

    /// Like [`Tls::accept`], for a port with another protocol: it ignores ALPN.
    pub(crate) async fn accept_any_protocol(&self, tcp: TcpStream) -> io::Result<Socket> {
        self.handshake(tcp, false).await
    }

    async fn handshake(&self, tcp: TcpStream, has_alpn: bool) -> io::Result<Socket> {
        let mut first = [0];
        if tcp.peek(&mut first).await? > 0 && first != [HANDSHAKE_RECORD] {
            return Ok(Socket::Plain(tcp));
        }
        let handshake = self.current.load().0[usize::from(!has_alpn)].accept(tcp);
        Ok(Socket::Tls(Box::new(handshake.await?)))
    }

    /// True if the client has asked for a name of the certificate other than `localhost`.
    pub(crate) fn has_certified_name(&self, socket: &Socket) -> bool {
        let Socket::Tls(tls) = socket else { return false };
        tls.get_ref()
            .1
            .server_name()
            .is_some_and(|name| name != "localhost" && self.certificate().has_name(name))
    }
}

fn acceptors(certificate: &Certificate, protocols: &[&[u8]]) -> [TlsAcceptor; 2] {
    [acceptor(certificate, protocols), acceptor(certificate, &[])]
}

fn acceptor(certificate: &Certificate, protocols: &[&[u8]]) -> TlsAcceptor {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.2 and 1.3")
        .with_no_client_auth()
        .with_cert_resolver(certificate.resolver());
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config).into()
}
