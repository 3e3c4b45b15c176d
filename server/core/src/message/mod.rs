//! Messages between nodes, about shards and about the cluster. A message may be lost, late,
//! repeated or out of order, and its content is not trusted.
//!
//! | tag | message | meaning | answer |
//! |---|---|---|---|
//! | 1 | `Fresh` | deltas of a shard that the sender has just made, or passes on | none; a `Pull` if earlier deltas are missing |
//! | 2 | `Pull` | the deltas of a shard that the sender has applied | `Missing`, always |
//! | 3 | `Missing` | deltas that the other lacks, as many as fit, and if there are more, in the log or not | a `Pull` if there are more in the log; a repair if they are not |
//! | 4 | `Poll` | asks which replicas have changed since an earlier report, or for some replicas | `Report`, always |
//! | 5 | `Report` | the durable states of these replicas | none; a `Pull` of what is lacking, at once or if it stays lacking |
//! | 6 | `Ask` | a receiver's request in a repair | `Answer`; none to `Close` |
//! | 7 | `Answer` | a source's answer in a repair | the next `Ask` |
//! | 8 | `Coordinator` | the cluster map, a proposal to change it, or a message between voters | see the module `coordinator` |
//! | 9 | `Version` | the version of the sender's data, and the format to which it agrees | none |
//! | 10 | `Strong` | calls for the leader and its answers, committed rounds, or the state of a copy | see the module `strong` |
//! | 11 | `Relay` | a `Fresh` for all holders in the receiver's region | none; a `Fresh` to the others |
//! | 12 | `Channel` | a client's publication, or a question whether it may be delivered | see the module `publication` |
//! | 13 | `Promise` | a request to be the home of queue databases, its answer, or its end | see the module `promise` |
//! | 14 | `Rights` | a request for rights to a bounded counter | a `Fresh` with a gift, or none |
//! | 15 | `Vote` | the term and the round that a holder of queue databases has stored | see the module `queue_round` |

mod poll;
pub mod publication;
pub mod promise;
pub mod queue_round;
pub mod rights_request;
pub mod report_stream;

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::ShardId;
use crate::base::version::VersionNotice;
use crate::causal::delta::{Delta, decode_deltas, encode_deltas};
use crate::causal::version_vector::VersionVector;
use crate::cluster::coordinator::CoordinatorMessage;
use crate::message::promise::PromiseMessage;
use crate::message::publication::ChannelMessage;
use crate::message::queue_round::VoteMessage;
use crate::message::rights_request::RightsRequest;
use crate::repair::{RepairRequest, RepairResponse};
use crate::replica::delta_log::Rest;
use crate::strong::{StrongContent, StrongMessage};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use poll::{PollId, PollScope, ReplicaReport, Report};

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Deltas that the sender has just made, or passes on from another region.
    Fresh {
        /// The shard.
        shard: ShardId,
        /// The deltas, in the order in which they were made.
        deltas: Vec<Arc<Delta>>,
    },
    /// Deltas that the sender has just made, for all holders in the receiver's region.
    Relay {
        /// The shard.
        shard: ShardId,
        /// The deltas, in the order in which they were made.
        deltas: Vec<Arc<Delta>>,
    },
    /// Asks for the deltas that the sender lacks.
    Pull {
        /// The shard.
        shard: ShardId,
        /// The number of the pull. The answer has the same.
        number: u64,
        /// Maximum size of the answer in bytes, unless it has only one delta.
        bytes_max: u64,
        /// The version vector of the sender.
        have: VersionVector,
    },
    /// The answer to a pull: the deltas that the other lacks.
    Missing {
        /// The shard.
        shard: ShardId,
        /// The number of the pull.
        number: u64,
        /// The deltas, in an order in which the other can apply them.
        deltas: Vec<Arc<Delta>>,
        /// The deltas that are left out.
        rest: Rest,
    },
    /// Asks for the states of replicas.
    Poll {
        /// The id of the poll. The report has the same.
        id: PollId,
        /// The replicas that the sender asks for.
        scope: PollScope,
    },
    /// The answer to a poll.
    Report(Report),
    /// A receiver's request in a repair.
    Ask {
        /// The shard.
        shard: ShardId,
        /// The id of the request. The answer has the same.
        id: RepairRequestId,
        /// The request.
        ask: RepairRequest,
    },
    /// A source's answer in a repair.
    Answer {
        /// The shard.
        shard: ShardId,
        /// The id of the request.
        id: RepairRequestId,
        /// The answer.
        answer: RepairResponse,
    },
    /// A message of the coordinator. It belongs to no shard.
    Coordinator(Box<CoordinatorMessage>),
    /// The version of the sender.
    Version(VersionNotice),
    /// A message about the strong store. Only a cluster that has one sends it.
    Strong(Box<StrongMessage>),
    /// A message about a publication.
    Channel(Box<ChannelMessage>),
    /// A message about the home of queue databases.
    Promise(PromiseMessage),
    /// A request for rights to a bounded counter.
    Rights(Box<RightsRequest>),
    /// A vote on the writes to queue databases. It needs format 11.
    Vote(Box<VoteMessage>),
}

/// The id of a request of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepairRequestId {
    /// Number of the repair. The receiver chooses another one for each repair.
    pub repair: u64,
    /// Number of the snapshot. The source chooses another one for each snapshot; 0 before there is
    /// one.
    pub snapshot: u64,
    /// Number of the request within the repair.
    pub number: u64,
}

impl Message {
    /// The number of a `Pull` or `Missing` for which a queue database or a revocation waits. Such a
    /// `Missing` overtakes the others, and may come without a pull.
    pub const EXPRESS: u64 = 0;

    /// Returns the shard of the message; `None` if it is about no replica.
    pub fn shard(&self) -> Option<ShardId> {
        match self {
            Message::Fresh { shard, .. }
            | Message::Relay { shard, .. }
            | Message::Pull { shard, .. }
            | Message::Missing { shard, .. }
            | Message::Ask { shard, .. }
            | Message::Answer { shard, .. } => Some(*shard),
            Message::Poll { .. }
            | Message::Report(_)
            | Message::Coordinator(_)
            | Message::Version(_)
            | Message::Strong(_)
            | Message::Promise(_)
            | Message::Rights(_)
            | Message::Vote(_)
            | Message::Channel(_) => None,
        }
    }

    /// True if the message is small, and must not wait behind data: heartbeats, votes and maps.
    pub fn is_urgent(&self) -> bool {
        match self {
            Message::Coordinator(message) => !message.follows_rounds(),
            Message::Strong(message) => matches!(message.content, StrongContent::Heartbeat { .. }),
            Message::Version(_) | Message::Promise(_) => true,
            _ => false,
        }
    }

    /// True if the message belongs to a repair.
    pub fn is_repair(&self) -> bool {
        matches!(self, Message::Ask { .. } | Message::Answer { .. })
    }
}

const FRESH: u8 = 1;
const PULL: u8 = 2;
const MISSING: u8 = 3;
const POLL: u8 = 4;
const REPORT: u8 = 5;
const ASK: u8 = 6;
const ANSWER: u8 = 7;
const COORDINATOR: u8 = 8;
const VERSION: u8 = 9;
const STRONG: u8 = 10;
const RELAY: u8 = 11;
const CHANNEL: u8 = 12;
const PROMISE: u8 = 13;
const RIGHTS: u8 = 14;
const VOTE: u8 = 15;

impl Encode for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Message::Fresh { shard, deltas } | Message::Relay { shard, deltas } => {
                out.push(if matches!(self, Message::Fresh { .. }) { FRESH } else { RELAY });
                shard.encode(out);
                encode_deltas(deltas, out);
            }
            Message::Pull { shard, number, bytes_max, have } => {
                out.push(PULL);
                shard.encode(out);
                codec::put_varint(out, *number);
                codec::put_varint(out, *bytes_max);
                have.encode(out);
            }
            Message::Missing { shard, number, deltas, rest } => {
                out.push(MISSING);
                shard.encode(out);
                codec::put_varint(out, *number);
                encode_deltas(deltas, out);
                rest.encode(out);
            }
            Message::Poll { id, scope } => {
                out.push(POLL);
                id.encode(out);
                scope.encode(out);
            }
            Message::Report(report) => {
                out.push(REPORT);
                report.encode(out);
            }
            Message::Ask { shard, id, ask } => {
                out.push(ASK);
                shard.encode(out);
                id.encode(out);
                ask.encode(out);
            }
            Message::Answer { shard, id, answer } => {
                out.push(ANSWER);
                shard.encode(out);
                id.encode(out);
                answer.encode(out);
            }
            Message::Version(notice) => {
                out.push(VERSION);
                notice.encode(out);
            }
            Message::Strong(message) => {
                out.push(STRONG);
                message.encode(out);
            }
            Message::Rights(request) => {
                out.push(RIGHTS);
                request.encode(out);
            }
            Message::Vote(message) => {
                out.push(VOTE);
                message.encode(out);
            }
            Message::Promise(message) => {
                out.push(PROMISE);
                message.encode(out);
            }
            Message::Channel(message) => {
                out.push(CHANNEL);
                message.encode(out);
            }
            Message::Coordinator(message) => {
                out.push(COORDINATOR);
                message.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let tag = input.u8()?;
        match tag {
            POLL => {
                return Ok(Message::Poll { id: PollId::decode(input)?, scope: PollScope::decode(input)? });
            }
            REPORT => return Report::decode(input).map(Message::Report),
            VERSION => return VersionNotice::decode(input).map(Message::Version),
            RIGHTS => return Ok(Message::Rights(Box::new(RightsRequest::decode(input)?))),
            VOTE => return Ok(Message::Vote(Box::new(VoteMessage::decode(input)?))),
            PROMISE => return PromiseMessage::decode(input).map(Message::Promise),
            STRONG => return Ok(Message::Strong(Box::new(StrongMessage::decode(input)?))),
            CHANNEL => return Ok(Message::Channel(Box::new(ChannelMessage::decode(input)?))),
            COORDINATOR => {
                let message = CoordinatorMessage::decode(input)?;
                return Ok(Message::Coordinator(Box::new(message)));
            }
            _ => {}
        }
        let shard = ShardId::decode(input)?;
        Ok(match tag {
            FRESH => Message::Fresh { shard, deltas: decode_deltas(input)? },
            RELAY => Message::Relay { shard, deltas: decode_deltas(input)? },
            PULL => Message::Pull {
                shard,
                number: input.varint()?,
                bytes_max: input.varint()?,
                have: VersionVector::decode(input)?,
            },
            MISSING => Message::Missing {
                shard,
                number: input.varint()?,
                deltas: decode_deltas(input)?,
                rest: Rest::decode(input)?,
            },
            ASK => Message::Ask {
                shard,
                id: RepairRequestId::decode(input)?,
                ask: RepairRequest::decode(input)?,
            },
            ANSWER => Message::Answer {
                shard,
                id: RepairRequestId::decode(input)?,
                answer: RepairResponse::decode(input)?,
            },
            tag => return Err(DecodeError::Tag { what: "message", tag }),
        })
    }
}

impl Encode for Rest {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Rest::None => 0,
            Rest::More => 1,
            Rest::Truncated => 2,
        });
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            0 => Ok(Rest::None),
            1 => Ok(Rest::More),
            2 => Ok(Rest::Truncated),
            tag => Err(DecodeError::Tag { what: "rest", tag }),
        }
    }
}

impl Encode for RepairRequestId {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.repair.to_be_bytes());
        out.extend_from_slice(&self.snapshot.to_be_bytes());
        codec::put_varint(out, self.number);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(RepairRequestId { repair: input.u64()?, snapshot: input.u64()?, number: input.varint()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Hlc;
    use crate::base::id::{Dot, OriginId, Seq};
    use crate::base::idempotency::KeyTimes;
    use crate::base::name::{Bucket, ContentType, Key, Member};
    use crate::base::path::Path;
    use crate::causal::cell::{Head, Register, RunningTotal, SlotId, SlotSeen};
    use crate::causal::context::Seen;
    use crate::causal::delta::{Change, Effect, FOOTPRINT_PER_BYTE_MAX};
    use crate::causal::frontier::Frontier;
    use crate::repair::{CanonicalRow, Leaves, RepairRefusal, RowKey};
    use crate::store::storage::Space;
    use proptest::collection::{btree_map, btree_set, vec};
    use proptest::prelude::*;

    const AUTHOR: OriginId = OriginId(0xa);

    /// Generates the deps of successive deltas: a version vector that only grows.
    fn growing_deps() -> impl Strategy<Value = Vec<VersionVector>> {
        let growth = btree_map(prop_oneof![Just(1u64), Just(2), Just(u64::MAX)], 1..200u64, 0..3);
        vec(growth, 1..6).prop_map(|steps| {
            let mut deps = VersionVector::default();
            let grown = steps.into_iter().map(|step| {
                for (origin, by) in step {
                    let dot = Dot::new(OriginId(origin), deps.at(OriginId(origin)) + by);
                    deps.raise(dot);
                }
                deps.clone()
            });
            grown.collect()
        })
    }

    /// Generates effects that lie in a past: each cell once, in order.
    fn effects(past: VersionVector, seq: Seq) -> impl Strategy<Value = Vec<Effect>> {
        let known: Vec<Dot> = past.iter().collect();
        let kills = move || {
            let known = known.clone();
            vec(any::<bool>(), known.len()).prop_map(move |chosen| {
                known
                    .iter()
                    .zip(chosen)
                    .filter(|(_, chosen)| *chosen)
                    .map(|(dot, _)| *dot)
                    .collect::<Vec<_>>()
            })
        };
        let head = (any::<u64>(), vec(any::<u8>(), 0..200)).prop_map(|(hlc, value)| {
            let content_type = ContentType::new("image/png").unwrap();
            Head::Register(Register { hlc: Hlc(hlc), content_type, value })
        });
        let head = prop_oneof![Just(None), Just(Some(Head::Set)), head.prop_map(Some)];
        let members = (btree_set("[a-z]{1,6}", 0..4), any::<bool>(), kills());
        let reset = kills().prop_map(|dots| {
            let seen = |dot: Dot| SlotSeen {
                id: SlotId { origin: dot.origin, birth: 1 },
                last: RunningTotal { seq: dot.seq, total: -7 },
            };
            dots.into_iter().map(seen).collect::<Vec<_>>()
        });
        (kills(), head, any::<bool>(), members, reset, any::<i64>()).prop_map(
            move |(kills, put, clears, (names, put_members, member_kills), seen, amount)| {
                let mut effects = alloc::vec![Effect::Head { kills, put: put.map(Head::into) }];
                effects.extend(clears.then_some(Effect::Clear { seen: None }));
                effects.extend(names.iter().map(|name| Effect::Member {
                    member: Member::new(name).unwrap(),
                    kills: member_kills.clone(),
                    put: put_members,
                }));
                effects.push(Effect::Reset { seen });
                let amount = amount.into();
                effects.push(Effect::Increment {
                    birth: seq,
                    previous: 0,
                    total: amount,
                    amount,
                    unit: Default::default(),
                });
                effects
            },
        )
    }

    fn of_the_key(effects: Vec<Effect>) -> Vec<(Path, Effect)> {
        effects.into_iter().map(|effect| (Path::default(), effect)).collect()
    }

    /// Generates successive deltas of one author.
    fn deltas() -> impl Strategy<Value = Vec<Arc<Delta>>> {
        (growing_deps(), 1..crate::base::id::SEQ_MAX / 2, any::<u64>()).prop_flat_map(|(deps, first, hlc)| {
            let delta = move |(index, deps): (usize, VersionVector)| {
                let dot = Dot::new(AUTHOR, first + index as u64);
                let mut past = deps.clone();
                if dot.seq > 1 {
                    past.raise(Dot::new(AUTHOR, dot.seq - 1));
                }
                effects(past, dot.seq).prop_map(move |effects| {
                    let bucket = Bucket::new("b").unwrap();
                    let key = Key::new(b"k\0").unwrap();
                    let changes = alloc::vec![Change {
                        bucket,
                        key,
                        effects: of_the_key(effects),
                        generation: Default::default()
                    }];
                    let hlc = Hlc(hlc.wrapping_add(index as u64));
                    Arc::new(Delta::new(dot, deps.clone(), hlc, changes))
                })
            };
            deps.into_iter().enumerate().map(delta).collect::<Vec<_>>()
        })
    }

    fn rest() -> impl Strategy<Value = Rest> {
        prop_oneof![Just(Rest::None), Just(Rest::More), Just(Rest::Truncated)]
    }

    fn request_id() -> impl Strategy<Value = RepairRequestId> {
        any::<(u64, u64, u64)>().prop_map(|(repair, snapshot, number)| RepairRequestId {
            repair,
            snapshot,
            number,
        })
    }

    fn position() -> impl Strategy<Value = RowKey> {
        (any::<bool>(), vec(any::<u8>(), 0..20))
            .prop_map(|(head, row)| RowKey { space: if head { Space::Head } else { Space::Cell }, row })
    }

    fn ask() -> impl Strategy<Value = RepairRequest> {
        let leaves = btree_map(0..4_096u16, vec(any::<u64>(), 0..3), 0..5);
        prop_oneof![
            (1..3u8).prop_flat_map(|level| {
                btree_set(0..16u16.pow(level.into()), 0..5)
                    .prop_map(move |nodes| RepairRequest::Walk { level, nodes: nodes.into_iter().collect() })
            }),
            Just(RepairRequest::Rows(Leaves::All)),
            leaves.prop_map(|leaves| RepairRequest::Rows(Leaves::These(leaves.into_iter().collect()))),
            position().prop_map(|from| RepairRequest::More { from }),
            Just(RepairRequest::Close),
        ]
    }

    fn answer() -> impl Strategy<Value = RepairResponse> {
        let row =
            (position(), vec(any::<u8>(), 0..20)).prop_map(|(at, canonical)| CanonicalRow { at, canonical });
        let rows = (vec(row, 0..4), proptest::option::of(position()), btree_set(any::<u32>(), 0..4));
        prop_oneof![
            vec(any::<[u64; 16]>(), 0..3).prop_map(RepairResponse::Sums),
            rows.prop_map(|(rows, next, differ)| {
                let differ = if next.is_some() { Vec::new() } else { differ.into_iter().collect() };
                RepairResponse::Rows { rows, next, differ }
            }),
            prop_oneof![Just(RepairRefusal::Busy), Just(RepairRefusal::NotReady), Just(RepairRefusal::Gone)]
                .prop_map(RepairResponse::Refused),
        ]
    }

    proptest! {
        #[test]
        fn messages_come_back(deltas in deltas(), shard: u16, rest in rest(), root: Option<u64>, id in request_id()) {
            let shard = ShardId(shard);
            let have = deltas[0].deps.clone();
            let frontier = Frontier::new(&have, &VersionVector::default());
            let opened = RepairResponse::Opened { vector: have.clone(), frontier, anchors: Vec::new(), sums: [3; 16] };
            let messages = [
                Message::Fresh { shard, deltas: deltas.clone() },
                Message::Pull { shard, number: 7, bytes_max: 8, have: have.clone() },
                Message::Missing { shard, number: 7, deltas: deltas.clone(), rest },
                Message::Ask { shard, id, ask: RepairRequest::Open { have } },
                Message::Answer { shard, id, answer: opened },
            ];
            for message in messages {
                prop_assert_eq!(message.shard(), Some(shard));
                prop_assert_eq!(Message::from_bytes(&message.to_bytes()), Ok(message));
            }
            let id = PollId { run: AUTHOR, number: 1 << 40, sent_ms: 7 };
            let vector = deltas[0].deps.clone();
            let replicas = alloc::vec![ReplicaReport { shard, vector, root, holders_since: 300 }];
            let since = root.map(|_| 300);
            let is_intact = root.is_some();
            let key_times = KeyTimes { closed_ms: 1 << 41, settled_ms: 7 };
            let report =
                Report { id, since, is_committed: !is_intact, changes: 301, wall_ms: 1 << 41, epoch: 9, is_intact, key_times, replicas };
            for scope in [PollScope::ChangedSince(300), PollScope::Shards(alloc::vec![shard])] {
                let poll = Message::Poll { id, scope };
                prop_assert_eq!(Message::from_bytes(&poll.to_bytes()), Ok(poll));
            }
            let report = Message::Report(report);
            prop_assert_eq!(Message::from_bytes(&report.to_bytes()), Ok(report));
            for delta in &deltas {
                prop_assert_eq!(Delta::from_bytes(&delta.to_bytes()), Ok(delta.as_ref().clone()));
            }
        }

        #[test]
        fn what_a_repair_says_comes_back(shard: u16, id in request_id(), ask in ask(), answer in answer()) {
            let shard = ShardId(shard);
            for message in [Message::Ask { shard, id, ask }, Message::Answer { shard, id, answer }] {
                prop_assert!(message.is_repair());
                prop_assert_eq!(Message::from_bytes(&message.to_bytes()), Ok(message));
            }
        }

        #[test]
        fn a_delta_that_follows_is_shorter_than_by_itself(deltas in deltas()) {
            let together = Message::Fresh { shard: ShardId(0), deltas: deltas.clone() }.to_bytes().len();
            let apart: usize = deltas.iter().map(|delta| delta.size()).sum();
            prop_assert!(together <= apart + 3, "{together} bytes together, {apart} apart");
        }

        #[test]
        fn damaged_messages_never_panic_and_take_little_memory(
            deltas in deltas(),
            damage in vec((any::<usize>(), any::<u8>()), 0..3),
            cut: usize,
        ) {
            let mut bytes = Message::Missing { shard: ShardId(1), number: 7, deltas, rest: Rest::None }.to_bytes();
            for (index, with) in damage {
                let index = index % bytes.len();
                bytes[index] = with;
            }
            bytes.truncate(cut % (bytes.len() * 4));
            check_footprint(&bytes)?;
        }

        #[test]
        fn garbage_never_panics(bytes in vec(any::<u8>(), 0..200), tag in 1..=7u8) {
            let mut bytes = bytes;
            if let Some(first) = bytes.first_mut() {
                *first = tag;
            }
            check_footprint(&bytes)?;
        }
    }

    fn check_footprint(bytes: &[u8]) -> Result<(), TestCaseError> {
        if let Ok(Message::Fresh { deltas, .. } | Message::Missing { deltas, .. }) =
            Message::from_bytes(bytes)
        {
            let memory: usize = deltas.iter().map(|delta| delta.footprint()).sum();
            prop_assert!(memory <= bytes.len() * FOOTPRINT_PER_BYTE_MAX + 512, "{memory} of {}", bytes.len());
        }
        Ok(())
    }

    #[test]
    fn the_densest_message_takes_no_more_memory_than_stated() {
        let delta = |seq| {
            let change = Change {
                bucket: Bucket::new("b").unwrap(),
                key: Key::new(b"k").unwrap(),
                effects: alloc::vec![(Path::default(), Effect::Clear { seen: None })],
                generation: Default::default(),
            };
            let dot = Dot::new(AUTHOR, seq);
            let changes = alloc::vec![change];
            Arc::new(Delta::new(dot, VersionVector::default(), Hlc(0), changes))
        };
        let deltas = (1..=10_000).map(delta).collect();
        let bytes = Message::Fresh { shard: ShardId(0), deltas }.to_bytes();
        check_footprint(&bytes).unwrap();
    }

    #[test]
    fn deltas_that_break_a_rule_are_refused() {
        let sound = |effects: Vec<Effect>| {
            let bucket = Bucket::new("b").unwrap();
            let key = Key::new(b"k").unwrap();
            let change = Change { bucket, key, effects: of_the_key(effects), generation: Default::default() };
            let deps = [Dot::new(OriginId(1), 3)].into_iter().collect();
            Delta::new(Dot::new(AUTHOR, 5), deps, Hlc(1), alloc::vec![change])
        };
        let kill = |dot| Effect::Head { kills: alloc::vec![dot], put: None };
        let refused = |delta: Delta| Delta::from_bytes(&delta.to_bytes()).is_err();
        assert!(!refused(sound(alloc::vec![kill(Dot::new(OriginId(1), 3))])));
        assert!(!refused(sound(alloc::vec![kill(Dot::new(AUTHOR, 4))])));
        assert!(refused(sound(alloc::vec![kill(Dot::new(OriginId(1), 4))])), "kills what it has not seen");
        assert!(refused(sound(alloc::vec![kill(Dot::new(AUTHOR, 5))])), "kills itself");
        assert!(
            refused(sound(alloc::vec![kill(Dot::new(OriginId(2), 1))])),
            "kills of an origin it does not know"
        );
        assert!(refused(sound(alloc::vec![])), "changes nothing");
        let clear = Effect::Clear { seen: None };
        assert!(refused(sound(alloc::vec![clear.clone(), clear.clone()])), "a cell twice");
        assert!(refused(sound(alloc::vec![clear.clone(), kill(Dot::new(AUTHOR, 4))])), "out of order");
        let beyond = Seen::all_of(&[Dot::new(OriginId(1), 9)].into_iter().collect());
        assert!(
            refused(sound(alloc::vec![Effect::Clear { seen: Some(beyond) }])),
            "clears what it has not seen"
        );
        let late = Effect::Increment { birth: 3, previous: 5, total: 2, amount: 1, unit: Default::default() };
        assert!(refused(sound(alloc::vec![late])), "follows itself");
        let mut own_deps = sound(alloc::vec![clear]);
        own_deps.deps = [Dot::new(AUTHOR, 4)].into_iter().collect();
        assert!(refused(own_deps), "its deps name its own origin");
    }
}
