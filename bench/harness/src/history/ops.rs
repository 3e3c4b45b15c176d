//! The requests of a history, and their results.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The type of a key or of a map field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A register.
    Register,
    /// A multi-value register.
    Multi,
    /// A counter.
    Counter,
    /// A set.
    Set,
    /// A flag.
    Flag,
    /// A maximum.
    Max,
    /// A minimum.
    Min,
    /// A map.
    Map,
}

impl Kind {
    /// Returns a number that is greater for the value that wins: for a minimum, the negated number.
    pub fn height(self, number: i128) -> i128 {
        if self == Kind::Min { -number } else { number }
    }
}

/// An operation: the fields `f` and `arg` of a line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "arg", rename_all = "kebab-case")]
pub enum Asked {
    /// Puts a value. Replaces all values of the replica, or those that the context covers.
    Put(String),
    /// Adds members to a set.
    Add(BTreeSet<String>),
    /// Removes members from a set.
    Remove(BTreeSet<String>),
    /// Clears a set, disables a flag, resets a counter, or deletes a key or field with everything
    /// below it.
    TakeAll,
    /// Enables a flag.
    Enable,
    /// Adds to a counter.
    Increment(i64),
    /// Observes a number, for a maximum or a minimum.
    Observe(i64),
    /// Reads a value.
    Read,
    /// Lists a page of keys.
    List(Listing),
}

/// The parameters of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    /// The prefix of the keys.
    pub prefix: String,
    /// The first key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The end of the range, exclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// Keys that are equal up to the first delimiter after the prefix are listed as one common
    /// prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delimiter: Option<String>,
    /// True for descending order.
    pub reverse: bool,
    /// Maximum number of entries.
    pub limit: usize,
    /// True to list the values as well. The history does not record them.
    pub values: bool,
    /// The cursor of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// The value of a key or of a field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Seen {
    /// No value.
    Nothing,
    /// The value of a register, or the values of a multi-value register.
    Values(BTreeSet<String>),
    /// The members of a set.
    Members(BTreeSet<String>),
    /// The state of a flag.
    Flag(bool),
    /// The value of a counter, a maximum or a minimum.
    Number(i128),
    /// The fields of a map that are not maps, by path.
    Fields(BTreeMap<String, Seen>),
}

/// An entry of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Listed {
    /// A key.
    Key(String),
    /// A common prefix of several keys, including the delimiter.
    Prefix(String),
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Ret {
    /// A write was applied.
    Wrote {
        /// Number of changes, if the answer contains it: added or removed members, or effective
        /// operations of a map.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        changed: Option<u64>,
        /// The new value, if the answer contains it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        now: Option<Seen>,
    },
    /// A value was read.
    Read(Seen),
    /// A page was listed.
    Page {
        /// The entries, in order.
        entries: Vec<Listed>,
        /// The cursor of the next page, if there is one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        next: Option<String>,
    },
}

/// The end of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The request was answered.
    Ok {
        /// The result.
        ret: Ret,
        /// The context of the answer. Contexts can only be compared for equality.
        context: Option<String>,
    },
    /// The request was not applied.
    Fail {
        /// The error code, or `unreachable` if no request was sent.
        code: String,
    },
    /// The outcome is unknown: the request may be applied, now or later.
    Info {
        /// The reason: `timeout`, `reset` or `crash`.
        code: String,
    },
}

/// The consistency level of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// The request is answered from the node's own replica.
    #[default]
    Local,
}

/// A request and its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// Number of the request.
    pub op: u64,
    /// Number of the client.
    pub client: u32,
    /// The session, if there is one.
    pub session: Option<String>,
    /// Number of the node, from 1.
    pub node: u32,
    /// The requested consistency level.
    pub level: Level,
    /// The key; empty for a listing.
    pub key: String,
    /// The path of a map field, with slashes between names.
    pub path: Option<String>,
    /// The type of the key or field; `None` for a listing.
    pub kind: Option<Kind>,
    /// The operation.
    pub asked: Asked,
    /// The context of the request.
    pub context: Option<String>,
    /// The other key of an atomic batch, which does the same to both keys. A read of both returns
    /// [`Seen::Fields`] by key.
    pub twin: Option<String>,
    /// Start of the request, in microseconds.
    pub began: u64,
    /// End of the request, in microseconds, and its result.
    pub ended: Option<(u64, End)>,
}

/// An event that the checkers must know and clients cannot see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// A node's disk was replaced by an older one or an empty one, or has permanently lost data.
    /// The node may have lost everything that it knew before. Or it answers from another node's
    /// copy.
    Replaced {
        /// Number of the node.
        node: u32,
    },
    /// The only disk with the write of this request was destroyed. If the write changed nothing:
    /// the only disk with the state that it found.
    Destroyed {
        /// Number of the request.
        op: u64,
    },
    /// There are no more faults and writes, and the nodes have converged. All later reads are final
    /// reads.
    Quiet,
}

/// All requests and facts of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The requests, ordered by their start.
    pub ops: Vec<Op>,
    /// The facts with their times in microseconds, in order.
    pub facts: Vec<(u64, Fact)>,
}

impl History {
    /// Returns the time of the first final read.
    pub fn quiet_at(&self) -> Option<u64> {
        self.facts.iter().find(|(_, fact)| *fact == Fact::Quiet).map(|(at, _)| *at)
    }

    /// Returns the times when disks were replaced.
    pub fn lives(&self) -> Lives {
        let mut lives = Lives::default();
        for (at, fact) in &self.facts {
            if let Fact::Replaced { node } = fact {
                lives.of.entry(*node).or_default().push(*at);
            }
        }
        lives.of.values_mut().for_each(|times| times.sort_unstable());
        lives
    }

    /// Returns the requests whose only disk was destroyed.
    pub fn destroyed(&self) -> BTreeSet<u64> {
        let destroyed = |(_, fact): &(u64, Fact)| match fact {
            Fact::Destroyed { op } => Some(*op),
            _ => None,
        };
        self.facts.iter().filter_map(destroyed).collect()
    }
}

/// For each node, the times when its disk was replaced.
#[derive(Clone, Debug, Default)]
pub struct Lives {
    of: BTreeMap<u32, Vec<u64>>,
}

/// A node, and the number of times that its disk was replaced. Within one life, a node does not
/// forget what it has answered.
pub type Life = (u32, usize);

impl Lives {
    /// Returns the life of a node at a time.
    pub fn at(&self, node: u32, at: u64) -> Life {
        (node, self.of.get(&node).map_or(0, |times| times.partition_point(|time| *time <= at)))
    }
}
