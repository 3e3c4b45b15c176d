//! Decimal numbers with 17 places. Their sums are exact, so they do not depend on the order in
//! which a replica gets the increments.

use alloc::format;
use alloc::string::ToString as _;
use core::fmt;

/// Number of places after the point.
const PLACES: i32 = 17;
/// The number 1, in units of the last place.
const ONE: i128 = 10_i128.pow(PLACES as u32);
/// Limit of a parsed number, in units of the last place: 10²⁰.
const PARSED_MAX: i128 = ONE * 10_i128.pow(20);
/// Maximum length of a text that is parsed.
const TEXT_BYTES_MAX: usize = 64;

/// A number, in units of 10⁻¹⁷.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Decimal(pub i128);

impl Decimal {
    /// Converts an integer.
    pub fn of_whole(number: i128) -> Decimal {
        Decimal(number.saturating_mul(ONE))
    }

    /// Converts the shortest decimal of a float. Returns `None` from 10²⁰ on.
    pub fn of_float(number: f64) -> Option<Decimal> {
        let whole = number as i64;
        if whole as f64 == number && whole != i64::MAX {
            return Some(Decimal::of_whole(whole.into()));
        }
        Decimal::parse(format!("{number:e}").as_bytes())
    }

    /// Parses a number like `-1.5` or `2e3`, and rounds it to 17 places. Returns `None` for other
    /// text, for more than 64 bytes, and from 10²⁰ on.
    pub fn parse(text: &[u8]) -> Option<Decimal> {
        let text = str::from_utf8(Some(text).filter(|text| text.len() <= TEXT_BYTES_MAX)?).ok()?;
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, places) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = whole.bytes().chain(places.bytes());
        if whole.len() + places.len() == 0 || !digits.clone().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        // The number of digits up to the last place. One more decides on the rounding.
        let kept = whole.len() as i32 + i32::from(exponent.parse::<i16>().ok()?) + PLACES;
        let mut digits = digits.map(|digit| i128::from(digit - b'0')).chain(core::iter::repeat(0));
        let mut units = 0;
        for digit in digits.by_ref().take(kept.try_into().unwrap_or(0)) {
            units = Some(units * 10 + digit).filter(|units| *units < PARSED_MAX)?;
        }
        units += i128::from(kept >= 0 && digits.next() >= Some(5));
        Some(Decimal(if text.starts_with('-') { -units } else { units }))
    }

    /// True for the text of a number that is not 0, but is rounded to 0.
    pub fn vanishes(text: &[u8]) -> bool {
        let mut mantissa = text.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
        Decimal::parse(text) == Some(Decimal(0)) && mantissa.any(|digit| matches!(digit, b'1'..=b'9'))
    }

    /// Returns the number if it has no fraction.
    pub fn whole(self) -> Option<i128> {
        (self.0 % ONE == 0).then_some(self.0 / ONE)
    }

    /// Returns the nearest float.
    pub fn to_float(self) -> f64 {
        self.whole().map_or_else(|| self.to_string().parse().expect("a decimal is a float"), |it| it as f64)
    }

    /// Returns the sum.
    pub fn plus(self, other: Decimal) -> Decimal {
        Decimal(self.0.saturating_add(other.0))
    }
}

/// The form that Redis gives to the result of INCRBYFLOAT: no exponent and no trailing zeros.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, places) = ((self.0 / ONE).unsigned_abs(), (self.0 % ONE).unsigned_abs());
        write!(f, "{}{whole}", if self.0 < 0 { "-" } else { "" })?;
        f.write_str(format!(".{places:017}").trim_end_matches('0').trim_end_matches('.'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn texts_are_rounded_to_17_places() {
        let again = |text: &str| Decimal::parse(text.as_bytes()).map(|it| it.to_string());
        for (text, right) in [
            ("10.50", "10.5"),
            ("5.0e3", "5000"),
            ("-.5", "-0.5"),
            ("+1.", "1"),
            ("-0", "0"),
            ("25E-3", "0.025"),
            ("5e-18", "0.00000000000000001"),
            ("4e-18", "0"),
            ("9e-300", "0"),
            ("0e300", "0"),
            ("99999999999999999999", "99999999999999999999"),
        ] {
            assert_eq!(again(text).as_deref(), Some(right), "{text}");
        }
        for text in ["", ".", "-", "e1", "1e", " 1", "1 ", "1..2", "--1", "inf", "nan", "0x10", "1e20"] {
            assert_eq!(again(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn floats_from_a_tenth_on_come_back_bit_for_bit(mantissa in 1.0..10.0f64, exponent in -1..19) {
            let number: f64 = format!("{mantissa}e{exponent}").parse().unwrap();
            for number in [number, -number] {
                prop_assert_eq!(Decimal::of_float(number).unwrap().to_float(), number);
            }
        }
    }
}
