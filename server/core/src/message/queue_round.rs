//! The message with which the holders of a shard agree on the writes to its queue databases.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::{Dot, OriginId, ShardId};
use crate::causal::delta::{Delta, decode_deltas, encode_deltas};
use crate::causal::version_vector::VersionVector;
use crate::store::rows;
use crate::store::storage::{Read, StorageError};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The name of a home's time in office. A later home has a higher one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HomeTerm {
    /// The value of [`VoteScope::rule`]. So holders that were removed or forced out lose when they
    /// return, however many homes they have had.
    pub rule: (u64, u64),
    /// A number above all that the home has heard of.
    pub number: u64,
    /// The run of the home.
    pub run: OriginId,
}

/// The name of a round. A later round has a higher one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueRoundId {
    /// The term of the home that has proposed the round.
    pub term: HomeTerm,
    /// The number of the round in that term.
    pub number: u64,
}

/// Writes that no replica applies until a majority has stored them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueRound {
    /// The name.
    pub id: QueueRoundId,
    /// The deltas that a holder must have before it accepts the round. They are all committed.
    pub base: VersionVector,
    /// The deltas of the round. Once they are applied, they are part of `base` instead.
    pub deltas: Vec<Arc<Delta>>,
    /// The names and the replies of its jobs.
    pub replies: Vec<KeptReply>,
}

/// The reply to a job of a round. It may have the only copy of an element. Core does not read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptReply {
    /// The name under which the client's node asks for it.
    pub id: u64,
    /// The reply; empty if it is too large, or if the job goes on in the next round.
    pub bytes: Vec<u8>,
}

/// The [lineage](crate::cluster::coordinator::Lineage) of a cluster. Only within one can epochs be
/// compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VoteCluster {
    /// The run that has founded the cluster.
    pub founder: OriginId,
    /// Number of recoveries, and the run that has made the last one.
    pub recovery: (u64, OriginId),
}

/// The parts of the cluster map that decide which votes make a majority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VoteScope {
    /// The cluster.
    pub cluster: VoteCluster,
    /// The epoch since which the shard has the same holders.
    pub holders_since: u64,
    /// The epoch since which homes need the same majority.
    pub majority_since: u64,
}

/// A holder's vote: the highest term and round that it has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoteMessage {
    /// The shard.
    pub shard: ShardId,
    /// The cluster as the sender knows it.
    pub scope: VoteScope,
    /// The highest term.
    pub term: HomeTerm,
    /// The name of the accepted round.
    pub accepted: QueueRoundId,
    /// The accepted round. One with deltas is only sent to a holder that lacks it.
    pub round: Option<Arc<QueueRound>>,
    /// The reason for the message.
    pub purpose: VotePurpose,
}

/// The reason for a [`VoteMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VotePurpose {
    /// The sender asks for the receiver's vote.
    Ask {
        /// The name of the question.
        question: VoteQuestion,
        /// True if the answer must have the round, even with deltas.
        wants_deltas: bool,
    },
    /// The sender answers.
    Answer {
        /// The name of the question.
        question: VoteQuestion,
        /// The round that the sender has got from the receiver, and cannot accept yet.
        waiting: QueueRoundId,
        /// The weight of the vote.
        weight: VoteWeight,
    },
    /// The sender has applied its round, and has no further one.
    Applied,
}

/// The name of a question for votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteQuestion {
    /// The run that asks.
    pub run: OriginId,
    /// The time of the question, in milliseconds of that run's monotonic clock.
    pub asked_ms: u64,
}

/// The use that others may make of a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VoteWeight {
    /// The holder may have forgotten an earlier vote.
    Lost,
    /// The holder has forgotten nothing, so others may copy its vote.
    Intact,
    /// The vote also counts towards a majority of the present holders.
    Counts,
}

impl VoteScope {
    /// Returns the number of recoveries, and the epoch since which the same votes are a majority.
    pub fn rule(&self) -> (u64, u64) {
        (self.cluster.recovery.0, self.holders_since.max(self.majority_since))
    }

    /// Returns the number of recoveries, and the epoch of the holders.
    pub fn holders(&self) -> (u64, u64) {
        (self.cluster.recovery.0, self.holders_since)
    }
}

impl QueueRound {
    /// Returns the last delta; `None` if there is nothing to apply.
    pub fn last(&self) -> Option<Dot> {
        self.deltas.last().map(|delta| delta.dot)
    }

    /// Estimates the memory of the round, in bytes.
    pub fn footprint(&self) -> usize {
        let deltas = self.deltas.iter().map(|delta| delta.footprint());
        let replies = self.replies.iter().map(|reply| size_of::<KeptReply>() + reply.bytes.len());
        size_of::<QueueRound>() + self.base.len() * size_of::<Dot>() + deltas.chain(replies).sum::<usize>()
    }
}

const ASK: u8 = 1;
const ANSWER: u8 = 2;
const APPLIED: u8 = 3;
const WEIGHTS: [VoteWeight; 3] = [VoteWeight::Lost, VoteWeight::Intact, VoteWeight::Counts];
/// Minimum number of bytes of an encoded [`KeptReply`].
const REPLY_BYTES_MIN: usize = 9;

impl Encode for VoteCluster {
    fn encode(&self, out: &mut Vec<u8>) {
        let VoteCluster { founder, recovery: (count, recoverer) } = *self;
        out.extend(founder.0.to_be_bytes());
        codec::put_varint(out, count);
        out.extend(recoverer.0.to_be_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(VoteCluster {
            founder: OriginId(input.u64()?),
            recovery: (input.varint()?, OriginId(input.u64()?)),
        })
    }
}

impl Encode for HomeTerm {
    fn encode(&self, out: &mut Vec<u8>) {
        [self.rule.0, self.rule.1, self.number].into_iter().for_each(|number| codec::put_varint(out, number));
        out.extend(self.run.0.to_be_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let rule = (input.varint()?, input.varint()?);
        Ok(HomeTerm { rule, number: input.varint()?, run: OriginId(input.u64()?) })
    }
}

impl Encode for QueueRoundId {
    fn encode(&self, out: &mut Vec<u8>) {
        self.term.encode(out);
        codec::put_varint(out, self.number);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(QueueRoundId { term: HomeTerm::decode(input)?, number: input.varint()? })
    }
}

impl Encode for QueueRound {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        self.base.encode(out);
        encode_deltas(&self.deltas, out);
        codec::put_varint(out, self.replies.len() as u64);
        for KeptReply { id, bytes } in &self.replies {
            out.extend(id.to_be_bytes());
            codec::put_bytes(out, bytes);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (id, base) = (QueueRoundId::decode(input)?, VersionVector::decode(input)?);
        let deltas = decode_deltas(input)?;
        let follows = |pair: &[Arc<Delta>]| {
            pair[0].dot.origin == pair[1].dot.origin && pair[0].dot.seq + 1 == pair[1].dot.seq
        };
        if !deltas.windows(2).all(follows) {
            return Err(DecodeError::Invalid("round: deltas follow each other"));
        }
        let replies = (0..input.count(REPLY_BYTES_MIN)?)
            .map(|_| Ok(KeptReply { id: input.u64()?, bytes: input.bytes()?.to_vec() }))
            .collect::<Result<_, _>>()?;
        Ok(QueueRound { id, base, deltas, replies })
    }
}

impl Encode for VoteMessage {
    fn encode(&self, out: &mut Vec<u8>) {
        let VoteScope { cluster, holders_since, majority_since } = self.scope;
        self.shard.encode(out);
        cluster.encode(out);
        [holders_since, majority_since].into_iter().for_each(|it| codec::put_varint(out, it));
        self.term.encode(out);
        out.push(self.round.is_some().into());
        match &self.round {
            Some(round) => round.encode(out),
            None => self.accepted.encode(out),
        }
        let mut put_question = |tag, VoteQuestion { run, asked_ms }| {
            out.push(tag);
            out.extend(run.0.to_be_bytes());
            codec::put_varint(out, asked_ms);
        };
        match self.purpose {
            VotePurpose::Ask { question, wants_deltas } => {
                put_question(ASK, question);
                out.push(wants_deltas.into());
            }
            VotePurpose::Answer { question, waiting, weight } => {
                put_question(ANSWER, question);
                waiting.encode(out);
                out.push(weight as u8);
            }
            VotePurpose::Applied => out.push(APPLIED),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let shard = ShardId::decode(input)?;
        let scope = VoteScope {
            cluster: VoteCluster::decode(input)?,
            holders_since: input.varint()?,
            majority_since: input.varint()?,
        };
        let term = HomeTerm::decode(input)?;
        let round = input.option(QueueRound::decode)?.map(Arc::new);
        let accepted = match &round {
            Some(round) => round.id,
            None => QueueRoundId::decode(input)?,
        };
        if accepted.term > term {
            return Err(DecodeError::Invalid("vote: no round is above the term"));
        }
        let question = |input: &mut Reader<'_>| {
            Ok(VoteQuestion { run: OriginId(input.u64()?), asked_ms: input.varint()? })
        };
        let purpose = match input.u8()? {
            ASK => VotePurpose::Ask { question: question(input)?, wants_deltas: input.flag()? },
            ANSWER => VotePurpose::Answer {
                question: question(input)?,
                waiting: QueueRoundId::decode(input)?,
                weight: *WEIGHTS.get(usize::from(input.u8()?)).ok_or(DecodeError::Number)?,
            },
            APPLIED => VotePurpose::Applied,
            tag => return Err(DecodeError::Tag { what: "purpose of a vote", tag }),
        };
        Ok(VoteMessage { shard, scope, term, accepted, round, purpose })
    }
}

/// A holder's vote as its disk has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredVote {
    /// The cluster in which the vote was given.
    pub cluster: VoteCluster,
    /// The highest term.
    pub term: HomeTerm,
    /// The highest round that the holder has accepted.
    pub round: Arc<QueueRound>,
    /// The recoveries and the epoch of the holders whose votes it has copied; `None` if it may have
    /// forgotten a vote.
    pub copied_at: Option<(u64, u64)>,
}

impl StoredVote {
    /// Reads the vote on a shard. A damaged one counts as none: it is copied from the other
    /// holders, like that of an empty disk.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn read(disk: &dyn Read, shard: ShardId) -> Result<Option<StoredVote>, StorageError> {
        match rows::get_vote(disk, shard, StoredVote::decode) {
            Err(StorageError::Corrupt { .. }) => Ok(None),
            read => read,
        }
    }
}

impl Encode for StoredVote {
    fn encode(&self, out: &mut Vec<u8>) {
        self.cluster.encode(out);
        self.term.encode(out);
        self.round.encode(out);
        codec::put_option(out, self.copied_at, |out, (recoveries, epoch)| {
            codec::put_varint(out, recoveries);
            codec::put_varint(out, epoch);
        });
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (cluster, term) = (VoteCluster::decode(input)?, HomeTerm::decode(input)?);
        let round = Arc::new(QueueRound::decode(input)?);
        if round.id.term > term {
            return Err(DecodeError::Invalid("vote: no round is above the term"));
        }
        let copied_at = input.option(|input| Ok((input.varint()?, input.varint()?)))?;
        Ok(StoredVote { cluster, term, round, copied_at })
    }
}
