//! The check of the free disk space.

use crate::disk::reclaimer::needed_reserve;
use crate::disk::rocks::Rocks;
use crate::service::Service;
use meridian_core::node::Room;

/// Tells the node whether there is enough free disk space.
pub(super) fn check(service: &Service, rocks: &Rocks, free: u64, reserve_bytes: u64) {
    let reserve = needed_reserve(rocks, reserve_bytes)
        .inspect_err(|error| tracing::error!(%error, "cannot read the size of the next compaction"))
        .unwrap_or(reserve_bytes);
    let room = Room::of(free, reserve);
    let full = room != Room::Enough;
    service.metrics.disk_full.set(f64::from(u8::from(full)));
    if service.node.set_room(room) {
        if room == Room::None {
            tracing::error!(
                free,
                reserve,
                "the disk is nearly full: not even deletes are accepted, free some space on it"
            );
        } else if full {
            tracing::error!(
                free,
                reserve,
                "the disk is nearly full: only deletes are accepted, and new data from peers waits"
            );
        } else {
            tracing::info!(free, reserve, "there is enough free disk space again: writes are accepted");
        }
    }
}
