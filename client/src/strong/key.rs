//! A strong key: reads, and writes with conditions.

use super::lease::Lease;
use super::send::{Target, awaitable, revision};
use crate::call::done;
use crate::error::Error;
use crate::request::{Answer, Method, Request};
use crate::types::register_value;
use crate::value::Value;
use meridian_api::strong::etag;
use std::ops::Deref;
use std::time::Duration;

/// A linearizable register.
#[derive(Clone, Debug)]
pub struct StrongKey(pub(super) Target);

/// The value of a strong key, with its revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Versioned {
    /// The value.
    pub value: Value,
    /// The revision of the key's last change, for [`Put::if_revision`].
    pub revision: u64,
}

/// A read, which is sent when it is awaited. Returns `None` if the key does not exist.
#[derive(Debug)]
#[must_use = "a call is sent when it is awaited"]
pub struct Get {
    target: Target,
    request: Request,
}

/// A write of a value, which is sent when it is awaited. Returns the key's new revision.
#[derive(Debug)]
#[must_use = "a call is sent when it is awaited"]
pub struct Put {
    target: Target,
    value: Value,
    /// The header with the condition.
    condition: Option<(&'static str, String)>,
    lease: Option<u64>,
    wait: Duration,
}

/// A deletion, which is sent when it is awaited.
#[derive(Debug)]
#[must_use = "a call is sent when it is awaited"]
pub struct Delete {
    target: Target,
    revision: Option<u64>,
}

impl StrongKey {
    /// Reads the value. It includes every write that was answered before.
    pub fn get(&self) -> Get {
        Get { target: self.0.clone(), request: self.0.request(Method::GET) }
    }

    /// Puts a value.
    pub fn put(&self, value: impl Into<Value>) -> Put {
        Put {
            target: self.0.clone(),
            value: value.into(),
            condition: None,
            lease: None,
            wait: Duration::ZERO,
        }
    }

    /// Deletes the key. Without a condition this succeeds also if the key does not exist.
    pub fn delete(&self) -> Delete {
        Delete { target: self.0.clone(), revision: None }
    }
}

impl Get {
    /// Reads the node's own copy, which needs no majority and may be old.
    pub fn stale(self) -> Get {
        Get { request: self.target.request(Method::GET).parameter("stale", "true"), ..self }
    }

    /// Sets the maximum duration of this call, including retries.
    pub fn timeout(self, timeout: Duration) -> Get {
        Get { target: Target { timeout, ..self.target }, ..self }
    }

    async fn send(self) -> Result<Option<Versioned>, Error> {
        let decode =
            |answer: &Answer| Ok(Versioned { value: register_value(answer)?, revision: revision(answer)? });
        match self.target.send(self.request, decode).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => result.map(Some),
        }
    }
}

impl Put {
    /// Writes only if the key's last change has this revision. Replaces an earlier condition.
    pub fn if_revision(self, revision: u64) -> Put {
        Put { condition: Some(("if-match", etag(revision))), ..self }
    }

    /// Writes only if the key does not exist. Replaces an earlier condition.
    pub fn if_absent(self) -> Put {
        Put { condition: Some(("if-none-match", "*".into())), ..self }
    }

    /// Binds the key to a lease: it is deleted when the lease ends. A put without one unbinds it.
    pub fn lease(self, lease: &Lease) -> Put {
        Put { lease: Some(lease.id()), ..self }
    }

    /// Waits up to this long for the condition to become true. The timeout comes on top.
    ///
    /// If you drop the future, the write may still be applied. A [lock](super::Strong::lock) is
    /// safe against that.
    pub fn wait(self, wait: Duration) -> Put {
        Put { wait, ..self }
    }

    /// Sets the maximum duration of this call, including retries.
    pub fn timeout(self, timeout: Duration) -> Put {
        Put { target: Target { timeout, ..self.target }, ..self }
    }

    async fn send(self) -> Result<u64, Error> {
        let Put { target, value, condition, lease, wait } = self;
        let mut request =
            target.request(Method::PUT).header("content-type", value.content_type).body(value.bytes);
        request.headers.extend(condition);
        if let Some(lease) = lease {
            request = request.parameter("lease", &lease.to_string());
        }
        let written = target.send_waiting(request, wait, |answer| revision(answer).map(Some)).await?;
        Ok(written.expect("every answer is decoded as a revision"))
    }
}

impl Delete {
    /// Deletes only if the key's last change has this revision.
    pub fn if_revision(self, revision: u64) -> Delete {
        Delete { revision: Some(revision), ..self }
    }

    /// Sets the maximum duration of this call, including retries.
    pub fn timeout(self, timeout: Duration) -> Delete {
        Delete { target: Target { timeout, ..self.target }, ..self }
    }

    async fn send(self) -> Result<(), Error> {
        let mut request = self.target.request(Method::DELETE);
        request.headers.extend(self.revision.map(|revision| ("if-match", etag(revision))));
        self.target.send(request, done).await
    }
}

impl Deref for Versioned {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.value
    }
}

awaitable!(Get => Option<Versioned>);
awaitable!(Put => u64);
awaitable!(Delete => ());
