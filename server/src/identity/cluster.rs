//! The id and the secret of a cluster, and the names that its certificates have.

use super::error::IdentityError;
use super::files::{CLUSTER_FILE, read};
use meridian_core::base::id::NodeId;
use meridian_core::store::merkle::Seed;
use ring::hmac;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::path::Path;
use uuid::Uuid;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Last part of the DNS names in all certificates.
const DOMAIN: &str = "meridian";

/// The id and the secret of a cluster. Only its nodes know the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Id of the cluster.
    pub id: Uuid,
    /// Key that signs tokens, and proves to peers that a node belongs to the cluster.
    pub secret: [u8; 32],
}

impl Cluster {
    /// Returns the seed of all digests. It is derived from the secret, so that others cannot
    /// construct data with equal digests.
    pub fn digest_seed(&self) -> Seed {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.secret);
        let tag = hmac::sign(&key, b"meridian digests");
        let (seed, _) = tag.as_ref().split_first_chunk().expect("a tag has 32 bytes");
        Seed(u64::from_be_bytes(*seed))
    }

    /// Returns the id of the node `name`.
    pub fn node_id(&self, name: &str) -> NodeId {
        NodeId(Uuid::new_v5(&self.id, name.as_bytes()).as_u128())
    }

    /// Returns the DNS name that only this node's certificate has.
    pub fn server_name(&self, node: NodeId) -> String {
        format!("{}.{}.{DOMAIN}", Uuid::from_u128(node.0), self.id)
    }

    /// Returns the DNS name that all certificates of the cluster have.
    pub fn shared_name(&self) -> String {
        format!("{}.{DOMAIN}", self.id)
    }

    /// Returns the node that a certificate belongs to; `None` if it names no node of this cluster.
    pub fn node_of(&self, certificate: &CertificateDer<'_>) -> Option<NodeId> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let names = parsed.subject_alternative_name().ok()??;
        let end = format!(".{}", self.shared_name());
        names.value.general_names.iter().find_map(|name| match name {
            GeneralName::DNSName(name) => {
                let id: Uuid = name.strip_suffix(&end)?.parse().ok()?;
                Some(NodeId(id.as_u128()))
            }
            _ => None,
        })
    }

    pub(super) fn read(directory: &Path) -> Result<Cluster, IdentityError> {
        let path = directory.join(CLUSTER_FILE);
        Cluster::parse(&path, &read(&path)?)
    }

    pub(super) fn parse(path: &Path, text: &str) -> Result<Cluster, IdentityError> {
        let unusable = |reason: String| IdentityError::Unusable { path: path.into(), reason };
        let file: ClusterFile = serde_json::from_str(text).map_err(|error| unusable(error.to_string()))?;
        let secret = from_hex(&file.secret)
            .ok_or_else(|| unusable("the secret must have 64 hexadecimal digits".into()))?;
        Ok(Cluster { id: file.cluster, secret })
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        let secret = self.secret.iter().map(|byte| format!("{byte:02x}")).collect();
        serde_json::to_vec_pretty(&ClusterFile { cluster: self.id, secret })
            .expect("strings are serializable")
    }
}

/// Content of `cluster.json`.
#[derive(Deserialize, Serialize)]
struct ClusterFile {
    cluster: Uuid,
    /// Secret in hexadecimal digits.
    secret: String,
}

fn from_hex(text: &str) -> Option<[u8; 32]> {
    let digits: Vec<u8> =
        text.chars().map(|digit| digit.to_digit(16).map(|digit| digit as u8)).collect::<Option<_>>()?;
    let bytes: Vec<u8> = digits.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect();
    if digits.len() == 64 { bytes.try_into().ok() } else { None }
}
