//! The cache of one client: CLIENT TRACKING, the keys that its commands read, and the invalidations
//! that it is sent.
//!
//! A key is tracked before its read runs, and invalidations are sent only between jobs. So one that
//! concerns a reply always follows it.

use super::tracked::{CacheInbox, Invalidation, TrackedKeys};
use crate::service::jobs::WrittenShards;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use meridian_core::base::name::Key;
use meridian_redis::command::Command;
use meridian_redis::error::{Error, quoted};
use meridian_redis::reply::Reply;
use meridian_redis::table::{Action, Keys};
use meridian_redis::terms::Terms;
use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum number of prefixes of a client that tracks keys with `BCAST`. More are refused.
const PREFIXES_MAX: usize = 64;
/// Time for which an invalidation may wait for the reply to a command.
const DELAY_MAX: Duration = Duration::from_millis(250);

/// The keys of which a client hears.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TrackingMode {
    /// Those that it has read.
    #[default]
    Reads,
    /// Those that it has read after CLIENT CACHING YES.
    OptIn,
    /// Those that it has not read after CLIENT CACHING NO.
    OptOut,
    /// All that have one of its prefixes.
    Broadcast,
}

/// The options of CLIENT TRACKING ON.
#[derive(Clone, Default)]
pub(super) struct TrackingOptions {
    pub(super) mode: TrackingMode,
    /// True if the client does not hear of its own writes.
    pub(super) is_noloop: bool,
    prefixes: Vec<Vec<u8>>,
}

/// The cache of a client that tracks keys.
pub(super) struct Tracking<'a> {
    table: &'a TrackedKeys,
    pub(super) options: TrackingOptions,
    terms: Arc<Terms>,
    number: u64,
    inbox: Arc<CacheInbox>,
    /// One bit for each database that the client has used.
    databases: u32,
    /// True after CLIENT CACHING, until the next command or MULTI has ended.
    is_excepted: bool,
    unanswered: UnansweredKeys,
}

/// The keys of the commands whose replies are not known yet.
#[derive(Default)]
struct UnansweredKeys {
    /// True if one of them is a flush, which drops the cache also with `NOLOOP`.
    has_flush: bool,
    /// The hashes of those that are read, and one bit for each database of them.
    read: Vec<u64>,
    databases: u32,
    /// Those that are written. The home's news of them may arrive after the reply.
    written: Vec<Invalidation>,
}

impl TrackingOptions {
    /// Parses the words after ON or OFF.
    pub(super) fn parse(mut words: &[Vec<u8>]) -> Result<TrackingOptions, Error> {
        let (mut options, mut modes) = (TrackingOptions::default(), Vec::new());
        while let Some(word) = words.split_off_first() {
            match &word.to_ascii_lowercase()[..] {
                b"bcast" => modes.push(TrackingMode::Broadcast),
                b"optin" => modes.push(TrackingMode::OptIn),
                b"optout" => modes.push(TrackingMode::OptOut),
                b"noloop" => options.is_noloop = true,
                b"prefix" => options.prefixes.push(words.split_off_first().ok_or(Error::SYNTAX)?.clone()),
                b"redirect" => {
                    return Err(Error::of(
                        "ERR REDIRECT is not supported: use RESP3, in which the same connection gets the invalidations",
                    ));
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        options.mode = modes.first().copied().unwrap_or_default();
        let is_broadcast = modes.contains(&TrackingMode::Broadcast);
        if !is_broadcast && !options.prefixes.is_empty() {
            return Err(Error::of("ERR PREFIX option requires BCAST mode to be enabled"));
        } else if modes.iter().any(|mode| *mode != options.mode) {
            return Err(Error::of(if is_broadcast {
                "ERR OPTIN and OPTOUT are not compatible with BCAST"
            } else {
                "ERR You can't use both OPTIN and OPTOUT"
            }));
        } else if is_broadcast && options.prefixes.is_empty() {
            options.prefixes.push(Vec::new());
        }
        Ok(options)
    }

    /// Adds the prefixes of the options that a client has had so far, and checks all.
    pub(super) fn following(mut self, earlier: Option<&TrackingOptions>) -> Result<TrackingOptions, Error> {
        if earlier.is_some_and(|earlier| earlier.mode != self.mode) {
            return Err(Error::of(
                "ERR You can't switch the mode before disabling tracking for this client, and then re-enabling it with a different mode.",
            ));
        }
        self.prefixes.extend(earlier.iter().flat_map(|earlier| earlier.prefixes.clone()));
        self.prefixes.sort_unstable();
        self.prefixes.dedup();
        if self.prefixes.len() > PREFIXES_MAX {
            return Err(format!("ERR too many prefixes: the limit is {PREFIXES_MAX}").into());
        } else if let Some([short, long]) =
            self.prefixes.array_windows().find(|[short, long]| long.starts_with(short))
        {
            let (long, short) = (quoted(long), quoted(short));
            return Err(format!("ERR Prefix '{long}' overlaps with another provided prefix '{short}'. Prefixes for a single client must not overlap.").into());
        }
        self.prefixes
            .iter()
            .filter(|prefix| !prefix.is_empty())
            .try_for_each(|prefix| Key::new(prefix).map(drop))?;
        Ok(self)
    }
}

/// Answers CLIENT TRACKINGINFO.
pub(super) fn describe(tracking: Option<&Tracking<'_>>) -> Reply {
    let mut flags = vec![if tracking.is_some() { "on" } else { "off" }];
    if let Some(Tracking { options, is_excepted, .. }) = tracking {
        flags.extend(match (options.mode, is_excepted) {
            (TrackingMode::Reads, _) => &[][..],
            (TrackingMode::Broadcast, _) => &["bcast"],
            (TrackingMode::OptIn, false) => &["optin"],
            (TrackingMode::OptIn, true) => &["optin", "caching-yes"],
            (TrackingMode::OptOut, false) => &["optout"],
            (TrackingMode::OptOut, true) => &["optout", "caching-no"],
        });
        flags.extend(options.is_noloop.then_some("noloop"));
    }
    let prefixes = tracking.iter().flat_map(|it| it.options.prefixes.clone()).map(Reply::Bulk);
    Reply::Map(vec![
        (Reply::bulk("flags"), Reply::Set(flags.into_iter().map(Reply::bulk).collect())),
        (Reply::bulk("redirect"), Reply::Integer(if tracking.is_some() { 0 } else { -1 })),
        (Reply::bulk("prefixes"), Reply::Array(prefixes.collect())),
    ])
}

impl<'a> Tracking<'a> {
    /// Begins with an empty cache.
    pub(super) fn new(
        table: &'a TrackedKeys,
        options: TrackingOptions,
        terms: Arc<Terms>,
        database: u8,
    ) -> Self {
        let (inbox, unanswered) = (Arc::default(), UnansweredKeys::default());
        // A broadcast names the keys of all databases.
        let databases = if options.mode == TrackingMode::Broadcast { u32::MAX } else { 1 << database };
        let mut tracking =
            Tracking { table, options, terms, number: 0, inbox, databases, is_excepted: false, unanswered };
        tracking.begin_anew();
        tracking
    }

    /// Takes other options of the same mode. With new prefixes, the cache is dropped.
    pub(super) fn set_options(&mut self, options: TrackingOptions) {
        if mem::replace(&mut self.options, options).prefixes != self.options.prefixes {
            self.inbox.drop_all();
        }
    }

    /// Forgets what the cache has.
    fn begin_anew(&mut self) {
        let (earlier, is_broadcast) = (self.number, self.options.mode == TrackingMode::Broadcast);
        self.inbox =
            CacheInbox::new(is_broadcast.then(|| (self.terms.clone(), self.options.prefixes.clone())));
        self.number = self.table.open(&self.inbox, self.databases);
        self.table.close(earlier);
    }

    /// Answers CLIENT CACHING.
    pub(super) fn except(tracking: Option<&mut Tracking<'_>>, word: &[u8]) -> Result<(), Error> {
        let error = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled";
        let tracking = tracking.ok_or(Error::of(error))?;
        match (&word.to_ascii_lowercase()[..], tracking.options.mode) {
            (b"yes", TrackingMode::OptIn) | (b"no", TrackingMode::OptOut) => tracking.is_excepted = true,
            (b"yes", _) => {
                return Err(Error::of(
                    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
                ));
            }
            (b"no", _) => {
                return Err(Error::of(
                    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
                ));
            }
            _ => return Err(Error::SYNTAX),
        }
        Ok(())
    }

    /// Takes note of the client's next command; `None` if it is invalid. Of a script, the declared
    /// keys count as read.
    pub(super) fn note(&mut self, command: Option<&Command>, is_in_multi: bool) {
        let Some(command) = command else {
            self.is_excepted &= is_in_multi;
            return;
        };
        let (spec, database) = (command.spec(), command.database());
        let keys = command.keys().filter(|key| self.terms.may_read(database, key));
        let is_tracked = match self.options.mode {
            TrackingMode::OptIn => self.is_excepted,
            TrackingMode::OptOut => !self.is_excepted,
            TrackingMode::Reads | TrackingMode::Broadcast => true,
        };
        if let Action::Write(_) | Action::Remove(_) = spec.action {
            self.unanswered.has_flush |= self.options.is_noloop && spec.keys == Keys::Database;
            let keys = keys.filter(|_| !self.options.is_noloop).filter_map(|key| Key::new(key).ok());
            self.unanswered.written.extend(keys.map(|key| Invalidation { database, key, cause: None }));
        } else if is_tracked && spec.name != "watch" {
            for key in keys {
                self.unanswered.databases |= 1 << database;
                if self.options.mode != TrackingMode::Broadcast {
                    self.unanswered.read.push(self.table.hash(database, key));
                }
            }
        }
        let goes_on = if is_in_multi {
            !matches!(spec.name, "exec" | "discard")
        } else {
            matches!(spec.name, "multi" | "client")
        };
        self.is_excepted &= goes_on;
    }

    /// Tracks the keys that the next job may read. Returns the push for the case that it takes long
    /// while an invalidation waits. The invalidation still follows its replies.
    pub(super) fn begin_job(&mut self) -> BoxFuture<'static, Reply> {
        self.databases |= self.unanswered.databases;
        self.table.track(self.number, &self.inbox, &self.unanswered.read, self.unanswered.databases);
        let inbox = self.inbox.clone();
        let overdue = async move {
            inbox.filled().await;
            sleep(DELAY_MAX).await;
            push(Reply::Null)
        };
        overdue.boxed()
    }

    /// Waits for an invalidation.
    pub(super) async fn filled(&self) {
        self.inbox.filled().await;
    }

    /// Returns the pushes for the client, while no job is under way. `terms` are its rights now;
    /// `None` if its token has ended. The commands of an open MULTI are still to run.
    pub(super) fn take_pushes(
        &mut self,
        terms: Option<&Arc<Terms>>,
        written: &WrittenShards,
        has_queued: bool,
    ) -> Vec<Reply> {
        let answered = if has_queued { UnansweredKeys::default() } else { mem::take(&mut self.unanswered) };
        let own = answered.written;
        let taken = self.inbox.take();
        let has_other_rights = terms.map_or(!taken.keys.is_empty(), |terms| *terms != self.terms);
        if taken.is_all || answered.has_flush || has_other_rights {
            self.terms = terms.unwrap_or(&self.terms).clone();
            self.begin_anew();
            return vec![push(Reply::Null)];
        }
        let is_foreign = |it: &Invalidation| {
            !self.options.is_noloop || !it.cause.is_some_and(|delta| written.has_recent(delta))
        };
        let changed = taken.keys.into_iter().filter(is_foreign);
        let named = |key: &Key| Reply::bulk(key.as_bytes());
        if self.options.mode == TrackingMode::Broadcast {
            let keys: BTreeSet<Key> = changed.map(|it| it.key).collect();
            return Vec::from_iter(
                (!keys.is_empty()).then(|| push(Reply::Array(keys.iter().map(named).collect()))),
            );
        }
        // Another key may have the hash of a tracked one.
        let may_read = |it: &Invalidation| self.terms.may_read(it.database, it.key.as_bytes());
        let is_cached = |it: &Invalidation| {
            self.table.untrack(self.number, self.table.hash(it.database, it.key.as_bytes()))
        };
        changed
            .chain(own)
            .filter(may_read)
            .filter(is_cached)
            .map(|it| push(Reply::Array(vec![named(&it.key)])))
            .collect()
    }
}

impl Drop for Tracking<'_> {
    fn drop(&mut self) {
        self.table.close(self.number);
    }
}

/// Returns the push for a list of keys, or with a null for all.
fn push(keys: Reply) -> Reply {
    Reply::Push(vec![Reply::bulk("invalidate"), keys])
}
