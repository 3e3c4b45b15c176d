//! The keys that have changed in the source, by its keyspace notifications.

use super::copy::Copier;
use super::link::Link;
use super::read::{PAGE_LENGTH, take_strings};
use std::collections::BTreeSet;
use std::mem;

/// Memory of the waiting names at which the scan pauses to copy them.
const WAITING_BYTES_HIGH: usize = 16 << 20;
/// Maximum memory of the waiting names. At more the import fails.
const WAITING_BYTES_MAX: usize = 256 << 20;
const NAME_OVERHEAD_BYTES: usize = 64;
/// Commands that change keys without a notification.
const SILENT_COMMANDS: [&str; 3] = ["flushall", "flushdb", "swapdb"];

pub(super) struct Follower<'a> {
    link: Link<'a>,
    /// The class of channels: `E` has the key in the message, and `K` in the channel.
    class: char,
    /// Databases and names of the keys to copy again.
    waiting: BTreeSet<(u32, Vec<u8>)>,
    waiting_bytes: usize,
    /// The source's counts of [`SILENT_COMMANDS`] before the subscription.
    silent_calls: Vec<String>,
}

impl<'a> Follower<'a> {
    /// Subscribes to the changes of one database, or of all.
    pub(super) fn subscribe(mut link: Link<'a>, database: Option<u32>) -> Result<Follower<'a>, String> {
        let flags = flags(&mut link)?.unwrap_or_else(|| {
            eprintln!(
                "meridian: warning: the source refuses CONFIG GET: changes are followed only if its \
                 notify-keyspace-events has E and A"
            );
            "EA".into()
        });
        let class = if flags.contains('K') && !flags.contains('E') { 'K' } else { 'E' };
        let missing: String = [class, 'A'].iter().filter(|flag| !flags.contains(**flag)).collect();
        if !missing.is_empty() {
            return Err(link.failed(&format_args!(
                "--follow needs its keyspace notifications: \
                 run `CONFIG SET notify-keyspace-events {flags}{missing}` there"
            )));
        }
        let silent_calls = silent_calls(&mut link)?;
        let channel = if class == 'E' { "keyevent" } else { "keyspace" };
        let database = database.map_or("*".into(), |number| number.to_string());
        link.call(&[b"PSUBSCRIBE", format!("__{channel}@{database}__:*").as_bytes()])?;
        Ok(Follower { link, class, waiting: BTreeSet::new(), waiting_bytes: 0, silent_calls })
    }

    /// Takes the notifications of all changes up to now. Returns true if many keys are waiting.
    pub(super) fn listen(&mut self) -> Result<bool, String> {
        self.link.queue(&[b"PING"]);
        loop {
            let mut reply = self.link.receive().map_err(|error| lost(&error))?;
            let name = match take_strings(&mut reply).as_deref() {
                Some([kind, _]) if kind == b"pong" => return Ok(self.waiting_bytes > WAITING_BYTES_HIGH),
                Some([_, _, channel, message]) => self.changed_key(channel, message),
                _ => return Err(lost(&self.link.unexpected(&reply))),
            };
            // Any client can publish on a channel that matches the pattern and names no database.
            let Some(name) = name else { continue };
            let bytes = name.1.len() + NAME_OVERHEAD_BYTES;
            self.waiting_bytes += if self.waiting.insert(name) { bytes } else { 0 };
            if self.waiting_bytes > WAITING_BYTES_MAX {
                return Err(lost("the source changes faster than its keys are copied"));
            }
        }
    }

    /// Copies the keys that are waiting. Returns false if there were none.
    pub(super) fn copy_waiting(&mut self, copier: &mut Copier<'_>) -> Result<bool, String> {
        let mut waiting = mem::take(&mut self.waiting);
        let had_keys = mem::take(&mut self.waiting_bytes) > 0;
        while let Some(&(database, _)) = waiting.first() {
            let mut keys = Vec::new();
            while keys.len() < PAGE_LENGTH && waiting.first().is_some_and(|next| next.0 == database) {
                keys.extend(waiting.pop_first().map(|(_, key)| key));
            }
            copier.select(database)?;
            copier.copy(&keys, true)?;
            self.listen()?;
        }
        Ok(had_keys)
    }

    /// Fails if keys may have changed without a notification. `source` is not subscribed.
    pub(super) fn check(&self, source: &mut Link<'_>) -> Result<(), String> {
        if flags(source)?.is_some_and(|flags| !flags.contains(self.class) || !flags.contains('A')) {
            return Err(lost("notify-keyspace-events of the source has changed"));
        }
        if silent_calls(source)? != self.silent_calls {
            return Err(lost("the source has run FLUSHALL, FLUSHDB or SWAPDB, which name no keys"));
        }
        Ok(())
    }

    fn changed_key(&self, channel: &[u8], message: &[u8]) -> Option<(u32, Vec<u8>)> {
        let rest = channel.get("__keyevent@".len()..)?;
        let (number, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'_')?);
        let key = if self.class == 'E' { message } else { rest.strip_prefix(b"__:")? };
        Some((str::from_utf8(number).ok()?.parse().ok()?, key.to_vec()))
    }
}

/// Returns `notify-keyspace-events`, or `None` if the server does not tell it.
fn flags(link: &mut Link<'_>) -> Result<Option<String>, String> {
    let mut reply = link.try_call(&[b"CONFIG", b"GET", b"notify-keyspace-events"])?;
    let flags = take_strings(&mut reply).map(|mut words| words.pop().unwrap_or_default());
    Ok(flags.map(|flags| String::from_utf8_lossy(&flags).into()))
}

/// Returns texts like `cmdstat_flushdb:calls=2`.
fn silent_calls(link: &mut Link<'_>) -> Result<Vec<String>, String> {
    let statistics = link.info("commandstats")?;
    let calls = |name| {
        let start = format!("cmdstat_{name}:");
        let calls = statistics.split([',', '\n']).find(|part| part.starts_with(&start));
        calls.filter(|calls| !calls.ends_with("=0")).map(String::from)
    };
    Ok(SILENT_COMMANDS.into_iter().filter_map(calls).collect())
}

fn lost(cause: &str) -> String {
    format!("notifications were lost, so the target may keep keys that the source has deleted: {cause}")
}
