//! A HyperLogLog sketch: 16,384 registers from which the number of distinct members is estimated.
//!
//! Hash, registers and string form are those of Redis, so both give the same numbers. The estimate
//! is that of Ertl, *New cardinality estimation algorithms for HyperLogLog sketches*, 2017.

use alloc::vec::Vec;

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The highest value that a hash gives to a register.
const RANK_MAX: usize = 64 - INDEX_BITS as usize + 1;
const VALUE_BITS: usize = 6;
const VALUE_MAX: u8 = (1 << VALUE_BITS) - 1;
/// Number of registers that are stored together.
const PART_REGISTERS: u16 = 128;
/// Number of such parts.
pub(crate) const PARTS: u8 = (REGISTERS / PART_REGISTERS as usize) as u8;

/// The head of the string form. Its fifth byte is the encoding, and its last one says that it has
/// no cached estimate.
const HEAD: [u8; 16] = *b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80";
const DENSE_BYTES: usize = REGISTERS * VALUE_BITS / 8;
/// Maximum number of registers, and their highest value, in the sparse encoding.
const SPARSE_MAX: (usize, u8) = (1_000, 32);

/// The registers that are not zero, each with its index. They ascend by index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sketch(Vec<(u16, u8)>);

impl Sketch {
    /// Creates the sketch of some members.
    pub fn of<'a>(members: impl IntoIterator<Item = &'a [u8]>) -> Sketch {
        let register = |member| {
            let hash = murmur64a(member);
            let zeros = (hash >> INDEX_BITS).trailing_zeros() as usize;
            ((hash % REGISTERS as u64) as u16, (zeros + 1).min(RANK_MAX) as u8)
        };
        Sketch::of_registers(members.into_iter().map(register).collect())
    }

    fn of_registers(mut registers: Vec<(u16, u8)>) -> Sketch {
        registers.sort_by_key(|(index, value)| (*index, !value));
        registers.dedup_by_key(|(index, _)| *index);
        Sketch(registers)
    }

    /// Returns the sketch of the members of all these.
    pub fn union(sketches: impl IntoIterator<Item = Sketch>) -> Sketch {
        Sketch::of_registers(sketches.into_iter().flat_map(|sketch| sketch.0).collect())
    }

    /// Returns the bytes of memory that the registers take.
    pub fn footprint(&self) -> usize {
        size_of_val(&self.0[..])
    }

    /// Estimates the number of distinct members. The standard error is 0.81 %.
    pub fn estimate(&self) -> u64 {
        let all = REGISTERS as f64;
        let mut counts = [0.0; VALUE_MAX as usize + 1];
        self.0.iter().for_each(|(_, value)| counts[usize::from(*value)] += 1.0);
        let highest = all * tau(1.0 - counts[RANK_MAX] / all);
        let sum = counts[1..RANK_MAX].iter().rfold(highest, |sum, count| (sum + count) / 2.0);
        let zeros = all * sigma(1.0 - self.0.len() as f64 / all);
        (all * all / (2.0 * core::f64::consts::LN_2) / (sum + zeros) + 0.5) as u64
    }

    /// Divides the sketch into its parts, each with its number. Empty ones are left out.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (u8, Sketch)> {
        let number = |register: &(u16, u8)| (register.0 / PART_REGISTERS) as u8;
        let parts = self.0.chunk_by(move |one, other| number(one) == number(other));
        parts.map(move |part| (number(&part[0]), Sketch(part.to_vec())))
    }

    /// Returns the stored form of a part: the place and the value of each register.
    pub(crate) fn part_bytes(&self) -> Vec<u8> {
        self.0.iter().flat_map(|(index, value)| [(index % PART_REGISTERS) as u8, *value]).collect()
    }

    /// Decodes what [`Sketch::part_bytes`] returns.
    pub(crate) fn from_part(number: u8, bytes: &[u8]) -> Option<Sketch> {
        let (pairs, []) = bytes.as_chunks() else { return None };
        let fits = |[at, value]: &[u8; 2]| u16::from(*at) < PART_REGISTERS && (1..=VALUE_MAX).contains(value);
        let is_valid =
            number < PARTS && pairs.iter().all(fits) && pairs.is_sorted_by(|one, next| one[0] < next[0]);
        let register = |[at, value]: &[u8; 2]| (u16::from(number) * PART_REGISTERS + u16::from(*at), *value);
        is_valid.then(|| Sketch(pairs.iter().map(register).collect()))
    }

    /// Returns the string in which Redis keeps a sketch.
    pub fn to_string_form(&self) -> Vec<u8> {
        let mut out = HEAD.to_vec();
        if self.0.len() <= SPARSE_MAX.0 && self.0.iter().all(|(_, value)| *value <= SPARSE_MAX.1) {
            out[4] = 1;
            let mut next = 0;
            for (index, value) in &self.0 {
                put_zeros(&mut out, index - next);
                out.push(0x80 | (value - 1) << 2);
                next = index + 1;
            }
            put_zeros(&mut out, REGISTERS as u16 - next);
            return out;
        }
        out.resize(HEAD.len() + DENSE_BYTES + 1, 0);
        for (index, value) in &self.0 {
            let bit = usize::from(*index) * VALUE_BITS;
            let [low, high] = (u16::from(*value) << (bit % 8)).to_le_bytes();
            out[HEAD.len() + bit / 8] |= low;
            out[HEAD.len() + bit / 8 + 1] |= high;
        }
        out.pop();
        out
    }

    /// Parses either encoding of the string form.
    pub fn from_string_form(string: &[u8]) -> Option<Sketch> {
        let (head, body) = string.split_first_chunk::<16>().filter(|(head, _)| head[..4] == HEAD[..4])?;
        let dense = |index: usize| {
            let bit = index * VALUE_BITS;
            let pair = u16::from_le_bytes([body[bit / 8], *body.get(bit / 8 + 1).unwrap_or(&0)]);
            Some((index as u16, (pair >> (bit % 8)) as u8 & VALUE_MAX)).filter(|(_, value)| *value > 0)
        };
        match head[4] {
            0 if body.len() == DENSE_BYTES => Some(Sketch((0..REGISTERS).filter_map(dense).collect())),
            1 => from_sparse(body),
            _ => None,
        }
    }
}

/// Appends a run of empty registers in the sparse encoding.
fn put_zeros(out: &mut Vec<u8>, count: u16) {
    match count {
        0 => {}
        1..=64 => out.push(count as u8 - 1),
        _ => out.extend((0x4000 | (count - 1)).to_be_bytes()),
    }
}

fn from_sparse(mut runs: &[u8]) -> Option<Sketch> {
    let (mut registers, mut next) = (Vec::new(), 0);
    while let Some(first) = runs.split_off_first().filter(|_| usize::from(next) <= REGISTERS) {
        next += 1 + match first {
            0x00..0x40 => u16::from(*first),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, *runs.split_off_first()?]),
            _ => {
                let more = u16::from(first & 3);
                registers.extend((next..=next + more).map(|index| (index, (first >> 2 & 0x1f) + 1)));
                more
            }
        };
    }
    (usize::from(next) == REGISTERS).then_some(Sketch(registers))
}

/// Computes the correction for a share of empty registers.
fn sigma(mut share: f64) -> f64 {
    if share >= 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut weight) = (share, 1.0);
    for _ in 0..64 {
        share *= share;
        sum += share * weight;
        weight *= 2.0;
    }
    sum
}

/// Computes the correction for full registers, given the share of the others.
fn tau(mut share: f64) -> f64 {
    if share <= 0.0 || share >= 1.0 {
        return 0.0;
    }
    let (mut sum, mut weight) = (1.0 - share, 1.0);
    for _ in 0..64 {
        // This is the square root, which only `std` has.
        share = (0..32).fold(1.0, |root: f64, _| root.midpoint(share / root));
        weight /= 2.0;
        sum -= (1.0 - share) * (1.0 - share) * weight;
    }
    sum / 3.0
}

/// Computes MurmurHash64A with the seed of Redis.
fn murmur64a(bytes: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = 0xadc8_3b19 ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        hash = (hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte))).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_estimate_is_close_and_both_forms_keep_the_registers() {
        for count in [0_u64, 1, 100, 3_000, 200_000] {
            let members: Vec<_> = (0..count).map(u64::to_le_bytes).collect();
            let sketch = Sketch::of(members.iter().chain(&members).map(|it| &it[..]));
            assert!(sketch.estimate().abs_diff(count) <= count / 40, "{count}: {}", sketch.estimate());
            assert_eq!(Sketch::from_string_form(&sketch.to_string_form()).as_ref(), Some(&sketch));
            let parts =
                sketch.parts().map(|(number, part)| Sketch::from_part(number, &part.part_bytes()).unwrap());
            assert_eq!(Sketch::union(parts), sketch);
        }
    }

    proptest! {
        #[test]
        fn any_runs_give_a_valid_sketch_or_none(runs: Vec<u8>, rest in 0..64u16) {
            let mut string = [&b"HYLL\x01"[..], &[0; 11], &runs].concat();
            put_zeros(&mut string, REGISTERS as u16 - rest);
            if let Some(sketch) = Sketch::from_string_form(&string) {
                prop_assert_eq!(Sketch::from_string_form(&sketch.to_string_form()), Some(sketch));
            }
        }
    }
}
