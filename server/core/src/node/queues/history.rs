//! The names of the jobs in a holder's last rounds. They let a home run a job again whose first
//! attempt was lost with an earlier home, or with a link.
//!
//! A home has accepted the last committed round. If it has also accepted each round before that one
//! since the job was first sent, and none has named the job, then the job has not taken effect. A
//! holder that has missed a round cannot tell, and the client must then learn that.

use alloc::collections::{BTreeSet, VecDeque};

/// Time for which a name is kept, in milliseconds. A job is sent again within about 3 s.
const KEPT_MS: u64 = 20_000;
/// Maximum number of names. Beyond it the oldest go, and their jobs are not run again.
const NAMES_MAX: usize = 200_000;

/// The names, and the time since which none is missing.
#[derive(Clone, Debug, Default)]
pub(super) struct JobHistory {
    names: BTreeSet<u64>,
    /// The time at which each name came, in milliseconds, the oldest first.
    order: VecDeque<(u64, u64)>,
    /// A job that was sent after this time is among the names, if a round has it. `None` until the
    /// next round after a start or a loss.
    whole_since_ms: Option<u64>,
}

impl JobHistory {
    /// Takes the names of an accepted round. It `follows` the last one if no round lies between.
    pub(super) fn add(&mut self, names: impl Iterator<Item = u64>, follows: bool, now_ms: u64) {
        // The rounds that were missed are older than this one, and so are their jobs.
        let mut since_ms = self.whole_since_ms.filter(|_| follows).unwrap_or(now_ms);
        for name in names {
            if self.names.insert(name) {
                self.order.push_back((now_ms, name));
            }
        }
        while let Some((at_ms, name)) =
            self.order.pop_front_if(|(at_ms, _)| *at_ms + KEPT_MS < now_ms || self.names.len() > NAMES_MAX)
        {
            self.names.remove(&name);
            since_ms = since_ms.max(at_ms);
        }
        self.whole_since_ms = Some(since_ms);
    }

    /// Takes note that the next round does not follow the last one.
    pub(super) fn interrupt(&mut self) {
        self.whole_since_ms = None;
    }

    pub(super) fn has(&self, name: u64) -> bool {
        self.names.contains(&name)
    }

    /// True if the names include that of each job in a round that was sent at this time or later.
    pub(super) fn is_whole_from(&self, sent_ms: u64) -> bool {
        self.whole_since_ms.is_some_and(|since_ms| since_ms < sent_ms)
    }
}
