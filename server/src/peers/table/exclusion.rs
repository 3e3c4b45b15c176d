//! The evidence that this node is shut out of its cluster, and not merely cut off.
//!
//! A node that is shut out is not ready for as long as that lasts. Most refusals are mutual, and
//! the good node of two must stay ready. So one peer's refusal counts only if it shows whose fault
//! it is, and otherwise it takes two. Of two nodes with different authorities, the one with the
//! older certificate has missed the rotation. A failed handshake proves no identity, so this
//! evidence counts only while no peer is connected.

use super::hello::CloseReason;
use super::refusals::LASTS;
use meridian_core::base::id::NodeId;
use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;
use std::collections::BTreeMap;
use std::time::Instant;

const REVOKED: &str = "its certificate is revoked: issue a new one with `meridian tls issue`";
const OUTDATED_AUTHORITY: &str = "it has missed a rotation of the authority: give it the new ca.pem, and a new \
                                  certificate from `meridian tls issue`";
const OTHER_AUTHORITY: &str = "they trust different authorities: compare the ca.pem of the nodes";
const OTHER_TIME: &str = "its certificate is not valid at their time: check the clocks";

/// The reason why a peer that answers does not connect to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::peers) enum Objection {
    /// The cause lies at this node.
    Proven(&'static str),
    /// The cause may as well lie at the peer.
    Disputed(&'static str),
}

impl Objection {
    /// The objection of a peer that supports only later versions of the protocol.
    pub(in crate::peers) const OLD_PROTOCOL: Objection =
        Objection::Proven("its protocol is too old: upgrade this node");

    /// The objection to a peer whose certificate is not valid yet. This node ends the handshake
    /// before the peer can object.
    pub(in crate::peers) const EARLY_CLOCK: Objection =
        Objection::Disputed("their certificates are not valid yet at its time: check its clock");

    /// Returns the objection in the end of a connection that this node has dialled. `is_older` is
    /// true if the peer has the newer certificate.
    pub(in crate::peers) fn of_error(error: &ConnectionError, is_older: bool) -> Option<Objection> {
        let (code, is_from_peer) = match error {
            ConnectionError::ApplicationClosed(closed)
                if closed.error_code == CloseReason::Untrusted.code() =>
            {
                return Some(Objection::Proven(REVOKED));
            }
            ConnectionError::ConnectionClosed(closed) => (closed.error_code, true),
            ConnectionError::TransportError(error) => (error.code, false),
            _ => return None,
        };
        let is = |alert: AlertDescription| code == TransportErrorCode::crypto(alert.into());
        // An unknown authority with a known name shows as a wrong signature.
        if is(AlertDescription::UnknownCA) || is(AlertDescription::DecryptError) {
            // Each certificate of a new authority is newer than all those of the old one.
            Some(if is_older {
                Objection::Proven(OUTDATED_AUTHORITY)
            } else {
                Objection::Disputed(OTHER_AUTHORITY)
            })
        } else if is_from_peer && is(AlertDescription::CertificateRevoked) {
            Some(Objection::Proven(REVOKED))
        } else if is_from_peer && is(AlertDescription::CertificateExpired) {
            Some(Objection::Disputed(OTHER_TIME))
        } else {
            None
        }
    }

    /// Returns the objection in the refusal of a hello, by either side.
    pub(in crate::peers) fn of_hello(reason: CloseReason) -> Option<Objection> {
        use CloseReason::{NoCommonVersion, OtherHash, OtherSecret, OtherShards, OtherVersion};
        matches!(reason, NoCommonVersion | OtherHash | OtherSecret | OtherShards | OtherVersion)
            .then(|| Objection::Disputed(reason.text()))
    }
}

/// The latest objections of the peers that are not connected.
#[derive(Default)]
pub(in crate::peers) struct Objections {
    proven: BTreeMap<NodeId, (&'static str, Instant)>,
    disputed: BTreeMap<NodeId, (&'static str, Instant)>,
}

impl Objections {
    pub(in crate::peers) fn record(&mut self, peer: NodeId, objection: Objection, now: Instant) {
        let (known, reason) = match objection {
            Objection::Proven(reason) => (&mut self.proven, reason),
            Objection::Disputed(reason) => (&mut self.disputed, reason),
        };
        known.retain(|_, (_, time)| now < *time + LASTS);
        known.insert(peer, (reason, now));
    }

    /// Forgets the objections of a peer that has connected.
    pub(super) fn end(&mut self, peer: NodeId) {
        self.proven.remove(&peer);
        self.disputed.remove(&peer);
    }

    /// Returns the reason if the objections that last are enough to blame this node.
    pub(super) fn verdict(&self, now: Instant) -> Option<&'static str> {
        let lasting = |(reason, time): &(&'static str, Instant)| (now < *time + LASTS).then_some(*reason);
        self.proven.values().find_map(lasting).or_else(|| self.disputed.values().filter_map(lasting).nth(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_proof_or_two_disputes_blame_this_node_while_they_repeat() {
        let (mut objections, now) = (Objections::default(), Instant::now());
        let dispute = Objection::of_hello(CloseReason::NoCommonVersion).unwrap();
        objections.record(NodeId(1), dispute, now);
        objections.record(NodeId(1), dispute, now);
        assert_eq!(objections.verdict(now), None);
        objections.record(NodeId(2), dispute, now);
        assert_eq!(objections.verdict(now), Some(CloseReason::NoCommonVersion.text()));
        objections.end(NodeId(2));
        assert_eq!(objections.verdict(now), None);
        objections.record(NodeId(1), Objection::OLD_PROTOCOL, now);
        objections.record(NodeId(1), dispute, now);
        assert!(objections.verdict(now).is_some_and(|reason| reason.contains("upgrade this node")));
        assert_eq!(objections.verdict(now + LASTS), None);
        assert_eq!(Objection::of_error(&ConnectionError::TimedOut, true), None);
    }
}
