//! The commands that a new user guesses, and their output on a real terminal.

use meridian_harness::{NodeProcess, Program, Scratch, binary};

/// Returns what a command prints on a terminal, which `script` of util-linux provides.
fn on_terminal(node: &NodeProcess, line: &str) -> String {
    let script = Program::new("script").args(["-qec", &format!("\"$PROGRAM\" {line}"), "/dev/null"]);
    let script = script.env("PROGRAM", binary()).env("MERIDIAN_ENDPOINTS", node.url()).env("NO_COLOR", "1");
    script.output().expect("it runs").stdout.replace('\r', "")
}

#[test]
fn the_help_and_the_version_need_no_option() {
    let help = Program::meridian().arg("--help").run().unwrap();
    assert!(help.contains("\nOperate a cluster:\n  status ") && !help.contains('\x1b'), "{help}");
    let bare = Program::meridian().output().unwrap();
    assert_eq!((bare.code(), bare.stderr.trim_end()), (Some(2), help.trim_end()));
    let [word, option] = ["version", "--version"].map(|word| Program::meridian().arg(word).run().unwrap());
    assert_eq!(word, option);
    Program::meridian().arg("serve").output().unwrap().assert_exit(2, "`meridian start`");
}

#[test]
fn the_usual_guesses_work() {
    let scratch = Scratch::new("cli-guesses");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    node.prints(&["set", "users/42", "Ada"]);
    assert_eq!(node.prints(&["incr", "users/visits"]), r#"{"key":"users/visits","value":1}"#);
    assert_eq!(node.prints(&["keys", "users/"]).lines().count(), 2);
    assert_eq!(node.prints(&["list", "users/v"]), r#"{"key":"visits","type":"counter"}"#);
    assert!(node.prints(&["status"]).contains(r#""members":"#));
    node.prints(&["delete", "users/42"]);
    assert_eq!(node.prints(&["del", "users", "--all", "-y"]), r#"{"bucket":"users","deleted":1}"#);
}

#[test]
fn ttl_shows_the_time_to_live_even_of_a_collection_that_needs_pages() {
    let scratch = Scratch::new("cli-ttl");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    for thousand in 0..11 {
        let members = (0..999).map(|number| format!("{thousand}-{number}"));
        node.cli(&["add", "b/large"]).args(members).run().expect("it adds them");
    }
    node.prints(&["put", "b/small", "v"]);
    for key in ["b/small", "b/large"] {
        assert_eq!(node.prints(&["ttl", key]), format!(r#"{{"key":"{key}"}}"#));
        node.prints(&["expire", key, "2h"]);
        let printed: serde_json::Value = serde_json::from_str(&node.prints(&["ttl", key])).unwrap();
        assert!((3_600_000..=7_200_000).contains(&printed["expires_in"].as_u64().unwrap()), "{printed}");
    }
    node.cli(&["ttl", "b/none"]).output().unwrap().assert_exit(1, "key_not_found");
}

#[test]
fn a_terminal_gets_text_for_people() {
    let scratch = Scratch::new("cli-terminal");
    let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
    assert!(on_terminal(&node, "bucket list").starts_with("no buckets"));
    assert!(on_terminal(&node, "token list").starts_with("no tokens"));
    node.prints(&["inc", "stats/home", "5"]);
    assert_eq!(node.prints(&["bucket", "list"]), "", "a program gets only policies");
    node.prints(&["bucket", "declare", "sessions", "--ttl", "30m"]);
    let table = on_terminal(&node, "bucket list");
    let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert!(matches!(rows[1][..], ["sessions", "0", "0", "B", "--ttl", "30m"]), "{table}");
    assert!(matches!(rows[2][..], ["stats", "1", .., "none"]), "{table}");
    let inspected = on_terminal(&node, "inspect stats/home");
    let lines: Vec<&str> = inspected.lines().collect();
    assert!(lines[1].starts_with("n1    counter") && lines[1].ends_with("  5"), "{inspected}");
    assert!(lines.len() == 3 && lines[2].contains("all replicas agree"), "{inspected}");
}
