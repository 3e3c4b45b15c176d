//! Chains of increments, restores to a time, and encrypted backups.

use super::{folder, listed, refused, runbook, send, start};
use crate::transfer::{RECORDS, framed, import, summary};
use meridian_harness::{NodeProcess, Output, Program, Scratch, Signal, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

/// Runs a command in the directory of the test.
fn run(node: &NodeProcess, scratch: &Scratch, line: &str) -> Output {
    node.cli(&[]).words(line).current_dir(scratch.path()).output().expect("it runs")
}

/// Returns the files of the first chain whose names begin with a text.
fn files(scratch: &Scratch, start: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(&listed(&folder(scratch, "all"))[0].0).expect("a folder");
    let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("an entry").path()));
    paths.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(start)));
    paths.sort();
    paths
}

#[test]
fn the_runbook_undoes_a_delete() {
    runbook::undo_a_delete(&Scratch::new("chain-runbook"), "backups/chains", |command| command);
}

#[test]
fn an_increment_has_only_the_changes_and_each_time_restores_keys_policies_and_tokens() {
    let scratch = Scratch::new("chain-changes");
    let (old, new) = (start(&scratch, "old", "8"), start(&scratch, "new", "2"));
    let add = || summary(run(&old, &scratch, "backup --to all --full-every 1h --data-dir old/data"));
    send(&old, "PUT", "/v1/kv/b/gone", "1");
    send(&old, "PUT", "/v1/kv/c/timed", "1");
    send(&old, "PUT", "/v1/buckets/forgotten", "{}");
    add();
    summary(import(&old, &scratch, "b", &framed(RECORDS), &[]));
    send(&old, "DELETE", "/v1/kv/b/gone", "");
    let first = add();
    assert_eq!(
        (&first["keys"], &first["deleted"], &first["whole_parts"]),
        (&json!(13), &json!(1), &json!(0))
    );
    old.prints(&["del", "b", "--all", "--yes"]);
    send(&old, "POST", "/v1/kv/c/timed", r#"{"op":"expire","ttl":"1h"}"#);
    send(&old, "DELETE", "/v1/buckets/forgotten", "");
    summary(run(&old, &scratch, "token create app --allow read --data-dir old/data --json"));
    add();
    assert_eq!((&add()["increment"], &add()["keys"]), (&json!(3), &json!(0)));

    let at_first = format!("restore --from all --at {}", first["began"].as_str().unwrap());
    let output = run(&new, &scratch, &at_first);
    assert!(output.stderr.contains(": increment 1 in all/"), "{output:?}");
    let restored = summary(output);
    assert_eq!((&restored["backup"], &restored["policies"]), (&first["began"], &json!(1)));
    assert_eq!(new.prints(&["export", "b"]), framed(RECORDS));
    let expires = || new.get("/v1/kv/c/timed").unwrap().header("meridian-expires-in").is_some();
    assert!(!expires());
    let restored =
        summary(run(&new, &scratch, "restore --from all --at now --yes --with-tokens --data-dir new/data"));
    assert_eq!([&restored["restored"], &restored["policies"], &restored["tokens"]], [1, 0, 1]);
    assert!(expires());
    refused(run(&new, &scratch, "restore --from all --at now --bucket b"), "an earlier --at may have it");
    refused(run(&new, &scratch, "restore --from all --at 2020-01-01"), "its first backup began at");
    refused(run(&new, &scratch, "restore --from all"), "add --at now");
    assert_eq!(summary(run(&new, &scratch, "backup list all"))["times"].as_array().unwrap().len(), 5);
}

#[test]
fn only_missing_leaves_every_type_alone_and_a_dry_run_writes_nothing() {
    let scratch = Scratch::new("chain-missing");
    let node = start(&scratch, "node", "4");
    let counters = (0..1_200).map(|at| {
        format!("{}\n", json!({"key": "0", "path": [format!("{at:04}")], "type": "counter", "value": 2}))
    });
    let plain =
        (0..1_100).map(|at| format!("{}\n", json!({"key": format!("1/{at:04}"), "type": "max", "value": 2})));
    let all = counters.chain(plain).collect::<String>() + RECORDS;
    summary(import(&node, &scratch, "b", &all, &[]));
    send(&node, "PUT", "/v1/buckets/b", r#"{"ttl":"1h"}"#);
    let before = node.prints(&["export", "b"]);
    summary(run(&node, &scratch, "backup --to one"));
    // An unoptimized node computes for over a second on a batch of these counters, and shares the
    // processor with other tests. So restoring and deleting them may take as long as the import.
    let restore =
        |options: &str| summary(run(&node, &scratch, &format!("restore --from one --timeout=60s {options}")));
    let kept = restore("--only-missing");
    assert_eq!([&kept["restored"], &kept["skipped_existing"], &kept["policies"]], [0, 1_114, 0]);

    node.prints(&["del", "b", "--all", "--yes", "--timeout=60s"]);
    node.prints(&["bucket", "forget", "b"]);
    send(&node, "PUT", "/v1/kv/b/counter", "newer");
    let planned = restore("--dry-run --bucket b --prefix c");
    let keys = |key: &str| json!({"keys": 1, "examples": [key]});
    assert_eq!(planned["dry_run"], json!({"b": {"create": keys("counter0"), "replace": keys("counter")}}));
    assert_eq!(node.get("/v1/kv/b").unwrap().json()["keys"].as_array().unwrap().len(), 1);
    refused(
        run(&node, &scratch, "restore --from one --bucket b --prefix b/m"),
        "no key of the bucket begins",
    );
    let restored = restore("--only-missing --bucket b --prefix m");
    assert_eq!([&restored["restored"], &restored["policies"]], [4, 0]);
    let restored = restore("--only-missing");
    assert_eq!([&restored["restored"], &restored["skipped_existing"], &restored["policies"]], [1_109, 5, 1]);
    assert_eq!(node.prints(&["get", "b/counter"]), "newer");
    restore("--bucket b --prefix counter --yes");
    assert!(node.prints(&["export", "b"]) == before);
}

#[test]
fn a_wrong_key_a_changed_byte_and_a_missing_file_are_refused_before_anything_is_written() {
    for options in ["", "--key-file key"] {
        let scratch = Scratch::new("chain-damage");
        let (old, new) = (start(&scratch, "old", "1"), start(&scratch, "new", "1"));
        run(&old, &scratch, "backup keygen key").assert_exit(0, "");
        for key in ["a", "b", "c"] {
            send(&old, "PUT", &format!("/v1/kv/b/{key}"), "a secret");
            summary(run(&old, &scratch, &format!("backup --to all --full-every 1h {options}")));
        }
        let restore = || run(&new, &scratch, &format!("restore --from all --at now {options}"));
        let all = files(&scratch, "");
        for file in &all {
            let bytes = fs::read(file).unwrap();
            assert!(options.is_empty() || !String::from_utf8_lossy(&bytes).contains("secret"), "{file:?}");
            // A restore to an increment needs no summary of the full backup.
            if file.ends_with("summary.json") {
                continue;
            }
            for at in [1, bytes.len() / 2, bytes.len() - 4] {
                let mut changed = bytes.clone();
                changed[at] ^= 1;
                fs::write(file, changed).unwrap();
                refused(restore(), "Nothing was written");
            }
            fs::remove_file(file).unwrap();
            // Without its newest increment, a chain is the one that it was before.
            if !file.to_string_lossy().contains("-000002-") {
                refused(restore(), "is missing");
            }
            fs::write(file, bytes).unwrap();
        }
        if !options.is_empty() {
            run(&old, &scratch, "backup keygen other").assert_exit(0, "");
            refused(
                run(&new, &scratch, "restore --from all --at now --key-file other"),
                "does not have the key",
            );
            refused(run(&new, &scratch, "restore --from all --at now"), "it is encrypted: give --key-file");
            refused(run(&old, &scratch, "backup keygen key"), "cannot create key");
        }
        assert_eq!(new.prints(&["export", "b"]), framed(""));
        assert_eq!(summary(restore())["restored"], 3);
    }
}

#[test]
fn a_schedule_goes_on_after_a_kill_and_keeps_whole_chains() {
    let scratch = Scratch::new("chain-schedule");
    let node = start(&scratch, "node", "2");
    let root = folder(&scratch, "all");
    send(&node, "PUT", "/v1/kv/b/k", "v");
    let schedule = |full_every: &str| {
        node.cli(&[
            "backup",
            "--to",
            &root,
            "--every=1s",
            "--keep=1",
            "--compress",
            "--full-every",
            full_every,
        ])
        .start()
        .unwrap()
    };
    let number = |line: anyhow::Result<String>| {
        serde_json::from_str::<Value>(&line.unwrap()).unwrap()["increment"].as_u64()
    };
    let mut first = schedule("1h");
    assert_eq!([number(first.line()), number(first.line())], [None, Some(1)]);
    first.kill().unwrap();
    // Only an increment has this bucket.
    send(&node, "PUT", "/v1/kv/brief/k", "v");
    let mut second = schedule("1h");
    assert!(number(second.line()) >= Some(2));
    second.signal(Signal::TERM).unwrap();
    second.wait().unwrap();
    let [(chain, true)] = &listed(&root)[..] else { panic!("{:?}", listed(&root)) };
    let verified = summary(Program::meridian().args(["backup", "verify", chain]).output().unwrap());
    assert_eq!(verified["buckets"], json!({"b": 1, "brief": 1}));

    send(&node, "DELETE", "/v1/kv/brief/k", "");
    let third = schedule("2s");
    third.wait_for_log(&format!(
        "{chain} is not deleted: it is the last backup with keys of the bucket `brief`"
    ));
    send(&node, "PUT", "/v1/kv/brief/k", "v");
    wait_until(|| !fs::exists(chain).unwrap(), || third.log());
}

#[test]
fn a_late_increment_of_a_second_schedule_damages_no_chain() {
    let scratch = Scratch::new("chain-fork");
    let node = start(&scratch, "node", "1");
    let add = |key: &str| {
        send(&node, "PUT", &format!("/v1/kv/b/{key}"), "v");
        summary(run(&node, &scratch, "backup --to all --full-every 1h"))["increment"].take()
    };
    add("a");
    add("b");
    let (late, aside) = (files(&scratch, "increment").remove(0), folder(&scratch, "aside"));
    fs::rename(&late, &aside).unwrap();
    assert_eq!([add("c"), add("d")], [1, 2]);
    fs::rename(&aside, &late).unwrap();
    assert_eq!(add("e"), 3);
    assert_eq!(summary(run(&node, &scratch, "backup verify all --at now"))["keys"], 5);
}

#[test]
fn a_chain_that_cannot_go_on_is_followed_by_a_new_one() {
    let scratch = Scratch::new("chain-broken");
    let node = start(&scratch, "node", "1");
    let add = || run(&node, &scratch, "backup --to all --full-every 1h");
    (0..3).for_each(|_| drop(summary(add())));
    fs::remove_file(&files(&scratch, "increment")[0]).unwrap();
    let output = add();
    assert!(output.ended_with(0, "cannot go on: increment 1 is missing. A new chain begins"), "{output:?}");
    assert_eq!(summary(add())["increment"], 1);
    assert_eq!(Vec::from_iter(listed(&folder(&scratch, "all")).iter().map(|it| it.1)), [false, true]);
}

#[test]
fn another_key_or_another_cluster_begins_a_new_chain_and_a_restore_names_the_one_with_more() {
    let scratch = Scratch::new("chain-others");
    let (old, new) = (start(&scratch, "old", "1"), start(&scratch, "new", "1"));
    for name in ["first", "second"] {
        run(&old, &scratch, &format!("backup keygen {name}")).assert_exit(0, "");
    }
    let [first, second] = ["first", "second"].map(|name| fs::read_to_string(folder(&scratch, name)).unwrap());
    let add = |node, keys: &str| {
        fs::write(folder(&scratch, "key"), keys).unwrap();
        summary(run(node, &scratch, "backup --to all --full-every 1h --key-file key"))
    };
    send(&old, "PUT", "/v1/kv/b/k", "v");
    add(&old, &first);
    assert_eq!(add(&old, &format!("\u{feff}# ours\r\n\r\n {}\r\n", first.trim()))["increment"], 1);
    let both = first + &second;
    let last = add(&old, &both);
    assert_eq!([&last["increment"], &add(&new, &both)["increment"]], [&Value::Null; 2]);
    assert_eq!(add(&new, &both)["increment"], 1);
    let began = last["began"].as_str().unwrap();
    let empty = run(&new, &scratch, "restore --from all --at now --key-file second");
    assert!(empty.ended_with(0, &format!("lacks writes that the one of {began} has")), "{empty:?}");
    let restored = run(&new, &scratch, &format!("restore --from all --at {began} --key-file second"));
    assert_eq!(summary(restored)["restored"], 1);
    add(&old, &both);
    refused(
        run(&new, &scratch, "backup verify all --at now --key-file key"),
        "backups of different clusters",
    );
}

#[test]
fn an_interrupted_restore_of_missing_keys_names_the_one_that_is_incomplete() {
    let scratch = Scratch::new("chain-interrupted");
    let node = start(&scratch, "node", "1");
    let members = |page: usize| Vec::from_iter((0..1_000).map(|at| format!("{page:02}{at:03}")));
    let pages =
        (0..50).map(|page| format!("{}\n", json!({"key": "large", "type": "set", "value": members(page)})));
    summary(import(&node, &scratch, "b", &pages.collect::<String>(), &[]));
    summary(run(&node, &scratch, "backup --to one"));
    let restore = node.cli(&[]).words("restore --from one --bucket b --into c --only-missing");
    let restore = restore.current_dir(scratch.path()).start().unwrap();
    wait_until(|| node.get("/v1/kv/c/large?limit=1").unwrap().status == 200, || restore.log());
    node.freeze().unwrap();
    restore.signal(Signal::INT).unwrap();
    refused(restore.finish().unwrap(), "Delete c/large, which may be incomplete");
}
