//! The options of a wipe: how it ends slots, and which elements it leaves.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::Generation;
use crate::base::path::{Field, Path, PathKind};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The way in which a deletion ends the slots of counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotEnd {
    /// Concurrent increments survive.
    Reset,
    /// The rows go, and concurrent increments with them.
    Drop,
}

impl SlotEnd {
    /// Encodes the way together with the first generation that stays.
    pub(crate) fn encode_with(self, below: Generation, out: &mut Vec<u8>) {
        out.push((self == SlotEnd::Drop).into());
        codec::put_varint(out, below.0);
    }

    /// Decodes what [`SlotEnd::encode_with`] wrote.
    pub(crate) fn decode_with(input: &mut Reader<'_>) -> Result<(SlotEnd, Generation), DecodeError> {
        let end = if input.flag()? { SlotEnd::Drop } else { SlotEnd::Reset };
        let below = Generation(input.varint()?);
        (Generation::FIRST < below && below <= Generation::END)
            .then_some((end, below))
            .ok_or(DecodeError::Number)
    }
}

/// The part of a sorted set, list or stream that a large trim leaves. A stream keeps its consumer
/// groups too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spared {
    /// The collection.
    pub kind: PathKind,
    /// The names of all members of a sorted set, ascending. Otherwise the first and the last id.
    pub names: Arc<[Field]>,
}

impl Spared {
    /// True if a path is that of one of the elements.
    pub(crate) fn has(&self, path: &Path) -> bool {
        match path.fields() {
            _ if path.kind() != self.kind => (self.kind, path.kind()) == (PathKind::Stream, PathKind::Group),
            [name] if path.is_ranked() => self.names.binary_search(name).is_ok(),
            [id] => self.names[0] <= *id && *id <= self.names[1],
            _ => false,
        }
    }

    /// Returns the bytes of memory that it takes.
    pub(super) fn footprint(&self) -> usize {
        self.names.iter().map(|name| size_of::<Field>() + name.as_bytes().len()).sum()
    }
}

impl Encode for Spared {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.kind as u8);
        codec::put_varint(out, self.names.len() as u64);
        self.names.iter().for_each(|name| codec::put_bytes(out, name.as_bytes()));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        const INVALID: DecodeError = DecodeError::Invalid("wipe: spared elements");
        let kind = PathKind::numbered(input.u8()?).ok_or(INVALID)?;
        let mut names: Vec<Field> = Vec::new();
        for _ in 0..input.count(1)? {
            let name = Field::from_bytes(input.bytes()?).or(Err(INVALID))?;
            let follows = match kind {
                PathKind::Sorted => names.last() < Some(&name),
                // The state of a stream has the empty name, and is no element.
                PathKind::List | PathKind::Stream => {
                    names.len() < 2 && names.last() <= Some(&name) && !name.as_bytes().is_empty()
                }
                PathKind::Map | PathKind::Distinct | PathKind::Group | PathKind::Rights | PathKind::Json => {
                    false
                }
            };
            names.push(follows.then_some(name).ok_or(INVALID)?);
        }
        (kind == PathKind::Sorted || names.len() == 2)
            .then(|| Spared { kind, names: names.into() })
            .ok_or(INVALID)
    }
}
