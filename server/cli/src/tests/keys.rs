//! Commands on a key: requests and output.

use super::*;
use std::os::unix::ffi::OsStrExt;

#[test]
fn put_sends_the_value_unchanged() {
    let (request, ended) = exchange(done(), &["put", "users/42", "{\"name\":\"Ada\"}"]);
    assert_eq!(request.line, "PUT /v1/kv/users/42 HTTP/1.1");
    assert_eq!(request.body, "{\"name\":\"Ada\"}");
    assert_eq!(request.header("content-type"), None, "the node detects the content type");
    assert_eq!(ended.unwrap(), "{\"key\":\"users/42\",\"ok\":true,\"context\":\"ctx\"}\n");
}

#[test]
fn put_sends_its_options() {
    let words =
        ["put", "b/k", "1", "--content-type", "application/json", "--context", "tok_-", "--type", "a+b"];
    let (request, _) = exchange(done(), &words);
    assert_eq!(request.line, "PUT /v1/kv/b/k?type=a%2Bb HTTP/1.1");
    assert_eq!(request.header("content-type"), Some("application/json"));
    assert_eq!(request.header("meridian-context"), Some("tok_-"));
}

#[test]
fn put_reads_a_value_from_standard_input_or_a_file() {
    assert_eq!(exchange(done(), &["put", "b/k", "-"]).0.body, "from input");
    let dir = tempfile::TempDir::new().unwrap();
    let path = dir.path().join("value");
    std::fs::write(&path, "from file").unwrap();
    assert_eq!(exchange(done(), &["put", "b/k", "--file", path.to_str().unwrap()]).0.body, "from file");
    assert_eq!(exchange(done(), &["put", "b/k", "-5"]).0.body, "-5");
    assert_eq!(exchange(done(), &["put", "b/k", ""]).0.header("content-length"), Some("0"));
    let missing = run_at(&unreachable_endpoint(), &["put", "b/k", "--file", "/no/such"]).unwrap_err();
    assert!(
        missing.to_string().starts_with("cannot read /no/such: ") && missing.exit_code() == 1,
        "{missing}"
    );
}

#[test]
fn get_accepts_the_former_option_raw() {
    let (_, ended) = exchange(read("a\tb", "text/plain", "register"), &["get", "b/k", "--raw"]);
    assert_eq!(ended.unwrap(), "a\tb");
}

#[test]
fn get_prints_the_value_with_its_metadata_as_json() {
    let (request, ended) =
        exchange(read("{\"n\":1.00}", "application/json", "register"), &["get", "users/42", "--json"]);
    assert_eq!((request.line.as_str(), request.body.as_str()), ("GET /v1/kv/users/42 HTTP/1.1", ""));
    assert_eq!(
        ended.unwrap(),
        "{\"key\":\"users/42\",\"type\":\"register\",\"value\":{\"n\":1.00},\
         \"content_type\":\"application/json\",\"context\":\"ctx\"}\n"
    );
    let (_, ended) = exchange(read("1205", "application/json", "counter"), &["get", "b/k", "--json"]);
    assert!(ended.unwrap().contains("\"type\":\"counter\",\"value\":1205,"));
    let (_, ended) = exchange(read("[\"jazz\"]", "application/json", "set"), &["get", "b/k", "--json"]);
    assert!(ended.unwrap().contains("\"type\":\"set\",\"value\":[\"jazz\"],"));
}

#[test]
fn get_prints_the_value_and_ends_the_line_only_on_a_terminal() {
    for (value, on_terminal) in [
        ("no newline", "no newline\n"),
        ("two\nlines\n", "two\nlines\n"),
        ("\x1b[1m\0", "\\u{1b}[1m\\u{0}\n"),
        ("a\r\nb\r\u{9b}\u{202e}", "a\nb\\r\\u{9b}\\u{202e}\n"),
        ("", "\n"),
    ] {
        let answer = || read(value, "text/plain", "register");
        assert_eq!(exchange(answer(), &["get", "b/k"]).1.unwrap(), value);
        assert_eq!(run_at_terminal(answer(), &["get", "b/k"]), on_terminal);
        assert_eq!(run_at_terminal(answer(), &["get", "b/k", "--raw"]), value);
    }
}

#[test]
fn a_write_prints_its_result_as_text_on_a_terminal() {
    assert_eq!(run_at_terminal(done(), &["put", "b/k", "v"]), "ok\n");
    assert_eq!(run_at_terminal(response("200 OK", &[], "1205"), &["inc", "b/k"]), "1205\n");
    let changed = response("200 OK", &[], "{\"added\":2,\"removed\":0}");
    assert_eq!(run_at_terminal(changed, &["add", "b/k", "m"]), "added 2, removed 0\n");
    assert_eq!(
        run_at_terminal(done(), &["del", "b/k", "--json"]),
        "{\"key\":\"b/k\",\"ok\":true,\"context\":\"ctx\"}\n"
    );
}

#[test]
fn a_level_is_sent_and_an_unconfirmed_write_prints_its_result() {
    let words = ["get", "b/k", "--consistency", "quorum", "--max-staleness", "500ms"];
    let (request, _) = exchange(read("v", "text/plain", "register"), &words);
    assert_eq!(request.line, "GET /v1/kv/b/k?consistency=quorum&max_staleness=500ms HTTP/1.1");
    let accepted = response("202 Accepted", &[], r#"{"acks":1,"wanted":2,"value":1205}"#);
    let (request, ended) = exchange(accepted, &["inc", "b/k", "--consistency", "all"]);
    assert_eq!(request.line, "POST /v1/kv/b/k?consistency=all HTTP/1.1");
    assert_eq!(ended.unwrap(), "{\"key\":\"b/k\",\"value\":1205}\n");
}

#[test]
fn inspect_prints_the_json_of_the_node_for_programs() {
    let json = r#"{"agree":true,"replicas":[{"n":1.50}]}"#;
    let answer = response("200 OK", &[("content-type", "application/json")], json);
    let (request, ended) = exchange(answer.clone(), &["inspect", "users/4 2"]);
    assert_eq!(request.line, "GET /v1/inspect/users/4%202 HTTP/1.1");
    assert_eq!(ended.unwrap(), format!("{json}\n"));
    assert_eq!(run_at_terminal(answer, &["inspect", "users/42", "--json"]), format!("{json}\n"));
}

#[test]
fn del_sends_no_body() {
    let (request, ended) = exchange(response("204 No Content", &[], ""), &["del", "b/k", "--context", "tok"]);
    assert_eq!(request.line, "DELETE /v1/kv/b/k HTTP/1.1");
    assert_eq!((request.header("meridian-context"), request.header("content-length")), (Some("tok"), None));
    assert_eq!(ended.unwrap(), "{\"key\":\"b/k\",\"ok\":true}\n");
}

#[test]
fn inc_adds_one_or_the_given_number() {
    let counted = || response("200 OK", &[("content-type", "application/json")], "1205");
    for (words, by) in [(&["inc", "b/k"][..], 1), (&["inc", "b/k", "5"], 5), (&["inc", "b/k", "-5"], -5)] {
        let (request, ended) = exchange(counted(), words);
        assert_eq!(request.line, "POST /v1/kv/b/k HTTP/1.1");
        assert_eq!(request.body, format!("{{\"by\":{by},\"op\":\"increment\"}}"));
        assert_eq!(request.header("content-type"), Some("application/json"));
        assert_eq!(ended.unwrap(), "{\"key\":\"b/k\",\"value\":1205}\n");
    }
}

#[test]
fn add_and_rem_print_the_number_of_changes() {
    let changed = || response("200 OK", &[], "{\"added\":2,\"removed\":0}");
    let (request, ended) = exchange(changed(), &["add", "b/k", "opera", "a \"b\""]);
    assert_eq!(request.body, "{\"members\":[\"opera\",\"a \\\"b\\\"\"],\"op\":\"add\"}");
    assert_eq!(ended.unwrap(), "{\"key\":\"b/k\",\"added\":2,\"removed\":0}\n");
    let (request, _) = exchange(changed(), &["rem", "b/k", "opera", "--context", "tok"]);
    assert_eq!(request.body, "{\"members\":[\"opera\"],\"op\":\"remove\"}");
    assert_eq!(request.header("meridian-context"), Some("tok"));
}

#[test]
fn any_key_is_sent_unchanged() {
    for (key, path) in [("b/a b/c?d%2e", "/v1/kv/b/a%20b/c%3Fd%252e"), ("b/../x", "/v1/kv/b?key64=Li4veA")] {
        let (request, ended) = exchange(done(), &["del", key]);
        assert_eq!(request.line, format!("DELETE {path} HTTP/1.1"));
        assert!(ended.unwrap().starts_with(&format!("{{\"key\":\"{key}\",")));
    }
    let node = FakeNode::answers(done());
    let words = [OsStr::new("del"), OsStr::from_bytes(b"b/\xff"), OsStr::new("--type"), OsStr::new("set")];
    let ended = run_words(&words, &node.endpoint, b"", None).unwrap();
    assert_eq!(node.received().line, "DELETE /v1/kv/b?key64=_w&type=set HTTP/1.1");
    assert_eq!(ended, "{\"bucket\":\"b\",\"key64\":\"_w\",\"ok\":true,\"context\":\"ctx\"}\n");
}

#[test]
fn json_on_a_terminal_has_no_control_characters_and_the_same_meaning() {
    let text = "\"\u{9b}\x7f\u{202e}\"";
    let listing = format!(r#"{{"keys":[{{"key":{text},"type":"set"}}]}}"#);
    for (body, words) in [
        (text, ["get", "b/k", "--json"]),
        (text, ["inspect", "b/k", "--json"]),
        (&listing, ["ls", "b", "--json"]),
    ] {
        let answer = || read(body, "application/json", "register");
        assert!(run_at_terminal(answer(), &words).contains(r#""\u009b\u007f\u202e""#), "{words:?}");
        assert!(exchange(answer(), &words).1.unwrap().contains(text), "{words:?}");
    }
    assert_eq!(run_at_terminal(read(b"\x9b2J", "image/png", "register"), &["get", "b/k"]), "\\x9b2J\n");
}
