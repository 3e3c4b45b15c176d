//! The files of authorities and bundles: their names, and how they are read and written.

use super::error::{IdentityError, unusable};
use rustls::pki_types::pem::{Error as PemError, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use x509_parser::prelude::{FromDer as _, X509Certificate};

pub(super) const CLUSTER_FILE: &str = "cluster.json";
pub(super) const AUTHORITY_FILE: &str = "ca.pem";
pub(super) const AUTHORITY_KEY_FILE: &str = "ca.key";
pub(super) const CERTIFICATE_FILE: &str = "node.pem";
pub(super) const KEY_FILE: &str = "node.key";
pub(super) const REVOKED_FILE: &str = "crl.pem";
/// Mode of files that only their owner may read.
pub(super) const SECRET: u32 = 0o600;
/// Mode of all other files.
pub(super) const PUBLIC: u32 = 0o644;
/// Maximum size of a file. A larger one is refused.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Reads a text file, without byte order marks and without spaces around its lines.
pub(super) fn read(path: &Path) -> Result<String, IdentityError> {
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(at(path))?;
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(at(path))? as u64 > FILE_BYTES_MAX {
        return Err(unusable(path, "the file is larger than 64 MiB"));
    }
    plain_text(path, &bytes)
}

/// Like [`read`], for the bytes of the file.
pub(super) fn plain_text(path: &Path, bytes: &[u8]) -> Result<String, IdentityError> {
    if bytes.contains(&0) {
        return Err(unusable(
            path,
            "the file is binary or UTF-16: save it as UTF-8 text, and convert DER to PEM",
        ));
    }
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    // `cat` leaves two markers on one line if the first file does not end with a line break.
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}

/// Reads a file like [`read`]. Returns `None` if it is missing.
pub(super) fn read_optional(path: &Path) -> Result<Option<String>, IdentityError> {
    match read(path) {
        Err(IdentityError::Io { error, .. }) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Returns all items of one kind in the PEM text of a file.
pub(super) fn decode<T: PemObject>(path: &Path, text: &str) -> Result<Vec<T>, IdentityError> {
    // The errors of the parser may quote a part of a key.
    T::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(|error| match error {
        PemError::MissingSectionEnd { .. } => unusable(path, "invalid PEM: an END line is missing"),
        _ => unusable(path, "invalid PEM: expected Base64 between a BEGIN and an END line"),
    })
}

/// Returns items as PEM text.
pub(super) fn encode(label: &str, items: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    items.into_iter().map(|item| pem::encode_config(&pem::Pem::new(label, item.as_ref()), config)).collect()
}

/// Reads all certificates of a file. There is at least one, and [`parsed`] accepts each.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let certificates: Vec<CertificateDer<'_>> = decode(path, &read(path)?)?;
    if certificates.is_empty() {
        return Err(unusable(path, "no certificate: expected a line -----BEGIN CERTIFICATE-----"));
    }
    for certificate in &certificates {
        X509Certificate::from_der(certificate)
            .map_err(|error| unusable(path, format!("invalid certificate: {error}")))?;
    }
    Ok(certificates)
}

/// Returns the fields of a certificate that was read from a file or has just been signed.
pub(super) fn parsed<'a>(certificate: &'a CertificateDer<'_>) -> X509Certificate<'a> {
    X509Certificate::from_der(certificate).expect("the certificate was checked when it was read").1
}

/// Reads the first private key of a file.
pub(super) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, IdentityError> {
    let text = read(path)?;
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(unusable(path, "the key is encrypted: decrypt it with `openssl pkey -in FILE -out NEW`"));
    }
    let key = decode(path, &text)?.into_iter().next();
    key.ok_or_else(|| unusable(path, "no private key: expected a line -----BEGIN PRIVATE KEY-----"))
}

pub(super) fn create_directory(path: &Path) -> Result<(), IdentityError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(at(path))
}

/// Writes a file that must not exist.
pub(super) fn write_new(path: &Path, bytes: impl AsRef<[u8]>, mode: u32) -> Result<(), IdentityError> {
    let mut file = match OpenOptions::new().create_new(true).write(true).mode(mode).open(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            return Err(IdentityError::Exists { path: path.to_owned() });
        }
        opened => opened.map_err(at(path))?,
    };
    file.write_all(bytes.as_ref()).and_then(|()| file.sync_all()).map_err(at(path))
}

/// Writes a file atomically and durably.
pub(super) fn replace(directory: &Path, name: &str, text: &str, mode: u32) -> Result<(), IdentityError> {
    let path = directory.join(name);
    let write = || {
        let mut file =
            tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(directory)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(&path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(at(&path))
}

/// Returns a function that adds a path to an error of the operating system.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> IdentityError {
    |error| IdentityError::Io { path: path.to_owned(), error }
}
