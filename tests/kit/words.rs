//! Values as the text that [`lab`](crate::lab) compares.

use meridian_core::types::Value;
use meridian_core::types::sorted::Scored;

/// Returns a value as text.
pub fn in_words(value: &Value) -> String {
    match value {
        Value::Register { bytes, .. } => String::from_utf8_lossy(bytes).into_owned(),
        Value::Counter(sum) => sum.to_string(),
        Value::Set(members) => {
            let members: Vec<_> = members.iter().map(|it| String::from_utf8_lossy(it.as_bytes())).collect();
            format!("{{{}}}", members.join(", "))
        }
        Value::Multi(blobs) => {
            let values: Vec<_> = blobs.iter().map(|blob| String::from_utf8_lossy(&blob.value)).collect();
            values.join(" | ")
        }
        Value::Sorted(page) => {
            let scored = |it: &Scored| format!("{}: {}", String::from_utf8_lossy(&it.member), it.score.get());
            format!("[{}]", page.members.iter().map(scored).collect::<Vec<_>>().join(", "))
        }
        Value::List(page) => listed(page.items.iter().map(|item| &item.blob.value[..])),
        Value::Stream(page) => listed(page.entries.iter().map(|entry| entry.fields.as_bytes())),
        Value::Bounded(value) => value.to_string(),
        Value::Json(json) => json.as_str().into(),
        Value::Distinct(sketch) => format!("about {}", sketch.estimate()),
        Value::Flag(enabled) => (if *enabled { "on" } else { "off" }).into(),
        Value::Max(number) | Value::Min(number) => number.to_string(),
        Value::Map(fields) => {
            let fields: Vec<String> = fields
                .iter()
                .map(|(name, value)| {
                    format!("{}: {}", String::from_utf8_lossy(name.as_bytes()), in_words(value))
                })
                .collect();
            format!("{{{}}}", fields.join(", "))
        }
    }
}

fn listed<'a>(values: impl Iterator<Item = &'a [u8]>) -> String {
    format!("[{}]", values.map(String::from_utf8_lossy).collect::<Vec<_>>().join(", "))
}
