//! Session tokens: everything that a client has seen, as the newest deltas of each shard.
//!
//! ```text
//! base64url( version(1) cluster(4) partial(1) shard* )
//! shard = gap, number of deltas, delta*       the gap to the shard before; the first one is a number
//! delta = origin, sequence                    origin: 0 and 8 bytes, or the index of an earlier one
//! ```
//!
//! - Numbers are varints: seven bits a byte, the lowest first; the top bit says that another byte
//!   follows. Indexes begin at 1, in the order in which the origins first occur.
//! - A token is not signed. It can only make nodes wait until they have the named deltas. So
//!   clients may merge the tokens of parallel calls, and need not ask a node for it.
//! - A token that would be longer than [`TOKEN_BYTES_MAX`] is *partial*: it leaves out the last
//!   shards. What the client has seen of them is unknown, so they must be read at the level `all`.
//!
//! The version is 1, and `cluster` is the beginning of the cluster's id. After shard 5, a gap of 0
//! means shard 6. Shards ascend, and so do the origins of a shard: any other encoding is invalid.
//! To merge two tokens, take the deltas of both for each shard, and of each origin only the last
//! one. If one token is partial, leave out the shards that it lacks.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use crdts::{CvRDT as _, Dot, VClock};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum length of a token, in characters. A longer one leaves out some shards.
pub const TOKEN_BYTES_MAX: usize = 6 << 10;
/// Maximum number of bytes that a token encodes.
const BYTES_MAX: usize = TOKEN_BYTES_MAX / 4 * 3;
/// Number of bytes that are enough for most sessions.
const BYTES_USUAL: usize = 64;
/// The first shard of all placements, and the number of shards in each.
const FIRST_PLACED: u16 = 32_769;
const PLACEMENT_SHARDS: u16 = 32;

const VERSION: u8 = 1;
/// Index of the byte that is 1 if shards are left out.
const PARTIAL: usize = 5;
/// Maximum number of bytes of a varint.
const VARINT_BYTES_MAX: usize = 10;

/// The name of one delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeltaName {
    /// The run of a node that made the delta.
    pub origin: u64,
    /// The number of the delta among those of this run in this shard, beginning at 1.
    pub seq: u64,
}

/// The newest deltas of a shard. There is usually one, which takes no allocation.
type DeltaNames = SmallVec<DeltaName, 1>;

/// Everything that a client has seen in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    cluster: [u8; 4],
    /// The newest seen deltas of each shard, ascending. Each is the last one of its origin.
    shards: BTreeMap<u16, DeltaNames>,
    /// True if the client may have seen deltas of shards that are not listed.
    is_partial: bool,
}

/// The text is not a session token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidSession;

impl Session {
    /// Creates the session of a client that has seen nothing yet.
    pub fn new(cluster: [u8; 4]) -> Session {
        Session { cluster, ..Session::default() }
    }

    /// Returns the first bytes of the cluster's id.
    pub fn cluster(&self) -> [u8; 4] {
        self.cluster
    }

    /// Returns the newest deltas that the client has seen of a shard. Returns `None` if they are
    /// unknown, because the token leaves this shard out.
    pub fn seen(&self, shard: u16) -> Option<&[DeltaName]> {
        match self.shards.get(&shard) {
            None if self.is_partial => None,
            seen => Some(seen.map_or(&[], |deltas| deltas)),
        }
    }

    /// Sets the newest deltas that the client has seen of a shard. They must include everything
    /// that it had seen of the shard before.
    pub fn set(&mut self, shard: u16, deltas: impl IntoIterator<Item = DeltaName>) {
        let mut deltas: DeltaNames = deltas.into_iter().collect();
        deltas.sort_unstable();
        if deltas.is_empty() {
            self.shards.remove(&shard);
        } else {
            self.shards.insert(shard, deltas);
        }
    }

    /// Returns the part of the session that a request for one key needs, which is much shorter.
    /// A client does not know the number of shards, so this has the key's shard for each number.
    pub fn for_key(&self, bucket: &str, key: &[u8]) -> Session {
        if self.is_partial {
            return self.clone();
        }
        let tag = key
            .splitn(2, |byte| *byte == b'{')
            .nth(1)
            .and_then(|rest| rest.split(|byte| *byte == b'}').next());
        // A cluster that is older than hash tags hashes whole keys.
        let hashes = tag.map(xxh3_64).into_iter().chain([xxh3_64(&[bucket.as_bytes(), &[0], key].concat())]);
        // A queue database lies in the shard of its name.
        let hashes = hashes.chain(bucket.starts_with("queue:").then(|| xxh3_64(bucket.as_bytes())));
        let first = first_shard(bucket);
        let last = self.shards.last_key_value().map_or(0, |(shard, _)| *shard);
        let shards = hashes.flat_map(|hash| {
            let hash = if first.is_some() { hash % u64::from(PLACEMENT_SHARDS) } else { hash };
            // The next shard has one more bit of the hash, and differs only if that is set.
            let counts = (0..u16::BITS).filter(move |bits| *bits == 0 || hash >> (bits - 1) & 1 == 1);
            counts
                .map(move |bits| first.unwrap_or(0) + (hash as u16 & ((1 << bits) - 1)))
                .take_while(move |shard| *shard <= last)
        });
        let mut part = Session::new(self.cluster);
        for (shard, deltas) in shards.filter_map(|shard| self.shards.get_key_value(&shard)) {
            part.shards.entry(*shard).or_insert_with(|| deltas.clone());
        }
        part
    }

    /// Takes over the token of an answer, whose request carried the session `sent`. What the answer
    /// says of a shard includes that, and replaces it unless another answer has come since. Merging
    /// all answers would list every run of a node that the client has ever heard of.
    pub fn update(&mut self, sent: &Session, answered: &Session) {
        if *self == Session::default() {
            self.cluster = answered.cluster;
        }
        if self.cluster != answered.cluster || answered.is_partial {
            return self.merge(answered);
        }
        let mut others = Session::new(self.cluster);
        for (shard, deltas) in &answered.shards {
            if sent.seen(*shard) == Some(deltas) {
                // The answer repeats it.
            } else if self.seen(*shard) == sent.seen(*shard) {
                self.shards.insert(*shard, deltas.clone());
            } else {
                others.shards.insert(*shard, deltas.clone());
            }
        }
        self.merge(&others);
    }

    /// Adds everything that another session has seen. If that belongs to another cluster, it
    /// replaces this one.
    pub fn merge(&mut self, other: &Session) {
        if self.cluster != other.cluster {
            *self = other.clone();
            return;
        }
        if other.is_partial {
            self.shards.retain(|shard, _| other.shards.contains_key(shard));
        }
        for (shard, deltas) in &other.shards {
            let Some(seen) = self.seen(*shard) else { continue };
            let mut last = clock(seen);
            last.merge(clock(deltas));
            self.set(*shard, last.into_iter().map(|dot| DeltaName { origin: dot.actor, seq: dot.counter }));
        }
        self.is_partial |= other.is_partial;
    }
}

/// Returns the first shard of a bucket's placement, if it names one.
fn first_shard(bucket: &str) -> Option<u16> {
    let [.., b'@', first @ b'a'..=b'z', second] = *bucket.as_bytes() else { return None };
    Some(
        FIRST_PLACED
            + PLACEMENT_SHARDS * (u16::from(first - b'a') * 36 + char::from(second).to_digit(36)? as u16),
    )
}

fn clock(deltas: &[DeltaName]) -> VClock<u64> {
    deltas.iter().map(|delta| Dot::new(delta.origin, delta.seq)).collect()
}

// -- encoding -------------------------------------------------------------------------------------

impl Session {
    /// Encodes the session in at most `bytes_max` bytes. Leaves out the last shards if necessary.
    pub fn to_bytes(&self, bytes_max: usize) -> Vec<u8> {
        let [a, b, c, d] = self.cluster;
        let mut bytes = Vec::with_capacity(BYTES_USUAL);
        bytes.extend([VERSION, a, b, c, d, u8::from(self.is_partial)]);
        let mut origins = Vec::new();
        let mut next = 0;
        for (shard, deltas) in &self.shards {
            let before = bytes.len();
            put_varint(&mut bytes, u64::from(*shard - next));
            put_varint(&mut bytes, deltas.len() as u64);
            for delta in deltas {
                put_origin(&mut bytes, &mut origins, delta.origin);
                put_varint(&mut bytes, delta.seq);
            }
            if bytes.len() > bytes_max {
                bytes.truncate(before);
                bytes[PARTIAL] = 1;
                break;
            }
            next = shard.wrapping_add(1);
        }
        bytes
    }

    /// Decodes a session. Returns `None` if these bytes are not the only encoding of one.
    pub fn from_bytes(bytes: &[u8]) -> Option<Session> {
        let [VERSION, a, b, c, d, partial @ (0 | 1), rest @ ..] = bytes else { return None };
        let mut session = Session { is_partial: *partial == 1, ..Session::new([*a, *b, *c, *d]) };
        let mut rest = rest;
        let mut origins = Vec::new();
        let mut next = 0u64;
        while !rest.is_empty() {
            let shard = next.checked_add(varint(&mut rest)?)?;
            let deltas = decode_deltas(&mut rest, &mut origins)?;
            session.shards.insert(u16::try_from(shard).ok()?, deltas);
            next = shard + 1;
        }
        Some(session)
    }
}

impl fmt::Display for Session {
    /// Writes the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_URL_SAFE_NO_PAD.encode(self.to_bytes(BYTES_MAX)))
    }
}

impl FromStr for Session {
    type Err = InvalidSession;

    /// Reads a token. Each session has only one valid token.
    fn from_str(token: &str) -> Result<Session, InvalidSession> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(InvalidSession);
        }
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(token).map_err(|_| InvalidSession)?;
        Session::from_bytes(&bytes).ok_or(InvalidSession)
    }
}

fn decode_deltas(input: &mut &[u8], origins: &mut Vec<u64>) -> Option<DeltaNames> {
    let count = varint(input)?;
    let mut deltas = DeltaNames::new();
    for _ in 0..count {
        let delta = DeltaName { origin: decode_origin(input, origins)?, seq: varint(input)? };
        let is_next = deltas.last().is_none_or(|last| last.origin < delta.origin);
        if !is_next || delta.seq == 0 {
            return None;
        }
        deltas.push(delta);
    }
    (count > 0).then_some(deltas)
}

fn put_origin(out: &mut Vec<u8>, origins: &mut Vec<u64>, origin: u64) {
    match origins.iter().position(|known| *known == origin) {
        Some(index) => put_varint(out, index as u64 + 1),
        None => {
            origins.push(origin);
            out.push(0);
            out.extend(origin.to_be_bytes());
        }
    }
}

fn decode_origin(input: &mut &[u8], origins: &mut Vec<u64>) -> Option<u64> {
    match usize::try_from(varint(input)?).ok()?.checked_sub(1) {
        Some(index) => origins.get(index).copied(),
        None => {
            let (bytes, rest) = input.split_first_chunk()?;
            *input = rest;
            let origin = u64::from_be_bytes(*bytes);
            let is_new = !origins.contains(&origin);
            origins.push(origin);
            is_new.then_some(origin)
        }
    }
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Reads a varint. Refuses one that is longer than necessary.
fn varint(input: &mut &[u8]) -> Option<u64> {
    let last = input.iter().take(VARINT_BYTES_MAX).position(|byte| *byte < 0x80)?;
    let (bytes, rest) = input.split_at(last + 1);
    *input = rest;
    if last > 0 && bytes[last] == 0 || last + 1 == VARINT_BYTES_MAX && bytes[last] > 1 {
        return None;
    }
    Some(bytes.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

impl fmt::Display for InvalidSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("invalid session token: begin a new session without one")
    }
}

impl std::error::Error for InvalidSession {}

#[cfg(test)]
mod tests {
    use super::*;

    fn delta(origin: u64, seq: u64) -> DeltaName {
        DeltaName { origin, seq }
    }

    fn session(shards: &[(u16, &[DeltaName])]) -> Session {
        let mut session = Session::new([1, 2, 3, 4]);
        shards.iter().for_each(|(shard, deltas)| session.set(*shard, deltas.iter().copied()));
        session
    }

    #[test]
    fn an_answer_replaces_what_its_request_had_seen() {
        let sent = session(&[(1, &[delta(7, 3)]), (2, &[delta(7, 9)])]);
        let answered = session(&[(1, &[delta(8, 1)]), (2, &[delta(7, 9)])]);
        let mut seen = sent.clone();
        seen.update(&sent, &answered);
        assert_eq!(seen, answered);
        // Another answer has come since the request was sent.
        let mut seen = session(&[(1, &[delta(7, 4)])]);
        seen.update(&sent, &answered);
        assert_eq!(seen, session(&[(1, &[delta(7, 4), delta(8, 1)])]), "shard 2 is not news");
    }

    #[test]
    fn a_token_is_read_as_it_was_written() {
        let one = session(&[(200, &[delta(7, 300)])]);
        assert_eq!(one.to_string(), "AQECAwQAyAEBAAAAAAAAAAAHrAI", "the format is public");
        let several = session(&[(0, &[delta(7, 1), delta(u64::MAX, u64::MAX)]), (65_535, &[delta(7, 128)])]);
        for session in [Session::default(), one, several] {
            assert_eq!(session.to_string().parse(), Ok(session));
        }
    }

    #[test]
    fn merged_sessions_have_seen_what_each_had() {
        let mut first = session(&[(1, &[delta(7, 5), delta(8, 1)]), (2, &[delta(7, 1)])]);
        first.merge(&session(&[(1, &[delta(7, 3), delta(9, 2)]), (3, &[delta(9, 1)])]));
        let all = session(&[
            (1, &[delta(7, 5), delta(8, 1), delta(9, 2)]),
            (2, &[delta(7, 1)]),
            (3, &[delta(9, 1)]),
        ]);
        assert_eq!(first, all);
        let elsewhere = Session::new([9; 4]);
        first.merge(&elsewhere);
        assert_eq!(first, elsewhere, "another cluster knows none of the deltas");
    }

    #[test]
    fn a_long_token_leaves_out_shards_that_stay_unknown() {
        let mut all = Session::default();
        (0..1_000).for_each(|shard| all.set(shard, [delta(u64::from(shard), 9)]));
        let token = all.to_string();
        assert!(token.len() <= TOKEN_BYTES_MAX && token.len() > TOKEN_BYTES_MAX - 20, "{}", token.len());
        let partial: Session = token.parse().expect("the token is valid");
        assert_eq!((partial.seen(0), partial.seen(999)), (Some(&[delta(0, 9)][..]), None));
        assert_eq!(all.seen(1_000), Some(&[][..]), "nothing was seen");
        all.merge(&partial);
        assert_eq!(all, partial, "what is left out once is unknown");
        let mut late = Session::default();
        late.set(999, [delta(1, 1)]);
        all.merge(&late);
        assert_eq!(all.seen(999), None);
        all.set(999, [delta(1, 1)]);
        assert_eq!(all.seen(999), Some(&[delta(1, 1)][..]), "a read at the level `all` has shown it");
    }
}
