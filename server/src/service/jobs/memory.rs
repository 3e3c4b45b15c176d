//! The memory of a run: the data that its units read and write, and its replies.
//!
//! The size is unknown beforehand. So a step gets a limit, and a unit that exceeds it is undone. It
//! runs again when more is reserved: first a modest amount, then enough for the largest unit. A
//! long script gets that at once.

use crate::net::pool::{MODEST_BYTES_MAX, MemoryPool, Reservation, UNCOUNTED_BYTES};
use crate::service::error::ServiceError;
use crate::service::state::State;
use meridian_api::error::Code;
use meridian_redis::job::{Next, Run, UNIT_BYTES_MAX};
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum time of one wait of a command for memory. A command may wait twice. Then the reply is
/// `TRYAGAIN`.
const WAIT_TIME_MAX: Duration = Duration::from_secs(60);

/// Sets the limit of the next step of a run.
pub(super) fn limit_step(pool: &Arc<MemoryPool>, run: &mut Run, memory: &mut Reservation) {
    let may_be_modest = match run.next() {
        // This thread counts the replies before it begins another step.
        Next::Read => pool.has_room(),
        Next::LongRead | Next::LongestRead if memory.bytes() < MODEST_BYTES_MAX => {
            pool.try_reserve(MODEST_BYTES_MAX).map(|reserved| *memory = reserved).is_some()
        }
        _ => false,
    };
    run.bytes_max = memory.bytes().max(if may_be_modest { MODEST_BYTES_MAX } else { UNCOUNTED_BYTES });
}

/// Counts the replies after a step, and reserves more if the step has lacked memory. Returns
/// the bytes for which the job must wait, if they are not free.
pub(super) fn count_step(pool: &Arc<MemoryPool>, run: &mut Run, memory: &mut Reservation) -> Option<usize> {
    if run.reply_bytes() > memory.bytes().max(UNCOUNTED_BYTES) {
        pool.count(memory, run.reply_bytes());
    }
    if !mem::take(&mut run.lacks_memory) {
        return None;
    }
    let is_modest = run.bytes_max < MODEST_BYTES_MAX && !run.lacks_all_memory;
    let wanted = if is_modest { MODEST_BYTES_MAX } else { UNIT_BYTES_MAX };
    // The unit may fit once the client has taken these replies.
    let has_replies = wanted == UNIT_BYTES_MAX && !run.replies.is_empty();
    // The attempt may have outlasted the tenure. The job must wait for the next one here: after a
    // refusal its sender would begin anew, without the memory.
    let needs_tenure = run.is_in_rounds && !run.has_begun();
    if has_replies || needs_tenure {
        return Some(wanted);
    } else if let Some(reserved) = pool.try_reserve(wanted) {
        *memory = reserved;
    } else if run.replies.is_empty() && !run.written.is_empty() {
        // A command that works in steps has begun, and could not begin again.
        pool.count(memory, wanted);
    } else {
        return Some(wanted);
    }
    None
}

/// Replaces a reservation by one of `bytes`, when these are free.
///
/// # Errors
/// They are not free in time, or the node stops.
pub(super) async fn wait_for_memory(
    state: &State,
    pool: &Arc<MemoryPool>,
    memory: &mut Reservation,
    bytes: usize,
) -> Result<(), ServiceError> {
    *memory = Reservation::default();
    let detail = "the replies to other clients take all memory for them: try again, or raise memory-bytes";
    *memory = tokio::select! {
        reserved = timeout(WAIT_TIME_MAX, pool.reserve(bytes)) => {
            reserved.map_err(|_| ServiceError::new(Code::Overloaded, detail))?
        }
        () = state.stopped() => return Err(ServiceError::stopping()),
    };
    Ok(())
}
