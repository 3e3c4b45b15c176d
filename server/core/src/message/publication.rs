//! The messages that clients publish on channels, and their way between nodes.

use crate::base::codec::{self, DOT_BYTES_MIN, DecodeError, Encode, Reader};
use crate::base::id::{Dot, ShardId};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// A client's message to the subscribers of a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The name of the channel.
    pub channel: Arc<[u8]>,
    /// The content.
    pub payload: Arc<[u8]>,
}

/// Deltas that a publication must not overtake, each with its shard.
pub type Prerequisites = Vec<(ShardId, Dot)>;

/// A message about a publication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChannelMessage {
    /// A publication for the subscribers at the receiver.
    Publish {
        /// The run of the sender, and a number that rises with each of its publications.
        id: Dot,
        /// The number of the last publication to the receiver on this connection; 0 if none.
        previous: u64,
        /// The frontiers of the sender's replicas that have changed since that publication.
        after: Prerequisites,
        /// The publication.
        publication: Publication,
    },
    /// A request to the sender's home: answer when you have applied these deltas.
    Await {
        /// The id of the publication.
        id: Dot,
        /// The deltas.
        after: Prerequisites,
    },
    /// The answer of the home.
    Applied {
        /// The id of the publication.
        id: Dot,
    },
}

impl Publication {
    /// Returns the approximate memory, in bytes.
    pub fn footprint(&self) -> usize {
        size_of::<Publication>() + self.channel.len() + self.payload.len()
    }
}

impl ChannelMessage {
    /// Returns the approximate memory, in bytes.
    pub fn footprint(&self) -> usize {
        size_of::<ChannelMessage>()
            + match self {
                ChannelMessage::Publish { after, publication, .. } => {
                    size_of_val(after.as_slice()) + publication.footprint()
                }
                ChannelMessage::Await { after, .. } => size_of_val(after.as_slice()),
                ChannelMessage::Applied { .. } => 0,
            }
    }
}

const PUBLISH: u8 = 1;
const AWAIT: u8 = 2;
const APPLIED: u8 = 3;

impl Encode for ChannelMessage {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ChannelMessage::Publish { id, previous, after, publication } => {
                out.push(PUBLISH);
                id.encode(out);
                codec::put_varint(out, *previous);
                encode_prerequisites(after, out);
                codec::put_bytes(out, &publication.channel);
                codec::put_bytes(out, &publication.payload);
            }
            ChannelMessage::Await { id, after } => {
                out.push(AWAIT);
                id.encode(out);
                encode_prerequisites(after, out);
            }
            ChannelMessage::Applied { id } => {
                out.push(APPLIED);
                id.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let tag = input.u8()?;
        let id = Dot::decode(input)?;
        Ok(match tag {
            PUBLISH => ChannelMessage::Publish {
                id,
                previous: input.varint()?,
                after: decode_prerequisites(input)?,
                publication: Publication { channel: input.bytes()?.into(), payload: input.bytes()?.into() },
            },
            AWAIT => ChannelMessage::Await { id, after: decode_prerequisites(input)? },
            APPLIED => ChannelMessage::Applied { id },
            tag => return Err(DecodeError::Tag { what: "message about a publication", tag }),
        })
    }
}

fn encode_prerequisites(after: &Prerequisites, out: &mut Vec<u8>) {
    codec::put_varint(out, after.len() as u64);
    for (shard, dot) in after {
        codec::put_varint(out, shard.0.into());
        dot.encode(out);
    }
}

fn decode_prerequisites(input: &mut Reader<'_>) -> Result<Prerequisites, DecodeError> {
    let count = input.count(1 + DOT_BYTES_MIN)?;
    let mut after = Vec::with_capacity(count);
    for _ in 0..count {
        let shard = u16::try_from(input.varint()?).map_err(|_| DecodeError::Number)?;
        after.push((ShardId(shard), Dot::decode(input)?));
    }
    Ok(after)
}
