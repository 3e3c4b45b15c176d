//! Faults that are injected at random times.

use super::damage::{Cause, DiskDamage};
use super::event_keys::EventKey;
use super::plan::FaultKind;
use super::{Event, Simulation};
use meridian_core::base::id::OriginId;
use meridian_core::base::version::FORMAT;
use meridian_core::node::Input;
use meridian_core::store::storage::MemStorage;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

/// The end of a fault.
pub(super) enum FaultEnd {
    /// The cut links work again.
    Partition(Vec<(usize, usize)>),
    /// The disk is fast again.
    SlowDisk(usize),
    /// The disk has space again.
    FullDisk(usize),
}

impl Simulation {
    /// Schedules the next fault of a kind.
    pub(super) fn schedule_fault(&mut self, kind: FaultKind) {
        let us = self.rng.faults.random_range(1..2 * self.plan.fault_interval_us);
        self.schedule(us, Event::Fault(kind));
    }

    /// Draws the duration of a fault.
    pub(super) fn draw_duration_us(&mut self) -> u64 {
        self.rng.faults.random_range(1..2 * self.plan.fault_duration_us)
    }

    pub(super) fn inject_fault(&mut self, kind: FaultKind) -> Result<(), String> {
        if self.is_ending {
            return Ok(());
        }
        self.schedule_fault(kind);
        self.figures.faults += 1;
        let at = self.rng.faults.random_range(0..self.machines.len());
        let at = self.aim_at_leader(at);
        self.trace(|_| format!("{kind} at n{}", at + 1));
        match kind {
            FaultKind::Partition => self.partition(at),
            // Some crashes are announced, and wait until background work is in progress.
            FaultKind::Crash if self.rng.faults.random() => {
                self.machines[at].crashes_while_busy = true;
                self.enqueue(at, Input::Retire);
            }
            FaultKind::Crash => self.crash(at)?,
            FaultKind::Pause => {
                let us = self.draw_duration_us();
                self.machines[at].paused_until_us = self.now_us + us;
            }
            FaultKind::SlowDisk => {
                self.machines[at].slowness =
                    *[10, 100, 1_000].choose(&mut self.rng.faults).expect("not empty");
                self.enqueue(at, Input::SlowSyncs(self.plan.sync_us * self.machines[at].slowness / 1_000));
                if !self.event_keys.has(EventKey::SlowDiskEnds { machine: at }) {
                    let us = self.draw_duration_us();
                    self.schedule(us, Event::FaultEnds(FaultEnd::SlowDisk(at)));
                }
            }
            FaultKind::FullDisk => self.fill_disk(at),
            FaultKind::Wipe => self.replace_disk(at, Default::default(), Cause::Replaced)?,
            FaultKind::OldImage => match self.machines[at].image.take() {
                Some(image) => self.replace_disk(at, image, Cause::Replaced)?,
                None => self.machines[at].image = Some(self.machines[at].copy()),
            },
            FaultKind::Clone => {
                let from = self.rng.faults.random_range(0..self.machines.len());
                if self.plan.role(from) == self.plan.role(at) {
                    let copy = self.machines[from].copy();
                    self.replace_disk(at, copy, Cause::Replaced)?;
                }
            }
            FaultKind::BitFlip => {
                self.flip_bit(at);
                self.flip_strong_bit(at);
            }
            FaultKind::Clock => {
                self.machines[at].clock.ahead_ms = self.draw_clock_ms(at);
                self.has_clock_jumped = true;
            }
            FaultKind::Members => self.change_members(at),
            FaultKind::Shards if self.options.placements && self.rng.faults.random_ratio(2, 3) => {
                self.change_placement(at)?;
            }
            FaultKind::Shards => self.place_shards(at),
            FaultKind::Loss | FaultKind::Duplication | FaultKind::Reordering => {
                unreachable!("these faults are not timed")
            }
        }
        Ok(())
    }

    pub(super) fn end_fault(&mut self, fault_end: FaultEnd) {
        match fault_end {
            FaultEnd::Partition(links) => {
                for link in links {
                    self.network.heal(link);
                    self.check_link_soon(link.0, link.1);
                }
            }
            FaultEnd::SlowDisk(at) => {
                self.machines[at].slowness = 1;
                self.enqueue(at, Input::SlowSyncs(0));
            }
            FaultEnd::FullDisk(at) => self.machines[at].free_space = None,
        }
    }

    /// Cuts links: around one node or region, between two halves, one way between two nodes, or
    /// along a chain. A run for strong keys also cuts all links, so that recoveries compete.
    fn partition(&mut self, at: usize) {
        let nodes = self.machines.len();
        let mut all: Vec<usize> = (0..nodes).collect();
        all.shuffle(&mut self.rng.faults);
        let links: Vec<(usize, usize)> = match self.rng.faults.random_range(0..4) {
            3 if self.options.strong && self.rng.faults.random() => {
                (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b))).filter(|(a, b)| a != b).collect()
            }
            shape if shape == 0 || self.options.strong && self.machines[at].node.leads().is_some() => {
                (0..nodes).filter(|other| *other != at).flat_map(|other| [(at, other), (other, at)]).collect()
            }
            1 if self.plan.regions > 1 && self.rng.faults.random_ratio(1, 3) => self.links_around_region(at),
            1 => {
                let (one, other) = all.split_at(nodes / 2);
                one.iter().flat_map(|a| other.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect()
            }
            2 => all.iter().take(1).filter(|other| **other != at).map(|other| (at, *other)).collect(),
            _ => all.windows(2).flat_map(|two| [(two[0], two[1]), (two[1], two[0])]).collect(),
        };
        let us = self.draw_duration_us();
        self.cut_links(links, us);
    }

    /// Cuts links for a time.
    pub(super) fn cut_links(&mut self, links: Vec<(usize, usize)>, us: u64) {
        for link in &links {
            self.network.cut(*link);
            self.check_link_soon(link.0, link.1);
        }
        self.schedule(us, Event::FaultEnds(FaultEnd::Partition(links)));
    }

    /// Crashes a process. The disk keeps a random part of the unsynced turns. Schedules the
    /// restart.
    pub(super) fn crash(&mut self, at: usize) -> Result<(), String> {
        let unsynced = self.machines[at].disk.unsynced();
        let kept = self.rng.faults.random_range(0..=unsynced);
        let had_unsynced_loss = self.machines[at].has_unsynced_loss();
        self.end_process(at, kept)?;
        if had_unsynced_loss {
            // The kept turns may include the one that reported the loss.
            self.record_loss(at);
        }
        Ok(())
    }

    /// Restarts a node that holds the version switch back, at its time or at the end of the run.
    pub(super) fn upgrade_if_due(&mut self, at: usize) -> Result<(), String> {
        if self.plan.upgrades_us.get(&at).is_none_or(|due_us| *due_us > self.now_us && !self.is_ending) {
            return Ok(());
        }
        self.plan.upgrades_us.remove(&at);
        self.figures.upgrades += 1;
        self.trace(|_| format!("n{} is upgraded", at + 1));
        self.crash(at)
    }

    /// Checks that all nodes have switched, and name idempotency keys alike.
    pub(super) fn check_versions(&self) -> Result<(), String> {
        let versions: Vec<_> = self.machines.iter().map(|machine| machine.node.versions().own()).collect();
        let agree = versions.iter().all(|version| version.has_format(FORMAT) && *version == versions[0]);
        agree.then_some(()).ok_or_else(|| format!("versions: the nodes have {versions:?}"))
    }

    fn end_process(&mut self, at: usize, kept: usize) -> Result<(), String> {
        let origin = OriginId(self.rng.faults.random());
        self.observe_crash(at, kept)?;
        let kept = self.harm_floor(at, kept);
        // A restart does not read all rows, so it does not notice a flipped bit.
        let ended = self.machines[at].end(&self.plan.config(at), self.now_us, kept, origin);
        ended.map_err(|error| format!("n{}: cannot open the disk: {error}", at + 1))?;
        self.check_disk(at)?;
        for other in 0..self.machines.len() {
            if self.connected.remove(&(at.min(other), at.max(other))) {
                // The other node notices later, or when the two connect again.
                let peer = super::machine::node_id(at);
                self.enqueue(other, Input::PeerDown(peer));
            }
        }
        self.start_later(at);
        Ok(())
    }

    /// Schedules the start of a stopped machine, unless an operator has tried it before its time.
    pub(super) fn start_later(&mut self, at: usize) {
        let run = self.machines[at].run;
        if !self.event_keys.has(EventKey::Start { machine: at, run }) {
            let us = self.draw_duration_us();
            self.schedule(us, Event::Start { machine: at, run });
        }
    }

    /// Restarts a machine with another disk, which may be damaged, unless the node refuses it.
    pub(super) fn replace_disk(
        &mut self,
        at: usize,
        (disk, damage): (MemStorage, DiskDamage),
        cause: Cause,
    ) -> Result<(), String> {
        if self.refuses_disk(at, &disk) {
            return Ok(());
        }
        self.figures.replaced += 1;
        self.owe_acknowledged(at);
        self.lose_holder(at);
        let machine = &mut self.machines[at];
        let confirmed = machine.durable.clone();
        machine.replace_disk(disk, damage);
        let kept = machine.disk.unsynced();
        self.forget_shown(at);
        self.forget_copy(at);
        self.end_process(at, kept)?;
        self.forget_promises(at);
        self.lose_redis_writes(at);
        self.lose_stock();
        self.excuse(cause, &confirmed);
        Ok(())
    }
}
