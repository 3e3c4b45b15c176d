//! A type of your own: two devices edit a shopping list offline, and merge it at different nodes.
//!
//! Start three nodes with `make dev`, then run
//! `cargo run -p meridian-client --example offline`.

use meridian_client::crdts::{CmRDT as _, CvRDT, Orswot};
use meridian_client::{Client, Error, Level};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::convert::Infallible;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let phone = Client::connect(["http://127.0.0.1:7480"])?;
    let laptop = Client::connect(["http://127.0.0.1:7481"])?;
    let list = shop(&phone, &laptop).await?;
    println!("{:?}, urgent: {}", list.items(), list.is_urgent);
    Ok(())
}

/// Edits the list on two devices, and returns the list that the cluster has afterwards.
pub(crate) async fn shop(phone: &Client, laptop: &Client) -> Result<ShoppingList, Error> {
    let at_phone = phone.bucket("offline").crdt::<ShoppingList>("list");
    let at_laptop = laptop.bucket("offline").crdt::<ShoppingList>("list");

    let mut adas = at_phone.get().await?.unwrap_or_default();
    adas.add("phone", "milk");
    let mut adas = at_phone.merge(&adas).await?;
    let mut bobs = at_laptop.get().at(Level::All).await?.value.unwrap_or_default();

    // Offline: these edits need no node.
    adas.add("phone", "tea");
    bobs.remove("milk");
    bobs.add("laptop", "bread");
    bobs.is_urgent = true;

    // Online again, in any order and as often as it takes.
    at_laptop.merge(&bobs).await?;
    at_phone.merge(&adas).await?;
    Ok(at_phone.get().at(Level::All).await?.value.unwrap_or_default())
}

/// A set of items, and a flag that stays on once it is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ShoppingList {
    items: Orswot<String, String>,
    pub(crate) is_urgent: bool,
}

impl ShoppingList {
    /// Adds an item. No other copy of the list may be edited with the same `actor`.
    pub(crate) fn add(&mut self, actor: &str, item: &str) {
        let context = self.items.read_ctx().derive_add_ctx(actor.into());
        self.items.apply(self.items.add(item.into(), context));
    }

    /// Removes an item. If another device adds it at the same time, it stays.
    pub(crate) fn remove(&mut self, item: &str) {
        let context = self.items.contains(&item.into()).derive_rm_ctx();
        self.items.apply(self.items.rm(item.into(), context));
    }

    pub(crate) fn items(&self) -> BTreeSet<String> {
        self.items.read().val.into_iter().collect()
    }
}

impl CvRDT for ShoppingList {
    type Validation = Infallible;

    fn validate_merge(&self, _: &Self) -> Result<(), Infallible> {
        Ok(())
    }

    /// Merges field by field. Neither the order of merges nor a repetition may change the result.
    fn merge(&mut self, other: Self) {
        self.items.merge(other.items);
        self.is_urgent |= other.is_urgent;
    }
}
