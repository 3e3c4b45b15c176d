//! Shops that stock, sell and delete bounded counters, in runs with the option `shop`. The
//! promises:
//!
//! - A node shows the sum of the answered changes that it has, and that is never below zero.
//! - A node that was removed while it was stopped sells nothing.
//! - When the faults have ended, one node can sell all that is left.
//!
//! The first one has the exceptions of `docs/promises.md`: a removed node or another cluster has
//! writes that the members lack, a write returns that was lost with a disk, or a node that was
//! outside for longer than the grace has stocked a counter that was deleted meanwhile.

use super::super::plan::SECOND;
use super::{Simulation, node_id};
use meridian_core::base::id::{Dot, OriginId, Seq, ShardId};
use meridian_core::cluster::coordinator::Lineage;
use meridian_redis::reply::Reply;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};

/// A database that no other client uses.
pub(super) const DATABASE: u8 = 2;
/// Number of counters that are in use, and the time after which a new one replaces the oldest.
const ITEMS: usize = 3;
const SEASON_US: u64 = 7 * SECOND;
/// Maximum time until a healthy cluster has sold out.
const SELLING_US: u64 = 30 * SECOND;

#[derive(Default)]
pub(super) struct Shops {
    /// The counters. Their names are their indexes.
    items: Vec<StockItem>,
    /// The last delta that each node has made as a member, by shard and origin.
    made: BTreeMap<(ShardId, OriginId), (usize, Seq)>,
    /// The nodes that were removed before their start, with the map that did so.
    removed: BTreeMap<usize, (Lineage, u64)>,
    /// The node that sells the rest at the end.
    last_seller: Option<usize>,
}

struct StockItem {
    shard: ShardId,
    changes: Vec<(Dot, i64)>,
    /// For each lost disk, the first deltas that no node had afterwards.
    lost: Vec<Dot>,
    /// The nodes that have added stock, and those that have deleted the counter.
    stockers: BTreeSet<usize>,
    deleters: BTreeSet<usize>,
    is_excused: bool,
    is_sold_out: bool,
}

impl Simulation {
    /// Adds the request of a shop to some turns.
    pub(in super::super) fn use_shop(&mut self, at: usize, has_tick: bool) -> Result<(), String> {
        if !self.options.shop || at >= self.plan.data_nodes() {
            return Ok(());
        }
        if has_tick && !self.is_ending {
            self.excuse_outsiders(at);
            self.trade(at)?;
            self.edit_document(at)?;
        } else if has_tick && self.redis.shops.last_seller == Some(at) {
            self.items_in_use().try_for_each(|item| self.sell_rest(at, item))?;
        }
        for item in self.items_in_use().filter(|_| self.machines[at].node.is_member()) {
            let shard = self.redis.shops.items[item].shard;
            let author = self.author(at, shard);
            let last = self.made(at, shard, author);
            self.redis.shops.made.extend((last > 0).then_some(((shard, author), (at, last))));
        }
        Ok(())
    }

    /// Takes note whether a node that starts was removed without its knowledge.
    pub(in super::super) fn note_removal(&mut self, at: usize) {
        let own = self.machines[at].map();
        let newest = self.decisions.maps_since(own.lineage, own.epoch + 1).last();
        match newest.and_then(|map| map.removed.get(&node_id(at))) {
            Some(epoch) => self.redis.shops.removed.insert(at, (own.lineage, *epoch)),
            None => self.redis.shops.removed.remove(&at),
        };
    }

    /// Takes note of the deltas that no node has any more.
    pub(in super::super) fn lose_stock(&mut self) {
        for ((shard, origin), (_, last)) in &self.redis.shops.made {
            let kept =
                (0..self.plan.data_nodes()).map(|at| self.made(at, *shard, *origin)).max().unwrap_or(0);
            for item in self.redis.shops.items.iter_mut().filter(|item| item.shard == *shard && kept < *last)
            {
                item.lost.push(Dot::new(*origin, kept + 1));
            }
        }
    }

    /// Checks at the end that all nodes show the right values, and that the rest can be sold.
    pub(in super::super) fn check_shop(&mut self) -> Result<(), String> {
        for at in 0..self.plan.data_nodes() {
            (0..self.redis.shops.items.len()).try_for_each(|item| self.read_stock(at, item).map(drop))?;
        }
        self.check_documents()?;
        let end_us = self.now_us + SELLING_US;
        self.redis.shops.last_seller = Some(self.redis.shops.items.len() % self.plan.data_nodes());
        while let Some(item) = self.items_in_use().find(|item| !self.redis.shops.items[*item].is_sold_out) {
            if self.now_us > end_us {
                return Err(format!("a healthy cluster does not sell the rest of the counter {item}"));
            }
            self.run_until(self.now_us + SECOND / 10)?;
        }
        self.figures.stocks += self.redis.shops.items.len() as u64;
        self.figures.stocks_excused +=
            self.redis.shops.items.iter().filter(|item| item.is_excused).count() as u64;
        Ok(())
    }

    fn trade(&mut self, at: usize) -> Result<(), String> {
        let count = self.redis.shops.items.len();
        if count as u64 <= self.now_us / SEASON_US {
            let shard = self.shard_in(DATABASE, count);
            self.redis.shops.items.push(StockItem {
                shard,
                changes: Vec::new(),
                lost: Vec::new(),
                stockers: BTreeSet::new(),
                deleters: BTreeSet::new(),
                is_excused: false,
                is_sold_out: false,
            });
        }
        let item = self.items_in_use();
        let item = self.rng.redis.random_range(item);
        let Some(value) = self.read_stock(at, item)? else { return Ok(()) };
        // Stock runs out often, because only then does a wrong sale show.
        let amount = match self.rng.redis.random_range(0..60) {
            0..4 if value <= 0 => self.rng.redis.random_range(1..40),
            0 => self.rng.redis.random_range(1..8),
            4 => return self.change_stock(at, item, &format!("DEL {item}"), -value),
            5..8 => -value,
            8..30 => -self.rng.redis.random_range(1..4),
            _ => return Ok(()),
        };
        self.change_stock(at, item, &format!("BOUNDED.INCRBY {item} {amount}"), amount)
    }

    fn sell_rest(&mut self, at: usize, item: usize) -> Result<(), String> {
        match self.read_stock(at, item)? {
            Some(rest @ 1..) => {
                self.change_stock(at, item, &format!("BOUNDED.INCRBY {item} -{rest}"), -rest)?;
            }
            rest => self.redis.shops.items[item].is_sold_out |= rest.is_some(),
        }
        Ok(())
    }

    fn change_stock(&mut self, at: usize, item: usize, line: &str, amount: i64) -> Result<(), String> {
        let is_done = !self.machines[at].is_nearly_full()
            && matches!(self.run_in(at, DATABASE, line)?, Reply::Integer(_));
        let StockItem { stockers, deleters, .. } = &mut self.redis.shops.items[item];
        stockers.extend((is_done && amount > 0).then_some(at));
        deleters.extend((is_done && line.starts_with("DEL")).then_some(at));
        if is_done && amount != 0 {
            let map = self.machines[at].map();
            let removal = self.redis.shops.removed.get(&at);
            let is_sale = amount < 0 && line.starts_with("BOUNDED");
            if is_sale
                && removal.is_some_and(|(lineage, epoch)| map.lineage == *lineage && map.epoch < *epoch)
            {
                return Err(format!("n{} sells, although it was removed before its start", at + 1));
            }
            let shard = self.redis.shops.items[item].shard;
            let author = self.author(at, shard);
            let dot = Dot::new(author, self.made(at, shard, author));
            self.redis.shops.items[item].changes.push((dot, amount));
            self.figures.sales += u64::from(amount < 0);
        }
        Ok(())
    }

    /// Reads a counter, and judges its value.
    fn read_stock(&mut self, at: usize, number: usize) -> Result<Option<i64>, String> {
        let value = match self.run_in(at, DATABASE, &format!("GET {number}"))? {
            Reply::Bulk(text) => String::from_utf8_lossy(&text).parse().expect("a number"),
            Reply::Null => 0,
            _ => return Ok(None),
        };
        let (machine, item) = (&self.machines[at], &mut self.redis.shops.items[number]);
        let vector = machine.node.replica(item.shard).expect("the shard exists").vector();
        item.is_excused |= item.lost.iter().any(|dot| vector.covers(*dot));
        let sum: i64 = item.changes.iter().filter(|(dot, _)| vector.covers(*dot)).map(|(_, by)| by).sum();
        // An increment is lost if it comes from outside the cluster after the purge of a deletion.
        let is_late = |node: &usize| {
            self.outsiders.is_given_up(*node) && item.deleters.iter().any(|deleter| deleter != node)
        };
        item.is_excused |= value < sum && item.stockers.iter().any(is_late);
        if !item.is_excused && (value != sum || sum < 0) {
            return Err(format!(
                "n{} shows the counter {number} as {value}, and its changes add up to {sum}",
                at + 1
            ));
        }
        Ok(Some(value))
    }

    /// Excuses the counters to which a removed node, or one of another cluster, may have written
    /// unseen.
    fn excuse_outsiders(&mut self, at: usize) {
        let (map, in_use) = (self.machines[at].map(), self.items_in_use());
        let is_inside = |node: &usize| map.members.contains_key(&node_id(*node));
        let is_outside = |node: &usize| {
            let is_foreign = !is_inside(node) && self.machines[*node].map().lineage != map.lineage;
            is_foreign || map.removed.contains_key(&node_id(*node))
        };
        for ((shard, origin), (node, last)) in
            self.redis.shops.made.iter().filter(|(_, (node, _))| is_outside(node))
        {
            let has = |node: usize, dot: Dot| self.machines[node].has(*shard, dot);
            let last = Dot::new(*origin, self.made(*node, *shard, *origin).min(*last));
            if last.seq > 0 && !(0..self.plan.data_nodes()).filter(is_inside).any(|member| has(member, last))
            {
                for item in self.redis.shops.items[in_use.clone()].iter_mut().filter(|it| it.shard == *shard)
                {
                    item.is_excused |= item.changes.iter().any(|(dot, _)| has(at, *dot) && has(*node, *dot));
                }
            }
        }
    }

    fn items_in_use(&self) -> std::ops::Range<usize> {
        self.redis.shops.items.len().saturating_sub(ITEMS)..self.redis.shops.items.len()
    }
}
