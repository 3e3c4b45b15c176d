//! The configurations of the core and of the peers, from the options of the node.

use crate::config::Config;
use crate::disk::data_dir::{DamagedDb, DataDir, DataDirError, DiskNumber, Mark};
use crate::identity::Bundle;
use crate::node::clock;
use crate::node::handle::NodeHandle;
use crate::peers::{self, CallStream};
use crate::planted::planted;
use crate::service::ServiceLimits;
use meridian_api::cluster::Role;
use meridian_core::base::id::OriginId;
use meridian_core::base::name::ShardCount;
use meridian_core::causal::version_vector::ORIGINS_MAX;
use meridian_core::cluster::bootstrap;
use meridian_core::cluster::coordinator::{CoordinatorConfig, Site};
use meridian_core::node;
use meridian_core::strong::StrongLimits;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Number of origins in a version vector from which the node logs a warning.
const ORIGINS_WARNED: usize = ORIGINS_MAX / 5 * 4;

/// Returns the configuration of the core.
pub(super) fn core_config(config: &Config, bundle: &Bundle, disk: &DiskNumber, joins: bool) -> node::Config {
    let coordinator = CoordinatorConfig {
        node: bundle.node(),
        disk: disk.current,
        earlier_disks: disk.earlier.clone(),
        started_ms: clock::wall_ms(),
        site: Site { region: config.region.clone(), zone: config.zone.clone().unwrap_or_default() },
        is_witness: config.is_witness,
        gateway_grace_ms: config.gateway_grace.as_millis() as u64,
        ..CoordinatorConfig::default()
    };
    node::Config {
        coordinator: Some(coordinator),
        holds_version: config.holds_version,
        joins,
        shards: config.shards,
        role: peers::core_role(config.role),
        seed: bundle.cluster.digest_seed(),
        log_keep_bytes: config.log_keep_bytes.min(config.log_bytes_max),
        log_bytes_max: config.log_bytes_max,
        queue_unit_bytes_max: config.memory.queue_unit,
        erase_step_ms: config.erase_step.map(|step| step.as_millis() as u64),
        repair_bytes_per_s: config.repair_bytes_per_second.unwrap_or(u64::MAX),
        move_bytes_per_s: config.move_bytes_per_second.unwrap_or(u64::MAX),
        scrub_interval_ms: config.scrub_interval.as_millis() as u64,
        expiry_grace_ms: config.expiry_grace.as_millis() as u64,
        strong: StrongLimits { store_bytes_max: config.strong_bytes_max, ..StrongLimits::default() },
        planted: planted(),
        ..node::Config::default()
    }
}

/// Returns the configuration of the peers.
pub(super) fn peer_config(
    config: &Config,
    shards: ShardCount,
    bundle: watch::Receiver<Arc<Bundle>>,
    run: OriginId,
    peer: SocketAddr,
    is_incomplete: bool,
    calls: mpsc::UnboundedSender<CallStream>,
) -> peers::PeerConfig {
    peers::PeerConfig {
        bundle,
        region: config.region.clone(),
        role: config.role,
        passes_on: config.role == Role::Data || config.is_witness,
        advertise: config.advertise.clone().unwrap_or_else(|| peer.to_string()),
        join: config.join.clone(),
        shards,
        run,
        faults: config.faults,
        fault_names: config.fault_names.clone(),
        congestion_control: config.congestion_control,
        compresses: config.compress_between_regions,
        value_bytes_max: config.value_bytes_max,
        is_incomplete,
        calls,
    }
}

/// Returns the limits of the service.
pub(super) fn service_limits(config: &Config, connections_max: usize) -> ServiceLimits {
    ServiceLimits {
        connections_max,
        memory: config.memory,
        bytes_in_flight_max: config.http_bytes_in_flight_max,
        value_bytes_max: config.value_bytes_max,
        transfer_time_max: config.http_body_timeout,
        script_time_max: config.redis_script_timeout,
    }
}

/// Decides whether the node must copy the data of a cluster before it serves.
///
/// # Errors
/// The disk failed.
pub(super) fn decide_to_join(
    config: &Config,
    node: &NodeHandle,
    data_dir: &DataDir,
    damaged_dbs: &[DamagedDb],
) -> Result<bool, DataDirError> {
    if config.role != Role::Data {
        return Ok(false);
    }
    let is_empty = node.published().replicas.origins_max() == 0;
    let map = node.membership().map().expect("the driver sets the map before it returns a handle");
    let begins = bootstrap::begins(is_empty, !config.join.is_empty(), &map);
    if is_empty && config.join.is_empty() {
        data_dir.unmark(Mark::Joining)?;
    } else if begins && damaged_dbs.is_empty() {
        // A damaged database that was set aside has a note of its own, and may be put back.
        data_dir.mark(Mark::Joining)?;
    }
    Ok(begins || data_dir.has_mark(Mark::Joining)? || data_dir.has_mark(Mark::Replaced)?)
}

/// Logs a warning if a version vector is nearly full. A start is the time to check, because each
/// start adds an origin.
pub(super) fn warn_of_origins(node: &NodeHandle) {
    let origins = node.published().replicas.origins_max();
    if origins >= ORIGINS_WARNED {
        tracing::warn!(
            origins,
            limit = ORIGINS_MAX,
            "a version vector is nearly full: start the nodes that are away, or remove them from the cluster"
        );
    }
}
