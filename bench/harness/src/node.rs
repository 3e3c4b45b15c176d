//! A node as a process: the released binary, with its own directory and ports.

mod waits;

use crate::http::{Answer, Client};
use crate::ports;
use crate::process::{Process, Signal};
use crate::program::{Program, binary};
use crate::resp::Connection;
use crate::wait::{Deadline, wait_until};
use anyhow::{Context, Result, ensure};
use serde_json::Value as Json;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

/// A node, running or not. It is killed on drop. Changes of its settings apply to its next start.
pub struct NodeProcess {
    name: String,
    process: Option<Process>,
    address: SocketAddr,
    peer: SocketAddr,
    directory: PathBuf,
    options: Vec<String>,
    variables: Vec<(String, OsString)>,
    /// The program, if it is not [`binary`].
    binary: Option<PathBuf>,
}

// -- settings ------------------------------------------------------------------------------------

impl NodeProcess {
    /// Starts the only node of a new cluster, and waits until it is ready. Its data is in `data`
    /// and its log in `log`, both in `directory`. [`Cluster::build`](crate::Cluster::build) makes
    /// all other nodes.
    ///
    /// # Errors
    /// If the node does not become ready. The error contains its log.
    pub fn start(directory: &Path, options: &[&str]) -> Result<NodeProcess> {
        let mut node = NodeProcess::prepare("n1", directory, &directory.join("home"), options)?;
        node.restart()?;
        Ok(node)
    }

    /// Returns a node that is not started yet. Nodes with the same `home` can form a cluster.
    pub(crate) fn prepare(
        name: &str,
        directory: &Path,
        home: &Path,
        options: &[&str],
    ) -> Result<NodeProcess> {
        fs::create_dir_all(directory)?;
        Ok(NodeProcess {
            name: name.into(),
            process: None,
            address: ports::unused()?,
            peer: ports::unused()?,
            directory: directory.into(),
            options: options.iter().map(ToString::to_string).collect(),
            variables: vec![("XDG_DATA_HOME".into(), home.into())],
            binary: None,
        })
    }

    /// Adds an option.
    pub fn add_option(&mut self, name: &str, value: &str) {
        self.options.push(format!("{name}={value}"));
    }

    /// Removes an option.
    pub fn remove_option(&mut self, name: &str) {
        self.options.retain(|option| option.split('=').next() != Some(name));
    }

    /// Lets the node join another one.
    pub fn join(&mut self, other: &NodeProcess) {
        self.add_option("--join", &other.advertised().to_string());
    }

    /// Lets the node serve the Redis protocol on a free port.
    ///
    /// # Errors
    /// If there is no free port.
    pub fn serve_redis(&mut self) -> Result<()> {
        self.add_option("--redis", &ports::unused()?.to_string());
        Ok(())
    }

    /// Sets an environment variable.
    pub fn set_env(&mut self, name: &str, value: impl AsRef<OsStr>) {
        self.variables.push((name.into(), value.as_ref().into()));
    }

    /// Sets the program.
    pub fn use_binary(&mut self, binary: &Path) {
        self.binary = Some(binary.into());
    }

    /// Returns the name of the node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the address for HTTP.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address for HTTP as a URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the address at which the node listens for peers.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Returns the address at which peers reach the node: that of its proxy, if it has links.
    pub fn advertised(&self) -> SocketAddr {
        self.option("--advertise").and_then(|address| address.parse().ok()).unwrap_or(self.peer)
    }

    /// Returns the address for the Redis protocol.
    ///
    /// # Panics
    /// If [`NodeProcess::serve_redis`] was not called.
    pub fn redis(&self) -> SocketAddr {
        self.option("--redis").and_then(|address| address.parse().ok()).expect("the node serves Redis")
    }

    /// Returns the data directory.
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Returns true if the node is a gateway or a witness.
    pub fn is_gateway(&self) -> bool {
        ["--gateway", "--witness"].iter().any(|name| self.option(name) == Some("true"))
    }

    /// Returns the value of an option of the form `NAME=VALUE`, or `true` for `NAME` by itself.
    fn option(&self, name: &str) -> Option<&str> {
        let mut options =
            self.options.iter().map(|option| option.split_once('=').unwrap_or((option, "true")));
        options.find(|(known, _)| *known == name).map(|(_, value)| value)
    }
}

// -- the process ---------------------------------------------------------------------------------

impl NodeProcess {
    /// Starts the stopped node, and waits until it is ready.
    ///
    /// # Errors
    /// Those of [`NodeProcess::spawn`] and [`NodeProcess::wait_ready`].
    pub fn restart(&mut self) -> Result<()> {
        self.spawn()?;
        self.wait_ready()
    }

    /// Starts the stopped node without waiting. Its ports may refuse connections for a long time.
    ///
    /// # Errors
    /// If the node is running, or the process cannot be started.
    pub fn spawn(&mut self) -> Result<()> {
        ensure!(self.process.is_none(), "{} is running", self.name);
        if let Ok(earlier) = fs::read(self.directory.join("log")) {
            fs::File::options()
                .create(true)
                .append(true)
                .open(self.directory.join("log.old"))?
                .write_all(&earlier)?;
        }
        let program = Program::new(self.binary.as_deref().unwrap_or_else(|| binary()))
            .args(["start", "--name", &self.name])
            .args(["--http", &self.address.to_string(), "--peer", &self.peer.to_string()])
            .arg("--data-dir")
            .arg(self.data())
            .args(&self.options)
            .envs(self.variables.iter().cloned())
            .log(self.directory.join("log"));
        self.process = Some(program.start()?);
        Ok(())
    }

    /// Waits until the node is ready.
    ///
    /// # Errors
    /// If the node does not become ready. It is stopped then, and the error contains its log.
    pub fn wait_ready(&mut self) -> Result<()> {
        self.wait_ok("/readyz")
    }

    /// Starts the stopped node, and waits until it answers, ready or not.
    ///
    /// # Errors
    /// As [`NodeProcess::restart`].
    pub fn restart_unready(&mut self) -> Result<()> {
        self.spawn()?;
        self.wait_listening()
    }

    pub(crate) fn wait_listening(&mut self) -> Result<()> {
        self.wait_ok("/healthz")
    }

    fn wait_ok(&mut self, target: &str) -> Result<()> {
        let mut process = self.take_process()?;
        process.wait_ready(|| self.get(target).is_ok_and(|answer| answer.status == 200))?;
        self.process = Some(process);
        Ok(())
    }

    /// Starts the node, and waits until it exits by itself. Returns its exit status and its log.
    ///
    /// # Errors
    /// If the node keeps running.
    pub fn refuses_to_start(&mut self) -> Result<(ExitStatus, String)> {
        self.spawn()?;
        Ok((self.wait_exit()?, self.log()))
    }

    /// Waits until the process exits by itself. Returns its exit status.
    ///
    /// # Errors
    /// If the node is not running, or does not exit.
    pub fn wait_exit(&mut self) -> Result<ExitStatus> {
        self.take_process()?.wait()
    }

    /// Kills the process, as a crash would. Returns its exit status.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn kill(&mut self) -> Result<ExitStatus> {
        self.take_process()?.kill()
    }

    /// Stops the node with SIGTERM, and waits until it exits. Returns its exit status.
    ///
    /// # Errors
    /// If the node is not running, or does not exit.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        let mut process = self.take_process()?;
        process.signal(Signal::TERM)?;
        process.wait()
    }

    /// Suspends the process. Its connections stay open without answers until
    /// [`NodeProcess::go_on`].
    ///
    /// # Errors
    /// If the node is not running.
    pub fn freeze(&self) -> Result<()> {
        let process = self.process()?;
        process.signal(Signal::STOP)?;
        let deadline = Deadline::default();
        while !process.is_suspended()? {
            deadline.pause().with_context(|| format!("{} is not suspended", self.name))?;
        }
        Ok(())
    }

    /// Resumes a process after [`NodeProcess::freeze`].
    ///
    /// # Errors
    /// If the node is not running.
    pub fn go_on(&self) -> Result<()> {
        self.process()?.signal(Signal::CONT)
    }

    /// Returns true if the process is suspended.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn is_frozen(&self) -> Result<bool> {
        self.process()?.is_suspended()
    }

    /// Returns the process.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn process(&self) -> Result<&Process> {
        self.process.as_ref().with_context(|| format!("{} is not running", self.name))
    }

    /// Returns the output since the last start. That of earlier runs is in `log.old`.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log")).unwrap_or_else(|error| format!("(no log: {error})"))
    }

    fn take_process(&mut self) -> Result<Process> {
        self.process.take().with_context(|| format!("{} is not running", self.name))
    }
}

// -- requests ------------------------------------------------------------------------------------

impl NodeProcess {
    /// Connects to the node.
    ///
    /// # Errors
    /// If the node does not listen.
    pub fn client(&self) -> Result<Client> {
        Client::connect(self.address)
    }

    /// Begins a PUT of `t/open` on a new connection. The node then waits for its body of one byte.
    ///
    /// # Errors
    /// If the node does not ask for the body.
    pub fn begin_put(&self) -> Result<Client> {
        let mut client = self.client()?;
        client.send(b"PUT /v1/kv/t/open HTTP/1.1\r\nhost: localhost\r\n")?;
        client.send(b"expect: 100-continue\r\ncontent-length: 1\r\n\r\n")?;
        let answer = client.answer(true)?;
        ensure!(answer.status == 100, "{} answers {} before the body", self.name, answer.status);
        Ok(client)
    }

    /// Connects to the Redis port, and waits until it answers neither `LOADING` nor `TRYAGAIN`.
    ///
    /// # Panics
    /// If the node does not listen, or does not begin to serve.
    #[track_caller]
    pub fn redis_client(&self) -> Connection {
        let mut connection = Connection::open(self.redis());
        let serves = || {
            let reply = connection.say("EXISTS ready");
            !reply.starts_with("-LOADING") && !reply.starts_with("-TRYAGAIN")
        };
        wait_until(serves, || format!("{} does not serve Redis: {}", self.name, self.log()));
        connection
    }

    /// Returns the command line of the binary with these arguments, and this node as its endpoint.
    pub fn cli(&self, arguments: &[&str]) -> Program {
        Program::meridian().env("MERIDIAN_ENDPOINTS", self.url()).args(arguments)
    }

    /// Runs [`NodeProcess::cli`], and returns its output without the last line end.
    ///
    /// # Panics
    /// If the command fails.
    #[track_caller]
    pub fn prints(&self, arguments: &[&str]) -> String {
        match self.cli(arguments).run() {
            Ok(output) => output.trim_end().into(),
            Err(error) => panic!("{arguments:?}: {error:#}"),
        }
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

    /// Returns the content of the node's `admin.token`.
    ///
    /// # Errors
    /// If the node has never run.
    pub fn admin_token(&self) -> Result<String> {
        Ok(fs::read_to_string(self.data().join("admin.token"))
            .context("cannot read admin.token")?
            .trim()
            .into())
    }

    /// Sends a request with the node's `admin.token`.
    ///
    /// # Errors
    /// Those of [`Client::request`] and [`NodeProcess::admin_token`].
    pub fn request_as_admin(&self, method: &str, target: &str, body: &str) -> Result<Answer> {
        let token = format!("Bearer {}", self.admin_token()?);
        self.request(method, target, &[("authorization", &token)], body.as_bytes())
    }

    /// Sends an operator's command once: a POST below `/v1/cluster/`.
    ///
    /// # Errors
    /// Those of [`NodeProcess::request_as_admin`].
    pub fn administer(&self, command: &str) -> Result<Answer> {
        self.request_as_admin("POST", &format!("/v1/cluster/{command}"), "")
    }

    /// Sends an operator's command until it succeeds: there may be no coordinator for a moment.
    ///
    /// # Errors
    /// If the node does not answer, or keeps refusing.
    pub fn command(&self, command: &str) -> Result<Answer> {
        let deadline = Deadline::default();
        loop {
            let answer = self.administer(command)?;
            if answer.status == 200 {
                return Ok(answer);
            }
            deadline
                .pause()
                .with_context(|| format!("{} refuses {command}: {}", self.name, answer.text()))?;
        }
    }

    /// Returns the answer to `GET /v1/cluster`.
    ///
    /// # Errors
    /// If the node does not answer, or refuses.
    pub fn status(&self) -> Result<Json> {
        let answer = self.monitor("/v1/cluster")?;
        ensure!(answer.status == 200, "{} has no status: {}", self.name, answer.text());
        Ok(answer.json())
    }

    /// Returns the value of a metric. The name includes its labels.
    ///
    /// # Errors
    /// Those of [`Client::request`], or if the metric does not exist.
    pub fn metric(&self, name: &str) -> Result<u64> {
        let page = self.monitor("/metrics")?.text();
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.with_context(|| format!("no {name} in {page}"))
    }

    /// Sends a GET, with a token if the node requires one.
    pub(crate) fn monitor(&self, target: &str) -> Result<Answer> {
        match self.option("--require-token") {
            Some("true") => self.request_as_admin("GET", target, ""),
            _ => self.get(target),
        }
    }
}

/// Returns the members in a status.
pub fn members(status: &Json) -> impl Iterator<Item = &Json> {
    status["members"].as_array().into_iter().flatten()
}
