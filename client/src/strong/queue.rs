//! Queues: items that one worker at a time takes under a lease, and deletes when it is done.

use super::key::StrongKey;
use super::lease::{Lease, TTL_DEFAULT};
use super::send::{Target, check_queue, embed, extract};
use super::transaction::Item;
use crate::call::{invalid, json};
use crate::error::{Error, Kind};
use crate::request::{Answer, Method};
use crate::value::Value;
use meridian_api::strong::Taken;
use serde_json::value::RawValue;
use std::time::Duration;

/// A queue of work. Each item is finished once, but a worker that dies may have begun it before.
#[derive(Clone, Debug)]
pub struct Queue {
    target: Target,
    ttl: Duration,
}

/// An item that was taken. It goes back to the queue when it is dropped.
#[derive(Debug)]
#[must_use = "an item goes back to the queue when it is dropped"]
#[non_exhaustive]
pub struct Job {
    /// The item's key in the bucket. It is the same in every attempt.
    pub key: Vec<u8>,
    /// The value.
    pub value: Value,
    /// The revision of the take. Each later taker of the item has a higher one.
    pub revision: u64,
    /// The number of times that the item was taken, including this one.
    pub attempts: u64,
    target: Target,
    lease: Lease,
}

impl Queue {
    pub(super) fn new(target: Target) -> Queue {
        Queue { target, ttl: TTL_DEFAULT }
    }

    /// Sets how long an item stays taken by a worker that has died: from 1 s to 1 h, by default
    /// 15 s.
    pub fn ttl(self, ttl: Duration) -> Queue {
        Queue { ttl, ..self }
    }

    /// Adds an item.
    ///
    /// # Errors
    /// The same as every call.
    pub async fn push(&self, value: impl Into<Value>) -> Result<Item, Error> {
        check_queue(&self.target.key)?;
        let value = value.into();
        let content_type = serde_json::Value::from(value.content_type.as_str());
        let body = format!(r#"{{"op":"push","value":{},"content_type":{content_type}}}"#, embed(&value)?);
        let request = self.target.request(Method::POST).header("content-type", "application/json").body(body);
        self.target.send(request, |answer| Item::decode(&answer.body)).await
    }

    /// Takes the oldest item that is not taken, and waits for one if there is none. If you drop the
    /// future, no item stays taken.
    ///
    /// # Errors
    /// The same as every call. [`Kind::LeaseLost`] if no majority was reached while it waited.
    pub async fn take(&self) -> Result<Job, Error> {
        Ok(self.take_within(Duration::MAX).await?.expect("a wait without a limit ends with an item"))
    }

    /// Like [`Queue::take`], but returns `None` if there is no item after this time.
    ///
    /// # Errors
    /// The same as [`Queue::take`].
    pub async fn take_within(&self, wait: Duration) -> Result<Option<Job>, Error> {
        check_queue(&self.target.key)?;
        let lease = Lease::grant(&self.target, self.ttl).await?;
        let request = self.target.request(Method::POST).parameter("lease", &lease.id().to_string());
        let request = request.json(&serde_json::json!({"op": "take"}));
        let taken = lease.during(request.name(), self.target.send_waiting(request, wait, taken)).await?;
        Ok(taken.map(|(Item { key, revision }, value, attempts)| Job {
            target: self.target.with_key(&key[..]),
            key,
            value,
            revision,
            attempts,
            lease,
        }))
    }
}

impl Job {
    /// Finishes the item: deletes it.
    ///
    /// # Errors
    /// [`Code::ConditionFailed`](crate::Code::ConditionFailed) if the item is no longer taken by
    /// this worker. Otherwise the same as every call.
    pub async fn done(self) -> Result<(), Error> {
        StrongKey(self.target.clone()).delete().if_revision(self.revision).await
    }

    /// Gives the item back. It keeps its place, so the next take may return it again.
    ///
    /// # Errors
    /// The same as every call. The item then goes back when its lease has run out.
    pub async fn release(self) -> Result<(), Error> {
        self.lease.end().await
    }

    /// True if another worker may have the item by now.
    pub fn is_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Waits until another worker may get the item: see [`Lease::lost`].
    pub async fn lost(&self) {
        self.lease.lost().await;
    }

    /// Returns the lease that has taken the item.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }
}

/// Returns the item of a take, with its value and its attempts.
fn taken(answer: &Answer) -> Result<Option<(Item, Value, u64)>, Kind> {
    if answer.status == 204 {
        return Ok(None);
    }
    let taken: Taken<Box<RawValue>> = json(answer)?;
    let key = taken.key_bytes().map_err(|error| invalid(&error.to_string()))?;
    let value = extract(Some(&taken.content_type), Some(&taken.value))?;
    Ok(Some((Item { key, revision: taken.revision }, value, taken.attempts)))
}
