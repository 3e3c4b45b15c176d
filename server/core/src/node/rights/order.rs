//! Orders: the writes to bounded counters that apply together or not at all. An order is one write,
//! an atomic batch, or a command, MULTI or script.

use crate::base::id::ShardId;
use crate::base::name::{Bucket, Key};
use crate::node::Reply;
use crate::store::rows::KeyRef;
use crate::types::{Failure, Refusal, Write};
use alloc::collections::BTreeMap;

/// The counters that the present attempt of an order has met. It is empty between two steps.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenOrder(pub(super) BTreeMap<(Bucket, Key), OrderItem>);

/// The part of an order that concerns one counter.
#[derive(Clone, Copy, Debug)]
pub(super) struct OrderItem {
    pub(super) shard: ShardId,
    /// The rights that its writes take together.
    pub(super) wanted: u64,
    /// True if one of them was refused for its rights.
    pub(super) is_lacking: bool,
}

/// The result of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OrderEnd {
    Applied,
    /// The order lacks rights, and the shell repeats it.
    Lacking,
    /// The order has failed for another reason.
    Failed,
}

impl OpenOrder {
    /// Adds a write to a counter that has this value, with the result of its preparation.
    pub(crate) fn add<T>(
        &mut self,
        key: KeyRef<'_>,
        write: &Write,
        value: i128,
        made: &Result<Option<T>, Failure>,
    ) {
        let (taken, is_lacking) = match (made, write) {
            // The write is prepared again.
            (Ok(None), _) => return,
            (Err(Failure::Refused(Refusal::RightsLacking(lack))), _) => (lack.wanted.into(), true),
            (_, Write::Counter(ops)) => (-ops.iter().map(|op| op.amount()).sum::<i128>(), false),
            // Any other write deletes the counter.
            _ => (value, false),
        };
        let item = self.0.entry((key.bucket.clone(), key.key.clone()));
        let item = item.or_insert(OrderItem { shard: key.shard, wanted: 0, is_lacking });
        item.wanted = item.wanted.saturating_add(taken.max(0).try_into().unwrap_or(u64::MAX));
        item.is_lacking |= is_lacking;
    }

    /// Returns the result of a transaction, which ends at the first write that lacks rights.
    pub(crate) fn end_of_transaction(&self, is_kept: bool) -> OrderEnd {
        if self.0.values().any(|item| item.is_lacking) {
            OrderEnd::Lacking
        } else if is_kept {
            OrderEnd::Applied
        } else {
            OrderEnd::Failed
        }
    }
}

impl OrderEnd {
    /// Returns the result of a request or an atomic batch.
    pub(crate) fn of(reply: &Reply) -> OrderEnd {
        match reply {
            Reply::Refused(refusal) | Reply::BatchRefused { refusal, .. } => match refusal {
                Refusal::RightsLacking { .. } => OrderEnd::Lacking,
                _ => OrderEnd::Failed,
            },
            _ => OrderEnd::Applied,
        }
    }
}
