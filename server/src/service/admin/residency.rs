//! Named placements: where their data is, what their creation needs, and their deletion.

use super::members::{refusal, refusal_in};
use super::survey::{Survey, node};
use crate::auth::{Caller, Right, audit};
use crate::service::error::ServiceError;
use crate::service::request::{CallOptions, Consistency};
use crate::service::state::Service;
use meridian_api::cluster::{MembersChange, Role};
use meridian_api::error::Code;
use meridian_api::placements::{self, Placements};
use meridian_core::base::id::NodeId;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::base::version::Version;
use meridian_core::cluster::coordinator::{ClusterCommand, ClusterError, Placement};
use meridian_core::node::Level;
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

    /// Deletes a placement that has no keys. A dry run only says what would happen.
    pub(crate) async fn delete_placement(
        &self,
        caller: &Caller,
        name: PlacementName,
        is_dry_run: bool,
    ) -> Result<MembersChange, ServiceError> {
        caller.may(Right::Admin)?;
        self.check_filled()?;
        let survey = Survey::take(self).await;
        let (map, command) = (&survey.map, ClusterCommand::DeleteNamed(name));
        if map.after(&command).map_err(refusal)?.is_none() {
            let effect = format!("the placement `{name}` was deleted already");
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let refuse = |cause: &str| {
            ServiceError::new(Code::MembersConflict, format!("cannot delete the placement `{name}`: {cause}"))
        };
        if let Some(obstacle) = obstacle_to_deletion(&survey, self.node.membership().version(), name) {
            return Err(refuse(&obstacle));
        }
        // One holder counts each shard, so it needs the keys of the others first.
        let consistency = Consistency { level: Some(Level::All), ..Consistency::default() };
        if !self.settle(caller, CallOptions { consistency, ..CallOptions::default() }, Some(name)).await? {
            return Err(refuse("its holders have not exchanged all their writes yet: try again"));
        }
        if let Some(bucket) = self.first_bucket_in(name).await? {
            let bucket = bucket.as_str();
            return Err(refuse(&format!(
                "the bucket `{bucket}` has keys: export them if you need them, and run `meridian del {bucket} --all`"
            )));
        }
        let effect = format!(
            "the placement `{name}` is deleted, and its name cannot be used again. Writes that reach it from now \
             on are refused or lost. This cannot be undone"
        );
        if is_dry_run {
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let subject = name.to_string();
        let changed =
            audit::act(caller, "delete placement", &subject, self.node.change_members(command)).await;
        Ok(MembersChange { epoch: changed.map_err(|error| refusal_in(map, error))?, effect })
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

/// Returns the reason why the holders of a placement cannot show that it is empty, or why the map
/// cannot say that it is deleted.
fn obstacle_to_deletion(survey: &Survey, version: Version, name: PlacementName) -> Option<String> {
    if !version.has_format(11) {
        let cause = "the cluster has not switched to data format 11: `meridian cluster status` shows why";
        return Some(cause.into());
    }
    let holders = survey.map.holders_of_named(name);
    let away: BTreeSet<NodeId> = holders.into_iter().filter(|it| !survey.details.contains_key(it)).collect();
    if !away.is_empty() {
        let names = survey.names(&away);
        return Some(format!(
            "holders that do not answer may have keys: start {names}, or if they are lost for good, run \
             `meridian cluster remove {} --accept-loss`",
            names.replace(',', "")
        ));
    }
    let state = describe(survey, name, &survey.map.placements[&name]);
    // A former holder may have the only copy of a key.
    if state.moving > 0 || !state.old_copies.is_empty() {
        return Some(format!(
            "some of its shards are moving, or lie outside its regions: run `meridian cluster commit \
             --placement {name}`, and wait until `meridian cluster placements` shows no old copies"
        ));
    }
    None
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
