//! The keys of a restore that the cluster has, for `--only-missing` and `--dry-run`. Records wait
//! here until enough of them make a request, so that the answer is fresh when they are written.

use super::part::PartItem;
use crate::CliError;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use meridian_api::batch::{BATCH, BatchResults};
use meridian_api::kv::{key_path, key64};
use meridian_api::strong::is_strong;
use meridian_client::{Client, Code, Method, Request};
use meridian_core::base::name::{Bucket, Key};
use serde_json::json;
use std::mem;

/// Number of keys, and bytes of their records, from which the cluster is asked.
const WAITING_MAX: (usize, usize) = (500, 4 << 20);
/// Number of strong keys that are read at the same time. A batch limits the size of its values.
const STRONG_READS_MAX: usize = 32;

/// The items that wait.
#[derive(Default)]
pub(super) struct PresenceQueue {
    /// Each item, and the index of its key.
    items: Vec<(PartItem, Option<usize>)>,
    bytes: usize,
    /// The keys, and true for those that are known to exist. The first may have been asked before.
    keys: Vec<(Bucket, Key, Option<bool>)>,
}

impl PresenceQueue {
    /// Adds an item. `bucket` is the one to which its key goes, if it is restored. Returns true if
    /// it is time to ask.
    pub(super) fn push(&mut self, item: PartItem, bytes: usize, bucket: Option<&Bucket>) -> bool {
        let index = item.record().zip(bucket).map(|(record, bucket)| {
            if self
                .keys
                .last()
                .is_none_or(|(last_bucket, last, _)| (last_bucket, last) != (bucket, &record.key))
            {
                self.keys.push((bucket.clone(), record.key.clone(), None));
            }
            self.keys.len() - 1
        });
        self.items.push((item, index));
        self.bytes += bytes;
        self.keys.len() >= WAITING_MAX.0 || self.bytes >= WAITING_MAX.1
    }

    /// Returns the items that wait, each with true if the cluster has its key.
    pub(super) async fn take(&mut self, client: &Client) -> Result<Vec<(PartItem, bool)>, CliError> {
        let unknown = self.keys.iter_mut().filter(|(.., exists)| exists.is_none());
        let (strong, merging): (Vec<_>, Vec<_>) =
            unknown.partition(|(bucket, ..)| is_strong(bucket.as_str()));
        ask_merging(client, merging).await?;
        let asked = stream::iter(strong).map(|key| ask_strong(client, key));
        asked.buffer_unordered(STRONG_READS_MAX).try_collect::<()>().await?;
        let exists = |index: Option<usize>| index.is_some_and(|index| self.keys[index].2 == Some(true));
        let items =
            mem::take(&mut self.items).into_iter().map(|(item, index)| (item, exists(index))).collect();
        // The last key may go on, and will then exist because its first records have been written.
        self.keys.drain(..self.keys.len().saturating_sub(1));
        self.bytes = 0;
        Ok(items)
    }
}

async fn ask_merging(client: &Client, keys: Vec<&mut (Bucket, Key, Option<bool>)>) -> Result<(), CliError> {
    if keys.is_empty() {
        return Ok(());
    }
    // A read as a flag brings no large value, and tells a key of another type from a missing one.
    let read = |(bucket, key, _): &(Bucket, Key, _)| json!({"bucket": bucket.as_str(), "key64": key64(key.as_bytes()), "get": true, "type": "flag"});
    let body = json!({"ops": Vec::from_iter(keys.iter().map(|key| read(key)))}).to_string();
    let answer = client.send(Request::new(Method::POST, BATCH).body(body).repeatable(true)).await?;
    let BatchResults { results } = serde_json::from_slice(&answer.body).unwrap_or_default();
    if results.len() != keys.len() {
        return Err(CliError::unexpected_response());
    }
    for ((bucket, _, exists), result) in keys.into_iter().zip(results) {
        *exists = Some(match result.code.as_deref() {
            None => true,
            Some(code) if code == Code::WrongType.as_str() => true,
            Some(code) if code == Code::KeyNotFound.as_str() => false,
            Some(code) => {
                let cause = result.detail.as_deref().unwrap_or(code);
                return Err(CliError::Failed(format!("cannot read a key of {}: {cause}", bucket.as_str())));
            }
        });
    }
    Ok(())
}

async fn ask_strong(
    client: &Client,
    (bucket, key, exists): &mut (Bucket, Key, Option<bool>),
) -> Result<(), CliError> {
    *exists =
        Some(match client.send(Request::new(Method::GET, key_path(bucket.as_str(), key.as_bytes()))).await {
            Ok(_) => true,
            Err(error) if error.code() == Some(Code::KeyNotFound) => false,
            Err(error) => return Err(error.into()),
        });
    Ok(())
}
