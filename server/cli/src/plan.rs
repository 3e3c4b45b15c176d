//! Plans of which nodes hold which shards, as text, and the progress of a move.

use super::terminal::{Format, escape};
use super::{CliError, Environment};
use meridian_api::placements::Placements;
use meridian_client::cluster::{Cluster, Failures, PlannedNode, ShardPlan};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two requests for the progress.
const INTERVAL: Duration = Duration::from_secs(1);
/// Moves the cursor of a terminal to the start of its line, and clears the line.
const CLEAR_LINE: &str = "\r\x1b[K";
/// Maximum width of the bar in characters.
const BAR_MAX: usize = 40;
/// The first line above the bar.
const NOTE: &str = "Ctrl-C only stops watching: `meridian cluster status --watch` shows the progress again.";

/// Describes a plan.
pub(super) fn describe(plan: ShardPlan) -> String {
    let ShardPlan { copies, nodes, seconds, survives_now, survives, .. } = plan;
    let survives_moving = Failures {
        nodes: survives_now.nodes.min(survives.nodes),
        regions: survives_now.regions.min(survives.regions),
    };
    let is_new = nodes.iter().all(|node| node.shards_now == 0);
    let mut text = format!("{} of each shard:\n", count(copies.into(), "copy", "copies"));
    for PlannedNode { name, region, shards_now, shards, answers, fetch_bytes } in nodes {
        text += &format!("  {name} ({region}): {}", count(shards, "shard", "shards"));
        if shards != shards_now && !is_new {
            text += &format!(" instead of {shards_now}");
        } else if fetch_bytes.is_empty() && !is_new {
            text += ", unchanged";
        }
        let sources =
            fetch_bytes.iter().map(|(region, bytes)| format!("{} MB from {region}", megabytes(*bytes)));
        let sources: Vec<String> = sources.collect();
        if !sources.is_empty() {
            text += &format!(", fetches about {}", sources.join(" and "));
        }
        if !answers {
            text += ". It does not answer, and shards that move to it wait";
        }
        text += "\n";
    }
    if is_new {
        return text + &format!("No data is lost if these fail at the same time: {}", failures(survives));
    }
    if seconds > 0 {
        text += &format!("This takes about {seconds} s\n");
    }
    text += &format!(
        "No data is lost if these fail at the same time:\n  now: {}\n  while the shards move: {}\n  afterwards: {}",
        failures(survives_now),
        failures(survives_moving),
        failures(survives)
    );
    text
}

pub(super) fn megabytes(bytes: u64) -> u64 {
    bytes.div_ceil(1_000_000)
}

fn failures(Failures { nodes, regions }: Failures) -> String {
    let nodes = count(nodes, "node", "nodes");
    if regions == 0 {
        nodes
    } else {
        format!("{nodes}, or {}", count(regions, "whole region", "whole regions"))
    }
}

pub(super) fn count(number: usize, one: &str, more: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { more })
}

/// The progress of a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct MoveProgress {
    /// Number of shards that have moved.
    moved: usize,
    /// Number of all shards that move.
    shards: usize,
    /// Estimated time until all have moved.
    seconds_left: u64,
}

/// Prints the progress of a plan until all shards have moved: a bar on a terminal, and otherwise a
/// line of JSON whenever more shards have moved.
///
/// # Errors
/// `status` fails, or the shards stop moving before they are where the plan puts them.
pub(super) async fn watch(
    plan: &ShardPlan,
    placement: Option<&str>,
    format: Format,
    environment: &mut Environment<'_>,
    status: impl AsyncFn() -> Result<MoveState, CliError>,
) -> Result<(), CliError> {
    let began = Instant::now();
    let option = placement.map(|name| format!(" --placement {name}")).unwrap_or_default();
    let note = format!("{NOTE}\n`meridian cluster cancel{option}` stops the move.\n");
    let mut last = MoveProgress::default();
    loop {
        let now = status().await?;
        // At first the node may not know the plan.
        if now.epoch >= plan.epoch {
            if now.moving == 0 && !now.is_placed(plan) {
                if let Format::Text(_) = format {
                    environment.write("\n")?;
                }
                let reason = "the move did not end as planned: it was cancelled, or the members or the plan have changed. Run `meridian cluster status`";
                return Err(CliError::Failed(reason.into()));
            }
            let progress = last.next(now.moving, began.elapsed(), plan.seconds);
            let is_new = (progress.moved, progress.shards) != (last.moved, last.shards);
            let output = match format {
                Format::Json if is_new => serde_json::to_string(&progress).expect("plain numbers") + "\n",
                Format::Text(terminal) if progress.shards > 0 => {
                    let before = if last.shards == 0 { &note } else { CLEAR_LINE };
                    let after = if now.moving == 0 { "\n" } else { "" };
                    format!("{before}{}{after}", progress.bar(terminal.columns, now.absent.as_deref()))
                }
                _ => String::new(),
            };
            if !environment.write(output)? || now.moving == 0 {
                return Ok(());
            }
            last = progress;
        }
        sleep(INTERVAL).await;
    }
}

/// The state of the shards that a plan is about.
pub(super) struct MoveState {
    epoch: u64,
    moving: usize,
    /// The number of shards of each node.
    shards: BTreeMap<String, usize>,
    /// A node for which the move waits.
    absent: Option<String>,
}

impl MoveState {
    /// Returns the state of the ordinary shards.
    pub(super) fn of(now: &Cluster) -> MoveState {
        let gets =
            |name: &String| now.holders.iter().flat_map(|shard| &shard.next).any(|next| next.contains(name));
        let absent = now.members.iter().find(|member| member.status.is_none() && gets(&member.name));
        let shards = now.members.iter().map(|member| (member.name.clone(), member.shards)).collect();
        MoveState {
            epoch: now.epoch,
            moving: now.moving,
            shards,
            absent: absent.map(|member| member.name.clone()),
        }
    }

    /// Returns the state of a placement.
    pub(super) fn of_placement(all: Placements, name: &str) -> MoveState {
        let mut now = all.placements.into_iter().find(|placement| placement.name == name).unwrap_or_default();
        MoveState { epoch: all.epoch, moving: now.moving, absent: now.waits_for.pop(), shards: now.nodes }
    }

    /// True if each node holds as many shards as planned.
    fn is_placed(&self, plan: &ShardPlan) -> bool {
        plan.nodes.iter().all(|node| self.shards.get(&node.name).copied().unwrap_or(0) == node.shards)
    }
}

impl MoveProgress {
    /// Returns the progress when `moving` shards are left. `planned_s` is the estimate of the plan,
    /// which counts until the first shard has moved.
    fn next(self, moving: usize, elapsed: Duration, planned_s: u64) -> MoveProgress {
        // Somebody may have committed another plan meanwhile.
        let shards = self.shards.max(moving);
        let moved = shards - moving;
        let elapsed_s = elapsed.as_secs();
        let by_speed = (elapsed_s * moving as u64).checked_div(moved as u64);
        MoveProgress { moved, shards, seconds_left: by_speed.unwrap_or(planned_s.saturating_sub(elapsed_s)) }
    }

    /// Returns a bar with its text that fits into a line of a terminal.
    fn bar(self, columns: usize, absent: Option<&str>) -> String {
        let MoveProgress { moved, shards, seconds_left } = self;
        let mut text = format!("{moved} of {shards} shards have moved");
        if let Some(name) = absent {
            text += &escape(&format!(", waiting for {name}, which does not answer"));
        } else if seconds_left > 0 {
            text += &format!(", about {seconds_left} s left");
        }
        let width = columns.saturating_sub(text.len() + "[] ".len() + 1).min(BAR_MAX);
        let full = width * moved / shards.max(1);
        let line = format!("[{}{}] {text}", "#".repeat(full), " ".repeat(width - full));
        line.chars().take(columns.saturating_sub(1)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_shows_the_moved_part_and_the_time_left() {
        let began = MoveProgress::default().next(160, Duration::from_secs(1), 20);
        assert_eq!(began, MoveProgress { moved: 0, shards: 160, seconds_left: 19 });
        let later = began.next(120, Duration::from_secs(5), 20);
        assert_eq!(later, MoveProgress { moved: 40, shards: 160, seconds_left: 15 });
        assert_eq!(later.bar(64, None), "[####            ] 40 of 160 shards have moved, about 15 s left");
        let absent = later.bar(80, Some("n5"));
        assert_eq!(absent, "[##        ] 40 of 160 shards have moved, waiting for n5, which does not answer");
        let ended = later.next(0, Duration::from_secs(21), 20);
        assert_eq!(ended.bar(100, None), format!("[{}] 160 of 160 shards have moved", "#".repeat(BAR_MAX)));
    }
}
