//! Numbers, options and times among the arguments of commands.

use crate::error::Error;
use meridian_core::base::expiry::{ClusterTime, Lifetime, TTL_MS_MAX, Ttl};
use meridian_core::base::name::DATABASES_ALL;
use meridian_core::types::plain;
use std::ops::Range;
use std::time::Duration;

/// Parses an integer.
pub(crate) fn integer(word: &[u8]) -> Result<i64, Error> {
    plain::integer(word).ok_or(Error::NOT_INTEGER)
}

/// Parses a float.
pub(crate) fn float(word: &[u8]) -> Result<f64, Error> {
    crate::float::parse(word).ok_or(Error::NOT_FLOAT)
}

/// Parses an integer that is not less than `min`. `error` is the error for any other word.
pub(crate) fn count(word: &[u8], min: u64, error: &'static str) -> Result<u64, Error> {
    let count = plain::integer(word).and_then(|count| u64::try_from(count).ok());
    count.filter(|count| *count >= min).ok_or(Error::of(error))
}

/// Parses an integer that can be negated.
pub(crate) fn signed_count(word: &[u8]) -> Result<i64, Error> {
    let error = "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
    Some(integer(word)?).filter(|count| *count != i64::MIN).ok_or(Error::of(error))
}

/// Returns the ranks between two indexes of a collection. Negative ones count from its end.
pub(crate) fn ranks(start: i64, stop: i64, count: u64) -> Range<u64> {
    let index = |given: i64| if given < 0 { given + count.cast_signed() } else { given };
    let end = index(stop).saturating_add(1).clamp(0, count.cast_signed());
    index(start).clamp(0, end).cast_unsigned()..end.cast_unsigned()
}

/// Parses the number of a database.
///
/// # Errors
/// The word is no number, or there is no such database.
pub fn database(word: &[u8]) -> Result<u8, Error> {
    let number = u8::try_from(integer(word)?).ok().filter(|number| *number < DATABASES_ALL);
    number.ok_or(Error::of("ERR DB index is out of range"))
}

/// Parses a timeout in seconds. Returns `None` for 0, which has no end.
pub(crate) fn timeout(word: &[u8]) -> Result<Option<Duration>, Error> {
    let seconds = crate::float::parse(word).ok_or(Error::of("ERR timeout is not a float or out of range"))?;
    match (seconds * 1_000.0).ceil() {
        ..0.0 => Err(Error::of("ERR timeout is negative")),
        ms if ms >= i64::MAX as f64 => Err(Error::of("ERR timeout is out of range")),
        ms => Ok((ms > 0.0).then(|| Duration::from_millis(ms as u64))),
    }
}

/// Parses a timeout in milliseconds.
pub(crate) fn timeout_ms(word: &[u8]) -> Result<u64, Error> {
    let ms = plain::integer(word).ok_or(Error::of("ERR timeout is not an integer or out of range"))?;
    u64::try_from(ms).or(Err(Error::of("ERR timeout is negative")))
}

/// Parses the arguments of LMPOP, ZMPOP and their blocking forms, which have `keys` keys. Returns
/// the place of the end among `ends`, and the number of elements.
pub(crate) fn multi_pop(words: &[Vec<u8>], keys: usize, ends: [&str; 2]) -> Result<(usize, u64), Error> {
    let (timeouts, words) = words[1..].split_at(blocks(words).into());
    count(&words[0], 1, "ERR numkeys should be greater than 0")?;
    let (1.., [end, options @ ..]) = (keys, &words[1 + keys..]) else { return Err(Error::SYNTAX) };
    let end = ends.iter().position(|name| is(end, name)).ok_or(Error::SYNTAX)?;
    let mut wanted = None;
    for option in options.chunks(2) {
        wanted = match option {
            [name, word] if is(name, "count") && wanted.is_none() => {
                Some(count(word, 1, "ERR count should be greater than 0")?)
            }
            _ => return Err(Error::SYNTAX),
        };
    }
    timeouts.iter().try_for_each(|word| timeout(word).map(drop))?;
    Ok((end, wanted.unwrap_or(1)))
}

/// True for the form of a pop that has a timeout.
pub(crate) fn blocks(words: &[Vec<u8>]) -> bool {
    words[0][0].eq_ignore_ascii_case(&b'b')
}

/// True if a word is an option, in any case.
pub(crate) fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

/// Returns the name of a command in lower case.
pub(crate) fn name(words: &[Vec<u8>]) -> String {
    String::from_utf8_lossy(&words[0]).to_ascii_lowercase()
}

/// Returns the name of a command, which is one of `names`.
pub(crate) fn among(words: &[Vec<u8>], names: &[&'static str]) -> &'static str {
    names.iter().find(|name| is(&words[0], name)).expect("the table gives the function only these commands")
}

/// The arguments of a command that picks members or fields at random.
pub(crate) struct Draw {
    /// True if the reply is one of them, and no list.
    pub(crate) is_single: bool,
    pub(crate) wanted: u64,
    pub(crate) repeats: bool,
    pub(crate) with_values: bool,
}

impl Draw {
    /// Parses them. `option` is the word that asks for scores or values.
    pub(crate) fn parse(words: &[Vec<u8>], option: Option<&str>) -> Result<Draw, Error> {
        let rest = words.get(3..).unwrap_or_default();
        let count =
            words.get(2).filter(|_| option.is_some() || rest.is_empty()).map(|it| integer(it)).transpose()?;
        if rest.len() > 1 || rest.iter().any(|word| !option.is_some_and(|option| is(word, option))) {
            return Err(Error::SYNTAX);
        }
        let (wanted, repeats) = count.map_or((1, false), |count| (count.unsigned_abs(), count < 0));
        if repeats && wanted > 100_000 {
            return Err(Error::limit("ERR value is out of range: the limit is 100000 members"));
        }
        Ok(Draw { is_single: count.is_none(), wanted, repeats, with_values: !rest.is_empty() })
    }
}

/// The form in which an argument gives a time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeForm {
    /// Milliseconds of the unit.
    pub(crate) unit_ms: i64,
    /// True if the time counts from 1970, and not from now.
    pub(crate) is_absolute: bool,
}

impl TimeForm {
    pub(crate) const EX: TimeForm = TimeForm { unit_ms: 1_000, is_absolute: false };
    pub(crate) const PX: TimeForm = TimeForm { unit_ms: 1, is_absolute: false };
    pub(crate) const EXAT: TimeForm = TimeForm { unit_ms: 1_000, is_absolute: true };
    pub(crate) const PXAT: TimeForm = TimeForm { unit_ms: 1, is_absolute: true };

    /// Returns the form that an option names.
    pub(crate) fn of_option(word: &[u8]) -> Option<TimeForm> {
        let forms = [("ex", Self::EX), ("px", Self::PX), ("exat", Self::EXAT), ("pxat", Self::PXAT)];
        forms.into_iter().find(|(option, _)| is(word, option)).map(|(_, form)| form)
    }

    /// Returns a time in milliseconds since 1970.
    pub(crate) fn time_ms(self, number: i64, now: ClusterTime, words: &[Vec<u8>]) -> Result<i64, Error> {
        let base_ms = if self.is_absolute { 0 } else { now.0.cast_signed() };
        number
            .checked_mul(self.unit_ms)
            .and_then(|ms| ms.checked_add(base_ms))
            .ok_or_else(|| invalid_time(words))
    }

    /// Parses a positive time. Returns `None` if it has passed.
    pub(crate) fn lifetime(
        self,
        word: &[u8],
        now: ClusterTime,
        words: &[Vec<u8>],
    ) -> Result<Option<Lifetime>, Error> {
        let number = integer(word)?;
        if number <= 0 {
            return Err(invalid_time(words));
        }
        Ok(until(self.time_ms(number, now, words)?, now))
    }
}

/// Returns the lifetime that ends at a time, or after 100 years if that is earlier. Returns `None`
/// if the time has passed.
pub(crate) fn until(time_ms: i64, now: ClusterTime) -> Option<Lifetime> {
    let left_ms = u64::try_from(time_ms).ok()?.checked_sub(now.0)?;
    Ttl::from_ms(left_ms.min(TTL_MS_MAX)).map(Lifetime::Ttl)
}

fn invalid_time(words: &[Vec<u8>]) -> Error {
    format!("ERR invalid expire time in '{}' command", name(words)).into()
}
