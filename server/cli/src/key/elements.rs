//! The operations of the commands on lists and streams.

use crate::CliError;
use crate::args::{flag, one};
use clap::ArgMatches;
use meridian_api::elements::{ListItem, NamedValues};
use meridian_api::value::is_embeddable;
use serde::Serialize;
use serde_json::value::RawValue;

/// The names of the commands, which are those of their operations.
pub(super) const NAMES: [&str; 4] = ["push", "pop", "trim", "append"];

/// Body of a POST.
#[derive(Serialize)]
struct ElementOperation<'a> {
    op: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<NamedValues>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
}

/// Returns the body of a command's request.
pub(super) fn body(name: &str, matches: &ArgMatches, pushed: Option<Vec<u8>>) -> Result<Vec<u8>, CliError> {
    let (after, before) = (one(matches, "after"), one(matches, "before"));
    let (value, content_type) = if let Some(bytes) = pushed {
        let usual = if str::from_utf8(&bytes).is_ok() {
            "text/plain; charset=utf-8"
        } else {
            "application/octet-stream"
        };
        let named = one(matches, "content-type").unwrap_or_else(|| usual.to_owned());
        let item = ListItem::new(String::new(), &named, &bytes);
        if !is_embeddable(&named, &bytes) {
            let cause = "invalid value: not JSON, though --content-type says so, or nested too deeply";
            return Err(CliError::Usage(cause.into()));
        }
        (Some(item.value), item.content_type)
    } else {
        (None, None)
    };
    let operation = ElementOperation {
        op: if after.is_some() || before.is_some() { "insert" } else { name },
        end: ["front", "back"].into_iter().find(|end| flag(matches, end)),
        after,
        before,
        length: one(matches, "LENGTH"),
        fields: (name == "append")
            .then(|| NamedValues(matches.get_many("FIELD").into_iter().flatten().cloned().collect())),
        value,
        content_type,
    };
    Ok(serde_json::to_vec(&operation).expect("strings, numbers and checked JSON can be written"))
}
