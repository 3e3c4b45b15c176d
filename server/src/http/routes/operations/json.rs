//! One operation as JSON, and the value in it.

use crate::http::answer::ApiError;
use meridian_api::elements::NamedValues;
use meridian_api::error::Code;
use meridian_api::value::{bytes_of, depth};
use meridian_core::base::name::ContentType;
use meridian_core::types::document::JsonStep;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// Maximum depth of a JSON value that `set` takes. A deeper one is refused.
pub(super) const DEPTH_MAX: usize = 127;

/// One operation. `op` decides which of the other fields it takes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JsonOperation<'a> {
    pub(super) op: String,
    #[serde(borrow, default, deserialize_with = "given")]
    pub(super) by: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "given_members")]
    pub(super) members: Option<Vec<String>>,
    #[serde(borrow, default, deserialize_with = "given")]
    pub(super) value: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "given_path")]
    pub(super) path: Option<Vec<JsonStep>>,
    #[serde(default, deserialize_with = "given_type", rename = "type")]
    pub(super) leaf_type: Option<String>,
    #[serde(borrow, default, deserialize_with = "given")]
    pub(super) ttl: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "given")]
    pub(super) content_type: Option<String>,
    #[serde(default, deserialize_with = "given")]
    pub(super) member: Option<String>,
    #[serde(default, deserialize_with = "given")]
    pub(super) keep: Option<String>,
    #[serde(default, deserialize_with = "given")]
    pub(super) id: Option<String>,
    #[serde(default, deserialize_with = "given")]
    pub(super) end: Option<String>,
    #[serde(default, deserialize_with = "given")]
    pub(super) after: Option<String>,
    #[serde(default, deserialize_with = "given")]
    pub(super) before: Option<String>,
    #[serde(default, deserialize_with = "given")]
    pub(super) length: Option<u64>,
    #[serde(default, deserialize_with = "given")]
    pub(super) fields: Option<NamedValues>,
    #[serde(borrow, default, deserialize_with = "given")]
    pub(super) from: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "given")]
    pub(super) to: Option<&'a RawValue>,
}

/// Deserializes a field that may be missing, but not `null`.
fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

fn given_members<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    given(from).map_err(|error| D::Error::custom(format!(r#"`members` must be like ["a","1"]: {error}"#)))
}

fn given_path<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<JsonStep>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a step must be a string, or an integer for an item of an array")]
    enum GivenStep {
        Name(String),
        Index(i64),
    }
    let steps = Vec::<GivenStep>::deserialize(from)
        .map_err(|error| D::Error::custom(format!(r#"`path` must be like ["home","city"]: {error}"#)))?;
    let step = |step| match step {
        GivenStep::Name(name) => JsonStep::from(name),
        GivenStep::Index(index) => JsonStep { text: index.to_string(), is_index: true },
    };
    Ok(Some(steps.into_iter().map(step).collect()))
}

fn given_type<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    given(from).map_err(|error| D::Error::custom(format!(r#"`type` must be like "multi": {error}"#)))
}

/// Returns the value of a `put` or `set`. It is stored as JSON, unless `content_type` is another
/// type. Then it is a string or `{"base64":"…"}`, as [values in answers](meridian_api::value) are.
pub(in crate::http::routes) fn value_of(
    value: &RawValue,
    content_type: Option<&str>,
) -> Result<(ContentType, Vec<u8>), ApiError> {
    let content_type = ContentType::new(content_type.unwrap_or("application/json"))?;
    if depth(value.get()) > DEPTH_MAX {
        return Err(invalid(&format!("the value is nested too deeply: the limit is {DEPTH_MAX}")));
    }
    let value = bytes_of(content_type.as_str(), value).ok_or_else(|| {
        invalid("the value must be a string or {\"base64\":\"…\"} if `content_type` is not a type of JSON")
    })?;
    Ok((content_type, value))
}

pub(super) fn invalid(detail: &str) -> ApiError {
    ApiError::new(Code::BodyInvalid, detail)
}
