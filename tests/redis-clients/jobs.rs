//! `JOBS` tasks on a queue database, with a producer and workers in each of three regions. The
//! applications are those of `test_queues.py`.

use crate::outages::{self, variable};
use crate::{WORKLOADS, installed};
use anyhow::{Result, bail, ensure};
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

/// Version 5.6, because a busy worker of 5.7.0 exits when its server is killed, also a real Redis.
const CELERY: Library = Library {
    name: "Celery",
    produce: r#""$CLIENTS/arq/bin/python" celery_app.py"#,
    work: r#""$CLIENTS/arq/bin/celery" --app celery_app worker --concurrency 2 --hostname $$@test"#,
    pops: true,
};
const RQ: Library = Library {
    name: "RQ",
    produce: r#""$CLIENTS/python/bin/python" rq_app.py"#,
    work: r#""$CLIENTS/python/bin/python" rq_worker.py"#,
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
        let (mut cluster, journal) = (outages::start(&scratch, 1)?, &scratch.path().join("journal"));
        fs::create_dir(journal)?;
        // With a queue for each node, a lost task tells which worker has lost it.
        let has_own_queues = self.pops && outages > 0;
        let sites = [0, 1, 2].map(|at| Site {
            address: cluster.nodes[at].redis(),
            queue: format!("tasks-{}", if has_own_queues { at } else { 0 }),
            journal,
        });
        let mut workers = sites.iter().map(|site| site.start(self.work)).collect::<Result<Vec<_>>>()?;
        let (mut answered, mut struck, began) = (Vec::new(), Vec::new(), Instant::now());
        // Each outage has its own batch of tasks, so that none meets idle workers.
        let batch_size = count.div_ceil(outages.max(1));
        for (number, first) in (0..count).step_by(batch_size).enumerate() {
            let batch = first..count.min(first + batch_size);
            let produced = thread::scope(|scope| {
                let producers = [0, 1, 2].map(|at| {
                    let (tasks, site) = (batch.clone().filter(move |task| task % 3 == at), &sites[at]);
                    scope.spawn(move || self.produce(tasks, site))
                });
                if outages > 0 {
                    // All workers are busy when the outage begins.
                    let due = first + batch_size / 10;
                    wait_for(&[due, due + 1, due + 2], journal);
                    struck.push(outages::strike(&mut cluster, number)?);
                }
                producers.into_iter().map(|it| it.join().expect("a producer")).collect::<Result<Vec<_>>>()
            })?;
            wait_for(&Vec::from_iter(produced.iter().filter_map(|tasks| tasks.last().copied())), journal);
            answered.extend(produced.concat());
            for (at, worker) in workers.iter_mut().enumerate() {
                let status = worker.exit_status()?;
                ensure!(
                    status.is_none(),
                    "worker {at} exited, after outages of {struck:?}: {}",
                    worker.log()
                );
            }
        }
        wait_for(&answered, journal);
        if self.name == "RQ" && outages > 0 {
            let mut producer = sites[0].start(self.produce)?;
            producer.send("[\"requeue_abandoned\"]\n")?;
            println!("RQ: abandoned by a worker and enqueued again: {}", producer.line()?);
            wait_for(&answered, journal);
        }
        let lost = Vec::from_iter(answered.iter().filter(|task| runs(**task, journal) == 0));
        let twice = answered.iter().filter(|task| runs(**task, journal) > 1).count();
        let summary = format!(
            "{}, {outages} outages: {} answered, {} lost, {twice} ran twice",
            self.name,
            answered.len(),
            lost.len()
        );
        println!("{summary}, in {:.0?}", began.elapsed());
        // Only the worker of the struck node may lose a task: that of its one pop under way.
        let mut excuses = Vec::from_iter(struck.iter().copied().enumerate().filter(|_| self.pops));
        for task in lost {
            let (outage, at) = (task / batch_size, task % 3);
            let Some(excuse) = excuses.iter().position(|excuse| *excuse == (outage, at)) else {
                bail!("task {task} is lost, after outages of {struck:?}: {}", workers[at].log());
            };
            excuses.remove(excuse);
        }
        ensure!(
            if outages == 0 {
                (answered.len(), twice) == (count, 0)
            } else {
                answered.len() > count * 9 / 10 && twice <= count / 100
            },
            "{summary}"
        );
        Ok(())
    }

    /// Enqueues tasks, and starts the producer again if it fails. Returns those that were answered.
    fn produce(&self, tasks: impl Iterator<Item = usize>, site: &Site<'_>) -> Result<Vec<usize>> {
        let (mut producer, mut answered) = (site.start(self.produce)?, Vec::new());
        for task in tasks {
            if producer.send(&format!("[\"enqueue\", \"{task}\", 0]\n")).is_ok() && producer.line().is_ok() {
                answered.push(task);
            } else {
                producer = site.start(self.produce)?;
            }
        }
        Ok(answered)
    }
}

/// The settings of the producer and the worker of one node.
struct Site<'a> {
    address: SocketAddr,
    /// The name of the queue, for a library that pops.
    queue: String,
    journal: &'a Path,
}

impl Site<'_> {
    fn start(&self, command: &str) -> Result<Process> {
        wait_until(|| TcpStream::connect(self.address).is_ok(), || "the node does not return".into());
        Program::new("sh")
            .args(["-c", &format!("exec {command}")])
            .current_dir(format!("{WORKLOADS}/queues"))
            .envs([("CLIENTS", installed()?), ("JOURNAL", self.journal.into())])
            .envs([("REDIS_URL", format!("redis://{}/16", self.address)), ("QUEUE", self.queue.clone())])
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .with_children()
            .start()
    }
}

/// Returns how often a task has run.
fn runs(task: usize, journal: &Path) -> usize {
    fs::read_to_string(journal.join(task.to_string())).map_or(0, |text| text.lines().count())
}

/// Waits until the tasks have run, or no task runs any more.
fn wait_for(tasks: &[usize], journal: &Path) {
    while tasks.iter().rev().any(|task| runs(*task, journal) == 0) && progresses(journal) {}
}

/// Waits until another task has run. Returns false if none does.
fn progresses(journal: &Path) -> bool {
    let changed = || fs::metadata(journal).and_then(|it| it.modified()).expect("the journal exists");
    let (before, began) = (changed(), Instant::now());
    wait_until(|| began.elapsed() > if changed() == before { PATIENCE } else { PATIENCE / 100 }, String::new);
    changed() != before
}
