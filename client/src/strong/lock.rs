//! Locks: keys that are put only if they are absent, and bound to a lease of their own.

use super::key::StrongKey;
use super::lease::{Lease, TTL_DEFAULT};
use super::send::{Target, awaitable};
use crate::error::Error;
use crate::request::Method;
use crate::value::Value;
use std::time::Duration;

/// A lock that is held. It is unlocked when it is dropped.
///
/// A program that is paused can act after its lock was given to another. So whatever the holder
/// writes to must check the [token](Lock::token), as [`holding`](super::Transaction::holding) does.
#[derive(Debug)]
#[must_use = "a lock is unlocked when it is dropped"]
pub struct Lock {
    pub(super) target: Target,
    lease: Lease,
    token: u64,
}

/// A request for a lock, which is sent when it is awaited. Callers get the lock in the order of
/// their arrival.
///
/// If you drop the future, its lease is ended, so the lock does not stay held.
#[derive(Debug)]
#[must_use = "a call is sent when it is awaited"]
pub struct Acquire {
    target: Target,
    value: Value,
    ttl: Duration,
    wait: Duration,
}

impl Acquire {
    pub(super) fn new(target: Target) -> Acquire {
        Acquire { target, value: "".into(), ttl: TTL_DEFAULT, wait: Duration::MAX }
    }

    /// Sets the value of the lock's key, like the name of the holder. By default it is empty.
    pub fn value(self, value: impl Into<Value>) -> Acquire {
        Acquire { value: value.into(), ..self }
    }

    /// Sets how long the lock outlasts a holder that has died: from 1 s to 1 h, by default 15 s.
    pub fn ttl(self, ttl: Duration) -> Acquire {
        Acquire { ttl, ..self }
    }

    /// Limits the time to wait for another holder. Then the call fails with
    /// [`Code::ConditionFailed`](crate::Code::ConditionFailed). By default there is no limit.
    pub fn wait(self, wait: Duration) -> Acquire {
        Acquire { wait, ..self }
    }

    async fn send(self) -> Result<Lock, Error> {
        let Acquire { target, value, ttl, wait } = self;
        let lease = Lease::grant(&target, ttl).await?;
        let put = StrongKey(target.clone()).put(value).if_absent().lease(&lease).wait(wait);
        let token = lease.during(target.request(Method::PUT).name(), put.into_future()).await?;
        Ok(Lock { target, lease, token })
    }
}

impl Lock {
    /// Returns the fencing token. Each later holder has a higher one.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the lease, to bind other keys to it.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// True if another may hold the lock by now.
    pub fn is_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Waits until another may get the lock: see [`Lease::lost`]. The guard does not notice if
    /// somebody deletes or overwrites the lock's key.
    pub async fn lost(&self) {
        self.lease.lost().await;
    }

    /// Unlocks, and waits until that is confirmed. It never affects a later holder.
    ///
    /// # Errors
    /// The same as every call. The lock is then free when its lease has run out.
    pub async fn unlock(self) -> Result<(), Error> {
        self.lease.end().await
    }
}

awaitable!(Acquire => Lock);
