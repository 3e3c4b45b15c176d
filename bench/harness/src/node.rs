//! A node as a process: the released binary, with its own directory and ports.

use crate::http::{Answer, Client};
use anyhow::{Context, Result, bail, ensure};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

pub use crate::scratch::Scratch;

/// Maximum time for a start or a stop.
const TIME_MAX: Duration = Duration::from_secs(30);
/// Interval between checks.
const PAUSE: Duration = Duration::from_millis(5);

/// Returns the path of the server binary: the one beside this program. For a test program the
/// binary is built first, without the test crates.
///
/// # Panics
/// If the build fails.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os("MERIDIAN_BIN") {
        Some(binary) => binary.into(),
        None => sibling().unwrap_or_else(|| build().expect("the server builds")),
    })
}

fn sibling() -> Option<PathBuf> {
    let binary = std::env::current_exe().ok()?.with_file_name("meridian");
    binary.is_file().then_some(binary)
}

fn build() -> Result<PathBuf> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut build = Command::new(cargo);
    build.current_dir(root);
    build.args(["build", "--release", "--quiet", "--package", "meridian", "--bin", "meridian"]);
    // Cargo sets these variables for tests. Build scripts watch them, so it would compile most
    // crates again.
    let is_for_tests = |name: &str| {
        ["CARGO_MANIFEST_", "CARGO_PKG_", "ROCKSDB_LIB_DIR"].iter().any(|prefix| name.starts_with(prefix))
    };
    for (name, _) in std::env::vars().filter(|(name, _)| is_for_tests(name)) {
        build.env_remove(name);
    }
    let built = build.status()?;
    ensure!(built.success(), "cargo build ended with {built}");
    // This test program is in `release/deps` of the target directory.
    let own = std::env::current_exe()?;
    let release = own.parent().and_then(Path::parent).context("the target directory")?;
    Ok(release.join("meridian"))
}

/// Binds a loopback port that this test program has not used yet. The port of a stopped node stays
/// reserved for its restart: it lies below those that the kernel gives to outgoing connections.
///
/// # Errors
/// If no port is free.
pub fn bind_unused<T>(bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    const FIRST: u32 = 16_384;
    const COUNT: u32 = 16_384;
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    // Test programs that run at the same time begin far apart.
    let start = std::process::id().wrapping_mul(10_007) % COUNT;
    for _ in 0..COUNT {
        let port = FIRST + (start + GIVEN.fetch_add(1, Ordering::Relaxed)) % COUNT;
        match bind((Ipv4Addr::LOCALHOST, port as u16).into()) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            bound => return bound,
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

/// Waits until a condition is true.
///
/// # Panics
/// After `time_max`, with the text of `seen`.
#[track_caller]
pub fn wait_until(time_max: Duration, mut is_so: impl FnMut() -> bool, seen: impl FnOnce() -> String) {
    let began = Instant::now();
    while !is_so() {
        if began.elapsed() > time_max {
            panic!("not after {time_max:?}: {}", seen());
        }
        thread::park_timeout(PAUSE);
    }
}

/// Returns true if a process is suspended.
pub fn is_suspended(child: &Child) -> Result<bool> {
    let state = Command::new("ps").args(["-o", "stat=", "-p", &child.id().to_string()]).output()?;
    Ok(state.stdout.trim_ascii().starts_with(b"T"))
}

/// A node process.
pub struct NodeProcess {
    name: String,
    child: Option<Child>,
    address: SocketAddr,
    peer: SocketAddr,
    directory: PathBuf,
    /// The home directory of the user. Nodes with the same home directory can form a cluster.
    home: PathBuf,
    /// A library that the process loads before all others.
    preloaded: Option<PathBuf>,
    options: Vec<String>,
    /// The program, if it is not [`binary`].
    binary: Option<PathBuf>,
}

impl NodeProcess {
    /// Starts a node of a new cluster, and waits until it is ready. Its data is in `data` and its
    /// log in `log`, both in `directory`.
    ///
    /// # Errors
    /// If the node does not become ready. The error contains its log.
    pub fn start(directory: &Path, options: &[&str]) -> Result<NodeProcess> {
        let mut node = NodeProcess::prepare("n1", directory, &directory.join("home"), options)?;
        node.restart()?;
        Ok(node)
    }

    /// Returns a node that is not started yet, on free ports.
    ///
    /// # Errors
    /// If there is no free port, or the directory cannot be created.
    pub fn prepare(name: &str, directory: &Path, home: &Path, options: &[&str]) -> Result<NodeProcess> {
        fs::create_dir_all(directory)?;
        let address = bind_unused(TcpListener::bind)?.local_addr()?;
        let peer = bind_unused(UdpSocket::bind)?.local_addr()?;
        let options = options.iter().map(ToString::to_string).collect();
        let name = name.into();
        let directory = directory.into();
        let home = home.into();
        Ok(NodeProcess {
            name,
            child: None,
            address,
            peer,
            directory,
            home,
            preloaded: None,
            options,
            binary: None,
        })
    }

    /// Adds an option for the next start.
    pub fn add_option(&mut self, name: &str, value: &str) {
        self.options.push(format!("{name}={value}"));
    }

    /// Lets the next start serve the Redis protocol on a free port.
    ///
    /// # Errors
    /// If there is no free port.
    pub fn serve_redis(&mut self) -> Result<()> {
        self.add_option("--redis", &bind_unused(TcpListener::bind)?.local_addr()?.to_string());
        Ok(())
    }

    /// Returns the address for the Redis protocol.
    ///
    /// # Panics
    /// If [`NodeProcess::serve_redis`] was not called.
    pub fn redis(&self) -> SocketAddr {
        let address = self.options.iter().find_map(|option| option.strip_prefix("--redis=")?.parse().ok());
        address.expect("the node serves the Redis protocol")
    }

    /// Sets a library that the next start loads before all others.
    pub fn preload(&mut self, library: &Path) {
        self.preloaded = Some(library.into());
    }

    /// Removes an option for the next start.
    pub fn remove_option(&mut self, name: &str) {
        self.options.retain(|option| option.split('=').next() != Some(name));
    }

    /// Sets the program for the next start.
    pub fn use_binary(&mut self, binary: &Path) {
        self.binary = Some(binary.into());
    }

    /// Starts the stopped node again with the same command, and waits until it is ready.
    ///
    /// # Errors
    /// Those of [`NodeProcess::start`].
    pub fn restart(&mut self) -> Result<()> {
        self.spawn()?;
        self.wait_ready()
    }

    /// Waits until the node is ready.
    ///
    /// # Errors
    /// If the node does not become ready. The error contains its log.
    pub fn wait_ready(&mut self) -> Result<()> {
        let began = Instant::now();
        loop {
            if self.get("/readyz").is_ok_and(|answer| answer.status == 200) {
                return Ok(());
            }
            let ended = self.child.as_mut().context("the node was started")?.try_wait()?;
            if let Some(status) = ended {
                self.child = None;
                bail!("the node exited with {status}: {}", self.log());
            }
            ensure!(began.elapsed() < TIME_MAX, "the node does not become ready: {}", self.log());
            thread::park_timeout(PAUSE);
        }
    }

    /// Starts the stopped node without waiting.
    ///
    /// # Errors
    /// If the node is running, or the process cannot be started.
    pub fn spawn(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "the node is running");
        let log = File::create(self.directory.join("log"))?;
        let child = Command::new(self.binary.as_deref().unwrap_or_else(|| binary()))
            .env("XDG_DATA_HOME", &self.home)
            .args(["start", "--name", &self.name])
            .args(["--http", &self.address.to_string(), "--peer", &self.peer.to_string()])
            .arg("--data-dir")
            .arg(self.data())
            .args(&self.options)
            .envs(self.preloaded.iter().map(|library| ("LD_PRELOAD", library)))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        self.child = Some(child);
        Ok(())
    }

    /// Starts the node, and waits until it exits by itself. Returns its exit status and its log.
    ///
    /// # Errors
    /// If the node keeps running.
    pub fn refuses_to_start(&mut self) -> Result<(ExitStatus, String)> {
        self.spawn()?;
        let status = self.wait()?;
        Ok((status, self.log()))
    }

    /// Returns the name of the node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the address for peers.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Returns the address for HTTP.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the data directory.
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Returns the output on standard error.
    pub fn log(&self) -> String {
        let mut text = String::new();
        let read = File::open(self.directory.join("log")).and_then(|mut file| file.read_to_string(&mut text));
        read.map_or_else(|error| format!("(no log: {error})"), |_| text)
    }

    /// Connects to the node.
    ///
    /// # Errors
    /// If the node does not listen.
    pub fn client(&self) -> Result<Client> {
        Client::connect(self.address)
    }

    /// Sends a request on a new connection.
    ///
    /// # Errors
    /// Those of [`Client::request`].
    pub fn request(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Answer> {
        self.client()?.request(method, target, headers, body)
    }

    /// Sends a GET on a new connection.
    ///
    /// # Errors
    /// Those of [`Client::request`].
    pub fn get(&self, target: &str) -> Result<Answer> {
        self.request("GET", target, &[], b"")
    }

    /// Sends an operator's command: a POST below `/v1/cluster/`, with the token of the node.
    ///
    /// # Errors
    /// Those of [`Client::request`], or if the token cannot be read.
    pub fn administer(&self, command: &str) -> Result<Answer> {
        let token = format!("Bearer {}", fs::read_to_string(self.data().join("admin.token"))?);
        self.request("POST", &format!("/v1/cluster/{command}"), &[("authorization", &token)], b"")
    }

    /// Returns the value of a metric without labels.
    ///
    /// # Errors
    /// Those of [`Client::request`], or if the metric does not exist.
    pub fn metric(&self, name: &str) -> Result<u64> {
        let page = self.get("/metrics")?.text();
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.with_context(|| format!("no {name} in {page}"))
    }

    /// Kills the process, as a crash would. Returns its exit status.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn kill(&mut self) -> Result<ExitStatus> {
        let mut child = self.child.take().context("the node is not running")?;
        child.kill()?;
        Ok(child.wait()?)
    }

    /// Stops the node with SIGTERM, and waits until it exits. Returns its exit status.
    ///
    /// # Errors
    /// If the node does not exit in time.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        self.signal("-TERM")?;
        self.wait()
    }

    /// Suspends the process. Its connections stay open without answers until
    /// [`NodeProcess::go_on`].
    ///
    /// # Errors
    /// If the node is not running.
    pub fn freeze(&self) -> Result<()> {
        self.signal("-STOP")
    }

    /// Resumes a process after [`NodeProcess::freeze`].
    ///
    /// # Errors
    /// If the node is not running.
    pub fn go_on(&self) -> Result<()> {
        self.signal("-CONT")
    }

    /// Returns true if the process is suspended.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn is_frozen(&self) -> Result<bool> {
        is_suspended(self.child.as_ref().context("the node is not running")?)
    }

    fn signal(&self, name: &str) -> Result<()> {
        let id = self.child.as_ref().context("the node is not running")?.id();
        let told = Command::new("kill").args([name, &id.to_string()]).status()?;
        ensure!(told.success(), "kill ended with {told}");
        Ok(())
    }

    fn wait(&mut self) -> Result<ExitStatus> {
        let mut child = self.child.take().context("the node is not running")?;
        let began = Instant::now();
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(status);
            }
            if began.elapsed() > TIME_MAX {
                child.kill()?;
                bail!("the node does not exit: {}", self.log());
            }
            thread::park_timeout(PAUSE);
        }
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if self.child.is_some()
            && let Err(error) = self.kill()
        {
            eprintln!("cannot kill a node: {error:#}");
        }
    }
}
