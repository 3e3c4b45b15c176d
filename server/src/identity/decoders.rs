//! Decoders of the files of a bundle, for tests and fuzzers. Libraries parse the DER in them.

use super::cluster::Cluster;
use super::files::{decode, encode, plain_text};
use crate::decoder::Decoder;
use rustls::pki_types::CertificateDer;
use std::path::Path;
use uuid::Uuid;

pub(crate) const DECODERS: [Decoder; 1] = [Decoder { name: "identity", check, seeds, memory_per_byte: 64 }];

/// Parses a file as `cluster.json` and as PEM. Both survive being written again.
fn check(bytes: &[u8]) -> bool {
    let path = Path::new("file");
    let Ok(text) = plain_text(path, bytes) else { return false };
    if let Ok(cluster) = Cluster::parse(path, &text) {
        let again = Cluster::parse(path, &String::from_utf8_lossy(&cluster.to_json()));
        assert!(again.is_ok_and(|again| again == cluster));
        return true;
    }
    let Ok(items) = decode::<CertificateDer<'_>>(path, &text) else { return false };
    assert_eq!(decode(path, &encode("CERTIFICATE", &items)).ok().as_ref(), Some(&items));
    !items.is_empty()
}

fn seeds() -> Vec<Vec<u8>> {
    let pem = encode("CERTIFICATE", [b"item"]);
    let cluster = Cluster { id: Uuid::from_u128(7), secret: [0x1f; 32] };
    vec![cluster.to_json(), format!("\u{feff} {}{pem}", pem.trim()).into()]
}
