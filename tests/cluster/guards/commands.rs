//! `meridian lock` and `meridian queue`, and the other commands on strong keys.

use super::{TIME_MAX, endpoints, start};
use meridian_tests::cluster::Cluster;
use meridian_tests::process::{Scratch, binary, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead as _, BufReader, Lines, Read as _, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};

/// A script that has a child. Its output ends only when both are gone.
const FAMILY: &str = "sleep 60 & echo started; wait; echo survived";

/// A running command.
struct Running {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Running {
    /// Starts `meridian` with these words, and then `sh -c SCRIPT` unless the script is empty.
    fn start(cluster: &Cluster, words: &str, script: &str, input: &str) -> Running {
        let mut command = Command::new(binary());
        command.env("MERIDIAN_ENDPOINTS", endpoints(cluster, &[0])).args(words.split(' '));
        command.args(["--", "sh", "-c", script].iter().filter(|_| !script.is_empty()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("it starts");
        child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
        Running { lines: BufReader::new(child.stdout.take().expect("a pipe")).lines(), child }
    }

    fn line(&mut self) -> String {
        self.lines.next().expect("there is another line").expect("the line is text")
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    /// Returns the exit code, the rest of the output, and the errors.
    fn end(mut self) -> (Option<i32>, String, String) {
        let output: Vec<String> = self.lines.by_ref().map(|line| line.expect("text")).collect();
        let mut errors = String::new();
        self.child.stderr.take().expect("a pipe").read_to_string(&mut errors).expect("text");
        (self.child.wait().expect("it ends").code(), output.join("\n"), errors)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("it ends");
    }
}

fn status(cluster: &Cluster, key: &str) -> u16 {
    cluster.nodes[0].get(&format!("/v1/kv/strong.app/{key}")).expect("it answers").status
}

#[test]
fn keys_show_their_revisions_once_they_are_enabled() {
    let scratch = Scratch::new("guards-revisions");
    let cluster = Cluster::start(scratch.path(), 1).expect("it starts");
    let run = |words: &str, input: &str| Running::start(&cluster, words, "", input).end();
    let (code, _, errors) = run("put strong.app/k 1", "");
    assert!(code == Some(1) && errors.contains("enable-strong"), "{errors}");
    assert_eq!(run("lock strong.app/k -- true", "").0, Some(125));
    wait_until(
        TIME_MAX,
        || run("cluster enable-strong", "").0 == Some(0),
        || run("cluster enable-strong", "").2,
    );
    let revision = |words: &str, input: &str| {
        let (_, output, errors) = run(words, input);
        let json: serde_json::Value = serde_json::from_str(&output).expect(&errors);
        json["revision"].as_u64().expect(&output)
    };
    let first = revision("put strong.app/k 1 --if-absent", "");
    let get = r#"{"atomic":true,"ops":[{"bucket":"strong.app","key":"k","get":true}]}"#;
    for (words, input) in [("get strong.app/k --json", ""), ("ls strong.app", ""), ("batch", get)] {
        assert_eq!(revision(words, input), first, "{words}");
    }
    let mut watch = Running::start(&cluster, "watch strong.app --from-start", "", "");
    assert!(watch.line().contains(&format!(r#""revision":{first}"#)));
    let (code, _, errors) = run(&format!("del strong.app/k --if-revision {}", first + 1), "");
    assert!(code == Some(3) && errors.contains("is no longer at revision"), "{errors}");
    let (code, _, errors) = run("put strong.app/k 2 --if-absent", "");
    assert!(code == Some(3) && errors.contains("the key exists"), "{errors}");
    let (code, _, errors) = run("queue push strong.app/q/ x", "");
    assert!(code == Some(2) && errors.contains("must not end with `/`"), "{errors}");
    assert_eq!(run(&format!("del strong.app/k --if-revision {first}"), "").0, Some(0));
    let deleted = watch.line();
    assert!(deleted.contains(r#""deleted":true"#));
    let mut resumed =
        Running::start(&cluster, &format!("watch strong.app --timeout 1s --since {first}"), "", "");
    assert_eq!(resumed.line(), deleted);
    drop(cluster);
    let (code, _, errors) = resumed.end();
    assert!(code == Some(1) && errors.contains("Resume with --since"), "{errors}");
}

#[test]
fn a_lock_passes_on_input_signals_and_the_exit_code() {
    let scratch = Scratch::new("guards-lock");
    let cluster = start(&scratch, 1);
    let lock = |script, input| Running::start(&cluster, "lock strong.app/k", script, input);
    let (code, output, errors) = lock("cat; echo $MERIDIAN_FENCE; exit 3", "token ").end();
    assert_eq!((code, &*output, &*errors, status(&cluster, "k")), (Some(3), "token 2", "", 404));

    let mut holder = lock("trap 'exit 9' TERM; sleep 60 & echo started; wait", "");
    assert_eq!(holder.line(), "started");
    let (code, output, errors) =
        Running::start(&cluster, "lock strong.app/k --wait 100ms", "echo ran", "").end();
    assert!(code == Some(75) && output.is_empty() && errors.contains("held by another"), "{errors}");
    holder.signal(Signal::TERM);
    assert_eq!((holder.end().0, status(&cluster, "k")), (Some(9), 404));

    let missing = Running::start(&cluster, "lock strong.app/k -- /no/such/program", "", "").end();
    assert_eq!((missing.0, status(&cluster, "k")), (Some(127), 404), "{missing:?}");
    let mut killed = lock(FAMILY, "");
    assert_eq!(killed.line(), "started");
    killed.signal(Signal::KILL);
    assert_eq!(killed.end(), (None, String::new(), String::new()));
}

#[test]
fn a_lost_lock_kills_the_command_with_its_children() {
    let scratch = Scratch::new("guards-lost");
    let mut cluster = start(&scratch, 1);
    let mut holder = Running::start(&cluster, "lock strong.app/k --ttl 2s", FAMILY, "");
    assert_eq!(holder.line(), "started");
    let mut waiter = Running::start(&cluster, "lock strong.app/k --ttl 2s --timeout 1s", "echo ran", "");
    cluster.nodes[0].kill().expect("it runs");
    let (code, output, errors) = holder.end();
    assert!(
        code == Some(76) && output.is_empty() && errors.contains("lost the lock strong.app/k"),
        "{errors}"
    );
    cluster.nodes[0].restart().expect("it starts");
    assert_eq!(waiter.line(), "ran", "a waiter outlasts the outage");
}

#[test]
fn a_holder_loses_a_key_that_is_changed_and_a_waiter_names_one_without_a_lease() {
    let scratch = Scratch::new("guards-broken");
    let cluster = start(&scratch, 1);
    let run = |words, script| Running::start(&cluster, words, script, "");
    for (change, reason) in [("del strong.app/k", "was deleted"), ("put strong.app/k x", "was overwritten")] {
        let mut holder = run("lock strong.app/k --ttl 3s", FAMILY);
        assert_eq!(holder.line(), "started");
        assert_eq!(run(change, "").end().0, Some(0));
        let (code, output, errors) = holder.end();
        assert!(code == Some(76) && output.is_empty() && errors.contains(reason), "{errors}");
    }
    let (code, _, errors) = run("lock strong.app/k --wait 0", "true").end();
    assert!(code == Some(75) && errors.contains("has no lease"), "{errors}");
    let mut waiter = run("lock strong.app/k --ttl 3s", "sleep 2; echo ran");
    let mut notice = String::new();
    BufReader::new(waiter.child.stderr.as_mut().expect("a pipe")).read_line(&mut notice).expect("text");
    assert!(notice.contains("waiting for the lock strong.app/k: its key has no lease"), "{notice}");
    assert_eq!(run("del strong.app/k", "").end().0, Some(0));
    assert_eq!(waiter.end(), (Some(0), "ran".into(), String::new()));
}

#[test]
fn a_worker_finishes_items_and_goes_on_past_one_that_fails() {
    let scratch = Scratch::new("guards-queue");
    let cluster = start(&scratch, 1);
    for item in ["bad", "good"] {
        assert_eq!(Running::start(&cluster, "queue push strong.app/q -", "", item).end().0, Some(0));
    }
    let script = r#"item=$(cat); echo "$item $MERIDIAN_ATTEMPTS"; test $item = good"#;
    let mut worker = Running::start(&cluster, "queue work strong.app/q", script, "");
    let mut lines = vec![worker.line()];
    while !lines.contains(&"good 1".into()) || !lines.contains(&"bad 2".into()) {
        assert!(lines.len() < 5, "{lines:?}");
        lines.push(worker.line());
    }
    worker.signal(Signal::INT);
    let (code, _, errors) = worker.end();
    assert!(code == Some(0) && errors.contains("failed with exit code 1"), "{errors}");
    let (_, left, _) = Running::start(&cluster, "ls strong.app --values", "", "").end();
    assert!(left.contains("bad") && !left.contains("good") && !left.contains("lease"), "{left}");
}
