//! Keys with values that no write can create: further types, and counters beyond 64 bits.
//!
//! To replace such a key would delete those values for good. So a key that still has one of them
//! in the cluster is left as it is.

use super::format::{Record, is_absent, value_path};
use crate::CliError;
use crate::terminal::escape_bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use meridian_api::strong::is_strong;
use meridian_client::{Client, Code, Method, Request};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::causal::cell::Type;
use std::collections::{BTreeMap, BTreeSet};

/// Number of keys that are read at the same time.
const READS_AT_ONCE: usize = 16;

/// The path and the type of a value in a key.
type ValuePlace = (Vec<String>, Option<Type>);

/// The keys of one bucket that have such values, with the places of the values.
#[derive(Default)]
pub(super) struct Conflicts(BTreeMap<Key, Vec<ValuePlace>>);

/// The division of a key's values into *layers*, each of which writes can create as one key.
#[derive(Default)]
pub(super) struct Layers {
    key: Option<Key>,
    /// The last value of each layer. The values come in the order of their paths.
    last: Vec<ValuePlace>,
}

impl Conflicts {
    /// Notes a value that had this type.
    pub(super) fn add(&mut self, record: &Record, kind: Option<Type>) {
        let places = self.0.entry(record.key.clone()).or_default();
        places.push((record.path.clone(), kind));
        if let [.., one, other] = &places[..]
            && one == other
        {
            places.pop();
        }
    }

    pub(super) fn append(&mut self, other: Conflicts) {
        self.0.extend(other.0);
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the keys that still have such a value in a bucket, and warns of them.
    pub(super) async fn find_live(
        &self,
        client: &Client,
        bucket: &Bucket,
    ) -> Result<BTreeSet<Key>, CliError> {
        let keys = stream::iter(self.0.iter().filter(|_| !is_strong(bucket.as_str())));
        let asked = keys.map(async |(key, places)| {
            Ok::<_, CliError>(has_any(client, bucket, key, places).await?.then(|| key.clone()))
        });
        let live: Vec<Option<Key>> = asked.buffered(READS_AT_ONCE).try_collect().await?;
        let live: BTreeSet<Key> = live.into_iter().flatten().collect();
        for key in &live {
            eprintln!(
                "meridian: warning: `{}` in {} is not replaced: it still has a value that no write can create",
                escape_bytes(key.as_bytes()),
                bucket.as_str()
            );
        }
        Ok(live)
    }
}

async fn has_any(
    client: &Client,
    bucket: &Bucket,
    key: &Key,
    places: &[ValuePlace],
) -> Result<bool, CliError> {
    for (path, kind) in places {
        let mut target = value_path(bucket, key.as_bytes(), kind.map(Type::as_str), path);
        if matches!(kind, Some(Type::Set | Type::Map | Type::Sorted | Type::List | Type::Stream)) {
            target += "&limit=1&skip_large=true";
        }
        match client.send(Request::new(Method::GET, target)).await {
            Ok(_) => return Ok(true),
            Err(error) if matches!(error.code(), Some(Code::TypeConflict | Code::PageRequired)) => {
                return Ok(true);
            }
            // A token that may only write cannot tell.
            Err(error) if error.code().is_some_and(|code| is_absent(code) || code == Code::Forbidden) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(false)
}

impl Layers {
    /// Returns the layer of the next record, from 0: the first in which its place is free.
    pub(super) fn place(&mut self, record: &Record) -> usize {
        if self.key.as_ref() != Some(&record.key) {
            self.key = Some(record.key.clone());
            self.last.clear();
        }
        let place = (record.path.clone(), record.kind);
        let goes_on = self.last.iter().position(|last| record.has_parts() && *last == place);
        let is_free =
            |(path, _): &ValuePlace| !path.starts_with(&record.path) && !record.path.starts_with(path);
        let layer = goes_on.or_else(|| self.last.iter().position(is_free)).unwrap_or(self.last.len());
        match self.last.get_mut(layer) {
            Some(last) => *last = place,
            None => self.last.push(place),
        }
        layer
    }
}
