//! The control of a soak: a single node that begins each period empty, and so does not age.
//!
//! The speed of a shared machine can change by half within an hour. The control gets the loads that
//! need no peers at the same time as the cluster, so its times tell that speed.

use super::load::{self, LOADS, SoakClient};
use super::periods::{PERIODS, Times};
use crate::threads::result_of;
use anyhow::Result;
use meridian_harness::{NodeProcess, pause_until, processor_time};
use std::fs;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

/// Starts the node anew for each period, and returns its times. Fails if a request does.
pub(super) fn measure(
    mut node: NodeProcess,
    hours: &Range<Instant>,
    is_aborted: &AtomicBool,
) -> Result<Times> {
    let mut times = Times::default();
    let beginning = |period: u32| hours.start + (hours.end - hours.start) * period / PERIODS;
    for period in (0..PERIODS).take_while(|_| !is_aborted.load(Ordering::Relaxed)) {
        let span = &(beginning(period)..beginning(period + 1));
        pause_until(span.start);
        node.restart()?;
        load::create_stock(&node)?;
        thread::scope(|scope| {
            let clients = Vec::from_iter(LOADS.iter().filter(|load| !load.needs_peers).map(|load| {
                let client = SoakClient::new(load, &node);
                (load.name, scope.spawn(|| client.work(span, is_aborted)))
            }));
            for (load, client) in clients {
                for (time, result) in result_of(client)? {
                    result?;
                    times.add_latency(load, period as usize, &time);
                }
            }
            anyhow::Ok(())
        })?;
        times.add_work(period as usize, processor_time(node.process()?.id())?);
        node.kill()?;
        fs::remove_dir_all(node.data())?;
    }
    Ok(times)
}
