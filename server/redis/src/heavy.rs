//! Units that have held up a node's other writes, or have reached a limit. Some libraries hide the
//! error, and try again for ever, so the node tells its operator.

use crate::call::Budget;
use crate::command::Command;
use crate::error::Error;
use crate::reply::Reply;
use crate::table::Action;
use meridian_core::types::Refusal;
use std::time::Duration;

/// Time from which a unit counts as long.
const LONG_TIME: Duration = Duration::from_millis(100);
/// Maximum number of bytes of a key that an operator is shown.
const NAMED_KEY_BYTES_MAX: usize = 128;

/// A command, MULTI or script of which an operator should know.
#[derive(Clone, Debug)]
pub struct HeavyUnit {
    /// The name of the command, or the hash of the script. A MULTI names its first script or write.
    pub command: String,
    /// The database.
    pub database: u8,
    /// The beginning of that command's first key; empty if it has none.
    pub key: String,
    /// The time for which other writes have waited.
    pub took: Duration,
    /// The error, if a limit has undone the unit.
    pub limit: Option<String>,
}

impl HeavyUnit {
    /// Returns the facts about the commands of a unit that has run, unless it was an ordinary one.
    pub(crate) fn of(
        commands: &[Command],
        budget: &Budget,
        error: Option<&Error>,
        took: Duration,
    ) -> Option<HeavyUnit> {
        let is_limit =
            |error: &&Error| budget.is_exceeded || matches!(error, Error::Refused(Refusal::UnitTooLarge(_)));
        let limit = error.filter(is_limit);
        if limit.is_none() && took < LONG_TIME {
            return None;
        }
        let writes = commands.iter().filter(|command| command.spec().writes());
        let named = writes.min_by_key(|command| !matches!(command.spec().action, Action::Script))?;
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
            took,
            limit,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_of_few_rows_is_named_from_100_ms_on() {
        let set = Command::new(3, ["SET", "key", "value"].map(Vec::from).into()).unwrap();
        let (commands, budget) = ([set.clone(), set], Budget::new(1_000, 1_000));
        let named = |ms| HeavyUnit::of(&commands, &budget, None, Duration::from_millis(ms));
        assert!(named(99).is_none());
        let unit = named(100).unwrap();
        assert_eq!((&*unit.command, unit.database, &*unit.key), ("MULTI with SET", 3, "key"));
    }
}
