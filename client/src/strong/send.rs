//! The requests that all strong handles are made of.

use crate::call::{answer_error, invalid, required_header};
use crate::dispatch::Dispatcher;
use crate::error::{Error, Kind};
use crate::request::{Answer, Method, Request};
use crate::value::Value;
use meridian_api::error::Code;
use meridian_api::strong::{BUCKET_PREFIX, WAIT_MAX, is_strong, revision_of};
use meridian_api::value::{Embedded, bytes_of};
use meridian_api::{kv, ttl};
use serde_json::value::{RawValue, to_raw_value};
use std::time::Duration;
use tokio::time::Instant;

/// A key in a strong bucket, with the time for each call.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) dispatcher: Dispatcher,
    pub(super) bucket: String,
    pub(super) key: Vec<u8>,
    pub(super) timeout: Duration,
}

impl Target {
    /// Returns another key of the same bucket.
    pub(super) fn with_key(&self, key: impl Into<Vec<u8>>) -> Target {
        Target { key: key.into(), ..self.clone() }
    }

    /// Returns a request for the key.
    pub(super) fn request(&self, method: Method) -> Request {
        Request::new(method, kv::key_path(&self.bucket, &self.key))
    }

    /// Refuses a bucket whose keys merge: a write there would succeed without any guarantee.
    pub(super) fn check(&self) -> Result<(), Error> {
        if is_strong(&self.bucket) {
            return Ok(());
        }
        let reason = format!("the name of a strong bucket begins with `{BUCKET_PREFIX}`");
        Err(Error::invalid(format!("use the bucket {:?}", self.bucket), reason))
    }

    /// Sends a request and decodes its answer. A write gets an idempotency key.
    pub(super) async fn send<T>(
        &self,
        request: Request,
        decode: impl FnOnce(&Answer) -> Result<T, Kind>,
    ) -> Result<T, Error> {
        self.check()?;
        let request = if request.is_read() { request } else { request.keyed() };
        let answer = self.dispatcher.send(&request, self.timeout).await?;
        decode(&answer).map_err(|kind| answer_error(&request, kind))
    }

    /// Sends a write that waits until it can succeed. `decode` returns `None` if it could not.
    ///
    /// A node holds a request for a minute at most. The next one is a new write with a new
    /// idempotency key, so it is sent only after an answer.
    pub(super) async fn send_waiting<T>(
        &self,
        request: Request,
        wait: Duration,
        decode: fn(&Answer) -> Result<Option<T>, Kind>,
    ) -> Result<Option<T>, Error> {
        let began = Instant::now();
        let mut left = wait;
        loop {
            let mut round = request.clone();
            if !left.is_zero() {
                round = round.parameter("wait", &ttl::format(left.min(WAIT_MAX)));
            }
            let result = self.send(round, decode).await;
            let is_pending = match &result {
                Ok(result) => result.is_none(),
                Err(error) => error.code() == Some(Code::ConditionFailed),
            };
            if !is_pending || left <= WAIT_MAX {
                return result;
            }
            left = wait.saturating_sub(began.elapsed());
        }
    }
}

/// Refuses the name of a queue that looks like the prefix of another queue's items.
pub(super) fn check_queue(name: &[u8]) -> Result<(), Error> {
    if name.ends_with(b"/") {
        let request = format!("use the queue {:?}", String::from_utf8_lossy(name));
        return Err(Error::invalid(request, "the name of a queue must not end with `/`: leave it out"));
    }
    Ok(())
}

/// Returns the revision in the `ETag` of an answer.
pub(super) fn revision(answer: &Answer) -> Result<u64, Kind> {
    let etag = required_header(answer, "etag")?;
    revision_of(etag).ok_or_else(|| invalid(&format!("the ETag {etag} is not a revision")))
}

/// Returns a value in the form that it has inside JSON.
pub(super) fn embed(value: &Value) -> Result<Box<RawValue>, Error> {
    let json = to_raw_value(&Embedded::of(Some(&value.content_type), &value.bytes));
    let json = json.expect("a value can be written as JSON");
    if bytes_of(&value.content_type, &json)
        .is_some_and(|bytes| bytes.trim_ascii() == value.bytes.trim_ascii())
    {
        return Ok(json);
    }
    Err(Error::invalid("send a value", "the value is not valid JSON, as its content type says"))
}

/// Returns the value that an answer shows inside JSON.
pub(super) fn extract(content_type: Option<&str>, json: Option<&RawValue>) -> Result<Value, Kind> {
    let value = content_type.zip(json).and_then(|(kind, json)| Some(Value::new(kind, bytes_of(kind, json)?)));
    value.ok_or_else(|| invalid("missing or invalid value"))
}

/// Makes a builder awaitable. It needs a method `send`.
macro_rules! awaitable {
    ($builder:ty => $result:ty) => {
        impl IntoFuture for $builder {
            type Output = Result<$result, Error>;
            type IntoFuture = std::pin::Pin<Box<dyn Future<Output = Self::Output> + Send>>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.send())
            }
        }
    };
}
pub(super) use awaitable;
