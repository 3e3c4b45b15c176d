//! Leases: guards that renew themselves, and know when they can no longer be relied on.
//!
//! The leader counts a lease's time from when a request arrives. The guard counts from when it sent
//! that request, and only nine tenths of the time. So it is lost before the lease can end, even if
//! the two clocks differ in speed.

use super::send::Target;
use crate::call::{done, json};
use crate::error::{Error, Kind};
use crate::request::{Method, Request};
use crate::retry::pause;
use futures_util::future::{Either, select};
use meridian_api::error::{Code, Outcome};
use meridian_api::strong::{Granted, LEASE_TTL_MAX, LEASE_TTL_MIN, LEASES, lease_path};
use meridian_api::ttl;
use std::pin::pin;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The time to live of a guard's lease, unless the caller sets another.
pub(super) const TTL_DEFAULT: Duration = Duration::from_secs(15);

/// A lease. The keys that are [bound](super::Put::lease) to it are deleted when it ends.
///
/// The guard renews the lease after a third of its time, and ends it when it is dropped.
#[derive(Debug)]
#[must_use = "a lease ends when it is dropped"]
pub struct Lease {
    terms: Terms,
    /// The time at which the guard is lost. It does not move once it has passed.
    valid_until: watch::Receiver<Instant>,
    renewals: AbortHandle,
    runtime: Handle,
    has_ended: bool,
}

/// A lease that was granted.
#[derive(Clone, Debug)]
struct Terms {
    target: Target,
    id: u64,
    ttl: Duration,
}

impl Lease {
    /// Creates a lease.
    pub(super) async fn grant(target: &Target, ttl: Duration) -> Result<Lease, Error> {
        if !(LEASE_TTL_MIN..=LEASE_TTL_MAX).contains(&ttl) {
            return Err(Error::invalid("create a lease", "the time to live must be from 1s to 1h"));
        }
        let lease = Lease::grant_once(target, ttl).await?;
        // An election can take most of a short lease's time.
        let left = lease.valid_until.borrow().saturating_duration_since(Instant::now());
        if left < ttl / 3 { Lease::grant_once(target, ttl).await } else { Ok(lease) }
    }

    async fn grant_once(target: &Target, ttl: Duration) -> Result<Lease, Error> {
        let request = urgent(Method::POST, LEASES, ttl).json(&serde_json::json!({"ttl": ttl::format(ttl)}));
        // A retry only repeats the first answer, so the time counts from the first attempt.
        let sent = Instant::now();
        let granted: Granted = target.send(request, json).await?;
        let ttl = ttl.min(Duration::from_millis(granted.ttl_ms));
        let terms = Terms { target: target.clone(), id: granted.lease, ttl };
        let (sender, valid_until) = watch::channel(terms.valid_until(sent));
        let renewals = tokio::spawn(terms.clone().renew(sent, sender)).abort_handle();
        Ok(Lease { terms, valid_until, renewals, runtime: Handle::current(), has_ended: false })
    }

    /// Returns the id of the lease.
    pub fn id(&self) -> u64 {
        self.terms.id
    }

    /// True if the lease may have ended: see [`Lease::lost`].
    pub fn is_lost(&self) -> bool {
        *self.valid_until.borrow() <= Instant::now()
    }

    /// Waits until the lease may have ended: nine tenths of its time have passed since the last
    /// confirmed request was sent, or a node says that it has ended. A lost guard stays lost.
    pub async fn lost(&self) {
        let mut valid_until = self.valid_until.clone();
        while !self.is_lost() {
            let until = *valid_until.borrow_and_update();
            if let Ok(Err(_)) = timeout_at(until, valid_until.changed()).await {
                // No renewal follows.
                sleep_until(until).await;
            }
        }
    }

    /// Ends the lease, and waits until its keys are deleted.
    ///
    /// # Errors
    /// The same as every call. The lease then runs out by itself.
    pub async fn end(mut self) -> Result<(), Error> {
        self.renewals.abort();
        let ended = self.terms.end().await;
        self.has_ended = true;
        ended
    }

    /// Runs a call that uses the lease. Fails as soon as the guard is lost.
    pub(super) async fn during<T>(
        &self,
        name: String,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        match select(pin!(call), pin!(self.lost())).await {
            Either::Left((Err(error), _)) if error.code() != Some(Code::LeaseNotFound) => Err(error),
            Either::Left((Ok(result), _)) if !self.is_lost() => Ok(result),
            _ => Err(Error::new(name, Kind::LeaseLost, Outcome::Unknown, Vec::new())),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewals.abort();
        if self.has_ended {
            return;
        }
        let terms = self.terms.clone();
        let ending = terms.target.dispatcher.endings().subscribe();
        self.runtime.spawn(async move {
            // Nobody is left to get an error, and the lease then runs out by itself.
            drop(terms.end().await);
            drop(ending);
        });
    }
}

impl Terms {
    /// Returns the time at which a guard is lost whose last confirmed request was sent at `sent`.
    fn valid_until(&self, sent: Instant) -> Instant {
        sent + self.ttl * 9 / 10
    }

    /// Renews the lease until the guard is lost.
    async fn renew(self, mut confirmed: Instant, valid_until: watch::Sender<Instant>) {
        loop {
            sleep_until(confirmed + self.ttl / 3).await;
            let Ok(renewed) = timeout_at(self.valid_until(confirmed), self.renew_once()).await else {
                return;
            };
            let is_valid = valid_until.send_if_modified(|until| {
                let now = Instant::now();
                let is_valid = now < *until;
                if is_valid {
                    *until = renewed.map_or(now, |sent| self.valid_until(sent));
                }
                is_valid
            });
            match renewed {
                Some(sent) if is_valid => confirmed = sent,
                _ => return,
            }
        }
    }

    /// Sends renewals until one is confirmed. Returns when that one was sent; `None` if the lease
    /// has ended.
    async fn renew_once(&self) -> Option<Instant> {
        // A short call keeps the pauses short that the client makes between its rounds.
        let target = Target { timeout: self.ttl / 2, ..self.target.clone() };
        loop {
            let sent = Instant::now();
            match target.send(urgent(Method::PUT, lease_path(self.id), self.ttl), json::<Granted>).await {
                Ok(_) => return Some(sent),
                Err(error) if error.code() == Some(Code::LeaseNotFound) => return None,
                // Any other failure shows as a lost guard, if it lasts.
                Err(_) => sleep(pause(2, fastrand::f64())).await,
            }
        }
    }

    async fn end(&self) -> Result<(), Error> {
        self.target.send(urgent(Method::DELETE, lease_path(self.id), self.ttl), done).await
    }
}

/// Returns a request that leaves a silent node soon enough to try several within the lease's time.
fn urgent(method: Method, path: impl Into<String>, ttl: Duration) -> Request {
    Request { urgency: Some(ttl / 8), ..Request::new(method, path) }
}
