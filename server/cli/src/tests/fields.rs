//! Commands on fields of maps, flags and numbers: requests and output.

use super::*;

#[test]
fn an_operation_on_a_field_has_a_path_and_a_type() {
    for (words, body) in [
        (
            &["put", "b/k", "Lon\"don", "--path", "/address/city"][..],
            r#"{"op":"set","path":["address","city"],"value":"Lon\"don"}"#,
        ),
        (
            &["put", "b/k", "1.50", "--path", "/n", "--content-type", "application/json", "--type", "multi"],
            r#"{"op":"set","path":["n"],"type":"multi","value":1.50}"#,
        ),
        (&["put", "b/k", "-", "--path", "/n"], r#"{"op":"set","path":["n"],"value":"from input"}"#),
        (&["del", "b/k", "--path", "/a~1b/c~0d"], r#"{"op":"remove","path":["a/b","c~d"]}"#),
        (&["del", "b/k", "--path", ""], r#"{"op":"remove","path":[]}"#),
        (&["inc", "b/k", "-5", "--path", "/n"], r#"{"by":-5,"op":"increment","path":["n"]}"#),
        (&["add", "b/k", "m", "--path", "/n"], r#"{"members":["m"],"op":"add","path":["n"]}"#),
        (
            &["rem", "b/k", "m", "--path", "/n", "--type", "set"],
            r#"{"members":["m"],"op":"remove","path":["n"],"type":"set"}"#,
        ),
        (&["enable", "b/k", "--path", "/n"], r#"{"op":"enable","path":["n"]}"#),
        (&["disable", "b/k", "--path", "/n"], r#"{"op":"disable","path":["n"]}"#),
        (
            &["observe", "b/k", "-3", "--path", "/n", "--type", "min"],
            r#"{"op":"observe","path":["n"],"type":"min","value":-3}"#,
        ),
        (&["reset", "b/k", "--path", "/n"], r#"{"op":"reset","path":["n"]}"#),
        (&["clear", "b/k", "--path", "/n"], r#"{"op":"clear","path":["n"]}"#),
    ] {
        let (request, ended) = exchange(response("200 OK", &[], "{\"changed\":1}"), words);
        assert_eq!(
            (request.line.as_str(), request.body.as_str()),
            ("POST /v1/kv/b/k HTTP/1.1", body),
            "{words:?}"
        );
        assert_eq!(ended.unwrap(), "{\"key\":\"b/k\",\"changed\":1}\n");
    }
    let changed = response("200 OK", &[], "{\"changed\":1}");
    assert_eq!(run_at_terminal(changed, &["inc", "b/k", "--path", "/n"]), "changed 1\n");
}

#[test]
fn get_sends_the_pointer_of_a_field() {
    let words = ["get", "b/k", "--path", "/a~1b/c d", "--type", "set", "--contains", "o&m", "--json"];
    let (request, ended) = exchange(read("true", "application/json", "set"), &words);
    assert_eq!(request.line, "GET /v1/kv/b/k?type=set&path=%2Fa~1b%2Fc%20d&contains=o%26m HTTP/1.1");
    assert!(ended.unwrap().contains("\"type\":\"set\",\"value\":true,"));
}

#[test]
fn json_output_puts_a_value_on_one_line() {
    let (_, ended) =
        exchange(read("{\n  \"n\": 1.00\n}", "application/json", "register"), &["get", "b/k", "--json"]);
    assert!(ended.unwrap().contains("\"value\":{   \"n\": 1.00 },"));
}

#[test]
fn commands_on_flags_and_numbers_print_the_new_value() {
    for (words, body, answer) in [
        (&["enable", "b/k"][..], r#"{"op":"enable"}"#, "true"),
        (&["disable", "b/k", "--context", "tok"], r#"{"op":"disable"}"#, "false"),
        (&["observe", "b/k", "-17"], r#"{"op":"observe","value":-17}"#, "4"),
        (&["reset", "b/k", "--context", "tok"], r#"{"op":"reset"}"#, "0"),
    ] {
        let answer = response("200 OK", &[("content-type", "application/json")], answer);
        let (request, ended) = exchange(answer.clone(), words);
        assert_eq!((request.line.as_str(), request.body.as_str()), ("POST /v1/kv/b/k HTTP/1.1", body));
        assert_eq!(request.header("meridian-context").is_some(), words.contains(&"--context"));
        let value = String::from_utf8(answer).unwrap().lines().last().unwrap().to_owned();
        assert_eq!(ended.unwrap(), format!("{{\"key\":\"b/k\",\"value\":{value}}}\n"));
    }
    assert_eq!(run_at_terminal(response("200 OK", &[], "true"), &["enable", "b/k"]), "true\n");
    let (request, _) = exchange(response("200 OK", &[], "3"), &["observe", "b/k", "3", "--type", "min"]);
    assert_eq!(request.line, "POST /v1/kv/b/k?type=min HTTP/1.1");
}

#[test]
fn clear_prints_the_number_of_removed_members() {
    let cleared = || response("200 OK", &[], "{\"added\":0,\"removed\":10000,\"more\":true}");
    let (request, ended) = exchange(cleared(), &["clear", "b/k"]);
    assert_eq!(request.body, "{\"op\":\"clear\"}");
    assert_eq!(ended.unwrap(), "{\"key\":\"b/k\",\"added\":0,\"removed\":10000,\"more\":true}\n");
    assert_eq!(run_at_terminal(cleared(), &["clear", "b/k"]), "added 0, removed 10000 and more\n");
}

#[test]
fn put_sends_overwrite() {
    let (request, _) = exchange(done(), &["put", "b/k", "v", "--type", "multi", "--overwrite"]);
    assert_eq!(request.line, "PUT /v1/kv/b/k?type=multi&overwrite=true HTTP/1.1");
}
