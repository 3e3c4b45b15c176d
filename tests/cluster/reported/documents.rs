//! Reports about the differences between JSON documents, and about merging them.

use super::nodes;
use anyhow::Result;
use meridian_harness::{Cluster, Scratch};
use serde_json::{Value, json};

const DOCUMENT: &str = "/v1/kv/b/doc";

/// Applies an update, and checks that the node then has exactly the new value.
fn update(cluster: &Cluster, at: usize, from: &Value, to: &Value) -> Result<()> {
    cluster.request(at, "POST", DOCUMENT, &json!({"op": "update", "from": from, "to": to}).to_string())?;
    assert_eq!(&cluster.request(at, "GET", DOCUMENT, "")?.json(), to);
    Ok(())
}

/// automerge/automerge#352: concurrent moves double an item, and a move discards a concurrent edit.
#[test]
fn moved_items_stay_single_and_keep_concurrent_edits_at_every_depth() -> Result<()> {
    let scratch = Scratch::new("reported-moves");
    let cluster = nodes(&scratch, 2).faults().start()?;
    let lane = |id: &str, title: &str, cards: Value| json!({"id": id, "title": title, "cards": cards});
    let (b, c) = (lane("b", "", json!([])), lane("c", "", json!([])));
    let board = json!([lane("a", "", json!([{"id": 1}, {"id": 2}, {"id": 3}])), b, c]);
    cluster.request(0, "PUT", &format!("{DOCUMENT}?type=json"), &board.to_string())?;
    cluster.wait_converged()?;
    cluster.cut_off(0)?;
    let moved = json!([{"id": 2}, {"id": 3}, {"id": 1}]);
    update(&cluster, 0, &board, &json!([b, c, lane("a", "today", moved)]))?;
    let edited = json!([{"id": 1, "done": true}, {"id": 3}]);
    update(&cluster, 1, &board, &json!([b, c, lane("a", "", edited)]))?;
    cluster.heal(0)?;
    cluster.wait_converged()?;
    let merged = json!([b, c, lane("a", "today", json!([{"id": 3}, {"id": 1, "done": true}]))]);
    for node in &cluster.nodes {
        assert_eq!(node.get(DOCUMENT)?.json(), merged);
    }
    Ok(())
}

/// yudai/gojsondiff#48: two integers with 17 digits count as equal.
#[test]
fn an_update_tells_large_integers_apart() -> Result<()> {
    const ID: u64 = 1 << 60;
    let scratch = Scratch::new("reported-integers");
    let cluster = nodes(&scratch, 1).start()?;
    let read = json!({"owner": ID, "items": [{"id": ID}, {"id": ID + 1}, {"id": ID + 2}]});
    cluster.request(0, "PUT", &format!("{DOCUMENT}?type=json"), &read.to_string())?;
    update(&cluster, 0, &read, &json!({"owner": ID + 1, "items": [{"id": ID + 2}, {"id": ID}]}))
}

#[test]
fn a_stale_update_of_large_integers_is_refused() -> Result<()> {
    const ID: u64 = 1_234_567_890_123_456_789;
    let scratch = Scratch::new("reported-stale");
    let cluster = nodes(&scratch, 1).start()?;
    let ids = |ids: &[u64]| Value::from_iter(ids.iter().map(|it| json!({"id": ID + it})));
    for (read, first, second) in [
        (json!({"n": ID}), json!({"n": ID + 50}), json!({"n": ID + 1})),
        (ids(&[0, 1]), ids(&[1, 2]), ids(&[1])),
    ] {
        cluster.request(0, "PUT", &format!("{DOCUMENT}?type=json"), &read.to_string())?;
        update(&cluster, 0, &read, &first)?;
        let stale = json!({"op": "update", "from": read, "to": second}).to_string();
        assert_eq!(cluster.nodes[0].request("POST", DOCUMENT, &[], stale.as_bytes())?.status, 412);
    }
    Ok(())
}
