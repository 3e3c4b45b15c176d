//! Valid and invalid operations.

use super::json::DEPTH_MAX;
use super::*;
use meridian_core::base::expiry::Ttl;
use meridian_core::base::name::ContentType;
use meridian_core::causal::cell::Type;

fn code(body: &str) -> Code {
    parse(body.as_bytes(), None).expect_err(body).problem.code
}

#[test]
fn operations_are_parsed() {
    let parse = |body: &str| parse(body.as_bytes(), None).expect(body).0;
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
    for value in ["1.01", "1.0e1", "1e3", "9223372036854775808", "-9223372036854775809"] {
        assert_eq!(code(&format!(r#"{{"op":"observe","value":{value}}}"#)), Code::NotAnInteger, "{value}");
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
    let parse = |body: &str| parse(body.as_bytes(), None).expect(body);
    let half_an_hour = Lifetime::Ttl(Ttl::from_ms(1_800_000).expect("it is valid"));
    let increment = Write::Counter(vec![CounterOp::Increment(1)]);
    assert_eq!(parse(r#"{"op":"expire","ttl":"30m"}"#), (Write::Touch, half_an_hour));
    assert_eq!(parse(r#"{"op":"persist"}"#), (Write::Touch, Lifetime::Unlimited));
    let both = r#"{"ops":[{"op":"increment"},{"op":"expire","ttl":"30m"}]}"#;
    assert_eq!(parse(both), (increment, half_an_hour));
    for body in [
        r#"{"op":"expire"}"#,
        r#"{"op":"expire","ttl":null}"#,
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
    let parse = |body: &str| parse(body.as_bytes(), None).expect(body).0;
    assert_eq!(parse(r#"{"op":"enable"}"#), Write::Flag(vec![FlagOp::Enable]));
    let both = r#"{"ops":[{"op":"disable"},{"op":"enable"}]}"#;
    assert_eq!(parse(both), Write::Flag(vec![FlagOp::Disable, FlagOp::Enable]));
    assert_eq!(parse(r#"{"op":"observe","value":-17}"#), Write::Observe(vec![-17]));
    let ends = r#"{"ops":[{"op":"observe","value":9223372036854775807},{"op":"observe","value":-9223372036854775808}]}"#;
    assert_eq!(parse(ends), Write::Observe(vec![i64::MAX, i64::MIN]));
    let Write::Put { value, .. } = parse(r#"{"ops":[{"op":"set","value":1},{"op":"set","value":2}]}"#) else {
        panic!("a put")
    };
    assert_eq!(value, b"2", "the last one counts");
}

#[test]
fn an_operation_with_a_path_is_for_a_field() {
    let path = |names: &[&str]| {
        Path::new(names.iter().map(|name| field(name).expect("a name")).collect()).expect("a path")
    };
    let of = |names: &[&str], named, write| FieldWrite { path: path(names), named, write };
    let parse = |body: &str| parse(body.as_bytes(), None).expect(body).0;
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
    one(r#"{"path":["s"],"op":"remove","members":["m"],"type":"set"}"#, of(&["s"], Some(Type::Set), remove));
    one(
        r#"{"path":["low"],"op":"observe","value":3,"type":"min"}"#,
        of(&["low"], Some(Type::Min), Write::Observe(vec![3])),
    );
    let several = r#"{"ops":[{"path":["old"],"op":"remove"},{"path":["city"],"op":"set","value":"London"}]}"#;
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
        parse(increment(&deep(32)).as_bytes(), None).is_ok()
            && parse(increment(&long(4096)).as_bytes(), None).is_ok()
    );
    for path in ["[]", "null", "\"a\"", "[1.5]", "[\"\"]", &deep(33), &long(4097), &both] {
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
    assert!(parse(many(1000).as_bytes(), None).is_ok());
    assert_eq!(code(&many(1001)), Code::TooManyOperations);
}
