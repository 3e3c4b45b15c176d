//! Units that have held up a node's other writes, or have reached a limit. Some libraries hide the
//! error, and try again for ever, so the node tells its operator.

use crate::call::Budget;
use crate::codec;
use crate::command::Command;
use crate::error::Error;
use crate::reply::Reply;
use crate::table::Action;
use meridian_core::types::Refusal;
use std::time::{Duration, Instant};

/// Time from which a unit counts as long.
const LONG_TIME: Duration = Duration::from_millis(100);
/// Maximum number of bytes of a key that an operator is shown.
const NAMED_KEY_BYTES_MAX: usize = 128;

/// A command, MULTI or script of which an operator may have to know.
#[derive(Clone, Debug)]
pub struct HeavyUnit {
    /// The name of the command, or the hash of the script. A MULTI names its largest script, or
    /// else its largest write.
    pub command: String,
    /// The database.
    pub database: u8,
    /// The beginning of that command's first key; empty if it has none.
    pub key: String,
    /// The error, if a limit has undone the unit.
    pub limit: Option<String>,
    time: UnitTime,
}

/// The time of a unit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitTime {
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
    /// True if it has written so much that storing the rows holds other writes up further.
    pub(crate) is_large: bool,
}

impl HeavyUnit {
    /// Returns the facts about the commands of a unit that has run, unless it was an ordinary one.
    pub(crate) fn of(
        commands: &[Command],
        budget: &Budget,
        error: Option<&Error>,
        time: UnitTime,
    ) -> Option<HeavyUnit> {
        let is_limit =
            |error: &&Error| budget.is_exceeded || matches!(error, Error::Refused(Refusal::UnitTooLarge(_)));
        let limit = error.filter(is_limit);
        if limit.is_none() && !time.is_large && time.ended - time.began < LONG_TIME {
            return None;
        }
        let weight = |command: &&Command| {
            (matches!(command.spec().action, Action::Script), codec::size(command.words()))
        };
        // Of equal ones, `max_by_key` takes the last.
        let named = commands.iter().rev().filter(|command| command.spec().writes()).max_by_key(weight)?;
        let named = named.with_script(commands).ok()?;
        let prefix = if commands.len() > 1 { "MULTI with " } else { "" };
        let limit = limit.map(|error| match Reply::from(error.clone()) {
            Reply::Error(text) => text,
            _ => unreachable!("the reply for an error is one"),
        });
        let key = named.keys().next().map_or(&[][..], |key| &key[..key.len().min(NAMED_KEY_BYTES_MAX)]);
        Some(HeavyUnit {
            command: format!("{prefix}{}", named.describe()),
            database: named.database(),
            key: String::from_utf8_lossy(key).into_owned(),
            limit,
            time,
        })
    }

    /// Returns the time for which other writes have waited, given the moment at which the unit was
    /// durable. Returns `None` if that was short, and the unit has reached no limit.
    pub fn notable_time(&self, durable: Instant) -> Option<Duration> {
        let UnitTime { began, ended, is_large } = self.time;
        let took = if is_large { durable } else { ended } - began;
        (took >= LONG_TIME || self.limit.is_some()).then_some(took)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_named_by_its_largest_write_from_100_ms_on_and_a_large_one_counts_until_it_is_durable() {
        let command = |text: &str| Command::new(3, text.split(' ').map(Vec::from).collect()).unwrap();
        let commands = ["SET small 1", "SADD large a b c", "SADD equal a b c"].map(command);
        let began = Instant::now();
        let after = |ms| began + Duration::from_millis(ms);
        let unit = |ended_ms, is_large| {
            let time = UnitTime { began, ended: after(ended_ms), is_large };
            HeavyUnit::of(&commands, &Budget::new(1_000, 1_000), None, time)
        };
        let named = unit(100, false).unwrap();
        assert_eq!((&*named.command, named.database, &*named.key), ("MULTI with SADD", 3, "large"));
        let notable_ms = |ended_ms, is_large, durable_ms| {
            Some(unit(ended_ms, is_large)?.notable_time(after(durable_ms))?.as_millis())
        };
        assert_eq!([notable_ms(99, false, 500), notable_ms(100, false, 500)], [None, Some(100)]);
        assert_eq!([notable_ms(5, true, 99), notable_ms(5, true, 100)], [None, Some(100)]);
    }
}
