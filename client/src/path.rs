//! Paths to the fields of maps, and to the places of documents.

use serde::Serialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The path to a field in a map, or to a place in a document: the steps from the top down. A single
/// name is a field of the map itself.
///
/// ```
/// # use meridian_client::Path;
/// let _: Path = "visits".into();
/// let _: Path = ["address", "city"].into();
/// let _ = Path::from("items").index(0).member("qty");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Path(Vec<PathStep>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum PathStep {
    Name(String),
    Index(isize),
}

impl Path {
    /// Adds the name of a field or member.
    pub fn member(mut self, name: impl Into<String>) -> Path {
        self.0.push(PathStep::Name(name.into()));
        self
    }

    /// Adds the index of an item in a document. A negative one counts from the end.
    ///
    /// If there is no such item, a write fails with [`FieldNotFound`](crate::Code::FieldNotFound).
    /// A name like `"0"` finds the item too, but creates an object if the array is missing.
    pub fn index(mut self, index: isize) -> Path {
        self.0.push(PathStep::Index(index));
        self
    }

    /// Returns the path as a JSON Pointer (RFC 6901), like `/address/city`.
    pub(crate) fn pointer(&self) -> String {
        self.texts().map(|name| format!("/{}", name.replace('~', "~0").replace('/', "~1"))).collect()
    }

    /// True if a step is an integer, which in an array is the index of an item.
    pub(crate) fn may_have_index(&self) -> bool {
        self.texts().any(|step| step.parse::<i64>().is_ok())
    }

    /// Returns the value at this path of a document; `None` if there is none.
    pub(crate) fn find<'a>(&self, document: &'a [u8]) -> Option<&'a RawValue> {
        self.texts().try_fold(serde_json::from_slice(document).ok()?, |json, step| child(json, &step))
    }

    fn texts(&self) -> impl Iterator<Item = Cow<'_, str>> {
        self.0.iter().map(|step| match step {
            PathStep::Name(name) => name.into(),
            PathStep::Index(index) => index.to_string().into(),
        })
    }
}

/// Returns the member with a name, or the item with an index. A negative one counts from the end.
fn child<'a>(json: &'a RawValue, step: &str) -> Option<&'a RawValue> {
    if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json.get()) {
        return members.get(step).copied();
    }
    let items: Vec<&RawValue> = serde_json::from_str(json.get()).ok()?;
    let number: isize = step.parse().ok()?;
    let index = usize::try_from(number).ok().or(items.len().checked_add_signed(number))?;
    items.get(index).copied()
}

impl From<&str> for Path {
    fn from(name: &str) -> Path {
        Path::default().member(name)
    }
}

impl From<String> for Path {
    fn from(name: String) -> Path {
        Path::default().member(name)
    }
}

impl<const N: usize> From<[&str; N]> for Path {
    fn from(names: [&str; N]) -> Path {
        names.into_iter().fold(Path::default(), Path::member)
    }
}

impl From<Vec<String>> for Path {
    fn from(names: Vec<String>) -> Path {
        names.into_iter().fold(Path::default(), Path::member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_written_as_a_pointer() {
        assert_eq!(Path::from(["a/b", "c~d", ""]).pointer(), "/a~1b/c~0d/");
        assert_eq!(Path::from("a").pointer(), "/a");
        assert_eq!(Path::default().pointer(), "");
    }
}
