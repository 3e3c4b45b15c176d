//! The body of a POST: one operation, or several that are applied together.

use super::answer::ApiError;
use super::names::key_type;
use super::parameters::time_to_live;
use meridian_api::error::Code;
use meridian_api::value::depth;
use meridian_core::expiry::Lifetime;
use meridian_core::name::{ContentType, Member};
use meridian_core::path::{Field, Path};
use meridian_core::replica::write::{OPERATIONS_MAX, Write};
use meridian_core::types::counter::CounterOp;
use meridian_core::types::flag::FlagOp;
use meridian_core::types::map::FieldWrite;
use meridian_core::types::set::SetOp;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// Maximum depth of a JSON value that `set` takes. A deeper one is refused.
const DEPTH_MAX: usize = 127;

const OPERATIONS: [&str; 11] = [
    "increment",
    "reset",
    "add",
    "remove",
    "clear",
    "enable",
    "disable",
    "observe",
    "set",
    "expire",
    "persist",
];

/// The body of a POST with several operations.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OperationList<'a> {
    #[serde(borrow)]
    ops: Vec<&'a RawValue>,
}

/// One operation. `op` decides which of the other fields it takes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonOperation<'a> {
    op: String,
    #[serde(borrow, default, deserialize_with = "given")]
    by: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "given")]
    members: Option<Vec<String>>,
    #[serde(borrow, default, deserialize_with = "given")]
    value: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "given")]
    path: Option<Vec<String>>,
    #[serde(default, deserialize_with = "given", rename = "type")]
    leaf_type: Option<String>,
    #[serde(default, deserialize_with = "given")]
    ttl: Option<String>,
}

/// Deserializes a field that may be missing, but not `null`.
fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Parses the body of a POST. Returns the write, and the expiry time that it gives to the key.
///
/// # Errors
/// 400 for an invalid operation, 413 for too many, and 422 for numbers beyond 64 bits and for
/// operations of several types.
pub(super) fn parse(body: &[u8]) -> Result<(Write, Lifetime), ApiError> {
    let mut ops = read(body)?;
    check_size(ops.iter().map(|op| op.members.as_ref().map_or(1, |members| members.len().max(1))))?;
    let mut lifetime = Lifetime::Usual;
    for op in &ops {
        lifetime = new_lifetime(op)?.unwrap_or(lifetime);
    }
    ops.retain(|op| !changes_lifetime(op));
    let write = match ops.iter().filter(|op| op.path.is_some()).count() {
        0 if ops.is_empty() && lifetime != Lifetime::Usual => Write::Touch,
        0 => merge(ops.iter().map(key_write).collect::<Result<_, _>>()?)?,
        count if count == ops.len() => Write::Map(ops.iter().map(field_write).collect::<Result<_, _>>()?),
        _ => return Err(several_types()),
    };
    Ok((write, lifetime))
}

fn changes_lifetime(op: &JsonOperation<'_>) -> bool {
    matches!(&op.op[..], "expire" | "persist")
}

/// Returns the expiry time that an operation gives to the key; `None` if it gives none.
fn new_lifetime(op: &JsonOperation<'_>) -> Result<Option<Lifetime>, ApiError> {
    if !changes_lifetime(op) {
        return Ok(None);
    }
    if op.path.is_some() || op.leaf_type.is_some() {
        return Err(invalid(&format!("`{}` takes no `path`: only whole keys expire", op.op)));
    }
    check_fields(op, if op.op == "expire" { &["ttl"] } else { &[] })?;
    match &op.ttl {
        Some(ttl) => Ok(Some(Lifetime::Ttl(time_to_live("ttl", ttl).map_err(|error| invalid(&error))?))),
        None if op.op == "expire" => Err(invalid("`expire` requires `ttl`, for example \"30m\"")),
        None => Ok(Some(Lifetime::Unlimited)),
    }
}

/// Checks the number of operations and members in a request, given those of each operation.
///
/// # Errors
/// 413 if there are too many.
pub(super) fn check_size(sizes: impl Iterator<Item = usize>) -> Result<(), ApiError> {
    if sizes.sum::<usize>() > OPERATIONS_MAX {
        let detail =
            format!("too many operations: the limit is {OPERATIONS_MAX} operations and members in a request");
        return Err(ApiError::new(Code::TooManyOperations, detail));
    }
    Ok(())
}

fn read(body: &[u8]) -> Result<Vec<JsonOperation<'_>>, ApiError> {
    let text = str::from_utf8(body).map_err(|_| invalid("the body must be JSON in UTF-8"))?;
    // The field `ops` decides how the body is read: serde's message is then about the right fields.
    #[derive(Deserialize)]
    struct Shape<'a> {
        #[serde(borrow, default)]
        ops: Option<&'a RawValue>,
    }
    match object::<Shape<'_>>(text)?.ops {
        Some(_) => object::<OperationList<'_>>(text)?.ops.into_iter().map(|op| operation(op.get())).collect(),
        None => Ok(vec![operation(text)?]),
    }
}

/// Operations that version 1 of the API has for features that do not exist yet.
const RESERVED: [&str; 6] = ["create", "decrement", "transfer", "insert", "move", "delete"];

/// Parses one operation.
fn operation(text: &str) -> Result<JsonOperation<'_>, ApiError> {
    // The name is checked first: an unknown operation may have unknown fields, too.
    #[derive(Deserialize)]
    struct Name {
        op: String,
    }
    let name = object::<Name>(text)?.op;
    if !OPERATIONS.contains(&&name[..]) {
        let detail = format!("unknown operation `{name}`: use one of {}", OPERATIONS.join(", "));
        return Err(ApiError::unknown(Code::UnknownOperation, &RESERVED, &name, detail));
    }
    object(text)
}

/// Parses a JSON object. (serde would take an array, too, and read its items as the fields in
/// order.)
fn object<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, ApiError> {
    if !text.trim_start().starts_with('{') {
        return Err(invalid(
            "an operation must be a JSON object, for example {\"op\":\"increment\",\"by\":5}",
        ));
    }
    serde_json::from_str(text).map_err(|error| invalid(&format!("invalid operation: {error}")))
}

fn invalid(detail: &str) -> ApiError {
    ApiError::new(Code::BodyInvalid, detail)
}

/// Converts an operation on the key itself.
fn key_write(op: &JsonOperation<'_>) -> Result<Write, ApiError> {
    if op.leaf_type.is_some() {
        return Err(invalid("`type` requires `path`: use ?type= for the type of the key"));
    }
    write(op)
}

/// Converts an operation on a field of a map.
fn field_write(op: &JsonOperation<'_>) -> Result<FieldWrite, ApiError> {
    let names = op.path.as_deref().unwrap_or_default();
    let path = Path::new(names.iter().map(|name| Field::new(name)).collect::<Result<_, _>>()?)?;
    let named = op.leaf_type.as_deref().map(key_type).transpose()?;
    if op.op == "remove" && op.members.is_none() {
        if named.is_some() {
            return Err(invalid(
                "`remove` with `type` requires `members`: to remove a field, leave out both",
            ));
        }
        check_fields(op, &[])?;
        return Ok(FieldWrite { path, named, write: Write::Delete });
    }
    if path.is_root() {
        return Err(invalid(
            "`path` must not be empty: only `remove` takes an empty path, to remove all fields",
        ));
    }
    Ok(FieldWrite { path, named, write: write(op)? })
}

/// Refuses the fields that this operation does not take.
fn check_fields(op: &JsonOperation<'_>, known: &[&str]) -> Result<(), ApiError> {
    let given = [
        ("by", op.by.is_some()),
        ("members", op.members.is_some()),
        ("value", op.value.is_some()),
        ("ttl", op.ttl.is_some()),
    ];
    match given.into_iter().find(|(field, given)| *given && !known.contains(field)) {
        Some((field, _)) => Err(invalid(&format!("`{}` does not take `{field}`", op.op))),
        None => Ok(()),
    }
}

/// Converts an operation without its path.
fn write(op: &JsonOperation<'_>) -> Result<Write, ApiError> {
    let fields: &[&str] = match op.op.as_str() {
        "increment" => &["by"],
        "add" | "remove" => &["members"],
        "observe" | "set" => &["value"],
        _ => &[],
    };
    check_fields(op, fields)?;
    let value = || op.value.ok_or_else(|| invalid(&format!("`{}` requires `value`", op.op)));
    Ok(match op.op.as_str() {
        "increment" => {
            let by = op.by.map_or(Ok(1), |by| integer("by", by))?;
            Write::Counter(vec![CounterOp::Increment(by)])
        }
        "reset" => Write::Counter(vec![CounterOp::Reset]),
        "add" => Write::Set(vec![SetOp::Add(members(op)?)]),
        "remove" => Write::Set(vec![SetOp::Remove(members(op)?)]),
        "clear" => Write::Set(vec![SetOp::Clear]),
        "enable" => Write::Flag(vec![FlagOp::Enable]),
        "disable" => Write::Flag(vec![FlagOp::Disable]),
        "observe" => Write::Observe(vec![integer("value", value()?)?]),
        "set" => {
            let content_type = ContentType::new("application/json").expect("it is valid");
            Write::Put { content_type, value: json_value(value()?)? }
        }
        known => unreachable!("{known} is not in the list of operations"),
    })
}

/// Returns the text of a JSON value that is to be stored. It stays as it is: numbers keep their
/// digits.
///
/// # Errors
/// 400 if it is nested too deeply.
pub(super) fn json_value(value: &RawValue) -> Result<Vec<u8>, ApiError> {
    if depth(value.get()) > DEPTH_MAX {
        return Err(invalid(&format!("the value is nested too deeply: the limit is {DEPTH_MAX}")));
    }
    Ok(value.get().into())
}

fn integer(field: &str, number: &RawValue) -> Result<i64, ApiError> {
    let text = number.get();
    if !text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        return Err(invalid(&format!("`{field}` must be a number")));
    }
    text.parse().map_err(|_| {
        ApiError::new(Code::NotAnInteger, format!("`{field}` must be a 64-bit integer, not {text}"))
    })
}

fn members(op: &JsonOperation<'_>) -> Result<Vec<Member>, ApiError> {
    match op.members.as_deref() {
        None | Some([]) => {
            Err(invalid(&format!("`{}` requires `members`: a list of at least one string", op.op)))
        }
        Some(members) => Ok(members.iter().map(|text| Member::new(text)).collect::<Result<_, _>>()?),
    }
}

/// Merges writes of one type into one write.
fn merge(ops: Vec<Write>) -> Result<Write, ApiError> {
    let mut ops = ops.into_iter();
    let mut all = ops.next().ok_or_else(|| invalid("`ops` must not be empty"))?;
    for op in ops {
        match (&mut all, op) {
            (Write::Counter(all), Write::Counter(more)) => all.extend(more),
            (Write::Set(all), Write::Set(more)) => all.extend(more),
            (Write::Flag(all), Write::Flag(more)) => all.extend(more),
            (Write::Observe(all), Write::Observe(more)) => all.extend(more),
            (put @ Write::Put { .. }, last @ Write::Put { .. }) => *put = last,
            _ => return Err(several_types()),
        }
    }
    Ok(all)
}

fn several_types() -> ApiError {
    ApiError::new(
        Code::WrongType,
        "the operations are for several types: a key has one type, and for a map each operation needs a `path`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::cell::Type;
    use meridian_core::expiry::Ttl;

    fn code(body: &str) -> Code {
        parse(body.as_bytes()).expect_err(body).problem.code
    }

    #[test]
    fn operations_are_parsed() {
        let parse = |body: &str| parse(body.as_bytes()).expect(body).0;
        assert_eq!(parse(r#"{"op":"increment"}"#), Write::Counter(vec![CounterOp::Increment(1)]));
        let both = vec![CounterOp::Reset, CounterOp::Increment(-5)];
        assert_eq!(parse(r#"{"ops":[{"op":"reset"},{"op":"increment","by":-5}]}"#), Write::Counter(both));
        let opera = vec![Member::new("opera").expect("a member")];
        assert_eq!(parse(r#"{"op":"add","members":["opera"]}"#), Write::Set(vec![SetOp::Add(opera)]));
        let Write::Put { value, .. } = parse(r#"{"op":"set","value":{"n": 1.50}}"#) else { panic!("a put") };
        assert_eq!(value, br#"{"n": 1.50}"#, "numbers and spaces keep their text");
        let nested = format!("{}{}", "[".repeat(DEPTH_MAX), "]".repeat(DEPTH_MAX));
        for json in ["null", "1e999", "-0", "123456789012345678901234567890", r#""[[\"{""#, &nested] {
            let Write::Put { value, .. } = parse(&format!(r#"{{"op":"set","value":{json}}}"#)) else {
                panic!("a put")
            };
            assert_eq!(value, json.as_bytes());
        }
        assert_eq!(code(&format!(r#"{{"op":"set","value":[{nested}]}}"#)), Code::BodyInvalid);
    }

    #[test]
    fn an_invalid_operation_is_refused() {
        for body in [
            "",
            "{",
            "[]",
            "5",
            "{}",
            r#"{"op":5}"#,
            r#"{"ops":[]}"#,
            r#"{"op":"add"}"#,
            r#"["increment"]"#,
            r#"{"ops":[["reset"]]}"#,
            "\u{0}",
        ] {
            assert_eq!(code(body), Code::BodyInvalid, "{body}");
        }
        for body in [
            r#"{"op":"add","members":[""]}"#,
            r#"{"op":"add","members":[5]}"#,
            r#"{"op":"add","members":[]}"#,
            r#"{"op":"increment","by":"5"}"#,
            r#"{"op":"increment","by":null}"#,
            r#"{"op":"increment","bye":5}"#,
            r#"{"op":"reset","by":5}"#,
            r#"{"op":"enable","value":true}"#,
            r#"{"op":"observe"}"#,
            r#"{"op":"observe","value":"5"}"#,
            r#"{"op":"observe","value":true}"#,
            r#"{"op":"remove"}"#,
            r#"{"op":"set"}"#,
            r#"{"op":"increment","type":"counter"}"#,
            r#"{"op":"increment","op":"reset"}"#,
            &format!(r#"{{"op":"set","value":{}1{}}}"#, "[".repeat(10_000), "]".repeat(10_000)),
        ] {
            assert_eq!(code(body), Code::BodyInvalid, "{body:.80}");
        }
        for by in ["1.5", "1e3", "9223372036854775808"] {
            assert_eq!(code(&format!(r#"{{"op":"increment","by":{by}}}"#)), Code::NotAnInteger, "{by}");
        }
        for value in ["1.0", "1e3", "9223372036854775808", "-9223372036854775809"] {
            assert_eq!(
                code(&format!(r#"{{"op":"observe","value":{value}}}"#)),
                Code::NotAnInteger,
                "{value}"
            );
        }
        assert_eq!(code(r#"{"op":"explode","at":0}"#), Code::UnknownOperation);
        for ops in [
            r#"{"op":"reset"},{"op":"clear"}"#,
            r#"{"op":"enable"},{"op":"observe","value":1}"#,
            r#"{"op":"reset"},{"op":"reset","path":["a"]}"#,
        ] {
            assert_eq!(code(&format!(r#"{{"ops":[{ops}]}}"#)), Code::WrongType, "{ops}");
        }
        let many = format!(r#"{{"op":"add","members":[{}]}}"#, vec!["\"m\""; 1001].join(","));
        assert_eq!(code(&many), Code::TooManyOperations);
    }

    #[test]
    fn an_expiry_time_comes_alone_or_with_a_write() {
        let parse = |body: &str| parse(body.as_bytes()).expect(body);
        let half_an_hour = Lifetime::Ttl(Ttl::from_ms(1_800_000).expect("it is valid"));
        let increment = Write::Counter(vec![CounterOp::Increment(1)]);
        assert_eq!(parse(r#"{"op":"expire","ttl":"30m"}"#), (Write::Touch, half_an_hour));
        assert_eq!(parse(r#"{"op":"persist"}"#), (Write::Touch, Lifetime::Unlimited));
        let both = r#"{"ops":[{"op":"increment"},{"op":"expire","ttl":"30m"}]}"#;
        assert_eq!(parse(both), (increment, half_an_hour));
        for body in [
            r#"{"op":"expire"}"#,
            r#"{"op":"expire","ttl":30}"#,
            r#"{"op":"expire","ttl":"0s"}"#,
            r#"{"op":"expire","ttl":"36501d"}"#,
            r#"{"op":"expire","ttl":"30m","path":["a"]}"#,
            r#"{"op":"persist","ttl":"30m"}"#,
            r#"{"op":"increment","ttl":"30m"}"#,
        ] {
            assert_eq!(code(body), Code::BodyInvalid, "{body}");
        }
    }

    #[test]
    fn flags_and_extrema_are_parsed() {
        let parse = |body: &str| parse(body.as_bytes()).expect(body).0;
        assert_eq!(parse(r#"{"op":"enable"}"#), Write::Flag(vec![FlagOp::Enable]));
        let both = r#"{"ops":[{"op":"disable"},{"op":"enable"}]}"#;
        assert_eq!(parse(both), Write::Flag(vec![FlagOp::Disable, FlagOp::Enable]));
        assert_eq!(parse(r#"{"op":"observe","value":-17}"#), Write::Observe(vec![-17]));
        let ends = r#"{"ops":[{"op":"observe","value":9223372036854775807},{"op":"observe","value":-9223372036854775808}]}"#;
        assert_eq!(parse(ends), Write::Observe(vec![i64::MAX, i64::MIN]));
        let Write::Put { value, .. } = parse(r#"{"ops":[{"op":"set","value":1},{"op":"set","value":2}]}"#)
        else {
            panic!("a put")
        };
        assert_eq!(value, b"2", "the last one counts");
    }

    #[test]
    fn an_operation_with_a_path_is_for_a_field() {
        let path = |names: &[&str]| {
            Path::new(names.iter().map(|name| Field::new(name).expect("a name")).collect()).expect("a path")
        };
        let of = |names: &[&str], named, write| FieldWrite { path: path(names), named, write };
        let parse = |body: &str| parse(body.as_bytes()).expect(body).0;
        let one = |body: &str, expected| assert_eq!(parse(body), Write::Map(vec![expected]), "{body}");
        let json = ContentType::new("application/json").expect("a content type");
        let london = Write::Put { content_type: json, value: b"\"London\"".to_vec() };
        let members = vec![Member::new("m").expect("a member")];
        one(
            r#"{"path":["address","city"],"op":"set","value":"London","type":"multi"}"#,
            of(&["address", "city"], Some(Type::Multi), london.clone()),
        );
        one(
            r#"{"op":"increment","path":["visits"]}"#,
            of(&["visits"], None, Write::Counter(vec![CounterOp::Increment(1)])),
        );
        one(r#"{"path":["old"],"op":"remove"}"#, of(&["old"], None, Write::Delete));
        one(r#"{"path":[],"op":"remove"}"#, of(&[], None, Write::Delete));
        let remove = Write::Set(vec![SetOp::Remove(members)]);
        one(r#"{"path":["s"],"op":"remove","members":["m"]}"#, of(&["s"], None, remove.clone()));
        one(
            r#"{"path":["s"],"op":"remove","members":["m"],"type":"set"}"#,
            of(&["s"], Some(Type::Set), remove),
        );
        one(
            r#"{"path":["low"],"op":"observe","value":3,"type":"min"}"#,
            of(&["low"], Some(Type::Min), Write::Observe(vec![3])),
        );
        let several =
            r#"{"ops":[{"path":["old"],"op":"remove"},{"path":["city"],"op":"set","value":"London"}]}"#;
        let expected = vec![of(&["old"], None, Write::Delete), of(&["city"], None, london)];
        assert_eq!(parse(several), Write::Map(expected));
    }

    #[test]
    fn a_path_has_limits() {
        let increment = |path: &str| format!(r#"{{"op":"increment","path":{path}}}"#);
        let deep = |depth: usize| format!("[{}]", vec!["\"f\""; depth].join(","));
        let long = |bytes: usize| format!("[\"{}\"]", "f".repeat(bytes));
        let both = format!("[\"{}\",\"f\"]", "f".repeat(4096));
        assert!(
            parse(increment(&deep(32)).as_bytes()).is_ok()
                && parse(increment(&long(4096)).as_bytes()).is_ok()
        );
        for path in ["[]", "null", "\"a\"", "[1]", "[\"\"]", &deep(33), &long(4097), &both] {
            assert_eq!(code(&increment(path)), Code::BodyInvalid, "{path:.40}");
        }
        for body in [
            r#"{"path":["s"],"op":"remove","members":null}"#,
            r#"{"path":["s"],"op":"remove","members":[]}"#,
            r#"{"path":["s"],"op":"remove","type":"set"}"#,
            r#"{"path":["s"],"op":"remove","value":1}"#,
            r#"{"path":[],"op":"remove","members":["m"]}"#,
            r#"{"path":["a"],"op":"increment","type":5}"#,
        ] {
            assert_eq!(code(body), Code::BodyInvalid, "{body}");
        }
        assert_eq!(code(r#"{"path":["a"],"op":"increment","type":"mop"}"#), Code::InvalidParameter);
        let one = r#"{"path":["a"],"op":"reset"}"#;
        let many = |count: usize| format!(r#"{{"ops":[{}]}}"#, vec![one; count].join(","));
        assert!(parse(many(1000).as_bytes()).is_ok());
        assert_eq!(code(&many(1001)), Code::TooManyOperations);
    }
}
