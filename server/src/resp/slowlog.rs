//! The last slow commands of a port, and the command SLOWLOG. It keeps keys, but no values.

use super::subcommands::{bad_subcommand, subcommand};
use crate::auth::audit::Act;
use crate::auth::{Caller, Right};
use meridian_core::base::name::Bucket;
use meridian_core::types::plain::integer;
use meridian_redis::error::Error;
use meridian_redis::reply::Reply;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Time from which a command counts as slow, as by default in Redis.
pub(super) const SLOW: Duration = Duration::from_millis(10);
/// Maximum number of entries. A new one replaces the oldest.
pub(super) const ENTRIES_MAX: usize = 128;
/// Number of entries that SLOWLOG GET returns without a count.
const COUNT_DEFAULT: usize = 10;

/// The last slow commands.
#[derive(Default)]
pub(super) struct SlowLog(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    next_id: i64,
    /// The commands with their ids, newest first.
    commands: VecDeque<(i64, SlowCommand)>,
}

/// A slow command, or the first one on data of a slow pipeline.
pub(super) struct SlowCommand {
    pub(super) wall_ms: u64,
    pub(super) time: Duration,
    pub(super) name: String,
    pub(super) database: u8,
    /// The beginning of the first key.
    pub(super) key: Option<Vec<u8>>,
    pub(super) arguments: usize,
    /// The number of other commands that were answered with it.
    pub(super) others: usize,
    pub(super) client: SocketAddr,
    pub(super) client_name: String,
}

impl SlowLog {
    /// Adds an entry.
    pub(super) fn add(&self, command: SlowCommand) {
        let Entries { next_id, commands } = &mut *self.lock();
        commands.truncate(ENTRIES_MAX - 1);
        commands.push_front((*next_id, command));
        *next_id += 1;
    }

    /// Answers SLOWLOG.
    pub(super) fn answer(&self, caller: &Caller, words: &[Vec<u8>]) -> Result<Reply, Error> {
        let (name, arguments) = subcommand(words);
        let right = if name == "reset" { Right::Operate } else { Right::Monitor };
        caller.may(right).map_err(|denial| format!("NOPERM {denial}"))?;
        let count = match (name.as_str(), arguments) {
            ("len", []) => return Ok(Reply::count(self.lock().commands.len())),
            ("reset", []) => {
                self.lock().commands.clear();
                Act::begin(caller, "reset slow log", "").end(None::<&str>);
                return Ok(Reply::OK);
            }
            ("get", []) => COUNT_DEFAULT,
            ("get", [count]) => match integer(count) {
                Some(count @ -1..) => count.try_into().unwrap_or(ENTRIES_MAX),
                _ => return Err(Error::of("ERR count should be greater than or equal to -1")),
            },
            _ => return Err(bad_subcommand(words, &["get", "len", "reset"])),
        };
        let entries = self.lock();
        Ok(Reply::Array(entries.commands.iter().take(count).map(|(id, it)| it.reply(*id, caller)).collect()))
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SlowCommand {
    /// Returns the entry, with the key if the caller may read it.
    fn reply(&self, id: i64, caller: &Caller) -> Reply {
        let bucket = Bucket::of_database(self.database);
        let key = self.key.clone().filter(|key| caller.may(Right::Read(&bucket, key)).is_ok());
        let hidden = self.arguments - usize::from(key.is_some());
        let mut words = vec![Reply::bulk(self.name.clone())];
        words.extend(key.map(Reply::Bulk));
        for (count, rest) in [(hidden, "arguments"), (self.others, "commands in the pipeline")] {
            words.extend((count > 0).then(|| Reply::bulk(format!("... ({count} more {rest})"))));
        }
        Reply::Array(vec![
            Reply::Integer(id),
            Reply::Integer((self.wall_ms / 1_000).cast_signed()),
            Reply::Integer(self.time.as_micros() as i64),
            Reply::Array(words),
            Reply::bulk(self.client.to_string()),
            Reply::bulk(self.client_name.clone()),
        ])
    }
}
