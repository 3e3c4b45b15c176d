//! Data residency under the faults of the chaos benchmark, and in the drill. Every node takes
//! writes to `users@eu` with random markers. No file or output of a node outside may have one.

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use memchr::memmem;
use meridian_chaos::companion::{Companion, Moment};
use meridian_chaos::drill::{self, DrillOptions};
use meridian_chaos::faults::ChaosFault;
use meridian_chaos::run::{self, ChaosOptions};
use meridian_chaos::sites::Profile;
use meridian_core::store::storage::{Read as _, Space};
use meridian_harness::http::Client;
use meridian_harness::{Cluster, Scratch, binary, copy_directory, eventually, members, sized, wait_until};
use meridian_server::disk::rocks::damaged::SalvageDb;
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

const OPTIONS: &[&str] = &["--log-requests", "--log=debug"];
const PLACED: &str = "users@eu";
const SHARED: &str = "sessions";
const PLACES: [&str; 4] = ["key", "value", "member", "field"];

#[test]
fn timed_quiet_no_fault_leaves_a_marker_outside() -> Result<()> {
    search_after_faults()?;
    if sized(false, true) { search_in_the_drill() } else { Ok(()) }
}

fn search_after_faults() -> Result<()> {
    let scratch = Scratch::alone("residency-chaos");
    let faults = sized(&[ChaosFault::Alone, ChaosFault::AllKilled][..], ChaosFault::value_variants()).into();
    let options = ChaosOptions {
        seed: 1,
        faults,
        hold: Duration::from_secs(sized(4, 6)),
        command: String::new(),
        profile: Profile::Small,
        binary: binary().into(),
        etcd: None,
    };
    // Each region has one node, and a lost disk must not have the only copy.
    let mut search = Search::new(scratch.path(), "eu=1,us=1", Duration::from_millis(100));
    let companion = Companion { options: OPTIONS, look: &mut |cluster, moment| search.look(cluster, moment) };
    let (results, _) = run::run_beside(scratch.path(), &options, companion, |_, _| {})?;
    assert!(results.phases[1..].iter().all(|phase| phase.proof.is_some()), "a fault was not there");
    assert!(results.columns.iter().all(|column| column.lost == 0), "{:#?}", results.reasons);
    Ok(())
}

fn search_in_the_drill() -> Result<()> {
    let scratch = Scratch::alone("residency-drill");
    // The drill's own clients nearly fill two cores.
    let mut search = Search::new(scratch.path(), "eu=2", Duration::from_secs(2));
    let companion = Companion { options: OPTIONS, look: &mut |cluster, moment| search.look(cluster, moment) };
    let options = DrillOptions { seed: 1, narrow: false, short: false };
    let report = drill::run_beside(scratch.path(), options, companion, |step| println!("{step:?}"))?;
    assert_eq!(report.violations, [""; 0]);
    Ok(())
}

/// Returns the 32 bytes that mark one place in a bucket.
fn marker(bucket: &str, place: &str) -> String {
    format!("{:032x}", xxh3_128([bucket, place].concat().as_bytes()))
}

/// The markers that were found, by bucket and place.
type Found = BTreeSet<(&'static str, &'static str)>;

struct Search {
    directory: PathBuf,
    copies: &'static str,
    /// The time between two rounds of a writer.
    pause: Duration,
    writers: Vec<Writer>,
    /// Copies of directories that are yet to be searched, each with its node.
    stopped: Vec<(String, PathBuf)>,
}

/// A thread that ends with its sender, and returns the keys that it has written at `quorum`.
type Writer = (Sender<()>, JoinHandle<Vec<String>>);

impl Search {
    fn new(directory: &Path, copies: &'static str, pause: Duration) -> Search {
        Search { directory: directory.into(), copies, pause, writers: Vec::new(), stopped: Vec::new() }
    }

    fn look(&mut self, cluster: &Cluster, moment: Moment<'_>) -> Result<()> {
        match moment {
            Moment::Start => {
                create(cluster, self.copies)?;
                for node in &cluster.nodes {
                    let ((sender, stop), address, pause) = (mpsc::channel(), node.address(), self.pause);
                    self.writers.push((sender, thread::spawn(move || write(address, pause, &stop))));
                }
                Ok(())
            }
            Moment::After(name) => self.search(cluster, false).with_context(|| format!("after {name}")),
            // A search would take the processor from requests that must not fail.
            Moment::Stopped(name) => {
                let copy = self.directory.join(format!("stopped-{}", self.stopped.len()));
                self.stopped.push((name.into(), copy.clone()));
                copy_directory(&self.directory.join(name), &copy)
            }
            Moment::End => {
                let (_, writers): (Vec<_>, Vec<_>) = self.writers.drain(..).unzip();
                let written =
                    Vec::from_iter(writers.into_iter().map(|it| it.join().expect("no write was kept")));
                ensure!(written.iter().all(|paths| !paths.is_empty()), "a node has confirmed no write");
                // Other clients may still write, and then the nodes do not converge.
                eventually(|| {
                    let export = cluster.nodes[0].cli(&["export", PLACED]).run()?;
                    let texts: BTreeSet<&str> = export.split('"').collect();
                    let lost = written.iter().flatten().find(|key| !texts.contains(key.as_str()));
                    ensure!(lost.is_none(), "{lost:?} is lost");
                    Ok(())
                })?;
                println!("{} writes at quorum, none lost", written.concat().len());
                self.search(cluster, true)
            }
        }
    }

    /// Searches all nodes that the cluster has ever had.
    fn search(&self, cluster: &Cluster, is_end: bool) -> Result<()> {
        let status = cluster.nodes[0].status()?;
        for member in members(&status) {
            let [name, region] = ["name", "region"].map(|field| member[field].as_str().unwrap_or_default());
            let is_inside = self.copies.contains(&format!("{region}="));
            let running = cluster.nodes.iter().find(|node| node.name() == name);
            if is_inside && !is_end {
                continue;
            }
            for (_, copy) in self.stopped.iter().filter(|(of, _)| of == name) {
                search_copy(name, copy, is_inside)?;
            }
            let copy = self.directory.join("copy");
            running.map(|node| node.freeze()).transpose()?;
            copy_directory(&self.directory.join(name), &copy)?;
            running.map(|node| node.go_on()).transpose()?;
            let [raw, rows] = search_copy(name, &copy, is_inside)?;
            let holds = status["placements"][0]["nodes"].get(name).is_some();
            for bucket in
                [SHARED].into_iter().chain(holds.then_some(PLACED)).filter(|_| is_end && running.is_some())
            {
                ensure!(
                    count(&rows, bucket) == PLACES.len() && count(&raw, bucket) > 0,
                    "the search misses {bucket} at {name}: {raw:?}, {rows:?}"
                );
            }
        }
        ensure!(self.stopped.iter().all(|(_, copy)| !copy.exists()), "a stopped node was not searched");
        ensure!(
            status["placements"][0]["nodes"].as_object().is_some_and(|nodes| nodes.len() > 1),
            "{status}"
        );
        ensure!(
            !is_end || cluster.nodes[0].log().contains(&marker(SHARED, "key")),
            "requests are not logged"
        );
        Ok(())
    }
}

/// Creates the placement. Each node gets a write as soon as it knows of that. The packets of one
/// holder are late meanwhile, so that no move ends before these writes.
fn create(cluster: &Cluster, copies: &str) -> Result<()> {
    let (target, value) = (format!("/v1/kv/{PLACED}/{}", marker(PLACED, "key")), marker(PLACED, "value"));
    let late = |from| Duration::from_millis(if from == 1 { 700 } else { 0 });
    cluster.links().change(|from, _, link| link.delay += late(from));
    thread::scope(|scope| {
        for node in &cluster.nodes {
            let is_taken =
                || node.request("PUT", &target, &[], value.as_bytes()).is_ok_and(|it| it.status == 204);
            scope.spawn(move || wait_until(is_taken, || node.log()));
        }
        cluster.nodes[0].command(&format!("plan/commit?placement=eu&copies={copies}"))
    })?;
    cluster.links().change(|from, _, link| link.delay -= late(from));
    cluster.wait_healthy()
}

/// Checks and deletes the copy of a node's directory. Returns the markers in its files and rows.
fn search_copy(name: &str, copy: &Path, is_inside: bool) -> Result<[Found; 2]> {
    let [mut logged, raw, rows] =
        [in_files(&copy.join("log"))?, in_files(copy)?, in_rows(&copy.join("data/db"))?];
    if copy.join("log.old").exists() {
        logged.extend(in_files(&copy.join("log.old"))?);
    }
    fs::remove_dir_all(copy)?;
    ensure!(count(&logged, PLACED) == 0, "{name} logs {logged:?}");
    ensure!(is_inside || count(&raw, PLACED) + count(&rows, PLACED) == 0, "{name} has {raw:?}, {rows:?}");
    Ok([raw, rows])
}

fn count(found: &Found, bucket: &str) -> usize {
    found.iter().filter(|(of, _)| *of == bucket).count()
}

fn write(address: SocketAddr, pause: Duration, stop: &Receiver<()>) -> Vec<String> {
    let mut confirmed = Vec::new();
    for round in (0..).take_while(|_| stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)) {
        // The node may be down.
        let Ok(mut client) = Client::connect(address) else { continue };
        for bucket in [PLACED, SHARED] {
            let [key, value, member, field] = PLACES.map(|place| marker(bucket, place));
            let key = format!("{key}-{}-{round}", address.port());
            let mut send = |method, rest: &str, body: String| {
                let answer =
                    client.request(method, &format!("/v1/kv/{bucket}/{key}{rest}"), &[], body.as_bytes());
                answer.ok().map(|answer| answer.status)
            };
            let local = [
                send("POST", "-set", json!({"op": "add", "members": [member]}).to_string()),
                send("POST", "-map", json!({"op": "increment", "path": [field]}).to_string()),
            ];
            assert!(bucket == SHARED || !local.contains(&Some(202)), "{address} keeps a write");
            if send("PUT", "?consistency=quorum", value) == Some(204) && bucket == PLACED {
                confirmed.push(key);
            }
        }
    }
    confirmed
}

fn in_bytes(bytes: &[u8]) -> Found {
    let all = [PLACED, SHARED].into_iter().flat_map(|bucket| PLACES.map(|place| (bucket, place)));
    all.filter(|(bucket, place)| memmem::find(bytes, marker(bucket, place).as_bytes()).is_some()).collect()
}

fn in_files(path: &Path) -> Result<Found> {
    if path.metadata()?.file_type().is_socket() {
        return Ok(Found::new());
    }
    if !path.is_dir() {
        return Ok(in_bytes(&fs::read(path)?));
    }
    fs::read_dir(path)?.try_fold(Found::new(), |found, entry| Ok(&found | &in_files(&entry?.path())?))
}

/// Searches the decoded rows, because tables are compressed.
fn in_rows(path: &Path) -> Result<Found> {
    let (database, mut bytes) = (SalvageDb::open(path)?, Vec::new());
    for space in Space::ALL {
        database.scan(space, &[], &[], &mut |row, value| {
            bytes.extend_from_slice(row);
            bytes.extend_from_slice(value);
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(in_bytes(&bytes))
}
