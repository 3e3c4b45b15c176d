//! Times to live as text: a number and a unit, like `30m`.

use crate::input;
use std::time::Duration;

/// The units with their lengths in milliseconds, the longest first.
const UNITS: [(&str, u64); 5] =
    [("d", 24 * 60 * 60 * 1_000), ("h", 60 * 60 * 1_000), ("m", 60 * 1_000), ("s", 1_000), ("ms", 1)];

/// The unit of a time to live that is only a number.
pub const BARE_UNIT: Option<Duration> = Some(Duration::from_secs(1));

/// Parses a time to live: a [duration](input::duration) like `30m`, or a number of seconds. Returns
/// `None` for any other text.
pub fn parse(text: &str) -> Option<Duration> {
    input::duration(text, BARE_UNIT).ok()
}

/// Formats a time to live in the longest unit that gives a whole number. Rounds up to milliseconds.
pub fn format(ttl: Duration) -> String {
    let ms = ttl.as_nanos().div_ceil(1_000_000);
    let (unit, length) =
        UNITS.iter().find(|(_, length)| ms.is_multiple_of(u128::from(*length))).expect("1 divides all");
    format!("{}{unit}", ms / u128::from(*length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_to_live_has_a_number_and_a_unit() {
        for (text, ms) in
            [("1ms", 1), ("90s", 90_000), ("30m", 1_800_000), ("12h", 43_200_000), ("7d", 604_800_000)]
        {
            assert_eq!(parse(text), Some(Duration::from_millis(ms)), "{text}");
            assert_eq!(format(Duration::from_millis(ms)), text);
        }
        assert_eq!(format(Duration::from_secs(120)), "2m");
        assert_eq!(format(Duration::from_micros(1_500)), "2ms");
        for wrong in ["", "m", "-1s", "1M", "18446744073709551615d"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
