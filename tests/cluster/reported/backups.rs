//! Reports about chains of backups.

use super::nodes;
use anyhow::Result;
use meridian_harness::{Cluster, Program, Scratch, copy_directory};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

/// A node, and the folder `chains` for its backups.
struct Site {
    cluster: Cluster,
    scratch: Scratch,
}

impl Site {
    fn start(name: &str) -> Result<Site> {
        let scratch = Scratch::new(name);
        let compiler = Program::new("cc").words("-shared -fPIC -x c - -o clock.so");
        compiler.current_dir(scratch.path()).input(include_str!("../../api/backup/clock.c")).run()?;
        Ok(Site { cluster: nodes(&scratch, 1).start()?, scratch })
    }

    fn cli(&self, line: &str) -> Program {
        self.cluster.nodes[0].cli(&[]).words(line).current_dir(self.scratch.path())
    }

    fn put(&self, key: &str, value: &str) -> Result<()> {
        self.cluster.request(0, "PUT", &format!("/v1/kv/{key}?timeout=60s"), value).map(drop)
    }

    /// Makes a backup that is dated `hours` from now. A chain takes increments for ten hours.
    fn back_up(&self, hours: i64, options: &str) -> Result<String> {
        self.cli(&format!("backup --to=chains --full-every=10h {options}"))
            .env("LD_PRELOAD", self.scratch.path().join("clock.so"))
            .env("CLOCK_AHEAD_S", (hours * 3_600).to_string())
            .run()
    }

    /// Returns the folders of the chains, oldest first.
    fn chains(&self) -> Result<Vec<PathBuf>> {
        let entries = fs::read_dir(self.scratch.path().join("chains"))?;
        let mut chains = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        chains.sort();
        Ok(chains)
    }

    /// Returns the keys of a bucket as `KEY=VALUE`.
    fn entries(&self, bucket: &str) -> Result<Vec<String>> {
        let page = self.cluster.request(0, "GET", &format!("/v1/kv/{bucket}?values=true&timeout=60s"), "")?;
        let keys = page.json()["keys"].as_array().cloned().expect("keys");
        Ok(keys.iter().map(|it| format!("{}={}", it["key"], it["value"]).replace('"', "")).collect())
    }

    /// Returns the keys that a bucket had a minute more than `hours` ago, according to the backups.
    fn restored(&self, bucket: &str, hours: u32, options: &str) -> Result<Vec<String>> {
        let into = format!("{bucket}-{hours}");
        let restore = self.cli(&format!("restore --from=chains --bucket={bucket} --into={into} {options}"));
        restore.arg(format!("--at={}m ago", hours * 60 + 1)).run()?;
        self.entries(&into)
    }
}

/// restic/restic#21956: a snapshot with a date in the future counts as the latest one.
#[test]
fn a_chain_from_the_future_replaces_no_other() -> Result<()> {
    let site = Site::start("reported-future")?;
    for (hours, value) in [(-30, "old"), (9_000, "misdated"), (-3, "recent"), (-2, "newest")] {
        site.put("b/k", value)?;
        site.back_up(hours, "--keep=2")?;
    }
    assert_eq!(site.restored("b", 0, "")?, ["k=newest"]);
    assert_eq!(site.restored("b", 20, "")?, ["k=old"]);
    Ok(())
}

/// benbjohnson/litestream#781: after a return to older data, new writes are not backed up.
#[test]
fn a_chain_follows_a_node_that_returns_to_an_old_copy() -> Result<()> {
    const BUCKETS: [&str; 2] = ["b", "strong.b"];
    let mut site = Site::start("reported-rollback")?;
    site.cluster.enable_strong()?;
    let write = |site: &Site, keys: &str| {
        keys.chars()
            .try_for_each(|key| BUCKETS.iter().try_for_each(|it| site.put(&format!("{it}/{key}"), "x")))
    };
    let (data, copy) = (site.cluster.nodes[0].data(), site.scratch.path().join("copy"));
    write(&site, "a")?;
    site.cluster.nodes[0].terminate()?;
    copy_directory(&data, &copy)?;
    site.cluster.nodes[0].restart()?;
    write(&site, "b")?;
    site.back_up(-3, "")?;
    site.cluster.nodes[0].terminate()?;
    fs::remove_dir_all(&data)?;
    fs::rename(copy, data)?;
    site.cluster.nodes[0].restart_unready()?;
    site.cluster.nodes[0].command("recover?accept_strong_loss=true")?;
    site.cluster.nodes[0].wait_ready()?;
    // The new history grows longer than the one that the chain has.
    write(&site, "cde")?;
    site.back_up(-1, "")?;
    assert_eq!(site.chains()?.len(), 1);
    for bucket in BUCKETS {
        assert_eq!(site.restored(bucket, 0, "")?, ["a=x", "c=x", "d=x", "e=x"]);
        assert_eq!(site.restored(bucket, 2, "")?, ["a=x", "b=x"]);
    }
    Ok(())
}

/// cockroachdb/cockroach#34031: no increment can be made after a database is dropped and restored.
#[test]
fn a_chain_goes_on_after_a_bucket_is_deleted_and_restored() -> Result<()> {
    let site = Site::start("reported-dropped")?;
    let count = || site.cluster.request(0, "POST", "/v1/kv/b/n", r#"{"op":"increment","by":5}"#);
    count()?;
    site.put("b/k", "saved")?;
    site.back_up(-5, "")?;
    site.cli("del b --all --yes").run()?;
    site.put("b/new", "later")?;
    site.back_up(-3, "")?;
    site.cli("restore --from=chains --bucket=b --only-missing").arg("--at=4h ago").run()?;
    count()?;
    site.back_up(-1, "")?;
    assert_eq!(site.chains()?.len(), 1);
    assert_eq!(site.restored("b", 2, "")?, ["new=later"]);
    assert_eq!(site.restored("b", 0, "")?, ["k=saved", "n=10", "new=later"]);
    Ok(())
}

/// ossc-db/pg_rman#154: after a full backup is removed by hand, new increments are useless.
#[test]
fn backups_stay_usable_after_a_full_one_is_removed_by_hand() -> Result<()> {
    let site = Site::start("reported-removed")?;
    site.put("b/a", "x")?;
    site.back_up(-9, "")?;
    site.put("b/b", "x")?;
    site.back_up(-8, "--compress")?;
    fs::remove_dir_all(&site.chains()?[1])?;
    site.put("b/c", "x")?;
    site.back_up(-7, "")?;
    assert_eq!(site.restored("b", 6, "")?, ["a=x", "b=x", "c=x"]);
    // A chain with an emptied file must not count among those that are kept.
    site.back_up(-5, "--compress")?;
    fs::write(site.chains()?[1].join("shard-000.jsonl.zst"), "")?;
    site.back_up(-3, "--compress --keep=2")?;
    assert_eq!(site.chains()?.len(), 3);
    assert_eq!(site.restored("b", 0, "")?, ["a=x", "b=x", "c=x"]);
    Ok(())
}

/// pgbackrest/pgbackrest#680: a change of the key leaves a gap in the times that can be restored.
#[test]
fn a_change_of_the_key_leaves_no_gap() -> Result<()> {
    let site = Site::start("reported-key")?;
    site.cli("backup keygen old").run()?;
    site.cli("backup keygen new").run()?;
    let file = |name| site.scratch.path().join(name);
    fs::write(file("both"), [fs::read(file("old"))?, fs::read(file("new"))?].concat())?;
    // The old key is removed too early, so its chain cannot be judged and has to stay.
    for (hours, key) in [(9, "old"), (7, "old"), (5, "both"), (3, "new")] {
        site.put("b/k", &hours.to_string())?;
        site.back_up(-hours, &format!("--keep=2 --key-file={key}"))?;
    }
    for (hours, key) in [(9, "both"), (7, "old"), (5, "new"), (3, "both")] {
        assert_eq!(site.restored("b", hours - 1, &format!("--key-file={key}"))?, [format!("k={hours}")]);
    }
    Ok(())
}

#[test]
fn the_last_increment_is_the_newest_although_the_clock_was_set_back() -> Result<()> {
    let site = Site::start("reported-set-back")?;
    for (hours, value) in [(-6, "first"), (-1, "second"), (-4, "third")] {
        site.put("b/k", value)?;
        site.back_up(hours, "")?;
    }
    assert_eq!(site.restored("b", 0, "")?, ["k=third"]);
    Ok(())
}

#[test]
fn a_restore_to_now_names_the_backups_that_are_dated_later() -> Result<()> {
    let site = Site::start("reported-ahead")?;
    for (hours, value) in [(-1, "first"), (1, "second")] {
        site.put("b/k", value)?;
        site.back_up(hours, "")?;
    }
    site.cli("restore --from=chains --at=now --bucket=b --into=c")
        .output()?
        .assert_exit(0, "dated in the future");
    Ok(())
}

#[test]
fn a_restore_to_a_time_passes_over_a_backup_that_was_still_running() -> Result<()> {
    let site = Site::start("reported-running")?;
    for (hours, value) in [(-40, "right"), (-3, "mistake")] {
        site.put("b/k", value)?;
        site.back_up(hours, "")?;
    }
    // The second one has taken two hours.
    let folder = site.chains()?.remove(1);
    let file = folder.join("summary.json");
    let checksum = || Program::new("sha256sum").arg("summary.json").current_dir(&folder).run();
    let (sums, old_sum) = (fs::read_to_string(folder.join("SHA256SUMS"))?, checksum()?);
    let mut summary: Value = serde_json::from_slice(&fs::read(&file)?)?;
    summary["ended_ms"] = (summary["ended_ms"].as_u64().expect("a time") + 7_200_000).into();
    fs::write(file, summary.to_string())?;
    fs::write(folder.join("SHA256SUMS"), sums.replace(old_sum.trim(), checksum()?.trim()))?;
    assert_eq!(site.restored("b", 2, "")?, ["k=right"]);
    assert_eq!(site.restored("b", 0, "")?, ["k=mistake"]);
    Ok(())
}
