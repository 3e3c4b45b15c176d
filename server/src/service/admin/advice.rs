//! The problems and warnings of a cluster, each in one sentence that says what to do.

use super::members::STRONG_RECOVERY;
use super::placement::{self, copies_text, shards_text};
use super::survey::{Survey, node};
use super::{limits, residency};
use crate::metrics::CERTIFICATE_DAYS_WARNED;
use crate::peers::StatusDetails;
use meridian_api::cluster::{Member, NodeStatus};
use meridian_core::base::id::NodeId;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::cluster::coordinator::ClusterError;
use meridian_core::cluster::health::{LinkProblem, NodeProblem, Problem, Remedy};

const HOUR_S: i64 = 60 * 60;
const DAY_S: i64 = 24 * HOUR_S;

/// Describes a problem.
pub(super) fn describe(survey: &Survey, problem: &Problem) -> String {
    match problem {
        Problem::Node(node, problem) => {
            of_residency(survey, *node, *problem).unwrap_or_else(|| of_node(survey, *node, *problem))
        }
        Problem::Link(node, other, problem) => of_link(survey, *node, *other, *problem),
        Problem::Unreadable(_, _, holders) if holders.is_empty() => {
            "no key can be read, because this node knows no data node: check --join".into()
        }
        Problem::Unreadable(name, shards, holders)
            if holders.iter().all(|it| survey.detoured.contains(it)) =>
        {
            format!(
                "{} have no holder that is connected to this node, although other nodes reach them: check the links to {}",
                shards_of(*name, *shards),
                survey.names(holders)
            )
        }
        Problem::Unreadable(name, shards, holders) => format!(
            "{} cannot be read until their holders serve again: {}",
            shards_of(*name, *shards),
            survey.names(holders)
        ),
        Problem::MissingCopies(name, shards, remedy) => missing_copies(survey, *name, *shards, *remedy),
        // `StrongNoMajority` comes with it, and has the advice.
        Problem::NoCoordinator if survey.map.store.is_some() => {
            "no coordinator answers, so the members cannot be changed: start the voters, or check the network"
                .into()
        }
        Problem::NoCoordinator => {
            "no coordinator answers, so the members cannot be changed: if most voters are lost for good, run \
             `meridian cluster recover` on one node"
                .into()
        }
        Problem::VotersReplaced(voters) => format!(
            "no coordinator can be elected, because voters run on restored, copied or empty disks, which do \
             not vote ({}): run `{}` on one node",
            survey.names(voters),
            recover_command(survey)
        ),
        Problem::StrongNoMajority => format!(
            "strong keys are refused, because no majority of the voters has a leader: start the voters, or \
             {STRONG_RECOVERY}"
        ),
        Problem::StrongFull(percent) => {
            format!(
                "strong keys and leases take {percent} % of their space, and cannot grow beyond it: delete some, \
                 or raise `strong-bytes-max` on every data node and witness"
            )
        }
        Problem::FewVoters => {
            "there are fewer than 3 voters: wait until the coordinator has added more".into()
        }
    }
}

/// Returns the warnings: the things that an operator should know about a cluster that may be
/// healthy.
pub(super) fn warnings(survey: &Survey) -> Vec<String> {
    let warning = |member: &Member| {
        let left_s = survey.details.get(&node(member))?.certificate_left_s?;
        let left = if left_s < 2 * DAY_S {
            format!("{} h", left_s / HOUR_S)
        } else {
            format!("{} days", left_s / DAY_S)
        };
        let is_soon = (0..CERTIFICATE_DAYS_WARNED * DAY_S).contains(&left_s);
        is_soon.then(|| format!("a certificate of {} expires in {left}: renew it", member.name))
    };
    let links = survey.members.iter().flat_map(|member| full_links(survey, member));
    let disks = survey.details.iter().filter_map(|(node, details)| slow_disk(survey, *node, details));
    let of_nodes =
        survey.details.iter().flat_map(|(node, details)| limits::of_node(&survey.name(*node), details));
    let limits = of_nodes.chain(limits::of_members(survey.map.members.len()));
    let certificates = survey.members.iter().filter_map(warning);
    certificates
        .chain(links)
        .chain(disks)
        .chain(of_voters(survey))
        .chain(limits)
        .chain(residency::warnings(survey))
        .collect()
}

fn slow_disk(survey: &Survey, node: NodeId, details: &StatusDetails) -> Option<String> {
    let (name, ms) = (survey.name(node), details.slow_sync_ms);
    (ms > 0).then(|| {
        format!("the disk of {name} is slow: a sync takes {ms} ms, and each write at {name} waits for one")
    })
}

/// Returns a warning if the strong keys depend on one node or on one region.
fn of_voters(survey: &Survey) -> Option<String> {
    survey.map.store?;
    if let [(voter, _)] = survey.map.voters().collect::<Vec<_>>()[..] {
        return Some(format!(
            "{} is the only voter, so strong keys stop with it, and its disk may have the only copy of a \
             write: run at least three data nodes, or two and a witness",
            survey.name(voter)
        ));
    }
    survey.map.deciding_region().map(|region| {
        format!(
            "most voters are in the region {region}, so strong keys stop with it, and it may have the only \
             copies of a write: run data nodes or witnesses in at least three regions, and check `meridian \
             cluster leaders`"
        )
    })
}

/// Returns a warning for each full link over which a member copies shards. That is no problem.
fn full_links(survey: &Survey, to: &Member) -> Vec<String> {
    let mut shards = survey.map.all_placements().flat_map(|(_, placement)| &placement.shards);
    let gets_shards = shards.any(|holders| {
        !holders.nodes.contains(&node(to)) && holders.next.iter().any(|next| next.nodes.contains(&node(to)))
    });
    let is_incomplete = survey.details.get(&node(to)).is_some_and(|details| details.incomplete_shards > 0);
    let copies = |status: &NodeStatus| !status.disk_full && (status.copying || is_incomplete || gets_shards);
    if !to.status.as_ref().is_some_and(copies) {
        return Vec::new();
    }
    let warning = |(from, details): (&NodeId, &StatusDetails)| {
        let link = full_link(survey, *from, node(to), *details.full_links.get(&to.name)?);
        Some(format!("{link}, which limits how fast {} copies its shards", to.name))
    };
    survey.details.iter().filter_map(warning).collect()
}

fn full_link(survey: &Survey, from: NodeId, to: NodeId, bytes_per_s: u64) -> String {
    let [from, to] = [from, to].map(|node| match survey.member(node) {
        Some(member) => format!("{} ({})", member.name, member.region),
        None => survey.name(node),
    });
    format!("the link from {from} to {to} is full at {:.2} Mbit/s", bytes_per_s as f64 * 8.0 / 1e6)
}

fn recover_command(survey: &Survey) -> &'static str {
    if survey.map.store.is_some() {
        "meridian cluster recover --accept-strong-loss"
    } else {
        "meridian cluster recover"
    }
}

fn of_node(survey: &Survey, node: NodeId, problem: NodeProblem) -> String {
    let name = survey.name(node);
    match problem {
        NodeProblem::Unreachable => {
            // The node runs and may take writes, so a removal would be bad advice.
            if let Some(reason) = survey.refusals.get(&node) {
                return format!("{name} runs, but cannot connect: {reason}");
            }
            let since_ms = survey.member(node).and_then(|member| member.unreachable_ms);
            let since = since_ms
                .filter(|ms| *ms >= 1_000)
                .map(|ms| format!(" (unreachable for {} s)", ms / 1_000))
                .unwrap_or_default();
            // The other nodes notice a death a moment later at most.
            if !since.is_empty() && survey.detoured.contains(&node) {
                return format!(
                    "{name} does not answer{since}, but another node is connected to it: check the network \
                     between this node and {name}"
                );
            }
            let advice = format!("{name} does not answer{since}: start it again or check the network");
            // A removal needs a coordinator.
            if survey.map.store.is_some() && survey.coordinator().is_none() {
                return advice + blocked_sales(survey, node);
            }
            let sales = blocked_sales(survey, node);
            format!("{advice}, or run `meridian cluster remove {name}` if it is gone for good{sales}")
        }
        NodeProblem::OtherCluster => format!(
            "{name} belongs to another cluster, and members were removed from both: run `{}` on a node of the \
             one whose members shall stay",
            recover_command(survey)
        ),
        NodeProblem::NotServing | NodeProblem::Lost(_) => {
            let reason = survey.details.get(&node).and_then(|details| details.not_serving.as_deref());
            let reason = reason.unwrap_or("it is copying its data from other nodes");
            format!("{name} answers no requests for keys: {reason}")
        }
        NodeProblem::MapDiffers => {
            format!("a change of the members or copies is still under way at {name}: wait")
        }
        NodeProblem::NotAdmitted => {
            format!(
                "{name} is new, or its disk was restored or replaced: wait until the coordinator admits it"
            )
        }
        NodeProblem::Incomplete(shards) => {
            format!(
                "{name} has no complete copy of {} yet: keep the other nodes running. If that lasts, its \
                 /readyz says what to do",
                shards_text(shards)
            )
        }
        NodeProblem::StrongBehind => {
            format!("{name} has no current copy of the strong keys yet: keep the other nodes running")
        }
        NodeProblem::Damaged(shards) => format!(
            "{name} has damaged data in {}, which is out of service until it is rebuilt from other nodes: \
             check the disk",
            shards_text(shards)
        ),
        NodeProblem::LostPlacement(placement) => lost_placement(&name, placement),
        NodeProblem::DiskFull => {
            format!("the disk of {name} is nearly full, and {name} refuses writes: make space")
        }
        NodeProblem::Stalled(ms) => {
            format!("writes at {name} are stalled for {} s: check its disk, or reduce the load", ms / 1_000)
        }
        NodeProblem::CertificateExpired => {
            format!("a certificate of {name} has expired, so new connections fail: renew it")
        }
    }
}

/// Returns a sentence about the rights of an absent node, if it may have some. Only a scan of all
/// keys could tell whether the cluster has a bounded counter.
fn blocked_sales(survey: &Survey, node: NodeId) -> &'static str {
    let has_shards = survey.member(node).is_some_and(|member| member.shards > 0);
    if has_shards || survey.map.placements_on(node).next().is_some() {
        ". Until then, its share of any bounded counter cannot be sold"
    } else {
        ""
    }
}

/// Describes a problem whose cause is a placement.
fn of_residency(survey: &Survey, node: NodeId, problem: NodeProblem) -> Option<String> {
    let name = survey.name(node);
    if problem == NodeProblem::OtherCluster {
        return Some(format!(
            "{name} belongs to another cluster: {}",
            ClusterError::Disputed(survey.disputed?)
        ));
    }
    let listed = &survey.map.members.get(&node)?.site.region;
    let is_alone = |placement: &PlacementName| {
        survey.map.placements[placement].shards.iter().any(|it| it.nodes.iter().eq([&node]))
    };
    let placement = survey.map.placements_on(node).find(is_alone)?;
    let has_moved = problem == NodeProblem::NotAdmitted && survey.member(node)?.region != *listed;
    has_moved.then_some(format!(
        "{name} is the only holder of some of the placement `{placement}`, and runs in another region: start it \
         with `--region {listed}`"
    ))
}

fn lost_placement(name: &str, placement: PlacementName) -> String {
    format!(
        "{name} has data of the placement `{placement}`, which a recovery has lost: run `meridian cluster commit \
         --placement {placement} --copies REGION=N` with its regions again"
    )
}

fn of_link(survey: &Survey, node: NodeId, other_id: NodeId, problem: LinkProblem) -> String {
    let name = survey.name(node);
    let other = survey.name(other_id);
    match problem {
        LinkProblem::Disconnected => {
            format!("{name} and {other} cannot reach each other: check the network between them")
        }
        LinkProblem::Behind(behind_ms) => {
            let since = behind_ms.map(|ms| format!(" of the last {} s", ms / 1_000)).unwrap_or_default();
            let left_s = survey.member(node).and_then(|member| member.status.as_ref()?.catch_up_s);
            let left = left_s.map(|seconds| format!(", for about {seconds} s more")).unwrap_or_default();
            format!("{name} may lack writes of {other}{since}: it is catching up{left}")
        }
        LinkProblem::Slow(bytes_per_s) => format!(
            "{}, so {name} lacks writes of {other}: the link is too slow; if this lasts, give it more \
             bandwidth or write less",
            full_link(survey, other_id, node, bytes_per_s)
        ),
        LinkProblem::Clock(ahead_ms) => {
            let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
            let seconds = ahead_ms.unsigned_abs() as f64 / 1_000.0;
            format!(
                "the clock of {other} is {seconds:.1} s {side} that of {name}, so keys may expire at the wrong \
                 time: synchronize the clocks with NTP"
            )
        }
    }
}

fn missing_copies(survey: &Survey, name: Option<PlacementName>, shards: usize, remedy: Remedy) -> String {
    let wanted = survey.map.placement_of(name).map_or(0, |placement| placement.copies.count);
    let commit = name.map_or("meridian cluster commit".into(), |name| {
        format!("meridian cluster commit --placement {name}")
    });
    let advice = match remedy {
        Remedy::Wait => format!("the missing ones are being made{}", placement::outlook(survey, name)),
        Remedy::Commit => format!("run `{commit}`"),
        Remedy::AddNode(_) if name.is_some() => format!(
            "start more data nodes in its regions and run `{commit}`, or give that command fewer `--copies`"
        ),
        Remedy::AddNode(copies) => {
            format!("start more data nodes and run `{commit}`, or run `{commit} --copies {copies}`")
        }
    };
    format!("there are fewer than {} of {}: {advice}", copies_text(wanted.into()), shards_of(name, shards))
}

fn shards_of(name: Option<PlacementName>, count: usize) -> String {
    shards_text(count) + &name.map(|name| format!(" of the placement `{name}`")).unwrap_or_default()
}
