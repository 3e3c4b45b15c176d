//! Certificate revocation lists (RFC 5280): `crl.pem` has one for each authority.
//!
//! Earlier releases kept no record of what they issued, so the serial numbers of their certificates
//! may be unknown. An entry whose serial number is a node's id revokes all of these for that node.
//! They are recognized by their serial number, which is a hash of their key. Today's are random.

use super::error::{IdentityError, unusable};
use super::files::{decode, parsed, read_optional};
use meridian_core::base::id::NodeId;
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use std::collections::BTreeMap;
use std::path::Path;
use time::OffsetDateTime;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

/// The certificates that one authority has revoked.
pub(super) struct RevocationList {
    pub(super) der: CertificateRevocationListDer<'static>,
    /// Number that grows with each list of the authority.
    pub(super) number: BigUint,
    /// Times of revocation, by serial number.
    pub(super) entries: BTreeMap<BigUint, OffsetDateTime>,
}

/// The newest list of each authority, by the authority's encoded name.
pub(super) struct Revocations(pub(super) BTreeMap<Vec<u8>, RevocationList>);

impl Revocations {
    /// Reads a file, which may be missing. Checks the signatures of `issuers`. TLS checks
    /// those of other authorities when it uses their lists.
    pub(super) fn read(path: &Path, issuers: &[CertificateDer<'_>]) -> Result<Revocations, IdentityError> {
        let Some(text) = read_optional(path)? else { return Ok(Revocations(BTreeMap::new())) };
        let mut lists = BTreeMap::<_, RevocationList>::new();
        for der in decode::<CertificateRevocationListDer<'_>>(path, &text)? {
            let (_, list) = CertificateRevocationList::from_der(&der)
                .map_err(|error| unusable(path, format!("invalid revocation list: {error}")))?;
            let name = list.issuer().as_raw().to_vec();
            let mut named = issuers.iter().map(parsed).filter(|issuer| issuer.subject().as_raw() == name);
            if named.any(|issuer| list.verify_signature(issuer.public_key()).is_err()) {
                return Err(unusable(path, "a revocation list has an invalid signature"));
            }
            let number = list.crl_number().cloned().unwrap_or_default();
            let entries = list.iter_revoked_certificates();
            let entries =
                entries.map(|entry| (entry.serial().clone(), entry.revocation_date.to_datetime())).collect();
            if lists.get(&name).is_none_or(|other| other.number < number) {
                lists.insert(name, RevocationList { der, number, entries });
            }
        }
        if lists.is_empty() {
            return Err(unusable(path, "no revocation list: expected a line -----BEGIN X509 CRL-----"));
        }
        Ok(Revocations(lists))
    }

    /// Returns the list of an authority.
    pub(super) fn of(&self, issuer: &CertificateDer<'_>) -> Option<&RevocationList> {
        self.0.get(parsed(issuer).subject().as_raw())
    }

    /// True if a certificate of `node` is revoked.
    pub(super) fn contains(&self, certificate: &X509Certificate<'_>, node: NodeId) -> bool {
        let Some(list) = self.0.get(certificate.issuer().as_raw()) else { return false };
        list.entries.contains_key(&certificate.serial)
            || is_unrecorded(certificate) && list.entries.contains_key(&node.0.into())
    }
}

/// True if an earlier release has issued the certificate.
pub(super) fn is_unrecorded(certificate: &X509Certificate<'_>) -> bool {
    let mut serial =
        digest(&SHA256, &certificate.public_key().subject_public_key.data).as_ref()[..20].to_vec();
    serial[0] &= 0x7f;
    certificate.serial == BigUint::from_bytes_be(&serial)
}
