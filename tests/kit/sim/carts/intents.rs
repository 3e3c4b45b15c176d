//! The writes that clients make to a cart, and what they mean for its ledger.

use super::ledger::CartChange;
use meridian_core::causal::context::Context;
use meridian_core::types::document::{JsonAction, JsonOp, JsonStep, JsonUpdate};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::json::Json;
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The write of a client.
pub(super) struct CartIntent {
    pub(super) op: JsonOp,
    pub(super) context: Option<Context>,
    /// The changes. Those of an edit by index have the index in place of the `sku`.
    changes: Vec<CartChange>,
}

impl CartIntent {
    /// Draws a write with a number below 26, which makes its values unique. `read` is what a client
    /// has read earlier, at any node.
    pub(super) fn draw(
        rng: &mut ChaCha8Rng,
        number: u64,
        read: Option<&(Value, Context)>,
        may_move: bool,
    ) -> CartIntent {
        let (unique, amount, index) = (10 * (number + 1), 1 << (2 * number), rng.random_range(0..4));
        let in_item = |name: &str| vec!["items".into(), step(index), name.into()];
        let add = JsonAction::Increment(Decimal::of_whole(amount.into()));
        let (path, action, changes) = match (if number == 0 { 0 } else { rng.random_range(0..24) }, read) {
            (0, _) => {
                let skus = vec![unique, unique + 1, unique + 2];
                let items = Value::from_iter(skus.iter().map(|sku| item(*sku)));
                (vec!["items".into()], JsonAction::Set(text(&items)), vec![CartChange::Replace(skus)])
            }
            (1..7, Some((from, _))) if from["items"].is_array() => {
                return update(rng, from, (unique, amount), may_move);
            }
            (7..10, Some((from, context))) => {
                let patch =
                    ["credit", "log"].into_iter().filter_map(|name| Some((name, from.get(name)?.clone())));
                let op =
                    JsonOp { path: Vec::new(), action: JsonAction::Merge(text(&Value::from_iter(patch))) };
                return CartIntent { op, context: Some(context.clone()), changes: Vec::new() };
            }
            (..13, _) => (vec!["credit".into()], add, Vec::new()),
            (13, _) => (vec!["log".into()], JsonAction::Push(text(&json!([unique]))), Vec::new()),
            (14..16, _) => {
                let items = json!([item(unique), item(unique + 1)]);
                let added = vec![CartChange::Add(unique), CartChange::Add(unique + 1)];
                (vec!["items".into()], JsonAction::Push(text(&items)), added)
            }
            (16, _) => {
                let action = JsonAction::Insert(index as usize, text(&json!([item(unique)])));
                (vec!["items".into()], action, vec![CartChange::Add(unique)])
            }
            (17, _) => {
                (vec!["items".into(), step(index)], JsonAction::Remove, vec![CartChange::Remove(index)])
            }
            (18..20, _) => (in_item("qty"), add, vec![CartChange::Raise(index, amount)]),
            (20, _) => (
                in_item("tags"),
                JsonAction::Push(text(&json!([unique]))),
                vec![CartChange::Tag(index, unique)],
            ),
            _ => {
                // A released client names the item by a string. At a node that lacks the array,
                // that creates objects.
                let path = vec!["items".into(), index.to_string().into(), "note".into()];
                (path, JsonAction::Set(text(&json!(unique))), vec![CartChange::Note(index, unique)])
            }
        };
        CartIntent { op: JsonOp { path, action }, context: None, changes }
    }

    /// Returns the changes of the write at a node that has shown this cart.
    pub(super) fn changes_of(&self, cart: &Value) -> Vec<CartChange> {
        if self.op.is_update() {
            return self.changes.clone();
        }
        let sku = |index: &u64| cart["items"][*index as usize]["sku"].as_u64();
        let resolve = |change: &CartChange| {
            Some(match change {
                CartChange::Remove(index) => CartChange::Remove(sku(index)?),
                CartChange::Raise(index, amount) => CartChange::Raise(sku(index)?, *amount),
                CartChange::Note(index, note) => CartChange::Note(sku(index)?, *note),
                CartChange::Tag(index, tag) => CartChange::Tag(sku(index)?, *tag),
                other => other.clone(),
            })
        };
        self.changes.iter().filter_map(resolve).collect()
    }
}

/// Draws an update with one or two changes. It may also give the items another order.
fn update(rng: &mut ChaCha8Rng, from: &Value, (unique, amount): (u64, u64), may_move: bool) -> CartIntent {
    let (mut to, mut changes) = (from.clone(), Vec::new());
    // An addition comes last, so that no change is of the new item.
    for kind in BTreeSet::<u8>::from([rng.random_range(0..5), rng.random_range(0..8)]) {
        let items = to["items"].as_array_mut().expect("the cart has items");
        let position = rng.random_range(0..items.len().max(1));
        match (kind, items.get(position).and_then(|item| item["sku"].as_u64())) {
            (0, Some(sku)) => {
                items.remove(position);
                changes.push(CartChange::Remove(sku));
            }
            (1, Some(sku)) => {
                items[position]["note"] = json!(unique);
                changes.push(CartChange::Note(sku, unique));
            }
            (2, Some(sku)) => {
                items[position]["tags"].as_array_mut().expect("an item has tags").push(json!(unique));
                changes.push(CartChange::Tag(sku, unique));
            }
            (3, _) => to["credit"] = json!(from["credit"].as_u64().unwrap_or(0) + amount),
            (4 | 5, _) => {
                items.insert(rng.random_range(0..=items.len()), item(unique + u64::from(kind)));
                changes.push(CartChange::Add(unique + u64::from(kind)));
            }
            _ => {}
        }
    }
    if may_move && rng.random() {
        to["items"].as_array_mut().expect("the cart has items").shuffle(rng);
    }
    let update = JsonUpdate { from: Some(text(from)), to: Some(text(&to)), id: "sku".into() };
    let op = JsonOp { path: Vec::new(), action: JsonAction::Update(update.into()) };
    CartIntent { op, context: None, changes }
}

fn item(sku: u64) -> Value {
    json!({"sku": sku, "qty": 0, "note": 0, "tags": []})
}

fn step(index: u64) -> JsonStep {
    JsonStep { text: index.to_string(), is_index: true }
}

fn text(value: &Value) -> Json {
    Json::parse(value.to_string().as_bytes()).expect("valid JSON")
}
