//! Transactions: reads and writes of several strong keys in one revision.

use super::key::Versioned;
use super::lease::Lease;
use super::lock::Lock;
use super::send::{Target, awaitable, check_queue, embed, extract};
use crate::call::{invalid, json};
use crate::error::{Error, Kind};
use crate::request::{Answer, Method, Request};
use crate::value::Value;
use meridian_api::batch::BATCH;
use meridian_api::kv::key64;
use meridian_api::strong::{Pushed, TransactionResult, TransactionResults};
use serde::Serialize;
use serde_json::value::RawValue;
use std::ops::Not;
use std::time::Duration;

/// Operations that are applied together when the transaction is awaited, if all their conditions
/// are true. Each key may occur once.
///
/// A condition or a lease belongs to the operation before it:
///
/// ```no_run
/// # async fn example(app: meridian_client::Strong) -> Result<(), meridian_client::Error> {
/// app.transaction().put("names/ada", "42").if_absent().delete("names/lovelace").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a transaction is sent when it is awaited"]
pub struct Transaction {
    target: Target,
    steps: Vec<Step>,
    /// The conditions on locks. They are sent after the steps.
    fences: Vec<Step>,
    error: Option<Error>,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// The revision of all keys that the transaction has written.
    pub revision: u64,
    /// The result of each `get`, in their order; `None` if the key does not exist.
    pub reads: Vec<Option<Versioned>>,
    /// The item of each `push`, in their order.
    pub items: Vec<Item>,
}

/// An item that was pushed to a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// The item's key in the bucket.
    pub key: Vec<u8>,
    /// The item's revision.
    pub revision: u64,
}

/// An operation, as it is sent.
#[derive(Debug, Default, Serialize)]
struct Step {
    bucket: String,
    key64: String,
    #[serde(skip_serializing_if = "Not::not")]
    get: bool,
    #[serde(skip_serializing_if = "Not::not")]
    delete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    put: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    push: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_match: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_none_match: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<u64>,
}

/// The body of the request.
#[derive(Serialize)]
struct TransactionJson<'a> {
    atomic: bool,
    ops: Vec<&'a Step>,
}

impl Transaction {
    pub(super) fn new(target: Target) -> Transaction {
        Transaction { target, steps: Vec::new(), fences: Vec::new(), error: None }
    }

    /// Applies the transaction only if this lock is still held.
    pub fn holding(mut self, lock: &Lock) -> Transaction {
        let Target { bucket, key, .. } = &lock.target;
        let fence = Step { get: true, if_match: Some(lock.token()), ..Step::default() };
        self.fences.push(Step { bucket: bucket.clone(), key64: key64(key), ..fence });
        self
    }

    /// Sets the strong bucket of the operations that follow.
    pub fn bucket(mut self, name: impl Into<String>) -> Transaction {
        self.target.bucket = name.into();
        self.error = self.error.or(self.target.check().err());
        self
    }

    /// Reads a key: see [`Committed::reads`].
    pub fn get(self, key: impl AsRef<[u8]>) -> Transaction {
        self.step(key.as_ref(), Ok(Step { get: true, ..Step::default() }))
    }

    /// Puts a value.
    pub fn put(self, key: impl AsRef<[u8]>, value: impl Into<Value>) -> Transaction {
        let value = value.into();
        let step = Step { content_type: Some(value.content_type.clone()), ..Step::default() };
        self.step(key.as_ref(), embed(&value).map(|json| Step { put: Some(json), ..step }))
    }

    /// Deletes a key.
    pub fn delete(self, key: impl AsRef<[u8]>) -> Transaction {
        self.step(key.as_ref(), Ok(Step { delete: true, ..Step::default() }))
    }

    /// Adds an item to a queue: see [`Committed::items`].
    pub fn push(self, queue: impl AsRef<[u8]>, value: impl Into<Value>) -> Transaction {
        let value = value.into();
        let step = Step { content_type: Some(value.content_type.clone()), ..Step::default() };
        self.step(
            queue.as_ref(),
            check_queue(queue.as_ref())
                .and_then(|()| embed(&value))
                .map(|json| Step { push: Some(json), ..step }),
        )
    }

    /// Requires that the key of the last operation has this revision.
    pub fn if_revision(self, revision: u64) -> Transaction {
        self.amend(|step| step.if_match = Some(revision))
    }

    /// Requires that the key of the last operation does not exist.
    pub fn if_absent(self) -> Transaction {
        self.amend(|step| step.if_none_match = Some("*"))
    }

    /// Binds the key of the last operation, a put, to a lease.
    pub fn lease(self, lease: &Lease) -> Transaction {
        self.amend(|step| step.lease = Some(lease.id()))
    }

    /// Sets the maximum duration of the transaction, including retries.
    pub fn timeout(self, timeout: Duration) -> Transaction {
        Transaction { target: Target { timeout, ..self.target }, ..self }
    }

    fn step(mut self, key: &[u8], step: Result<Step, Error>) -> Transaction {
        match self.target.check().and(step) {
            Ok(step) => {
                self.steps.push(Step { bucket: self.target.bucket.clone(), key64: key64(key), ..step });
            }
            Err(error) => self.error = self.error.or(Some(error)),
        }
        self
    }

    fn amend(mut self, change: impl FnOnce(&mut Step)) -> Transaction {
        if self.steps.last_mut().map(change).is_none() {
            let error =
                Error::invalid("build a transaction", "a condition or lease must follow its operation");
            self.error = self.error.or(Some(error));
        }
        self
    }

    async fn send(self) -> Result<Committed, Error> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let ops: Vec<&Step> = self.steps.iter().chain(&self.fences).collect();
        if ops.is_empty() {
            return Err(Error::invalid("build a transaction", "it has no operation"));
        }
        let body = serde_json::to_vec(&TransactionJson { atomic: true, ops }).expect("the steps are JSON");
        let request = Request::new(Method::POST, BATCH).header("content-type", "application/json").body(body);
        self.target.send(request, |answer| committed(&self.steps, answer)).await
    }
}

impl Item {
    pub(super) fn decode(json: &[u8]) -> Result<Item, Kind> {
        let pushed: Pushed = serde_json::from_slice(json).map_err(|error| invalid(&error.to_string()))?;
        let key = pushed.key_bytes().map_err(|error| invalid(&error.to_string()))?;
        Ok(Item { key, revision: pushed.revision })
    }
}

fn committed(steps: &[Step], answer: &Answer) -> Result<Committed, Kind> {
    let TransactionResults { revision, results, .. } = json(answer)?;
    if results.len() < steps.len() {
        return Err(invalid("too few results"));
    }
    let mut committed = Committed { revision, reads: Vec::new(), items: Vec::new() };
    for (step, result) in steps.iter().zip(&results) {
        if step.get {
            committed.reads.push(read(result)?);
        } else if step.push.is_some() {
            committed.items.push(Item::decode(result.value.as_deref().map_or("", RawValue::get).as_bytes())?);
        }
    }
    Ok(committed)
}

fn read(result: &TransactionResult) -> Result<Option<Versioned>, Kind> {
    if result.status == 404 {
        return Ok(None);
    }
    let value = extract(result.content_type.as_deref(), result.value.as_deref())?;
    Ok(Some(Versioned { value, revision: result.revision.ok_or_else(|| invalid("missing revision"))? }))
}

awaitable!(Transaction => Committed);
