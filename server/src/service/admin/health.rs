//! The health of the cluster: gives core the members' answers, and keeps the metrics current.

use super::strong;
use super::survey::{Survey, coordinates, node};
use crate::peers::StatusDetails;
use crate::planted::planted;
use crate::service::state::Service;
use meridian_api::cluster::{Link, Member};
use meridian_core::base::id::NodeId;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::cluster::health::{HealthView, LinkHealth, NodeHealth, Problem, Standing};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

/// Time between two surveys for the metrics, for each member. So a node sends about two questions a
/// second in a cluster of any size.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(500);

impl Service {
    /// Updates the metrics of the cluster's health again and again, so that a scrape asks no peer.
    /// Also finds the nodes that forwarded requests should avoid.
    pub(crate) async fn measure_health(&self) -> Infallible {
        loop {
            let survey = Survey::take(self).await;
            self.metrics
                .shards_moving
                .set(survey.map.all_placements().map(|(_, it)| it.moving()).sum::<usize>() as f64);
            self.metrics.set_problems(&self.problems(&survey));
            let is_full = |member: &&Member| member.status.as_ref().is_some_and(|status| status.disk_full);
            self.peers.set_full(&survey.members.iter().filter(is_full).map(node).collect::<Vec<_>>());
            sleep(INTERVAL_PER_MEMBER * survey.map.members.len() as u32).await;
        }
    }

    /// Returns the problems that a survey shows.
    pub(super) fn problems(&self, survey: &Survey) -> Vec<Problem> {
        let ids = survey.members.iter().map(|member| (member.name.as_str(), node(member))).collect();
        let answer =
            |member: &Member| (node(member), health(member, survey.details.get(&node(member)), &ids));
        let view = HealthView {
            map: &survey.map,
            shards: self.shards,
            nodes: survey.members.iter().map(answer).collect(),
            rivals: self.node.membership().rivals().iter().copied().collect(),
            planted: planted(),
        };
        let of_strong = strong::problems(survey, view.has_coordinator_elsewhere());
        view.problems().into_iter().chain(of_strong).collect()
    }
}

/// Returns the answer of a member as core takes it; `None` if it has not answered.
fn health(
    member: &Member,
    details: Option<&StatusDetails>,
    ids: &BTreeMap<&str, NodeId>,
) -> Option<NodeHealth> {
    let status = member.status.as_ref()?;
    let standing = details.map(|details| Standing {
        map_hash: details.map_hash,
        is_admitted: details.is_admitted,
        incomplete_shards: details.incomplete_shards.max(details.installing_shards),
        lacks_strong_keys: details.lacks_strong_keys,
        lost_placement: details.lost_placement.as_ref().and_then(|name| PlacementName::new(name.as_bytes())),
        disputed: None,
    });
    let untold = StatusDetails::default();
    let details = details.unwrap_or(&untold);
    let link = |link: &Link| {
        let health = LinkHealth {
            is_connected: link.round_trip_ms.is_some(),
            behind_ms: link.behind_ms,
            clock_ahead_ms: details.clocks_ahead_ms.get(&link.to).copied(),
        };
        Some((*ids.get(link.to.as_str())?, health))
    };
    let full_link = |(name, rate): (&String, &u64)| Some((*ids.get(name.as_str())?, *rate));
    Some(NodeHealth {
        links: status.links.iter().filter_map(link).collect(),
        full_links: details.full_links.iter().filter_map(full_link).collect(),
        standing,
        is_coordinator: coordinates(member),
        coordinator: status.coordinator.as_ref().and_then(|name| ids.get(name.as_str()).copied()),
        is_refusing: status.copying || details.not_serving.is_some(),
        is_disk_full: status.disk_full,
        is_certificate_expired: details.certificate_left_s.is_some_and(i64::is_negative),
        disk_wait_ms: details.disk_wait_ms,
        damaged_shards: status.out_of_service.saturating_sub(details.installing_shards),
        lost_shards: details.lost_shards,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_shard_that_installs_a_repair_is_incomplete_and_not_damaged() {
        let status = json!({"links": [], "unconfirmed": 0, "out_of_service": 3, "copying": false,
            "disk_full": false, "data_bytes": 0});
        let member = json!({"name": "n1", "id": uuid::Uuid::nil(), "region": "eu", "role": "data", "address": "",
            "state": "", "voter": true, "shards": 3, "status": status});
        let details = StatusDetails { installing_shards: 2, ..StatusDetails::default() };
        let health =
            health(&serde_json::from_value(member).unwrap(), Some(&details), &BTreeMap::new()).unwrap();
        assert_eq!((health.damaged_shards, health.standing.unwrap().incomplete_shards), (1, 2));
    }
}
