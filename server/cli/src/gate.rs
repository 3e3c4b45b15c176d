//! A process that exists before its command runs, so that a watchdog can learn its id in time.
//!
//! The gate is `meridian` itself, with a socket as its standard input. It becomes the command when
//! the real standard input arrives over that socket, and exits if the socket ends before. If the
//! command cannot run, the gate answers with the number of the error.

use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use std::ffi::OsString;
use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command};

/// The first argument of a gate. The command follows.
pub const ARGUMENT: &str = "--gate-of-a-command";
/// This program, also after an upgrade has replaced its file.
const OWN_PROGRAM: &str = "/proc/self/exe";

/// A command that does not run yet.
pub(super) struct Gate(UnixStream);

impl Gate {
    /// Starts the gate of a command, as the leader of a new process group.
    pub(super) fn spawn(command: &Command) -> io::Result<(Child, Gate)> {
        let (own, other) = UnixStream::pair()?;
        let mut gate = Command::new(own_program(Path::new(OWN_PROGRAM)));
        gate.arg(ARGUMENT).arg(command.get_program()).args(command.get_args());
        gate.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        Ok((gate.process_group(0).stdin(OwnedFd::from(other)).spawn()?, Gate(own)))
    }

    /// Lets the command run with this standard input. Fails if it cannot run.
    pub(super) fn open(mut self, input: BorrowedFd<'_>) -> io::Result<()> {
        let (files, mut space) = ([input], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(control.push(SendAncillaryMessage::ScmRights(&files)), "there is space for one file");
        sendmsg(&self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
        let mut answer = Vec::new();
        self.0.read_to_end(&mut answer)?;
        answer
            .first_chunk()
            .map_or(Ok(()), |error| Err(io::Error::from_raw_os_error(i32::from_be_bytes(*error))))
    }
}

/// Returns the link to this program. Without `/proc`, returns the name by which it was started.
fn own_program(link: &Path) -> OsString {
    std::env::args_os().next().filter(|_| !link.exists()).unwrap_or_else(|| link.into())
}

/// Is the gate of the command in `words`. Returns only if the command does not run.
///
/// # Errors
/// The standard input is no socket, or the other side has not learned why the command cannot run.
pub fn run(mut words: impl Iterator<Item = OsString>) -> io::Result<()> {
    // This copy stays open until the command runs.
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(&socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let input = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    let Some((input, program)) = input.zip(words.next()) else { return Ok(()) };
    let error = Command::new(program).args(words).stdin(input).exec();
    socket.write_all(&error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error()).to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_is_found_with_and_without_proc() {
        assert_eq!(own_program(Path::new(OWN_PROGRAM)), OWN_PROGRAM);
        let named = own_program(Path::new("/no-proc/self/exe"));
        assert_eq!(std::fs::canonicalize(named).unwrap(), std::fs::canonicalize(OWN_PROGRAM).unwrap());
    }
}
