//! One stripe of the [cache of rows](super::row_cache): rows in a ring of segments, and an index of
//! their positions. A row takes no allocation of its own, and about 35 bytes beside its key and
//! value.
//!
//! New rows go into the last segment. When the ring is full, its first segment becomes the last
//! one, and keeps only the rows that were read since its last turn (CLOCK, after Corbató, *A Paging
//! Experiment with the Multics System*, 1968).

use hashbrown::HashTable;
use std::collections::VecDeque;

/// Number of bits of a position that are the offset in a segment.
const OFFSET_BITS: u32 = 13;
/// Maximum bytes of a segment. A row may fill half of one.
pub(super) const SEGMENT_BYTES_MAX: usize = 1 << OFFSET_BITS;
/// Minimum number of segments that fit into a ring.
const SEGMENTS_MIN: usize = 4;

// A row begins with a header: its version (8 bytes), hash (4), the lengths of its key and its value
// (2 each), its space, and its flags. The key and the value follow.
const HASH_AT: usize = 8;
const LENGTHS_AT: usize = 12;
const SPACE_AT: usize = 16;
const FLAGS_AT: usize = 17;
const HEADER_BYTES: usize = 18;

/// The database has the row.
const EXISTS: u8 = 1;
/// The row was read since the last turn of its segment.
const USED: u8 = 2;
/// The index no longer has the row.
const REMOVED: u8 = 4;

/// The name of a row in a ring.
#[derive(Clone, Copy)]
pub(super) struct RingName<'a> {
    pub(super) space: u8,
    pub(super) key: &'a [u8],
    pub(super) hash: u32,
}

/// The rows of a stripe.
pub(super) struct RowRing {
    /// The position of each row: the number of its segment, which wraps around, and its offset.
    index: HashTable<u32>,
    segments: Segments,
    /// Bytes of the rows that the index has.
    row_bytes: usize,
    segment_bytes: usize,
    /// Maximum bytes of the segments and the index. At the limit rows are evicted.
    bytes_max: usize,
}

#[derive(Default)]
struct Segments {
    all: VecDeque<Vec<u8>>,
    /// The position of the first byte of the first one.
    start: u32,
}

/// A row in a segment, and the bytes behind it.
pub(super) struct RingRow<B>(B);

impl RowRing {
    /// Creates an empty ring that takes at most about `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> RowRing {
        // Positions have 32 bits.
        let bytes_max = bytes_max.min(i32::MAX as usize);
        let segment_bytes = SEGMENT_BYTES_MAX.min(bytes_max / SEGMENTS_MIN);
        RowRing {
            index: HashTable::new(),
            segments: Segments::default(),
            row_bytes: 0,
            segment_bytes,
            bytes_max,
        }
    }

    /// Returns the bytes of memory that the ring takes.
    pub(super) fn bytes(&self) -> usize {
        self.segments.all.len() * self.segment_bytes + self.index.allocation_size()
    }

    /// Returns a row, if the ring has it.
    pub(super) fn row(&mut self, name: RingName<'_>) -> Option<RingRow<&mut [u8]>> {
        let position = *self.index.find(widened(name.hash), |at| self.segments.row(*at).is(name))?;
        Some(self.segments.row_mut(position))
    }

    /// Removes a row. Returns true if it was in use.
    pub(super) fn remove(&mut self, name: RingName<'_>) -> bool {
        let entry = self.index.find_entry(widened(name.hash), |at| self.segments.row(*at).is(name));
        let Ok((position, _)) = entry.map(|entry| entry.remove()) else { return false };
        let row = self.segments.row_mut(position);
        self.row_bytes -= row.len();
        row.0[FLAGS_AT] |= REMOVED;
        row.has(USED)
    }

    /// Adds or replaces a row, whose value is `None` if the database lacks it. A row that is too
    /// long is only removed.
    pub(super) fn insert(&mut self, name: RingName<'_>, value: Option<&[u8]>, since: u64) {
        // One read alone is no use, so a pass over many keys evicts mostly its own.
        let flags = if self.remove(name) { USED } else { 0 } | if value.is_some() { EXISTS } else { 0 };
        let value = value.unwrap_or_default();
        let bytes = HEADER_BYTES + name.key.len() + value.len();
        if bytes > self.segment_bytes / 2 {
            return;
        }
        while self.segments.all.back().is_none_or(|last| last.len() + bytes > self.segment_bytes) {
            self.advance();
        }
        let start = self.segments.start_of(self.segments.all.len() - 1);
        let last = self.segments.all.back_mut().expect("there is a segment with room");
        let position = start + last.len() as u32;
        last.extend_from_slice(&since.to_ne_bytes());
        last.extend_from_slice(&name.hash.to_ne_bytes());
        last.extend_from_slice(&(name.key.len() as u16).to_ne_bytes());
        last.extend_from_slice(&(value.len() as u16).to_ne_bytes());
        last.extend_from_slice(&[name.space, flags]);
        last.extend_from_slice(name.key);
        last.extend_from_slice(value);
        self.row_bytes += bytes;
        self.index.insert_unique(widened(name.hash), position, |at| widened(self.segments.row(*at).hash()));
    }

    /// Adds a segment, or makes the first one the last.
    fn advance(&mut self) {
        let count = self.segments.all.len();
        // A few rows that often change their lengths must not make the ring grow to its limit.
        let is_sparse = 2 * self.row_bytes < count.saturating_sub(1) * self.segment_bytes;
        let is_full = self.bytes() + self.segment_bytes > self.bytes_max;
        if count == 0 || !is_sparse && !is_full {
            return self.segments.all.push_back(Vec::with_capacity(self.segment_bytes));
        }
        // The index has grown into the memory of a segment.
        let must_shrink = self.bytes() > self.bytes_max && count > 1;
        let (from, to) = (self.segments.start, self.segments.start_of(count));
        self.segments.start = self.segments.start_of(1);
        let mut segment = self.segments.all.pop_front().expect("there is a segment");
        let (mut at, mut kept) = (0, 0);
        while at < segment.len() {
            let row = RingRow(&mut segment[at..]);
            let bytes = row.len();
            if !row.has(REMOVED) {
                let entry = self.index.find_entry(widened(row.hash()), |found| *found == from + at as u32);
                let mut entry = entry.expect("the index has each row that is not removed");
                if must_shrink || !is_sparse && !row.has(USED) {
                    entry.remove();
                    self.row_bytes -= bytes;
                } else {
                    row.0[FLAGS_AT] &= if is_sparse { !0 } else { !USED };
                    *entry.get_mut() = to + kept as u32;
                    segment.copy_within(at..at + bytes, kept);
                    kept += bytes;
                }
            }
            at += bytes;
        }
        if !must_shrink {
            segment.truncate(kept);
            self.segments.all.push_back(segment);
        }
    }
}

impl Segments {
    fn start_of(&self, segment: usize) -> u32 {
        self.start.wrapping_add((segment as u32) << OFFSET_BITS)
    }

    fn row(&self, position: u32) -> RingRow<&[u8]> {
        let at = position.wrapping_sub(self.start) as usize;
        RingRow(&self.all[at >> OFFSET_BITS][at % SEGMENT_BYTES_MAX..])
    }

    fn row_mut(&mut self, position: u32) -> RingRow<&mut [u8]> {
        let at = position.wrapping_sub(self.start) as usize;
        RingRow(&mut self.all[at >> OFFSET_BITS][at % SEGMENT_BYTES_MAX..])
    }
}

impl<B: AsRef<[u8]>> RingRow<B> {
    /// Returns a version from which on the row has its value.
    pub(super) fn since(&self) -> u64 {
        u64::from_ne_bytes(self.field(0))
    }

    /// Returns the value; `None` if the database lacks the row.
    pub(super) fn value(&self) -> Option<&[u8]> {
        self.has(EXISTS).then(|| &self.0.as_ref()[self.value_at()..self.len()])
    }

    fn is(&self, name: RingName<'_>) -> bool {
        let bytes = self.0.as_ref();
        bytes[SPACE_AT] == name.space && bytes[HEADER_BYTES..self.value_at()] == *name.key
    }

    fn has(&self, flag: u8) -> bool {
        self.0.as_ref()[FLAGS_AT] & flag != 0
    }

    fn hash(&self) -> u32 {
        u32::from_ne_bytes(self.field(HASH_AT))
    }

    fn value_at(&self) -> usize {
        HEADER_BYTES + usize::from(u16::from_ne_bytes(self.field(LENGTHS_AT)))
    }

    fn len(&self) -> usize {
        self.value_at() + usize::from(u16::from_ne_bytes(self.field(LENGTHS_AT + 2)))
    }

    fn field<const BYTES: usize>(&self, at: usize) -> [u8; BYTES] {
        *self.0.as_ref()[at..].first_chunk().expect("a row has a header")
    }
}

impl RingRow<&mut [u8]> {
    /// Takes note that the row was read.
    pub(super) fn mark_used(&mut self) {
        self.0[FLAGS_AT] |= USED;
    }

    /// Replaces the value by one of the same length.
    pub(super) fn overwrite(&mut self, value: &[u8], since: u64) {
        let (start, end) = (self.value_at(), self.len());
        self.0[start..end].copy_from_slice(value);
        self.0[..HASH_AT].copy_from_slice(&since.to_ne_bytes());
    }
}

/// Returns a hash for the index, which uses its lowest and its highest bits.
fn widened(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    /// Many keys have the same hash.
    fn name(key: &[u8; 2]) -> RingName<'_> {
        RingName { space: 1, key, hash: u32::from(key[0]).wrapping_mul(0x9e37_79b9) }
    }

    #[test]
    fn a_ring_has_the_last_value_of_a_row_or_none_and_stays_within_its_limit() {
        let mut random = fastrand::Rng::with_seed(1);
        for (bytes_max, keys, value_bytes) in
            [(0, 9, 9), (900, 99, 99), (40_000, 3_000, 9), (40_000, 50, 5_000)]
        {
            let (mut ring, mut model, mut hits) = (RowRing::new(bytes_max), HashMap::new(), 0);
            // The positions wrap around during the test.
            ring.segments.start = 0_u32.wrapping_sub(9 << OFFSET_BITS);
            for since in 0..30_000 {
                let key = random.u16(..keys).to_le_bytes();
                if let Some(mut row) = ring.row(name(&key)) {
                    assert_eq!(Some(&(row.since(), row.value().map(<[u8]>::to_vec))), model.get(&key));
                    row.mark_used();
                    hits += 1;
                }
                let value = (random.u8(..9) > 0).then(|| vec![since as u8; random.usize(..value_bytes)]);
                if random.u8(..9) == 0 {
                    ring.remove(name(&key));
                    model.remove(&key);
                } else if random.bool() {
                    ring.insert(name(&key), value.as_deref(), since);
                    model.insert(key, (since, value));
                }
                assert!(ring.bytes() <= bytes_max + ring.index.allocation_size() / 2, "{}", ring.bytes());
            }
            assert_eq!(hits > 1_000, bytes_max > 0, "{hits} hits in {bytes_max} bytes");
        }
    }

    #[test]
    fn a_full_ring_takes_at_most_40_bytes_beside_a_row() {
        let mut ring = RowRing::new(1 << 20);
        for number in 0..100_000_u32 {
            let hash = xxhash_rust::xxh3::xxh3_64(&number.to_be_bytes()) as u32;
            ring.insert(RingName { space: 1, key: &number.to_be_bytes(), hash }, Some(&[0; 139]), 0);
        }
        assert!((1 << 20) / ring.index.len() <= 143 + 40, "{} rows", ring.index.len());
    }

    #[test]
    fn rows_that_change_their_lengths_stay_and_take_little_memory() {
        let mut ring = RowRing::new(1 << 20);
        ring.insert(name(b"z0"), Some(b"never read"), 0);
        for since in 0..20_000 {
            ring.insert(name(&[since as u8 % 100, 0]), Some(&[0; 200][..since % 199]), since as u64);
        }
        assert_eq!(ring.index.len(), 101);
        assert!(ring.bytes() <= 7 * SEGMENT_BYTES_MAX, "{}", ring.bytes());
    }
}
