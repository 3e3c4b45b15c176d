//! Registers.

use super::handle::handle;
use crate::call::{Call, Change, required_header, user_json};
use crate::error::{Error, Kind};
use crate::request::{Answer, Method, Request};
use crate::value::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

handle! {
    /// A register: one value. The last write wins, by hybrid logical clock.
    Register: "register", Value, value
}

impl Register {
    /// Puts a value. A string is stored as text, bytes as `application/octet-stream`; see
    /// [`Value`].
    pub fn put(&self, value: impl Into<Value>) -> Change<()> {
        self.0.put(value.into(), &[])
    }

    /// Puts a value as JSON.
    ///
    /// # Errors
    /// The value cannot be serialized. Nothing was sent.
    pub fn put_json(&self, value: &impl Serialize) -> Result<Change<()>, Error> {
        Ok(self.put(Value::json(value)?))
    }

    /// Reads the value as JSON; `None` if the key does not exist.
    pub fn get_json<T: DeserializeOwned + Send + 'static>(&self) -> Call<Option<T>> {
        let request = Request { is_parsed: true, ..self.0.request(Method::GET, self.0.path(&[])) };
        Call::new(&self.0.dispatcher, Ok(request), |answer| user_json(answer).map(Some)).if_missing(|| None)
    }
}

/// Returns the body with its content type.
pub(crate) fn value(answer: &Answer) -> Result<Value, Kind> {
    Ok(Value::new(required_header(answer, "content-type")?, answer.body.clone()))
}
