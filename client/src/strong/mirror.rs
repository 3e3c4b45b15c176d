//! A copy of some strong keys that follows their changes: a listing, and a watch from its revision.

use super::key::Versioned;
use super::send::{Target, extract};
use crate::call::{answer_error, invalid, json, required_header};
use crate::error::{Error, Kind};
use crate::list::RawEntry;
use crate::request::{Answer, Method, Request};
use crate::watch::Watch;
use meridian_api::listing::KeyPage;
use meridian_api::{header, kv};
use std::collections::BTreeMap;

/// The keys that begin with the target's key.
#[derive(Debug)]
pub(super) struct Mirror {
    target: Target,
    /// True if only the target's key itself is wanted.
    is_single: bool,
    keys: BTreeMap<Vec<u8>, Versioned>,
    /// The changes since the listing; `None` before it.
    changes: Option<Watch>,
}

impl Mirror {
    pub(super) fn of_prefix(target: Target) -> Mirror {
        Mirror { target, is_single: false, keys: BTreeMap::new(), changes: None }
    }

    pub(super) fn of_key(target: Target) -> Mirror {
        Mirror { is_single: true, ..Mirror::of_prefix(target) }
    }

    /// Returns the keys: at once the first time, and then after each change. If you drop the
    /// future, no change is lost.
    pub(super) async fn next(&mut self) -> Result<&BTreeMap<Vec<u8>, Versioned>, Error> {
        while let Some(changes) = &mut self.changes {
            let Some(change) = changes.next_as_given().await? else {
                self.changes = None;
                break;
            };
            let entry = serde_json::from_str(change.get()).map_err(|error| invalid(&error.to_string()));
            let applied = entry.and_then(|entry| self.apply(&entry));
            if applied.map_err(|kind| answer_error(&self.target.request(Method::GET), kind))? {
                return Ok(&self.keys);
            }
        }
        let revision = self.list().await?;
        let watch = Watch::new(self.target.dispatcher.clone(), kv::watch_path(&self.target.bucket));
        self.changes = Some(watch.prefix(self.target.key.clone()).after(revision));
        Ok(&self.keys)
    }

    /// Reads all keys. Returns the revision of the first page.
    async fn list(&mut self) -> Result<u64, Error> {
        let first = Request::new(Method::GET, kv::bucket_path(&self.target.bucket))
            .parameter("prefix64", &kv::key64(&self.target.key))
            .parameter("values", "true")
            .parameter("limit", if self.is_single { "1" } else { "1000" });
        let target = self.target.clone();
        self.keys.clear();
        let (revision, mut next) = target.send(first.clone(), |answer| self.add_page(answer)).await?;
        while let Some(cursor) = next.filter(|_| !self.is_single) {
            let request = Request::new(Method::GET, kv::with_parameter(&first.path, "cursor", &cursor));
            (_, next) = target.send(request, |answer| self.add_page(answer)).await?;
        }
        Ok(revision)
    }

    /// Adds the keys of a page. Returns its revision, and the cursor of the next page.
    fn add_page(&mut self, answer: &Answer) -> Result<(u64, Option<String>), Kind> {
        let revision = required_header(answer, header::REVISION)?.parse();
        let page: KeyPage<RawEntry> = json(answer)?;
        for entry in &page.keys {
            self.apply(entry)?;
        }
        Ok((revision.map_err(|_| invalid("invalid revision"))?, page.next))
    }

    /// Applies a listed or changed key. Returns false if the key is not wanted.
    fn apply(&mut self, entry: &RawEntry) -> Result<bool, Kind> {
        let key = entry.key_bytes().map_err(|error| invalid(&error.to_string()))?;
        if self.is_single && key != self.target.key {
            return Ok(false);
        }
        if entry.deleted {
            self.keys.remove(&key);
        } else {
            let value = extract(entry.content_type.as_deref(), entry.value.as_deref())?;
            let revision = entry.revision.ok_or_else(|| invalid("missing revision"))?;
            self.keys.insert(key, Versioned { value, revision });
        }
        Ok(true)
    }
}
