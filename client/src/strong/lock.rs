//! Locks: keys that are put only if they are absent, and bound to a lease of their own.

use super::key::StrongKey;
use super::lease::{Lease, TTL_DEFAULT};
use super::send::{Target, awaitable};
use crate::error::Error;
use crate::request::Method;
use crate::retry::pause;
use crate::value::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};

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
/// The call goes on through [temporary](Error::is_temporary) errors for all of its
/// [wait](Acquire::wait), with a new lease and a new place in that order. After an error the caller
/// does not hold the lock. If you drop the future, its lease is ended, so the lock does not
/// stay held.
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

    /// Limits the time to wait for another holder, or for the cluster. Then the call fails with
    /// [`Code::ConditionFailed`](crate::Code::ConditionFailed), or with the last error. By default
    /// there is no limit.
    pub fn wait(self, wait: Duration) -> Acquire {
        Acquire { wait, ..self }
    }

    async fn send(self) -> Result<Lock, Error> {
        let began = Instant::now();
        let left = || self.wait.saturating_sub(began.elapsed());
        let mut lease = None;
        let mut round = 1;
        loop {
            match self.attempt(&mut lease, left).await {
                Ok(token) => {
                    let mut lease = lease.expect("the key was put with a lease");
                    lease.guard_key();
                    return Ok(Lock { target: self.target, lease, token });
                }
                Err(error) if error.is_temporary() && !left().is_zero() => {}
                Err(error) => return Err(error.advising("; the lock was not acquired")),
            }
            sleep(pause(round, fastrand::f64()).min(left())).await;
            round = round.saturating_add(1);
        }
    }

    /// Puts the key with a new lease. Ends the old one first, because it may have got the lock.
    async fn attempt(&self, lease: &mut Option<Lease>, left: impl Fn() -> Duration) -> Result<u64, Error> {
        if let Some(old) = lease {
            old.try_end().await?;
            *lease = None;
        }
        let lease = lease.insert(Lease::grant(&self.target, self.ttl).await?);
        let put = StrongKey(self.target.clone()).put(self.value.clone()).if_absent().lease(lease);
        lease.during(self.target.request(Method::PUT).name(), put.wait(left()).into_future()).await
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

    /// Waits until another may get the lock, or the guard finds that somebody has deleted or
    /// overwritten its key: see [`Lease::lost`].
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
