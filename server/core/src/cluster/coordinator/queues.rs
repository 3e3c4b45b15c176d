//! The region of the queue databases, and the holders whose majority their homes need.
//!
//! ```text
//!   All --> Entering(eu) --> Within(eu) --> Leaving(eu) --> All
//! ```
//!
//! Entering and leaving need both majorities. They end when each shard has had a home under that
//! rule: it has shown that no earlier home is left, and has copied all writes to both.

use crate::base::id::ShardId;
use crate::base::name::DATABASES;
use alloc::collections::BTreeSet;
use alloc::string::String;

/// Minimum number of a shard's holders in a region that counts alone. A shard can move away from a
/// single one without its last writes.
pub(super) const IN_REGION_MIN: usize = 2;

/// The place that an operator wants for the homes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRegion {
    /// The name of the region.
    pub name: String,
    /// True if only its holders are to count.
    pub counts_alone: bool,
}

/// The holders of which a home needs a majority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum QueueMajority {
    /// All holders.
    #[default]
    All,
    /// All holders, and also those of a region that is about to count alone.
    Entering(String),
    /// The holders in a region.
    Within(String),
    /// Those, and also all holders, which are about to count.
    Leaving(String),
}

impl QueueMajority {
    /// Returns the region in which a home must be, and whose majority it needs.
    pub fn region(&self) -> Option<&str> {
        match self {
            QueueMajority::All => None,
            QueueMajority::Entering(name) | QueueMajority::Within(name) | QueueMajority::Leaving(name) => {
                Some(name)
            }
        }
    }

    /// True if a home needs a majority of all holders.
    pub fn needs_all(&self) -> bool {
        !matches!(self, QueueMajority::Within(_))
    }

    /// True if a home needs both majorities.
    pub fn is_changing(&self) -> bool {
        self.needs_all() && self.region().is_some()
    }
}

/// The numbers from 0 to 15 that stand for queue databases at the Redis port, one bit for each. The
/// number N then means the database 16 + N.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueAliases(pub u16);

impl QueueAliases {
    /// Returns the database that a client's number means.
    pub fn resolve(self, number: u8) -> u8 {
        if number < DATABASES && self.0 & 1 << number != 0 { DATABASES + number } else { number }
    }

    /// Iterates over the numbers, ascending.
    pub fn numbers(self) -> impl Iterator<Item = u8> {
        (0..DATABASES).filter(move |number| self.resolve(*number) != *number)
    }

    /// True if each number means its own database.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// The part of the cluster map about queue databases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueRules {
    /// The wish of an operator; `None` if homes may be anywhere.
    pub wanted: Option<QueueRegion>,
    /// The majority that counts now.
    pub majority: QueueMajority,
    /// The epoch since which it counts.
    pub since: u64,
    /// The shards that have had a home since then, while the majority changes.
    pub copied: BTreeSet<ShardId>,
    /// The numbers that stand for queue databases. Nodes that differed in them would split a lock.
    pub aliases: QueueAliases,
}

impl QueueRules {
    /// Begins the way to a wish. With `is_forced`, its majority counts at once.
    pub(super) fn want(&mut self, wanted: Option<QueueRegion>, is_forced: bool, epoch: u64) {
        use QueueMajority::{All, Entering, Leaving, Within};
        self.wanted = wanted;
        // Until a change has ended, the majority from before it has every write.
        let next = match (&self.majority, self.alone().map(String::from)) {
            (_, goal) if is_forced => goal.map_or(All, Within),
            (All | Entering(_), goal) => goal.map_or(All, Entering),
            (Within(name) | Leaving(name), Some(goal)) if *name == goal => Within(goal),
            (Within(name) | Leaving(name), _) => Leaving(name.clone()),
        };
        self.count(next, epoch);
    }

    /// Takes note of shards that have had a home, and ends the change if these are `all`.
    pub(super) fn copy(&mut self, shards: &BTreeSet<ShardId>, all: &BTreeSet<ShardId>, epoch: u64) {
        let next = match &self.majority {
            QueueMajority::All | QueueMajority::Within(_) => return,
            QueueMajority::Entering(name) => QueueMajority::Within(name.clone()),
            QueueMajority::Leaving(_) => {
                self.alone().map_or(QueueMajority::All, |goal| QueueMajority::Entering(goal.into()))
            }
        };
        self.copied.extend(shards.intersection(all));
        if self.copied == *all {
            self.count(next, epoch);
        }
    }

    /// Returns the region that is to count alone.
    pub(super) fn alone(&self) -> Option<&str> {
        self.wanted.as_ref().filter(|region| region.counts_alone).map(|region| &region.name[..])
    }

    /// True if a change waits for a home of this shard.
    pub(crate) fn awaits(&self, shard: ShardId) -> bool {
        self.majority.is_changing() && !self.copied.contains(&shard)
    }

    fn count(&mut self, majority: QueueMajority, epoch: u64) {
        if majority != self.majority {
            (self.majority, self.since, self.copied) = (majority, epoch, BTreeSet::new());
        }
    }
}
