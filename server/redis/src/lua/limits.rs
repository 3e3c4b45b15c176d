//! The limits of a running script. A script that reaches one fails, and its earlier writes stay.

use std::cell::Cell;
use std::time::{Duration, Instant};

use mlua::{Error, Result};

/// Maximum time of a script. The node writes nothing else meanwhile.
pub const TIME_MAX: Duration = Duration::from_millis(250);
/// Maximum memory of the Lua state.
pub(super) const MEMORY_BYTES_MAX: usize = 64 << 20;
/// Maximum size of a reply, a command or a JSON text. They need a limit of their own, because a
/// small table can refer to one value many times.
pub(super) const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// Maximum nesting of a reply or a JSON value. It bounds the recursion on the caller's stack.
pub(super) const DEPTH_MAX: usize = 128;

thread_local! {
    /// The deadline of the script that runs on this thread.
    pub(super) static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Fails if the running script has passed its deadline.
pub(super) fn check_deadline() -> Result<()> {
    if DEADLINE.get().is_some_and(|deadline| Instant::now() >= deadline) {
        return Err(failure(format!("the script ran longer than {} ms", TIME_MAX.as_millis())));
    }
    Ok(())
}

/// Creates an error with a message for the client.
pub(super) fn failure(message: impl Into<String>) -> Error {
    Error::RuntimeError(message.into())
}
