//! The times of backups, and the time that a user names with `--at`.

use meridian_api::input;
use std::time::Duration;
use time::{Date, UtcDateTime};

const EXPECTED: &str = "expected `now`, a time like `10m ago`, or a date like 2027-01-05T14:30:00Z";
/// Maximum time by which `--at` may lie ahead, as by another machine's clock.
const AHEAD_MAX: Duration = Duration::from_secs(60);

/// Returns the text of a time, in whole seconds.
pub(super) fn format(time: UtcDateTime) -> String {
    format!("{}T{:02}:{:02}:{:02}Z", time.date(), time.hour(), time.minute(), time.second())
}

/// Returns the milliseconds since 1970.
pub(super) fn to_ms(time: UtcDateTime) -> u64 {
    (time.unix_timestamp_nanos() / 1_000_000).try_into().unwrap_or_default()
}

/// Returns the time since a date; `None` if the date is invalid or lies ahead.
pub(super) fn age(date: &str) -> Option<Duration> {
    (UtcDateTime::now() - parse_date(date)?).try_into().ok()
}

/// Parses the value of `--at`.
pub(super) fn parse_argument(text: &str) -> Result<UtcDateTime, String> {
    let (now, word) = (UtcDateTime::now(), input::word(text));
    let time = match word.strip_suffix("ago") {
        Some(_) => {
            let past = input::duration(text.trim()[..text.trim().len() - 3].trim(), None).ok();
            past.and_then(|past| now.checked_sub(past.try_into().ok()?))
        }
        None if word == "now" => Some(now),
        None => parse_date(text),
    };
    match time.ok_or(EXPECTED)? {
        // Such a time is mostly a local one, and the newest backup would have the mistake.
        time if time > now + AHEAD_MAX => {
            Err(format!("it is {} now: a date without an offset like +01:00 is taken as UTC", format(now)))
        }
        time => Ok(time),
    }
}

/// Parses a date with an optional time and offset, or the name of a backup's folder.
pub(super) fn parse_date(text: &str) -> Option<UtcDateTime> {
    let text = text.trim().to_ascii_uppercase();
    let in_utc = text.strip_suffix('Z').or(text.strip_suffix("UTC"));
    let text = in_utc.unwrap_or(&text).trim_end();
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let (time, offset) = match time.find(['+', '-']).filter(|_| time.contains(':')) {
        Some(sign) if in_utc.is_none() => (&time[..sign], parse_offset(&time[sign..])?),
        _ => (time, time::Duration::ZERO),
    };
    let (time, fraction) = time.trim().split_once(['.', ',']).unwrap_or((time.trim(), "0"));
    let fraction = Duration::from_secs_f64(format!("0.{fraction}").parse().ok().filter(|it| *it < 1.0)?);
    let (hour, minute, second) = match numbers(time)?[..] {
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let (year, rest) = date.split_once('-').filter(|(year, _)| year.len() == 4)?;
    let [month, day] = numbers(rest)?[..] else { return None };
    let date = Date::from_calendar_date(year.parse().ok()?, month.try_into().ok()?, day).ok()?;
    date.with_hms(hour, minute, second)
        .ok()?
        .as_utc()
        .checked_add(fraction.try_into().ok()?)?
        .checked_sub(offset)
}

/// Parses `+01`, `+0100` or `-01:30`.
fn parse_offset(text: &str) -> Option<time::Duration> {
    let digits = text[1..].replace(':', "");
    let number: u16 = digits.parse().ok()?;
    let (hours, minutes) = if digits.len() > 2 { (number / 100, number % 100) } else { (number, 0) };
    let offset =
        (hours < 24 && minutes < 60).then(|| time::Duration::minutes((hours * 60 + minutes).into()))?;
    Some(if text.starts_with('-') { -offset } else { offset })
}

fn numbers(text: &str) -> Option<Vec<u8>> {
    text.split(['-', ':']).map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_forms_of_a_time_are_understood_and_others_are_refused() {
        for text in [
            "2021-01-05T14:30:00Z",
            "2021-01-05T14-30-00Z",
            " 2021-01-05 14:30\n",
            "2021-01-05t14:30:00.25z",
            "2021-01-05 14:30:00 UTC",
            "2021-01-05T15:30:00+01:00",
            "2021-01-05 09:00:00 -0530",
            "2021-01-05 16:30:00,5+02",
        ] {
            assert_eq!(parse_argument(text).map(format).as_deref(), Ok("2021-01-05T14:30:00Z"), "{text}");
        }
        assert_eq!(parse_argument("2021-01-05").map(format).as_deref(), Ok("2021-01-05T00:00:00Z"));
        for (text, minutes) in [("now", 0), ("10m ago", 10), ("10 minutes ago", 10), ("1h30m AGO", 90)] {
            let time = parse_argument(text).unwrap();
            assert_eq!((UtcDateTime::now() - time).whole_minutes(), minutes, "{text}");
        }
        for text in [
            "",
            "10m",
            "10 ago",
            "1M ago",
            "14:30",
            "05-01-2021",
            "2021-02-30",
            "2021-01-05 14:30 CET",
            "9999-01-01",
        ] {
            assert!(parse_argument(text).is_err(), "{text}");
        }
    }
}
