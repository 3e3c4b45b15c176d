//! The position of a part of a backup, from which a node can tell what has changed.

use std::fmt;

/// Maximum count of the numbers in a position, so that it fits into a URL. With more, the next
/// increment has the whole part.
const NUMBERS_MAX: usize = 256;

/// The origins and sequences of a shard's frontier, or the lineage and the revision of the strong
/// keys. Its text is `p`, and then each number in hexadecimal after a dot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartPosition(pub(crate) Vec<u64>);

impl PartPosition {
    /// Returns the position with these numbers; `None` if they are too many.
    pub(crate) fn new(numbers: Vec<u64>) -> Option<PartPosition> {
        (numbers.len() <= NUMBERS_MAX).then_some(PartPosition(numbers))
    }

    /// Parses the text of a position.
    pub(crate) fn parse(text: &str) -> Option<PartPosition> {
        let mut words = text.split('.');
        if words.next() != Some("p") {
            return None;
        }
        PartPosition::new(words.map(|word| u64::from_str_radix(word, 16).ok()).collect::<Option<_>>()?)
    }
}

impl fmt::Display for PartPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("p")?;
        self.0.iter().try_for_each(|number| write!(f, ".{number:x}"))
    }
}
