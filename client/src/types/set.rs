//! Sets.

use super::handle::handle;
use crate::call::{Call, Change, Changed, json};
use crate::list::Members;
use crate::request::Method;
use meridian_api::kv::with_parameter;
use serde_json::json;
use std::collections::BTreeSet;

handle! {
    /// A set of strings. An add wins over a concurrent remove.
    ///
    /// [`Set::get`] reads more than 10,000 members in pages, which together are not a snapshot.
    /// [`Set::members`] holds only one page in memory.
    Set: "set", BTreeSet<String>, json
}

impl Set {
    /// Adds up to 1,000 members, all or none.
    pub fn add<M: Into<String>>(&self, members: impl IntoIterator<Item = M>) -> Call<Changed> {
        self.0.post(&json!({"op": "add", "members": strings(members)}), true)
    }

    /// Removes up to 1,000 members, all or none. Concurrent adds of the same members stay.
    pub fn remove<M: Into<String>>(&self, members: impl IntoIterator<Item = M>) -> Change<Changed> {
        Change::new(self.0.post(&json!({"op": "remove", "members": strings(members)}), true))
    }

    /// Removes all members. There is no limit to their number.
    pub fn clear(&self) -> Change<Changed> {
        Change::new(self.0.post(&json!({"op": "clear"}), true))
    }

    /// Checks if the set has a member. The cost does not depend on the size of the set.
    pub fn contains(&self, member: &str) -> Call<bool> {
        let request = self.0.request(Method::GET, self.0.path(&[("contains", member)]));
        Call::new(&self.0.dispatcher, Ok(request), json).if_missing(|| false)
    }

    /// Lists the members that begin with `prefix`, which may be empty, in byte order.
    ///
    /// If the key does not exist, the first page fails with
    /// [`Code::KeyNotFound`](crate::Code::KeyNotFound).
    pub fn members(&self, prefix: &str) -> Members {
        let path = with_parameter(&self.0.path(&[]), "limit", "1000");
        let path = if prefix.is_empty() { path } else { with_parameter(&path, "member_prefix", prefix) };
        Members::new(self.0.dispatcher.clone(), path)
    }
}

pub(super) fn strings<M: Into<String>>(members: impl IntoIterator<Item = M>) -> Vec<String> {
    members.into_iter().map(Into::into).collect()
}
