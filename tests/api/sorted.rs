//! Sorted sets over HTTP, in the Rust client, at the command line, and in files.

use crate::transfer::{copy_twice, prints};
use meridian_client::{Client, Code, Keep, Ranks, Score};
use meridian_harness::{NodeProcess, Scratch};
use meridian_tests::bench::Bench;
use serde_json::{Value, json};

const TOP: &str = "/v1/kv/games/top";

/// Returns the operations that give members their numbers as scores.
fn numbered(numbers: std::ops::Range<u32>) -> String {
    let ops: Vec<_> =
        numbers.map(|n| json!({"op": "score", "member": format!("m{n}"), "value": n})).collect();
    json!({ "ops": ops }).to_string()
}

#[test]
fn scores_are_written_and_read_in_their_order() {
    let bench = Bench::new("sorted");
    let read =
        |query: &str, expected: Value| assert_eq!(bench.get(&format!("{TOP}{query}")).json(), expected);
    bench.post(TOP, r#"{"op":"score","member":"ada","value":12.5}"#, "12.5");
    bench.post(TOP, r#"{"op":"increment","member":"ada","by":0.5}"#, "13");
    bench.post(TOP, r#"{"op":"increment","member":"bob","by":0.1}"#, "0.1");
    bench.post(TOP, r#"{"op":"increment","member":"bob","by":0.2}"#, "0.3");
    bench.post(TOP, r#"{"op":"score","member":"ada","value":9,"keep":"highest"}"#, "13");
    bench.post(TOP, r#"{"op":"score","member":"cy","value":"-inf"}"#, r#""-inf""#);
    let all = r#"[{"member":"cy","score":"-inf"},{"member":"bob","score":0.3},{"member":"ada","score":13}]"#;
    let context = bench.reads(TOP, "sorted", all).header("meridian-context").unwrap().to_owned();
    read("?member=ada&order=desc", json!({"score": 13, "rank": 0}));
    read("?member=ada", json!({"score": 13, "rank": 2}));
    read("?member=nobody", Value::Null);
    read(
        "?order=desc&min=0&offset=1",
        json!({"members": [{"member": "bob", "score": 0.3, "rank": 1}], "count": 2}),
    );
    read("?min=5&max=1", json!({"members": [], "count": 0}));

    for body in [
        r#"{"op":"score","member":"ada"}"#,
        r#"{"op":"score","member":"","value":1}"#,
        r#"{"op":"score","member":"ada","value":"nan"}"#,
        r#"{"op":"score","member":"ada","value":1e400}"#,
        r#"{"op":"score","member":"ada","value":1,"keep":"best"}"#,
        r#"{"ops":[{"op":"score","member":"ada","value":1},{"op":"add","members":["a"]}]}"#,
        r#"{"ops":[{"op":"score","member":"ada","value":1},{"op":"increment","member":"cy","by":"inf"}]}"#,
        r#"{"op":"add","members":["a"]}"#,
        r#"{"op":"increment"}"#,
    ] {
        let answer = bench.with("POST", TOP, &[], body);
        assert!((400..500).contains(&answer.status), "{body}: {}", answer.text());
    }
    for query in ["order=up", "min=x", "offset=-1", "member=ada&min=1", "member=ada&limit=1"] {
        bench.refused("GET", &format!("{TOP}?{query}"), "", (400, "invalid_parameter"));
    }
    bench.reads(TOP, "sorted", all);

    bench.post(TOP, r#"{"op":"increment","member":"dee","by":2}"#, "2");
    let cleared = bench.with("POST", TOP, &[("meridian-context", &context)], r#"{"op":"clear"}"#);
    assert_eq!(cleared.json(), json!({"added": 0, "removed": 3}));
    bench.reads(TOP, "sorted", r#"[{"member":"dee","score":2}]"#);
    bench.post(TOP, r#"{"op":"remove","member":"dee"}"#, r#"{"added":0,"removed":1}"#);
    bench.reads(TOP, "sorted", "[]");
    bench.done("DELETE", TOP, "");
    assert_eq!(bench.get(TOP).status, 404);
}

#[tokio::test]
async fn the_client_writes_scores_and_reads_all_pages() {
    let scratch = Scratch::new("sorted-client");
    let node = NodeProcess::start(scratch.path(), &[]).unwrap();
    let games = Client::connect([node.url()]).unwrap().bucket("games");
    let top = games.sorted("top");
    assert_eq!(top.page(&Ranks::descending()).await.unwrap().count, 0);
    assert_eq!(top.rank("ada").await.unwrap(), None);
    for first in (0..11_000).step_by(1_000) {
        assert_eq!(
            node.request("POST", TOP, &[], numbered(first..first + 1_000).as_bytes()).unwrap().status,
            200
        );
    }
    assert_eq!(top.score("ada", 0.25).await.unwrap(), Score(0.25));
    assert_eq!(top.increment("ada", 1.0).await.unwrap(), Score(1.25));
    assert_eq!(top.offer("ada", 7.0, Keep::Lowest).await.unwrap(), Score(1.25));
    assert_eq!(top.rank("ada").await.unwrap().unwrap().rank, 2);
    assert_eq!(top.rank_descending("m10999").await.unwrap().unwrap().rank, 0);
    assert_eq!(top.remove(["ada", "nobody"]).await.unwrap().removed, 1);

    let all = top.get().await.unwrap().unwrap();
    assert!(all.iter().map(|it| it.score.0).eq((0..11_000).map(f64::from)));
    let ranks = Ranks::descending().max(20.0).limit(15);
    let first = top.page(&ranks).await.unwrap();
    let second = top.page(&ranks.after(&first.next.unwrap())).await.unwrap();
    assert_eq!(
        (first.count, &second.members[0].member[..], second.members.len(), second.next),
        (21, "m5", 6, None)
    );
    assert_eq!(games.counter("top").increment(1).await.unwrap_err().code(), Some(Code::WrongType));
    assert_eq!(top.clear().await.unwrap().removed, 11_000);
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_sets_come_back_from_an_export_and_from_a_backup() {
    let scratch = Scratch::new("sorted-files");
    let [old, new] = ["old", "new"].map(|name| NodeProcess::start(&scratch.path().join(name), &[]).unwrap());
    assert_eq!(prints(&old, "score games/few ada 12.5 --ttl 1h"), r#"{"key":"games/few","value":12.5}"#);
    assert_eq!(prints(&old, "score games/few ada -0.4 --add"), r#"{"key":"games/few","value":12.1}"#);
    assert!(prints(&old, "get games/few --member ada").contains(r#"{"score":12.1,"rank":0}"#));
    for line in ["score games/few bob -inf", "score games/none a 1", "rem games/none a"] {
        prints(&old, line);
    }
    prints(&old, &format!("score games/few {} 5e-324", "long".repeat(2_000)));
    // As text, this member would take 6 MiB.
    let zeros = json!({"op": "score", "member": meridian_api::name::to_text(&vec![0; 1 << 20]), "value": 1});
    assert_eq!(
        old.request("POST", "/v1/kv/games/few", &[], zeros.to_string().as_bytes()).unwrap().status,
        200
    );
    for first in (0..11_000).step_by(1_000) {
        assert_eq!(
            old.request("POST", TOP, &[], numbered(first..first + 1_000).as_bytes()).unwrap().status,
            200
        );
    }
    assert!(prints(&old, "get games/top --order desc --limit 1").contains(r#"[{"member":"m10999","#));

    copy_twice(&scratch, &old, &new, "games");
    for bucket in ["games", "copy"] {
        for target in ["few", "none", "top?offset=10990", "top?max=1500&limit=1&order=desc"] {
            let [copy, right] = [(&new, bucket), (&old, "games")].map(|(node, bucket)| {
                let mut value = node.get(&format!("/v1/kv/{bucket}/{target}")).unwrap().json();
                value.as_object_mut().and_then(|page| page.remove("next"));
                value
            });
            assert!(copy == right && right.get("code").is_none(), "{bucket}/{target}: {copy:.200}");
        }
        assert!(new.get(&format!("/v1/kv/{bucket}/few")).unwrap().header("meridian-expires-in").is_some());
    }
}
