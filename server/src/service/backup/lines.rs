//! The lines of a part. A thread makes them from a snapshot, as fast as the client reads.

use crate::saved::elements;
use crate::saved::line::{ExportLine, raw};
use crate::saved::saved_stream;
use crate::saved::vector::PartVector;
use crate::service::error::ServiceError;
use crate::service::reply::{Feed, FeedEvent};
use crate::service::state::Service;
use futures_util::{StreamExt as _, stream};
use meridian_api::error::Code;
use meridian_api::sorted::ScoredMember;
use meridian_api::{name, ttl};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::query::dump::DumpedValue;
use meridian_core::strong::StrongEntry;
use meridian_core::types::Value;
use meridian_core::types::policy::Policy;
use serde_json::json;
use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// Number of bytes after which the lines so far are sent.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum time for which the client of a backup may read nothing. Then its part breaks off, which
/// frees the snapshot.
pub(crate) const STALL_TIME_MAX: Duration = Duration::from_secs(120);

/// The writer of a part. Its methods break when the client has gone.
pub(super) struct PartLines {
    chunks: mpsc::Sender<FeedEvent>,
    runtime: Handle,
    chunk: Vec<u8>,
    /// The bucket of the last key.
    bucket: Option<Bucket>,
    count: u64,
    is_abandoned: bool,
}

/// Runs `write` on a thread of its own, and returns its lines. They end with their number, or with
/// the error.
pub(super) fn produce(
    service: &Service,
    write: impl FnOnce(&mut PartLines) -> Result<(), ServiceError> + Send + 'static,
) -> Result<Feed, ServiceError> {
    let permit = service.backups.clone().try_acquire_owned().map_err(|_| {
        ServiceError::new(Code::Overloaded, "too many parts of backups are being read: try again later")
    })?;
    let (chunks, mut receiver) = mpsc::channel(2);
    let mut lines = PartLines {
        chunks,
        runtime: Handle::current(),
        chunk: Vec::new(),
        bucket: None,
        count: 0,
        is_abandoned: false,
    };
    tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let _gone = match write(&mut lines) {
            Ok(()) => lines.finish(),
            Err(error) => lines.send(FeedEvent::End(error)),
        };
    });
    let state = service.state.clone();
    let events = stream::poll_fn(move |context| receiver.poll_recv(context));
    Ok(events.take_until(async move { state.stopped().await }).boxed())
}

impl PartLines {
    /// Adds the lines of a merging key's value.
    pub(super) fn value(
        &mut self,
        DumpedValue { key_ref, value, expiry, is_conflict }: DumpedValue<'_>,
    ) -> ControlFlow<()> {
        self.enter(key_ref.bucket)?;
        let line = ExportLine {
            path: key_ref.path.fields().iter().map(|field| name::to_text(field.as_bytes()).into()).collect(),
            kind: Some(value.key_type().as_str().into()),
            expires_at_ms: expiry.map(|time| time.0),
            conflict: is_conflict,
            ..ExportLine::of_key(key_ref.key.as_bytes())
        };
        let value = match value {
            Value::Register { content_type, bytes } => {
                return self.line(&line.with_bytes(content_type.as_str(), &bytes));
            }
            Value::Multi(blobs) => {
                let mut lines =
                    blobs.iter().map(|blob| line.clone().with_bytes(blob.content_type.as_str(), &blob.value));
                return lines.try_for_each(|line| self.line(&line));
            }
            Value::Counter(sum) => raw(&sum),
            Value::Bounded(value) => raw(&value.clamp(0, i64::MAX.into())),
            Value::Json(json) => raw(&elements::embedded(&json)),
            Value::Set(members) => {
                raw(&members.iter().map(|member| name::to_text(member.as_bytes())).collect::<Vec<_>>())
            }
            Value::Sorted(page) => raw(&page
                .members
                .iter()
                .map(|it| ScoredMember::new(&it.member, it.score.get()))
                .collect::<Vec<_>>()),
            Value::List(page) => raw(&page.items.iter().map(elements::item).collect::<Vec<_>>()),
            Value::Stream(page) => saved_stream::encode(&elements::stream_page(&page, None)),
            Value::Distinct(sketch) => raw(&elements::registers(&sketch)),
            Value::Flag(is_enabled) => raw(&is_enabled),
            Value::Max(number) | Value::Min(number) => raw(&number),
            Value::Map(_) => raw(&json!({})),
        };
        self.line(&ExportLine { value: Some(value), ..line })
    }

    /// Adds the line of a strong key.
    pub(super) fn entry(&mut self, bucket: &Bucket, key: &Key, entry: &StrongEntry) -> ControlFlow<()> {
        self.enter(bucket)?;
        let line = ExportLine {
            kind: Some("register".into()),
            leased: entry.lease.is_some() && entry.attempts.is_none(),
            attempts: entry.attempts,
            ..ExportLine::of_key(key.as_bytes())
        };
        self.line(&line.with_bytes(entry.value.content_type.as_str(), &entry.value.bytes))
    }

    /// Adds the line of a key that does not exist.
    pub(super) fn deleted(&mut self, bucket: &Bucket, key: &Key) -> ControlFlow<()> {
        self.enter(bucket)?;
        self.line(&ExportLine { deleted: true, ..ExportLine::of_key(key.as_bytes()) })
    }

    /// Adds the line that stands before all others, and is not counted.
    pub(super) fn vector(&mut self, vector: &PartVector) {
        assert!(self.count == 0, "the vector of a part follows {} lines", self.count);
        self.chunk = vector.line();
    }

    /// Adds the line of a policy, which has the body of its PUT.
    pub(super) fn policy(&mut self, bucket: &Key, policy: &Policy) -> ControlFlow<()> {
        let defaults: BTreeMap<_, _> =
            policy.defaults.iter().map(|(op, named)| (op, named.as_str())).collect();
        let mut body = json!({ "defaults": defaults });
        if let Some(time) = policy.ttl {
            body["ttl"] = ttl::format(Duration::from_millis(time.ms())).into();
        }
        let bucket = Some(String::from_utf8_lossy(bucket.as_bytes()).into());
        self.line(&ExportLine { bucket, policy: Some(raw(&body)), ..ExportLine::default() })
    }

    pub(super) fn line(&mut self, line: &ExportLine) -> ControlFlow<()> {
        serde_json::to_writer(&mut self.chunk, line).expect("a line is plain data");
        self.chunk.push(b'\n');
        self.count += 1;
        if self.chunk.len() < CHUNK_BYTES { ControlFlow::Continue(()) } else { self.flush() }
    }

    /// Names a bucket before its first key.
    fn enter(&mut self, bucket: &Bucket) -> ControlFlow<()> {
        if self.bucket.as_ref() != Some(bucket) {
            self.bucket = Some(bucket.clone());
            self.line(&ExportLine { bucket: Some(bucket.as_str().into()), ..ExportLine::default() })?;
        }
        ControlFlow::Continue(())
    }

    fn finish(&mut self) -> ControlFlow<()> {
        self.line(&ExportLine { complete: Some(self.count), ..ExportLine::default() })?;
        self.flush()
    }

    fn flush(&mut self) -> ControlFlow<()> {
        let chunk = mem::take(&mut self.chunk);
        if chunk.is_empty() { ControlFlow::Continue(()) } else { self.send(FeedEvent::Lines(chunk)) }
    }

    /// Sends an event. After a lost one it sends no other, so the part lacks its last line.
    fn send(&mut self, event: FeedEvent) -> ControlFlow<()> {
        self.is_abandoned = self.is_abandoned
            || self.runtime.block_on(self.chunks.send_timeout(event, STALL_TIME_MAX)).is_err();
        if self.is_abandoned { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}
