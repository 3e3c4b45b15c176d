//! The figures of the databases for INFO. They come from the homes.
//!
//! Libraries send INFO on each new connection. So one count runs at a time, its result serves for a
//! while, and an INFO that does not name the section hardly waits for any but the first.

use crate::net::pool::Reservation;
use crate::service::Service;
use crate::service::jobs::WrittenShards;
use futures_util::future::join_all;
use meridian_core::base::name::{DATABASES, DATABASES_ALL};
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Unit};
use meridian_redis::reply::Reply;
use meridian_redis::table::{HOME_KEYSPACE, KEYSPACE};
use meridian_redis::terms::Terms;
use std::collections::BTreeSet;
use std::mem;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// A result serves for this multiple of the time that its count took.
const REST_FACTOR: u32 = 20;
/// Maximum time for which a result serves.
const REST_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum time for which INFO waits for a count. Then it shows the one before.
const WAIT_TIME_MAX: Duration = Duration::from_millis(250);
/// The same for an INFO that names the section, and for the first count.
const NAMED_WAIT_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum time for which a count waits for the home of a queue database, which may be cut off.
const HOME_TIME_MAX: Duration = Duration::from_secs(2);

/// The last count.
#[derive(Default)]
pub(super) struct Keyspace {
    last: Mutex<LastCount>,
    counting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct LastCount {
    /// The beginning of the last attempt, and the time until which it serves.
    times: Option<(Instant, Instant)>,
    /// The result of the last attempt that has succeeded.
    databases: Option<Vec<DatabaseFigures>>,
    /// The databases of the connections that have named the section since the last attempt began.
    selected: BTreeSet<u8>,
}

/// The figures of one database.
#[derive(Clone, Copy, Default)]
pub(super) struct DatabaseFigures {
    pub(super) keys: i64,
    pub(super) expiring: i64,
    pub(super) mean_ttl_ms: i64,
}

impl Keyspace {
    /// Returns the figures of all databases; `None` before the first count.
    pub(super) fn databases(&self) -> Option<Vec<DatabaseFigures>> {
        self.last().databases.clone()
    }

    /// Counts anew if the last count is old, or if the client has named the section.
    pub(super) async fn refresh(self: &Arc<Self>, service: &Service, is_named: bool, database: u8) {
        // Both this and the beginning of a count hold the lock, so a later count has the database.
        let asked = {
            let mut last = self.last();
            last.selected.extend(is_named.then_some(database));
            Instant::now()
        };
        let is_needed = move |keyspace: &Keyspace| {
            keyspace.last().times.is_none_or(|(began, until)| if is_named { began } else { until } < asked)
        };
        if !is_needed(self) {
            return;
        }
        let (keyspace, service) = (self.clone(), service.clone());
        let counted = tokio::spawn(async move {
            let _alone = keyspace.counting.lock().await;
            if is_needed(&keyspace) {
                let (began, selected) = {
                    let mut last = keyspace.last();
                    (Instant::now(), mem::take(&mut last.selected))
                };
                let result = Count { service: &service, selected }.run().await;
                let databases = result.inspect_err(|error| tracing::debug!(error, "cannot count keys")).ok();
                let mut last = keyspace.last();
                last.times = Some((began, Instant::now() + REST_TIME_MAX.min(REST_FACTOR * began.elapsed())));
                last.databases = databases.or_else(|| last.databases.take());
            }
        });
        // Without a count, the databases would look empty.
        let waits = is_named || self.last().times.is_none();
        let _goes_on = timeout(if waits { NAMED_WAIT_TIME_MAX } else { WAIT_TIME_MAX }, counted).await;
    }

    fn last(&self) -> MutexGuard<'_, LastCount> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One count of all databases.
struct Count<'a> {
    service: &'a Service,
    /// See [`LastCount::selected`].
    selected: BTreeSet<u8>,
}

impl Count<'_> {
    /// Counts in this region, and fails if one of its homes does not answer. If a client has named
    /// the section, the queue databases are then counted at their homes too, because another holder
    /// may lack the newest writes.
    async fn run(&self) -> Result<Vec<DatabaseFigures>, String> {
        let mut databases = self.ask(KEYSPACE, 0..DATABASES_ALL).await?;
        // A plain INFO must not wait for another region.
        if self.selected.is_empty() {
            return Ok(databases);
        }
        // Asking would give an unused database a home.
        let is_used =
            |number: &u8| databases[usize::from(*number)].keys > 0 || self.selected.contains(number);
        let used = Vec::from_iter((DATABASES..DATABASES_ALL).filter(is_used));
        let ask = |&number: &u8| timeout(HOME_TIME_MAX, self.ask(HOME_KEYSPACE, number..number + 1));
        for (&number, answer) in used.iter().zip(join_all(used.iter().map(ask)).await) {
            // Where no home answers, the count of this region stays.
            match answer.unwrap_or_else(|_| Err(format!("no answer in {HOME_TIME_MAX:?}"))) {
                Ok(figures) => databases[usize::from(number)] = figures[0],
                Err(error) => tracing::debug!(database = number, error, "cannot count keys at the home"),
            }
        }
        Ok(databases)
    }

    /// Runs a command in each of these databases. Returns the reason if one gives no figures.
    async fn ask(&self, name: &str, databases: Range<u8>) -> Result<Vec<DatabaseFigures>, String> {
        let unit = |database| {
            Unit::Command(Command::of_node(database, vec![name.into()]).expect("the command exists"))
        };
        let terms = Arc::new(Terms::unlimited(self.service.limits.value_bytes_max));
        let mut job = Job { units: databases.map(unit).collect(), terms, shards: None };
        let mut replies = Vec::new();
        while !job.units.is_empty() {
            let (written, memory) = (&mut WrittenShards::default(), &mut Reservation::default());
            let answer = self.service.run_job(&mut job, written, memory, &AtomicBool::new(false)).await;
            replies.extend(answer.map_err(|error| error.problem.detail)?);
        }
        replies.iter().map(|reply| figures(reply).ok_or_else(|| format!("the reply is {reply:?}"))).collect()
    }
}

/// Adds up a reply, which has three numbers from each home.
fn figures(reply: &Reply) -> Option<DatabaseFigures> {
    let Reply::Array(numbers) = reply else { return None };
    let mut all = DatabaseFigures::default();
    let mut ttl_ms = 0.0;
    for part in numbers.chunks(3) {
        let [Reply::Integer(keys), Reply::Integer(expiring), Reply::Integer(mean_ms)] = part else {
            return None;
        };
        all.keys += keys;
        all.expiring += expiring;
        ttl_ms += *expiring as f64 * *mean_ms as f64;
    }
    Some(DatabaseFigures { mean_ttl_ms: (ttl_ms / all.expiring.max(1) as f64) as i64, ..all })
}
