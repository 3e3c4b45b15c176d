//! One key of an authority with its certificate. It signs certificates and revocation lists.

use super::certificate::UNSUPPORTED_KEY;
use super::error::{IdentityError, unusable};
use super::files::{parsed, read_key};
use super::revocation::{RevocationList, key_id};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    RevokedCertParams, SignatureAlgorithm,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use time::{Duration, OffsetDateTime};
use x509_parser::num_bigint::BigUint;

/// Text before the name of a node in the subject of its certificate.
pub(super) const NODE_PREFIX: &str = "Meridian node ";
/// Time for which an authority is valid.
const AUTHORITY_LIFE: Duration = Duration::days(3650);
/// Time by which certificates are backdated, so that nodes whose clocks are behind accept them.
const BACKDATED: Duration = Duration::days(1);
/// The algorithm of new keys. With P-384, which rcgen would choose, a handshake takes so long that
/// a busy node falls behind its peers' attempts to connect.
const KEY_ALGORITHM: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;

/// The certificate of an authority, and the matching key.
pub(super) struct Signer {
    pub(super) certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl Signer {
    /// Creates a key and a self-signed certificate.
    pub(super) fn generate(name: String) -> Result<Signer, IdentityError> {
        let key = KeyPair::generate_for(KEY_ALGORITHM)?;
        let mut params = params(name, Vec::new(), AUTHORITY_LIFE)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Signer { certificate: params.self_signed(&key)?.into(), issuer: Issuer::new(params, key) })
    }

    /// Reads a key. Returns `None` if it matches none of the certificates.
    pub(super) fn read(
        path: &Path,
        certificates: &[CertificateDer<'static>],
    ) -> Result<Option<Signer>, IdentityError> {
        let PrivateKeyDer::Pkcs8(key) = read_key(path)? else {
            let reason =
                "the key is not in PKCS#8: convert it with `openssl pkcs8 -topk8 -nocrypt -in FILE -out NEW`";
            return Err(unusable(path, reason));
        };
        let key = KeyPair::try_from(&key).map_err(|_| unusable(path, UNSUPPORTED_KEY))?;
        let matches = |certificate: &&CertificateDer<'_>| {
            *parsed(certificate).public_key().subject_public_key.data == *key.public_key_raw()
        };
        let Some(certificate) = certificates.iter().find(matches).cloned() else { return Ok(None) };
        Ok(Some(Signer { issuer: Issuer::from_ca_cert_der(&certificate, key)?, certificate }))
    }

    pub(super) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    pub(super) fn expires(&self) -> OffsetDateTime {
        parsed(&self.certificate).validity().not_after.to_datetime()
    }

    /// True if a certificate has this key's signature.
    pub(super) fn has_issued(&self, certificate: &CertificateDer<'_>) -> bool {
        parsed(certificate).verify_signature(Some(parsed(&self.certificate).public_key())).is_ok()
    }

    /// Creates the key and the certificate of a node. It expires no later than the authority.
    pub(super) fn issue(
        &self,
        name: &str,
        hosts: Vec<String>,
        days: u16,
    ) -> Result<(CertificateDer<'static>, KeyPair), IdentityError> {
        let key = KeyPair::generate_for(KEY_ALGORITHM)?;
        let mut params = params(format!("{NODE_PREFIX}{name}"), hosts, Duration::days(days.into()))?;
        params.not_after = params.not_after.min(self.expires());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok((params.signed_by(&key, &self.issuer)?.into(), key))
    }

    /// Returns the list that follows `old`, with more serial numbers.
    pub(super) fn revoke(
        &self,
        old: Option<&RevocationList>,
        serials: impl Iterator<Item = BigUint>,
    ) -> Result<RevocationList, IdentityError> {
        let now = OffsetDateTime::now_utc();
        let (number, mut entries) =
            old.map(|old| (old.number.clone(), old.entries.clone())).unwrap_or_default();
        let number = number + 1_u8;
        for serial in serials {
            entries.entry(serial).or_insert(now);
        }
        let revoked = entries.iter().map(|(serial, time)| RevokedCertParams {
            serial_number: serial.to_bytes_be().into(),
            revocation_time: *time,
            reason_code: None,
            invalidity_date: None,
        });
        let key_id = key_id(&parsed(&self.certificate)).map(|id| KeyIdMethod::PreSpecified(id.to_vec()));
        let params = CertificateRevocationListParams {
            this_update: now - BACKDATED,
            next_update: now + AUTHORITY_LIFE,
            crl_number: number.to_bytes_be().into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: key_id.unwrap_or(KeyIdMethod::Sha256),
        };
        Ok(RevocationList { der: params.signed_by(&self.issuer)?.into(), number, entries })
    }
}

fn params(name: String, hosts: Vec<String>, life: Duration) -> Result<CertificateParams, IdentityError> {
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::new(hosts)?;
    params.serial_number = Some(draw::<16>()?.to_vec().into());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = now - BACKDATED;
    params.not_after = now + life;
    Ok(params)
}

/// Returns random bytes.
pub(super) fn draw<const BYTES: usize>() -> Result<[u8; BYTES], IdentityError> {
    let mut bytes = [0; BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|_| IdentityError::NoRandomness)?;
    Ok(bytes)
}
