//! The command that `lock` and `queue work` run, in a process group of its own so that all of it
//! can be killed.
//!
//! - The group gets the terminal if it needs it. Ctrl-Z has no effect: a stopped `meridian` would
//!   not renew its lease.
//! - A shell kills the group if `meridian` dies. The command waits at a gate until that shell runs.
//! - The command is reaped last, so the id of its group is not given to another process.

use super::CliError;
use super::gate::Gate;
use super::terminal::escape_line;
use clap::{Arg, ArgMatches, value_parser};
use meridian_client::Lease;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgrp, getpid, getsid, kill_process_group, setpgid, waitid,
};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::time::timeout;

/// Maximum time until a stopped command notices that `meridian` is in the foreground again.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Script that kills the process group `$0` when its standard input ends.
const WATCHDOG: &str = r#"read -r line; kill -s KILL -- "-$0""#;

/// The signals that ask `meridian` to stop.
pub(super) struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    /// The last one that has arrived.
    pub(super) received: Option<Signal>,
}

/// The way in which a command has ended.
pub(super) enum Ending {
    /// The exit code, or 128 plus the number of the signal that has killed the command.
    Exited(u8),
    /// The lease was lost for this reason, and the command was killed.
    Lost(String),
}

/// A running command.
struct Group {
    leader: Child,
    id: Pid,
    watchdog: Option<Child>,
    /// The controlling terminal, if there is one.
    terminal: Option<File>,
}

/// Returns the argument for the command.
pub(super) fn argument() -> Arg {
    let command =
        Arg::new("COMMAND").help("The program and its arguments").value_parser(value_parser!(OsString));
    command.num_args(1..).required(true).last(true)
}

/// Returns the command that the arguments name.
pub(super) fn command(matches: &ArgMatches) -> Command {
    let mut words = matches.get_many::<OsString>("COMMAND").into_iter().flatten();
    let mut command = Command::new(words.next().expect("clap requires it"));
    command.args(words);
    command
}

/// Returns the exit code for a process that a signal has ended.
pub(super) fn exit_code(signal: i32) -> u8 {
    128 + (signal & 0x7f) as u8
}

/// Runs a command while a lease lasts, and passes signals on. Without `input` it shares the
/// standard input of `meridian`.
pub(super) async fn run(
    command: Command,
    input: Option<Vec<u8>>,
    lease: &Lease,
    signals: &mut Signals,
) -> Result<Ending, CliError> {
    let failed = |error: io::Error| CliError::Failed(format!("cannot supervise the command: {error}"));
    let mut changes = signal(SignalKind::child()).map_err(failed)?;
    let mut group = Group::spawn(&command, input)?;
    while !lease.is_lost() && !group.has_exited().map_err(failed)? {
        tokio::select! {
            () = lease.lost() => {}
            signal = signals.next() => group.send(signal).and_then(|()| group.send(Signal::CONT)).map_err(failed)?,
            _ = timeout(CHECK_INTERVAL, changes.recv()) => {}
        }
    }
    let loss = lease.loss_reason();
    if loss.is_some() {
        group.send(Signal::KILL).map_err(failed)?;
    }
    let had_terminal = group.take_terminal().map_err(failed)?;
    let status = group.reap().map_err(failed)?;
    // Ctrl-C has reached only the command.
    if had_terminal && status.signal() == Some(Signal::INT.as_raw()) {
        signals.received = Some(Signal::INT);
    }
    let code =
        status.code().map_or_else(|| exit_code(status.signal().unwrap_or_default()), |code| code as u8);
    Ok(loss.map_or(Ending::Exited(code), |reason| Ending::Lost(escape_line(&reason))))
}

impl Signals {
    /// Begins to catch the signals, and to ignore Ctrl-Z.
    pub(super) fn catch() -> Result<Signals, CliError> {
        let catch = |kind: Signal| {
            let caught = signal(SignalKind::from_raw(kind.as_raw()));
            caught.map_err(|error| CliError::Failed(format!("cannot catch signals: {error}")))
        };
        // The handler stays when its stream is dropped.
        drop(catch(Signal::TSTP)?);
        Ok(Signals { interrupt: catch(Signal::INT)?, terminate: catch(Signal::TERM)?, received: None })
    }

    /// Waits for the next signal.
    pub(super) async fn next(&mut self) -> Signal {
        let signal = tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        };
        *self.received.insert(signal)
    }
}

impl Group {
    fn spawn(command: &Command, input: Option<Vec<u8>>) -> Result<Group, CliError> {
        let is_interactive = input.is_none() && io::stdin().is_terminal() && io::stdout().is_terminal();
        let program = escape_line(&command.get_program().to_string_lossy());
        let cannot_run = |error: io::Error| {
            // These are the codes of shells.
            let code = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
            CliError::Exit(code, format!("cannot run {program}: {error}"))
        };
        let stdin =
            input.map_or_else(|| io::stdin().as_fd().try_clone_to_owned(), pipe_of).map_err(cannot_run)?;
        let (leader, gate) = Gate::spawn(command).map_err(cannot_run)?;
        let id = Pid::from_child(&leader);
        let watchdog = watchdog(id).inspect_err(|error| {
            eprintln!(
                "meridian: warning: the command outlives a killed meridian: cannot run /bin/sh: {error}"
            );
        });
        let mut group = Group { leader, id, watchdog: watchdog.ok(), terminal: File::open("/dev/tty").ok() };
        if let Err(error) = gate.open(stdin.as_fd()) {
            return Err(cannot_run(group.reap().err().unwrap_or(error)));
        }
        if is_interactive && let Err(error) = group.give_terminal() {
            eprintln!("meridian: warning: cannot give the terminal to the command: {error}");
        }
        Ok(group)
    }

    /// True if the command has exited. Continues one that was stopped by the terminal.
    fn has_exited(&self) -> io::Result<bool> {
        let changes = WaitIdOptions::EXITED | WaitIdOptions::STOPPED;
        let status = waitid(WaitId::Pid(self.id), changes | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT)?;
        let Some(status) = status else { return Ok(false) };
        let Some(signal) = status.stopping_signal() else { return Ok(true) };
        self.give_terminal()?;
        let is_for_terminal = [Signal::TTIN, Signal::TTOU].map(Signal::as_raw).contains(&signal);
        if signal == Signal::TSTP.as_raw() || is_for_terminal && self.terminal_of(self.id).is_some() {
            self.send(Signal::CONT)?;
        }
        Ok(false)
    }

    /// Makes the group the foreground of the terminal, if `meridian` is that now.
    fn give_terminal(&self) -> io::Result<()> {
        let Some(terminal) = self.terminal_of(getpgrp()) else { return Ok(()) };
        tcsetpgrp(terminal, self.id)?;
        self.send(Signal::CONT)
    }

    /// Takes the terminal back. Returns false if the group does not have it.
    fn take_terminal(&self) -> io::Result<bool> {
        let Some(terminal) = self.terminal_of(self.id) else { return Ok(false) };
        // The leader of a session cannot join a group, and has no shell that needs the terminal.
        if getsid(None)? == getpid() {
            return Ok(true);
        }
        // Only the foreground may hand over the terminal, so this process joins it for a moment.
        let own = getpgrp();
        setpgid(None, Some(self.id))?;
        let taken = tcsetpgrp(terminal, own);
        setpgid(None, Some(own))?;
        Ok(taken.map(|()| true)?)
    }

    /// Returns the terminal if this group is its foreground.
    fn terminal_of(&self, group: Pid) -> Option<&File> {
        self.terminal.as_ref().filter(|terminal| tcgetpgrp(terminal) == Ok(group))
    }

    fn send(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process_group(self.id, signal)?)
    }

    /// Dismisses the watchdog, and waits for the command.
    fn reap(&mut self) -> io::Result<std::process::ExitStatus> {
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.kill()?;
            watchdog.wait()?;
        }
        self.leader.wait()
    }
}

/// Returns a pipe from which these bytes are read.
fn pipe_of(input: Vec<u8>) -> io::Result<OwnedFd> {
    let (reader, mut writer) = io::pipe()?;
    // The write fails only if the command does not read all its input, which it need not.
    thread::spawn(move || drop(writer.write_all(&input)));
    Ok(reader.into())
}

/// Starts a shell that kills a group when its pipe from this process is closed.
fn watchdog(group: Pid) -> io::Result<Child> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", WATCHDOG, &group.as_raw_nonzero().to_string()]).process_group(0);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}
