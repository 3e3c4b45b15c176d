//! The content types of a `multi` with several values. A read has the values, and only an
//! inspection has their content types.

use crate::CliError;
use crate::line::{ExportLine, given};
use meridian_api::kv::inspect_path;
use meridian_api::value::bytes_of;
use meridian_client::{Client, Method, Request};
use meridian_core::base::name::Bucket;
use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct InspectedKey {
    replicas: Vec<InspectedReplica>,
}

#[derive(Deserialize)]
struct InspectedReplica {
    #[serde(default)]
    head: Vec<InspectedWrite>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct InspectedWrite {
    #[serde(rename = "type")]
    kind: String,
    content_type: String,
    bytes: usize,
    #[serde(deserialize_with = "given")]
    value: Option<Box<RawValue>>,
    truncated: bool,
}

/// Returns the content type and the bytes of each value; `None` if no replica has them any more.
pub(super) async fn with_types(
    client: &Client,
    bucket: &Bucket,
    line: &ExportLine,
    values: &[&RawValue],
) -> Result<Option<Vec<(String, Vec<u8>)>>, CliError> {
    let path = inspect_path(bucket.as_str(), &line.key_bytes().map_err(CliError::Failed)?);
    let answer = client.send(Request::new(Method::GET, path)).await?;
    let key: InspectedKey =
        serde_json::from_slice(&answer.body).map_err(|_| CliError::unexpected_response())?;
    Ok(key.replicas.into_iter().find_map(|replica| {
        // Both answers have the values in the same order.
        let mut writes = replica.head.into_iter().filter(|write| write.kind == "multi");
        values.iter().map(|value| writes.find_map(|write| write.matching(value))).collect()
    }))
}

impl InspectedWrite {
    /// Returns the content type and the bytes, if `value` shows this write.
    fn matching(self, value: &RawValue) -> Option<(String, Vec<u8>)> {
        let as_text = |value| bytes_of("text/plain", value);
        // Invalid JSON is shown like text.
        let text = as_text(value).filter(|bytes| bytes.len() == self.bytes);
        let bytes = text.or_else(|| bytes_of(&self.content_type, value))?;
        let shown = self.value.as_deref()?;
        let is_same = if self.truncated {
            bytes.trim_ascii().starts_with(as_text(shown)?.trim_ascii())
        } else {
            shown.get() == value.get()
        };
        is_same.then_some((self.content_type, bytes))
    }
}
