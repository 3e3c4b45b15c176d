//! Input as people type it: sizes, durations, booleans, addresses, lists and text files.
//!
//! Options, the config file, HTTP, the command line and the client all use these parsers. They
//! ignore case and surrounding spaces, and refuse a form that has two usual meanings.

use std::fmt;
use std::time::Duration;

const MALFORMED_NUMBER: InvalidInput = InvalidInput("a number is missing or malformed");
const UNKNOWN_UNIT: InvalidInput = InvalidInput("the unit is unknown");
const TOO_LARGE: InvalidInput = InvalidInput("the number is too large");

/// The names of each unit of time, with its milliseconds.
const TIME_UNITS: [(&[&str], u64); 6] = [
    (&["ms", "msec", "millis", "millisecond", "milliseconds"], 1),
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
    (&["w", "week", "weeks"], 604_800_000),
];
/// Number of decimal places that count. Further ones are ignored.
const PLACES_MAX: usize = 18;

/// The cause for which a text is refused. The caller adds the text and an example.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidInput(&'static str);

/// The parts of `scheme://host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Address<'a> {
    /// The scheme in lower case, if there is one.
    pub scheme: Option<String>,
    /// A name, an IPv4 address, or an IPv6 address in brackets.
    pub host: &'a str,
    /// The port, if there is one.
    pub port: Option<u16>,
}

/// Parses a number of bytes: `4096`, `512M`, `1 GB`, `1.5GiB`. Units with `i` are powers of 1,024,
/// and the others powers of 1,000.
///
/// # Errors
/// The text is not such a size, or the size exceeds 64 bits.
pub fn size(text: &str) -> Result<u64, InvalidInput> {
    let (number, unit, rest) = term(text)?;
    let unit = unit.to_ascii_lowercase();
    let prefix = ["bytes", "byte", "b"].iter().find_map(|end| unit.strip_suffix(end)).unwrap_or(&unit);
    let binary = prefix.strip_suffix('i').filter(|prefix| !prefix.is_empty());
    let (prefix, base) = binary.map_or((prefix, 1_000_u128), |prefix| (prefix, 1_024));
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == prefix);
    let power = power.filter(|_| rest.is_empty()).ok_or(UNKNOWN_UNIT)?;
    if power == 0 && number.contains('.') {
        return Err(InvalidInput("a number with a point needs a unit, like 1.5GiB"));
    }
    u64::try_from(scale(number, base.pow(power as u32))?).map_err(|_| TOO_LARGE)
}

/// Parses a duration in whole milliseconds: `500ms`, `30 min`, `1.5h`, `1h30m`, `1w`. A number
/// alone counts in `bare_unit`; without that, only `0` needs no unit.
///
/// # Errors
/// The text is not such a duration, or its milliseconds exceed 64 bits.
pub fn duration(text: &str, bare_unit: Option<Duration>) -> Result<Duration, InvalidInput> {
    let mut total_ms: u128 = 0;
    let mut previous_ms = None;
    let mut left = text;
    while previous_ms.is_none() || !left.is_empty() {
        let (number, unit, rest) = term(left)?;
        let is_first = previous_ms.is_none();
        let is_bare = unit.is_empty() && is_first && rest.is_empty();
        let unit_ms = match bare_unit {
            Some(unit) if is_bare => unit.as_millis(),
            None if is_bare && number == "0" => 0,
            _ if unit == "M" && is_first => {
                return Err(InvalidInput("`M` can mean minutes or months: write `m` for minutes"));
            }
            _ => time_unit(unit)?,
        };
        if previous_ms.replace(unit_ms).is_some_and(|previous| previous <= unit_ms) {
            return Err(InvalidInput("longer units must come first, and each only once"));
        }
        total_ms = total_ms.saturating_add(scale(number, unit_ms)?);
        left = rest;
    }
    u64::try_from(total_ms).map(Duration::from_millis).map_err(|_| TOO_LARGE)
}

/// Parses `true`, `yes`, `on` or `1`, and `false`, `no`, `off` or `0`.
///
/// # Errors
/// Any other text.
pub fn boolean(text: &str) -> Result<bool, InvalidInput> {
    match word(text).as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(InvalidInput("the only other forms are yes, no, on, off, 1 and 0")),
    }
}

/// Parses a host with an optional scheme, port and final slash. Resolves no name.
///
/// # Errors
/// The host is missing, the port is invalid, or the text has other parts of a URL.
pub fn address(text: &str) -> Result<Address<'_>, InvalidInput> {
    let text = text.trim();
    let (scheme, rest) = text.split_once("://").map_or((None, text), |(scheme, rest)| (Some(scheme), rest));
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    if rest.contains(['/', '?', '#', '@', ',', ';', ' ']) {
        return Err(InvalidInput("it has other parts than a host and a port"));
    }
    let split = rest.rsplit_once(':').filter(|_| !rest.ends_with(']'));
    let (host, port) = split.map_or((rest, None), |(host, port)| (host, Some(port)));
    if host.contains(':') && !(host.starts_with('[') && host.ends_with(']')) {
        return Err(InvalidInput("an IPv6 address needs brackets"));
    }
    if host.is_empty() || text.parse::<u16>().is_ok() {
        return Err(InvalidInput("the host is missing"));
    }
    let port = port.map(str::parse).transpose();
    let port = port.map_err(|_| InvalidInput("the port is not a number up to 65535"))?;
    Ok(Address { scheme: scheme.map(word), host, port })
}

/// Returns the items between commas or line ends, without empty ones.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty())
}

/// Returns a keyword or a name in lower case.
pub fn word(text: &str) -> String {
    text.trim().to_ascii_lowercase()
}

/// Returns the text of a file or a body, without a byte order mark.
///
/// # Errors
/// The bytes are not UTF-8.
pub fn text(bytes: &[u8]) -> Result<&str, InvalidInput> {
    if matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, _, 0, ..] | [0, _, 0, _, ..]) {
        return Err(InvalidInput("it is UTF-16: save it as UTF-8"));
    }
    let text = str::from_utf8(bytes).map_err(|_| InvalidInput("it is not UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}'))
}

/// Splits a text into a number, its unit and the rest.
fn term(text: &str) -> Result<(&str, &str, &str), InvalidInput> {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.');
    let (number, rest) = text.split_at(end.unwrap_or(text.len()));
    if number.is_empty() && rest.starts_with('-') {
        return Err(InvalidInput("the number is negative"));
    }
    if matches!(number, "" | ".") || number.matches('.').count() > 1 {
        return Err(MALFORMED_NUMBER);
    }
    if rest.starts_with(',') {
        return Err(InvalidInput("a comma can mark decimals or thousands: write 1.5 or 1500"));
    }
    let rest = rest.trim_start();
    let (unit, rest) = rest.split_at(rest.find(|letter: char| !letter.is_alphabetic()).unwrap_or(rest.len()));
    Ok((number, unit, rest))
}

/// Multiplies the number of a term by its unit, and rounds down.
fn scale(number: &str, unit: u128) -> Result<u128, InvalidInput> {
    let (whole, places) = number.split_once('.').unwrap_or((number, ""));
    let places = &places[..places.len().min(PLACES_MAX)];
    let mut digits = whole.bytes().chain(places.bytes()).map(|digit| u128::from(digit - b'0'));
    let all = digits.try_fold(0_u128, |sum, digit| sum.checked_mul(10)?.checked_add(digit));
    Ok(all.and_then(|all| all.checked_mul(unit)).ok_or(TOO_LARGE)? / 10_u128.pow(places.len() as u32))
}

/// Returns the milliseconds of a unit.
fn time_unit(unit: &str) -> Result<u128, InvalidInput> {
    let is_among = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(unit));
    match TIME_UNITS.iter().find(|(names, _)| is_among(names)) {
        Some((_, ms)) => Ok((*ms).into()),
        None if unit.is_empty() => Err(InvalidInput("a number has no unit")),
        None if is_among(&["mo", "month", "months", "y", "year", "years"]) => {
            Err(InvalidInput("months and years differ in length: write days"))
        }
        None => Err(UNKNOWN_UNIT),
    }
}

impl Address<'_> {
    /// Returns the host, with the port if there is one.
    pub fn authority(&self) -> String {
        self.port.map_or_else(|| self.host.to_owned(), |port| format!("{}:{port}", self.host))
    }
}

impl fmt::Display for InvalidInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for InvalidInput {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_exact() {
        for (text, bytes) in [
            ("18446744073709551615", u64::MAX),
            ("+7", 7),
            ("512M", 512_000_000),
            (" 1 gb\r", 1_000_000_000),
            ("1.5GiB", 3 << 29),
            ("4.35kB", 4_350),
            ("64Mi", 64 << 20),
            ("9 bytes", 9),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for wrong in ["", "GB", "-1", "1.000", "1,5GB", "1 000", "1iB", "1G1M", "1e3", "20000PiB", "1.2.3k"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_duration_has_one_meaning_or_is_refused_with_the_cause() {
        let second = Some(Duration::from_secs(1));
        for text in ["1h30m", "1H30M", "1 hour 30 min ", "1.5h", "5400", "5400.0", "90min", ".0625d"] {
            assert_eq!(duration(text, second), Ok(Duration::from_secs(5_400)), "{text}");
        }
        assert_eq!(duration("1w", None), duration("604800000ms", None));
        assert_eq!(duration("0", None), Ok(Duration::ZERO));
        assert!(duration("5", None).is_err());
        for (wrong, cause) in [
            ("", "missing"),
            ("1M", "minutes or months"),
            ("1y", "days"),
            ("1h30", "no unit"),
            ("1:30", "no unit"),
            ("1m1h", "first"),
            ("1,5h", "comma"),
            ("-1s", "negative"),
            ("5µs", "unknown"),
            (&"9".repeat(50), "too large"),
        ] {
            assert!(duration(wrong, second).unwrap_err().0.contains(cause), "{wrong}");
        }
    }

    #[test]
    fn an_address_is_split() {
        let all = Address { scheme: Some("https".into()), host: "[::1]", port: Some(1) };
        assert_eq!(address(" HTTPS://[::1]:1/ "), Ok(all));
        assert_eq!(address("[::1]"), Ok(Address { scheme: None, host: "[::1]", port: None }));
        for wrong in ["", "7480", ":7480", "::1", "a:", "a:65536", "a:1/v1", "u@a:1", "a:1 b:2"] {
            assert!(address(wrong).is_err(), "{wrong}");
        }
    }
}
