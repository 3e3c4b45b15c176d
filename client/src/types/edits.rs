//! Edits of a JSON document that apply together.

use super::operation::{ValueOperation, ValueOperations};
use crate::call::{Call, Change, Context, LevelCall, done};
use crate::error::Error;
use crate::exact;
use crate::key::KeyRef;
use crate::level::{Consistency, Level};
use crate::path::Path;
use serde::Serialize;
use serde::ser::Error as _;
use serde_json::json;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

/// Edits of a [document](super::Json) that apply in their order, all or none. Together they write
/// up to 10,000 fields.
#[must_use = "edits are sent when they are awaited"]
#[derive(Debug)]
pub struct Edits {
    key: KeyRef,
    operations: Vec<ValueOperation>,
    error: Option<Error>,
    /// True if two nodes would both apply an edit: a push, an update, or an edit by an index.
    is_pinned: bool,
    timeout: Option<Duration>,
    context: Option<Context>,
}

impl Edits {
    pub(super) fn new(key: KeyRef) -> Edits {
        Edits { key, operations: Vec::new(), error: None, is_pinned: false, timeout: None, context: None }
    }

    /// Replaces the value at a path.
    pub fn set(self, path: impl Into<Path>, value: &impl Serialize) -> Edits {
        self.with_value("set", &path.into(), value)
    }

    /// Applies a merge patch (RFC 7396) at a path. `Path::default()` is the whole document.
    pub fn merge(self, path: impl Into<Path>, patch: &impl Serialize) -> Edits {
        self.with_value("merge", &path.into(), patch)
    }

    /// Removes a member or an item, if it exists.
    pub fn remove(self, path: impl Into<Path>) -> Edits {
        self.with("remove", &path.into(), |fields| Ok(ValueOperation::new(fields, None)))
    }

    /// Adds an integer or a float to a number, or to 0.
    pub fn increment(self, path: impl Into<Path>, by: impl Serialize) -> Edits {
        self.with("increment", &path.into(), |fields| {
            let by = exact::to_json(&by)?;
            // `serde_json::Value` turns NaN and infinity into `null`.
            if by.get() == "null" {
                return Err(serde_json::Error::custom("an increment must be a finite number"));
            }
            Ok(ValueOperation { by: Some(by), ..ValueOperation::new(fields, None) })
        })
    }

    /// Appends to an array, or to `[]`.
    pub fn push(self, path: impl Into<Path>, value: &impl Serialize) -> Edits {
        Edits { is_pinned: true, ..self }.with_value("push", &path.into(), value)
    }

    /// Writes the differences between `from` and `to`, which are `None` for a missing place. `id`
    /// names the member that identifies the items of arrays, in place of `id`.
    ///
    /// The edits fail with [`ConditionFailed`](crate::Code::ConditionFailed) if a place that
    /// differs no longer equals `from`. [`Json::update`](super::Json::update) then reads again.
    pub fn update<T: Serialize>(
        self,
        path: impl Into<Path>,
        from: Option<&T>,
        to: Option<&T>,
        id: Option<&str>,
    ) -> Edits {
        Edits { is_pinned: true, ..self }.with("update", &path.into(), |mut fields| {
            if let Some(id) = id {
                fields["id"] = id.into();
            }
            let [from, to] = [from, to].map(|json| json.map(exact::to_json).transpose());
            Ok(ValueOperation { from: from?, to: to?, ..ValueOperation::new(fields, None) })
        })
    }

    /// Limits the edits to what a read has seen: see [`Change::seen`].
    pub fn seen(self, context: &Context) -> Edits {
        Edits { context: Some(context.clone()), ..self }
    }

    /// Sets the maximum duration of this call, including retries. The default is that of the
    /// [client](crate::Builder::timeout).
    pub fn timeout(self, timeout: Duration) -> Edits {
        Edits { timeout: Some(timeout), ..self }
    }

    /// Sets the consistency level: see [`Call::at`].
    pub fn at(self, level: Level) -> LevelCall<()> {
        self.change().at(level)
    }

    /// Sets the level `region_quorum`: see [`Call::at_region_quorum`].
    pub fn at_region_quorum(self) -> LevelCall<()> {
        self.change().at_region_quorum()
    }

    /// Sets any level: see [`Call::at_level`].
    pub fn at_level(self, level: impl Into<Consistency>) -> LevelCall<()> {
        self.change().at_level(level)
    }

    pub(super) fn change(self) -> Change<()> {
        let request = self.key.posting(&ValueOperations { ops: self.operations });
        let request = if self.is_pinned { request.at_one_endpoint() } else { request };
        let mut change =
            Change::new(Call::new(&self.key.dispatcher, self.error.map_or(Ok(request), Err), done));
        if let Some(timeout) = self.timeout {
            change = change.timeout(timeout);
        }
        match self.context {
            Some(context) => change.seen(&context),
            None => change,
        }
    }

    fn with_value(self, name: &str, path: &Path, value: &impl Serialize) -> Edits {
        self.with(name, path, |fields| Ok(ValueOperation::new(fields, Some(exact::to_json(value)?))))
    }

    /// Adds an operation. `complete` adds the user's value to its other fields.
    fn with(
        mut self,
        name: &str,
        path: &Path,
        complete: impl FnOnce(serde_json::Value) -> serde_json::Result<ValueOperation>,
    ) -> Edits {
        self.is_pinned |= path.may_have_index();
        match complete(json!({"op": name, "type": "json", "path": path})) {
            Ok(operation) => self.operations.push(operation),
            Err(error) => self.error = self.error.or(Some(Error::invalid("change a document", error))),
        }
        self
    }
}

impl From<Edits> for Call<()> {
    fn from(edits: Edits) -> Call<()> {
        edits.change().into()
    }
}

impl IntoFuture for Edits {
    type Output = Result<(), Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        self.change().into_future()
    }
}
