//! Workers with short timeouts in a queue database.

use crate::queue_databases::{REGIONS, connect, home};
use crate::setup::{expect, repeat_until, start};
use anyhow::Result;
use meridian_harness::resp::Connection;
use meridian_harness::{Cluster, Scratch};
use std::thread;

/// redis/go-redis#697: workers that repeat a `BLPOP` with a short timeout lose a few jobs.
#[test]
fn timeouts_lose_and_double_no_job_while_the_home_changes() -> Result<()> {
    let scratch = Scratch::new("reported-jobs");
    let mut cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy()?;
    connect(&cluster).iter_mut().for_each(|connection| repeat_until(connection, "DBSIZE", "0"));
    let old = home(&cluster);
    let at_others = |cluster: &Cluster| {
        let mut connections = connect(cluster);
        connections.remove(old);
        connections
    };
    let mut producers = at_others(&cluster);
    let connections = (0..3).flat_map(|_| at_others(&cluster));
    let workers = Vec::from_iter(connections.map(|connection| thread::spawn(|| work(connection))));
    thread::scope(|scope| {
        let mut push = |job: usize| expect(&mut producers[job % 2], &format!("RPUSH jobs {job}"));
        (0..50).for_each(&mut push);
        let stop = scope.spawn(|| cluster.nodes[old].terminate());
        (50..200).for_each(push);
        stop.join().expect("no panic")
    })?;
    expect(&mut producers[0], &format!("RPUSH jobs {}", "end ".repeat(workers.len())));
    let mut done = Vec::from_iter(workers.into_iter().flat_map(|worker| worker.join().expect("no panic")));
    done.sort_unstable();
    assert_eq!(done, Vec::from_iter(0..200));
    Ok(())
}

/// Pops jobs until one is no number, and returns the others.
fn work(mut connection: Connection) -> Vec<usize> {
    let mut done = Vec::new();
    loop {
        let reply = connection.ask("BLPOP jobs 0.002");
        if reply.to_string() == "*nil" {
            continue;
        }
        let [_, job] = reply.items() else { panic!("{reply}") };
        let Ok(job) = job.text().parse() else { return done };
        done.push(job);
    }
}
