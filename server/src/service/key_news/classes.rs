//! The classes of keyspace events that CONFIG SET has chosen for the whole cluster.
//!
//! They are a set in the system shard. So a client may subscribe at another node, they outlast
//! restarts, and the classes that two applications add at once both stay.

use crate::auth::Caller;
use crate::service::error::ServiceError;
use crate::service::local;
use crate::service::request::{CallOptions, Consistency, ReadCall, WantsValue, WriteCall};
use crate::service::state::Service;
use meridian_api::error::Code;
use meridian_core::base::name::{Bucket, Key, Member};
use meridian_core::node::Level;
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::Value;
use meridian_core::types::set::SetOp;
use meridian_redis::events::EventClasses;

fn key() -> Key {
    Key::new(b"notify-keyspace-events").expect("the key is short")
}

/// The classes, as a node sees them.
pub(crate) struct StoredClasses<'a>(pub(crate) &'a Service);

impl StoredClasses<'_> {
    /// Reads the classes at this node. Those of a later release are left out.
    pub(crate) async fn read(&self) -> Result<EventClasses, ServiceError> {
        let call = ReadCall { bucket: Bucket::features(), key: key(), request: ReadRequest::default() };
        let Some(Value::Set(letters)) = local::read(self.0, &call).await?.value else {
            return Ok(EventClasses::default());
        };
        Ok(letters
            .iter()
            .filter_map(|it| EventClasses::parse(it.as_bytes()))
            .fold(EventClasses::default(), |all, one| all | one))
    }

    /// Adds and removes classes, and waits a moment until the data nodes know. The caller has
    /// checked the rights.
    pub(crate) async fn change(
        &self,
        added: EventClasses,
        removed: EventClasses,
    ) -> Result<(), ServiceError> {
        let members = |classes: EventClasses| {
            classes.letters().map(|it| Member::new(&it.to_string()).expect("a letter")).collect()
        };
        let ops = [
            (!added.is_empty()).then(|| SetOp::Add(members(added))),
            (!removed.is_empty()).then(|| SetOp::Remove(members(removed))),
        ];
        let request = WriteRequest::of(Write::Set(ops.into_iter().flatten().collect()));
        let write = async |level| {
            let call = WriteCall {
                bucket: Bucket::features(),
                key: key(),
                request: request.clone(),
                wants_value: WantsValue::Never,
            };
            let options = CallOptions {
                consistency: Consistency { level, ..Consistency::default() },
                ..CallOptions::default()
            };
            self.0.write(&Caller::Administrator, options, call).await?.result.map(drop)
        };
        match write(Some(Level::All)).await {
            // A node that is away learns of the classes when it returns.
            Err(error) if error.problem.code == Code::LevelUnreachable => write(None).await,
            written => written,
        }
    }
}
