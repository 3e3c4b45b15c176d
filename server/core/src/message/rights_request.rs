//! The message with which a holder asks another one for rights to a bounded counter. The answer is
//! a delta, or nothing.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::ClusterTime;
use crate::base::id::NodeId;
use crate::base::name::{Bucket, Key};
use crate::causal::cell::{self, SLOT_SEEN_BYTES_MIN, SlotSeen};
use alloc::vec::Vec;

/// A request for rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RightsRequest {
    /// The bucket of the counter.
    pub bucket: Bucket,
    /// The key of the counter.
    pub key: Key,
    /// The holder that asks.
    pub asker: NodeId,
    /// The holder that is asked. Any other receiver passes the request on to it.
    pub donor: NodeId,
    /// The rights that the asker has.
    pub has: i128,
    /// The totals of its slots. They tell the donor which gifts are still under way.
    pub seen: Vec<SlotSeen>,
    /// The need of a client; `None` if the asker only runs low.
    pub need: Option<RightsNeed>,
}

/// The rights for which a client waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RightsNeed {
    /// The rights that its node must have.
    pub wanted: u64,
    /// The time at which the wait began. The older of two needs is met first.
    pub since: ClusterTime,
}

impl Encode for RightsRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_bytes(out, self.bucket.as_str().as_bytes());
        codec::put_bytes(out, self.key.as_bytes());
        out.extend([self.asker, self.donor].iter().flat_map(|node| node.0.to_be_bytes()));
        codec::put_signed(out, self.has);
        codec::put_list(out, &self.seen);
        codec::put_option(out, self.need, |out, need| {
            codec::put_varint(out, need.wanted);
            codec::put_varint(out, need.since.0);
        });
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(RightsRequest {
            bucket: Bucket::stored(input.text()?).or(Err(DecodeError::Invalid("bucket")))?,
            key: Key::new(input.bytes()?).or(Err(DecodeError::Invalid("key")))?,
            asker: NodeId(u128::from_be_bytes(input.array()?)),
            donor: NodeId(u128::from_be_bytes(input.array()?)),
            has: cell::total(input)?,
            seen: input.list(SLOT_SEEN_BYTES_MIN)?,
            need: input.option(|input| {
                Ok(RightsNeed { wanted: input.varint()?, since: ClusterTime(input.varint()?) })
            })?,
        })
    }
}
