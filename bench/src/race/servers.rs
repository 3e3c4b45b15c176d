//! The measured processes: a node, and `meridian-ceiling` as a plain HTTP server and as a writer on
//! the disk.

use crate::options::CeilingOptions;
use anyhow::{Context as _, bail, ensure};
use meridian_harness::process::bind_unused;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Maximum time until a process listens.
const START_TIME_MAX: Duration = Duration::from_secs(30);
/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The output of `meridian-ceiling disk`.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Disk {
    pub(crate) writes_per_second: f64,
    pub(crate) batches_per_second: f64,
    pub(crate) writes_in_a_batch: u64,
    pub(crate) fdatasync_ms: f64,
    pub(crate) fdatasync_p99_ms: f64,
}

/// The running processes. They end when this is dropped.
pub(crate) struct Processes {
    binary: PathBuf,
    ceiling: PathBuf,
    directory: TempDir,
    node: Server,
    echo: Server,
}

/// A process that listens. It is killed when this is dropped.
pub(crate) struct Server {
    child: Child,
    address: SocketAddr,
    url: String,
}

impl Processes {
    /// Starts a node and a plain HTTP server, and waits until both listen.
    pub(crate) fn start(options: &CeilingOptions) -> anyhow::Result<Processes> {
        let binary =
            options.bin.canonicalize().with_context(|| format!("--bin {}", options.bin.display()))?;
        let ceiling = binary.with_file_name("meridian-ceiling");
        let directory = directory(options)?;
        let mut command = Command::new(&ceiling);
        command.args(["http", "--value-bytes", &options.value_bytes.to_string()]);
        let echo = Server::start(command)?;
        let node = Server::node(&binary, directory.path())?;
        Ok(Processes { binary, ceiling, directory, node, echo })
    }

    /// Returns the URL of the node.
    pub(crate) fn node(&self) -> &str {
        &self.node.url
    }

    /// Returns the id of the node's process.
    pub(crate) fn node_id(&self) -> u32 {
        self.node.child.id()
    }

    /// Returns the temporary directory.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the URL of the plain HTTP server.
    pub(crate) fn echo(&self) -> &str {
        &self.echo.url
    }

    /// Returns the version of the node's binary.
    pub(crate) fn version(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8(output(Command::new(&self.binary).arg("--version"))?)?.trim().to_owned())
    }

    /// Measures the disk in a new directory beside that of the node.
    pub(crate) fn disk(&self, options: &CeilingOptions, round: u32) -> anyhow::Result<Disk> {
        let seconds = options.duration.as_secs().max(1);
        let directory = self.directory.path().join(format!("disk-{round}"));
        let mut command = Command::new(&self.ceiling);
        command.args(["disk", "--data-dir"]).arg(&directory);
        for (option, number) in [
            ("--value-bytes", options.value_bytes as u64),
            ("--keys", options.keys),
            ("--batch", options.connections as u64),
            ("--seconds", seconds),
        ] {
            command.args([option, &number.to_string()]);
        }
        let figures = serde_json::from_slice(&output(&mut command)?)?;
        std::fs::remove_dir_all(&directory)?;
        Ok(figures)
    }

    /// Ends the processes and removes what they wrote.
    pub(crate) fn stop(self) -> anyhow::Result<()> {
        let Processes { directory, node, echo, .. } = self;
        drop((node, echo));
        Ok(directory.close()?)
    }
}

impl Server {
    /// Starts a node that keeps its files in a directory.
    pub(crate) fn node(binary: &Path, directory: &Path) -> anyhow::Result<Server> {
        Server::node_with(binary, directory, &[])
    }

    /// Like [`Server::node`], with further options.
    pub(crate) fn node_with(binary: &Path, directory: &Path, options: &[&str]) -> anyhow::Result<Server> {
        let mut command = Command::new(binary);
        // The node creates its certificates here, not in the user's directory.
        command.env("XDG_DATA_HOME", directory);
        command.args(["start", "--log", "warn", "--peer", "127.0.0.1:0", "--data-dir"]);
        command.arg(directory.join("node")).args(options);
        Server::start(command)
    }

    /// Returns the address at which the process listens.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address as a URL.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Starts a command that takes `--http`, and waits until it listens there.
    fn start(command: Command) -> anyhow::Result<Server> {
        Server::start_with(command, |command, address| {
            command.args(["--http", &address.to_string()]);
        })
    }

    /// Starts a command to which `listen` has added a free address, and waits until it listens
    /// there.
    pub(crate) fn start_with(
        mut command: Command,
        listen: impl FnOnce(&mut Command, SocketAddr),
    ) -> anyhow::Result<Server> {
        let address = bind_unused(TcpListener::bind)?.local_addr()?;
        listen(&mut command, address);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        let mut server = Server { child, address, url: format!("http://{address}") };
        let began = Instant::now();
        while TcpStream::connect(address).is_err() {
            if let Some(status) = server.child.try_wait()? {
                bail!("{command:?} exited early: {status}");
            }
            ensure!(
                began.elapsed() < START_TIME_MAX,
                "{command:?} does not listen within {START_TIME_MAX:?}"
            );
            thread::park_timeout(POLL_INTERVAL);
        }
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let ended = self.child.kill().and_then(|()| self.child.wait());
        if let Err(error) = ended
            && error.kind() != io::ErrorKind::InvalidInput
        {
            eprintln!("meridian-bench: cannot end process {}: {error}", self.child.id());
        }
    }
}

/// Creates a temporary directory on the disk to measure.
pub(crate) fn directory(options: &CeilingOptions) -> anyhow::Result<TempDir> {
    let parent = options.data_dir.clone().unwrap_or_else(std::env::temp_dir);
    let directory = tempfile::Builder::new().prefix("meridian-bench-").tempdir_in(&parent);
    directory.with_context(|| format!("--data-dir {}", parent.display()))
}

/// Runs a command, which must succeed, and returns its output.
fn output(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let output = command.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{command:?} failed: {}", output.status);
    Ok(output.stdout)
}
