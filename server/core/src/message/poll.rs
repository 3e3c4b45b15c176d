//! Polls, with which a node asks for the states of a peer's replicas, and their answers.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::{OriginId, ShardId};
use crate::base::idempotency::KeyTimes;
use crate::causal::version_vector::VersionVector;
use alloc::vec::Vec;

/// The id of a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PollId {
    /// The run that polls.
    pub run: OriginId,
    /// The number of the poll in this run.
    pub number: u64,
    /// The time at which the poll was sent, in milliseconds of the run's monotonic clock.
    pub sent_ms: u64,
}

/// The replicas that a poll asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PollScope {
    /// The replicas that have changed. The number is `changes` of the last report that the sender
    /// has taken, or 0 to ask for all replicas.
    ChangedSince(u64),
    /// The replicas of these shards, because a request waits for them.
    Shards(Vec<ShardId>),
    /// The same, each when the round of its queue databases has ended that is open at the receiver.
    /// It needs format 11.
    Committed(Vec<ShardId>),
}

/// The answer to a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The id of the poll.
    pub id: PollId,
    /// The number in [`PollScope::ChangedSince`]. If it is 0, replicas that are missing here are
    /// empty and in service. `None` if the poll asked for some shards.
    pub since: Option<u64>,
    /// True if the poll was of [`PollScope::Committed`].
    pub is_committed: bool,
    /// The number of changes that the sender has made so far in this run.
    pub changes: u64,
    /// The sender's wall time, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The epoch of the sender's cluster map.
    pub epoch: u64,
    /// True if the sender's disk once had everything that the cluster had acknowledged. False on a
    /// disk that was empty when the node joined, until the node has copied the data.
    pub is_intact: bool,
    /// The times of idempotency keys that the sender has closed and settled.
    pub key_times: KeyTimes,
    /// The replicas that the poll asked for. Of [`PollScope::Shards`], only those that count for
    /// consistency levels.
    pub replicas: Vec<ReplicaReport>,
}

/// The durable state of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The shard.
    pub shard: ShardId,
    /// The version vector; empty if the replica is out of service.
    pub vector: VersionVector,
    /// The short root of the Merkle tree; `None` if it is unknown or left out, or the replica is
    /// out of service.
    pub root: Option<u64>,
    /// The epoch since which levels count the same holders of the shard, as far as the sender
    /// knows.
    pub holders_since: u64,
}

/// Minimum number of bytes of an encoded [`ReplicaReport`].
const REPLICA_REPORT_BYTES_MIN: usize = 4;

impl Encode for PollId {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.run.0.to_be_bytes());
        codec::put_varint(out, self.number);
        codec::put_varint(out, self.sent_ms);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(PollId { run: OriginId(input.u64()?), number: input.varint()?, sent_ms: input.varint()? })
    }
}

const SHARDS: u8 = 0;
const CHANGED_SINCE: u8 = 1;
const COMMITTED: u8 = 2;

impl Encode for PollScope {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            PollScope::Shards(shards) | PollScope::Committed(shards) => {
                out.push(if matches!(self, PollScope::Shards(_)) { SHARDS } else { COMMITTED });
                codec::put_varint(out, shards.len() as u64);
                shards.iter().for_each(|shard| shard.encode(out));
            }
            PollScope::ChangedSince(since) => {
                out.push(CHANGED_SINCE);
                codec::put_varint(out, *since);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            tag @ (SHARDS | COMMITTED) => {
                let shards: Vec<ShardId> = input.list(1)?;
                codec::ascending(&shards, |shard| *shard, "poll: shards ascend")?;
                Ok(if tag == SHARDS { PollScope::Shards(shards) } else { PollScope::Committed(shards) })
            }
            CHANGED_SINCE => input.varint().map(PollScope::ChangedSince),
            tag => Err(DecodeError::Tag { what: "scope of a poll", tag }),
        }
    }
}

impl Encode for Report {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        let of_shards = if self.is_committed { COMMITTED } else { SHARDS };
        out.push(if self.since.is_some() { CHANGED_SINCE } else { of_shards });
        self.since.iter().for_each(|since| codec::put_varint(out, *since));
        codec::put_varint(out, self.changes);
        codec::put_varint(out, self.wall_ms);
        codec::put_varint(out, self.epoch);
        out.push(u8::from(self.is_intact));
        self.key_times.encode(out);
        codec::put_varint(out, self.replicas.len() as u64);
        self.replicas.iter().for_each(|replica| replica.encode(out));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let id = PollId::decode(input)?;
        let (since, is_committed) = match input.u8()? {
            SHARDS => (None, false),
            COMMITTED => (None, true),
            CHANGED_SINCE => (Some(input.varint()?), false),
            tag => return Err(DecodeError::Tag { what: "scope of a report", tag }),
        };
        let (changes, wall_ms, epoch) = (input.varint()?, input.varint()?, input.varint()?);
        let is_intact = match input.u8()? {
            0 => false,
            1 => true,
            tag => return Err(DecodeError::Tag { what: "state of a disk", tag }),
        };
        let key_times = KeyTimes::decode(input)?;
        let replicas: Vec<ReplicaReport> = input.list(REPLICA_REPORT_BYTES_MIN)?;
        codec::ascending(&replicas, |replica| replica.shard, "report: shards ascend")?;
        Ok(Report { id, since, is_committed, changes, wall_ms, epoch, is_intact, key_times, replicas })
    }
}

impl Encode for ReplicaReport {
    fn encode(&self, out: &mut Vec<u8>) {
        self.shard.encode(out);
        self.vector.encode(out);
        out.push(u8::from(self.root.is_some()));
        out.extend(self.root.iter().flat_map(|root| root.to_be_bytes()));
        codec::put_varint(out, self.holders_since);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let shard = ShardId::decode(input)?;
        let vector = VersionVector::decode(input)?;
        let root = match input.u8()? {
            0 => None,
            1 => Some(input.u64()?),
            tag => return Err(DecodeError::Tag { what: "root", tag }),
        };
        Ok(ReplicaReport { shard, vector, root, holders_since: input.varint()? })
    }
}
