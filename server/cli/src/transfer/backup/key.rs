//! The key of encrypted backups, and `meridian backup keygen`. The files and the key have the
//! formats of age, so `age -d -i KEY FILE` opens a file too.

use super::part::checksum;
use crate::args::one;
use crate::terminal::escape_line;
use crate::{CliError, Environment};
use age::secrecy::ExposeSecret as _;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient};
use clap::{Arg, ArgMatches, Command, value_parser};
use futures_util::{AsyncBufRead, AsyncRead};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Number of bytes that are read of a key file. A longer one is no key.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The keys in a file. Each of them opens the files that are written.
pub(super) struct BackupKey {
    identities: Vec<Box<dyn Identity + Send + Sync>>,
    recipients: Vec<Box<dyn Recipient + Send>>,
    /// The beginning of a checksum of the keys, by which a chain notices other ones.
    pub(super) fingerprint: String,
}

/// The state of encrypting a file.
pub(super) struct Sealer {
    writer: StreamWriter<SealedBytes>,
    sealed: SealedBytes,
}

/// The bytes of a file that are ready.
#[derive(Clone, Default)]
struct SealedBytes(Rc<RefCell<Vec<u8>>>);

/// Returns the option `--key-file`.
pub(super) fn argument(help: &'static str) -> Arg {
    Arg::new("key-file").long("key-file").value_name("FILE").value_parser(value_parser!(PathBuf)).help(help)
}

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let file = Arg::new("FILE").required(true).value_parser(value_parser!(PathBuf));
    Command::new("keygen")
        .about("Creates a key for encrypted backups")
        .arg(file.help("New file for the key"))
        .after_help("Examples:\n  meridian backup keygen backup.key")
}

/// Runs the command.
pub(super) fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let path = one::<PathBuf>(matches, "FILE").expect("it is required");
    let name = escape_line(&path.to_string_lossy());
    // The `age` of current distributions cannot read the newer kind of key. A quantum computer
    // would need the public key, which no file has.
    #[expect(deprecated)]
    let key = age::x25519::Identity::generate();
    let create = || {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        writeln!(file, "{}", key.to_string().expose_secret())?;
        file.sync_all()
    };
    create().map_err(|error| CliError::Failed(format!("cannot create {name}: {error}")))?;
    let advice = "Keep a copy apart from the backups: without it, nobody can restore them";
    environment.write(format!("wrote a new key to {name}. {advice}\n")).map(drop)
}

impl BackupKey {
    /// Reads a key file. The error has none of its content.
    pub(super) fn read(path: &Path) -> Result<BackupKey, String> {
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let keys = BTreeSet::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with('#')));
        let keys = Vec::from_iter(keys).join("\n");
        let fingerprint = checksum(keys.as_bytes())[..16].into();
        let parse = || {
            let file = IdentityFile::from_buffer(keys.as_bytes()).ok()?;
            let recipients = file.to_recipients().ok().filter(|recipients| !recipients.is_empty())?;
            Some(BackupKey { identities: file.into_identities().ok()?, recipients, fingerprint })
        };
        parse().ok_or("expected a secret key, as `meridian backup keygen` or `age-keygen` writes it".into())
    }

    /// Begins a file.
    pub(super) fn sealer(&self) -> io::Result<Sealer> {
        let recipients = self.recipients.iter().map(|recipient| &**recipient as &dyn Recipient);
        let sealed = SealedBytes::default();
        let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
        Ok(Sealer { writer: encryptor.wrap_output(sealed.clone())?, sealed })
    }

    /// Returns the content of a file. Damage is an error of the kind `InvalidData`.
    pub(super) async fn open<R: AsyncBufRead + Unpin>(&self, file: R) -> io::Result<impl AsyncRead + use<R>> {
        let identities = self.identities.iter().map(|identity| &**identity as &dyn Identity);
        let opened = Decryptor::new_async_buffered(file).await.and_then(|it| it.decrypt_async(identities));
        opened.map_err(|error| match error {
            DecryptError::Io(error) => error,
            DecryptError::NoMatchingKeys => io::Error::other("--key-file does not have the key of this file"),
            _ => io::Error::new(io::ErrorKind::InvalidData, "its header is invalid"),
        })
    }
}

impl Sealer {
    /// Takes the next bytes, and returns those of the file that are ready.
    pub(super) fn seal(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.writer.write_all(bytes).map(|()| self.sealed.0.take())
    }

    /// Returns the rest of the file.
    pub(super) fn finish(self) -> io::Result<Vec<u8>> {
        self.writer.finish().map(|sealed| sealed.0.take())
    }
}

impl Write for SealedBytes {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
