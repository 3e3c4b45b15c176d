//! Full disks. As in the server:
//!
//! - While a disk is nearly full, the node refuses clients' writes and is told which deltas of
//!   peers to accept. Reads still work.
//! - If a batch does not fit, the write or the next sync fails. Then the process exits and sends
//!   nothing more.
//! - A start may fail too, because opening the database writes to the disk. The start is repeated
//!   later. It may free some space.

use super::machine::Machine;
use super::{Event, FaultEnd, Simulation};
use meridian_core::node::Room;
use meridian_core::store::storage::Batch;
use rand::RngExt;

/// Maximum number of free bytes when a disk becomes full, and after a start.
const FREE_BYTES_MAX: u64 = 4_000;

/// The free space of a full disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct FreeSpace {
    bytes: u64,
    /// The disk is nearly full if it has fewer free bytes than this.
    reserve: u64,
}

impl Machine {
    /// Returns true if clients' writes are refused and deltas from peers must wait.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.free_space.is_some_and(|free_space| free_space.bytes < free_space.reserve)
    }

    /// Returns the room that the node is told. The reserve holds only a few batches, so its size
    /// selects one kind of shortage for the whole fault.
    pub(super) fn room(&self) -> Room {
        let kinds = [Room::None, Room::Low, Room::None, Room::Removals];
        let full = self.free_space.filter(|_| self.is_nearly_full());
        full.map_or(Room::Enough, |full| kinds[full.reserve as usize % kinds.len()])
    }

    /// Takes the space for a batch. Returns false if it does not fit.
    pub(super) fn takes(&mut self, batch: &Batch) -> bool {
        let Some(free_space) = &mut self.free_space else { return true };
        let bytes: usize = batch.iter().map(|(_, key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum();
        let left = free_space.bytes.checked_sub(bytes as u64);
        free_space.bytes = left.unwrap_or(0);
        left.is_some()
    }
}

impl Simulation {
    /// Makes a disk full, unless it is.
    pub(super) fn fill_disk(&mut self, at: usize) {
        if self.machines[at].free_space.is_some() {
            return;
        }
        let bytes = self.rng.faults.random_range(0..FREE_BYTES_MAX);
        let reserve = if self.rng.faults.random() { bytes / 2 } else { 0 };
        self.machines[at].free_space = Some(FreeSpace { bytes, reserve });
        let us = 2 * self.draw_duration_us();
        self.schedule(us, Event::FaultEnds(FaultEnd::FullDisk(at)));
    }

    /// Returns true if the disk has enough space to open the database.
    pub(super) fn has_room_to_start(&mut self, at: usize) -> bool {
        let Some(free_space) = &mut self.machines[at].free_space else { return true };
        free_space.bytes = self.rng.faults.random_range(0..FREE_BYTES_MAX);
        let has_room: bool = self.rng.faults.random();
        self.figures.full += u64::from(!has_room);
        has_room
    }

    /// Crashes a process whose write or sync has failed.
    pub(super) fn disk_fails(&mut self, at: usize) -> Result<(), String> {
        self.trace(|_| format!("n{}: the disk is full", at + 1));
        self.figures.full += 1;
        self.crash(at)
    }

    /// Frees all disks. A process whose sync has failed crashes nevertheless.
    pub(super) fn free_disks(&mut self) -> Result<(), String> {
        for at in 0..self.machines.len() {
            self.machines[at].free_space = None;
            if self.machines[at].sync_fails {
                self.disk_fails(at)?;
            }
        }
        Ok(())
    }
}
