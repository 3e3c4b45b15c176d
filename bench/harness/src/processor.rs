//! The processor time of a process.

use anyhow::{Context as _, Result};
use std::fs;
use std::time::Duration;

/// Unit of the times in `/proc/PID/stat`, which is the same on all of Linux's usual processors.
const TICK: Duration = Duration::from_millis(10);

/// Returns the time of all threads of a process, in its own code and in the kernel.
///
/// # Errors
/// If the process has ended, and on other systems than Linux.
pub fn processor_time(process: u32) -> Result<Duration> {
    let path = format!("/proc/{process}/stat");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    parse(&text).with_context(|| format!("cannot parse {path}"))
}

fn parse(stat: &str) -> Option<Duration> {
    // The name of the program may contain spaces and brackets.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<u32>().ok();
    Some(TICK * (ticks()? + ticks()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_the_sum_of_two_fields() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 90 0 2 0 120 35 9 9 20 0 8 0 500";
        assert_eq!(parse(stat), Some(Duration::from_millis(1_550)));
    }
}
