//! The messages of the coordinator.

use super::encoding;
use super::holders::Copies;
use super::map::{ClusterCommand, ClusterMap, Lineage};
use super::member::{ClusterMember, VoterId};
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::NodeId;
use crate::base::name::ShardCount;
use crate::cluster::round::Round;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// A message of the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoordinatorMessage {
    /// The newest map of the sender.
    Map {
        /// The voter id of the sender.
        voter_id: VoterId,
        /// The map.
        map: Box<ClusterMap>,
    },
    /// A command for the leader. It is repeated until the map shows its effect.
    Propose {
        /// The maps that the command is about.
        lineage: Lineage,
        /// The command.
        command: ClusterCommand,
    },
    /// A message between two voters.
    Ballot(Ballot),
}

/// A message between two voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ballot {
    /// The maps that the voters decide about.
    pub lineage: Lineage,
    /// The sender.
    pub from: VoterId,
    /// The receiver.
    pub to: VoterId,
    /// The term of the sender.
    pub term: u64,
    /// The content.
    pub content: BallotContent,
}

/// The content of a message between two voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BallotContent {
    /// Asks for a vote.
    AskVote {
        /// True if the sender only asks whether it could win the next term.
        is_trial: bool,
        /// The stamp of the sender's map.
        stamp: MapStamp,
    },
    /// The answer to `AskVote`.
    Vote {
        /// True if the request was a trial.
        is_trial: bool,
        /// True if the sender votes for the receiver.
        is_granted: bool,
    },
    /// Says that the sender is the leader of its term.
    Lead {
        /// The leader's map, unless the receiver has accepted it.
        map: Option<Box<ClusterMap>>,
        /// The leader's state of the strong store; `None` without one, and in a heartbeat.
        proposal: Option<Proposal>,
    },
    /// The answer to `Lead`.
    Accepted {
        /// The map that the sender has accepted.
        stamp: MapStamp,
        /// The number of the proposal in `Lead`; 0 without one, or if its term has ended.
        number: u64,
        /// The mean time of a strong write if the sender led, in milliseconds; `None` if it should
        /// not lead.
        cost_ms: Option<u64>,
    },
    /// Asks the receiver to stand for election at once.
    TakeOver {
        /// The last proposal of the sender, which has led until now.
        stamp: MapStamp,
    },
}

/// The proposal of a leader in a cluster with a strong store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The number of the proposal in its term.
    pub number: u64,
    /// The epoch of the leader's map.
    pub epoch: u64,
    /// The last revision of the store.
    pub revision: u64,
    /// The round that leads to this revision. A repetition has it only for a voter that lacks it.
    pub round: Option<Arc<Round>>,
}

/// The age of a proposal that is not committed yet. The greatest stamp is the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MapStamp {
    /// The term of the leader that proposed the map.
    pub term: u64,
    /// The epoch of the map.
    pub epoch: u64,
    /// The last revision of the strong store.
    pub revision: u64,
}

impl CoordinatorMessage {
    /// True if the message is a proposal in a cluster with a store. It must follow the rounds that
    /// were sent before it.
    pub fn follows_rounds(&self) -> bool {
        use BallotContent::Lead;
        matches!(self, CoordinatorMessage::Ballot(Ballot { content: Lead { proposal: Some(_), .. }, .. }))
    }

    /// Returns the approximate memory of the message beside its own size, in bytes.
    pub fn footprint(&self) -> usize {
        let (map, round) = match self {
            CoordinatorMessage::Map { map, .. } => (Some(&**map), None),
            CoordinatorMessage::Ballot(Ballot { content: BallotContent::Lead { map, proposal }, .. }) => {
                (map.as_deref(), proposal.as_ref().and_then(|proposal| proposal.round.as_deref()))
            }
            CoordinatorMessage::Propose { .. } | CoordinatorMessage::Ballot(_) => (None, None),
        };
        let placements = map.into_iter().flat_map(ClusterMap::all_placements);
        // Two small sets for each shard.
        let placed: usize = placements.map(|(_, placement)| placement.shards.len() * 512).sum();
        let members = |map: &ClusterMap| {
            map.members.len() * size_of::<(NodeId, ClusterMember)>()
                + (map.removed.len() + map.departed.len()) * 24
        };
        placed + map.map_or(0, members) + round.map_or(0, Round::footprint)
    }
}

const MAP: u8 = 1;
const PROPOSE: u8 = 2;
const BALLOT: u8 = 3;

const ADMIT: u8 = 1;
const REMOVE: u8 = 2;
const ALLOW: u8 = 3;
const PLACE: u8 = 4;
const CANCEL: u8 = 5;
const FILLED: u8 = 6;
const LEAVE: u8 = 7;
const ENABLE_STRONG: u8 = 8;
const LEADERS: u8 = 9;
const QUEUES: u8 = 10;
const QUEUES_COPIED: u8 = 11;
const PLACE_NAMED: u8 = 12;
const CANCEL_NAMED: u8 = 13;
const DELETE_NAMED: u8 = 14;
const REMOVE_ALL: u8 = 15;
const QUEUE_ALIASES: u8 = 16;

const ASK_VOTE: u8 = 1;
const VOTE: u8 = 2;
const LEAD: u8 = 3;
const ACCEPTED: u8 = 4;
const LEAD_STORE: u8 = 5;
const ACCEPTED_STORE: u8 = 6;
const TAKE_OVER: u8 = 7;

impl Encode for MapStamp {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_marked(out, self.revision);
        codec::put_varint(out, self.term);
        codec::put_varint(out, self.epoch);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let revision = input.marked(encoding::counted)?;
        Ok(MapStamp { term: encoding::counted(input)?, epoch: encoding::counted(input)?, revision })
    }
}

impl Encode for Proposal {
    fn encode(&self, out: &mut Vec<u8>) {
        [self.number, self.epoch, self.revision]
            .into_iter()
            .for_each(|number| codec::put_varint(out, number));
        codec::put_option(out, self.round.as_deref(), |out, round| round.encode(out));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let number = encoding::counted(input)?;
        let epoch = encoding::counted(input)?;
        let revision = encoding::counted(input)?;
        Ok(Proposal { number, epoch, revision, round: encoding::round_to(input, revision)? })
    }
}

impl Encode for CoordinatorMessage {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            CoordinatorMessage::Map { voter_id, map } => {
                out.push(MAP);
                voter_id.encode(out);
                map.encode(out);
            }
            CoordinatorMessage::Propose { lineage, command } => {
                out.push(PROPOSE);
                lineage.encode(out);
                command.encode(out);
            }
            CoordinatorMessage::Ballot(ballot) => {
                out.push(BALLOT);
                ballot.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            MAP => {
                let voter_id = VoterId::decode(input)?;
                Ok(CoordinatorMessage::Map { voter_id, map: Box::new(ClusterMap::decode(input)?) })
            }
            PROPOSE => {
                let lineage = Lineage::decode(input)?;
                Ok(CoordinatorMessage::Propose { lineage, command: ClusterCommand::decode(input)? })
            }
            BALLOT => Ballot::decode(input).map(CoordinatorMessage::Ballot),
            tag => Err(DecodeError::Tag { what: "coordinator message", tag }),
        }
    }
}

impl Encode for ClusterCommand {
    fn encode(&self, out: &mut Vec<u8>) {
        let mut begin = |tag, node: &NodeId| {
            out.push(tag);
            encoding::put_node(out, *node);
        };
        match self {
            ClusterCommand::Admit { node, member } => {
                begin(ADMIT, node);
                member.encode(out);
            }
            ClusterCommand::Remove { node, if_epoch } => {
                begin(REMOVE, node);
                codec::put_varint(out, *if_epoch);
            }
            ClusterCommand::Leave { node } => begin(LEAVE, node),
            ClusterCommand::Allow { node, if_epoch } => {
                begin(ALLOW, node);
                codec::put_varint(out, *if_epoch);
            }
            ClusterCommand::Place { copies, shards, if_epoch } => {
                out.push(PLACE);
                copies.encode(out);
                codec::put_varint(out, u64::from(shards.get()));
                codec::put_varint(out, *if_epoch);
            }
            ClusterCommand::Leaders(entries) => {
                out.push(LEADERS);
                codec::put_list(out, entries);
            }
            ClusterCommand::Queues { wanted, is_forced } => {
                out.extend([QUEUES, u8::from(*is_forced)]);
                codec::put_option(out, wanted.as_ref(), |out, region| region.encode(out));
            }
            ClusterCommand::QueueAliases(aliases) => {
                out.push(QUEUE_ALIASES);
                out.extend(aliases.0.to_be_bytes());
            }
            ClusterCommand::QueuesCopied { copied, shards, since } => {
                out.push(QUEUES_COPIED);
                encoding::put_shards(out, copied);
                codec::put_varint(out, u64::from(shards.get()));
                codec::put_varint(out, *since);
            }
            ClusterCommand::PlaceNamed { name, copies, if_epoch } => {
                out.push(PLACE_NAMED);
                name.encode(out);
                copies.encode(out);
                codec::put_varint(out, *if_epoch);
            }
            ClusterCommand::CancelNamed(name) => {
                out.push(CANCEL_NAMED);
                name.encode(out);
            }
            ClusterCommand::DeleteNamed(name) => {
                out.push(DELETE_NAMED);
                name.encode(out);
            }
            ClusterCommand::RemoveAll { nodes, accepts_loss, if_epoch } => {
                out.extend([REMOVE_ALL, u8::from(*accepts_loss)]);
                codec::put_varint(out, nodes.len() as u64);
                nodes.iter().for_each(|node| encoding::put_node(out, *node));
                codec::put_varint(out, *if_epoch);
            }
            ClusterCommand::Cancel => out.push(CANCEL),
            ClusterCommand::EnableStrong => out.push(ENABLE_STRONG),
            ClusterCommand::Filled { node, shards, epoch } => {
                begin(FILLED, node);
                encoding::put_shards(out, shards);
                codec::put_varint(out, *epoch);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            ADMIT => Ok(ClusterCommand::Admit {
                node: encoding::node(input)?,
                member: ClusterMember::decode(input)?,
            }),
            REMOVE => Ok(ClusterCommand::Remove {
                node: encoding::node(input)?,
                if_epoch: encoding::counted(input)?,
            }),
            LEAVE => Ok(ClusterCommand::Leave { node: encoding::node(input)? }),
            ALLOW => Ok(ClusterCommand::Allow {
                node: encoding::node(input)?,
                if_epoch: encoding::counted(input)?,
            }),
            PLACE => {
                let copies = Copies::decode(input)?;
                let shards = shard_count(input)?;
                Ok(ClusterCommand::Place { copies, shards, if_epoch: encoding::counted(input)? })
            }
            LEADERS => encoding::leader_entries(input).map(ClusterCommand::Leaders),
            QUEUES => {
                Ok(ClusterCommand::Queues { is_forced: input.flag()?, wanted: input.option(Encode::decode)? })
            }
            QUEUE_ALIASES => encoding::aliases(input).map(ClusterCommand::QueueAliases),
            QUEUES_COPIED => {
                let (copied, shards) = (encoding::shards(input)?, shard_count(input)?);
                Ok(ClusterCommand::QueuesCopied { copied, shards, since: encoding::counted(input)? })
            }
            PLACE_NAMED => {
                let (name, copies) = (Encode::decode(input)?, Copies::decode(input)?);
                Ok(ClusterCommand::PlaceNamed { name, copies, if_epoch: encoding::counted(input)? })
            }
            CANCEL_NAMED => Encode::decode(input).map(ClusterCommand::CancelNamed),
            DELETE_NAMED => Encode::decode(input).map(ClusterCommand::DeleteNamed),
            REMOVE_ALL => {
                let (accepts_loss, count) = (input.flag()?, input.count(size_of::<NodeId>())?);
                let nodes = (0..count).map(|_| encoding::node(input)).collect::<Result<Vec<_>, _>>()?;
                codec::ascending(&nodes, |node| *node, "removal: nodes ascend")?;
                let nodes = nodes.into_iter().collect();
                Ok(ClusterCommand::RemoveAll { nodes, accepts_loss, if_epoch: encoding::counted(input)? })
            }
            CANCEL => Ok(ClusterCommand::Cancel),
            ENABLE_STRONG => Ok(ClusterCommand::EnableStrong),
            FILLED => {
                let (node, shards) = (encoding::node(input)?, encoding::shards(input)?);
                Ok(ClusterCommand::Filled { node, shards, epoch: encoding::counted(input)? })
            }
            tag => Err(DecodeError::Tag { what: "cluster command", tag }),
        }
    }
}

fn shard_count(input: &mut Reader<'_>) -> Result<ShardCount, DecodeError> {
    u16::try_from(input.varint()?)
        .ok()
        .and_then(ShardCount::new)
        .ok_or(DecodeError::Invalid("command: number of shards"))
}

impl Encode for Ballot {
    fn encode(&self, out: &mut Vec<u8>) {
        self.lineage.encode(out);
        self.from.encode(out);
        self.to.encode(out);
        codec::put_varint(out, self.term);
        match &self.content {
            BallotContent::AskVote { is_trial, stamp } => {
                out.extend([ASK_VOTE, u8::from(*is_trial)]);
                stamp.encode(out);
            }
            BallotContent::Vote { is_trial, is_granted } => {
                out.extend([VOTE, u8::from(*is_trial), u8::from(*is_granted)]);
            }
            BallotContent::Lead { map, proposal } => {
                out.push(if proposal.is_some() { LEAD_STORE } else { LEAD });
                codec::put_option(out, map.as_ref(), |out, map| map.encode(out));
                proposal.iter().for_each(|proposal| proposal.encode(out));
            }
            BallotContent::Accepted { stamp, number, cost_ms } => {
                out.push(if *number == 0 { ACCEPTED } else { ACCEPTED_STORE });
                stamp.encode(out);
                if *number > 0 {
                    codec::put_varint(out, *number);
                }
                codec::put_marked(out, cost_ms.map_or(0, |cost_ms| cost_ms + 1));
            }
            BallotContent::TakeOver { stamp } => {
                out.push(TAKE_OVER);
                stamp.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let lineage = Lineage::decode(input)?;
        let from = VoterId::decode(input)?;
        let to = VoterId::decode(input)?;
        let term = encoding::counted(input)?;
        let content = match input.u8()? {
            ASK_VOTE => BallotContent::AskVote {
                is_trial: encoding::flag(input, "trial")?,
                stamp: MapStamp::decode(input)?,
            },
            VOTE => BallotContent::Vote {
                is_trial: encoding::flag(input, "trial")?,
                is_granted: encoding::flag(input, "vote")?,
            },
            tag @ (LEAD | LEAD_STORE) => BallotContent::Lead {
                map: input.option(ClusterMap::decode)?.map(Box::new),
                proposal: (tag == LEAD_STORE).then(|| Proposal::decode(input)).transpose()?,
            },
            tag @ (ACCEPTED | ACCEPTED_STORE) => {
                let stamp = MapStamp::decode(input)?;
                let number = if tag == ACCEPTED { 0 } else { encoding::counted(input)? };
                if tag == ACCEPTED_STORE && number == 0 {
                    return Err(DecodeError::Number);
                }
                let cost_ms = input.marked(encoding::counted)?.checked_sub(1);
                BallotContent::Accepted { stamp, number, cost_ms }
            }
            TAKE_OVER => BallotContent::TakeOver { stamp: MapStamp::decode(input)? },
            tag => return Err(DecodeError::Tag { what: "ballot", tag }),
        };
        Ok(Ballot { lineage, from, to, term, content })
    }
}
