//! The paths of the `JSON.` commands: `$.a[0]["b c"]`, or the same without `$`.

use crate::error::{Error, quoted};
use crate::reply::Reply;
use meridian_core::value::json::NESTING_MAX;

/// A path to one place.
#[derive(Clone, Default)]
pub(super) struct JsonPath {
    /// The path as the client has written it.
    pub(super) text: String,
    pub(super) steps: Vec<String>,
    /// For each step, true if it is an index.
    pub(super) indexes: Vec<bool>,
    /// True if the path begins with `$`. Its replies are then lists of matches.
    pub(super) lists: bool,
}

impl JsonPath {
    pub(super) fn parse(word: &[u8]) -> Result<JsonPath, Error> {
        str::from_utf8(word).ok().and_then(parse).ok_or_else(|| {
            let (path, advice) = (quoted(word), "it must name one place, like $.a[0][\"b c\"]");
            format!("ERR unsupported path '{path}': {advice}, without wildcards, filters, slices or `..`")
                .into()
        })
    }

    /// Parses the last argument of a command that may lack it.
    pub(super) fn optional(words: &[Vec<u8>]) -> Result<JsonPath, Error> {
        match words {
            [_, _] => JsonPath::parse(b"."),
            [_, _, path] => JsonPath::parse(path),
            _ => Err(Error::arity(&quoted(&words[0]).to_lowercase())),
        }
    }

    /// Returns the path of an item in the array at this one.
    pub(super) fn item(&self, index: i64) -> JsonPath {
        let mut item = self.clone();
        item.steps.push(index.to_string());
        item.indexes.push(true);
        item
    }

    /// Returns the reply for a place. The outer `None` is a missing place, and the inner one a
    /// value that is not `wanted`.
    pub(super) fn reply(&self, found: Option<Option<Reply>>, wanted: &str) -> Result<Reply, Error> {
        match found {
            _ if self.lists => {
                Ok(Reply::Array(found.map(|it| it.unwrap_or(Reply::Null)).into_iter().collect()))
            }
            Some(Some(reply)) => Ok(reply),
            Some(None) => {
                Err(format!("WRONGTYPE the value at '{}' is not {wanted}", quoted(self.text.as_bytes()))
                    .into())
            }
            None => Err(self.missing()),
        }
    }

    pub(super) fn missing(&self) -> Error {
        format!("ERR Path '{}' does not exist", quoted(self.text.as_bytes())).into()
    }
}

fn parse(text: &str) -> Option<JsonPath> {
    let listed = text.strip_prefix('$').filter(|rest| rest.is_empty() || rest.starts_with(['.', '[']));
    let dotted = if text.starts_with(['.', '[']) { text.to_owned() } else { format!(".{text}") };
    let mut rest = listed.unwrap_or(if text == "." { "" } else { &dotted });
    let mut path = JsonPath { text: text.into(), lists: listed.is_some(), ..JsonPath::default() };
    while !rest.is_empty() && path.steps.len() < NESTING_MAX {
        let (step, is_index);
        (step, is_index, rest) = match rest.strip_prefix('.').unwrap_or(rest).strip_prefix('[') {
            Some(inner) => bracket(inner.trim_start())?,
            None => {
                let after = rest.strip_prefix('.')?;
                let (name, rest) = after.split_at(after.find(['.', '[']).unwrap_or(after.len()));
                (!name.is_empty() && !name.contains(['*', '?', '(', ']']))
                    .then(|| (name.into(), false, rest))?
            }
        };
        path.steps.push(step);
        path.indexes.push(is_index);
    }
    rest.is_empty().then_some(path)
}

/// Parses the step after `[`. Returns it, true for an index, and the text after `]`.
fn bracket(text: &str) -> Option<(String, bool, &str)> {
    let mut characters = text.chars();
    let Some(quote @ ('"' | '\'')) = characters.next() else {
        let (index, rest) = text.split_once(']')?;
        return Some((index.trim().parse::<isize>().ok()?.to_string(), true, rest));
    };
    let mut escaped = String::new();
    loop {
        match characters.next()? {
            end if end == quote => break,
            '"' => escaped += "\\\"",
            '\\' => match characters.next()? {
                '\'' => escaped.push('\''),
                other => escaped.extend(['\\', other]),
            },
            other => escaped.push(other),
        }
    }
    let name = serde_json::from_str(&format!("\"{escaped}\"")).ok()?;
    Some((name, false, characters.as_str().trim_start().strip_prefix(']')?))
}
