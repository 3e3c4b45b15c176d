//! A bucket: handles for its keys, the list of its keys, and its policy.

use crate::call::{Call, Change, Seen, done, required_header, user_json};
use crate::contents::Deletion;
use crate::dispatch::Dispatcher;
use crate::error::{Error, Kind};
use crate::key::KeyRef;
use crate::list::Keys;
use crate::policy::{Policy, declared};
use crate::request::{Answer, Method, Request};
use crate::types::{
    Bounded, Counter, Crdt, Distinct, Flag, Json, List, Map, Max, Min, Multi, Register, Set, Sorted, Stream,
    register_value,
};
use crate::value::Value;
use crate::watch::Watch;
use crdts::CvRDT;
use meridian_api::{header, kv};
use serde::de::DeserializeOwned;

/// A named set of keys.
#[derive(Clone, Debug)]
pub struct Bucket {
    dispatcher: Dispatcher,
    name: String,
}

/// A key of any type.
#[derive(Clone, Debug)]
pub struct Key(KeyRef);

impl Bucket {
    pub(crate) fn new(dispatcher: Dispatcher, name: String) -> Bucket {
        Bucket { dispatcher, name }
    }

    /// Returns a register: one value, and the last write wins.
    pub fn register(&self, key: impl Into<Vec<u8>>) -> Register {
        Register::new(self.key_ref(key))
    }

    /// Returns a multi-value register: it keeps all concurrent values until they are merged.
    pub fn multi(&self, key: impl Into<Vec<u8>>) -> Multi {
        Multi::new(self.key_ref(key))
    }

    /// Returns a counter.
    pub fn counter(&self, key: impl Into<Vec<u8>>) -> Counter {
        Counter::new(self.key_ref(key))
    }

    /// Returns a set of strings.
    pub fn set(&self, key: impl Into<Vec<u8>>) -> Set {
        Set::new(self.key_ref(key))
    }

    /// Returns a set whose members have scores.
    pub fn sorted(&self, key: impl Into<Vec<u8>>) -> Sorted {
        Sorted::new(self.key_ref(key))
    }

    /// Returns a list of values.
    pub fn list(&self, key: impl Into<Vec<u8>>) -> List {
        List::new(self.key_ref(key))
    }

    /// Returns a stream of entries.
    pub fn stream(&self, key: impl Into<Vec<u8>>) -> Stream {
        Stream::new(self.key_ref(key))
    }

    /// Returns an estimate of the number of distinct members.
    pub fn distinct(&self, key: impl Into<Vec<u8>>) -> Distinct {
        Distinct::new(self.key_ref(key))
    }

    /// Returns a counter that refuses to go below zero.
    pub fn bounded(&self, key: impl Into<Vec<u8>>) -> Bounded {
        Bounded::new(self.key_ref(key))
    }

    /// Returns a JSON document that merges by field.
    pub fn json(&self, key: impl Into<Vec<u8>>) -> Json {
        Json::new(self.key_ref(key))
    }

    /// Returns a flag.
    pub fn flag(&self, key: impl Into<Vec<u8>>) -> Flag {
        Flag::new(self.key_ref(key))
    }

    /// Returns a maximum: it keeps the highest number observed.
    pub fn max(&self, key: impl Into<Vec<u8>>) -> Max {
        Max::new(self.key_ref(key))
    }

    /// Returns a minimum: it keeps the lowest number observed.
    pub fn min(&self, key: impl Into<Vec<u8>>) -> Min {
        Min::new(self.key_ref(key))
    }

    /// Returns a map. Its fields can have any of these types.
    pub fn map(&self, key: impl Into<Vec<u8>>) -> Map {
        Map::new(self.key_ref(key))
    }

    /// Returns a key that holds a type of your own, or of [`crdts`]. The client merges its states.
    pub fn crdt<T: CvRDT + DeserializeOwned + Send + 'static>(&self, key: impl Into<Vec<u8>>) -> Crdt<T> {
        Crdt::new(self.key_ref(key))
    }

    /// Returns a key of any type, to read, delete or inspect it.
    pub fn key(&self, key: impl Into<Vec<u8>>) -> Key {
        Key(self.key_ref(key))
    }

    /// Lists the keys in byte order.
    pub fn keys(&self) -> Keys {
        Keys::new(self.dispatcher.clone(), kv::bucket_path(&self.name))
    }

    /// Deletes all keys that begin with a prefix, in steps. An empty prefix is an error.
    pub fn delete_prefix(&self, prefix: impl Into<Vec<u8>>) -> Deletion {
        Deletion::new(&self.dispatcher, &self.name, Some(prefix.into()))
    }

    /// Deletes all keys of the bucket, in steps.
    pub fn delete_all(&self) -> Deletion {
        Deletion::new(&self.dispatcher, &self.name, None)
    }

    /// Watches the keys: returns a stream of their changes.
    pub fn watch(&self) -> Watch {
        Watch::new(self.dispatcher.clone(), kv::watch_path(&self.name))
    }

    /// Reads the policy; `None` if none was declared.
    pub fn policy(&self) -> Call<Option<Policy>> {
        Call::new(&self.dispatcher, Ok(self.policy_request(Method::GET)), declared)
    }

    /// Declares a policy and replaces the old one. The types apply to keys that are created
    /// afterwards, and the time to live also to each later PUT.
    pub fn declare(&self, policy: &Policy) -> Call<()> {
        let body = serde_json::to_vec(policy).map_err(|error| Error::invalid("declare a policy", error));
        Call::new(&self.dispatcher, body.map(|body| self.policy_request(Method::PUT).body(body)), done)
    }

    /// Deletes the policy. The keys stay.
    pub fn forget_policy(&self) -> Call<()> {
        Call::new(&self.dispatcher, Ok(self.policy_request(Method::DELETE)), done)
    }

    fn policy_request(&self, method: Method) -> Request {
        Request::new(method, kv::policy_path(&self.name))
    }

    fn key_ref(&self, key: impl Into<Vec<u8>>) -> KeyRef {
        KeyRef {
            dispatcher: self.dispatcher.clone(),
            bucket: self.name.clone(),
            key: key.into(),
            kind: None,
            ttl: None,
        }
    }
}

impl Key {
    /// Reads the type and the value, as bytes with a content type: a counter of 1205 reads as
    /// `1205` with `application/json`.
    pub fn read(&self) -> Call<Option<Seen<(String, Value)>>> {
        self.0.get(&[], type_and_value)
    }

    /// Deletes the key.
    pub fn delete(&self) -> Change<()> {
        self.0.delete()
    }

    /// Reads the key on every member, for debugging: cells, dots and version vectors as JSON. See
    /// `docs/reference/http.md`.
    pub fn inspect(&self) -> Call<serde_json::Value> {
        let path = kv::inspect_path(&self.0.bucket, &self.0.key);
        Call::new(&self.0.dispatcher, Ok(Request::new(Method::GET, path)), user_json)
    }
}

fn type_and_value(answer: &Answer) -> Result<Option<Seen<(String, Value)>>, Kind> {
    let kind = required_header(answer, header::TYPE)?.to_owned();
    Ok(Some(Seen::new((kind, register_value(answer)?), answer)?))
}
