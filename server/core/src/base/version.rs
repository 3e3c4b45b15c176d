//! The version of a node, as it stores it and tells it to its peers.
//!
//! Until the *switch*, a node writes and sends only what the previous release reads. The module
//! `node::cluster::version` decides when a cluster switches.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::OriginId;
use alloc::vec::Vec;

/// The newest data format. A node writes it after the switch.
pub const FORMAT: u64 = 11;
/// The data format of the previous release. A node writes it until the switch.
pub const FORMAT_PREVIOUS: u64 = 10;
/// The oldest data format that opens without a migration. Its rows, and those of format 9, are
/// valid in [`FORMAT_PREVIOUS`], which a node has from then on.
pub const FORMAT_OLDEST: u64 = 8;

/// The decision which idempotency keys have hashed names. Of two rules, every node keeps the
/// smaller one: that of the older cluster, and then the earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRule {
    /// The time at which the deciding cluster was founded, in milliseconds since 1970.
    pub founded_ms: u64,
    /// Idempotency keys of this time and later have hashed names, in milliseconds since 1970.
    /// Earlier ones have the names of format 8.
    pub hashed_from_ms: u64,
}

impl KeyRule {
    /// The rule for data that never had format 8.
    pub const FROM_START: KeyRule = KeyRule { founded_ms: 0, hashed_from_ms: 0 };
    /// The placeholder on a node that has heard no rule.
    pub const UNHEARD: KeyRule = KeyRule::undecided(u64::MAX);

    /// Returns the rule of a cluster that has yet to decide: no key has a hashed name.
    pub(crate) const fn undecided(founded_ms: u64) -> KeyRule {
        KeyRule { founded_ms, hashed_from_ms: u64::MAX }
    }

    /// True if a cluster has chosen the time.
    pub(crate) fn is_decided(self) -> bool {
        self.hashed_from_ms != u64::MAX
    }

    /// True if an idempotency key of this time has a hashed name.
    pub fn hashes(self, time_ms: u64) -> bool {
        time_ms >= self.hashed_from_ms
    }
}

/// The version of a node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The data format; 0 in [`Version::OPEN`].
    pub format: u64,
    /// The rule for the names of idempotency keys.
    pub keys: KeyRule,
}

impl Version {
    /// The version of a node that has no data, and has met no node with a version. It takes its
    /// cluster's.
    pub const OPEN: Version = Version::of(0);

    /// Returns the version of a node that has heard no rule for keys.
    pub const fn of(format: u64) -> Version {
        Version { format, keys: KeyRule::UNHEARD }
    }

    /// Returns the format that the node writes.
    pub fn format_written(self) -> u64 {
        self.format.max(FORMAT_PREVIOUS)
    }

    /// True if the node may write and send the bytes that came with a format. A feature names the
    /// number of its format, so that it stays on when [`FORMAT`] rises.
    pub fn has_format(self, format: u64) -> bool {
        self.format_written() >= format
    }

    /// True for a format that this build raises when it opens. A peer that has it is refused.
    pub fn is_too_old(self) -> bool {
        (FORMAT_OLDEST..FORMAT_PREVIOUS).contains(&self.format)
    }
}

/// The message in which a node tells its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionNotice {
    /// The version of the sender's data.
    pub version: Version,
    /// The newest format to which the sender agrees.
    pub format_max: u64,
    /// The run that founded the sender's cluster.
    pub founder: OriginId,
}

impl VersionNotice {
    /// Returns the notice for a node of the previous release; `None` after the switch.
    ///
    /// It agrees only to the format that such a node can decode, and names no founder. So the node
    /// refuses the sender while it still has format 9, instead of following it to format 10. After
    /// its own switch it ignores the founder.
    pub fn for_previous_release(self) -> Option<VersionNotice> {
        if self.version.format > FORMAT_PREVIOUS {
            return None;
        }
        Some(VersionNotice { format_max: FORMAT_PREVIOUS, founder: OriginId(0), ..self })
    }

    /// True if the sender must take no data from a peer, because the peer has switched with another
    /// cluster. Members of the sender's cluster may be unable to read that data.
    pub fn refuses(self, peer: VersionNotice) -> bool {
        self.version.format == FORMAT_PREVIOUS
            && peer.version.format > FORMAT_PREVIOUS
            && peer.founder != self.founder
    }
}

/// The byte for each format of a version. From format 10 on it is the number itself.
const FORMATS: [(u64, u8); 5] = [(0, 1), (8, 2), (9, 3), (10, 10), (11, 11)];
/// The byte for each format to which a node may agree.
const FORMATS_MAX: [(u64, u8); 4] = [(8, 1), (9, 0), (10, 10), (11, 11)];

impl Encode for Version {
    fn encode(&self, out: &mut Vec<u8>) {
        put_format(out, &FORMATS, self.format);
        if self.format > FORMAT_OLDEST {
            codec::put_varint(out, self.keys.founded_ms);
            codec::put_varint(out, self.keys.hashed_from_ms);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut version = Version::of(take_format(input, &FORMATS)?);
        if version.format > FORMAT_OLDEST {
            version.keys = KeyRule { founded_ms: input.varint()?, hashed_from_ms: input.varint()? };
        }
        Ok(version)
    }
}

impl Encode for VersionNotice {
    fn encode(&self, out: &mut Vec<u8>) {
        self.version.encode(out);
        put_format(out, &FORMATS_MAX, self.format_max);
        out.extend_from_slice(&self.founder.0.to_be_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = Version::decode(input)?;
        let format_max = take_format(input, &FORMATS_MAX)?;
        Ok(VersionNotice { version, format_max, founder: OriginId(input.u64()?) })
    }
}

fn put_format(out: &mut Vec<u8>, table: &[(u64, u8)], format: u64) {
    let (_, tag) = table.iter().find(|(known, _)| *known == format).expect("each format has a byte");
    out.push(*tag);
}

fn take_format(input: &mut Reader<'_>, table: &[(u64, u8)]) -> Result<u64, DecodeError> {
    let tag = input.u8()?;
    let found = table.iter().find(|(_, known)| *known == tag);
    found.map(|(format, _)| *format).ok_or(DecodeError::Tag { what: "format", tag })
}
