//! Open connections after the certificates have changed.
//!
//! A connection outlives the certificate with which it began. When that one is no longer trusted,
//! the peer may prove that it has a new one, by signing a value that is unique to the connection.
//! So a rotation interrupts no request, and a thief of the old key loses the connection.
//!
//! The proof is JSON with `chain`, `scheme` and `signature`. The node signs the label
//! `EXPORTER-meridian-certificate-proof`, and 32 bytes of the TLS exporter for that label and its
//! id.

use super::hello::CloseReason;
use crate::identity::Bundle;
use crate::peers::quic::frame;
use anyhow::anyhow;
use meridian_core::base::id::NodeId;
use quinn::{Connection, SendStream};
use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// First byte of a request for a proof.
pub(in crate::peers) const REQUEST: u8 = 16;
/// Label for the TLS exporter, and the beginning of the signed bytes.
const LABEL: &[u8] = b"EXPORTER-meridian-certificate-proof";
/// Maximum bytes of a proof. A longer one ends the connection.
const PROOF_BYTES_MAX: usize = 256 << 10;
/// Maximum time for a proof. Then the connection is closed.
const PROOF_TIME_MAX: Duration = Duration::from_secs(2);

type Chain = Vec<CertificateDer<'static>>;

/// Returns the certificates that the peer has shown in the handshake.
pub(in crate::peers) fn chain_of(connection: &Connection) -> Chain {
    let chain = connection.peer_identity().and_then(|identity| identity.downcast::<Chain>().ok());
    chain.map(|chain| *chain).unwrap_or_default()
}

/// Closes a connection as soon as its peer has no trusted certificate.
pub(in crate::peers) async fn supervise(
    connection: Connection,
    peer: NodeId,
    name: String,
    mut bundles: watch::Receiver<Arc<Bundle>>,
) {
    let mut chain = chain_of(&connection);
    let error = loop {
        let bundle = bundles.borrow_and_update().clone();
        match bundle.verify(&chain) {
            Ok(_) => {}
            Err(error) => match timeout(PROOF_TIME_MAX, ask(&connection, peer, &bundle)).await {
                Ok(Ok(new)) => {
                    tracing::info!(peer = name, "the peer has proved that it has a new certificate");
                    chain = new;
                }
                Ok(Err(failure)) => {
                    tracing::debug!(peer = name, "no proof of a new certificate: {failure:#}");
                    break error;
                }
                Err(_) => break error,
            },
        }
        tokio::select! {
            Ok(()) = bundles.changed() => {}
            _ = connection.closed() => return,
        }
    };
    tracing::warn!(peer = name, "closing the connection to a peer that is no longer trusted: {error}");
    connection.close(CloseReason::Untrusted.code(), CloseReason::Untrusted.text().as_bytes());
}

/// Answers a request for a proof.
pub(in crate::peers) async fn answer(
    connection: &Connection,
    bundle: &Bundle,
    mut send: SendStream,
) -> anyhow::Result<()> {
    let proof = bundle.prove(&challenge(connection, bundle.node())?)?;
    if frame::write(&mut send, &proof).await.is_ok() {
        let _cancelled = send.finish();
    }
    Ok(())
}

async fn ask(connection: &Connection, peer: NodeId, bundle: &Bundle) -> anyhow::Result<Chain> {
    let (mut send, mut receive) = connection.open_bi().await?;
    send.write_all(&[REQUEST]).await?;
    let proof = frame::read(&mut receive, PROOF_BYTES_MAX).await?;
    Ok(bundle.verify_proof(peer, &challenge(connection, peer)?, &proof)?)
}

/// Returns the bytes that `prover` signs. They are of no use on another connection.
fn challenge(connection: &Connection, prover: NodeId) -> anyhow::Result<Vec<u8>> {
    let mut unique = [0; 32];
    let exported = connection.export_keying_material(&mut unique, LABEL, &prover.0.to_be_bytes());
    exported.map_err(|_| anyhow!("cannot export keying material"))?;
    Ok([LABEL, &unique].concat())
}
