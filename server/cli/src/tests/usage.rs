//! Wrong usage, help and version.

use super::*;

#[test]
fn invalid_arguments_are_wrong_usage() {
    let long = format!("b/{}", "k".repeat(4097));
    let bad: &[&[&str]] = &[
        &[],
        &["put", "b/k"],
        &["put", "b/k", "v", "--file", "f"],
        &["put", "b/k", "v", "--content-type", "a\nb"],
        &["put", "b/k", "v", "--context", "a b"],
        &["get"],
        &["get", "users"],
        &["get", "b/"],
        &["get", "B/k"],
        &["get", &long],
        &["get", "b/k", "--context", "tok"],
        &["get", "b/k", "--endpoint", "ftp://a"],
        &["get", "b/k", "--endpoint", "http://a/v1"],
        &["inc", "b/k", "1.5"],
        &["inc", "b/k", "9223372036854775808"],
        &["add", "b/k"],
        &["add", "b/k", ""],
        &["put", "b/k", "v", "--path", "/a", "--overwrite"],
        &["get", "b/k", "--path", "a"],
        &["get", "b/k", "--path", "/a~2"],
        &["inc", "b/k", "--path", "/a//b"],
        &["get", "b/k", "--timeout", "0"],
        &["get", "b/k", "--timeout", "-1"],
        &["get", "b/k", "--timeout", "soon"],
        &["get", "b/k", "--timeout", "inf"],
        &["get", "b/k", "--overwrite"],
        &["enable", "b/k", "--context", "tok"],
        &["observe", "b/k"],
        &["observe", "b/k", "1e3"],
        &["ls", "Users/42"],
        &["ls", "users", "--limit", "0"],
        &["ls", "users", "--delimiter", ""],
        &["ls", "--prefix", "a"],
        &["del", "b", "--prefix", "--yes"],
        &["del", "b", "--prefix", "a", "--all"],
        &["del", "b", "--all", "--path", "/a"],
        &["del", "b/k", "--dry-run"],
        &["bucket"],
        &["bucket", "show"],
        &["bucket", "declare", "users"],
        &["bucket", "declare", "users", "put"],
        &["bucket", "declare", "users", "put="],
        &["completions"],
        &["completions", "cmd"],
    ];
    for words in bad {
        let words: Vec<&OsStr> = words.iter().map(OsStr::new).collect();
        assert_eq!(matches(&words).map(|_| ()).expect_err(&format!("{words:?}")).exit_code(), 2, "{words:?}");
    }
    for (endpoints, words, expected) in [
        ("ftp://a:1", &["get", "b/k"][..], "MERIDIAN_ENDPOINTS: "),
        ("", &["put", "b/k", "v", "--if-absent"], "a condition needs a bucket whose name begins"),
        ("", &["bucket", "declare", "b", "put=multi", "put=register"], "duplicate operation put"),
        (
            "",
            &["put", "b/k", "{", "--path", "/a", "--content-type", "application/json"],
            "invalid value for a field: not JSON: ",
        ),
        (
            "",
            &["put", "b/k", "v", "--path", "/a", "--content-type", "text/plain"],
            "invalid value for a field: unsupported content type",
        ),
    ] {
        let error = run_at(endpoints, words).unwrap_err();
        assert!(error.to_string().starts_with(expected) && error.exit_code() == 2, "{words:?}: {error}");
    }
}

#[test]
fn a_deletion_of_many_keys_must_be_explicit() {
    for (words, expected) in [
        (&["del", "b"][..], "expected BUCKET/KEY"),
        (&["del", "b/k", "--all"], "expected a bucket without a key"),
        (&["del", "b", "--prefix", "", "--yes"], "the prefix is empty"),
    ] {
        let error = run_at(&unreachable_endpoint(), words).unwrap_err();
        assert!(error.to_string().starts_with(expected) && error.exit_code() == 2, "{words:?}: {error}");
    }
}

#[test]
fn invalid_arguments_for_strong_keys_are_wrong_usage() {
    let bad: &[&[&str]] = &[
        &["put", "strong.b/k", "v", "--if-revision", "1", "--if-absent"],
        &["del", "strong.b/k", "--if-revision", "-1"],
        &["lock", "strong.b/k"],
        &["lock", "b/k", "--", "true"],
        &["lock", "strong.b/k", "--ttl", "500ms", "--", "true"],
        &["lock", "strong.b/k", "--wait", "soon", "--", "true"],
        &["queue", "push", "b/k", "v"],
        &["queue", "work", "strong.b/k"],
    ];
    for words in bad {
        let words: Vec<&OsStr> = words.iter().map(OsStr::new).collect();
        assert_eq!(matches(&words).map(|_| ()).expect_err(&format!("{words:?}")).exit_code(), 2, "{words:?}");
    }
}

#[test]
fn the_help_of_every_command_has_examples() {
    command().debug_assert();
    for command in command().get_subcommands() {
        let help = command.clone().render_long_help().to_string();
        assert!(help.contains(&format!("Examples:\n  meridian {}", command.get_name())), "{help}");
    }
}

#[test]
fn the_version_names_a_test_build() {
    let version = version_of("49ff53d", false);
    assert!(version.starts_with(concat!(env!("CARGO_PKG_VERSION"), " (49ff53d)")), "{version}");
    assert_eq!(version.contains("planted bugs: yes (a test build)"), PLANTED_BUGS);
}

#[test]
fn each_shell_has_a_completion_script() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = run_at("", &["completions", shell]).expect("it needs no node");
        for word in ["observe", "bucket", "delimiter", "endpoint"] {
            assert!(script.contains(word), "{shell} completes {word}");
        }
    }
}
