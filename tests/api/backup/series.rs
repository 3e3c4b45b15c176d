//! Series of backups: `--keep` and `--every`.

use super::{folder, listed, send, start};
use crate::transfer::summary;
use meridian_harness::{NodeProcess, Scratch, Signal, wait_until};
use serde_json::Value;
use std::fs;

#[test]
fn a_worse_backup_replaces_no_better_one() {
    let scratch = Scratch::new("backup-worse");
    let node = start(&scratch, "node", "2");
    send(&node, "PUT", "/v1/kv/b/k", "v");
    let root = folder(&scratch, "all");
    let add = |options: &str| {
        let began =
            summary(node.cli(&["backup", "--to", &root]).words(options).output().unwrap())["began"].take();
        format!("{root}/{}", began.as_str().unwrap().replace(':', "-"))
    };
    let (good, broken) = (add("--keep=2"), add("--keep=2"));
    fs::remove_file(format!("{broken}/shard-001.jsonl")).unwrap();
    let third = add("--keep=2");
    assert_eq!(listed(&root), [(good, true), (broken, false), (third, true)]);
    let full = (add("--keep=1"), true);
    let partial = (add("--keep=1 --without-tokens"), true);
    assert_eq!(listed(&root), [full.clone(), partial]);
    send(&node, "DELETE", "/v1/kv/b/k", "");
    add("--keep=1");
    assert!(listed(&root).contains(&full), "an empty backup has replaced one with a key");
}

#[test]
fn the_last_backup_with_keys_of_a_bucket_stays() {
    let scratch = Scratch::new("backup-bucket");
    let node = start(&scratch, "node", "2");
    let root = folder(&scratch, "all");
    let add = || {
        let output = node.cli(&["backup", "--keep=2", "--to", &root]).output().unwrap();
        let warnings = output.stderr.clone();
        (format!("{root}/{}", summary(output)["began"].as_str().unwrap().replace(':', "-")), warnings)
    };
    let folders = || Vec::from_iter(listed(&root).into_iter().map(|(folder, _)| folder));
    for key in ["b/k", "users/k"] {
        send(&node, "PUT", &format!("/v1/kv/{key}"), "v");
    }
    send(&node, "PUT", "/v1/kv/sessions/k?ttl=3s", "v");
    add();
    let (last, _) = add();
    send(&node, "DELETE", "/v1/kv/users/k", "");
    // A bucket whose keys have all expired holds no backup back.
    wait_until(|| node.get("/v1/kv/sessions/k").unwrap().status == 404, || "it has not expired".into());
    let (third, warnings) = add();
    assert_eq!((folders(), warnings), (vec![last.clone(), third], String::new()));
    let spared = format!(
        "meridian: warning: {last} is not deleted: it is the last backup with keys of the bucket `users`\n"
    );
    let (fourth, warnings) = add();
    assert_eq!(warnings, spared);
    // A backup of an earlier release has no summary.
    fs::remove_file(format!("{last}/summary.json")).unwrap();
    let (fifth, warnings) = add();
    assert_eq!((folders(), warnings), (vec![last, fourth, fifth.clone()], spared));
    send(&node, "PUT", "/v1/kv/users/k", "v");
    let (sixth, _) = add();
    assert_eq!(folders(), [fifth, sixth]);
}

#[test]
fn a_failed_clean_up_repeats_no_backup() {
    let scratch = Scratch::new("backup-clean-up");
    let node = start(&scratch, "node", "2");
    send(&node, "PUT", "/v1/kv/b/k", "v");
    let root = folder(&scratch, "all");
    let backup = || node.cli(&["backup", "--keep=1", "--to", &root]);
    // A directory in place of a file cannot be deleted, not even by root.
    let block = |folder: &str| {
        let file = format!("{folder}/policies.jsonl");
        fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).map(|()| file).unwrap()
    };
    backup().run().unwrap();
    let first = block(&listed(&root)[0].0);
    backup().output().unwrap().assert_exit(0, "old ones remain: cannot delete");
    let second = block(&listed(&root)[1].0);

    let mut schedule = backup().arg("--every=1d").start().unwrap();
    let began = serde_json::from_str::<Value>(&schedule.line().unwrap()).unwrap()["began"].take();
    schedule.wait_for_log("Only the clean-up is repeated");
    [first, second].iter().try_for_each(fs::remove_dir).unwrap();
    wait_until(|| fs::read_dir(&root).unwrap().count() == 1, || schedule.log());
    assert_eq!(listed(&root), [(format!("{root}/{}", began.as_str().unwrap().replace(':', "-")), true)]);
}

#[test]
fn a_schedule_outlasts_its_node_and_deletes_only_its_own_complete_backups() {
    let scratch = Scratch::new("backup-series");
    let mut node = start(&scratch, "node", "2");
    send(&node, "PUT", "/v1/kv/b/k", "v");
    let root = folder(&scratch, "all");
    let inner = |name: &str| format!("{root}/{name}");
    let add = |node: &NodeProcess, to: &str| {
        let began = summary(node.cli(&["backup", "--keep=9", "--to", to]).output().unwrap())["began"].take();
        format!("{to}/{}", began.as_str().unwrap().replace(':', "-"))
    };
    // These stay: one by hand, one of another cluster, a renamed one, and an incomplete one.
    summary(node.cli(&["backup", "--to", &inner("2001-01-01T00-00-00Z")]).output().unwrap());
    let foreign = add(&start(&scratch, "other", "1"), &root);
    fs::rename(add(&node, &folder(&scratch, "aside")), inner("pinned")).unwrap();
    fs::create_dir(inner("2002-01-01T00-00-00Z")).unwrap();
    fs::write(inner("2002-01-01T00-00-00Z/backup.json"), "{}").unwrap();
    let others = listed(&root);
    assert!(others.len() == 4 && others.contains(&(foreign, true)) && !others[0].1, "{others:?}");

    let mut schedule =
        node.cli(&["backup", "--every=1s", "--keep=2", "--timeout=2s", "--to", &root]).start().unwrap();
    let mut next = || serde_json::from_str::<Value>(&schedule.line().unwrap()).unwrap();
    let first = next()["began"].as_str().unwrap().replace(':', "-");
    (0..3).for_each(|_| assert_eq!(next()["keys"], 1));
    node.terminate().unwrap();
    schedule.wait_for_log("The next attempt");
    node.restart().unwrap();
    send(&node, "PUT", "/v1/kv/b/later", "v");
    while !schedule.line().unwrap().contains(r#""keys":2"#) {}
    let gauge = |name: &str| format!("meridian_backup_{name}_seconds{{place=\"{root}\"}}");
    wait_until(|| node.metric(&gauge("time")).is_ok_and(|time| time > 0), || schedule.log());
    schedule.signal(Signal::TERM).unwrap();
    schedule.wait().unwrap();
    let own = || -> Vec<_> { listed(&root).into_iter().filter(|folder| !others.contains(folder)).collect() };
    assert!((2..=3).contains(&own().len()) && !fs::exists(inner(&first)).unwrap(), "{:?}", own());
    assert!(own().iter().all(|(_, is_complete)| *is_complete) && listed(&root).len() == 4 + own().len());

    // A start makes no backup that is not due, and tells the age of the newest.
    let before = own();
    let mut schedule = node.cli(&["backup", "--every=1h", "--keep=1", "--to", &root]).start().unwrap();
    let metric = |name: &str| node.metric(&gauge(name)).unwrap();
    wait_until(|| metric("due") == metric("time") + 7_200, || schedule.log());
    schedule.kill().unwrap();
    assert_eq!(own(), before);
    // No increment is made during a full backup, so the alert gives a chain an hour.
    let mut chain = node.cli(&["backup", "--every=1s", "--full-every=1h", "--to", &root]).start().unwrap();
    wait_until(|| metric("due") == metric("time") + 3_600, || chain.log());
    chain.kill().unwrap();
    for wrong in ["--keep=0", "--every=60", "--every=0s"] {
        assert_eq!(node.cli(&["backup", wrong, "--to", &root]).output().unwrap().code(), Some(2), "{wrong}");
    }
}
