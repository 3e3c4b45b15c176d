//! The version of a node, as it stores it and tells it to its peers.
//!
//! Until the *switch*, a node writes and sends only what the previous release reads. The module
//! `node::version` decides when a cluster switches.

use crate::codec::{self, DecodeError, Encode, Reader};
use crate::id::OriginId;
use alloc::vec::Vec;

/// The decision that a cluster uses the new version. Of two decisions, every node keeps the
/// smaller one: that of the older cluster, and then the earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Switch {
    /// The time at which the deciding cluster was founded, in milliseconds since 1970.
    pub founded_ms: u64,
    /// Idempotency keys of this time and later have hashed names, in milliseconds since 1970.
    pub hashed_from_ms: u64,
}

impl Switch {
    /// The decision for data that never had the previous version.
    pub const FROM_START: Switch = Switch { founded_ms: 0, hashed_from_ms: 0 };
    /// The placeholder on a node that has got data of the new version before the decision.
    pub const UNHEARD: Switch = Switch { founded_ms: u64::MAX, hashed_from_ms: u64::MAX };
}

/// The version of a node's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// The node has no data, and has met no node with a version. It takes its cluster's.
    Open,
    /// The version of the previous release.
    #[default]
    Previous,
    /// The new version, for good.
    Switched(Switch),
}

impl Version {
    /// True for the new version.
    pub fn is_switched(self) -> bool {
        matches!(self, Version::Switched(_))
    }

    /// True if an idempotency key of this time has a hashed name.
    pub fn hashes_key(self, time_ms: u64) -> bool {
        matches!(self, Version::Switched(switch) if time_ms >= switch.hashed_from_ms)
    }
}

/// The message in which a node tells its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionNotice {
    /// The version of the sender's data.
    pub version: Version,
    /// True if the sender does not agree to a switch.
    pub holds: bool,
    /// The run that founded the sender's cluster.
    pub founder: OriginId,
}

impl VersionNotice {
    /// The notice that stands for a node of the previous release, which sends none.
    pub const PREVIOUS_RELEASE: VersionNotice =
        VersionNotice { version: Version::Previous, holds: true, founder: OriginId(0) };

    /// True if the sender must take no data from a peer, because the peer has switched with another
    /// cluster. Members of the sender's cluster may be unable to read that data.
    pub fn refuses(self, peer: VersionNotice) -> bool {
        self.version == Version::Previous && peer.version.is_switched() && peer.founder != self.founder
    }
}

const OPEN: u8 = 1;
const PREVIOUS: u8 = 2;
const SWITCHED: u8 = 3;

impl Encode for Version {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Version::Open => out.push(OPEN),
            Version::Previous => out.push(PREVIOUS),
            Version::Switched(switch) => {
                out.push(SWITCHED);
                codec::put_varint(out, switch.founded_ms);
                codec::put_varint(out, switch.hashed_from_ms);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            OPEN => Ok(Version::Open),
            PREVIOUS => Ok(Version::Previous),
            SWITCHED => {
                Ok(Version::Switched(Switch { founded_ms: input.varint()?, hashed_from_ms: input.varint()? }))
            }
            tag => Err(DecodeError::Tag { what: "version", tag }),
        }
    }
}

impl Encode for VersionNotice {
    fn encode(&self, out: &mut Vec<u8>) {
        self.version.encode(out);
        out.push(u8::from(self.holds));
        out.extend_from_slice(&self.founder.0.to_be_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = Version::decode(input)?;
        let holds = match input.u8()? {
            0 => false,
            1 => true,
            tag => return Err(DecodeError::Tag { what: "hold", tag }),
        };
        Ok(VersionNotice { version, holds, founder: OriginId(input.u64()?) })
    }
}
