//! A certificate that this node shows to peers or clients, with its chain and its private key.

use super::error::{IdentityError, unusable};
use super::files::{parsed, read_certificates, read_key};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate};

pub(super) const UNSUPPORTED_KEY: &str =
    "unsupported type or size of key: use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";

/// Returns the cryptography of all TLS connections.
#[expect(deprecated, reason = "ring stays: see docs/decisions/quick-build.md")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A certificate, its intermediates, and the matching private key.
#[derive(Clone)]
pub struct Certificate(pub(super) Arc<CertifiedKey>);

impl Certificate {
    /// Reads two PEM files, which may be the same one.
    ///
    /// # Errors
    /// A file is missing or invalid, or the key belongs to another certificate.
    pub fn read(path: &Path, key_path: &Path) -> Result<Certificate, IdentityError> {
        Certificate::new(read_certificates(path)?, read_key(key_path)?).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => unusable(
                key_path,
                format!("the key does not match the first certificate of {}", path.display()),
            ),
            rustls::Error::InvalidCertificate(error) => {
                unusable(path, format!("not a valid X.509 v3 certificate: {error}"))
            }
            _ => unusable(key_path, UNSUPPORTED_KEY),
        })
    }

    pub(super) fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Certificate, rustls::Error> {
        Ok(Certificate(Arc::new(CertifiedKey::from_der(chain, key, &provider())?)))
    }

    /// Checks that this certificate, which was read from `path`, may replace one that is in use.
    ///
    /// # Errors
    /// It is another certificate, and not valid at this time.
    pub fn check_replaces(&self, old: &Certificate, path: &Path) -> Result<(), IdentityError> {
        let leaf = parsed(&self.chain()[0]);
        let validity = leaf.validity();
        if self.chain() == old.chain() || validity.is_valid() {
            return Ok(());
        }
        let reason =
            format!("the certificate is valid only from {} to {}", validity.not_before, validity.not_after);
        Err(unusable(path, reason))
    }

    /// Returns the certificate, followed by its intermediates.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.cert
    }

    /// Returns the time at which the first certificate of the chain to expire does so, in seconds
    /// since 1970.
    pub fn expires(&self) -> i64 {
        let ends =
            self.chain().iter().map(|certificate| parsed(certificate).validity().not_after.timestamp());
        ends.min().expect("a chain is not empty")
    }

    /// True if a certificate is not valid yet by this machine's clock. Nothing else of it is
    /// checked.
    pub fn is_in_future(other: &CertificateDer<'_>) -> bool {
        X509Certificate::from_der(other).is_ok_and(|(_, other)| ASN1Time::now() < other.validity().not_before)
    }

    /// True if another certificate begins later than this one. Nothing else of it is checked.
    pub fn is_older_than(&self, other: &CertificateDer<'_>) -> bool {
        let own = parsed(&self.chain()[0]).validity().not_before;
        X509Certificate::from_der(other).is_ok_and(|(_, other)| own < other.validity().not_before)
    }

    /// True if the certificate is valid for a DNS name or an IP address.
    pub fn has_name(&self, name: &str) -> bool {
        let Ok(leaf) = ParsedCertificate::try_from(&self.chain()[0]) else { return false };
        ServerName::try_from(name).is_ok_and(|name| rustls::client::verify_server_name(&leaf, &name).is_ok())
    }

    /// True if the certificate names a host for clients on other machines.
    pub fn has_outside_host(&self) -> bool {
        let is_outside = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => name != "localhost" && !name.ends_with(".meridian"),
            GeneralName::IPAddress(bytes) => {
                bytes != Ipv4Addr::LOCALHOST.octets() && bytes != Ipv6Addr::LOCALHOST.octets()
            }
            _ => false,
        };
        let leaf = parsed(&self.chain()[0]);
        matches!(leaf.subject_alternative_name(), Ok(Some(names)) if names.value.general_names.iter().any(is_outside))
    }

    /// Returns the certificate in the form that a TLS configuration takes.
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(self.0.clone().into())
    }
}
