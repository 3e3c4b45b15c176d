//! `meridian edit`, with shell commands as the editor.

use meridian_harness::{NodeProcess, Output, Scratch, binary};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

const DOCUMENT: &str =
    r#"{"id":10769150350006150715113082367,"items":[{"qty":1,"sku":"tea"}],"price":19.990}"#;

struct Editing {
    node: NodeProcess,
    scratch: Scratch,
}

impl Editing {
    fn start(name: &str) -> Editing {
        let scratch = Scratch::new(name);
        let node = NodeProcess::start(scratch.path(), &[]).expect("it starts");
        fs::create_dir(scratch.path().join("t m p")).expect("it is created");
        node.prints(&["put", "b/d", DOCUMENT, "--type", "json"]);
        Editing { node, scratch }
    }

    /// Runs the command with a script as its editor.
    fn edit(&self, arguments: &str, script: &str) -> Output {
        let program =
            self.node.cli(&["edit"]).words(arguments).env("TMPDIR", self.scratch.path().join("t m p"));
        let program =
            program.env("MERIDIAN_ENDPOINTS", self.node.url()).env("M", binary()).env("SCRIPT", script);
        program.env("EDITOR", "false").env("VISUAL", r#"sh -c "$SCRIPT" editor"#).output().expect("it runs")
    }

    fn stored(&self, key: &str) -> String {
        self.node.prints(&["get", key])
    }

    fn drafts(&self) -> usize {
        fs::read_dir(self.scratch.path().join("t m p")).expect("it exists").count()
    }
}

#[test]
fn only_what_the_user_has_changed_is_written() {
    let editing = Editing::start("edit");
    let shown = editing.edit("b/d", r#"cat "$1""#);
    assert!(shown.stdout.ends_with("  ],\n  \"price\": 19.990\n}\n"), "{}", shown.stdout);
    assert_eq!((shown.code(), shown.stderr.trim()), (Some(0), "nothing was changed"));

    // The editor saves as on Windows, and another client writes meanwhile.
    let script = r#"text=$(sed 's/"qty": 1/"qty": 2/; s/$/\r/' "$1"); printf '\357\273\277%s' "$text" >"$1"
        "$M" merge b/d '{"new":true}'"#;
    let edited = editing.edit("b/d --id sku", script);
    assert!(
        edited.stdout.ends_with("{\"key\":\"b/d\",\"changed\":1}\n"),
        "{}{}",
        edited.stdout,
        edited.stderr
    );
    let expected =
        DOCUMENT.replace(r#""qty":1"#, r#""qty":2"#).replace(r#""price""#, r#""new":true,"price""#);
    assert_eq!(editing.stored("b/d"), expected);

    editing.edit("b/d --path /items/0/qty", r#"echo 3 >"$1""#);
    assert_eq!(editing.stored("b/d"), expected.replace(r#""qty":2"#, r#""qty":3"#));
    assert_eq!(editing.edit("b/new", r#"cat "$1""#).stdout, "{}\n");
    assert_eq!(editing.node.get("/v1/kv/b/new").unwrap().status, 404);
    editing.edit("b/new", r#"echo '{"a": " b "}' >"$1""#);
    assert_eq!((editing.stored("b/new").as_str(), editing.drafts()), (r#"{"a":" b "}"#, 0));
}

#[test]
fn no_error_loses_the_text_of_the_user() {
    let editing = Editing::start("edit-errors");
    for (text, then, code, cause) in [
        (r#"{"a":1,}"#, "", 1, "invalid JSON: "),
        (r#"{"a":1}"#, "exit 7", 1, "has failed (exit status: 7)"),
        (r#"{"price":5}"#, r#""$M" merge b/d '{"price":6}'"#, 3, "condition_failed"),
    ] {
        let output = editing.edit("b/d", &format!("printf '{text}' >\"$1\"; {then}"));
        assert!(output.code() == Some(code) && output.stderr.contains(cause), "{}", output.stderr);
        let kept = Path::new(output.stderr.trim_end().split_once("is kept in ").unwrap().1);
        assert_eq!(fs::read_to_string(kept).unwrap(), text);
        assert_eq!(kept.parent().unwrap().metadata().unwrap().permissions().mode() & 0o077, 0);
    }
    assert_eq!(editing.stored("b/d"), DOCUMENT.replace("19.990", "6"));
    assert_eq!((editing.edit("b/d", "exit 1").code(), editing.drafts()), (Some(1), 3));

    editing.node.prints(&["put", "b/register", "{}"]);
    let output = editing.edit("b/register", "echo opened");
    assert!(output.stdout.is_empty() && output.stderr.contains("with --type json"), "{}", output.stderr);
}
