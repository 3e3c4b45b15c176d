//! A program with its arguments. This is the only place that starts a process.

use crate::ports::STARTS;
use crate::process::{Output, Process};
use anyhow::{Context as _, Result, ensure};
use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{OnceLock, PoisonError};
use std::time::Duration;

/// The only `MERIDIAN_*` variables that a program inherits. Others belong to the tests or to the
/// developer's own cluster, and would change what it does or prints.
const INHERITED: [&str; 3] = ["MERIDIAN_BIN", "MERIDIAN_LOG", "MERIDIAN_TOOLS"];

/// A program with its arguments, environment, directory and input. It can be run many times.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Program {
    path: PathBuf,
    arguments: Vec<OsString>,
    /// Variables to set, or to remove.
    variables: Vec<(OsString, Option<OsString>)>,
    is_environment_cleared: bool,
    directory: Option<PathBuf>,
    input: Option<String>,
    log: Option<PathBuf>,
    is_group: bool,
}

impl Program {
    /// Names a file, or a program in the search path.
    pub fn new(path: impl AsRef<Path>) -> Program {
        Program { path: path.as_ref().into(), ..Program::default() }
    }

    /// Names the [`binary`].
    pub fn meridian() -> Program {
        Program::new(binary())
    }

    /// Returns the path of the program.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Adds an argument.
    pub fn arg(self, argument: impl AsRef<OsStr>) -> Program {
        self.args([argument])
    }

    /// Adds arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Program {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().into()));
        self
    }

    /// Adds arguments that are separated by spaces.
    pub fn words(self, line: &str) -> Program {
        self.args(line.split_whitespace())
    }

    /// Sets an environment variable.
    pub fn env(self, name: &str, value: impl AsRef<OsStr>) -> Program {
        self.envs([(name, value)])
    }

    /// Sets environment variables.
    pub fn envs(mut self, all: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>) -> Program {
        let owned = all.into_iter().map(|(name, value)| (name.as_ref().into(), Some(value.as_ref().into())));
        self.variables.extend(owned);
        self
    }

    /// Removes an environment variable.
    pub fn env_remove(mut self, name: &str) -> Program {
        self.variables.push((name.into(), None));
        self
    }

    /// Passes on no variable of this process.
    pub fn env_clear(self) -> Program {
        Program { is_environment_cleared: true, ..self }
    }

    /// Sets the working directory.
    pub fn current_dir(self, directory: impl AsRef<Path>) -> Program {
        Program { directory: Some(directory.as_ref().into()), ..self }
    }

    /// Sets the whole standard input. Without it, the input stays open for [`Process::send`].
    pub fn input(self, input: &str) -> Program {
        Program { input: Some(input.into()), ..self }
    }

    /// Sends both outputs to a file, which each start empties.
    pub fn log(self, file: impl AsRef<Path>) -> Program {
        Program { log: Some(file.as_ref().into()), ..self }
    }

    /// Starts a process group, so that a kill also ends the program's children. Ctrl-C at the
    /// terminal does not reach the group.
    pub fn with_children(self) -> Program {
        Program { is_group: true, ..self }
    }

    /// Runs the program to its end, which must be a success. Returns its standard output.
    ///
    /// # Errors
    /// If the program cannot be started, or fails. The error contains its output.
    pub fn run(&self) -> Result<String> {
        let Output { status, stdout, stderr } = self.output()?;
        ensure!(status.success(), "{} ended with {status}: {stderr}{stdout}", self.path.display());
        Ok(stdout)
    }

    /// Runs the program to its end, which must be a failure. Returns its standard error.
    ///
    /// # Errors
    /// If the program cannot be started, or succeeds.
    pub fn fails(&self) -> Result<String> {
        let Output { status, stdout, stderr } = self.output()?;
        ensure!(!status.success(), "{} succeeded: {stderr}{stdout}", self.path.display());
        Ok(stderr)
    }

    /// Runs the program to its end, however long that takes, and whatever its exit status is.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn output(&self) -> Result<Output> {
        self.start()?.collect(Duration::MAX)
    }

    /// Starts the program in the background.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn start(&self) -> Result<Process> {
        let name = self.path.display().to_string();
        let mut command = self.command()?;
        let child = {
            let _starting = STARTS.read().unwrap_or_else(PoisonError::into_inner);
            command.spawn().with_context(|| format!("cannot start {name}"))?
        };
        let mut process = Process::new(name, child, self.is_group, self.log.clone());
        if let Some(input) = &self.input {
            match process.send(input) {
                // A program need not read its input.
                Err(error) if error.kind() != ErrorKind::BrokenPipe => return Err(error.into()),
                _ => process.close_input(),
            }
        }
        Ok(process)
    }

    fn command(&self) -> Result<Command> {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if self.is_environment_cleared {
            command.env_clear();
        }
        let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        for name in names.filter(|name| name.starts_with("MERIDIAN_") && !INHERITED.contains(&name.as_str()))
        {
            command.env_remove(name);
        }
        for (name, value) in &self.variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        if let Some(path) = &self.log {
            let log = File::create(path).with_context(|| format!("cannot create {}", path.display()))?;
            command.stdout(log.try_clone()?).stderr(log);
        }
        if self.is_group {
            command.process_group(0);
        }
        Ok(command)
    }
}

/// Returns the path of the server binary: `MERIDIAN_BIN`, or the one that cargo has built with the
/// profile of this program.
///
/// # Panics
/// If there is neither.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match env::var_os("MERIDIAN_BIN") {
        Some(binary) => binary.into(),
        None => sibling().expect("cannot find `meridian`: build it, or name it in MERIDIAN_BIN"),
    })
}

/// Returns the path of a server binary that a benchmark may measure.
///
/// # Errors
/// If the binary does not run, or is unoptimized.
pub fn optimized(binary: &Path) -> Result<PathBuf> {
    // A bare name is a file in this directory if there is one, and else a command in the PATH.
    let binary = if binary.is_file() { path::absolute(binary)? } else { binary.into() };
    ensure!(
        !Program::new(&binary).arg("--version").run()?.contains("unoptimized"),
        "cannot measure {}: it is unoptimized; `make build` builds the binary that ships",
        binary.display()
    );
    Ok(binary)
}

/// Examples lie one directory below the binaries, and tests in `build/PACKAGE/HASH/out`.
fn sibling() -> Option<PathBuf> {
    let own = env::current_exe().ok()?;
    own.ancestors().skip(1).take(5).map(|directory| directory.join("meridian")).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::Signal;
    use crate::wait::wait_until;

    fn shell(script: &str) -> Program {
        Program::new("sh").args(["-c", script])
    }

    #[test]
    fn a_program_gets_its_input_and_its_failure_is_an_error() -> Result<()> {
        let program = shell("cat; echo $WORD >&2; exit $CODE").input("in").env("WORD", "said");
        assert_eq!(program.clone().env("CODE", "0").run()?, "in");
        let failing = program.env("CODE", "3");
        assert!(failing.output()?.ended_with(3, "said"));
        assert!(failing.run().is_err_and(|error| error.to_string().contains("said")));
        assert!(
            failing.start()?.wait_ready(|| false).is_err_and(|error| error.to_string().contains("exited"))
        );
        Ok(())
    }

    #[test]
    fn a_process_is_suspended_and_is_killed_with_its_children() -> Result<()> {
        let mut process = shell("sleep 600 & echo started; wait").with_children().start()?;
        assert_eq!(process.line()?, "started");
        for (signal, expected) in [(Signal::STOP, true), (Signal::CONT, false)] {
            process.signal(signal)?;
            wait_until(|| process.is_suspended().is_ok_and(|found| found == expected), String::new);
        }
        process.kill()?;
        assert!(process.signal(Signal::TERM).is_err());
        assert_eq!(process.finish()?.code(), None, "the child has closed the output too");
        Ok(())
    }
}
