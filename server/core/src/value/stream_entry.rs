//! The ids and the fields of a stream's entries, and the state of a stream.
//!
//! Fields and state are stored as text, so that an inspection shows them.

use crate::base::id::OriginId;
use alloc::format;
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::fmt;

/// The id of an entry. Its text is like `1798272829337-52`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    /// Milliseconds since 1970, unless a client has chosen the id.
    pub ms: u64,
    /// The number that tells the entries of a millisecond apart.
    pub seq: u64,
}

impl EntryId {
    /// The id before all entries.
    pub const ZERO: EntryId = EntryId { ms: 0, seq: 0 };
    /// The highest id.
    pub const MAX: EntryId = EntryId { ms: u64::MAX, seq: u64::MAX };

    /// Parses an id. Milliseconds alone get the sequence `seq`.
    pub fn parse(text: &str, seq: u64) -> Option<EntryId> {
        let (ms, given) = text.split_once('-').map_or((text, None), |(ms, seq)| (ms, Some(seq)));
        Some(EntryId { ms: ms.parse().ok()?, seq: given.map_or(Ok(seq), str::parse).ok()? })
    }

    /// Returns bytes that sort like the ids.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    /// Decodes what [`EntryId::to_bytes`] returns.
    pub fn from_bytes(bytes: &[u8]) -> Option<EntryId> {
        let number = u128::from_be_bytes(bytes.try_into().ok()?);
        Some(EntryId { ms: (number >> 64) as u64, seq: number as u64 })
    }

    /// Returns the id that is some places later or earlier; `None` beyond all ids.
    pub fn shifted(self, by: i8) -> Option<EntryId> {
        EntryId::from_bytes(
            &u128::from_be_bytes(self.to_bytes()).checked_add_signed(by.into())?.to_be_bytes(),
        )
    }

    /// Returns the first id of an origin that follows this one, and is not before a time. The low
    /// half of its sequence names the origin, so that two nodes choose different ids.
    pub(crate) fn next_of(self, origin: OriginId, now_ms: u64) -> Option<EntryId> {
        let own = (origin.0 ^ origin.0 >> 32) & u64::from(u32::MAX);
        let beside = self.seq >> 32 << 32 | own;
        match if beside > self.seq { Some(beside) } else { beside.checked_add(1 << 32) } {
            _ if now_ms > self.ms => Some(EntryId { ms: now_ms, seq: own }),
            Some(seq) => Some(EntryId { seq, ..self }),
            None => Some(EntryId { ms: self.ms.checked_add(1)?, seq: own }),
        }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// The names and values of an entry, at least one pair. Each is a netstring, like `5:level,`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryFields(Vec<u8>);

impl EntryFields {
    /// Joins names and values, which come in turn. Returns `None` unless they are pairs.
    pub fn new(words: &[impl AsRef<[u8]>]) -> Option<EntryFields> {
        let mut bytes = Vec::new();
        for word in words.iter().map(AsRef::as_ref) {
            bytes.extend_from_slice(word.len().to_string().as_bytes());
            bytes.push(b':');
            bytes.extend_from_slice(word);
            bytes.push(b',');
        }
        (!words.is_empty() && words.len().is_multiple_of(2)).then_some(EntryFields(bytes))
    }

    /// Validates what [`EntryFields::as_bytes`] returns.
    pub fn from_bytes(bytes: Vec<u8>) -> Option<EntryFields> {
        EntryFields::is_valid(&bytes).then_some(EntryFields(bytes))
    }

    /// True if these are the bytes of fields.
    pub(crate) fn is_valid(mut bytes: &[u8]) -> bool {
        while take_word(&mut bytes).and_then(|_| take_word(&mut bytes)).is_some() {
            if bytes.is_empty() {
                return true;
            }
        }
        false
    }

    /// Returns the stored form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Iterates over the names with their values.
    pub fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.0[..];
        core::iter::from_fn(move || Some((take_word(&mut rest)?, take_word(&mut rest)?)))
    }
}

fn take_word<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let length = str::from_utf8(&rest[..digits]).ok()?.parse().ok()?;
    let (word, behind) = rest[digits..].strip_prefix(b":")?.split_at_checked(length)?;
    *rest = behind.strip_prefix(b",")?;
    Some(word)
}

/// The facts about a stream that outlast its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamState {
    /// The highest id that was used.
    pub last: EntryId,
    /// The highest id that was removed by name.
    pub deleted: EntryId,
    /// Number of entries that were removed in any way.
    pub removed: u64,
}

impl StreamState {
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        format!("{} {} {}", self.last, self.deleted, self.removed).into_bytes()
    }

    pub(crate) fn parse(bytes: &[u8]) -> Option<StreamState> {
        let (last, rest) = str::from_utf8(bytes).ok()?.split_once(' ')?;
        let (deleted, removed) = rest.split_once(' ')?;
        let (last, deleted) = (EntryId::parse(last, 0)?, EntryId::parse(deleted, 0)?);
        Some(StreamState { last, deleted, removed: removed.parse().ok()? })
    }

    /// Merges the states that concurrent writes have left.
    pub(crate) fn join(self, other: StreamState) -> StreamState {
        let (last, deleted) = (self.last.max(other.last), self.deleted.max(other.deleted));
        StreamState { last, deleted, removed: self.removed.max(other.removed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ids_ascend_and_differ_between_origins(ms in 0..9u64, seq: u64, now_ms in 0..9u64, origin: u32) {
            for last in [EntryId { ms, seq }, EntryId { ms, seq: u64::MAX }] {
                let [one, other] = [origin, !origin].map(|it| last.next_of(OriginId(it.into()), now_ms).unwrap());
                prop_assert!(one > last && one.ms >= now_ms && one != other);
                prop_assert_eq!(EntryId::parse(&one.to_string(), 0), Some(one));
            }
            prop_assert_eq!(EntryId::MAX.next_of(OriginId(origin.into()), now_ms), None);
        }

        #[test]
        fn fields_keep_any_bytes(pairs in prop::collection::vec(any::<[Vec<u8>; 2]>(), 1..4)) {
            let fields = EntryFields::new(pairs.as_flattened()).unwrap();
            prop_assert!(fields.pairs().eq(pairs.iter().map(|[name, value]| (&name[..], &value[..]))));
            prop_assert!(EntryFields::is_valid(&fields.0) && !EntryFields::is_valid(&fields.0[..fields.0.len() - 1]));
        }
    }
}
