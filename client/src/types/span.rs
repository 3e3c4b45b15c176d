//! The part of a list or stream that a page has.

use crate::call::Call;
use crate::key::KeyRef;
use crate::request::Method;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// The items or entries that a page has, and their order.
#[derive(Clone, Debug)]
pub struct Span(BTreeMap<&'static str, String>);

impl Span {
    /// Begins at the first item, or the oldest entry.
    pub fn ascending() -> Span {
        Span(BTreeMap::new()).with("order", &"asc")
    }

    /// Begins at the last item, or the newest entry.
    pub fn descending() -> Span {
        Span::ascending().with("order", &"desc")
    }

    /// Skips items or entries. The cost does not depend on their number.
    pub fn offset(self, skipped: u64) -> Span {
        self.with("offset", &skipped)
    }

    /// Sets their maximum number, from 1 to 1,000. The default is 100.
    pub fn limit(self, count: usize) -> Span {
        self.with("limit", &count)
    }

    /// Goes on after the one with this id, which need not exist any more. It replaces the offset.
    pub fn after(mut self, id: &str) -> Span {
        self.0.remove("offset");
        self.with("after", &id)
    }

    pub(super) fn with(mut self, name: &'static str, value: &impl ToString) -> Span {
        self.0.insert(name, value.to_string());
        self
    }

    /// Reads the page. It is empty if the key does not exist.
    pub(super) fn read<T: DeserializeOwned + Default>(&self, key: &KeyRef) -> Call<T> {
        let parameters: Vec<_> = self.0.iter().map(|(name, value)| (*name, value.as_str())).collect();
        Call::json(&key.dispatcher, key.request(Method::GET, key.path(&parameters))).if_missing(T::default)
    }
}
