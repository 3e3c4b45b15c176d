//! JSON documents.

use super::handle::handle;
use crate::call::{Call, Change, done, json, user_json};
use crate::error::Error;
use crate::path::Path;
use crate::request::Request;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

handle! {
    /// A JSON document that merges by field. A step of a path is the name of a member, or the index
    /// of an item. Writes create the objects on their path.
    ///
    /// [`Json::get`] reads more than 10,000 fields in pages, which together are not a snapshot.
    Json: "json", serde_json::Value, json
}

impl Json {
    /// Reads the document into a type of yours; `None` if the key does not exist.
    pub fn get_as<T: DeserializeOwned + Send + 'static>(&self) -> Call<Option<T>> {
        self.0.get(&[], |answer| user_json(answer).map(Some))
    }

    /// Reads one place; `None` if it or the key does not exist.
    pub fn get_field<T: DeserializeOwned + Send + 'static>(&self, path: impl Into<Path>) -> Call<Option<T>> {
        self.0.get(&[("path", &path.into().pointer())], |answer| user_json(answer).map(Some))
    }

    /// Replaces the document, with up to 1,000 fields. To keep the concurrent changes of other
    /// fields, use [`Json::merge`].
    pub fn put(&self, value: &impl Serialize) -> Change<()> {
        self.change(json!({"op": "set"}), value, |request| request)
    }

    /// Applies a merge patch (RFC 7396): objects merge, `null` removes, and other values replace.
    pub fn merge(&self, patch: &impl Serialize) -> Change<()> {
        self.change(json!({"op": "merge"}), patch, |request| request)
    }

    /// Replaces the value at a path.
    pub fn set(&self, path: impl Into<Path>, value: &impl Serialize) -> Change<()> {
        self.change(operation("set", path), value, |request| request)
    }

    /// Removes a member or an item, if it exists.
    pub fn remove(&self, path: impl Into<Path>) -> Change<()> {
        Change::new(Call::new(&self.0.dispatcher, Ok(self.0.posting(&operation("remove", path))), done))
    }

    /// Adds an integer or a float to a number, or to 0. Concurrent increments add up, except inside
    /// an array.
    pub fn increment(&self, path: impl Into<Path>, by: impl Into<serde_json::Value>) -> Call<()> {
        let mut operation = operation("increment", path);
        operation["by"] = by.into();
        Call::new(&self.0.dispatcher, Ok(self.0.posting(&operation)), done)
    }

    /// Appends to an array, or to `[]`. Concurrent pushes all stay, except inside another array.
    /// After an unknown outcome, only the same endpoint is asked again.
    pub fn push(&self, path: impl Into<Path>, value: &impl Serialize) -> Change<()> {
        self.change(operation("push", path), value, Request::at_one_endpoint)
    }

    fn change(
        &self,
        mut operation: serde_json::Value,
        value: &impl Serialize,
        adjust: fn(Request) -> Request,
    ) -> Change<()> {
        let request = serde_json::to_value(value)
            .map_err(|error| Error::invalid("change a document", error))
            .map(|value| {
                operation["value"] = value;
                adjust(self.0.posting(&operation))
            });
        Change::new(Call::new(&self.0.dispatcher, request, done))
    }
}

fn operation(name: &str, path: impl Into<Path>) -> serde_json::Value {
    json!({"op": name, "type": "json", "path": path.into()})
}
