//! The limits of a running script. A script that reaches one is stopped, whatever it catches.
//!
//! Time is that of the processor in the script's thread. So a pause of the process and a busy
//! machine do not count.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use mlua::{Error, Result};
use rustix::time::{ClockId, clock_gettime};

/// Maximum time of a script, or of all scripts of a MULTI, unless the node is configured otherwise.
/// The node writes nothing else meanwhile.
pub const TIME_USUAL: Duration = Duration::from_secs(5);
/// Maximum time of a script whose client may not write. It must not hold up those that do.
pub(crate) const READER_TIME_MAX: Duration = Duration::from_millis(400);
/// Maximum memory of a script, in bytes. A script that needs more fails.
pub(super) const MEMORY_BYTES_MAX: usize = 64 << 20;
/// Maximum size of a reply, a command or a JSON text. They need a limit of their own, because a
/// small table can refer to one value many times.
pub(super) const OUTPUT_BYTES_MAX: usize = 64 << 20;
// This bounds the recursion on the caller's stack.
/// Maximum nesting of a script's reply, and of a value of `cjson` or `cmsgpack`. A deeper value is
/// an error that `pcall` catches, as beyond 1,000 in Redis. A deeper reply undoes the script.
pub(super) const DEPTH_MAX: usize = 128;

/// The cheapest clock. It may lag by a few milliseconds.
#[cfg(target_os = "linux")]
const WALL: ClockId = ClockId::MonotonicCoarse;
#[cfg(not(target_os = "linux"))]
const WALL: ClockId = ClockId::Monotonic;

thread_local! {
    /// The time of [`WALL`] before which the script of this thread is within its limits. It saves
    /// the system call that reads the thread's time.
    static CHECK_AT: Cell<Duration> = const { Cell::new(Duration::MAX) };
    /// The thread's time at which the script must end.
    static END: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The limit of time, for the message.
    static TIME_MAX: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The message of the limit that the script has reached.
    static REACHED: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The time of scripts that share a limit.
#[derive(Clone, Copy, Debug)]
pub struct ScriptTime {
    /// The limit.
    pub max: Duration,
    /// The time that they have taken so far.
    pub taken: Duration,
}

impl ScriptTime {
    /// Returns the time before the first script.
    pub fn new(max: Duration) -> ScriptTime {
        ScriptTime { max, taken: Duration::ZERO }
    }
}

/// Runs a script, and adds the time that it takes.
///
/// # Errors
/// Returns the message of the limit that the script has reached.
pub(super) fn within<T>(time: &mut ScriptTime, run: impl FnOnce() -> T) -> std::result::Result<T, String> {
    let left = time.max.saturating_sub(time.taken);
    TIME_MAX.set(time.max);
    END.set(thread_time() + left);
    CHECK_AT.set(read(WALL) + left);
    let result = run();
    CHECK_AT.set(Duration::MAX);
    time.taken = time.max.saturating_sub(END.get().saturating_sub(thread_time()));
    REACHED.take().map_or(Ok(result), Err)
}

/// True while a script runs on this thread.
pub fn is_running() -> bool {
    CHECK_AT.get() != Duration::MAX
}

/// Counts time that another thread or the disk has taken for the running script, if there is one.
pub fn charge(time: Duration) {
    if CHECK_AT.get() != Duration::MAX {
        END.set(END.get().saturating_sub(time));
        CHECK_AT.set(Duration::ZERO);
    }
}

/// Returns the message of the limit that the running script has reached; `None` if it may go on, or
/// if no script runs on this thread.
#[inline]
pub fn reached_limit() -> Option<String> {
    if CHECK_AT.get() == Duration::MAX { None } else { reached_by_script() }
}

fn reached_by_script() -> Option<String> {
    let now = read(WALL);
    if now < CHECK_AT.get() {
        return None;
    }
    let left = END.get().saturating_sub(thread_time());
    if left.is_zero() {
        let ms = TIME_MAX.get().as_millis();
        reach(format!("the script ran longer than {ms} ms (--redis-script-timeout-ms)"));
    }
    let reached = REACHED.with_borrow(Clone::clone);
    if reached.is_none() {
        CHECK_AT.set(now + left);
    }
    reached
}

/// Fails if the running script has reached a limit.
pub(super) fn check_limits() -> Result<()> {
    reached_limit().map_or(Ok(()), |message| Err(failure(message)))
}

/// Notes that the running script has reached a limit. Every later check fails with the first such
/// message. Returns the error to raise.
pub(super) fn reach(message: impl Into<String>) -> Error {
    CHECK_AT.set(Duration::ZERO);
    failure(REACHED.with_borrow_mut(|reached| reached.get_or_insert(message.into()).clone()))
}

/// Creates an error with a message for the client. A script can catch it.
pub(super) fn failure(message: impl Into<String>) -> Error {
    Error::RuntimeError(message.into())
}

/// Returns the processor time that this thread has taken.
pub(super) fn thread_time() -> Duration {
    read(ClockId::ThreadCPUTime)
}

fn read(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
