//! Comparing JSON values by their meaning, and pairing the items of two arrays.

use crate::value::json::{self, Json};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::iter::Peekable;
use core::ops::Range;
use xxhash_rust::xxh3::xxh3_128;

/// The score of two items that are equal, or have the same id.
const SAME: u32 = 1_000;
/// Maximum number of pairs that are tried before the same items are taken as fixed points.
const TRIED_MAX: usize = 10_000;
/// Maximum number of comparisons for one array. Beyond it, items are paired by position.
const COMPARISONS_MAX: usize = 1 << 20;

/// The way in which numbers are compared.
#[derive(Clone, Copy)]
pub(super) enum Numbers {
    /// As exact decimals: `1.0` is `1`, and no digit is lost.
    Exact,
    /// As doubles, which is all that most languages can send back of a fraction. An integer keeps
    /// its digits, or two ids of 64 bits would count as one.
    Double,
}

/// Returns a hash that is equal for equal values. The order of members and escapes do not count.
pub(super) fn digest(text: &str, numbers: Numbers) -> u128 {
    next_digest(&mut json::tokens(text).peekable(), numbers)
}

fn next_digest<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>, numbers: Numbers) -> u128 {
    let first = tokens.next().unwrap_or_default();
    let mut hash = xxh3_128(first.as_bytes());
    match first {
        "[" => {
            while has_part(tokens) {
                hash = joined(hash, next_digest(tokens, numbers));
            }
        }
        "{" => {
            let mut members = BTreeMap::new();
            while has_part(tokens) {
                let name = next_digest(tokens, numbers);
                tokens.next();
                members.insert(name, next_digest(tokens, numbers));
            }
            hash = members.into_iter().fold(hash, |hash, (name, value)| joined(hash, joined(name, value)));
        }
        text if text.contains('\\') => {
            let text: String = serde_json::from_str(text).unwrap_or_default();
            hash = xxh3_128(format!("\"{text}\"").as_bytes());
        }
        text if text.starts_with('"') => {}
        _ => {
            let mut word = String::from(first);
            word.extend(core::iter::from_fn(|| tokens.next_if(|token| !matches!(*token, "," | "]" | "}"))));
            hash = xxh3_128(canonical_number(&word, numbers).unwrap_or(word).as_bytes());
        }
    }
    hash
}

/// Skips a comma. Returns false, after the bracket, at the end of an array or object.
fn has_part<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>) -> bool {
    tokens.next_if_eq(&",");
    tokens.next_if(|token| matches!(*token, "]" | "}")).is_none() && tokens.peek().is_some()
}

fn joined(first: u128, second: u128) -> u128 {
    xxh3_128([first.to_le_bytes(), second.to_le_bytes()].as_flattened())
}

/// Returns the one text of all numbers with this value; `None` for `true`, `false` and `null`.
fn canonical_number(text: &str, numbers: Numbers) -> Option<String> {
    let double: f64 = text.parse().ok()?;
    // A double is printed with the fewest digits that tell it from its neighbours.
    let is_double = || text.contains(['.', 'e', 'E']) || format!("{double}") == text;
    if matches!(numbers, Numbers::Double) && is_double() {
        // The sum turns -0 into 0.
        return Some(format!("{:x}", (double + 0.0).to_bits()));
    }
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, places) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole.trim_start_matches('-'), places].concat();
    let significant = digits.trim_matches('0');
    if significant.is_empty() {
        return Some("0".into());
    }
    let zeros = digits.len() - digits.trim_end_matches('0').len();
    let exponent = i128::from(exponent.parse::<i64>().ok()?) + zeros as i128 - places.len() as i128;
    Some(format!("{}{significant}e{exponent}", if text.starts_with('-') { "-" } else { "" }))
}

/// An item, as far as it matters for pairing.
struct ItemDigests {
    whole: u128,
    id: Option<u128>,
    /// The members of an object, each with its name, ascending.
    members: Option<Vec<u128>>,
}

/// Returns the positions of the items that are the same one before and after a change, ascending in
/// both arrays. It keeps as much as it can: items that are equal or have the same member `id`, then
/// objects with equal members, then items at the same position.
pub(super) fn pairs(old: &[&str], new: &[&str], id: &str) -> Vec<(usize, usize)> {
    let is_same = |(old, new): &(&&str, &&str)| {
        old == new || digest(old, Numbers::Exact) == digest(new, Numbers::Exact)
    };
    let before = old.iter().zip(new).take_while(is_same).count();
    let after = old[before..].iter().rev().zip(new[before..].iter().rev()).take_while(is_same).count();
    let middle = |items: &[&str]| {
        Vec::from_iter(items[before..items.len() - after].iter().map(|it| ItemDigests::of(it, id)))
    };
    let mut pairing = Pairing { old: middle(old), new: middle(new), found: Vec::new(), comparisons: 0 };
    pairing.pair_all();
    let middle = pairing.found.into_iter().map(|(old, new)| (before + old, before + new));
    let end = (old.len() - after..old.len()).zip(new.len() - after..);
    (0..before).zip(0..).chain(middle).chain(end).collect()
}

/// Returns a value that is equal for items that are equal, or have the same member `id`. Its first
/// part is true if the item has that member.
pub(super) fn identity(text: &str, id: &str) -> (bool, u128) {
    let own = Json::part(text).members().and_then(|mut members| members.remove(id));
    (own.is_some(), digest(own.as_ref().map_or(text, Json::as_str), Numbers::Exact))
}

impl ItemDigests {
    fn of(text: &str, id: &str) -> ItemDigests {
        let exact = |value: &Json| digest(value.as_str(), Numbers::Exact);
        let object = Json::part(text).members();
        let members = object.as_ref().map(|members| {
            let mut all =
                Vec::from_iter(members.iter().map(|(name, it)| joined(xxh3_128(name.as_bytes()), exact(it))));
            all.sort_unstable();
            all
        });
        let id = object.as_ref().and_then(|members| members.get(id)).map(exact);
        ItemDigests { whole: digest(text, Numbers::Exact), id, members }
    }

    /// Returns how well two items fit; 0 if they must not be paired.
    fn score(&self, other: &ItemDigests) -> u32 {
        match (&self.members, &other.members) {
            _ if self.whole == other.whole => SAME,
            (Some(_), Some(_)) if self.id.is_some() || other.id.is_some() => {
                SAME * u32::from(self.id == other.id)
            }
            (Some(own), Some(others)) => {
                let equal = own.iter().filter(|member| others.binary_search(member).is_ok()).count();
                (1 + 10 * equal).min(SAME as usize - 1) as u32
            }
            _ => 1,
        }
    }

    /// Like [`identity`]. It is equal for items with the score [`SAME`].
    fn identity(&self) -> (bool, u128) {
        (self.id.is_some(), self.id.unwrap_or(self.whole))
    }
}

struct Pairing {
    old: Vec<ItemDigests>,
    new: Vec<ItemDigests>,
    found: Vec<(usize, usize)>,
    comparisons: usize,
}

impl Pairing {
    fn pair_all(&mut self) {
        let (old_count, new_count) = (self.old.len(), self.new.len());
        let fixed = if old_count * new_count > TRIED_MAX { self.fixed_points() } else { Vec::new() };
        let (mut old_from, mut new_from) = (0, 0);
        for (old, new) in fixed {
            self.pair_between(old_from..old, new_from..new);
            self.found.push((old, new));
            (old_from, new_from) = (old + 1, new + 1);
        }
        self.pair_between(old_from..old_count, new_from..new_count);
    }

    /// Returns the longest series of pairs of the same item that keeps its order.
    fn fixed_points(&self) -> Vec<(usize, usize)> {
        let mut positions: BTreeMap<_, VecDeque<usize>> = BTreeMap::new();
        for (position, item) in self.new.iter().enumerate() {
            positions.entry(item.identity()).or_default().push_back(position);
        }
        // Each pair with the one before it in its series, and the last pair of the best series of
        // each length.
        let (mut all, mut ends) = (Vec::<(usize, usize, Option<usize>)>::new(), Vec::<usize>::new());
        for (old, item) in self.old.iter().enumerate() {
            let Some(new) = positions.get_mut(&item.identity()).and_then(VecDeque::pop_front) else {
                continue;
            };
            let length = ends.partition_point(|end| all[*end].1 < new);
            all.push((old, new, length.checked_sub(1).map(|shorter| ends[shorter])));
            ends.resize(ends.len().max(length + 1), 0);
            ends[length] = all.len() - 1;
        }
        let series = core::iter::successors(ends.last().copied(), |pair| all[*pair].2);
        let mut series = Vec::from_iter(series.map(|pair| (all[pair].0, all[pair].1)));
        series.reverse();
        series
    }

    /// Adds the pairs with the highest sum of scores in two ranges.
    fn pair_between(&mut self, olds: Range<usize>, news: Range<usize>) {
        let (old, new) = (&self.old[olds.clone()], &self.new[news.clone()]);
        let comparisons =
            new.len() * old.iter().map(|it| 1 + it.members.as_ref().map_or(0, Vec::len)).sum::<usize>();
        if self.comparisons + comparisons > COMPARISONS_MAX {
            self.found.extend(olds.zip(news).filter(|(old, new)| self.old[*old].score(&self.new[*new]) > 0));
            return;
        }
        self.comparisons += comparisons;
        // The best sum for the items from `i` and `j` on.
        let mut best = alloc::vec![0; (old.len() + 1) * (new.len() + 1)];
        let at = |i: usize, j: usize| i * (new.len() + 1) + j;
        for (i, j) in (0..old.len()).rev().flat_map(|i| (0..new.len()).rev().map(move |j| (i, j))) {
            let paired = old[i].score(&new[j]) + best[at(i + 1, j + 1)];
            best[at(i, j)] = paired.max(best[at(i + 1, j)]).max(best[at(i, j + 1)]);
        }
        let (mut i, mut j) = (0, 0);
        while i < old.len() && j < new.len() {
            let score = old[i].score(&new[j]);
            if score > 0 && best[at(i, j)] == score + best[at(i + 1, j + 1)] {
                self.found.push((olds.start + i, news.start + j));
                (i, j) = (i + 1, j + 1);
            } else if best[at(i, j)] == best[at(i + 1, j)] {
                i += 1;
            } else {
                j += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString as _;

    #[test]
    fn values_are_equal_by_their_meaning() {
        let are_equal =
            |one, other| [Numbers::Exact, Numbers::Double].map(|it| digest(one, it) == digest(other, it));
        for (one, other, right) in [
            (r#"{"a":1,"b":[true,"é"]}"#, r#"{"b":[true,"\u00e9"],"a":1.0}"#, [true, true]),
            (r#"{"a":1,"a":2}"#, r#"{"a":2}"#, [true, true]),
            ("[19.990,-0,1e2]", "[1999e-2,0.0,100]", [true, true]),
            ("0.10000000000000000555", "0.1", [false, true]),
            ("1e19", "10000000000000000000", [true, true]),
            ("1234567890123456789", "1234567890123456790", [false, false]),
            ("1234567890123456789", "1234567890123456800", [false, false]),
            ("[1,2]", "[2,1]", [false, false]),
            ("[[1],2]", "[[1,2]]", [false, false]),
            (r#"{"a":"b"}"#, r#"{"b":"a"}"#, [false, false]),
            ("[]", "{}", [false, false]),
            ("1", r#""1""#, [false, false]),
            ("-1", "1", [false, false]),
            ("null", "false", [false, false]),
        ] {
            assert_eq!(are_equal(one, other), right, "{one} and {other}");
        }
    }

    #[test]
    fn equal_items_pair_first_and_then_similar_ones() {
        let of = |old: &str, new: &str| {
            let [old, new] = [old, new].map(|items| Vec::from_iter(items.split(' ')));
            pairs(&old, &new, "id")
        };
        assert_eq!(of("1 2", "2 3"), [(1, 0)]);
        assert_eq!(of("1 2 3", "1 7 3"), [(0, 0), (1, 1), (2, 2)]);
        assert_eq!(of(r#"{"a":1,"n":1} {"a":2,"n":1}"#, r#"{"a":2,"n":5}"#), [(1, 0)]);
        assert_eq!(of(r#"{"id":1,"n":1}"#, r#"{"id":2,"n":1}"#), []);
        assert_eq!(of(r#"{"id":1,"n":1} {"id":2,"n":2}"#, r#"{"id":2,"n":1}"#), [(1, 0)]);
    }

    #[test]
    fn a_long_array_keeps_its_items_around_changes_at_both_ends() {
        let old = Vec::from_iter((0..5_000).map(|number: usize| number.to_string()));
        let old = Vec::from_iter(old.iter().map(String::as_str));
        // The first item moves to the end, and one in the middle changes.
        let mut new = [&old[1..], &old[..1]].concat();
        new[2_000] = "-1";
        assert_eq!(pairs(&old, &new, "id"), Vec::from_iter((1..5_000).zip(0..)));
    }
}
