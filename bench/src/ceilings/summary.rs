//! The summary of a comparison: medians of all rounds, and the distance to the goals.

use super::Round;
use crate::race::summary::quantile;
use serde::Serialize;
use std::fmt::Write as _;

/// Minimum share of the echo's GET rate that a node must reach.
const GET_BAR: f64 = 0.5;
/// Share of the echo's GET rate that is the goal.
const GET_GOAL: f64 = 0.85;
/// Minimum share of the echo's PUT rate for durable PUTs.
const PUT_BAR: f64 = 0.25;
/// Share of the echo's PUT rate that is the goal.
const PUT_GOAL: f64 = 0.6;
/// Share of the node's PUT rate that is the goal for other writes.
const WRITE_GOAL: f64 = 0.8;

/// Medians over the rounds; ratios are medians of the ratios within each round.
#[derive(Serialize)]
pub(super) struct Summary {
    echo_get_per_second: f64,
    echo_put_per_second: f64,
    node_get_per_second: f64,
    node_put_per_second: f64,
    node_increment_per_second: f64,
    node_add_per_second: f64,
    node_get_p99_ms: f64,
    node_put_p99_ms: f64,
    disk_writes_per_second: f64,
    fdatasync_ms: f64,
    get_of_echo: f64,
    put_of_echo: f64,
    /// First and third quartile of the ratio.
    get_of_echo_quartiles: [f64; 2],
    put_of_echo_quartiles: [f64; 2],
    put_of_disk: f64,
    increment_of_put: f64,
    add_of_put: f64,
    /// Minimum PUT rate: see [`put_bar`].
    put_bar_per_second: f64,
    /// The node's PUT rate divided by the minimum.
    put_of_bar: f64,
}

impl Summary {
    /// Summarizes one or more rounds.
    pub(super) fn of(rounds: &[Round], connections: usize) -> Summary {
        let quantile =
            |share: f64, figure: &dyn Fn(&Round) -> f64| quantile(rounds.iter().map(figure).collect(), share);
        let of = |figure: &dyn Fn(&Round) -> f64| quantile(0.5, figure);
        let get_of_echo = |round: &Round| round.node_get.per_second / round.echo_get.per_second;
        let put_of_echo = |round: &Round| round.node_put.per_second / round.echo_put.per_second;
        let bar = |round: &Round| put_bar(round.echo_put.per_second, round.disk.fdatasync_ms, connections);
        Summary {
            echo_get_per_second: of(&|round| round.echo_get.per_second),
            echo_put_per_second: of(&|round| round.echo_put.per_second),
            node_get_per_second: of(&|round| round.node_get.per_second),
            node_put_per_second: of(&|round| round.node_put.per_second),
            node_increment_per_second: of(&|round| round.node_increment.per_second),
            node_add_per_second: of(&|round| round.node_add.per_second),
            node_get_p99_ms: of(&|round| round.node_get.p99_ms),
            node_put_p99_ms: of(&|round| round.node_put.p99_ms),
            disk_writes_per_second: of(&|round| round.disk.writes_per_second),
            fdatasync_ms: of(&|round| round.disk.fdatasync_ms),
            get_of_echo: of(&get_of_echo),
            put_of_echo: of(&put_of_echo),
            get_of_echo_quartiles: [0.25, 0.75].map(|share| quantile(share, &get_of_echo)),
            put_of_echo_quartiles: [0.25, 0.75].map(|share| quantile(share, &put_of_echo)),
            put_of_disk: of(&|round| round.node_put.per_second / round.disk.writes_per_second),
            increment_of_put: of(&|round| round.node_increment.per_second / round.node_put.per_second),
            add_of_put: of(&|round| round.node_add.per_second / round.node_put.per_second),
            put_bar_per_second: of(&bar),
            put_of_bar: of(&|round| round.node_put.per_second / bar(round)),
        }
    }

    /// Formats the summary as a table.
    pub(super) fn table(&self) -> String {
        let rows = [
            ("GET, plain HTTP", self.echo_get_per_second, String::new()),
            (
                "GET, node",
                self.node_get_per_second,
                format!(
                    "{} (minimum {GET_BAR}, goal {GET_GOAL}), p99 {:.2} ms",
                    of_echo(self.get_of_echo, self.get_of_echo_quartiles),
                    self.node_get_p99_ms
                ),
            ),
            ("PUT, plain HTTP", self.echo_put_per_second, String::new()),
            (
                "PUT, plain disk",
                self.disk_writes_per_second,
                format!("one writer, synced batches; fdatasync {:.3} ms", self.fdatasync_ms),
            ),
            (
                "PUT, node, durable",
                self.node_put_per_second,
                format!(
                    "{} (goal {PUT_GOAL}), {:.2} of the disk, p99 {:.2} ms",
                    of_echo(self.put_of_echo, self.put_of_echo_quartiles),
                    self.put_of_disk,
                    self.node_put_p99_ms
                ),
            ),
            ("increment, node", self.node_increment_per_second, of_put(self.increment_of_put)),
            ("set add, node", self.node_add_per_second, of_put(self.add_of_put)),
        ];
        let mut text = format!("{:<20}{:>12}\n", "median", "per second");
        for (name, per_second, words) in rows {
            let line = format!("{name:<20}{per_second:>12.0}   {words}");
            let _never = writeln!(text, "{}", line.trim_end());
        }
        let _never = writeln!(
            text,
            "minimum for PUT: {:.0}/s ({PUT_BAR} of the echo, or less if the disk syncs slowly); the node reaches {:.2} of it",
            self.put_bar_per_second, self.put_of_bar
        );
        text
    }
}

fn of_echo(ratio: f64, [low, high]: [f64; 2]) -> String {
    format!("{ratio:.2} of the echo, half of the rounds {low:.2} to {high:.2}")
}

fn of_put(ratio: f64) -> String {
    format!("{ratio:.2} of PUT (goal {WRITE_GOAL})")
}

/// Returns the minimum PUT rate: a quarter of the echo's rate, or 0.6 of the rate at which all
/// connections can write if each round of them waits for 1.5 syncs, whichever is less.
fn put_bar(echo_per_second: f64, fdatasync_ms: f64, connections: usize) -> f64 {
    let syncs_alone = 0.6 * connections as f64 / (1.5 * fdatasync_ms / 1000.0);
    (PUT_BAR * echo_per_second).min(syncs_alone)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::race::servers::Disk;
    use crate::report::Row;

    fn round(echo: f64, node: f64) -> Round {
        let row = |per_second| Row { per_second, ..Row::default() };
        let disk = Disk {
            writes_per_second: 50_000.0,
            batches_per_second: 800.0,
            writes_in_a_batch: 64,
            fdatasync_ms: 0.2,
            fdatasync_p99_ms: 1.0,
        };
        Round {
            echo_get: row(2.0 * echo),
            node_get: row(1.5 * echo),
            echo_put: row(echo),
            node_put: row(node),
            node_increment: row(node / 2.0),
            node_add: row(node),
            disk,
        }
    }

    #[test]
    fn the_minimum_for_put_depends_on_the_echo_and_the_disk() {
        assert_eq!(put_bar(100_000.0, 0.2, 64), 25_000.0, "with a fast disk the echo decides");
        let slow = put_bar(100_000.0, 4.0, 64);
        assert!((slow - 6_400.0).abs() < 1e-6, "a slow disk decides: {slow}");
    }

    #[test]
    fn ratios_are_taken_within_a_round() {
        // The machine was twice as fast in the first round: the ratio is the same.
        let summary = Summary::of(&[round(200_000.0, 60_000.0), round(100_000.0, 30_000.0)], 64);
        let ratios = [summary.put_of_echo, summary.get_of_echo, summary.increment_of_put, summary.put_of_bar];
        for (ratio, due) in ratios.into_iter().zip([0.3, 0.75, 0.5, 1.2]) {
            assert!((ratio - due).abs() < 1e-9, "{ratio} instead of {due}");
        }
        let table = summary.table();
        assert!(table.contains("0.30 of the echo") && table.contains("0.75 of the echo"), "{table}");
    }

    #[test]
    fn the_quartiles_of_the_ratios_are_reported() {
        let rounds: Vec<Round> =
            (0..5).map(|step| round(100_000.0, 20_000.0 + 5_000.0 * f64::from(step))).collect();
        let summary = Summary::of(&rounds, 64);
        assert_eq!(summary.put_of_echo_quartiles, [0.25, 0.35]);
        assert_eq!(summary.get_of_echo_quartiles, [0.75, 0.75]);
        let table = summary.table();
        assert!(table.contains("0.30 of the echo, half of the rounds 0.25 to 0.35"), "{table}");
    }
}
