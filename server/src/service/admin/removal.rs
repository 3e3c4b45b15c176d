//! The removal of members, and their return.

use super::members::{check_nothing_lost, map, refusal, refusal_in, single_voter_note};
use super::survey::{self, Survey};
use crate::auth::{Caller, Right, audit};
use crate::peers::{PeerStatus, PeerView, Peers};
use crate::service::error::ServiceError;
use crate::service::state::Service;
use meridian_api::cluster::MembersChange;
use meridian_api::error::Code;
use meridian_core::base::id::NodeId;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::base::version::Version;
use meridian_core::cluster::coordinator::{ClusterCommand, ClusterError, ClusterMap};
use std::collections::BTreeSet;

/// The way to remove lost nodes that works in every case.
const STAND_IN: &str = "start a node with the name and the region of each lost one on an empty disk, and run \
    `meridian cluster accept-loss` there";

/// A change of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberAction {
    /// The member leaves the cluster.
    Remove,
    /// A removed node may join again.
    Add,
}

impl Service {
    /// Removes the members with some names, which commas separate. With `accepts_loss`, it deletes
    /// the placements that only they hold. A dry run only says what would happen.
    pub(crate) async fn remove_members(
        &self,
        caller: &Caller,
        names: &str,
        accepts_loss: bool,
        is_dry_run: bool,
    ) -> Result<MembersChange, ServiceError> {
        caller.may(Right::Admin)?;
        let mut nodes = names
            .split(',')
            .map(|name| find_member(&self.peers, name))
            .collect::<Result<BTreeSet<_>, _>>()?;
        let survey = Survey::take(self).await;
        let map = &*survey.map;
        if nodes.iter().all(|node| map.removed.contains_key(node)) {
            let verb = if nodes.len() == 1 { "was" } else { "were" };
            let effect = format!("{} {verb} removed already", survey.names(&nodes));
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        nodes.retain(|node| !map.removed.contains_key(node));
        let lost = if accepts_loss { map.placements_only_on(&nodes) } else { Vec::new() };
        let version = self.node.membership().version();
        check_lost(&survey, version, &lost)?;
        let commands = removal_commands(&survey, version, &nodes, !lost.is_empty());
        let next = map_after(map, &commands).map_err(|error| advise(&survey, error))?;
        if map.all_placements().next().is_some() {
            check_nothing_lost(&survey)?;
        }
        let mut may_be_decided = true;
        if !next.voters().eq(map.voters()) {
            check_majority(&survey, &nodes, &next)?;
            let has_other_leader =
                survey.coordinator().is_some_and(|it| survey::node(it) != self.peers.own());
            may_be_decided = has_other_leader || map.can_decide(|node| survey.details.contains_key(&node));
        }
        let holds_switch = self.node.membership().switch_waits_for().iter().any(|node| nodes.contains(node));
        let effect = describe_removal(&self.peers, &survey, &nodes, &lost, &next, holds_switch);
        if is_dry_run {
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let change = async {
            // The survey has waited for the voters already.
            if !may_be_decided {
                return Err(ClusterError::NoCoordinator);
            }
            let mut epoch = map.epoch;
            for command in commands {
                epoch = self.node.change_members(command).await?;
            }
            Ok(epoch)
        };
        let deleted = lost.iter().map(|name| format!("; deletes placement: {name}"));
        let subject = names.to_owned() + &Vec::from_iter(deleted).concat();
        let changed = audit::act(caller, "remove member", &subject, change).await;
        Ok(MembersChange { epoch: changed.map_err(|error| refusal_in(map, error))?, effect })
    }

    /// Lets a removed node join again. A dry run only says what would happen.
    pub(crate) async fn add_member(
        &self,
        caller: &Caller,
        name: &str,
        is_dry_run: bool,
    ) -> Result<MembersChange, ServiceError> {
        caller.may(Right::Admin)?;
        let map = map(self)?;
        let command = ClusterCommand::Allow { node: find_member(&self.peers, name)?, if_epoch: map.epoch };
        if map.after(&command).map_err(refusal)?.is_none() {
            let effect = format!("{name} may join the cluster already");
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let effect = format!(
            "{name} may join the cluster again, and does so when it runs. Undo: `meridian cluster remove {name}`"
        );
        if is_dry_run {
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let changed = audit::act(caller, "add member", name, self.node.change_members(command)).await;
        Ok(MembersChange { epoch: changed.map_err(|error| refusal_in(&map, error))?, effect })
    }
}

fn find_member(peers: &Peers, name: &str) -> Result<NodeId, ServiceError> {
    peers.find(name).ok_or_else(|| {
        let detail = format!("no member has the name `{name}`: GET /v1/cluster lists the members");
        ServiceError::new(Code::MemberNotFound, detail)
    })
}

/// Refuses to give up a placement of which a holder runs, or before the version switch.
fn check_lost(survey: &Survey, version: Version, lost: &[PlacementName]) -> Result<(), ServiceError> {
    for name in lost {
        if survey.map.holders_of_named(*name).iter().any(|node| runs(survey, *node)) {
            return Err(advise(survey, ClusterError::OnlyHolderOf(*name)));
        }
        if !version.has_format(11) {
            let detail = format!(
                "cannot delete the placement `{name}` before the cluster has switched to data format \
                 11, and the switch waits for all members: {STAND_IN}"
            );
            return Err(ServiceError::new(Code::MembersConflict, detail));
        }
    }
    Ok(())
}

/// Returns the commands that remove some nodes.
fn removal_commands(
    survey: &Survey,
    version: Version,
    nodes: &BTreeSet<NodeId>,
    accepts_loss: bool,
) -> Vec<ClusterCommand> {
    let if_epoch = survey.map.epoch;
    let (away, running): (Vec<NodeId>, Vec<NodeId>) = nodes.iter().partition(|node| !runs(survey, **node));
    // One after the other, the copies of the first would move to the second, and wait for it.
    let is_joint = nodes.len() > 1 && !away.is_empty() && version.has_format(11);
    let keeps_voter = survey.map.voters().any(|(voter, _)| !nodes.contains(&voter));
    if accepts_loss || is_joint && keeps_voter {
        return vec![ClusterCommand::RemoveAll { nodes: nodes.clone(), accepts_loss, if_epoch }];
    }
    away.into_iter().chain(running).map(|node| ClusterCommand::Remove { node, if_epoch }).collect()
}

/// Returns the effect of a removal that deletes the placements `lost` and leads to `next`.
fn describe_removal(
    peers: &Peers,
    survey: &Survey,
    nodes: &BTreeSet<NodeId>,
    lost: &[PlacementName],
    next: &ClusterMap,
    holds_switch: bool,
) -> String {
    let (map, names) = (&survey.map, survey.names(nodes));
    let stays = |node: NodeId| !nodes.contains(&node) && map.data_nodes().any(|(it, _)| *it == node);
    let is_reached = |view: &PeerView| !matches!(view.status, PeerStatus::Unreachable { .. });
    let others = peers.names(|view| is_reached(view) && stays(view.member.node()));
    let (verb, it, its, copies) =
        if nodes.len() == 1 { ("leaves", "it", "its", "Its") } else { ("leave", "them", "their", "Their") };
    let mut effect = format!("{names} {verb} the cluster. These nodes hold the data then: {others}");
    if map.store.is_some() {
        effect += single_voter_note(map, nodes);
    }
    let mut commits = Vec::from_iter(map.placement.iter().map(|_| String::new()));
    for (name, placement) in &map.placements {
        if lost.contains(name) {
            effect += &format!(
                ". Warning: the placement `{name}` is deleted with all its keys, and its name cannot be used \
                 again, even if you add the nodes again"
            );
        } else if nodes.iter().any(|node| placement.contains(*node)) {
            effect += &format!(
                ". {copies} copies of the placement `{name}` move within their region, if it has another node"
            );
            commits.push(format!(" --placement {name}"));
        }
    }
    effect += &closed_regions_note(map, next);
    if holds_switch {
        effect += &format!(
            ". The switch to the new data format no longer waits for {it}, and that switch cannot be undone"
        );
    }
    let reached = peers.reached();
    let is_unheard = |node: &NodeId| *node != peers.own() && reached.iter().all(|it| it.id != *node);
    if map.data_nodes().any(|(node, _)| nodes.contains(node) && is_unheard(node)) {
        let cause = if nodes.len() == 1 {
            "It cannot be reached: if it still runs"
        } else {
            "Not all of them can be reached: if they still run"
        };
        effect +=
            &format!(". {cause}, stop {it} first, or {its} shares of bounded counters may be sold twice");
    }
    effect += &format!(". Undo: `meridian cluster add {}`", names.replace(',', ""));
    for option in commits {
        effect += &format!(", then `meridian cluster commit{option}`");
    }
    effect
}

/// Returns the map in which some commands have had their whole effect.
fn map_after(map: &ClusterMap, commands: &[ClusterCommand]) -> Result<ClusterMap, ClusterError> {
    let mut map = map.clone();
    for command in commands {
        loop {
            match map.after(command) {
                Ok(Some(next)) => map = next,
                Ok(None) => break,
                // The coordinator makes another member a voter first.
                Err(ClusterError::OnlyVoter) if matches!(command, ClusterCommand::Remove { .. }) => break,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(map)
}

/// True if a node has answered, or shows in another way that it is not lost.
fn runs(survey: &Survey, node: NodeId) -> bool {
    survey.details.contains_key(&node)
        || survey.detoured.contains(&node)
        || survey.refusals.contains_key(&node)
}

/// Like [`refusal`], with the advice that fits the state of a placement's holders.
fn advise(survey: &Survey, error: ClusterError) -> ServiceError {
    let ClusterError::OnlyHolderOf(name) = error else { return refusal(error) };
    let holders = survey.map.holders_of_named(name);
    let (running, away): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
        holders.iter().partition(|node| runs(survey, **node));
    let shards = &survey.map.placements[&name].shards;
    let advice = if running.is_empty() {
        format!(
            "start them again, or if they are lost for good, delete the placement and its keys with `meridian \
             cluster remove {} --accept-loss`",
            survey.names(&away).replace(',', "")
        )
    } else if shards.iter().any(|holders| holders.nodes.is_subset(&away)) {
        format!("start {} again. If they are lost for good, {STAND_IN}", survey.names(&away))
    } else {
        format!(
            "it still runs on {}, so first move it with `meridian cluster commit --placement {name} --copies \
             REGION=N` and `--remove NAME` for each node that leaves, or empty its buckets and run `meridian \
             cluster delete-placement {name}`",
            survey.names(&running)
        )
    };
    let detail = format!("cannot remove the last holders of some of the placement `{name}`: {advice}");
    ServiceError::new(Code::MembersConflict, detail)
}

/// Refuses a removal after which the running voters are no majority. The leader would not propose
/// it.
fn check_majority(survey: &Survey, nodes: &BTreeSet<NodeId>, next: &ClusterMap) -> Result<(), ServiceError> {
    let runs = |node: NodeId| survey.details.contains_key(&node);
    if next.can_decide(runs) || !survey.map.can_decide(runs) {
        return Ok(());
    }
    let away = survey.names(&next.voters().map(|(node, _)| node).filter(|node| !runs(*node)).collect());
    let detail = format!(
        "cannot remove {}: that would leave no majority of the voters running. First start or remove {away}",
        survey.names(nodes)
    );
    Err(ServiceError::new(Code::MembersConflict, detail))
}

/// Returns a sentence to append to the effect of a removal for each plan that wants copies in a
/// region whose last data node leaves.
fn closed_regions_note(map: &ClusterMap, next: &ClusterMap) -> String {
    let has_node = |map: &ClusterMap, region: &str| map.data_nodes().any(|(_, it)| it.site.region == region);
    let mut note = String::new();
    for (name, placement) in next.all_placements() {
        let regions = &placement.copies.regions;
        let left = regions.iter().filter(|(region, count)| **count > 0 && has_node(next, region));
        let left = Vec::from_iter(left.map(|(region, count)| format!("{region}={count}"))).join(",");
        if !left.is_empty() && regions.keys().any(|region| has_node(map, region) && !has_node(next, region)) {
            let option = name.map(|name| format!(" --placement {name}")).unwrap_or_default();
            note += &format!(
                ". If the region does not come back, run `meridian cluster commit{option} --copies {left}` next"
            );
        }
    }
    note
}
