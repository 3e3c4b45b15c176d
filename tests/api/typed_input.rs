//! Input as people type it gives the result of the plain form, or a message with the cause.

use meridian_harness::{NodeProcess, Output, Program, Scratch};
use meridian_tests::bench::Bench;
use std::fs;
use std::path::Path;

/// Returns the binary in a directory, with no other variable than `HOME`.
fn bare(directory: &Path) -> Program {
    Program::meridian().env_clear().env("HOME", "/home/ada").current_dir(directory)
}

/// Returns the first word of an option's value in the output of `meridian config`.
fn value(output: &Output, option: &str) -> String {
    assert_eq!(output.stderr, "");
    let row = output.stdout.lines().find_map(|line| line.strip_prefix(&format!("{option} ")));
    row.and_then(|row| row.split_whitespace().next()).expect("the option has a row").into()
}

#[test]
fn options_have_the_same_forms_in_every_source() {
    let scratch = Scratch::new("typed-options");
    let dir = scratch.path();
    for (option, typed, plain) in [
        ("cache-bytes", "1GB", "1000000000"),
        ("cache-bytes", "1 GiB", "1073741824"),
        ("http-idle-timeout-ms", "30s", "30000"),
        ("scrub-interval-hours", "1w", "168"),
        ("region", "EU-West", "eu-west"),
        ("faults", "1", "true"),
        ("http", "localhost:7410", "127.0.0.1:7410"),
        ("join", "a:1, b:2,", "a:1,b:2"),
        ("log", "Warning, audit=INFO,", "warn,audit=info"),
        ("data-dir", "~/m", "/home/ada/m"),
    ] {
        assert_eq!(
            value(&bare(dir).args(["config", &format!("--{option}={typed}")]).output().unwrap(), option),
            plain
        );
        let variable = format!("MERIDIAN_{}", option.to_uppercase().replace('-', "_"));
        assert_eq!(
            value(&bare(dir).args(["config"]).envs([(&variable, typed)]).output().unwrap(), option),
            plain
        );
        fs::write(dir.join("m.toml"), format!("\u{feff}{option} = {typed:?}\r\n")).unwrap();
        assert_eq!(value(&bare(dir).args(["config", "--config=m.toml"]).output().unwrap(), option), plain);
    }
    fs::create_dir_all(dir.join("~/m")).unwrap();
    assert_eq!(
        value(&bare(dir).args(["config", "--data-dir=~/m"]).output().unwrap(), "data-dir"),
        "./~/m",
        "old data stays"
    );
    let injected = [("MERIDIAN_ZONE", ""), ("MERIDIAN_PORT", "tcp://a:1"), ("MERIDIAN_SERVICE_PORT", "1")];
    assert_eq!(value(&bare(dir).args(["config"]).envs(injected).output().unwrap(), "zone"), "not");
    for (variable, typed, code, cause) in [
        ("MERIDIAN_LOG", "verbose", 2, "the levels are"),
        ("MERIDIAN_CACHE_BYTES", "1,5GB", 2, "comma"),
        ("MERIDIAN_CACHE_BYTES", "512", 0, "only 512 bytes"),
        ("MERIDIAN_HTTP", ":7480", 2, "host is missing"),
        ("MERIDIAN_REQUIRE_TOKEN", "", 2, "true or false"),
    ] {
        let output = bare(dir).args(["config"]).envs([(variable, typed)]).output().unwrap();
        assert!(output.code() == Some(code) && output.stderr.contains(cause), "{output:?}");
    }
}

#[test]
fn requests_are_read_as_they_are_meant() {
    let bench = Bench::new("typed-http");
    let minutes = |target: &str, body: &str| {
        let answer = bench.done("POST", target, body);
        (answer.header("meridian-expires-in").unwrap().parse::<u64>().unwrap() + 30_000) / 60_000
    };
    for ttl in ["1h30m", "5400", "1.5H", "90+min"] {
        let target = format!("/v1/kv/b/n?ttl={ttl}&type=Counter&consistency=QUORUM&timeout=5");
        assert_eq!(minutes(&target, "\u{feff}{\"op\":\"Increment\",\"by\":2.0}"), 90, "{ttl}");
    }
    assert_eq!(minutes("/v1/kv/b/n", r#"{"op":"expire","ttl":600}"#), 10);
    let page = bench.with("GET", "/v1/kv/b?values=True&reverse=1&cursor=", &[("meridian-session", "")], "");
    assert_eq!(page.json()["keys"][0]["value"], 8);
    let batch = r#"{"ops":[{"bucket":"b","key":"s","op":"add","members":["a"]}]}"#;
    bench.done("POST", "/v1/batch", &format!("\u{feff}{batch}"));
    bench.reads("/v1/kv/b/s?cursor=", "set", r#"{"members":["a"]}"#);
    bench.done("PUT", "/v1/buckets/b", "\u{feff}{\"ttl\":3600}");
    assert_eq!(bench.get("/v1/buckets?cursor=").json()["buckets"][0]["ttl"], "1h");

    let post = |body: &str| bench.with("POST", "/v1/kv/b/n", &[], body);
    let keyed = |key| bench.with("PUT", "/v1/kv/b/k", &[("idempotency-key", key)], "");
    for (answer, cause) in [
        (bench.get("/v1/kv/b/n?max_staleness=500"), "no unit"),
        (post(r#"{"op":"expire","ttl":"1M"}"#), "minutes or months"),
        (post(r#"{"op":"decrement"}"#), "negative `by`"),
        (post(r#"{"op":"increment","ttl":"1m"}"#), "?ttl="),
        (post(r#"{"op":"increment","path":"/a"}"#), "`path`"),
        (post(r#"{"op":"add","members":[1]}"#), "`members`"),
        (post("{\0}\0"), "UTF-16"),
        (keyed("1700000000000:a"), "not milliseconds"),
        (keyed("0198c7f2-9c00-4000-8000-0123456789ab"), "random UUID"),
    ] {
        assert!(
            answer.status == 400 && answer.json()["detail"].as_str().unwrap().contains(cause),
            "{}",
            answer.text()
        );
    }
}

#[test]
fn commands_are_read_as_they_are_meant() {
    let scratch = Scratch::new("typed-commands");
    let node = NodeProcess::start(scratch.path(), &[]).unwrap();
    let list = format!("{0}, http://{0}/,", node.address());
    node.prints(&["set", "b/k", "v", "--timeout=1min", "--consistency=QUORUM", "--type=Multi", "--ttl=1w"]);
    assert_eq!(Program::meridian().args(["--endpoint", &list, "get", "b/k"]).output().unwrap().stdout, "v");
    let got = bare(scratch.path())
        .args(["get", "b/k"])
        .envs([("MERIDIAN_ENDPOINT", &*list), ("MERIDIAN_URL", "x")])
        .output()
        .unwrap();
    assert!(got.stdout == "v" && got.stderr.contains("MERIDIAN_URL is ignored"), "{got:?}");
    assert!(
        node.cli(&["put", "b/k", "w"]).output().unwrap().stderr.trim_end().ends_with("or use --overwrite")
    );
    node.prints(&["rm", "b/k"]);
    assert!(node.cli(&["get", "b/k"]).output().unwrap().stderr.trim_end().ends_with("does not exist"));
    node.prints(&["bucket", "declare", "s", "ttl=30min"]);
    assert!(node.prints(&["--json", "bucket", "show", "s"]).contains(r#""ttl":"30m""#));
    assert!(node.prints(&["status"]).contains(r#""healthy""#));
    let plan = node.cli(&["cluster", "plan", "--copies", " Local = 1, "]).output().unwrap();
    assert!(plan.status.success(), "{plan:?}");
}
