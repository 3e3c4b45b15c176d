//! The summary of a race: medians of all rounds, and ratios within each round.

use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The result of one program in one round.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Heat {
    pub(crate) per_second: f64,
    /// `None` for a program without clients.
    pub(crate) p50_p99_ms: Option<[f64; 2]>,
    /// The number of requests that the server has answered; 0 for a program without clients.
    #[serde(skip)]
    pub(crate) requests: f64,
}

impl Heat {
    /// Returns the result of a program without clients.
    pub(crate) fn of_rate(per_second: f64) -> Heat {
        Heat { per_second, p50_p99_ms: None, requests: 0.0 }
    }
}

/// The results of a race.
#[derive(Serialize)]
pub(crate) struct Standing {
    work: String,
    lines: Vec<Line>,
}

/// The results of one program in all rounds.
#[derive(Serialize)]
struct Line {
    name: String,
    /// `None` if the program was not measured.
    median: Option<Heat>,
    /// The servers' processor time for each request of all rounds, in microseconds. If the rate is
    /// far below what that time allows, the limit is elsewhere, like in the load generator.
    processor_us: Option<f64>,
    /// First quartile, median and third quartile of the first program's rate divided by this one.
    ratio: Option<[f64; 3]>,
    rounds_per_second: Vec<f64>,
}

impl Standing {
    /// Summarizes the rounds of some programs. The first one is compared with the others.
    pub(crate) fn of(
        work: &str,
        programs: Vec<(String, Vec<Heat>)>,
        processor_times: &BTreeMap<usize, Duration>,
    ) -> Standing {
        let first = programs[0].1.clone();
        let line = |(index, (name, heats)): (usize, (String, Vec<Heat>))| {
            let ratios = first.iter().zip(&heats).map(|(first, heat)| first.per_second / heat.per_second);
            let quartiles = || [0.25, 0.5, 0.75].map(|share| quantile(ratios.clone().collect(), share));
            let requests: f64 = heats.iter().map(|heat| heat.requests).sum();
            Line {
                name,
                processor_us: processor_times
                    .get(&index)
                    .filter(|_| requests > 0.0)
                    .map(|time| time.as_secs_f64() * 1e6 / requests),
                median: (!heats.is_empty()).then(|| median(&heats)),
                ratio: (index > 0 && !heats.is_empty()).then(quartiles),
                rounds_per_second: heats.iter().map(|heat| heat.per_second.round()).collect(),
            }
        };
        Standing { work: work.into(), lines: programs.into_iter().enumerate().map(line).collect() }
    }
}

fn median(heats: &[Heat]) -> Heat {
    let latencies: Option<Vec<[f64; 2]>> = heats.iter().map(|heat| heat.p50_p99_ms).collect();
    Heat {
        per_second: quantile(heats.iter().map(|heat| heat.per_second).collect(), 0.5),
        p50_p99_ms: latencies
            .map(|all| [0, 1].map(|index| quantile(all.iter().map(|ms| ms[index]).collect(), 0.5))),
        requests: 0.0,
    }
}

/// Returns a quantile, interpolated between the two nearest numbers. There must be at least one
/// number.
pub(crate) fn quantile(mut numbers: Vec<f64>, share: f64) -> f64 {
    numbers.sort_unstable_by(f64::total_cmp);
    let position = share * (numbers.len() - 1) as f64;
    let below = numbers[position.floor() as usize];
    let above = numbers[position.ceil() as usize];
    below + (above - below) * position.fract()
}

impl Line {
    fn cells(&self) -> String {
        let Some(Heat { per_second, p50_p99_ms, .. }) = self.median else {
            return "not measured | | | | |".into();
        };
        let processor = self.processor_us.map(|us| format!(" {us:.1} µs")).unwrap_or_default();
        let latencies = match p50_p99_ms {
            Some([p50, p99]) => format!("{p50:.1} ms | {p99:.1} ms"),
            None => format!("{:.1} µs a write |", 1e6 / per_second),
        };
        let ratio = match self.ratio {
            Some([low, median, high]) => format!(" {median:.2} | {low:.2} to {high:.2}"),
            None => " |".into(),
        };
        format!("{per_second:.0} |{processor} | {latencies} |{ratio}")
    }
}

/// Formats the results as a Markdown table.
pub(crate) fn table(standings: &[Standing]) -> String {
    let mut text = String::from(
        "| | | per second | processor time | p50 | p99 | first line ÷ this | half of the rounds |\n",
    );
    text += "|---|---|---:|---:|---|---|---:|---|\n";
    for Standing { work, lines } in standings {
        for (index, line) in lines.iter().enumerate() {
            let work = if index == 0 { format!(" {work}") } else { String::new() };
            text += &format!("|{work} | {} | {} |\n", line.name, line.cells());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated() {
        assert_eq!(quantile(vec![9.0, 1.0, 5.0], 0.5), 5.0);
        assert_eq!(quantile(vec![4.0, 1.0, 2.0, 9.0], 0.5), 3.0);
        assert_eq!(quantile(vec![4.0, 1.0, 2.0, 9.0, 5.0], 0.25), 2.0);
        assert_eq!(quantile(vec![4.0, 1.0, 2.0, 9.0, 5.0], 0.75), 5.0);
        assert_eq!(quantile(vec![1.0, 2.0, 4.0, 9.0], 0.25), 1.75);
        assert_eq!(quantile(vec![7.0], 0.75), 7.0);
    }

    #[test]
    fn ratios_are_taken_within_a_round_and_an_absent_program_keeps_its_row() {
        let program = |name: &str, rates: &[f64], p50_p99_ms| {
            (
                name.into(),
                rates.iter().map(|rate| Heat { per_second: *rate, p50_p99_ms, requests: *rate }).collect(),
            )
        };
        let programs = vec![
            program("node", &[10.0, 30.0, 80.0], Some([1.0, 2.0])),
            program("disk", &[5.0, 60.0, 40.0], None),
            program("peer", &[], None),
        ];
        let table = table(&[Standing::of("PUT", programs, &[(0, Duration::from_millis(3))].into())]);
        let expected = [
            "| PUT | node | 30 | 25.0 µs | 1.0 ms | 2.0 ms | | |",
            "| | disk | 40 | | 25000.0 µs a write | | 2.00 | 1.25 to 2.00 |",
            "| | peer | not measured | | | | | |",
        ];
        assert_eq!(table.lines().skip(2).collect::<Vec<_>>(), expected);
    }
}
