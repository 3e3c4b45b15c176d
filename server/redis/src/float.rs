//! Floats as the text of arguments and replies.

/// Parses a float as Redis does. Returns `None` for NaN, and for a number that is too large or too
/// small for a float.
pub(crate) fn parse(word: &[u8]) -> Option<f64> {
    let text = str::from_utf8(word).ok()?;
    let number: f64 = text.parse().ok()?;
    let has_digit =
        || text.bytes().take_while(|byte| !b"eE".contains(byte)).any(|byte| matches!(byte, b'1'..=b'9'));
    let is_lost = (number == 0.0 || number.is_infinite()) && has_digit();
    (!is_lost && !number.is_nan()).then_some(number)
}

/// Formats a number as Redis 7.2 does: whole numbers up to 2⁶² in full, others with the fewest
/// digits that read back.
pub(crate) fn format(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() <= (1_u64 << 62) as f64 {
        return itoa::Buffer::new().format(number as i64).into();
    }
    let scientific = format!("{number:e}");
    let Some((mantissa, Ok(exponent))) =
        scientific.split_once('e').map(|(left, right)| (left, right.parse::<i32>()))
    else {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    };
    // The power of ten of the last digit.
    let last = exponent + 1 - mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let is_plain = if last >= 0 { last < 8 } else { last > -7 || exponent.abs() < 4 };
    if is_plain { number.to_string() } else { format!("{mantissa}e{exponent:+}") }
}
