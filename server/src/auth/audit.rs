//! The audit log and the request log: events of the node's log with targets of their own.
//!
//! Texts of clients are string fields, which both formats of the log quote and escape.

use super::caller::Caller;
use super::grant::SECRET_PREFIX;
use crate::node::clock;
use meridian_core::base::name::Bucket;
use std::borrow::Cow;
use std::fmt::Display;
use std::sync::{Mutex, OnceLock, PoisonError};

/// Target of administrative acts and refusals.
pub const AUDIT: &str = "audit";
/// Target of the request log.
pub const REQUEST: &str = "request";
/// Maximum number of refusals in the audit log in a second. Further ones are only counted.
const REFUSALS_MAX: u32 = 10;
/// Maximum length of a client's text in the log, in bytes. The rest is left out.
const TEXT_BYTES_MAX: usize = 512;

/// The `admin.token` of this process, if no prefix marks it as a secret.
static UNMARKED_SECRET: OnceLock<String> = OnceLock::new();

/// Runs an administrative act, and logs it with its outcome.
///
/// # Errors
/// Those of `work`.
pub async fn act<T, E: Display>(
    caller: &Caller,
    action: &str,
    subject: &str,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let act = Act::begin(caller, action, subject);
    let result = work.await;
    act.end(result.as_ref().err());
    result
}

/// An act that is logged when it is dropped. If the client leaves before the end, the outcome is
/// `unknown`.
pub struct Act<'a> {
    caller: Cow<'a, Caller>,
    action: &'a str,
    subject: Cow<'a, str>,
    keys: Option<usize>,
    outcome: Option<String>,
}

impl<'a> Act<'a> {
    /// Begins an act that the caller has the right to.
    pub fn begin(caller: &'a Caller, action: &'a str, subject: &'a str) -> Self {
        Act { caller: Cow::Borrowed(caller), action, subject: subject.into(), keys: None, outcome: None }
    }

    /// Begins an act that goes on in the stream of an answer.
    pub fn begin_owned(caller: Caller, action: &'a str, subject: String) -> Self {
        Act { caller: Cow::Owned(caller), action, subject: subject.into(), keys: None, outcome: None }
    }

    /// Records the number of keys that the act has changed.
    pub fn set_keys(&mut self, keys: usize) {
        self.keys = Some(keys);
    }

    /// Ends the act, with an error if it has failed.
    pub fn end(mut self, error: Option<impl Display>) {
        self.outcome.replace(error.map_or_else(|| "done".into(), |error| format!("failed: {error}")));
    }
}

impl Drop for Act<'_> {
    fn drop(&mut self) {
        let outcome = self.outcome.as_deref().unwrap_or("unknown");
        tracing::info!(target: AUDIT, caller = %self.caller, subject = &*self.subject, keys = self.keys, outcome, "{}", self.action);
    }
}

/// Logs the databases that scripts have flushed, given as one bit for each. Only the node that runs
/// a script knows that, and it may not know the client.
pub fn script_flushes(databases: u32) {
    if databases != 0 {
        let flushed = (0..u32::BITS as u8).filter(|database| databases & (1 << database) != 0);
        let buckets = Vec::from_iter(flushed.map(Bucket::of_database));
        let subject = Vec::from_iter(buckets.iter().map(Bucket::as_str)).join(",");
        tracing::info!(target: AUDIT, caller = %"script", subject, outcome = "done", "flush");
    }
}

/// Counts a refusal. If it may be logged, returns the number of those that were left out before it.
pub fn count_refusal() -> Option<u64> {
    static REFUSALS: Mutex<Refusals> = Mutex::new(Refusals { second: 0, logged: 0, skipped: 0 });
    REFUSALS.lock().unwrap_or_else(PoisonError::into_inner).count(clock::mono_ms() / 1_000)
}

struct Refusals {
    second: u64,
    logged: u32,
    skipped: u64,
}

impl Refusals {
    fn count(&mut self, second: u64) -> Option<u64> {
        if second != self.second {
            self.second = second;
            self.logged = 0;
        }
        if self.logged == REFUSALS_MAX {
            self.skipped += 1;
            return None;
        }
        self.logged += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}

/// Keeps an `admin.token` out of the log. That of an earlier release lacks the prefix of secrets.
pub(super) fn hide(admin_token: &str) {
    if !admin_token.is_empty() && !admin_token.starts_with(SECRET_PREFIX) {
        UNMARKED_SECRET.get_or_init(|| admin_token.into());
    }
}

/// Shortens a client's text for the log. It ends where a misplaced secret or ticket would begin.
pub fn loggable(text: &str) -> &str {
    let end = text.find(SECRET_PREFIX).map_or(text.len(), |start| start + SECRET_PREFIX.len());
    let end = UNMARKED_SECRET.get().and_then(|secret| text[..end].find(secret)).unwrap_or(end);
    &text[..text.floor_char_boundary(end.min(TEXT_BYTES_MAX))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_beyond_the_limit_are_counted_in_the_next_line() {
        let mut refusals = Refusals { second: 0, logged: 0, skipped: 0 };
        assert_eq!((0..100).filter_map(|_| refusals.count(7)).collect::<Vec<_>>(), [0; 10]);
        assert_eq!([refusals.count(8), refusals.count(8)], [Some(90), Some(0)]);
    }
}
