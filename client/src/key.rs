//! A key with its bucket and type: the requests that all handles are made of.

use crate::call::{Call, Change, done};
use crate::dispatch::Dispatcher;
use crate::error::Kind;
use crate::request::{Answer, Method, Request};
use crate::value::Value;
use meridian_api::{kv, ttl};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::time::Duration;

/// A key in a bucket.
#[derive(Clone, Debug)]
pub(crate) struct KeyRef {
    pub(crate) dispatcher: Dispatcher,
    pub(crate) bucket: String,
    pub(crate) key: Vec<u8>,
    /// The type that each request names. Without one the node uses the type that the key has.
    pub(crate) kind: Option<&'static str>,
    /// The time to live that each write names, with its parameter: `ttl` or `initial_ttl`.
    pub(crate) ttl: Option<(&'static str, Duration)>,
}

impl KeyRef {
    /// Returns the same key without a type.
    pub(crate) fn untyped(&self) -> KeyRef {
        KeyRef { kind: None, ..self.clone() }
    }

    /// Returns the path of the key with its type and these parameters as a query.
    pub(crate) fn path(&self, parameters: &[(&str, &str)]) -> String {
        let kind = self.kind.map(|kind| ("type", kind));
        let path = kv::key_path(&self.bucket, &self.key);
        kind.iter().chain(parameters).fold(path, |path, (name, value)| kv::with_parameter(&path, name, value))
    }

    /// Returns the path for a write, with the time to live.
    fn write_path(&self, parameters: &[(&str, &str)]) -> String {
        let path = self.path(parameters);
        self.ttl.iter().fold(path, |path, (name, ttl)| kv::with_parameter(&path, name, &ttl::format(*ttl)))
    }

    /// Creates a request for a path of this key.
    pub(crate) fn request(&self, method: Method, path: String) -> Request {
        Request { only_key: Some((self.bucket.clone(), self.key.clone())), ..Request::new(method, path) }
    }

    /// Reads the key; `None` if it does not exist.
    pub(crate) fn get<T>(
        &self,
        parameters: &[(&str, &str)],
        decode: fn(&Answer) -> Result<Option<T>, Kind>,
    ) -> Call<Option<T>> {
        let request = self.request(Method::GET, self.path(parameters));
        Call::new(&self.dispatcher, Ok(request), decode).if_missing(|| None)
    }

    /// Puts a value.
    pub(crate) fn put(&self, value: Value, parameters: &[(&str, &str)]) -> Change<()> {
        let request = self.request(Method::PUT, self.write_path(parameters));
        let request = request.header("content-type", value.content_type).body(value.bytes);
        Change::new(Call::new(&self.dispatcher, Ok(request), done))
    }

    /// Sends one operation or several as JSON.
    pub(crate) fn post<T: DeserializeOwned>(&self, body: &serde_json::Value, is_repeatable: bool) -> Call<T> {
        Call::json(&self.dispatcher, self.posting(body).repeatable(is_repeatable))
    }

    /// Returns the request for one operation or several.
    pub(crate) fn posting(&self, body: &impl Serialize) -> Request {
        let body = serde_json::to_vec(body).expect("an operation is JSON");
        self.request(Method::POST, self.write_path(&[])).header("content-type", "application/json").body(body)
    }

    /// Makes the key expire after `ttl`, or never. Returns false if the key does not exist.
    pub(crate) fn set_ttl(&self, ttl: Option<Duration>) -> Call<bool> {
        let operation = match ttl {
            Some(ttl) => json!({"op": "expire", "ttl": ttl::format(ttl)}),
            None => json!({"op": "persist"}),
        };
        let request = self.request(Method::POST, self.path(&[])).json(&operation).repeatable(true);
        let request = request.header("prefer", "return=minimal");
        Call::new(&self.dispatcher, Ok(request), |_| Ok(true)).if_missing(|| false)
    }

    /// Deletes the key.
    pub(crate) fn delete(&self) -> Change<()> {
        Change::new(Call::new(&self.dispatcher, Ok(self.request(Method::DELETE, self.path(&[]))), done))
    }
}
