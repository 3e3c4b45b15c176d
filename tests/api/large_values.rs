//! Sets and maps that are too large for one answer, read by the client and the command line.

use meridian_client::{Client, Kind, Level};
use meridian_harness::{NodeProcess, Scratch};
use serde_json::{Value, json};

/// Writes a large set, and a map with many counters and a large set two levels down.
async fn fill(client: &Client) -> (Vec<String>, Value) {
    let members: Vec<String> = (0..10_001).map(|n| format!("m{n:05}")).collect();
    let map = client.bucket("l").map("map");
    for part in members.chunks(1_000) {
        client.bucket("l").set("set").add(part).await.expect("a write");
        map.change().add(["in/ +", "s~"], part).await.expect("a write");
    }
    for part in members[..6_000].chunks(1_000) {
        part.iter().fold(map.change(), |change, name| change.increment(&name[..], 2)).await.expect("a write");
    }
    map.change().set("a", &"first").enable(["in/ +", "z"]).await.expect("a write");
    let mut expected = json!({"a": "first", "in/ +": {"s~": members, "z": true}});
    members[..6_000].iter().for_each(|name| expected[name] = 2.into());
    (members, expected)
}

#[cfg_attr(not(debug_assertions), tokio::test)]
async fn heavy_large_sets_and_maps_are_read_whole() {
    let scratch = Scratch::new("large-values");
    let node = NodeProcess::start(scratch.path(), &[]).unwrap();
    let client = Client::connect([node.address().to_string()]).unwrap();
    let (members, expected) = fill(&client).await;
    let map = client.bucket("l").map("map");

    assert!(map.get().at(Level::All).await.unwrap().value.unwrap() == expected);
    assert!(map.get_field::<Value>("in/ +").await.unwrap().unwrap() == expected["in/ +"]);
    for (prefix, count) in [("i", 1), ("m", 6_000)] {
        let mut fields = map.fields(prefix);
        let mut names = Vec::new();
        while let Some((name, value)) = fields.next().await.unwrap() {
            assert!(value == expected[&name], "{name}");
            names.push(name);
        }
        assert!(names.len() == count && names.is_sorted_by(|one, next| one < next), "{prefix}");
    }

    assert!(node.prints(&["get", "l/set"]) == serde_json::to_string(&members).unwrap());
    node.prints(&["inc", "l/n"]);
    let listed = node.prints(&["ls", "l", "--values"]);
    let values = listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["value"].take());
    assert!(values.eq([expected, json!(1), json!(members)]) && !listed.contains("page_required"));

    // A program that does not know of skipped fields gets an error, not a page without the field.
    let refused = node.get("/v1/kv/l/map?member_prefix=i&limit=1").unwrap();
    assert_eq!(refused.field("code"), "page_required");
    assert!(refused.json()["detail"].as_str().unwrap().contains("\"/in~1 +\""), "{}", refused.text());
    let small = Client::builder().answer_bytes_max(20_000).connect([node.address().to_string()]).unwrap();
    let error = small.bucket("l").set("set").get().await.unwrap_err();
    assert!(matches!(error.kind(), Kind::InvalidAnswer(_)), "{error}");

    let set = client.bucket("l").set("set");
    let seen = set.read().await.unwrap().unwrap();
    assert!(seen.iter().eq(&members));
    set.add(["later"]).await.unwrap();
    assert_eq!(set.remove(["m10000", "later"]).seen(&seen.context).await.unwrap().removed, 1);
}
