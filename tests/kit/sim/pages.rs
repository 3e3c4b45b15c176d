//! Listings. They are read from a node's disk outside the node, as the server reads them from its
//! last snapshot.

use super::requests::{cursor, query};
use super::{Event, Simulation};
use crate::history::{Asked, End, Listed, Listing, Ret};
use meridian_core::base::id::{RequestId, ShardId};
use meridian_core::node::Input;
use meridian_core::query::listing::{self, Entry, Replicas};
use meridian_core::replica::Replica;
use meridian_core::store::storage::StorageError;
use meridian_core::types::Failure;
use std::hash::Hash;
use std::ops::ControlFlow;

impl Simulation {
    /// Lists a page. The answer waits until the listed writes are durable.
    pub(super) fn list(&mut self, at: usize, run: u32, id: RequestId) -> Result<(), String> {
        let Some(pending) = self.requests.get(&id) else { return Ok(()) };
        let (machine, Asked::List(listing)) = (&self.machines[at], &pending.drawn.asked) else {
            return Ok(());
        };
        if machine.run != run {
            return Ok(());
        }
        if let Some(left_us) = machine.paused_until_us.checked_sub(self.now_us).filter(|us| *us > 0) {
            self.schedule(left_us, Event::ListPage { machine: at, run, request: id });
            return Ok(());
        }
        let listing = listing.clone();
        let end = self.page(at, &listing)?;
        match self.machines[at].unsynced.len() {
            0 => self.answer_page(id, end),
            turns => self.machines[at].listed.push_back((turns, id, end)),
        }
        Ok(())
    }

    /// Lists a page now. Refuses if a replica is out of service or has a damaged row.
    pub(super) fn page(&mut self, at: usize, listing: &Listing) -> Result<End, String> {
        let quarantined = End::Fail { code: "quarantined".into() };
        if !self.serves_all(at) {
            // The server would merge the pages of several nodes.
            return Ok(End::Fail { code: "not_ready".into() });
        }
        let machine = &self.machines[at];
        let replica = |shard| machine.replica(shard);
        let replicas: Vec<&Replica> = self.plan.listed_shards().map(replica).collect();
        if replicas.iter().any(|replica| replica.is_out_of_service()) {
            return Ok(quarantined);
        }
        let vectors: Vec<_> = replicas.iter().map(|replica| replica.vector()).collect();
        let range_tombstones: Vec<_> = replicas.iter().map(|replica| replica.range_tombstones()).collect();
        let replicas = Replicas {
            disk: &machine.disk,
            origins: machine.node.origins(),
            vectors: &vectors,
            range_tombstones: &range_tombstones,
            now: machine.node.cluster_time(machine.clock.now(self.now_us)),
            shards: None,
            is_plain: false,
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut entries = Vec::new();
        let listed = listing::page(replicas, &self.plan.bucket, &query(listing), &mut |entry| {
            entries.push(match entry {
                Entry::Key(listed) => Listed::Key(text(listed.key.as_bytes())),
                Entry::Prefix(common) => Listed::Prefix(text(&common)),
            });
            ControlFlow::Continue(())
        });
        let shard_of = |row: &[u8]| Some(ShardId(u16::from_be_bytes(*row.first_chunk()?)));
        let damaged_shards = machine.damaged_shards();
        let is_damaged = |row: &[u8]| shard_of(row).is_some_and(|shard| damaged_shards.contains(&shard));
        match listed {
            Ok(next) => {
                (self.now_us, at, format!("{entries:?} {next:?}")).hash(&mut self.hasher);
                let next = next.map(|position| cursor(listing, position));
                Ok(End::Ok { ret: Ret::Page { entries, next }, context: None })
            }
            Err(Failure::Storage(StorageError::Corrupt { key, .. })) if is_damaged(&key) => {
                self.enqueue(at, Input::Check { shard: shard_of(&key).expect("the row of a shard") });
                Ok(quarantined)
            }
            Err(error) => Err(format!("n{}: cannot list a page: {error:?}", at + 1)),
        }
    }

    pub(super) fn answer_page(&mut self, id: RequestId, end: End) {
        let Some(pending) = self.requests.remove(&id) else { return };
        self.workload.record(pending.client, &pending.drawn, &end, None);
        self.history.ops[pending.op].ended = Some((self.now_us, end));
        self.figures.pages += 1;
    }
}
