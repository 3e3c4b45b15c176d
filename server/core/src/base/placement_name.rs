//! The names of placements, and their shards.
//!
//! The shards follow from the name alone. So all nodes agree on them, whatever maps they have.

use crate::base::id::ShardId;
use core::fmt;

/// Number of shards of each placement.
pub const PLACEMENT_SHARDS: u16 = 32;

/// The first shard of the first name. It lies above the system shard of the largest cluster.
const FIRST_SHARD: u16 = 32_769;

/// The characters of a name, in their order. The first one of a name is a letter.
const CHARACTERS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
const DIGITS: usize = 10;

/// Number of possible names.
const NAMES: u16 = ((CHARACTERS.len() - DIGITS) * CHARACTERS.len()) as u16;

/// The name of a placement: a letter, and then a letter or a digit. Names sort as their texts do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlacementName(u16);

impl PlacementName {
    /// The form of a name, for messages.
    pub const FORM: &str = "a lower-case letter and then a letter or a digit, like eu";

    /// Validates a name.
    pub fn new(text: &[u8]) -> Option<PlacementName> {
        let [first, second] =
            <[u8; 2]>::try_from(text).ok()?.map(|byte| CHARACTERS.binary_search(&byte).ok());
        Some(PlacementName((first?.checked_sub(DIGITS)? * CHARACTERS.len() + second?) as u16))
    }

    /// Iterates over all possible names, ascending.
    pub fn all() -> impl Iterator<Item = PlacementName> {
        (0..NAMES).map(PlacementName)
    }

    /// Returns the two characters.
    pub fn characters(self) -> [u8; 2] {
        let number = usize::from(self.0);
        [CHARACTERS[DIGITS + number / CHARACTERS.len()], CHARACTERS[number % CHARACTERS.len()]]
    }

    /// Iterates over the shards of the placement, ascending.
    pub fn shards(self) -> impl Iterator<Item = ShardId> + Clone {
        (0..PLACEMENT_SHARDS).map(move |offset| ShardId::at(Some(self), offset.into()))
    }
}

impl ShardId {
    /// Returns a shard of a placement, or one of the ordinary shards.
    pub fn at(placement: Option<PlacementName>, offset: usize) -> ShardId {
        ShardId(placement.map_or(0, |name| FIRST_SHARD + PLACEMENT_SHARDS * name.0) + offset as u16)
    }

    /// Returns the placement to which the shard belongs.
    pub fn placement(self) -> Option<PlacementName> {
        let number = self.0.checked_sub(FIRST_SHARD)? / PLACEMENT_SHARDS;
        (number < NAMES).then_some(PlacementName(number))
    }

    /// Returns the position among the shards of its placement, or among the ordinary shards.
    pub fn offset(self) -> usize {
        usize::from(self.0 - ShardId::at(self.placement(), 0).0)
    }
}

impl fmt::Display for PlacementName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.characters().escape_ascii())
    }
}

impl fmt::Debug for PlacementName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_shards_of_its_own_that_never_change() {
        let first = |text: &str| PlacementName::new(text.as_bytes())?.shards().next().map(|shard| shard.0);
        assert_eq!(["a0", "eu", "zz"].map(first), [32_769, 38_337, 62_689].map(Some));
        assert_eq!(["", "e", "eur", "EU", "0a", "e-", "é"].map(first), [None; 7]);
        for name in PlacementName::all() {
            assert_eq!(PlacementName::new(&name.characters()), Some(name));
            assert!(
                name.shards().enumerate().all(|(at, it)| (it.placement(), it.offset()) == (Some(name), at))
            );
        }
        assert_eq!([0, 32_768, 62_721, u16::MAX].map(|shard| ShardId(shard).placement()), [None; 4]);
    }
}
