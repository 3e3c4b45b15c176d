//! A real Redis on loopback, and its tools.

use crate::ports;
use crate::process::Process;
use crate::program::Program;
use crate::scratch::Scratch;
use anyhow::Result;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// A running Redis. It is killed on drop.
pub struct RedisServer {
    address: SocketAddr,
    process: Process,
}

impl RedisServer {
    /// Starts the Redis of the tests, which stores nothing on disk.
    ///
    /// # Panics
    /// If Redis is missing or does not start.
    pub fn start(scratch: &Scratch) -> RedisServer {
        RedisServer::start_with(program("redis-server"), scratch.path())
            .expect("the test needs redis-server: run it with make, or name the program with REDIS=file")
    }

    /// Starts a server on a free port, without snapshots, and waits until it listens. Its files are
    /// in `directory`.
    ///
    /// # Errors
    /// If the server does not start. The error contains its log.
    pub fn start_with(server: Program, directory: &Path) -> Result<RedisServer> {
        let address = ports::unused()?;
        let mut process = server
            .words(&format!("--bind {} --port {}", address.ip(), address.port()))
            .args(["--save", "", "--dir"])
            .arg(directory)
            .log(directory.join(format!("redis-{}.log", address.port())))
            .start()?;
        process.wait_listening(address)?;
        Ok(RedisServer { address, process })
    }

    /// Returns the address of the server.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns its process.
    pub fn process(&self) -> &Process {
        &self.process
    }
}

/// Names `redis-server`, `redis-cli` or `redis-benchmark` for a test. The programs lie beside the
/// file that the variable `REDIS` names, or else in the search path.
pub fn program(name: &str) -> Program {
    unpacked(&PathBuf::from(env::var_os("REDIS").unwrap_or_default()).with_file_name(name))
}

/// Names a program that may be from a Debian package which is only unpacked, with its libraries.
pub fn unpacked(path: &Path) -> Program {
    let beside = path.parent().and_then(Path::parent).and_then(|usr| fs::read_dir(usr.join("lib")).ok());
    let entries = beside.into_iter().flatten().map(|entry| entry.expect("a readable directory"));
    let libraries = entries.filter(|entry| entry.file_name().to_string_lossy().contains("-linux-"));
    Program::new(path).envs(libraries.map(|entry| ("LD_LIBRARY_PATH", entry.path())))
}
