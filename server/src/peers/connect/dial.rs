//! Connecting to peers: dialling, accepting, and the handshake.

use super::link;
use crate::identity::Certificate;
use crate::peers::quic::frame;
use crate::peers::quic::verifier::Shown;
use crate::peers::streams::messages::SendTerms;
use crate::peers::table::Link;
use crate::peers::table::addresses::Target;
use crate::peers::table::exclusion::Objection;
use crate::peers::table::hello::{self, CloseReason, Greeting, HELLO_BYTES_MAX};
use crate::peers::table::state::PeersState;
use crate::peers::table::trust;
use meridian_core::base::id::NodeId;
use meridian_core::message::Message;
use meridian_core::node::Input;
use quinn::{ConnectError, Connection, ConnectionError, Incoming, TransportErrorCode};
use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The cause of an attempt that has run out of time.
pub const NO_ANSWER: &str = "no answer over UDP (the port must be that of the node's --peer)";
/// Maximum time to connect, including the handshake. It is many times a round trip between
/// continents.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// Error of an attempt to connect.
#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error(transparent)]
    Dial(#[from] ConnectError),
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error(transparent)]
    Frame(#[from] frame::FrameError),
    #[error(transparent)]
    Certificate(rustls::Error),
    #[error("{}", .0.text())]
    Refused(CloseReason),
    #[error("there is another connection, or an earlier attempt")]
    Superfluous,
}

impl HandshakeError {
    /// True if the cause is that one of the two nodes stops, or that the peer has a newer attempt.
    fn is_harmless(&self) -> bool {
        match self {
            HandshakeError::Dial(ConnectError::EndpointStopping)
            | HandshakeError::Connection(ConnectionError::LocallyClosed)
            | HandshakeError::Refused(CloseReason::Stopping) => true,
            // The answer of an endpoint that is closing, or has chosen another attempt.
            HandshakeError::Connection(ConnectionError::ConnectionClosed(closed)) => {
                closed.error_code == TransportErrorCode::CONNECTION_REFUSED
            }
            _ => false,
        }
    }
}

impl PeersState {
    /// Dials the members that are not connected, and the addresses of `--join`.
    pub(in crate::peers) fn dial_all(self: &Arc<Self>) {
        let mut table = self.table();
        table.close_silent();
        let unlisted = table.unlisted();
        if !unlisted.is_empty() {
            self.merge_members(&mut table, &unlisted);
        }
        let mut targets = self.search(&mut table);
        // A peer that exchanges hellos has answered, so a further attempt would be superfluous.
        targets.retain(|target| target.node.is_none_or(|node| !table.handshakes.contains(&node)));
        for target in table.attempts.begin(targets) {
            tokio::spawn(self.clone().attempt(target));
        }
    }

    async fn attempt(self: Arc<Self>, target: Target) {
        let began = Instant::now();
        let shown = Shown::default();
        let outcome = timeout(HANDSHAKE_TIME_MAX, self.connect(&target, shown.clone())).await;
        if let (Ok(Err(error)), Some(certificate)) = (&outcome, shown.get()) {
            self.note_objection(error, certificate);
        }
        let mut table = self.table();
        let reached = table.attempts.end(&target, matches!(outcome, Ok(Ok(()))).then(Instant::now));
        let address = target.label();
        let error = match outcome {
            Ok(
                Ok(()) | Err(HandshakeError::Superfluous | HandshakeError::Refused(CloseReason::Replaced)),
            ) => {
                table.addresses.record_cause(&address, None);
                return;
            }
            Ok(Err(error)) if error.is_harmless() => return,
            // A refusal has been logged.
            Ok(Err(HandshakeError::Refused(reason))) => {
                table.addresses.record_cause(&address, Some(reason.text().into()));
                return;
            }
            // A later attempt has reached this address.
            Ok(Err(HandshakeError::Connection(ConnectionError::TimedOut))) | Err(_)
                if reached > Some(began) =>
            {
                return;
            }
            Ok(Err(HandshakeError::Connection(ConnectionError::TimedOut))) | Err(_) => NO_ANSWER.into(),
            Ok(Err(error)) => error.to_string(),
        };
        if table.addresses.record_cause(&address, Some(error.clone())) {
            tracing::warn!(
                address,
                "cannot connect to another node: {error}. Check that it runs, that the firewall allows UDP, and that \
                 one authority issued both certificates. This node keeps trying"
            );
        }
    }

    /// Records a failed attempt if a node of this cluster has answered it with an objection.
    fn note_objection(&self, error: &HandshakeError, certificate: &CertificateDer<'_>) {
        let Some(peer) = self.handshake.cluster.node_of(certificate) else { return };
        let objection = match error {
            HandshakeError::Connection(_) if Certificate::is_in_future(certificate) => {
                Some(Objection::EARLY_CLOCK)
            }
            HandshakeError::Connection(error) => Objection::of_error(
                error,
                self.endpoint.bundles.borrow().certificate.is_older_than(certificate),
            ),
            HandshakeError::Refused(reason) => Objection::of_hello(*reason),
            _ => None,
        };
        if let Some(objection) = objection {
            self.record_objection(peer, objection);
        }
    }

    fn record_objection(&self, peer: NodeId, objection: Objection) {
        // A node that was removed has no say.
        if peer != self.own && !self.node.membership().is_removed(peer) {
            self.table().objections.record(peer, objection, Instant::now());
        }
    }

    async fn connect(self: &Arc<Self>, target: &Target, shown: Shown) -> Result<(), HandshakeError> {
        let cluster = &self.handshake.cluster;
        let name = target.node.map_or_else(|| cluster.shared_name(), |node| cluster.server_name(node));
        let config = self.endpoint.client_config(shown);
        let connection = self.endpoint.endpoint.connect_with(config, target.address, &name)?.await?;
        let peer = self.peer_of(&connection)?;
        {
            let mut table = self.table();
            if target.node.is_none() {
                table.addresses.record_node(target.address, peer);
            }
            let is_superfluous = peer == self.own || table.connection(peer).is_some();
            if is_superfluous || !table.handshakes.insert(peer) {
                return Err(HandshakeError::Superfluous);
            }
        }
        let _guard = HandshakeGuard { shared: self, peer };
        let answer = self.exchange_hellos(&connection, peer).await;
        let refused = connection.close_reason().as_ref().and_then(refusal);
        // A refused certificate is logged once, as it is when TLS refuses it.
        if let Some(reason) = refused.filter(|reason| *reason != CloseReason::Untrusted) {
            self.handle_refusal(peer, reason);
            return Err(HandshakeError::Refused(reason));
        }
        let closed = |error| match error {
            HandshakeError::Refused(_) => error,
            _ => connection.close_reason().map_or(error, HandshakeError::Connection),
        };
        let greeting = answer.map_err(closed)?;
        self.use_connection(connection, greeting, self.own)
    }

    async fn exchange_hellos(
        &self,
        connection: &Connection,
        peer: NodeId,
    ) -> Result<Greeting, HandshakeError> {
        let (mut send, mut receive) = connection.open_bi().await?;
        frame::write(&mut send, &self.hello()).await?;
        let answer = frame::read(&mut receive, HELLO_BYTES_MAX).await?;
        self.check_hello(peer, &answer).map_err(|reason| self.refuse_and_log(connection, peer, reason))
    }

    fn hello(&self) -> Vec<u8> {
        self.handshake.hello(self.table().members.own(), self.node.membership().version_notice())
    }

    fn check_hello(&self, peer: NodeId, hello: &[u8]) -> Result<Greeting, CloseReason> {
        if hello::is_too_new(hello) {
            self.record_objection(peer, Objection::OLD_PROTOCOL);
        }
        let own = self.node.membership().version_notice();
        let greeting = self.handshake.check(peer, hello, own.version)?;
        if own.refuses(greeting.notice) {
            // The peer may be a member that has lost its disk. The switch must not wait for it.
            self.node.try_send(Input::Message { from: peer, message: Message::Version(greeting.notice) });
            return Err(CloseReason::OtherVersion);
        }
        Ok(greeting)
    }

    /// Accepts the connection of a peer that has dialled, or refuses it.
    pub(in crate::peers) async fn accept(self: Arc<Self>, incoming: Incoming) {
        let from = incoming.remote_address();
        let outcome = match timeout(HANDSHAKE_TIME_MAX, self.try_accept(incoming)).await {
            // The peer has closed it, because there is another connection.
            Ok(Err(HandshakeError::Connection(ConnectionError::ApplicationClosed(_)))) => Ok(()),
            Ok(outcome) => outcome.map_err(|error| error.to_string()),
            Err(_) => Err("no hello from the peer".into()),
        };
        if let Err(error) = outcome {
            self.metrics.peers_refused.increment(1);
            tracing::debug!(%from, "peer connection refused: {error}");
        }
    }

    async fn try_accept(self: &Arc<Self>, incoming: Incoming) -> Result<(), HandshakeError> {
        let connection = incoming.accept_with(self.endpoint.server_config())?.await?;
        let peer = self.peer_of(&connection)?;
        let (mut send, mut receive) = connection.accept_bi().await?;
        let hello = frame::read(&mut receive, HELLO_BYTES_MAX).await?;
        let greeting = self
            .check_hello(peer, &hello)
            .map_err(|reason| self.refuse_and_log(&connection, peer, reason))?;
        let admitted = if peer == self.own {
            Err(CloseReason::NameInUse)
        } else {
            self.table().admits(peer, greeting.run, peer, &connection)
        };
        admitted.map_err(|reason| self.refuse_and_log(&connection, peer, reason))?;
        frame::write(&mut send, &self.hello()).await?;
        self.use_connection(connection, greeting, peer)
    }

    /// Refuses a peer, and logs a warning unless that is normal or was logged already.
    fn refuse_and_log(&self, connection: &Connection, peer: NodeId, reason: CloseReason) -> HandshakeError {
        self.note_untagged(reason);
        if reason != CloseReason::Replaced && self.table().refusals.record(peer, reason, Instant::now()) {
            tracing::warn!(from = %connection.remote_address(), "peer refused: {}", reason.text());
        }
        refuse(connection, reason)
    }

    /// Handles the refusal of this node by a peer.
    fn handle_refusal(&self, peer: NodeId, reason: CloseReason) {
        self.note_untagged(reason);
        match reason {
            CloseReason::NameInUse => {
                if self.table().record_refusal(peer) {
                    (self.on_conflict)();
                }
                self.publish_claim();
            }
            CloseReason::Replaced | CloseReason::Stopping | CloseReason::Silent => {}
            _ => {
                if self.table().refusals.record(peer, reason, Instant::now()) {
                    tracing::warn!("a peer has refused this node: {}", reason.text());
                }
            }
        }
    }

    /// Takes note if a refusal, by either side, shows that the peer hashes no tags.
    fn note_untagged(&self, reason: CloseReason) {
        if reason == CloseReason::OtherHash && self.handshake.shards.hashes_tags() {
            self.has_met_untagged.store(true, Ordering::Relaxed);
        }
    }

    /// Begins to use a connection after the handshake.
    fn use_connection(
        self: &Arc<Self>,
        connection: Connection,
        greeting: Greeting,
        dialled_by: NodeId,
    ) -> Result<(), HandshakeError> {
        let Greeting { member, run, build, notice } = greeting;
        let compresses = self.compresses && member.region != self.region;
        let terms = SendTerms { protocol: build.protocol, compresses };
        let peer = member.node();
        let name = member.name.clone();
        let (guard, peer_is_up) = oneshot::channel();
        let queues = {
            let mut table = self.table();
            table.admits(peer, run, dialled_by, &connection).map_err(|reason| refuse(&connection, reason))?;
            let link = Link::new(connection.clone(), member.clone(), build, run, dialled_by);
            if let Some(old) = table.put(peer, link) {
                old.close(CloseReason::Replaced.code(), CloseReason::Replaced.text().as_bytes());
            }
            // Requests are forwarded only to members whose role is known.
            self.merge_members(&mut table, std::slice::from_ref(&member));
            let queues = self.outbox.open(peer);
            // The receiver lives as long as this runtime.
            let _stopping = self.inputs.send((Input::PeerUp(peer), None));
            let version = Input::Message { from: peer, message: Message::Version(notice) };
            let _stopping = self.inputs.send((version, Some(guard)));
            queues
        };
        tracing::info!(peer = name, at = %connection.remote_address(), "connected");
        self.publish_claim();
        let members = self.shared_members(&self.table());
        tokio::spawn(link::send_members(connection.clone(), members));
        let bundles = self.endpoint.bundles.clone();
        tokio::spawn(trust::supervise(connection.clone(), peer, name.clone(), bundles));
        tokio::spawn(link::serve(self.clone(), peer, name, terms, connection, queues, peer_is_up));
        Ok(())
    }

    /// Returns the node that a connection's certificate belongs to. Unlike TLS, it knows the
    /// revocations by name.
    fn peer_of(&self, connection: &Connection) -> Result<NodeId, HandshakeError> {
        self.endpoint.bundles.borrow().verify(&trust::chain_of(connection)).map_err(|error| {
            refuse(connection, CloseReason::Untrusted);
            HandshakeError::Certificate(error)
        })
    }
}

/// Entry in the table's `handshakes`, removed when this is dropped.
struct HandshakeGuard<'a> {
    shared: &'a PeersState,
    peer: NodeId,
}

impl Drop for HandshakeGuard<'_> {
    fn drop(&mut self) {
        self.shared.table().handshakes.remove(&self.peer);
    }
}

fn refuse(connection: &Connection, reason: CloseReason) -> HandshakeError {
    connection.close(reason.code(), reason.text().as_bytes());
    HandshakeError::Refused(reason)
}

/// Returns the reason for which the other side has closed a connection.
fn refusal(error: &ConnectionError) -> Option<CloseReason> {
    let ConnectionError::ApplicationClosed(closed) = error else { return None };
    CloseReason::ALL.into_iter().find(|reason| reason.code() == closed.error_code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_stops_is_no_reason_to_warn_and_one_that_refuses_the_certificate_is() {
        let closed = |error_code| {
            let closed = quinn::ConnectionClose { error_code, frame_type: None, reason: "".into() };
            HandshakeError::Connection(ConnectionError::ConnectionClosed(closed))
        };
        assert!(closed(TransportErrorCode::CONNECTION_REFUSED).is_harmless());
        assert!(
            !closed(TransportErrorCode::crypto(rustls::AlertDescription::UnknownCA.into())).is_harmless()
        );
    }
}
