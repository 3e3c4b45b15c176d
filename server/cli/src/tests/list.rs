//! Commands on buckets and the cluster: requests and output.

use super::*;

fn page(json: &str) -> Vec<u8> {
    response("200 OK", &[("content-type", "application/json")], json)
}

const PAGE: &str = r#"{"keys":[
    {"key":"a/1","type":"register","value":{"n":
 12345678901234567890123.0},"content_type":"application/json","bytes":27},
    {"key64":"_w","type":"set","page_required":true},
    {"key":"m\u001b","type":"conflict","types":["counter","set"]}],
    "prefixes":["b/"],"prefixes64":["_i8"]}"#;

#[test]
fn ls_prints_a_line_of_json_for_each_entry() {
    let (request, ended) = exchange(page(PAGE), &["ls", "users"]);
    assert_eq!(request.line, "GET /v1/kv/users?limit=1000 HTTP/1.1");
    let expected = [
        r#"{"key":"a/1","type":"register","value":{"n":  12345678901234567890123.0},"content_type":"application/json","bytes":27}"#,
        r#"{"prefix":"b/"}"#,
        r#"{"key":"m\u001b","type":"conflict","types":["counter","set"]}"#,
        r#"{"prefix64":"_i8"}"#,
        r#"{"key64":"_w","type":"set","page_required":true}"#,
    ];
    let ended = ended.unwrap();
    assert_eq!(ended.lines().collect::<Vec<_>>(), expected);
    let (_, reversed) = exchange(page(PAGE), &["ls", "users", "--reverse"]);
    assert_eq!(reversed.unwrap().lines().rev().collect::<Vec<_>>(), expected);
    let (_, limited) = exchange(page(PAGE), &["ls", "users", "--limit", "2"]);
    assert_eq!(limited.unwrap().lines().collect::<Vec<_>>(), expected[..2]);
}

#[test]
fn ls_prints_a_table_on_a_terminal() {
    let shown = run_at_terminal(page(PAGE), &["ls", "users", "--values"]);
    let expected = [
        "KEY      TYPE                    BYTES  VALUE",
        "a/1      register                   27  {\"n\":  123456789012…",
        "b/",
        "m\\u{1b}  conflict: counter, set",
        "\\xfe/",
        "\\xff     set                            (too many members t…",
    ];
    assert_eq!(shown.lines().collect::<Vec<_>>(), expected, "{shown}");
    let shown = run_at_terminal(page(PAGE), &["ls", "users"]);
    assert!(shown.starts_with("KEY ") && !shown.contains("VALUE"), "{shown}");
    assert_eq!(run_at_terminal(page(r#"{"keys":[]}"#), &["ls", "users"]), "no keys\n");
    let json = run_at_terminal(page(PAGE), &["ls", "users", "--json"]);
    assert_eq!(json.lines().count(), 5);
}

#[test]
fn ls_sends_its_options() {
    let words = [
        "ls",
        "users",
        "--prefix",
        "42/",
        "--start",
        "-a",
        "--end",
        "b c",
        "--reverse",
        "--delimiter",
        "/",
        "--values",
        "--limit",
        "7",
    ];
    let (request, ended) = exchange(page(r#"{"keys":[]}"#), &words);
    let query = "limit=7&prefix=42%2F&start=-a&end=b%20c&delimiter=%2F&reverse=true&values=true";
    assert_eq!(request.line, format!("GET /v1/kv/users?{query} HTTP/1.1"));
    assert_eq!(ended.unwrap(), "", "no keys are no lines");
}

#[test]
fn a_policy_is_declared_shown_and_removed() {
    let (request, ended) = exchange(done(), &["bucket", "declare", "users", "put=multi", "observe=min"]);
    assert_eq!(request.line, "PUT /v1/buckets/users HTTP/1.1");
    assert_eq!(request.body, r#"{"defaults":{"observe":"min","put":"multi"}}"#);
    assert_eq!(ended.unwrap(), "{\"bucket\":\"users\",\"ok\":true}\n");
    let policy = r#"{"bucket":"users","declared":true,"defaults":{"observe":"min","put":"multi"}}"#;
    let (request, ended) = exchange(page(policy), &["bucket", "show", "users"]);
    assert_eq!(
        (request.line.as_str(), ended.unwrap()),
        ("GET /v1/buckets/users HTTP/1.1", format!("{policy}\n"))
    );
    assert_eq!(run_at_terminal(page(policy), &["bucket", "show", "users"]), "observe=min\nput=multi\n");
    let nothing = r#"{"bucket":"users","declared":false,"defaults":{}}"#;
    assert_eq!(exchange(page(nothing), &["bucket", "show", "users"]).1.unwrap(), format!("{nothing}\n"));
    assert_eq!(run_at_terminal(page(nothing), &["bucket", "show", "users"]), "no policy\n");
    let (request, _) = exchange(done(), &["bucket", "forget", "users"]);
    assert_eq!(request.line, "DELETE /v1/buckets/users HTTP/1.1");
}

#[test]
fn policies_are_listed() {
    let json = r#"{"buckets":[{"bucket":"a","defaults":{}},{"bucket":"users","defaults":{"observe":"min","put":"multi"}}]}"#;
    let (request, ended) = exchange(page(json), &["bucket", "list"]);
    assert_eq!(request.line, "GET /v1/buckets HTTP/1.1");
    let expected = [
        r#"{"bucket":"a","defaults":{}}"#,
        r#"{"bucket":"users","defaults":{"observe":"min","put":"multi"}}"#,
    ];
    assert_eq!(ended.unwrap().lines().collect::<Vec<_>>(), expected);
    // The fake node answers only the first request, so the keys cannot be counted.
    let table = run_at_terminal(page(json), &["bucket", "list"]);
    assert_eq!(
        table,
        "BUCKET  KEYS  SIZE  POLICY\na          ?     ?\nusers      ?     ?  observe=min put=multi\n"
    );
}

#[test]
fn convergence_determines_the_exit_code() {
    let json = |converged| format!(r#"{{"converged":{converged},"asked":3,"unreachable":[],"shards":[]}}"#);
    let (request, ended) = exchange(page(&json(true)), &["cluster", "convergence"]);
    assert_eq!(request.line, "GET /v1/cluster/convergence HTTP/1.1");
    assert_eq!(ended.unwrap(), json(true) + "\n");
    let error = exchange(page(&json(false)), &["cluster", "convergence"]).1.unwrap_err();
    assert_eq!(
        (error.to_string().as_str(), error.exit_code()),
        ("not all nodes could be compared: `meridian cluster status` shows why", 1)
    );
}

#[test]
fn batch_sends_its_input_and_prints_a_line_for_each_result() {
    let results =
        |last: &str| page(&format!("{{\"results\":[{{\"status\":200,\"value\":{{\"a\":\n1}}}},{last}]}}"));
    let missing = r#"{"status":404,"code":"key_not_found"}"#;
    let (request, ended) = exchange(results(missing), &["batch"]);
    assert_eq!((&request.line[..], &request.body[..]), ("POST /v1/batch HTTP/1.1", "from input"));
    assert_eq!(ended.unwrap(), format!("{{\"status\":200,\"value\":{{\"a\": 1}}}}\n{missing}\n"));
    let failed = r#"{"status":422,"code":"wrong_type","outcome":"not_applied"}"#;
    let error = exchange(results(failed), &["batch"]).1.unwrap_err();
    assert_eq!((error.to_string().as_str(), error.exit_code()), ("1 of 2 operations failed", 1));
}

#[test]
fn buckets_are_a_table_that_marks_estimates() {
    let buckets = r#"{"buckets":[{"bucket":"a","keys":2,"bytes":30,"exact":true},
        {"bucket":"b","keys":90000,"bytes":1250000,"exact":false},
        {"bucket":"c","keys":7,"bytes":2000,"exact":false,"more":true}]}"#;
    let shown = run_at_terminal(page(buckets), &["ls"]);
    let words: Vec<&str> = shown.split_whitespace().collect();
    assert_eq!(words.join(" "), "BUCKET KEYS SIZE a 2 30 B b ~90000 ~1.2 MB c >7 >2.0 kB");
}

#[test]
fn del_with_a_prefix_says_how_many_keys_and_asks() {
    let step = || FakeNode::answers(page(r#"{"keys":3,"unconfirmed":0}"#));
    let words = ["del", "b", "--prefix", "a/"].map(OsStr::new);
    let refused = run_words(&words, &step().endpoint, b"n\n", TERMINAL);
    assert_eq!(refused.unwrap_err().to_string(), "nothing was changed");
    let (counts, deletes) = (step(), step());
    let shown = run_words(&words, &format!("{},{}", counts.endpoint, deletes.endpoint), b"y\n", TERMINAL);
    let keys = "3 keys with the prefix `a/` in the bucket b";
    let expected = format!("This deletes {keys}, and cannot be undone.\nContinue? [y/N] deleted {keys}\n");
    assert_eq!(shown.unwrap(), expected);
    assert_eq!(counts.received().line, "POST /v1/delete/b?prefix=a%2F&dry_run=true HTTP/1.1");
    assert_eq!(deletes.received().line, "POST /v1/delete/b?prefix=a%2F HTTP/1.1");
}
