//! Names in requests: buckets, keys, types, and paths within maps.

use super::answer::ApiError;
use super::parameters;
use hyper::Uri;
use meridian_api::error::Code;
use meridian_api::input;
use meridian_api::kv::{KEY64, from_key64};
use meridian_api::name::{from_text, to_text};
use meridian_core::base::name::{Bucket, Key, Member, NameError};
use meridian_core::base::path::{Field, Path};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::causal::cell::Type;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use std::borrow::Cow;

/// The bytes of a key that a path has only as escapes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b':').remove(b'-').remove(b'_').remove(b'.');

/// Parses the bucket in a request's path.
///
/// # Errors
/// 400 if it is not valid.
pub(super) fn bucket(in_path: &str) -> Result<Bucket, ApiError> {
    let name = decode(in_path)?;
    let name = str::from_utf8(&name);
    let name = name.map_err(|_| ApiError::new(Code::BucketInvalid, "the bucket's name must be ASCII"))?;
    Ok(Bucket::new(name)?)
}

/// Returns the path of a request for the logs, with the key of `key64` as if it were in the path.
pub(super) fn path_with_key(uri: &Uri) -> Cow<'_, str> {
    let path = uri.path();
    let text =
        uri.query().filter(|query| query.contains(KEY64)).and_then(|it| parameters::get(Some(it), KEY64));
    match text.and_then(|text| from_key64(str::from_utf8(&text).ok()?)) {
        Some(key) => format!("{}/{}", path.trim_end_matches('/'), percent_encode(&key, ESCAPED)).into(),
        None => path.into(),
    }
}

/// Parses the name of a placement.
pub(super) fn placement(text: &str) -> Result<PlacementName, ApiError> {
    PlacementName::new(input::word(text).as_bytes()).ok_or_else(|| {
        ApiError::new(Code::InvalidParameter, format!("`placement` must be {}", PlacementName::FORM))
    })
}

/// Parses the bucket and the key of a request. The key is in the path, or in the parameter `key64`.
///
/// # Errors
/// 400 if one is missing or not valid, and 414 if the key is too long.
pub(super) fn bucket_and_key(
    bucket_in_path: &str,
    key_in_path: Option<&str>,
    key64: Option<Vec<u8>>,
) -> Result<(Bucket, Key), ApiError> {
    let bucket = bucket(bucket_in_path)?;
    let key = match (key_in_path, key64) {
        (Some(_), Some(_)) => {
            let detail = "the key is given twice: use the path or `key64`, not both";
            return Err(ApiError::new(Code::InvalidParameter, detail));
        }
        (None, None) => {
            return Err(ApiError::new(Code::KeyEmpty, "the key is missing: use /v1/kv/{bucket}/{key}"));
        }
        (None, Some(key)) => key.into(),
        (Some(key), None) => {
            let key = decode(key)?;
            if str::from_utf8(&key).is_err() {
                let detail = "a key in the path must be UTF-8: send other keys as ?key64=";
                return Err(ApiError::new(Code::KeyInvalid, detail));
            }
            key
        }
    };
    Ok((bucket, Key::new(&key)?))
}

/// Decodes percent-encoded text. Refuses a `%` without two hexadecimal digits: its meaning would be
/// a guess.
fn decode(text: &str) -> Result<Cow<'_, [u8]>, ApiError> {
    if !text.contains('%') {
        return Ok(text.as_bytes().into());
    }
    let is_code =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_code) {
        let detail = "`%` must be followed by two hexadecimal digits: write `%25` for a percent sign";
        return Err(ApiError::new(Code::KeyInvalid, detail));
    }
    Ok(percent_decode_str(text).into())
}

/// Types that version 1 of the API has, and that do not exist yet.
pub(super) const RESERVED_TYPES: [&str; 2] = ["set-rw", "flag-dw"];

/// Parses the name of a type.
///
/// # Errors
/// 400 if there is no such type.
pub(super) fn key_type(name: &str) -> Result<Type, ApiError> {
    Type::named(name).or_else(|| Type::named(&input::word(name))).ok_or_else(|| {
        let types = Type::ALL.map(Type::as_str).join(", ");
        let detail = format!("unknown type `{name}`: use one of {types}");
        ApiError::unknown(Code::InvalidParameter, &RESERVED_TYPES, name, detail)
    })
}

/// Parses the [text](meridian_api::name) of a set member.
///
/// # Errors
/// The text is empty, or the member is too long.
pub fn member(text: &str) -> Result<Member, NameError> {
    if text.is_empty() { Err(NameError::Member) } else { Member::from_bytes(&from_text(text)) }
}

/// Parses the [text](meridian_api::name) of a field's name.
///
/// # Errors
/// The text is empty, or the name is too long.
pub fn field(text: &str) -> Result<Field, NameError> {
    if text.is_empty() { Err(NameError::Field) } else { Field::from_bytes(&from_text(text)) }
}

/// Parses a path within a map, written as a JSON Pointer (RFC 6901): `/address/city`, with `~1` for
/// `/` and `~0` for `~`.
///
/// # Errors
/// Says why it is not a valid path.
pub fn pointer(text: &str) -> Result<Path, String> {
    pointer_of(text, field)
}

/// Like [`pointer()`], and takes empty names too, which the members of a document may have.
pub(super) fn read_pointer(text: &str) -> Result<Path, String> {
    pointer_of(text, |name| Field::from_bytes(&from_text(name)))
}

fn pointer_of(text: &str, field: fn(&str) -> Result<Field, NameError>) -> Result<Path, String> {
    if text.is_empty() {
        return Ok(Path::default());
    }
    let names = text.strip_prefix('/').ok_or("a JSON Pointer must begin with `/`")?;
    let unescaped = |name: &str| {
        if name.split('~').skip(1).any(|rest| !rest.starts_with(['0', '1'])) {
            return Err("`~` must be followed by 0 or 1: write `~0` for `~`, and `~1` for `/`".into());
        }
        let name = name.replace("~1", "/").replace("~0", "~");
        field(&name).map_err(|error| error.to_string())
    };
    let fields = names.split('/').map(unescaped).collect::<Result<_, String>>()?;
    Path::new(fields).map_err(|error| error.to_string())
}

/// Writes a path as a JSON Pointer.
pub(super) fn pointer_text(path: &Path) -> String {
    path.fields().iter().map(|field| format!("/{}", pointer_name(&to_text(field.as_bytes())))).collect()
}

/// Escapes the name of a field for a JSON Pointer.
pub(super) fn pointer_name(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_rest_of_the_path_decoded_once() {
        let key_of = |bucket: &str, key: Option<&str>| match bucket_and_key(bucket, key, None) {
            Ok((_, key)) => Ok(key.as_bytes().to_vec()),
            Err(error) => Err(error.problem.code),
        };
        for (path, key) in [
            ("a/b", &b"a/b"[..]),
            ("/", b"/"),
            ("a//b/", b"a//b/"),
            ("a%2Fb%2520", b"a/b%20"),
            ("a+b", b"a+b"),
            ("../x", b"../x"),
            ("%00", b"\0"),
        ] {
            assert_eq!(key_of("b", Some(path)).as_deref(), Ok(key), "{path}");
        }
        let long = "k".repeat(4097);
        for (bucket, key, code) in [
            ("b", Some(""), Code::KeyEmpty),
            ("b", None, Code::KeyEmpty),
            ("b", Some("%ff"), Code::KeyInvalid),
            ("b", Some("%f"), Code::KeyInvalid),
            ("b", Some("%zz"), Code::KeyInvalid),
            ("b", Some(&long), Code::KeyTooLong),
            ("", Some("k"), Code::BucketInvalid),
            ("B", Some("k"), Code::BucketInvalid),
            ("_b", Some("k"), Code::BucketInvalid),
        ] {
            assert_eq!(key_of(bucket, key), Err(code), "{bucket} {key:?}");
        }
    }

    #[test]
    fn a_path_is_a_json_pointer() {
        for (text, names) in [
            ("", &[][..]),
            ("/address/city", &["address", "city"]),
            ("/a~1b/~01/m~0n/ ", &["a/b", "~1", "m~n", " "]),
        ] {
            let path = pointer(text).expect(text);
            assert!(
                path.fields().iter().map(Field::as_bytes).eq(names.iter().map(|name| name.as_bytes())),
                "{path:?}"
            );
            assert_eq!(pointer_text(&path), text);
        }
        assert!(pointer(&"/f".repeat(32)).is_ok());
        let deep = "/f".repeat(33);
        let long = format!("/{}", "f".repeat(4097));
        for wrong in ["/", "a", "/a/", "/~", "/~2", "/a//b", &deep, &long] {
            assert!(pointer(wrong).is_err(), "{wrong:.40}");
        }
    }
}
