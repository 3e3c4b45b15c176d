//! Leases: guards that renew themselves, and know when they can no longer be relied on.
//!
//! The leader counts a lease's time from when a request arrives. The guard counts from when it sent
//! that request, and only nine tenths of the time. So it is lost before the lease can end, even if
//! the two clocks differ in speed.

use super::send::Target;
use crate::call::{done, json};
use crate::error::{Error, Kind};
use crate::list::Keys;
use crate::request::{Method, Request};
use crate::retry::pause;
use futures_util::future::{Either, select};
use meridian_api::error::{Code, Outcome};
use meridian_api::strong::{Granted, LEASE_TTL_MAX, LEASE_TTL_MIN, LEASES, lease_path};
use meridian_api::{kv, ttl};
use std::pin::pin;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// The time to live of a guard's lease, unless the caller sets another.
pub(super) const TTL_DEFAULT: Duration = Duration::from_secs(15);

const NOT_RENEWED: &str = "the lease was not renewed in time";

/// A lease. The keys that are [bound](super::Put::lease) to it are deleted when it ends.
///
/// The guard renews the lease after a third of its time, and ends it when it is dropped.
#[derive(Debug)]
#[must_use = "a lease ends when it is dropped"]
pub struct Lease {
    terms: Terms,
    validity: watch::Sender<Validity>,
    /// The tasks that renew the lease and check its key.
    tasks: Vec<AbortHandle>,
    runtime: Handle,
    has_ended: bool,
}

/// The end of a guard. It does not change once it has passed.
#[derive(Debug)]
struct Validity {
    /// The time at which the guard is lost.
    until: Instant,
    /// The reason, if it is lost then.
    reason: String,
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
        let left = lease.validity.borrow().until.saturating_duration_since(Instant::now());
        if left < ttl / 3 { Lease::grant_once(target, ttl).await } else { Ok(lease) }
    }

    async fn grant_once(target: &Target, ttl: Duration) -> Result<Lease, Error> {
        let request = urgent(Method::POST, LEASES, ttl).json(&serde_json::json!({"ttl": ttl::format(ttl)}));
        // A retry only repeats the first answer, so the time counts from the first attempt.
        let sent = Instant::now();
        let granted: Granted = target.send(request, json).await?;
        let ttl = ttl.min(Duration::from_millis(granted.ttl_ms));
        let terms = Terms { target: target.clone(), id: granted.lease, ttl };
        let validity =
            watch::Sender::new(Validity { until: terms.valid_until(sent), reason: NOT_RENEWED.into() });
        let tasks = vec![tokio::spawn(terms.clone().renew(sent, validity.clone())).abort_handle()];
        Ok(Lease { terms, validity, tasks, runtime: Handle::current(), has_ended: false })
    }

    /// Makes the guard lost when the key for which it was granted is no longer bound to the lease.
    pub(super) fn guard_key(&mut self) {
        self.tasks.push(tokio::spawn(self.terms.clone().check_key(self.validity.clone())).abort_handle());
    }

    /// Returns the id of the lease.
    pub fn id(&self) -> u64 {
        self.terms.id
    }

    /// True if the lease may have ended: see [`Lease::lost`].
    pub fn is_lost(&self) -> bool {
        self.validity.borrow().until <= Instant::now()
    }

    /// Says why the guard is lost, with the error of the last renewal; `None` if it is not lost.
    pub fn loss_reason(&self) -> Option<String> {
        self.is_lost().then(|| self.validity.borrow().reason.clone())
    }

    /// Waits until the lease may have ended: nine tenths of its time have passed since the last
    /// confirmed request was sent, or a node says that it has ended. A lost guard stays lost.
    ///
    /// The guard of a lock or a registration is also lost if its key was deleted or has left the
    /// lease. It checks that after each third of the time, if the client may read the key.
    pub async fn lost(&self) {
        let mut validity = self.validity.subscribe();
        while !self.is_lost() {
            let until = validity.borrow_and_update().until;
            // A change and the end of the time are both a reason to look again.
            drop(timeout_at(until, validity.changed()).await);
        }
    }

    /// Ends the lease, and waits until its keys are deleted.
    ///
    /// # Errors
    /// The same as every call. The lease then runs out by itself.
    pub async fn end(mut self) -> Result<(), Error> {
        let ended = self.try_end().await;
        self.has_ended = true;
        ended
    }

    /// Ends the lease. After an error it can be called again.
    pub(super) async fn try_end(&mut self) -> Result<(), Error> {
        self.tasks.iter().for_each(AbortHandle::abort);
        self.terms.end().await?;
        self.has_ended = true;
        Ok(())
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
        self.tasks.iter().for_each(AbortHandle::abort);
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
    async fn renew(self, mut confirmed: Instant, validity: watch::Sender<Validity>) {
        loop {
            sleep_until(confirmed + self.ttl / 3).await;
            let Ok(renewed) = timeout_at(self.valid_until(confirmed), self.renew_once(&validity)).await
            else {
                return;
            };
            let Some(sent) = renewed else { return lose(&validity, "the lease has ended") };
            if !revise(&validity, Some(self.valid_until(sent)), NOT_RENEWED) {
                return;
            }
            confirmed = sent;
        }
    }

    /// Sends renewals until one is confirmed. Returns when that one was sent; `None` if the lease
    /// has ended.
    async fn renew_once(&self, validity: &watch::Sender<Validity>) -> Option<Instant> {
        // A short call keeps the pauses short that the client makes between its rounds.
        let target = Target { timeout: self.ttl / 2, ..self.target.clone() };
        loop {
            let sent = Instant::now();
            match target.send(urgent(Method::PUT, lease_path(self.id), self.ttl), json::<Granted>).await {
                Ok(_) => return Some(sent),
                Err(error) if error.code() == Some(Code::LeaseNotFound) => return None,
                // Any other failure shows as a lost guard, if it lasts.
                Err(error) => revise(validity, None, &format!("{NOT_RENEWED}: {}", error.advising(""))),
            };
            sleep(pause(2, fastrand::f64())).await;
        }
    }

    /// Checks the key until the guard is lost. A check that fails is no loss.
    async fn check_key(self, validity: watch::Sender<Validity>) {
        let Target { dispatcher, bucket, key, .. } = &self.target;
        let mut due = Instant::now() + self.ttl / 3;
        while Instant::now() < validity.borrow().until {
            sleep_until(due).await;
            due = Instant::now() + self.ttl / 3;
            // A listing names the lease, and does not carry the value.
            let mut keys = Keys::new(dispatcher.clone(), kv::bucket_path(bucket)).prefix(key).page_size(1);
            let Ok(first) = timeout(self.ttl, keys.next()).await else { continue };
            match first.map(|first| first.filter(|entry| entry.key == *key)) {
                Ok(None) => return lose(&validity, "the key was deleted"),
                Ok(Some(entry)) if entry.lease != Some(self.id) => {
                    return lose(&validity, "the key was overwritten, or deleted and put again");
                }
                Err(error) if error.code() == Some(Code::Forbidden) => return,
                Ok(Some(_)) | Err(_) => {}
            }
        }
    }

    async fn end(&self) -> Result<(), Error> {
        self.target.send(urgent(Method::DELETE, lease_path(self.id), self.ttl), done).await
    }
}

/// Sets the reason, and perhaps the time, of a guard's end. Returns false if it is lost already.
fn revise(validity: &watch::Sender<Validity>, until: Option<Instant>, reason: &str) -> bool {
    validity.send_if_modified(|validity| {
        let is_valid = Instant::now() < validity.until;
        if is_valid {
            *validity = Validity { until: until.unwrap_or(validity.until), reason: reason.into() };
        }
        is_valid
    })
}

fn lose(validity: &watch::Sender<Validity>, reason: &str) {
    revise(validity, Some(Instant::now()), reason);
}

/// Returns a request that leaves a silent node soon enough to try several within the lease's time.
fn urgent(method: Method, path: impl Into<String>, ttl: Duration) -> Request {
    Request { urgency: Some(ttl / 8), ..Request::new(method, path) }
}
