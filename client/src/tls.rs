//! TLS for `https://` endpoints: the trusted roots, and the causes of failed handshakes.

use crate::endpoint::Endpoint;
use bytes::Bytes;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use std::error::Error;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum size of a CA file. A larger one is an error. All public roots take about 250 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;
const NAME_CA_FILE: &str =
    "name the authority's certificate with --ca-file or MERIDIAN_CA_FILE (in Rust: Builder::ca_file)";

/// The source of the authorities that a client trusts.
#[derive(Clone)]
pub(crate) enum Roots {
    System,
    File(PathBuf),
    Pem(Bytes),
}

impl fmt::Debug for Roots {
    /// Leaves out PEM text, which may have a private key beside its certificates.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Roots::System => f.write_str("System"),
            Roots::File(path) => path.fmt(f),
            Roots::Pem(_) => f.write_str("Pem"),
        }
    }
}

/// Returns the TLS settings. Reads the roots only if an endpoint needs them.
pub fn config(endpoints: &[Endpoint], ca_file: Option<&Path>) -> Result<ClientConfig, String> {
    config_with(endpoints, &ca_file.map_or(Roots::System, |path| Roots::File(path.into())))
}

/// Like [`config`], for roots from any source.
pub(crate) fn config_with(endpoints: &[Endpoint], roots: &Roots) -> Result<ClientConfig, String> {
    let roots = match roots {
        _ if !endpoints.iter().any(Endpoint::is_https) => RootCertStore::empty(),
        Roots::File(path) => file_roots(path)
            .map_err(|error| format!("cannot read the CA file {}: {error}", path.display()))?,
        Roots::Pem(pem) => {
            pem_roots(pem).map_err(|error| format!("cannot read the roots of ca_pem: {error}"))?
        }
        Roots::System => system_roots()?,
    };
    // The default provider of the process is the application's to choose.
    #[expect(deprecated, reason = "ring stays: see docs/decisions/quick-build.md")]
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports TLS 1.2 and 1.3");
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

fn file_roots(path: &Path) -> Result<RootCertStore, Box<dyn Error>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(format!("it has more than {FILE_BYTES_MAX} bytes").into());
    }
    pem_roots(&bytes)
}

fn pem_roots(bytes: &[u8]) -> Result<RootCertStore, Box<dyn Error>> {
    // The parser skips a certificate whose first line is indented or has a byte order mark.
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    let pem = text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let mut roots = RootCertStore::empty();
    for (number, certificate) in (1..).zip(CertificateDer::pem_slice_iter(pem.as_bytes())) {
        let certificate = certificate.map_err(|_| format!("certificate {number} is not valid PEM"))?;
        roots.add(certificate).map_err(|_| format!("certificate {number} is not valid X.509"))?;
    }
    if roots.is_empty() {
        return Err("no certificate: expected UTF-8 text with -----BEGIN CERTIFICATE-----".into());
    }
    Ok(roots)
}

fn system_roots() -> Result<RootCertStore, String> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    // One unreadable root must not hide all others.
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(format!("cannot find this system's root certificates{cause}: {NAME_CA_FILE}"));
    }
    Ok(roots)
}

/// Returns why a handshake failed and what to do; `None` if TLS is not the cause of the error.
pub fn handshake_failure(mut error: &(dyn Error + 'static)) -> Option<String> {
    loop {
        if let Some(error) = error.downcast_ref() {
            return Some(explain(error));
        }
        // `source` of an I/O error skips the error that it wraps.
        error = match error.downcast_ref::<io::Error>() {
            Some(outer) => outer.get_ref()?,
            None => error.source()?,
        };
    }
}

fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(error) => explain_certificate(error),
        rustls::Error::InvalidMessage(_) => {
            "the server does not speak TLS on this port: use its --https address, or http://".into()
        }
        _ => format!("{error}: check the server's TLS settings and its log"),
    }
}

fn explain_certificate(error: &CertificateError) -> String {
    match error {
        // The signature is bad if a trusted authority has the same name as the issuer.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!("the certificate is not signed by a trusted authority: {NAME_CA_FILE}")
        }
        CertificateError::NotValidForNameContext { .. } => {
            format!("{error}: use one of its names, or issue a certificate for this one")
        }
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            format!("{error}: renew it, or correct this machine's clock")
        }
        _ => format!(
            "invalid certificate ({error}): give the server a server certificate that a separate authority has signed"
        ),
    }
}
