//! Client commands of the binary against a node: their output and exit codes.

use meridian_harness::{NodeProcess, Program, Scratch, binary, ports};

#[test]
fn values_are_written_and_read() {
    let scratch = Scratch::new("cli");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let put = node.prints(&["put", "users/42", r#"{"name":"Ada"}"#, "--content-type", "application/json"]);
    assert!(put.starts_with(r#"{"key":"users/42","ok":true,"context":""#), "{put}");
    let got = node.prints(&["get", "users/42", "--json"]);
    let expected =
        r#"{"key":"users/42","type":"register","value":{"name":"Ada"},"content_type":"application/json","#;
    assert!(got.starts_with(expected), "{got}");
    let value = node.cli(&["get", "users/42"]).output().unwrap().stdout;
    assert_eq!(value, r#"{"name":"Ada"}"#, "nothing is added to the value in a pipe");
    assert_eq!(node.prints(&["inc", "stats/home", "5"]), r#"{"key":"stats/home","value":5}"#);
    assert_eq!(node.prints(&["inc", "stats/home", "-7"]), r#"{"key":"stats/home","value":-2}"#);
    assert_eq!(node.prints(&["add", "t/a", "x", "y"]), r#"{"key":"t/a","added":2,"removed":0}"#);
    assert_eq!(node.prints(&["rem", "t/a", "x"]), r#"{"key":"t/a","added":0,"removed":1}"#);
    assert!(node.prints(&["get", "t/a", "--json"]).contains(r#""type":"set","value":["y"]"#));
    assert!(node.prints(&["put", "b/../.", "dots"]).contains(r#""key":"b/../.""#));
    assert_eq!(node.prints(&["get", "b/../."]), "dots");
    node.prints(&["del", "users/42"]);
    assert_eq!(node.cli(&["get", "users/42"]).output().unwrap().code(), Some(1));
}

#[test]
fn the_exit_code_is_1_after_a_failure_and_2_after_wrong_usage() {
    let scratch = Scratch::new("cli-fails");
    let mut node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    node.prints(&["inc", "b/counter"]);
    let misfit = node.cli(&["add", "b/counter", "m"]).output().unwrap();
    assert_eq!(misfit.code(), Some(1));
    assert!(misfit.stdout.is_empty());
    assert!(misfit.stderr.contains("wrong_type"), "{}", misfit.stderr);
    for bad in
        [&["put", "nobucket", "v"][..], &["inc", "b/k", "x"], &["explode"], &["get"], &["start", "--nothing"]]
    {
        assert_eq!(node.cli(bad).output().unwrap().code(), Some(2), "{bad:?}");
    }
    node.kill().expect("it runs");
    let gone = node.cli(&["get", "b/k"]).output().unwrap();
    assert_eq!(gone.code(), Some(1));
    assert!(!gone.stderr.trim().is_empty());
}

#[test]
fn the_next_endpoint_is_used_if_one_is_unreachable() {
    let scratch = Scratch::new("cli-endpoints");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let nobody = format!("http://{}", ports::unused().unwrap());
    let there = node.url();
    let output = Program::meridian()
        .args(["inc", "b/k", "3", "--endpoint", &nobody, "--endpoint", &there])
        .output()
        .unwrap();
    assert_eq!(output.stdout.trim_end(), r#"{"key":"b/k","value":3}"#, "{}", output.stderr);
}

// -- fields, flags, numbers -----------------------------------------------------------------------

#[test]
fn a_key_can_expire() {
    let scratch = Scratch::new("cli-expiry");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let expires = |args: &[&str]| node.prints(args).contains(r#""expires_in":"#);
    assert!(expires(&["put", "sessions/7", "ada", "--ttl", "30m"]));
    assert!(expires(&["get", "sessions/7", "--json"]));
    assert!(!expires(&["persist", "sessions/7"]) && !expires(&["get", "sessions/7", "--json"]));
    assert!(expires(&["expire", "sessions/7", "1h"]));
    assert!(expires(&["put", "sessions/9", "ada", "--initial-ttl", "30m"]));
    assert!(!expires(&["persist", "sessions/9"]));
    assert!(!expires(&["put", "sessions/9", "eve", "--initial-ttl", "30m"]), "the key exists");
    node.cli(&["inc", "limits/ada", "--ttl", "1m", "--initial-ttl", "1m"])
        .output()
        .unwrap()
        .assert_exit(2, "cannot be used with");
    node.cli(&["expire", "sessions/8", "1h"]).output().unwrap().assert_exit(1, "key_not_found");
    node.cli(&["expire", "sessions/7", "soon"]).output().unwrap().assert_exit(2, "30m");
}

#[test]
fn fields_of_a_map_are_written_and_read() {
    let scratch = Scratch::new("cli-fields");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let changed = r#"{"key":"users/43","changed":1}"#;
    let json = ["--content-type", "application/json"];
    for words in [
        &["put", "users/43", "London", "--path", "/address/city"][..],
        &["put", "users/43", "1.50", "--path", "/height", json[0], json[1]],
        &["inc", "users/43", "2", "--path", "/visits"],
        &["add", "users/43", "opera", "jazz", "--path", "/tags"],
        &["rem", "users/43", "jazz", "--path", "/tags"],
        &["enable", "users/43", "--path", "/news"],
        &["observe", "users/43", "7", "--path", "/best"],
        &["observe", "users/43", "-7", "--path", "/worst", "--type", "min"],
        &["put", "users/43", "slash", "--path", "/a~1b"],
    ] {
        assert_eq!(node.prints(words), changed, "{words:?}");
    }
    let got = |words: &[&str]| node.prints(&[&["get", "users/43"], words].concat());
    let whole = r#"{"a/b":"slash","address":{"city":"London"},"best":7,"height":1.50,"news":true,"tags":["opera"],"visits":2,"worst":-7}"#;
    assert_eq!(got(&[]), whole);
    assert_eq!(got(&["--path", "/address"]), r#"{"city":"London"}"#);
    assert_eq!(got(&["--path", "/tags", "--contains", "opera"]), "true");
    let city = node.prints(&["get", "users/43", "--path", "/address/city", "--json"]);
    assert!(city.starts_with(r#"{"key":"users/43","type":"register","value":"London","#), "{city}");
    for words in [
        &["reset", "users/43", "--path", "/visits"][..],
        &["clear", "users/43", "--path", "/tags"],
        &["disable", "users/43", "--path", "/news"],
        &["del", "users/43", "--path", "/address"],
        &["del", "users/43", "--path", "/a~1b"],
    ] {
        assert_eq!(node.prints(words), changed, "{words:?}");
    }
    assert_eq!(got(&[]), r#"{"best":7,"height":1.50,"news":false,"tags":[],"visits":0,"worst":-7}"#);
    node.cli(&["get", "users/43", "--path", "/address"]).output().unwrap().assert_exit(1, "field_not_found");
}

#[test]
fn flags_numbers_and_several_values_are_written_and_read() {
    let scratch = Scratch::new("cli-types");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    for (words, expected) in [
        (&["enable", "f/on"][..], r#"{"key":"f/on","value":true}"#),
        (&["disable", "f/on"], r#"{"key":"f/on","value":false}"#),
        (&["disable", "f/none"], r#"{"key":"f/none","value":false}"#),
        (&["observe", "n/high", "17"], r#"{"key":"n/high","value":17}"#),
        (&["observe", "n/high", "-3"], r#"{"key":"n/high","value":17}"#),
        (&["observe", "n/low", "-3", "--type", "min"], r#"{"key":"n/low","value":-3}"#),
        (&["observe", "n/low", "17"], r#"{"key":"n/low","value":-3}"#),
        (&["inc", "n/count", "5"], r#"{"key":"n/count","value":5}"#),
        (&["reset", "n/count"], r#"{"key":"n/count","value":0}"#),
        (&["reset", "n/none"], r#"{"key":"n/none","value":0}"#),
        (&["add", "s/tags", "a", "b"], r#"{"key":"s/tags","added":2,"removed":0}"#),
        (&["clear", "s/tags"], r#"{"key":"s/tags","added":0,"removed":2}"#),
    ] {
        assert_eq!(node.prints(words), expected, "{words:?}");
    }
    assert_eq!(node.prints(&["get", "s/tags", "--contains", "a"]), "false");
    node.prints(&["put", "m/k", "draft", "--type", "multi"]);
    node.cli(&["put", "m/k", "final"]).output().unwrap().assert_exit(1, "context_required");
    node.prints(&["put", "m/k", "final", "--overwrite"]);
    assert_eq!(node.prints(&["get", "m/k"]), "final");
}

// -- lists ----------------------------------------------------------------------------------------

/// Starts a node with 2,500 keys `key-0000` to `key-2499` in bucket `many`, and one that is not
/// UTF-8.
fn node_with_many_keys(scratch: &Scratch) -> NodeProcess {
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let mut client = node.client().expect("it listens");
    let mut put = |target: &str, body: &[u8]| {
        let answer = client.request("PUT", target, &[], body).expect("it answers");
        assert_eq!(answer.status, 204, "{}", answer.text());
    };
    for number in 0..2_500 {
        put(&format!("/v1/kv/many/key-{number:04}"), number.to_string().as_bytes());
    }
    // The byte 0xff.
    put("/v1/kv/many?key64=_w", b"odd");
    node
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_ls_lists_the_keys_of_all_pages() {
    let scratch = Scratch::new("cli-ls");
    let node = node_with_many_keys(&scratch);
    let line = |number: u32| {
        let bytes = number.to_string().len();
        let kind = r#""type":"register","content_type":"text/plain; charset=utf-8""#;
        format!(r#"{{"key":"key-{number:04}",{kind},"bytes":{bytes}}}"#)
    };
    let listed = node.prints(&["ls", "many"]);
    let mut expected: Vec<String> = (0..2_500).map(line).collect();
    expected.push(
        r#"{"key64":"_w","type":"register","content_type":"text/plain; charset=utf-8","bytes":3}"#.into(),
    );
    assert!(listed.lines().eq(&expected), "{:.500}", listed);
    let reversed = node.prints(&["ls", "many", "--reverse", "--limit", "1001"]);
    assert!(reversed.lines().eq(expected.iter().rev().take(1_001)), "{reversed:.500}");
    let some = node.prints(&["ls", "many", "--start", "key-0100", "--end", "key-0200", "--limit", "7"]);
    assert!(some.lines().eq(&expected[100..107]), "{some}");
    assert_eq!(node.prints(&["ls", "many", "--prefix", "key-24", "--limit", "5000"]).lines().count(), 100);
    assert_eq!(node.prints(&["ls", "nothing"]), "");
    assert!(!listed.contains('\u{1b}'), "no colours without a terminal");
}

#[test]
fn ls_prints_prefixes_and_values() {
    let scratch = Scratch::new("cli-ls-values");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let long = "12345678901234567890123.0";
    node.prints(&["put", "b/a", &format!("{{\n \"n\": {long}\n}}"), "--content-type", "application/json"]);
    node.prints(&["add", "b/m/tags", "x"]);
    node.prints(&["inc", "b/m/n"]);
    node.prints(&["put", "b/z", "text"]);
    let listed = node.prints(&["ls", "b", "--delimiter", "/", "--values"]);
    let lines: Vec<&str> = listed.lines().collect();
    assert_eq!(lines.len(), 3, "a value with lines is one of them: {listed}");
    assert!(lines[0].contains(&format!(r#""n": {long}"#)), "numbers keep their text: {listed}");
    assert_eq!(lines[1], r#"{"prefix":"m/"}"#);
    assert!(lines[2].contains(r#""value":"text""#), "{listed}");
    let below = node.prints(&["ls", "b", "--prefix", "m/", "--values"]);
    assert_eq!(
        below.lines().collect::<Vec<_>>(),
        [r#"{"key":"m/n","type":"counter","value":1}"#, r#"{"key":"m/tags","type":"set","value":["x"]}"#]
    );
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_ls_succeeds_if_its_reader_stops_early() {
    let scratch = Scratch::new("cli-pipe");
    let node = node_with_many_keys(&scratch);
    let shell =
        Program::new("bash").args(["-c", r#"set -o pipefail; "$0" ls many | head -n 1"#]).arg(binary());
    let ended = shell.env("MERIDIAN_ENDPOINTS", node.url()).output().expect("it runs");
    assert!(ended.stdout.contains("key-0000"), "{ended:?}");
    assert_eq!((ended.code(), &*ended.stderr), (Some(0), ""));
}

// -- buckets, completions, time -------------------------------------------------------------------

#[test]
fn a_policy_is_declared_shown_and_removed() {
    let scratch = Scratch::new("cli-bucket");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let declared = r#"{"bucket":"users","declared":true,"defaults":{"observe":"min","put":"multi"}}"#;
    let nothing = r#"{"bucket":"users","declared":false,"defaults":{}}"#;
    let done = r#"{"bucket":"users","ok":true}"#;
    assert_eq!(node.prints(&["bucket", "show", "users"]), nothing);
    assert_eq!(node.prints(&["bucket", "declare", "users", "put=multi", "observe=min"]), done);
    assert_eq!(node.prints(&["bucket", "show", "users"]), declared);
    node.prints(&["observe", "users/low", "4"]);
    assert_eq!(node.prints(&["observe", "users/low", "9"]), r#"{"key":"users/low","value":4}"#);
    for number in 0..101 {
        node.prints(&["bucket", "declare", &format!("b{number:03}"), "put=register"]);
    }
    let listed = node.prints(&["bucket", "list"]);
    assert_eq!(listed.lines().count(), 102, "beyond a page: {listed}");
    assert_eq!(listed.lines().next(), Some(r#"{"bucket":"b000","defaults":{"put":"register"}}"#));
    assert_eq!(node.prints(&["bucket", "forget", "users"]), done);
    assert_eq!(node.prints(&["bucket", "show", "users"]), nothing);
    node.prints(&["bucket", "declare", "sessions", "--ttl", "30m"]);
    let sessions = r#"{"bucket":"sessions","declared":true,"defaults":{},"ttl":"30m"}"#;
    assert_eq!(node.prints(&["bucket", "show", "sessions"]), sessions);
    node.cli(&["bucket", "declare", "users", "put=set"]).output().unwrap().assert_exit(1, "body_invalid");
}

#[test]
fn the_state_of_the_cluster_is_printed_as_json() {
    let scratch = Scratch::new("cli-cluster");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    let status: serde_json::Value =
        serde_json::from_str(&node.prints(&["cluster", "status"])).expect("it prints JSON");
    assert_eq!((&status["node"], &status["members"][0]["state"]), (&"n1".into(), &"self".into()));
    let agree = node.prints(&["cluster", "convergence"]);
    assert!(agree.starts_with(r#"{"converged":true,"#), "{agree}");
}

#[test]
fn bash_accepts_its_completion_script() {
    let script = Program::meridian().args(["completions", "bash"]).output().unwrap().stdout;
    Program::new("bash").arg("-n").input(&script).run().expect("bash reads it");
    assert!(script.contains("observe"));
    assert_eq!(Program::meridian().args(["completions", "cmd"]).output().unwrap().code(), Some(2));
}

#[test]
#[cfg(debug_assertions)]
fn the_quick_build_says_that_it_is_unoptimized_and_the_benchmarks_refuse_it() {
    let version = Program::meridian().arg("--version").run().unwrap();
    assert!(version.lines().next().unwrap().ends_with(", unoptimized)"), "{version}");
    let refusal = meridian_harness::optimized(binary()).unwrap_err().to_string();
    assert!(refusal.contains("is unoptimized") && refusal.contains("make build"), "{refusal}");
    let scratch = Scratch::new("quick-build");
    let node = NodeProcess::start(scratch.path(), &[]).unwrap();
    assert!(node.log().lines().next().unwrap().contains("unoptimized and slow"), "{}", node.log());
    assert_eq!(node.metric("meridian_unoptimized").unwrap(), 1);
}

// -- without a node -------------------------------------------------------------------------------

#[test]
fn config_prints_the_value_and_source_of_each_option() {
    let output = Program::meridian().args(["config", "--name", "n7"]).output().unwrap();
    let table = output.stdout;
    let row = |name: &str| table.lines().find(|line| line.trim_start().starts_with(name)).unwrap_or("");
    assert!(row("name").contains("n7") && row("name").contains("command line"), "{table}");
    assert!(row("http ").contains("127.0.0.1:7480") && row("http ").contains("default"), "{table}");
}
