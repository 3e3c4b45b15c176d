//! The request between peers for the state of a node, as the node itself sees it. The answer is a
//! frame with a [`StatusReport`] as JSON.

use crate::metrics::process_bytes;
use crate::node::clock;
use crate::peers::quic::{frame, saturation};
use crate::peers::table::claim::NameClaim;
use crate::peers::table::state::PeersState;
use crate::peers::table::{PeerStatus, PeerView};
use anyhow::Context as _;
use meridian_api::cluster::{Link, NodeStatus};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::cluster::coordinator::Obstacle;
use meridian_core::cluster::health::Standing;
use quinn::{Connection, SendStream};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// First byte of a stream with this request.
pub(in crate::peers) const REQUEST: u8 = 4;
/// Maximum bytes of an answer. A longer one is an error.
const STATUS_BYTES_MAX: usize = 256 << 10;
/// Priority of the streams: before data, or a node behind a full link would seem to be down.
const PRIORITY: i32 = 1;

/// The answer of a node about its state.
#[derive(Debug, Serialize, Deserialize)]
pub struct StatusReport {
    /// The part that clients see.
    #[serde(flatten)]
    pub status: NodeStatus,
    /// Further facts.
    pub details: StatusDetails,
}

/// The facts about a node that clients see only in other parts of the status, like its problems.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusDetails {
    /// The hash of its cluster map.
    pub map_hash: u64,
    /// True if that map lists the node with its present disk.
    pub is_admitted: bool,
    /// Number of its shards that its disk never had completely.
    pub incomplete_shards: usize,
    /// Number of its shards that are out of service while a large repair is installed.
    pub installing_shards: usize,
    /// True if its copy of the strong keys is missing or old.
    pub lacks_strong_keys: bool,
    /// The most origins that one of its replicas lists.
    pub origins: usize,
    /// Number of damaged databases that it has set aside.
    pub damaged_dbs: usize,
    /// Number of shards whose last copy was on its former disk.
    pub lost_shards: usize,
    /// The reason why it refuses requests for keys.
    pub not_serving: Option<String>,
    /// Time for which a write or a sync has waited for the disk, in milliseconds.
    pub disk_wait_ms: u64,
    /// Time that syncs of its disk take, in milliseconds; 0 unless they stay slow.
    pub slow_sync_ms: u64,
    /// The leads of the clocks that disagree with its own, in milliseconds, by the nodes' names.
    pub clocks_ahead_ms: BTreeMap<String, i64>,
    /// Time until its first certificate expires, in seconds.
    pub certificate_left_s: Option<i64>,
    /// The bytes per second that its full links deliver, by the receivers' names.
    pub full_links: BTreeMap<String, u64>,
    /// Maximum speed at which it fetches shards that move to it; `u64::MAX` for no limit.
    pub move_bytes_per_s: u64,
    /// Maximum bytes of a value; `None` from a release that does not tell.
    pub value_bytes_max: Option<u64>,
    /// If it leads: for each earlier entry in the order of leaders, why that does not.
    pub obstacles: Vec<String>,
    /// The queue databases whose home it is.
    pub queue_homes: Vec<u8>,
    /// Time since a Redis command was last undone there at a limit, in seconds.
    pub limited_s_ago: Option<u64>,
    /// Its copy of the strong keys; `None` until it knows that they are enabled.
    pub strong: Option<StrongDetails>,
    /// Its copies of the placements in its map, by their names.
    pub placements: BTreeMap<String, PlacementDetails>,
    /// A placement of which it has data, and that its map lacks.
    pub lost_placement: Option<String>,
    /// Its memory and its free disk space.
    pub resources: NodeResources,
}

/// The memory and the free disk space of a node. A node of an older release tells neither.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeResources {
    /// Resident memory of the process, in bytes. Only Linux tells it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Free space on the disk of the data directory, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
}

/// The facts about a node's copy of a placement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementDetails {
    /// True if its disk has keys or deltas.
    pub has_rows: bool,
    /// True while it has new shards for which it answers no requests yet.
    pub is_filling: bool,
    /// Estimated size of the keys.
    pub bytes: u64,
}

/// The facts about a node's copy of the strong keys. Without a copy the numbers are 0.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StrongDetails {
    /// The last revision.
    pub revision: u64,
    /// The bytes of the keys and leases.
    pub bytes: u64,
    /// Their limit; `None` from a release that has no option for it.
    pub bytes_max: Option<u64>,
    /// True if a row is damaged.
    pub is_damaged: bool,
}

/// Returns a time in milliseconds, with two digits after the point.
pub fn milliseconds(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e5).round() / 100.0
}

/// Returns the state of this node.
pub(in crate::peers) fn own(shared: &PeersState) -> StatusReport {
    let view = shared.table().view(shared.own, |_| 0);
    StatusReport { details: details(shared, &view), status: status(shared, &view) }
}

fn details(shared: &PeersState, view: &[PeerView]) -> StatusDetails {
    let membership = shared.node.membership();
    let Standing { map_hash, is_admitted, incomplete_shards, lacks_strong_keys, lost_placement, .. } =
        membership.standing();
    let freshness = membership.freshness();
    let clock_ahead_ms = |view: &PeerView| {
        let ahead_ms = freshness.peers.get(&view.member.node())?.clock_ahead_ms?;
        Some((view.member.name.clone(), ahead_ms))
    };
    let full_link = |view: &PeerView| {
        let connection = shared.table().connection(view.member.node())?;
        Some((view.member.name.clone(), saturation::full_bytes_per_s(&connection)?))
    };
    let is_refused = *shared.name_claim.borrow() == NameClaim::Refused;
    let refusal = is_refused.then(|| "another process has its name: stop one of the two".into());
    let damaged_dbs = shared.data_dir.damaged_dbs().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot list the damaged databases");
        Vec::new()
    });
    let copy = |name: PlacementName| PlacementDetails {
        has_rows: shared.node.published().replicas.has_rows(name),
        is_filling: name.shards().any(|shard| membership.is_new_copy(shard)),
        bytes: shared.node.placement_bytes.load().get(&name).copied().unwrap_or(0),
    };
    StatusDetails {
        origins: shared.node.published().replicas.origins_max(),
        placements: membership.placements().into_iter().map(|name| (name.to_string(), copy(name))).collect(),
        lost_placement: lost_placement.map(|name| name.to_string()),
        resources: NodeResources {
            memory_bytes: process_bytes("VmRSS:"),
            disk_free_bytes: shared.data_dir.free_bytes().ok(),
        },
        damaged_dbs: damaged_dbs.len(),
        map_hash,
        is_admitted,
        incomplete_shards,
        installing_shards: shared.node.published().replicas.installing(),
        lacks_strong_keys,
        lost_shards: membership.readiness().lost_shards(),
        not_serving: membership.readiness().reason().or(refusal),
        disk_wait_ms: shared.node.stalls.wait_ms(),
        slow_sync_ms: shared.node.stalls.slow_sync_ms(clock::mono_ms()),
        clocks_ahead_ms: view.iter().filter_map(clock_ahead_ms).collect(),
        certificate_left_s: Some(shared.metrics.certificate_expiry_s() - (clock::wall_ms() / 1_000) as i64),
        full_links: view.iter().filter_map(full_link).collect(),
        obstacles: membership.obstacles().iter().copied().map(describe).collect(),
        queue_homes: shared.node.queue_homes.own(),
        limited_s_ago: shared.node.long_steps.limited_s_ago(),
        move_bytes_per_s: shared.node.move_bytes_per_s.load(Ordering::Relaxed),
        value_bytes_max: Some(shared.value_bytes_max as u64),
        strong: membership.has_store().then(|| membership.strong()).map(|state| StrongDetails {
            revision: state.revision.unwrap_or(0),
            bytes: state.bytes,
            bytes_max: Some(state.bytes_max),
            is_damaged: state.is_damaged,
        }),
    }
}

/// Returns a sentence about an entry in the order of leaders, without its subject.
fn describe(obstacle: Option<Obstacle>) -> String {
    match obstacle {
        None => "is about to take over".into(),
        Some(Obstacle::Unsteady(ms)) => {
            format!("has connected or lost the lead recently: it takes over in {} s", ms.div_ceil(1_000))
        }
        Some(Obstacle::Behind) => "is catching up".into(),
        Some(Obstacle::NoVote) => "is no voter".into(),
        Some(Obstacle::Disk) => "has a slow or full disk".into(),
        Some(Obstacle::Unable) => {
            "reaches no majority of the voters, is stopping, or has a damaged copy".into()
        }
        Some(Obstacle::Away) => "does not answer the leader".into(),
    }
}

fn status(shared: &PeersState, view: &[PeerView]) -> NodeStatus {
    let membership = shared.node.membership();
    let freshness = membership.freshness();
    let now_ms = clock::mono_ms();
    let links = view.iter().filter_map(|view| {
        let node = view.member.node();
        let missing = freshness.peers.get(&node)?.lacking;
        let round_trip_ms = match view.status {
            PeerStatus::Connected { round_trip, .. } => Some(milliseconds(round_trip)),
            _ => None,
        };
        let behind_ms = membership.behind_ms(shared.own, node, now_ms);
        Some(Link { to: view.member.name.clone(), round_trip_ms, behind_ms, missing })
    });
    let coordinator = membership.coordinator();
    let coordinator = view.iter().find(|view| Some(view.member.node()) == coordinator);
    NodeStatus {
        links: links.collect(),
        unconfirmed: freshness.unconfirmed,
        out_of_service: shared.node.published().replicas.out_of_service().count(),
        copying: shared.is_filling.load(Ordering::Relaxed),
        disk_full: !shared.node.has_room(),
        data_bytes: shared.node.data_bytes(),
        catch_up_s: membership.catch_up_time().map(|time| time.as_secs()),
        coordinator: coordinator.map(|view| view.member.name.clone()),
    }
}

/// Answers a request, whose first byte has been read.
pub(in crate::peers) async fn answer(shared: &PeersState, mut send: SendStream) {
    let bytes = serde_json::to_vec(&own(shared)).expect("strings and numbers are serializable");
    if send.set_priority(PRIORITY).is_ok() && frame::write(&mut send, &bytes).await.is_ok() {
        let _cancelled = send.finish();
    }
}

/// Asks a peer for its state.
pub(in crate::peers) async fn ask(connection: &Connection) -> anyhow::Result<StatusReport> {
    let (mut send, mut receive) = connection.open_bi().await?;
    send.set_priority(PRIORITY)?;
    send.write_all(&[REQUEST]).await?;
    let bytes = frame::read(&mut receive, STATUS_BYTES_MAX).await?;
    serde_json::from_slice(&bytes).context("invalid status")
}
