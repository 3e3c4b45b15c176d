//! A running program: its output, its signals and its end.

use crate::wait::{Deadline, PATIENCE, wait_until};
use anyhow::{Context as _, Result, anyhow, bail};
use rustix::process::{self as system, Pid, Resource, Rlimit, WaitId, WaitIdOptions};
use std::fs;
use std::io::{self, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, ExitStatus};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

pub use rustix::process::Signal;

/// A running program, from [`Program::start`](crate::Program::start). It is killed on drop.
pub struct Process {
    name: String,
    child: Child,
    /// True if the process leads a group, which is killed with it.
    is_group: bool,
    /// The file that gets the output instead of the pipes.
    log: Option<PathBuf>,
    stdout: Arc<Pipe>,
    stderr: Arc<Pipe>,
}

/// The exit status and the output of a program that has ended.
#[derive(Clone, Debug)]
pub struct Output {
    /// The exit status.
    pub status: ExitStatus,
    /// The standard output, without the lines that [`Process::line`] has returned.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
}

/// An output of a program, which a thread reads.
#[derive(Default)]
struct Pipe {
    received: Mutex<Received>,
    changed: Condvar,
}

#[derive(Default)]
struct Received {
    bytes: Vec<u8>,
    is_open: bool,
}

impl Process {
    pub(crate) fn new(name: String, mut child: Child, is_group: bool, log: Option<PathBuf>) -> Process {
        let stdout = child.stdout.take().map(Pipe::read).unwrap_or_default();
        let stderr = child.stderr.take().map(Pipe::read).unwrap_or_default();
        Process { name, child, is_group, log, stdout, stderr }
    }

    /// Returns the id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns a size like `VmRSS` from the status of the process; `None` if it has ended.
    ///
    /// # Errors
    /// On other systems than Linux.
    pub fn memory_bytes(&self, field: &str) -> Result<Option<u64>> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id())).context("this needs Linux")?;
        let size =
            status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.strip_suffix("kB"));
        Ok(size.map(|size| size.trim().parse::<u64>()).transpose()?.map(|kilobytes| kilobytes << 10))
    }

    /// Returns the log file, or else the standard error and the unread standard output so far.
    pub fn log(&self) -> String {
        match &self.log {
            Some(path) => fs::read(path).map_or_else(|error| format!("(no log: {error})"), |log| text(&log)),
            None => text(&self.stderr.lock().bytes) + &text(&self.stdout.lock().bytes),
        }
    }

    /// Waits for the next line of the standard output, and returns it without its end.
    ///
    /// # Errors
    /// If the output ends first, or after [`PATIENCE`].
    pub fn line(&mut self) -> Result<String> {
        let mut received = self.stdout.wait(PATIENCE, |bytes| bytes.contains(&b'\n'));
        let Some(end) = received.bytes.iter().position(|byte| *byte == b'\n') else {
            drop(received);
            bail!("{} prints no further line: {}", self.name, self.log());
        };
        Ok(text(&received.bytes.drain(..=end).as_slice()[..end]))
    }

    /// Writes to the standard input.
    ///
    /// # Errors
    /// If the input is closed.
    pub fn send(&mut self, input: &str) -> io::Result<()> {
        self.child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(input.as_bytes())
    }

    /// Closes the standard input.
    pub fn close_input(&mut self) {
        self.child.stdin = None;
    }

    /// Waits until a check says that the program is ready.
    ///
    /// # Errors
    /// If the program exits first, or after [`PATIENCE`]. The error contains the log.
    pub fn wait_ready(&mut self, mut is_ready: impl FnMut() -> bool) -> Result<()> {
        let deadline = Deadline::default();
        while !is_ready() {
            if let Some(status) = self.exit_status()? {
                bail!("{} exited with {status}: {}", self.name, self.log());
            }
            deadline.pause().with_context(|| format!("{} is not ready: {}", self.name, self.log()))?;
        }
        Ok(())
    }

    /// Waits until the program accepts connections at an address.
    ///
    /// # Errors
    /// Those of [`Process::wait_ready`].
    pub fn wait_listening(&mut self, address: SocketAddr) -> Result<()> {
        self.wait_ready(|| TcpStream::connect(address).is_ok())
    }

    /// Waits until [`Process::log`] contains a text.
    ///
    /// # Panics
    /// After [`PATIENCE`].
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        wait_until(|| self.log().contains(text), || format!("no {text:?} in {}", self.log()));
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// If the exit status was collected: the id may belong to another process by now.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.is_in_state(WaitIdOptions::EXITED)?;
        Ok(system::kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Returns true if the process is suspended.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn is_suspended(&self) -> Result<bool> {
        self.is_in_state(WaitIdOptions::STOPPED)
    }

    /// Returns the exit status; `None` while the program runs.
    ///
    /// # Errors
    /// If the system does not tell the state of the process.
    pub fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Kills the process, as a crash would. Returns its exit status.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn kill(&mut self) -> Result<ExitStatus> {
        if self.is_group && self.is_in_state(WaitIdOptions::EXITED).is_ok() {
            system::kill_process_group(Pid::from_child(&self.child), Signal::KILL)?;
        }
        self.child.kill()?;
        Ok(self.child.wait()?)
    }

    /// Closes the input, and waits until the program exits. Returns its exit status.
    ///
    /// # Errors
    /// After [`PATIENCE`].
    pub fn wait(&mut self) -> Result<ExitStatus> {
        self.close_input();
        let deadline = Deadline::default();
        loop {
            if let Some(status) = self.exit_status()? {
                return Ok(status);
            }
            deadline.pause().with_context(|| format!("{} does not exit: {}", self.name, self.log()))?;
        }
    }

    /// Like [`Process::wait`], and also waits until the program's children have closed the output.
    ///
    /// # Errors
    /// After [`PATIENCE`].
    pub fn finish(mut self) -> Result<Output> {
        self.wait()?;
        self.collect(PATIENCE)
    }

    /// Waits for the end of the output, and then for the exit.
    pub(crate) fn collect(mut self, time_max: Duration) -> Result<Output> {
        self.close_input();
        let [stdout, stderr] = [&self.stdout, &self.stderr].map(|pipe| {
            let received = pipe.wait(time_max, |_| false);
            (!received.is_open).then(|| text(&received.bytes))
        });
        let (stdout, stderr) =
            stdout.zip(stderr).ok_or_else(|| anyhow!("the output of {} does not end", self.name))?;
        Ok(Output { status: self.child.wait()?, stdout, stderr })
    }

    /// Asks for the state without collecting the exit status. Fails if that was collected.
    fn is_in_state(&self, state: WaitIdOptions) -> Result<bool> {
        let options = state | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let found = system::waitid(WaitId::Pid(Pid::from_child(&self.child)), options);
        Ok(found.with_context(|| format!("{} has exited", self.name))?.is_some())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("cannot kill {}: {error:#}", self.name);
        }
    }
}

impl Output {
    /// Returns the exit code; `None` after a signal.
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Returns true if the program has ended with this code, and has said a text on standard error.
    pub fn ended_with(&self, code: i32, said: &str) -> bool {
        self.code() == Some(code) && self.stderr.contains(said)
    }

    /// Checks [`Output::ended_with`], and returns the standard output.
    ///
    /// # Panics
    /// If the program has ended in another way.
    #[track_caller]
    pub fn assert_exit(self, code: i32, said: &str) -> String {
        assert!(self.ended_with(code, said), "expected exit code {code} and {said:?}: {self:?}");
        self.stdout
    }
}

impl Pipe {
    fn read(mut source: impl Read + Send + 'static) -> Arc<Pipe> {
        let pipe = Arc::new(Pipe::default());
        pipe.lock().is_open = true;
        let filled = pipe.clone();
        thread::spawn(move || {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(bytes @ 1..) = source.read(&mut buffer) {
                filled.lock().bytes.extend_from_slice(&buffer[..bytes]);
                filled.changed.notify_all();
            }
            filled.lock().is_open = false;
            filled.changed.notify_all();
        });
        pipe
    }

    fn lock(&self) -> MutexGuard<'_, Received> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the bytes are enough, the pipe is closed, or the time is over.
    fn wait(&self, time_max: Duration, is_enough: impl Fn(&[u8]) -> bool) -> MutexGuard<'_, Received> {
        let goes_on = |received: &mut Received| received.is_open && !is_enough(&received.bytes);
        self.changed
            .wait_timeout_while(self.lock(), time_max, goes_on)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }
}

/// Lets this process, and those that it starts from now on, open as many files as the system
/// allows.
///
/// # Errors
/// If the system refuses.
pub fn raise_file_limit() -> Result<()> {
    let maximum = system::getrlimit(Resource::Nofile).maximum;
    Ok(system::setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
