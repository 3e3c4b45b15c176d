//! Elections: locks whose value names the holder.

use super::key::{Get, StrongKey, Versioned};
use super::lock::Acquire;
use super::mirror::Mirror;
use super::send::Target;
use crate::error::Error;
use crate::value::Value;

/// An election of one leader among several programs.
#[derive(Clone, Debug)]
pub struct Election(pub(super) Target);

/// A stream of the leaders of an election.
#[derive(Debug)]
pub struct Observer(Mirror);

impl Election {
    /// Waits until the caller is the leader, with this name. It leads until the lock is dropped or
    /// [lost](super::Lock::lost).
    pub fn campaign(&self, name: impl Into<Value>) -> Acquire {
        Acquire::new(self.0.clone()).value(name)
    }

    /// Reads the leader's name, with its token as the revision; `None` if there is no leader.
    pub fn leader(&self) -> Get {
        StrongKey(self.0.clone()).get()
    }

    /// Follows the changes of the leader.
    pub fn observe(&self) -> Observer {
        Observer(Mirror::of_key(self.0.clone()))
    }
}

impl Observer {
    /// Returns the leader: at once the first time, and then after each change. `None` means that
    /// there is no leader. If you drop the future, no change is lost.
    ///
    /// # Errors
    /// The same as [`Watch::next`](crate::Watch::next).
    pub async fn next(&mut self) -> Result<Option<Versioned>, Error> {
        Ok(self.0.next().await?.values().next().cloned())
    }
}
