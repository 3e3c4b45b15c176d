//! Output on a terminal that differs from the JSON of a node.

use super::*;

fn json(body: &str) -> Vec<u8> {
    response("200 OK", &[("content-type", "application/json")], body)
}

#[test]
fn ttl_prints_the_time_that_is_left() {
    let answer = |ms| response("200 OK", &[("meridian-expires-in", ms)], "value");
    for (ms, text) in [("250", "250ms\n"), ("1799001", "30m\n"), ("90061000", "1d1h1m1s\n")] {
        assert_eq!(run_at_terminal(answer(ms), &["ttl", "b/k"]), text);
        assert!(args::time_to_live(text.trim()).is_ok(), "`expire` takes {text}");
    }
    assert_eq!(exchange(answer("250"), &["ttl", "b/k"]).1.unwrap(), "{\"key\":\"b/k\",\"expires_in\":250}\n");
    assert!(run_at_terminal(json("1"), &["ttl", "b/k"]).contains("stays until it is deleted"));
    assert!(run_at_terminal(json("1"), &["ttl", "strong.b/k"]).contains("lease"));
}

#[test]
fn inspect_says_how_the_replicas_differ() {
    let answer = r#"{"shard":7,"agree":false,"unreachable":["n6"],"replicas":[
        {"node":"n1","digest":"0123456789","killed":["a.1"],"head":[
            {"type":"register","value":"old","wins":false},
            {"type":"register","value":"new\u001b","wins":true,"expires":"2027-01-05T00:00:00.000Z"}]},
        {"node":"n2","digest":"abcdefabcd","head":[{"type":"set"}],"member_count":2,"lacking":["a.2","a.3"]},
        {"node":"n3","digest":"1111111111","head":[{"type":"counter"}],"sum":5,"slots":[{"decimal":"0.5"}]},
        {"node":"n4","digest":"2222222222","head":[]},
        {"node":"n5","damaged":"bad\u001brow"}]}"#;
    let expected = r#"NODE  TYPE      DIGEST    CONTENT
n1    register  01234567  "new\u001b"
n2    set       abcdefab  2 members
n3    counter   11111111  5 + 0.5
n4              22222222  (no key)
n5                        (damaged)
n1 has replaced or deleted 1 write that others have
n2 has not received 2 writes that others have
n5 is damaged: bad\u{1b}row
unreachable: n6
expires at 2027-01-05T00:00:00.000Z
shard 7: the replicas differ, or not all have answered (--json prints the internal state)
"#;
    assert_eq!(run_at_terminal(json(answer), &["inspect", "b/k"]), expected);
}

#[test]
fn a_wide_collection_gets_line_breaks_and_stored_bytes_do_not() {
    let member = "m".repeat(40);
    let wide = format!(r#"["{member}","{member}"]"#);
    let answer = |kind| read(&wide, "application/json", kind);
    assert_eq!(
        run_at_terminal(answer("set"), &["get", "b/k"]),
        format!("[\n  \"{member}\",\n  \"{member}\"\n]\n")
    );
    assert_eq!(run_at_terminal(answer("register"), &["get", "b/k"]), format!("{wide}\n"));
    assert_eq!(run_at_terminal(answer("set"), &["get", "b/k", "--raw"]), wide);
    assert_eq!(exchange(answer("set"), &["get", "b/k"]).1.unwrap(), wide);
}

#[test]
fn batch_prints_a_table() {
    let results = "{\"results\":[{\"status\":200,\"value\":\"a\u{9b}\",\"context\":\"ctx\"},{\"status\":204},
        {\"status\":404,\"code\":\"key_not_found\"}]}";
    let expected = "#  STATUS         RESULT\n1  ok             \"a\\u{9b}\"\n2  ok\n3  key_not_found\n";
    assert_eq!(run_at_terminal(json(results), &["batch"]), expected);
}
