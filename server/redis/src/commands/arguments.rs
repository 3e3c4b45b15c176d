//! Numbers, options and times among the arguments of commands.

use crate::error::Error;
use meridian_core::expiry::{ClusterTime, Lifetime, TTL_MS_MAX, Ttl};
use meridian_core::types::plain;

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

/// True if a word is an option, in any case.
pub(crate) fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

/// Returns the name of a command in lower case.
pub(crate) fn name(words: &[Vec<u8>]) -> String {
    String::from_utf8_lossy(&words[0]).to_ascii_lowercase()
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
