//! JSON values as compact text. Numbers and strings stay exactly as they were written.

use crate::value::decimal::Decimal;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::ops::Range;
use serde_json::value::RawValue;

/// Maximum number of nested objects and arrays in a document. A deeper one is 400 `body_invalid`.
pub const NESTING_MAX: usize = 100;

/// A valid JSON text without spaces between its tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Json(String);

/// The kind of a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonKind {
    /// An object.
    Object,
    /// An array.
    Array,
    /// A string.
    String,
    /// A number.
    Number,
    /// `true` or `false`.
    Boolean,
    /// `null`.
    Null,
}

/// The reason why a text is no [`Json`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JSON: {0}")]
pub struct JsonError(String);

impl Json {
    /// Parses UTF-8, which may begin with a byte order mark.
    ///
    /// # Errors
    /// The text is not JSON, has half a surrogate pair, or exceeds [`NESTING_MAX`].
    pub fn parse(text: &[u8]) -> Result<Json, JsonError> {
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let raw: &RawValue = serde_json::from_slice(text).map_err(|error| JsonError(error.to_string()))?;
        let has_spaces = raw.get().bytes().any(|byte| byte.is_ascii_whitespace());
        let compact = || tokens(raw.get()).filter(|token| !token.trim_ascii().is_empty()).collect();
        let json = Json(if has_spaces { compact() } else { raw.get().into() });
        if json.0.contains("\\u")
            && tokens(&json.0).any(|it| it.contains("\\u") && serde_json::from_str::<String>(it).is_err())
        {
            Err(JsonError("a string has half a surrogate pair".into()))
        } else if json.nesting() > NESTING_MAX {
            Err(JsonError(alloc::format!("it is nested more than {NESTING_MAX} levels deep")))
        } else {
            Ok(json)
        }
    }

    /// Takes the text of a row, which was checked when it was written.
    pub(crate) fn stored(text: &[u8]) -> Json {
        Json(String::from_utf8_lossy(text).into())
    }

    /// Takes the text of a value inside another one.
    pub(crate) fn part(text: &str) -> Json {
        Json(text.into())
    }

    /// Creates an object.
    pub fn object(members: impl IntoIterator<Item = (String, Json)>) -> Json {
        let member =
            |(name, value): (String, Json)| [serde_json::Value::String(name).to_string(), value.0].join(":");
        Json(["{", &members.into_iter().map(member).collect::<Vec<_>>().join(","), "}"].concat())
    }

    /// Creates an array.
    pub fn array(items: impl IntoIterator<Item = Json>) -> Json {
        let mut text = String::from("[");
        for item in items {
            text.push_str(if text.len() > 1 { "," } else { "" });
            text.push_str(&item.0);
        }
        text.push(']');
        Json(text)
    }

    /// Joins arrays into one.
    pub(crate) fn joined(arrays: impl IntoIterator<Item = Json>) -> Json {
        let inner = |array: Json| Some(Json(array.0.strip_prefix('[')?.strip_suffix(']')?.into()));
        Json::array(arrays.into_iter().filter_map(inner).filter(|items| !items.0.is_empty()))
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the kind of the value.
    pub fn kind(&self) -> JsonKind {
        match self.0.as_bytes() {
            [b'{', ..] => JsonKind::Object,
            [b'[', ..] => JsonKind::Array,
            [b'"', ..] => JsonKind::String,
            [b't' | b'f', ..] => JsonKind::Boolean,
            [b'n', ..] => JsonKind::Null,
            _ => JsonKind::Number,
        }
    }

    /// Returns the members of an object. Of two with one name, the later counts.
    pub fn members(&self) -> Option<BTreeMap<String, Json>> {
        // Each object of a document has this register.
        if self.0 == "{}" {
            return Some(BTreeMap::new());
        }
        let members: BTreeMap<String, &RawValue> =
            serde_json::from_str(self.text_of(JsonKind::Object)?).ok()?;
        Some(members.into_iter().map(|(name, value)| (name, Json(value.get().into()))).collect())
    }

    /// Returns the number of items of an array.
    pub fn item_count(&self) -> Option<usize> {
        Some(self.item_ranges()?.count())
    }

    /// Returns the member with a name, or the item with an index. A negative one counts from the
    /// end.
    pub fn child(&self, step: &str) -> Option<Json> {
        self.item_range(step).map(|range| Json(self.0[range].into())).or_else(|| self.members()?.remove(step))
    }

    /// Iterates over the texts of an array's items.
    pub fn items(&self) -> impl Iterator<Item = &str> {
        self.item_ranges().into_iter().flatten().map(|range| &self.0[range])
    }

    fn item_range(&self, step: &str) -> Option<Range<usize>> {
        let number: isize = step.parse().ok()?;
        let index = usize::try_from(number).ok().or_else(|| self.item_count()?.checked_add_signed(number))?;
        self.item_ranges()?.nth(index)
    }

    /// Iterates over the bytes of an array's items, without allocations.
    pub(crate) fn item_ranges(&self) -> Option<impl Iterator<Item = Range<usize>>> {
        let (mut level, mut start, mut end) = (0, 1, 0);
        let ranges = tokens(self.text_of(JsonKind::Array)?).filter_map(move |token| {
            let ends_item = level == 1 && matches!(token, "," | "]");
            level += i32::from(matches!(token, "{" | "[")) - i32::from(matches!(token, "}" | "]"));
            end += token.len();
            ends_item.then(|| core::mem::replace(&mut start, end)..end - 1)
        });
        Some(ranges.filter(|range| !range.is_empty()))
    }

    /// Returns the sum of a number and an amount; `None` if it is no [`Decimal`]. A number with a
    /// point keeps one, because many languages tell integers from floats by it.
    pub fn plus(&self, amount: Decimal) -> Option<Json> {
        let sum = Decimal::parse(self.0.as_bytes())?.plus(amount);
        let needs_point = self.0.contains(['.', 'e', 'E']) && sum.whole().is_some();
        Some(if needs_point { Json(alloc::format!("{sum}.0")) } else { sum.into() })
    }

    /// Applies this value as a merge patch (RFC 7396).
    pub fn merged_into(self, target: Option<Json>) -> Json {
        let Some(patch) = self.members() else { return self };
        let mut members = target.and_then(|target| target.members()).unwrap_or_default();
        for (name, value) in patch {
            let old = members.remove(&name);
            members.extend((value.kind() != JsonKind::Null).then(|| (name, value.merged_into(old))));
        }
        Json::object(members)
    }

    /// Returns the number of members of all objects that lie in no array.
    pub fn field_count(&self) -> usize {
        let (mut arrays, mut fields) = (0, 0);
        for token in tokens(self.text_of(JsonKind::Object).unwrap_or_default()) {
            arrays += i32::from(token == "[") - i32::from(token == "]");
            fields += usize::from(token == ":" && arrays == 0);
        }
        fields
    }

    /// Returns the memory that the paths of these members take together, below `path`. Each repeats
    /// the names above it, so this can be far more than the text.
    pub fn path_bytes(&self, path: &[String]) -> usize {
        let footprint = |name: &str| size_of::<String>() + name.len();
        let (mut objects, mut last) = (Vec::new(), path.iter().map(|name| footprint(name)).sum::<usize>());
        let (mut arrays, mut name, mut bytes) = (0, "", 0);
        for token in tokens(self.text_of(JsonKind::Object).unwrap_or_default()) {
            arrays += i32::from(token == "[") - i32::from(token == "]");
            match token {
                _ if arrays > 0 => {}
                "{" => objects.push(last),
                "}" => drop(objects.pop()),
                ":" => {
                    last = objects.last().unwrap_or(&0) + footprint(name);
                    bytes += last;
                }
                _ => name = token,
            }
        }
        bytes
    }

    /// Divides an object into its members, and these again, until the parts fit. Returns each part
    /// with its path, which begins with `path`.
    pub fn divided(self, path: Vec<String>, fits: &dyn Fn(&Json) -> bool) -> Vec<(Vec<String>, Json)> {
        match (!fits(&self)).then(|| self.members()).flatten().filter(|members| !members.is_empty()) {
            Some(members) => {
                let divide =
                    |(name, value): (String, Json)| value.divided([&path[..], &[name]].concat(), fits);
                members.into_iter().flat_map(divide).collect()
            }
            None => alloc::vec![(path, self)],
        }
    }

    /// Iterates over the strings, and over the single characters between them.
    pub fn tokens(&self) -> impl Iterator<Item = &str> {
        tokens(&self.0)
    }

    /// Returns the highest number of objects and arrays around a place.
    pub(crate) fn nesting(&self) -> usize {
        let levels = self.tokens().scan(0_usize, |level, token| {
            *level = (*level + usize::from(matches!(token, "{" | "[")))
                .saturating_sub(matches!(token, "}" | "]").into());
            Some(*level)
        });
        levels.max().unwrap_or(0)
    }

    fn text_of(&self, kind: JsonKind) -> Option<&str> {
        (self.kind() == kind).then_some(&self.0)
    }
}

impl From<Decimal> for Json {
    fn from(number: Decimal) -> Json {
        Json(number.to_string())
    }
}

/// Iterates over the strings in a JSON text, and over the single characters between them.
pub(crate) fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    core::iter::from_fn(move || {
        let (bytes, mut last) = (text.as_bytes(), 0);
        if *bytes.first()? == b'"' {
            last = 1;
            while *bytes.get(last)? != b'"' {
                last += 1 + usize::from(bytes[last] == b'\\');
            }
        }
        let token;
        (token, text) = text.split_at_checked(last + 1)?;
        Some(token)
    })
}
