//! `meridian lock` and `meridian queue`, and the other commands on strong keys.

use super::start;
use anyhow::Result;
use meridian_harness::{Cluster, Program, Scratch, Signal, binary, eventually};

/// A script that has a child. Its output ends only when both are gone.
const FAMILY: &str = "sleep 60 & echo started; wait; echo survived";

/// Returns `meridian` with these words, and then `sh -c SCRIPT` unless the script is empty.
fn cli(cluster: &Cluster, words: &str, script: &str) -> Program {
    let shell = ["--", "sh", "-c", script].into_iter().filter(|_| !script.is_empty());
    cluster.nodes[0].cli(&[]).words(words).args(shell).input("")
}

fn status(cluster: &Cluster, key: &str) -> u16 {
    cluster.nodes[0].get(&format!("/v1/kv/strong.app/{key}")).expect("it answers").status
}

#[test]
fn keys_show_their_revisions_once_they_are_enabled() -> Result<()> {
    let scratch = Scratch::new("guards-revisions");
    let cluster = Cluster::start(scratch.path(), 1)?;
    let cli = |words: &str| cli(&cluster, words, "");
    cli("put strong.app/k 1").output()?.assert_exit(1, "enable-strong");
    cli("lock strong.app/k -- true").output()?.assert_exit(125, "");
    eventually(|| cli("cluster enable-strong").run())?;
    let revision = |words: &str, input: &str| {
        let output = cli(words).input(input).run().unwrap();
        serde_json::from_str::<serde_json::Value>(&output).unwrap()["revision"].as_u64().expect(&output)
    };
    let first = revision("put strong.app/k 1 --if-absent", "");
    let get = r#"{"atomic":true,"ops":[{"bucket":"strong.app","key":"k","get":true}]}"#;
    for (words, input) in [("get strong.app/k --json", ""), ("ls strong.app", ""), ("batch", get)] {
        assert_eq!(revision(words, input), first, "{words}");
    }
    let mut watch = cli("watch strong.app --from-start").start()?;
    assert!(watch.line()?.contains(&format!(r#""revision":{first}"#)));
    cli(&format!("del strong.app/k --if-revision {}", first + 1))
        .output()?
        .assert_exit(3, "is no longer at revision");
    cli("put strong.app/k 2 --if-absent").output()?.assert_exit(3, "the key exists");
    cli("queue push strong.app/q/ x").output()?.assert_exit(2, "must not end with `/`");
    cli(&format!("del strong.app/k --if-revision {first}")).run()?;
    let deleted = watch.line()?;
    assert!(deleted.contains(r#""deleted":true"#));
    let mut resumed = cli(&format!("watch strong.app --timeout 1s --since {first}")).start()?;
    assert_eq!(resumed.line()?, deleted);
    drop(cluster);
    resumed.finish()?.assert_exit(1, "Resume with --since");
    Ok(())
}

#[test]
fn a_lock_passes_on_input_signals_and_the_exit_code() -> Result<()> {
    let scratch = Scratch::new("guards-lock");
    let cluster = start(&scratch, 1);
    let lock = |script| cli(&cluster, "lock strong.app/k", script);
    let ended = lock("cat; echo $MERIDIAN_FENCE; exit 3").input("token ").output()?;
    assert_eq!((ended.code(), &*ended.stdout, &*ended.stderr), (Some(3), "token 2\n", ""));
    assert_eq!(status(&cluster, "k"), 404);

    let mut holder = lock("trap 'exit 9' TERM; sleep 60 & echo started; wait").start()?;
    assert_eq!(holder.line()?, "started");
    let refused = cli(&cluster, "lock strong.app/k --wait 100ms", "echo ran").output()?;
    assert_eq!(refused.assert_exit(75, "held by another"), "");
    holder.signal(Signal::TERM)?;
    assert_eq!((holder.finish()?.code(), status(&cluster, "k")), (Some(9), 404));

    cli(&cluster, "lock strong.app/k -- /no/such/program", "").output()?.assert_exit(127, "");
    assert_eq!(status(&cluster, "k"), 404);
    let mut killed = lock(FAMILY).start()?;
    assert_eq!(killed.line()?, "started");
    killed.signal(Signal::KILL)?;
    let ended = killed.finish()?;
    assert_eq!((ended.code(), &*ended.stdout, &*ended.stderr), (None, "", ""));
    Ok(())
}

#[test]
fn a_command_leads_its_group_and_dies_with_meridian_from_its_first_moment() -> Result<()> {
    let scratch = Scratch::new("guards-gate");
    let cluster = start(&scratch, 1);
    let lock = |words: &str, script| cli(&cluster, &format!("lock strong.app/{words}"), script);
    assert_eq!(lock("k -- printenv odd.name", "").env("odd.name", "kept").run()?, "kept\n");
    lock("k", "kill -s 0 -- -$$").run()?;
    lock("k -- /dev/null", "").output()?.assert_exit(126, "cannot run /dev/null: Permission denied");
    for round in 0..20 {
        let ended = lock(&round.to_string(), "kill -s KILL $PPID; sleep 60; echo survived").output()?;
        assert_eq!((ended.code(), &*ended.stdout, &*ended.stderr), (None, "", ""));
    }
    Ok(())
}

#[test]
fn a_lost_lock_kills_the_command_with_its_children() -> Result<()> {
    let scratch = Scratch::new("guards-lost");
    let mut cluster = start(&scratch, 1);
    let mut holder = cli(&cluster, "lock strong.app/k --ttl 2s", FAMILY).start()?;
    assert_eq!(holder.line()?, "started");
    let mut waiter = cli(&cluster, "lock strong.app/k --ttl 2s --timeout 1s", "echo ran").start()?;
    cluster.nodes[0].kill()?;
    assert_eq!(holder.finish()?.assert_exit(76, "lost the lock strong.app/k"), "");
    cluster.nodes[0].restart()?;
    assert_eq!(waiter.line()?, "ran", "a waiter outlasts the outage");
    Ok(())
}

#[test]
fn a_holder_loses_a_key_that_is_changed_and_a_waiter_names_one_without_a_lease() -> Result<()> {
    let scratch = Scratch::new("guards-broken");
    let cluster = start(&scratch, 1);
    let cli = |words, script| cli(&cluster, words, script);
    for (change, reason) in [("del strong.app/k", "was deleted"), ("put strong.app/k x", "was overwritten")] {
        let mut holder = cli("lock strong.app/k --ttl 3s", FAMILY).start()?;
        assert_eq!(holder.line()?, "started");
        cli(change, "").run()?;
        assert_eq!(holder.finish()?.assert_exit(76, reason), "");
    }
    cli("lock strong.app/k --wait 0", "true").output()?.assert_exit(75, "has no lease");
    let notice = "waiting for the lock strong.app/k: its key has no lease";
    let waiter = cli("lock strong.app/k --ttl 3s", "sleep 2; echo ran").start()?;
    waiter.wait_for_log(notice);
    cli("del strong.app/k", "").run()?;
    let ended = waiter.finish()?;
    assert_eq!((ended.stderr.lines().count(), &*ended.assert_exit(0, notice)), (1, "ran\n"));
    Ok(())
}

#[test]
fn a_worker_finishes_items_and_goes_on_past_one_that_fails() -> Result<()> {
    let scratch = Scratch::new("guards-queue");
    let cluster = start(&scratch, 1);
    for item in ["bad", "good"] {
        cli(&cluster, "queue push strong.app/q -", "").input(item).run()?;
    }
    let script = r#"item=$(cat); echo "$item $MERIDIAN_ATTEMPTS"; test $item = good"#;
    let mut worker = cli(&cluster, "queue work strong.app/q", script).start()?;
    let mut lines = vec![worker.line()?];
    while !lines.contains(&"good 1".into()) || !lines.contains(&"bad 2".into()) {
        assert!(lines.len() < 5, "{lines:?}");
        lines.push(worker.line()?);
    }
    worker.signal(Signal::INT)?;
    worker.finish()?.assert_exit(0, "failed with exit code 1");
    let left = cli(&cluster, "ls strong.app --values", "").run()?;
    assert!(left.contains("bad") && !left.contains("good") && !left.contains("lease"), "{left}");
    Ok(())
}

#[test]
fn a_lock_passes_on_the_exit_code_as_the_leader_of_a_terminal() -> Result<()> {
    let scratch = Scratch::new("guards-terminal");
    let cluster = start(&scratch, 1);
    let on_terminal = "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
    let lock = Program::new("python3").args(["-c", on_terminal]).arg(binary()).words("lock strong.app/k");
    let lock = lock.args(["--endpoint", &cluster.nodes[0].url(), "--", "sh", "-c", "test -t 0 && exit 3"]);
    let ended = lock.input("").output()?;
    assert_eq!((ended.code(), &*ended.stdout, status(&cluster, "k")), (Some(3), "", 404));
    Ok(())
}
