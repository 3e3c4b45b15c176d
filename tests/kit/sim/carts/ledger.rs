//! The ledger of one cart. It knows the items only by their `sku`, and tells what a node with some
//! of the edits must show.

use meridian_core::base::id::Dot;
use meridian_core::causal::version_vector::VersionVector;
use serde_json::Value;
use std::collections::BTreeSet;

/// The change that a client has meant to make. Items, notes, tags and amounts have unique numbers.
#[derive(Clone, Debug)]
pub(super) enum CartChange {
    /// Replaces the array by these items.
    Replace(Vec<u64>),
    Add(u64),
    Remove(u64),
    /// Increments the quantity of an item.
    Raise(u64, u64),
    /// Sets the note of an item.
    Note(u64, u64),
    /// Pushes a tag to an item.
    Tag(u64, u64),
}

pub(super) struct CartEdit {
    pub(super) dot: Dot,
    /// The deltas that its node had.
    pub(super) past: VersionVector,
    pub(super) change: CartChange,
}

#[derive(Default)]
pub(super) struct CartLedger {
    pub(super) edits: Vec<CartEdit>,
    /// True if edits may be missing: the cart expires, or was edited before the version switch.
    pub(super) may_lack: bool,
    /// True if clients give the items another order.
    pub(super) has_moves: bool,
    /// The pairs of items that some client has seen in this order.
    order: BTreeSet<(u64, u64)>,
}

impl CartLedger {
    /// Judges the cart that a node with some deltas shows.
    pub(super) fn judge(&mut self, cart: &Value, vector: &VersionVector) -> Result<(), String> {
        // Each payment is another power of 4.
        let credit = cart["credit"].as_u64().unwrap_or(0);
        if credit & 0xaaaa_aaaa_aaaa_aaaa != 0 {
            return Err("a payment counts twice".into());
        }
        let (log, skus) = (numbers(&cart["log"]), skus(cart));
        if [&log, &skus].iter().any(|all| BTreeSet::from_iter(*all).len() < all.len()) {
            return Err("an item is there twice".into());
        }
        let applied = Vec::from_iter(self.edits.iter().filter(|edit| vector.covers(edit.dot)));
        for item in cart["items"].as_array().into_iter().flatten() {
            self.judge_item(item, &applied)?;
        }
        if self.may_lack {
            return Ok(());
        }
        let shown = BTreeSet::from_iter(skus.iter().copied());
        let right = possible_items(&applied);
        if !right.is_empty() && (!cart["items"].is_array() || !right.contains(&shown)) {
            return Err(format!("its items must be one of {right:?}"));
        }
        if self.has_moves { Ok(()) } else { self.note_order(&skus) }
    }

    /// Records the order of some items. Fails if two of them were in the other order before.
    fn note_order(&mut self, skus: &[u64]) -> Result<(), String> {
        for (position, first) in skus.iter().enumerate() {
            for second in &skus[position + 1..] {
                if self.order.contains(&(*second, *first)) {
                    return Err(format!("the items {first} and {second} have changed places"));
                }
                self.order.insert((*first, *second));
            }
        }
        Ok(())
    }

    fn judge_item(&self, item: &Value, applied: &[&CartEdit]) -> Result<(), String> {
        let [Some(sku), Some(quantity), Some(note)] = ["sku", "qty", "note"].map(|name| item[name].as_u64())
        else {
            return Err(format!("{item} is half an item"));
        };
        let (mut raised, mut tags, mut notes) = (0, Vec::new(), Vec::new());
        for edit in applied {
            match edit.change {
                CartChange::Raise(of, amount) if of == sku => raised += amount,
                CartChange::Tag(of, tag) if of == sku => tags.push(tag),
                CartChange::Note(of, note) if of == sku => notes.push((*edit, note)),
                _ => {}
            }
        }
        let mut shown_tags = numbers(&item["tags"]);
        shown_tags.sort_unstable();
        let is_right = if self.may_lack {
            let is_noted = note == 0 || notes.iter().any(|(_, written)| *written == note);
            let are_tagged =
                shown_tags.is_sorted_by(|a, b| a < b) && shown_tags.iter().all(|tag| tags.contains(tag));
            quantity & !raised == 0 && is_noted && are_tagged
        } else {
            // Of concurrent notes, the clocks choose one.
            let is_last = |edit: &CartEdit| !notes.iter().any(|(other, _)| other.past.covers(edit.dot));
            let is_noted = notes.iter().any(|(edit, written)| *written == note && is_last(edit));
            quantity == raised && (is_noted || notes.is_empty() && note == 0) && shown_tags == tags
        };
        if is_right {
            Ok(())
        } else {
            Err(format!("an edit of the item {sku} is lost, doubled or misplaced"))
        }
    }
}

/// Returns the items that some edits leave: one set for each of the concurrent arrays, of which the
/// clocks choose one.
fn possible_items(applied: &[&CartEdit]) -> Vec<BTreeSet<u64>> {
    let replaces = || applied.iter().filter(|edit| matches!(edit.change, CartChange::Replace(_)));
    let left = applied.iter().filter(|edit| !replaces().any(|later| later.past.covers(edit.dot)));
    let (mut bases, mut added, mut removed) = (Vec::new(), Vec::new(), Vec::new());
    for edit in left {
        match &edit.change {
            CartChange::Replace(skus) => bases.push(skus),
            CartChange::Add(sku) => added.push(*sku),
            CartChange::Remove(sku) => removed.push(*sku),
            _ => {}
        }
    }
    let items =
        |base: &Vec<u64>| base.iter().chain(&added).copied().filter(|sku| !removed.contains(sku)).collect();
    bases.into_iter().map(items).collect()
}

/// Returns the `sku` of each item in a cart.
fn skus(cart: &Value) -> Vec<u64> {
    cart["items"].as_array().into_iter().flatten().filter_map(|item| item["sku"].as_u64()).collect()
}

fn numbers(array: &Value) -> Vec<u64> {
    array.as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
}
