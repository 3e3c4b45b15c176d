//! `JOBS` tasks on a queue database, with a producer and workers in each of three regions. The
//! applications are those of `test_queues.py`.

use crate::outages::{self, variable};
use crate::{WORKLOADS, installed};
use anyhow::{Result, ensure};
use meridian_harness::{Process, Program, Scratch, wait_until};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Number of outages in a run with faults.
const OUTAGES: usize = 6;
/// Time without progress after which the remaining tasks count as lost.
const PATIENCE: Duration = Duration::from_secs(25);

struct Library {
    name: &'static str,
    produce: &'static str,
    work: &'static str,
    /// True if a worker takes a task with a plain pop, which is lost with its reply.
    pops: bool,
}

const CELERY: Library = Library {
    name: "Celery",
    produce: r#""$CLIENTS/python/bin/python" celery_app.py"#,
    work: r#""$CLIENTS/python/bin/celery" --app celery_app worker --concurrency 2 --hostname $$@test"#,
    pops: true,
};
const RQ: Library = Library {
    name: "RQ",
    produce: r#""$CLIENTS/python/bin/python" rq_app.py"#,
    work: r#""$CLIENTS/python/bin/rq" worker --quiet --worker-class rq.SimpleWorker --url "$REDIS_URL""#,
    pops: false,
};
const BULLMQ: Library = Library {
    name: "BullMQ",
    produce: r#"node "$CLIENTS/node/bull.mjs" bullmq produce"#,
    work: r#"node "$CLIENTS/node/bull.mjs" bullmq work"#,
    pops: false,
};

#[test]
fn celery() -> Result<()> {
    [0, OUTAGES].into_iter().try_for_each(|outages| CELERY.run(outages))
}

#[test]
fn rq() -> Result<()> {
    [0, OUTAGES].into_iter().try_for_each(|outages| RQ.run(outages))
}

#[test]
fn bullmq() -> Result<()> {
    [0, OUTAGES].into_iter().try_for_each(|outages| BULLMQ.run(outages))
}

impl Library {
    fn run(&self, outages: usize) -> Result<()> {
        let (scratch, count) = (Scratch::new("clients-jobs"), variable("JOBS", 10_000) as usize);
        let (mut cluster, journal) = (outages::start(&scratch)?, &scratch.path().join("journal"));
        fs::create_dir(journal)?;
        let (addresses, began) = ([0, 1, 2].map(|at| cluster.nodes[at].redis()), Instant::now());
        let runs = |task: usize| {
            fs::read_to_string(journal.join(task.to_string())).map_or(0, |it| it.lines().count())
        };
        let work = |address| start(&format!("while :; do {} >&2; done", self.work), address, journal);
        let _workers = addresses.into_iter().map(work).collect::<Result<Vec<_>>>()?;
        let answered = thread::scope(|scope| {
            let producers = [0, 1, 2]
                .map(|at| scope.spawn(move || self.produce((at..count).step_by(3), addresses[at], journal)));
            for number in 0..outages {
                let due = number * count / (outages + 1) + count / 20;
                while (due..due + 30).all(|task| runs(task) == 0) && progresses(journal) {}
                outages::strike(&mut cluster, number)?;
            }
            producers
                .into_iter()
                .map(|producer| producer.join().expect("a producer"))
                .collect::<Result<Vec<_>>>()
        })?
        .concat();
        let drain = || while answered.iter().rev().any(|task| runs(*task) == 0) && progresses(journal) {};
        drain();
        if self.name == "RQ" && outages > 0 {
            let mut producer = start(self.produce, addresses[0], journal)?;
            producer.send("[\"requeue_abandoned\"]\n")?;
            println!("RQ: abandoned by a worker and enqueued again: {}", producer.line()?);
            drain();
        }
        let [lost, twice] = [0..1, 2..usize::MAX]
            .map(|range| answered.iter().filter(|task| range.contains(&runs(**task))).count());
        let summary = format!(
            "{}, {outages} outages: {} answered, {lost} lost, {twice} ran twice",
            self.name,
            answered.len()
        );
        println!("{summary}, in {:.0?}", began.elapsed());
        // Each worker has one pop under way when its connection breaks.
        ensure!(lost <= usize::from(self.pops) * outages * addresses.len(), "{summary}");
        ensure!(
            if outages == 0 {
                (answered.len(), twice) == (count, 0)
            } else {
                answered.len() > count * 9 / 10
            },
            "{summary}"
        );
        Ok(())
    }

    /// Enqueues tasks, and starts the producer again if it fails. Returns those that were answered.
    fn produce(
        &self,
        tasks: impl Iterator<Item = usize>,
        address: SocketAddr,
        journal: &Path,
    ) -> Result<Vec<usize>> {
        let (mut producer, mut answered) = (start(self.produce, address, journal)?, Vec::new());
        for task in tasks {
            if producer.send(&format!("[\"enqueue\", \"{task}\", 0]\n")).is_ok() && producer.line().is_ok() {
                answered.push(task);
            } else {
                producer = start(self.produce, address, journal)?;
            }
        }
        Ok(answered)
    }
}

fn start(command: &str, address: SocketAddr, journal: &Path) -> Result<Process> {
    wait_until(|| TcpStream::connect(address).is_ok(), || "the node does not return".into());
    let program = Program::new("sh").args(["-c", command]).current_dir(format!("{WORKLOADS}/queues"));
    program
        .envs([("CLIENTS", installed()?), ("JOURNAL", journal.into())])
        .envs([("REDIS_URL", format!("redis://{address}/16")), ("PYTHONDONTWRITEBYTECODE", "1".into())])
        .with_children()
        .start()
}

/// Waits until another task has run. Returns false if none does.
fn progresses(journal: &Path) -> bool {
    let changed = || fs::metadata(journal).and_then(|it| it.modified()).expect("the journal exists");
    let (before, began) = (changed(), Instant::now());
    wait_until(|| began.elapsed() > if changed() == before { PATIENCE } else { PATIENCE / 100 }, String::new);
    changed() != before
}
