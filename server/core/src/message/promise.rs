//! The messages with which the holders of a shard choose the home of its queue databases.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::{NodeId, OriginId, ShardId};
use crate::cluster::room::Room;

/// A message about the home of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PromiseMessage {
    /// The shard.
    pub shard: ShardId,
    /// The request that the message makes, answers or takes back.
    pub request: PromiseRequest,
    /// The content.
    pub content: PromiseContent,
}

/// A node's request for promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PromiseRequest {
    /// The run that asks.
    pub run: OriginId,
    /// The time of the request, in milliseconds of that run's monotonic clock.
    pub asked_ms: u64,
    /// The epoch since which levels count the same holders, as far as that run knows.
    pub holders_since: u64,
    /// The epoch since which homes need the same majority, as far as it knows.
    pub majority_since: u64,
    /// Number of deltas that its replica has applied.
    pub deltas: u64,
    /// True if the run is the home already.
    pub is_home: bool,
    /// True if it refuses writes for lack of space, and needs nearly full disks to keep up.
    pub lacks_room: bool,
    /// True if it commits its writes in rounds. Only a node that has switched to format 11 does.
    pub has_rounds: bool,
}

/// The content of a [`PromiseMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PromiseContent {
    /// The sender asks for a promise.
    Ask,
    /// The sender promises to support no other run for a while.
    Promise {
        /// True if the sender could be the next home.
        is_fit: bool,
        /// The free space of its disk.
        room: Room,
    },
    /// The sender has promised another node, which is the home.
    Redirect(NodeId),
    /// The sender gives back the promises for this request and all earlier ones.
    Release {
        /// The holder that should be the next home.
        successor: Option<NodeId>,
    },
    /// The sender has clients, and lies outside the region in which the home must be.
    Want,
}

impl PromiseMessage {
    /// True if the message may leave before its turn is durable. Those that let a new home begin
    /// must wait, until this node's clients know that it is none any more.
    pub fn is_early(&self) -> bool {
        match self.content {
            PromiseContent::Ask | PromiseContent::Redirect(_) | PromiseContent::Want => true,
            PromiseContent::Promise { .. } => self.request.is_home,
            PromiseContent::Release { .. } => false,
        }
    }
}

const ASK: u8 = 1;
const PROMISE: u8 = 2;
const REDIRECT: u8 = 3;
const RELEASE: u8 = 4;
const WANT: u8 = 5;
/// The byte before the tag, if the request has rounds.
const HAS_ROUNDS: u8 = 6;

impl Encode for PromiseMessage {
    fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
        let PromiseRequest { run, asked_ms, holders_since, majority_since, deltas, .. } = self.request;
        let PromiseRequest { is_home, lacks_room, has_rounds, .. } = self.request;
        self.shard.encode(out);
        out.extend(run.0.to_be_bytes());
        [asked_ms, holders_since, majority_since, deltas]
            .into_iter()
            .for_each(|number| codec::put_varint(out, number));
        out.extend([is_home, lacks_room].map(u8::from));
        out.extend(has_rounds.then_some(HAS_ROUNDS));
        match self.content {
            PromiseContent::Ask => out.push(ASK),
            PromiseContent::Want => out.push(WANT),
            PromiseContent::Promise { is_fit, room } => out.extend([PROMISE, is_fit.into(), room as u8]),
            PromiseContent::Redirect(home) => {
                out.push(REDIRECT);
                out.extend(home.0.to_be_bytes());
            }
            PromiseContent::Release { successor } => {
                out.push(RELEASE);
                codec::put_option(out, successor, |out, node| out.extend(node.0.to_be_bytes()));
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let node = |input: &mut Reader<'_>| input.array().map(|bytes| NodeId(u128::from_be_bytes(bytes)));
        let shard = ShardId::decode(input)?;
        let mut request = PromiseRequest {
            run: OriginId(input.u64()?),
            asked_ms: input.varint()?,
            holders_since: input.varint()?,
            majority_since: input.varint()?,
            deltas: input.varint()?,
            is_home: input.flag()?,
            lacks_room: input.flag()?,
            has_rounds: false,
        };
        let mut tag = input.u8()?;
        if tag == HAS_ROUNDS {
            (request.has_rounds, tag) = (true, input.u8()?);
        }
        let content = match tag {
            ASK => PromiseContent::Ask,
            WANT => PromiseContent::Want,
            PROMISE => PromiseContent::Promise {
                is_fit: input.flag()?,
                room: *Room::ALL.get(usize::from(input.u8()?)).ok_or(DecodeError::Number)?,
            },
            REDIRECT => PromiseContent::Redirect(node(input)?),
            RELEASE => PromiseContent::Release { successor: input.option(node)? },
            tag => return Err(DecodeError::Tag { what: "message about a promise", tag }),
        };
        Ok(PromiseMessage { shard, request, content })
    }
}
