//! The update of a document: a read, a change by the caller, and a write of the differences.

use super::edits::Edits;
use crate::call::{Call, Replicated, user_json};
use crate::error::Error;
use crate::exact::Digits;
use crate::key::KeyRef;
use crate::level::{Consistency, Level};
use crate::path::Path;
use crate::retry::conflict_pause;
use meridian_api::error::{Code, Outcome};
use serde_json::Value;
use serde_json::value::RawValue;
use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The caller's change.
type Closure<'a> = Box<dyn FnMut(&mut Option<Value>) + Send + 'a>;

/// An [update](super::Json::update) of a document, which runs when it is awaited.
#[must_use = "an update runs when it is awaited"]
pub struct Update<'a> {
    key: KeyRef,
    change: Closure<'a>,
    path: Path,
    id: Option<String>,
    timeout: Duration,
}

/// An update with a [level](Update::at), which runs when it is awaited.
#[derive(Debug)]
#[must_use = "an update runs when it is awaited"]
pub struct LevelUpdate<'a> {
    update: Update<'a>,
    level: Consistency,
    is_required: bool,
}

impl<'a> Update<'a> {
    pub(super) fn new(key: KeyRef, change: Closure<'a>) -> Update<'a> {
        let timeout = key.dispatcher.settings().timeout;
        Update { key, change, path: Path::default(), id: None, timeout }
    }

    /// Reads and changes only the value at a path.
    pub fn path(self, path: impl Into<Path>) -> Update<'a> {
        Update { path: path.into(), ..self }
    }

    /// Names the member that identifies the items of arrays. The default is `id`.
    pub fn id(self, member: impl Into<String>) -> Update<'a> {
        Update { id: Some(member.into()), ..self }
    }

    /// Sets the timeout of each request, and the time after which the update does not begin again.
    /// The default is that of the [client](crate::Builder::timeout).
    pub fn timeout(self, timeout: Duration) -> Update<'a> {
        Update { timeout, ..self }
    }

    /// Sets the consistency level of the read and the write: see [`Call::at`]. If nothing has
    /// changed, the result counts the nodes of the read.
    pub fn at(self, level: Level) -> LevelUpdate<'a> {
        self.at_level(level)
    }

    /// Sets the level `region_quorum`: see [`Call::at_region_quorum`].
    pub fn at_region_quorum(self) -> LevelUpdate<'a> {
        self.at_level(Consistency::RegionQuorum)
    }

    /// Sets any level: see [`Call::at_level`].
    pub fn at_level(self, level: impl Into<Consistency>) -> LevelUpdate<'a> {
        let is_required = self.key.dispatcher.settings().requires_levels;
        LevelUpdate { update: self, level: level.into(), is_required }
    }

    /// Makes attempts until one is not refused. `level` says too whether the level is required.
    async fn run(mut self, level: Option<(Consistency, bool)>) -> Result<Replicated<Option<Value>>, Error> {
        let began = Instant::now();
        let mut round = 1;
        loop {
            let error = match self.attempt(level).await {
                Err(error) if error.code() == Some(Code::ConditionFailed) => error,
                result => return result,
            };
            let pause = conflict_pause(round, fastrand::f64());
            // An earlier copy of the write may have been applied, or may still arrive.
            if error.outcome() != Outcome::NotApplied || began.elapsed() + pause >= self.timeout {
                return Err(error);
            }
            // The read and the write may have reached different nodes. In a session, each of them
            // first fetches what the other has shown.
            self.key.dispatcher = self.key.dispatcher.in_session();
            sleep(pause).await;
            round += 1;
        }
    }

    async fn attempt(
        &mut self,
        level: Option<(Consistency, bool)>,
    ) -> Result<Replicated<Option<Value>>, Error> {
        let pointer = self.path.pointer();
        let parameters: &[_] = if pointer.is_empty() { &[] } else { &[("path", pointer.as_str())] };
        let read = self.key.get(parameters, |answer| user_json::<Box<RawValue>>(answer).map(Some));
        let Replicated { value: stored, copies, missing, staleness } =
            send(read.timeout(self.timeout), level).await?;

        let unreadable = |error| Error::decode("update a document", error);
        let stored = stored.as_deref().map(RawValue::get);
        let digits = Digits::of(stored.unwrap_or_default()).map_err(unreadable)?;
        let from: Option<Value> = stored.map(serde_json::from_str).transpose().map_err(unreadable)?;
        let mut value = from.clone();
        (self.change)(&mut value);
        if value == from {
            return Ok(Replicated { value, copies, missing, staleness });
        }

        let [from, to] = [&from, &value].map(|json| json.as_ref().map(|json| digits.write(json)));
        let edits = Edits::new(self.key.clone()).update(
            self.path.clone(),
            from.as_ref(),
            to.as_ref(),
            self.id.as_deref(),
        );
        let Replicated { copies, missing, staleness, .. } =
            send(edits.timeout(self.timeout).into(), level).await?;
        Ok(Replicated { value, copies, missing, staleness })
    }
}

impl<'a> LevelUpdate<'a> {
    /// Makes the update fail if too few nodes confirm it in time: see
    /// [`LevelCall::required`](crate::LevelCall::required).
    pub fn required(self) -> LevelUpdate<'a> {
        LevelUpdate { is_required: true, ..self }
    }
}

impl fmt::Debug for Update<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Update").field("path", &self.path).field("id", &self.id).finish_non_exhaustive()
    }
}

impl<'a> IntoFuture for Update<'a> {
    type Output = Result<Option<Value>, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.run(None).await?.value) })
    }
}

impl<'a> IntoFuture for LevelUpdate<'a> {
    type Output = Result<Replicated<Option<Value>>, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.update.run(Some((self.level, self.is_required))))
    }
}

/// Sends a call at a level, or else at that of the client.
async fn send<T: Send + 'static>(
    call: Call<T>,
    level: Option<(Consistency, bool)>,
) -> Result<Replicated<T>, Error> {
    match level {
        Some((level, true)) => call.at_level(level).required().await,
        Some((level, false)) => call.at_level(level).await,
        None => Ok(Replicated { value: call.await?, copies: 1, missing: 0, staleness: None }),
    }
}
