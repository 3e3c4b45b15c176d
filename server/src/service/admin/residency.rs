//! Named placements: where their data is, and what their creation needs.

use super::members::refusal;
use super::survey::{Survey, node};
use crate::auth::{Caller, Right};
use crate::service::error::ServiceError;
use crate::service::state::Service;
use meridian_api::cluster::Role;
use meridian_api::placements::{self, Placements};
use meridian_core::base::id::NodeId;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::cluster::coordinator::{ClusterError, Placement};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time for which a commit waits until a new placement serves. Then it warns.
const BIRTH_TIME_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Service {
    /// Returns the placements.
    pub(crate) async fn placements(&self, caller: &Caller) -> Result<Placements, ServiceError> {
        caller.may(Right::Monitor)?;
        let (survey, mut all) = (Survey::take(self).await, Placements::default());
        (all.epoch, all.placements) = (survey.map.epoch, view(&survey));
        Ok(all)
    }

    /// Waits until all nodes answer requests for a new placement. Returns a warning if they do not.
    pub(super) async fn await_birth(&self, name: PlacementName) -> Option<String> {
        let (began, name) = (Instant::now(), name.to_string());
        while began.elapsed() < BIRTH_TIME_MAX {
            let Survey { map, details, .. } = Survey::take(self).await;
            let is_ready = |node: &NodeId| match details.get(node) {
                Some(told) => told.placements.get(&name).is_some_and(|copy| !copy.is_filling),
                None => map.data_nodes().all(|(other, _)| other != node),
            };
            if map.members.keys().all(is_ready) {
                return None;
            }
            sleep(CHECK_INTERVAL).await;
        }
        Some(format!(
            "`{name}` answers once its nodes have heard from all data nodes: see `meridian cluster status`"
        ))
    }
}

/// Refuses a new placement while a data node is away. Its holders must hear from all of them,
/// because a recovery may have lost an earlier one with this name.
pub(super) fn check_all_present(survey: &Survey) -> Result<(), ServiceError> {
    let away =
        survey.map.data_nodes().map(|(node, _)| *node).filter(|node| !survey.details.contains_key(node));
    let names = survey.names(&away.collect());
    let mut error = refusal(ClusterError::DataNodeAway);
    error.problem.detail += &format!(" ({names})");
    if names.is_empty() { Ok(()) } else { Err(error) }
}

/// Returns the placements as a survey shows them.
pub(super) fn view(survey: &Survey) -> Vec<placements::Placement> {
    survey.map.placements.iter().map(|(name, placement)| describe(survey, *name, placement)).collect()
}

fn describe(survey: &Survey, name: PlacementName, placement: &Placement) -> placements::Placement {
    let mut view = placements::Placement::default();
    view.name = name.to_string();
    view.copies.clone_from(&placement.copies.regions);
    view.moving = placement.moving();
    for holder in placement.shards.iter().flat_map(|holders| &holders.nodes) {
        *view.nodes.entry(survey.name(*holder)).or_default() += 1;
    }
    view.waits_for = survey.awaited(placement).into_iter().map(|node| survey.name(node)).collect();
    for member in survey.members.iter().filter(|it| it.role == Role::Data && it.state != "other_cluster") {
        let is_holder = placement.contains(node(member));
        match survey.details.get(&node(member)).and_then(|told| told.placements.get(&view.name)) {
            _ if is_holder && view.copies.contains_key(&member.region) => {}
            None if !is_holder => view.unanswered.push(member.name.clone()),
            Some(copy) if !is_holder && !copy.has_rows => {}
            _ => view.old_copies.push(member.name.clone()),
        }
    }
    [&mut view.waits_for, &mut view.old_copies, &mut view.unanswered]
        .into_iter()
        .for_each(|names| names.sort());
    view
}

/// Returns a warning for each placement that a cancelled move has left partly outside its regions.
pub(super) fn warnings(survey: &Survey) -> impl Iterator<Item = String> {
    survey.map.placements.iter().filter_map(|(name, placement)| {
        let staying = placement.shards.iter().filter(|holders| holders.next.is_none()).flat_map(|it| &it.nodes);
        let is_outside = |node: &NodeId| !placement.copies.regions.contains_key(&survey.map.members[node].site.region);
        let names = survey.names(&staying.copied().filter(is_outside).collect::<BTreeSet<_>>());
        (!names.is_empty()).then(|| {
            format!("shards of the placement `{name}` lie outside its regions, on {names}: run `meridian cluster commit --placement {name}`")
        })
    })
}
