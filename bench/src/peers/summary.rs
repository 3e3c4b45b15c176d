//! The summary of a comparison with etcd: medians of all rounds, and ratios within each round.

use crate::ceilings::quantile;
use crate::report::Row;
use serde::Serialize;

/// The results of one workload in one round.
#[derive(Serialize)]
pub(super) struct Heat {
    pub(super) meridian: Row,
    pub(super) etcd_grpc: Row,
    pub(super) etcd_json: Row,
}

/// The results of one workload in all rounds.
#[derive(Serialize)]
pub(super) struct Standing {
    meridian: Medians,
    /// The interfaces of etcd, the faster one first.
    etcd: [Medians; 2],
    rounds: Vec<Heat>,
}

/// The medians of one interface.
#[derive(Serialize)]
struct Medians {
    name: &'static str,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// Meridian's rate divided by this rate.
    meridian_ratio: f64,
    /// First and third quartile of the ratio.
    meridian_ratio_quartiles: [f64; 2],
}

impl Standing {
    /// Summarizes one or more rounds.
    pub(super) fn of(rounds: Vec<Heat>) -> Standing {
        let mut etcd = [
            Medians::of("etcd, gRPC", &rounds, |heat| &heat.etcd_grpc),
            Medians::of("etcd, JSON", &rounds, |heat| &heat.etcd_json),
        ];
        etcd.sort_by(|one, other| other.per_second.total_cmp(&one.per_second));
        Standing { meridian: Medians::of("Meridian", &rounds, |heat| &heat.meridian), etcd, rounds }
    }
}

impl Medians {
    fn of(name: &'static str, rounds: &[Heat], row: fn(&Heat) -> &Row) -> Medians {
        let median = |figure: fn(&Row) -> f64| quantile(rounds.iter().map(row).map(figure).collect(), 0.5);
        let ratios = rounds.iter().map(|heat| heat.meridian.per_second / row(heat).per_second);
        let ratio = |share| quantile(ratios.clone().collect(), share);
        Medians {
            name,
            per_second: median(|row| row.per_second),
            p50_ms: median(|row| row.p50_ms),
            p99_ms: median(|row| row.p99_ms),
            meridian_ratio: ratio(0.5),
            meridian_ratio_quartiles: [0.25, 0.75].map(ratio),
        }
    }

    fn cells(&self) -> String {
        format!("{} | {:.0} | {:.1} ms | {:.1} ms", self.name, self.per_second, self.p50_ms, self.p99_ms)
    }
}

/// Formats the results as a Markdown table.
pub(super) fn table(writes: &Standing, reads: &Standing) -> String {
    let mut text =
        String::from("| | server | per second | p50 | p99 | Meridian ÷ etcd | half of the rounds |\n");
    text += "|---|---|---|---|---|---|---|\n";
    for (work, standing) in [("durable writes", writes), ("linearizable reads", reads)] {
        text += &format!("| {work} | {} | | |\n", standing.meridian.cells());
        for etcd in &standing.etcd {
            let [low, high] = etcd.meridian_ratio_quartiles;
            text += &format!("| | {} | {:.2} | {low:.2} to {high:.2} |\n", etcd.cells(), etcd.meridian_ratio);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_within_a_round_and_the_faster_interface_leads() {
        let heat = |rates: [f64; 3]| {
            let [meridian, etcd_grpc, etcd_json] =
                rates.map(|per_second| Row { per_second, ..Row::default() });
            Heat { meridian, etcd_grpc, etcd_json }
        };
        let rounds = [[10.0, 2.0, 5.0], [30.0, 6.0, 60.0], [80.0, 16.0, 40.0]];
        let [first, second] = Standing::of(rounds.map(heat).into()).etcd;
        assert_eq!((first.name, first.per_second, first.meridian_ratio), ("etcd, JSON", 40.0, 2.0));
        assert_eq!((second.name, second.meridian_ratio), ("etcd, gRPC", 5.0));
    }
}
