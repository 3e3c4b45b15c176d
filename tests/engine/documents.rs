//! JSON documents: how concurrent writes merge, and what a write costs.

use crate::commands::{attempt, counted, measure, say};
use crate::wipes::{all_say, fill, settle};
use meridian_core::types::document::{JsonAction, JsonOp};
use meridian_core::types::{Refusal, Write};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::json::Json;
use meridian_harness::sized;
use meridian_redis::reply::Reply;
use meridian_tests::lab::{Lab, config, write_of};

/// The document, the command of one node, the later one of another, and the result.
const CASES: [[&str; 4]; 12] = [
    [
        r#"{"a":{"x":1}}"#,
        r#"MERGE d $ {"a":{"x":2}}"#,
        r#"MERGE d $ {"a":{"y":3}}"#,
        r#"{"a":{"x":2,"y":3}}"#,
    ],
    ["{}", r#"SET d $.a {"x":1}"#, r#"SET d $.a {"y":2}"#, r#"{"a":{"x":1,"y":2}}"#],
    [r#"{"a":1}"#, "SET d $.a 2", "SET d $.a 3", r#"{"a":3}"#],
    [r#"{"a":1}"#, "NUMINCRBY d $.a 0.1", "NUMINCRBY d $.a 0.2", r#"{"a":1.3}"#],
    [r#"{"a":1}"#, "NUMINCRBY d $.a 2", "SET d $.a 10", r#"{"a":12}"#],
    [r#"{"a":1}"#, "NUMINCRBY d $.a 2", "SET d $.a true", r#"{"a":true}"#],
    [r#"{"a":[1]}"#, "ARRAPPEND d $.a 2 3", "ARRAPPEND d $.a 4", r#"{"a":[1,2,3,4]}"#],
    [r#"{"a":[1]}"#, "ARRAPPEND d $.a 2", "SET d $.a [9]", r#"{"a":[9,2]}"#],
    [r#"{"a":[1,2]}"#, "SET d $.a[0] 8", "SET d $.a[1] 9", r#"{"a":[8,9]}"#],
    [r#"{"a":{"x":1,"y":1}}"#, "SET d $.a.x 2", "DEL d $.a", r#"{"a":{"x":2}}"#],
    [r#"{"a":{"x":1}}"#, "SET d $.a 5", "SET d $.a.x 2", r#"{"a":5}"#],
    [r#"{"a":1,"b":1}"#, "SET d $.a 2", "DEL d", r#"{"a":2}"#],
];

#[test]
fn concurrent_edits_merge_as_documented() {
    for ([before, first, second, after], at) in CASES.into_iter().flat_map(|case| [(case, 0), (case, 1)]) {
        let lab = &mut counted(2, config());
        say(lab, 0, &format!("JSON.SET d $ {before}"));
        lab.exchange();
        say(lab, at, &format!("JSON.{first}"));
        lab.now_ms += 10;
        say(lab, 1 - at, &format!("JSON.{second}"));
        settle(lab);
        all_say(lab, &[("JSON.GET d", after)]);
        say(lab, at, "JSON.SET d $.a {}");
        settle(lab);
        all_say(lab, &[("JSON.GET d", r#"{"a":{}}"#)]);
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_command_on_one_field_costs_the_same_in_a_large_document() {
    let commands =
        ["GET d $.f7", "SET d $.f7 2", "NUMINCRBY d $.f8 1", r#"MERGE d $ {"f9":{"a":1}}"#, "DEL d $.f3"];
    let [few, many] = [2_000, sized(20_000, 1_000_000)].map(|size| {
        let lab = &mut counted(1, config());
        say(lab, 0, "JSON.SET d $ {}");
        fill(lab, "JSON.SET d $.f# 1", 0..size);
        commands.map(|line| measure(lab, 0, &format!("JSON.{line}")).1)
    });
    assert!(few == many && many.as_flattened().iter().all(|count| *count < 40), "{few:?}, {many:?}");
}

#[test]
fn increments_add_up_also_below_an_object_that_their_requests_create_or_replace() {
    let lab = &mut Lab::new(2);
    let object = Json::parse(br#"{"a":1}"#).unwrap();
    for action in [JsonAction::Merge(object.clone()), JsonAction::Set(object)] {
        for (at, by) in [(0, 5), (1, 7)] {
            let increment =
                JsonOp { path: vec!["n".into()], action: JsonAction::Increment(Decimal::of_whole(by)) };
            lab.write(
                at,
                "d",
                Write::Json(vec![JsonOp { path: Vec::new(), action: action.clone() }, increment]),
            );
        }
        lab.exchange();
        lab.reads("d", [r#"{"a":1,"n":12}"#; 2]);
    }
}

#[test]
fn nodes_agree_on_an_increment_that_outlives_its_disk_and_the_purge_of_its_number() {
    for (is_purged, after) in [(false, r#"{"n":7}"#), (true, "{}")] {
        let lab = &mut counted(2, config());
        lab.works = true;
        say(lab, 0, r#"JSON.SET d $ {"n":0}; JSON.NUMINCRBY d $.n 5"#);
        lab.exchange();
        say(lab, 0, "JSON.NUMINCRBY d $.n 7");
        let under_way = lab.take_messages(1);
        lab.wipe(0);
        lab.name_members();
        say(lab, 1, "JSON.DEL d $.n");
        if is_purged {
            lab.purge();
        }
        lab.deliver(1, under_way);
        lab.purge();
        all_say(lab, &[("JSON.GET d", after)]);
    }
}

#[test]
fn the_increments_of_one_node_have_a_limit_until_the_number_is_set_again() {
    let lab = &mut counted(1, config());
    let increment = "JSON.NUMINCRBY d $ 9000000000000000000";
    assert_eq!(say(lab, 0, &format!("JSON.SET d $ -9000000000000000000; {increment}; JSON.GET d")), "0");
    assert!(say(lab, 0, increment).contains("overflow"));
    assert_eq!(say(lab, 0, "JSON.GET d"), "0");
    assert_eq!(say(lab, 0, &format!("JSON.SET d $ 0; {increment}; JSON.GET d")), "9000000000000000000");
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_multi_cannot_search_a_large_array_again_and_again() {
    let lab = &mut counted(1, config());
    say(lab, 0, &format!("JSON.SET d $ [{}1]", "0,".repeat(300_000)));
    assert_eq!(say(lab, 0, "JSON.DEL d $[-1]; JSON.SET d $[-1] 2; JSON.GET d $[299999]"), "[2]");
    for line in ["JSON.SET d $[5] 1", "JSON.GET d $[5]", "JSON.ARRLEN d"] {
        let reply = attempt(lab, 0, &format!("SET k 1; {}", [line; 100].join(";"))).0;
        assert!(matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_small_write_cannot_search_a_large_value_again_and_again() {
    let deep = format!("{}{}1{}", "[".repeat(30), "1,".repeat(250_000), "]".repeat(30));
    let text = format!(r#"{{"-1":"{}"}}"#, "x".repeat(900_000));
    for (value, count) in [(deep, 8), (text, 1_000)] {
        let lab = &mut Lab::new(1);
        let action = JsonAction::Set(Json::parse(value.as_bytes()).unwrap());
        lab.write(0, "d", Write::Json(vec![JsonOp { path: Vec::new(), action }]));
        let removals = |count| {
            Write::Json(vec![JsonOp { path: vec!["-1".into(); 30], action: JsonAction::Remove }; count])
        };
        lab.write(0, "d", removals(1));
        assert_eq!(lab.refused(0, "d", write_of(removals(count), None, None)), Refusal::DocumentWork);
    }
}

#[test]
fn a_field_counts_once_for_the_limit_of_a_read_also_with_increments() {
    let lab = &mut Lab::new(1);
    for action in [JsonAction::Set(Json::parse(b"1").unwrap()), JsonAction::Increment(Decimal::of_whole(1))] {
        let ops = Vec::from_iter(
            (0..6_000).map(|n| JsonOp { path: vec![format!("f{n}").into()], action: action.clone() }),
        );
        ops.chunks(1_000).for_each(|ops| drop(lab.write(0, "d", Write::Json(ops.into()))));
    }
    assert_eq!(lab.read(0, "d", None).matches(":2").count(), 6_000);
}

#[test]
fn a_large_object_goes_into_an_array() {
    let lab = &mut counted(1, config());
    let fields = Vec::from_iter((1_000..4_000).map(|n| format!(r#""f{n}":1"#))).join(",");
    for (command, kept) in [("SET", ""), ("MERGE", r#""a":0,"#)] {
        say(lab, 0, r#"JSON.SET d $ {"7":[0,[{"a":0}]]}; JSON.ARRAPPEND d $['7'] 2"#);
        say(lab, 0, &format!("JSON.{command} d $['7'][1][0] {{{fields}}}"));
        assert!(say(lab, 0, "JSON.GET d") == format!(r#"{{"7":[0,[{{{kept}{fields}}}],2]}}"#), "{command}");
    }
}
