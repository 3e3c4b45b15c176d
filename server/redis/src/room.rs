//! The commands that a nearly full disk takes.
//!
//! Removals free space. But a worker must also note the task that it has taken, or the task is lost
//! and its queue is never drained. So the first quarter of the reserve takes further writes:
//!
//! - all of a script that has taken an element from a list or a sorted set;
//! - after a blocking command has taken one, those to its database that push no new task.

use crate::call::{Call, bucket};
use crate::error::Error;
use crate::table::{Action, Spec};
use meridian_core::cluster::room::{Room, Workers};

/// Checks that the disk has room for a command. Returns true if it counts as a removal.
pub(crate) fn admit(spec: &Spec, database: u8, call: &mut Call<'_>) -> Result<bool, Error> {
    let room = call.writer().room(bucket(database));
    let pushes = || matches!(spec.name, "lpush" | "lpushx" | "rpush" | "rpushx");
    let is_of_worker = room == Room::Low
        && (call.has_taken || call.writer().workers(database).is_some_and(Workers::are_busy) && !pushes());
    let is_removal = is_of_worker || matches!(spec.action, Action::Remove(_));
    if room.takes_write(is_removal) {
        return Ok(is_removal);
    }
    let text = if room == Room::None {
        "OOM command not allowed while the disk is full: free some space on it"
    } else {
        "OOM command not allowed while the disk is nearly full: delete keys"
    };
    // A script that has begun to write is undone.
    Err(if call.has_written { Error::limit(text) } else { Error::of(text) })
}
