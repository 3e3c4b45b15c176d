//! Turns records into operations, and keeps several loads of them in flight.
//!
//! Every key replaces the one that exists: a register by its PUT, other types after a DELETE. So a
//! repeated import gives the same counters.

use super::background::{Background, Spawned, joined};
use super::clock::now_ms;
use super::format::{JSON, MEMBERS_MAX, Record, RecordValue, in_batch, parts, set_fields};
use super::restoring::LastIds;
use super::send::{BatchSender, DELETE, Load, LoadOperation, LoadStage};
use crate::CliError;
use crate::line::raw;
use crate::terminal::escape_bytes;
use meridian_api::header;
use meridian_api::kv::{key_path, key64, policy_path, with_parameter};
use meridian_api::name::to_text;
use meridian_api::sorted::ScoredMember;
use meridian_api::strong::is_strong;
use meridian_client::{Client, Code, Method, Request};
use meridian_core::base::name::Bucket;
use meridian_core::causal::cell::Type;
use meridian_core::value::json::Json;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

/// Number of loads in flight. The next one waits for the oldest.
const LOADS_MAX: usize = 4;
/// Operations and bytes after which a load ends before the next key.
const LOAD_USUAL: (usize, usize) = (500, 512 << 10);
/// Operations and bytes at which a load ends also within a key. A larger value is sent by itself.
const LOAD_MAX: (usize, usize) = (1_000, 3 << 20);
/// A member or field that is added and removed, which leaves an empty set or map.
const PLACEHOLDER: &str = "meridian-import";

/// The effect of a bucket's policy on a write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BucketPolicy {
    Absent,
    /// A key could get another type or time than its record has, but a PUT creates a register.
    PutsRegisters,
    /// A PUT may create a `multi` or a document too.
    Any,
}

/// The writer of one import or restore.
pub(super) struct KeyWriter {
    background: Background,
    sender: BatchSender,
    policy: BucketPolicy,
    /// The same for each bucket so far.
    policies: BTreeMap<Bucket, BucketPolicy>,
    /// True if the records decide on type and expiry, and not the policy.
    is_exact: bool,
    load: Load,
    in_flight: VecDeque<Spawned<()>>,
    /// True if the next operation must follow those before it.
    is_key_open: bool,
    /// True if the load must wait for those in flight.
    load_waits: bool,
    /// A context from before the siblings that are being written.
    context: Option<String>,
    last_ids: LastIds,
    /// The operations on a document that will share one write, and their number of fields. A node
    /// syncs between separate writes whose paths have numbers.
    places: (String, usize),
    /// The last keys whose operations did not fit into one load. Earlier ones are complete.
    divided: Vec<String>,
}

impl KeyWriter {
    /// Creates a writer.
    pub(super) async fn open(
        client: Client,
        bucket: Bucket,
        timeout: Duration,
        is_exact: bool,
    ) -> Result<Self, CliError> {
        let mut writer = KeyWriter {
            background: Background::start()?,
            sender: BatchSender { client, bucket: bucket.clone(), timeout, file: String::new() },
            policy: BucketPolicy::Absent,
            policies: BTreeMap::new(),
            is_exact,
            load: Load::default(),
            in_flight: VecDeque::new(),
            is_key_open: false,
            load_waits: false,
            context: None,
            last_ids: LastIds::default(),
            places: Default::default(),
            divided: Vec::new(),
        };
        writer.begin_bucket(bucket).await.map(|()| writer)
    }

    /// Lets the next records go to a bucket.
    pub(super) async fn begin_bucket(&mut self, bucket: Bucket) -> Result<(), CliError> {
        if is_strong(bucket.as_str()) != is_strong(self.sender.bucket.as_str()) {
            self.flush().await?;
        }
        if !is_strong(bucket.as_str()) && !self.policies.contains_key(&bucket) {
            let asked = self.background.spawn(read_policy(self.sender.client.clone(), bucket.clone()));
            self.policies.insert(bucket.clone(), joined(asked).await?);
        }
        self.policy = self.policies.get(&bucket).copied().unwrap_or(BucketPolicy::Absent);
        self.sender.bucket = bucket;
        Ok(())
    }

    /// Names the file of the next records, for errors.
    pub(super) async fn begin_file(&mut self, file: &str) -> Result<(), CliError> {
        self.flush().await?;
        self.sender.file = format!("{file}, ");
        Ok(())
    }

    /// Writes a record, or queues it. `more` is the next record, if it belongs to the same key.
    pub(super) async fn write(
        &mut self,
        record: &Record,
        begins_key: bool,
        more: Option<&Record>,
    ) -> Result<(), CliError> {
        if record.is_item {
            return self.push_item(record).await;
        }
        if begins_key {
            (self.is_key_open, self.last_ids) = (false, LastIds::default());
            if self.load.size >= LOAD_USUAL.0 || self.load.bytes >= LOAD_USUAL.1 {
                self.flush().await?;
            }
        }
        let is_register = record.path.is_empty() && matches!(record.kind, None | Some(Type::Register));
        let has_sibling =
            record.kind == Some(Type::Multi) && more.is_some_and(|next| next.path == record.path);
        if has_sibling && self.context.is_none() {
            self.context = Some(self.context_before(record, begins_key).await?);
        } else if begins_key && (!is_register || record.kind.is_some() && self.policy == BucketPolicy::Any) {
            self.add(LoadStage::Delete, record, DELETE, 1).await?;
        }
        self.add_value(record).await?;
        if !more.is_some_and(|next| matches!(next.content, RecordValue::Document(_))) {
            self.post_places(record).await?;
        }
        if !has_sibling {
            self.context = None;
        }
        if self.is_exact
            && self.policy != BucketPolicy::Absent
            && more.is_none()
            && record.expires_at_ms.is_none()
        {
            self.add(LoadStage::Finish, record, r#""op":"persist""#, 1).await?;
        }
        Ok(())
    }

    /// Returns the keys that may be incomplete if the writer stops now.
    pub(super) fn divided_keys(&self) -> &[String] {
        &self.divided
    }

    /// Sends what is queued, and waits for all answers.
    pub(super) async fn finish(&mut self) -> Result<(), CliError> {
        self.flush().await?;
        self.wait_until(0).await
    }

    async fn add_value(&mut self, record: &Record) -> Result<(), CliError> {
        let path = &record.path;
        let op = |fields: &str| operation(path, record.kind, fields);
        let ops = match &record.content {
            RecordValue::Bytes { content_type, bytes } if path.is_empty() => {
                return self.put(record, content_type, bytes).await;
            }
            RecordValue::Bytes { content_type, bytes } => op(&set_fields(content_type, bytes)),
            RecordValue::Number(by) if matches!(record.kind, Some(Type::Counter | Type::Bounded)) => {
                op(&format!(r#""op":"increment","by":{by}"#))
            }
            RecordValue::Number(value) => op(&format!(r#""op":"observe","value":{value}"#)),
            RecordValue::Flag(true) => op(r#""op":"enable""#),
            RecordValue::Flag(false) => {
                return self
                    .post(
                        LoadStage::Write,
                        record,
                        &[op(r#""op":"enable""#), op(r#""op":"disable""#)].join(","),
                        2,
                    )
                    .await;
            }
            RecordValue::Members(members) if members.is_empty() => {
                let ops = ["add", "remove"]
                    .map(|verb| op(&format!(r#""op":"{verb}","members":["{PLACEHOLDER}"]"#)));
                return self.create_empty(record, ops).await;
            }
            RecordValue::Members(members) => {
                for part in parts(members, String::len) {
                    let add = op(&format!(r#""op":"add","members":{}"#, raw(part)));
                    self.post(LoadStage::Write, record, &add, part.len()).await?;
                }
                return Ok(());
            }
            RecordValue::Scores(members) => return self.add_scores(record, members).await,
            RecordValue::Items(_) | RecordValue::Entries(_) | RecordValue::Registers(_) => {
                for (op, size) in self.last_ids.operations(record)? {
                    self.post(LoadStage::Write, record, &op, size).await?;
                }
                return Ok(());
            }
            RecordValue::Document(parts) => return self.add_places(record, parts).await,
            RecordValue::EmptyMap => {
                let field = [path, &[PLACEHOLDER.to_owned()][..]].concat();
                let ops = [r#""op":"enable""#, r#""op":"remove""#].map(|op| operation(&field, None, op));
                return self.create_empty(record, ops).await;
            }
        };
        self.post(LoadStage::Write, record, &ops, 1).await
    }

    async fn add_places(&mut self, record: &Record, parts: &[(Vec<String>, Json)]) -> Result<(), CliError> {
        for (names, part) in parts {
            let path = raw(&names.iter().map(|name| to_text(name.as_bytes())).collect::<Vec<_>>());
            let set = format!(r#",{{"op":"set","type":"json","path":{path},"value":{}}}"#, part.as_str());
            let size = part.field_count().max(1);
            if self.places.1 + size > MEMBERS_MAX.0 || self.places.0.len() + set.len() > MEMBERS_MAX.1 {
                self.post_places(record).await?;
            }
            self.places.0 += &set;
            self.places.1 += size;
        }
        Ok(())
    }

    async fn post_places(&mut self, record: &Record) -> Result<(), CliError> {
        let (ops, size) = mem::take(&mut self.places);
        let Some(ops) = ops.strip_prefix(',') else { return Ok(()) };
        self.post(LoadStage::Write, record, ops, size).await
    }

    async fn add_scores(&mut self, record: &Record, members: &[ScoredMember]) -> Result<(), CliError> {
        let score = |it: &ScoredMember| {
            format!(r#"{{"op":"score","member":{},"value":{}}}"#, raw(&it.member), raw(&it.score))
        };
        if members.is_empty() {
            let remove = format!(r#"{{"op":"remove","member":"{PLACEHOLDER}"}}"#);
            return self
                .create_empty(record, [score(&ScoredMember::new(PLACEHOLDER.as_bytes(), 0.0)), remove])
                .await;
        }
        for part in parts(members, |it| it.member.len()) {
            let ops: Vec<String> = part.iter().map(score).collect();
            self.post(LoadStage::Write, record, &ops.join(","), part.len()).await?;
        }
        Ok(())
    }

    async fn create_empty(&mut self, record: &Record, [add, remove]: [String; 2]) -> Result<(), CliError> {
        self.post(LoadStage::Write, record, &add, 1).await?;
        self.post(LoadStage::Finish, record, &remove, 1).await
    }

    async fn post(
        &mut self,
        stage: LoadStage,
        record: &Record,
        ops: &str,
        size: usize,
    ) -> Result<(), CliError> {
        let fields = format!(r#""ops":[{ops}]{}"#, as_fields(&self.parameters(record)));
        self.add(stage, record, &fields, size).await
    }

    async fn put(&mut self, record: &Record, content_type: &str, bytes: &[u8]) -> Result<(), CliError> {
        let parameters = self.parameters(record);
        // Only a batch can write an item.
        let fits = |bytes: usize| bytes < LOAD_MAX.1 || record.attempts.is_some();
        if let Some(value) = fits(bytes.len())
            .then(|| in_batch(content_type, bytes))
            .flatten()
            .filter(|value| fits(value.len()))
        {
            let named = if content_type == JSON {
                String::new()
            } else {
                format!(r#","content_type":{}"#, raw(content_type))
            };
            let attempts = record.attempts.map(|count| format!(r#","attempts":{count}"#)).unwrap_or_default();
            let fields = format!(r#""put":{value}{named}{attempts}{}"#, as_fields(&parameters));
            return self.add(LoadStage::Write, record, &fields, 1).await;
        }
        let mut request = Request::new(Method::PUT, {
            let in_query = parameters.iter().filter(|(name, _)| *name != "context");
            in_query.fold(self.path_of(record), |path, (name, value)| with_parameter(&path, name, value))
        });
        if let Some(context) = &self.context {
            request = request.header(header::CONTEXT, context);
        }
        let request = request.header("content-type", content_type).body(bytes.to_vec()).repeatable(false);
        self.make_room(record, 1, bytes.len()).await?;
        self.load.puts.push((self.queued(record, ""), request));
        // Siblings are read in the order in which they were written.
        if self.context.is_some() { self.finish().await } else { Ok(()) }
    }

    /// Returns the parameters of a write.
    fn parameters(&self, record: &Record) -> Vec<(&'static str, String)> {
        let mut parameters = Vec::new();
        match record.kind {
            None if self.policy != BucketPolicy::Absent => parameters.push(("overwrite", "true".into())),
            // Without a type, the PUT of a register fails for a key that has several.
            Some(Type::Register) if self.policy != BucketPolicy::Any => {}
            Some(kind) if record.path.is_empty() => parameters.push(("type", kind.as_str().into())),
            _ => {}
        }
        let left_ms = record.expires_at_ms.map(|time| time.saturating_sub(now_ms()).max(1));
        parameters.extend(left_ms.map(|ms| ("ttl", format!("{ms}ms"))));
        parameters.extend(self.context.clone().map(|context| ("context", context)));
        parameters
    }

    /// Returns a context that covers none of the coming siblings. Deletes a key that begins.
    async fn context_before(&mut self, record: &Record, begins_key: bool) -> Result<String, CliError> {
        let path = self.path_of(record);
        let task = if begins_key {
            let request = Request::new(Method::DELETE, path).repeatable(false);
            self.background.spawn(self.sender.clone().single(record.line, request))
        } else {
            self.finish().await?;
            let request =
                Request::new(Method::HEAD, with_parameter(&path, "limit", "1") + "&skip_large=true");
            self.background.spawn(self.sender.clone().single(record.line, request))
        };
        let answer = joined(task).await?;
        answer.header(header::CONTEXT).map(String::from).ok_or_else(CliError::unexpected_response)
    }

    /// Pushes an item to its queue. Waits for the answer, so that the items keep their order.
    async fn push_item(&mut self, record: &Record) -> Result<(), CliError> {
        let key = record.key.as_bytes();
        let queue = &key[..key.iter().rposition(|byte| *byte == b'/').unwrap_or_default()];
        let RecordValue::Bytes { content_type, bytes } = &record.content else {
            return Err(CliError::Failed(format!("line {}: an item must be a register", record.line)));
        };
        let value = in_batch(content_type, bytes)
            .ok_or_else(|| CliError::Failed(format!("line {}: the item is not valid JSON", record.line)))?;
        let body = format!(r#"{{"op":"push","value":{value},"content_type":{}}}"#, raw(content_type));
        let request = Request::new(Method::POST, key_path(self.sender.bucket.as_str(), queue)).body(body);
        joined(self.background.spawn(self.sender.clone().single(record.line, request))).await.map(drop)
    }

    async fn add(
        &mut self,
        stage: LoadStage,
        record: &Record,
        fields: &str,
        size: usize,
    ) -> Result<(), CliError> {
        let operation = self.queued(record, fields);
        self.make_room(record, size, operation.name.len() + fields.len() + 200).await?;
        self.load.stages[stage as usize].push(operation);
        Ok(())
    }

    fn queued(&self, record: &Record, fields: &str) -> LoadOperation {
        let key = record.key.as_bytes();
        let bucket = self.sender.bucket.as_str();
        let name = match str::from_utf8(key) {
            Ok(text) => format!(r#""bucket":"{bucket}","key":{}"#, raw(text)),
            Err(_) => format!(r#""bucket":"{bucket}","key64":"{}""#, key64(key)),
        };
        let replaces = record.path.is_empty() && matches!(record.kind, None | Some(Type::Register));
        let is_repeatable = replaces && self.policy == BucketPolicy::Absent && !is_strong(bucket);
        let adds_stock = record.kind == Some(Type::Bounded) && fields != DELETE;
        LoadOperation { adds_stock, line: record.line, name, fields: fields.into(), replaces, is_repeatable }
    }

    /// Counts an operation, in a new load if this one is full.
    async fn make_room(&mut self, record: &Record, size: usize, bytes: usize) -> Result<(), CliError> {
        if self.load.size + size > LOAD_MAX.0 || self.load.bytes + bytes > LOAD_MAX.1 {
            self.flush().await?;
        }
        if self.load.size == 0 {
            self.load_waits = self.is_key_open;
            if self.is_key_open {
                self.note_divided(record);
            }
        }
        self.is_key_open = true;
        self.load.size += size;
        self.load.bytes += bytes;
        Ok(())
    }

    fn note_divided(&mut self, record: &Record) {
        let name = format!("{}/{}", self.sender.bucket.as_str(), escape_bytes(record.key.as_bytes()));
        if self.divided.last() != Some(&name) {
            // The load that goes on with a key waits for all before it.
            self.divided.drain(..self.divided.len().saturating_sub(1));
            self.divided.push(name);
        }
    }

    async fn flush(&mut self) -> Result<(), CliError> {
        if self.load.size > 0 {
            let waits = self.load_waits || self.load.bytes > LOAD_MAX.1;
            self.wait_until(if waits { 0 } else { LOADS_MAX - 1 }).await?;
            let load = mem::take(&mut self.load);
            self.in_flight.push_back(self.background.spawn(self.sender.clone().send(load)));
        }
        Ok(())
    }

    async fn wait_until(&mut self, loads: usize) -> Result<(), CliError> {
        while self.in_flight.len() > loads {
            joined(self.in_flight.pop_front().expect("there is one")).await?;
        }
        Ok(())
    }

    fn path_of(&self, record: &Record) -> String {
        key_path(self.sender.bucket.as_str(), record.key.as_bytes())
    }
}

/// Reads the policy of a bucket, if the token may.
async fn read_policy(client: Client, bucket: Bucket) -> Result<BucketPolicy, CliError> {
    let answer = match client.send(Request::new(Method::GET, policy_path(bucket.as_str()))).await {
        Err(error) if error.code() == Some(Code::Forbidden) => return Ok(BucketPolicy::Any),
        answer => answer?,
    };
    let policy: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    Ok(match (policy["declared"].as_bool(), policy["defaults"]["put"].as_str()) {
        (None, _) => return Err(CliError::unexpected_response()),
        (Some(false), _) => BucketPolicy::Absent,
        (Some(true), Some("multi" | "json")) => BucketPolicy::Any,
        (Some(true), _) => BucketPolicy::PutsRegisters,
    })
}

/// Returns an operation on a key or on a field.
fn operation(path: &[String], kind: Option<Type>, fields: &str) -> String {
    match kind {
        _ if path.is_empty() => format!("{{{fields}}}"),
        Some(kind) => format!(r#"{{"path":{},"type":"{}",{fields}}}"#, raw(path), kind.as_str()),
        None => format!(r#"{{"path":{},{fields}}}"#, raw(path)),
    }
}

fn as_fields(parameters: &[(&str, String)]) -> String {
    parameters.iter().map(|(name, value)| format!(r#","{name}":{}"#, raw(value))).collect()
}
