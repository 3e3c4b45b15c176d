//! Documents: arrays that merge by item, `update`, and values that are written back.

use meridian_core::base::codec::Encode as _;
use meridian_core::causal::context::Context;
use meridian_core::node::{Config, Output, Reply};
use meridian_core::store::storage::Space;
use meridian_core::types::document::{JsonAction, JsonOp, JsonStep, JsonUpdate};
use meridian_core::types::{Refusal, Write};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::json::Json;
use meridian_tests::lab::{Lab, config, write_of};
use rand::seq::SliceRandom as _;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

const TEA: &str = r#"{"q":1,"s":"tea"}"#;
const JAM: &str = r#"{"q":1,"s":"jam"}"#;

/// Parses edits like `set a/0/q 2; remove a/"1"; update . FROM TO`. A number is an index unless it
/// has quotes, `.` is the whole document, `-` is a missing value, and `T` and `J` are tea and jam.
fn edits(lines: &str) -> Write {
    let value = |text: &str| Json::parse(text.replace('T', TEA).replace('J', JAM).as_bytes()).expect(text);
    let given = |text: &str| (text != "-").then(|| value(text));
    let step =
        |text: &str| JsonStep { text: text.trim_matches('"').into(), is_index: text.parse::<i64>().is_ok() };
    let op = |line: &str| {
        let words = Vec::from_iter(line.split_whitespace());
        let action = match (words[0], &words[2..]) {
            ("set", [text]) => JsonAction::Set(value(text)),
            ("merge", [text]) => JsonAction::Merge(value(text)),
            ("remove", []) => JsonAction::Remove,
            ("add", [by]) => JsonAction::Increment(Decimal::parse(by.as_bytes()).expect(by)),
            ("push", [text]) => JsonAction::Push(Json::array([value(text)])),
            ("insert", [at, text]) => JsonAction::Insert(at.parse().expect(at), Json::array([value(text)])),
            ("update", [from, to]) => {
                JsonAction::Update(JsonUpdate { from: given(from), to: given(to), id: "s".into() }.into())
            }
            _ => panic!("unknown edit {line}"),
        };
        JsonOp { path: words[1].split('/').filter(|step| *step != ".").map(step).collect(), action }
    };
    Write::Json(lines.split(';').map(op).collect())
}

fn edit(lab: &mut Lab, at: usize, lines: &str) {
    lab.write(at, "d", edits(lines));
}

fn refusal(lab: &mut Lab, at: usize, lines: &str, seen: Option<&Context>) -> Refusal {
    lab.refused(at, "d", write_of(edits(lines), None, seen.cloned()))
}

/// Returns nodes that all have a document.
fn with(count: usize, document: &str) -> Lab {
    let mut lab = Lab::new(count);
    edit(&mut lab, 0, &format!("set . {document}"));
    lab.exchange();
    lab
}

fn rows(lab: &Lab) -> usize {
    lab.rows(0, Space::Cell).len()
}

fn folds(lab: &Lab) -> usize {
    lab.news.iter().filter(|(_, news)| matches!(news, Output::ArraysFolded { .. })).count()
}

/// The member `a` before, the edits of one node, the later ones of another, and `a` after.
const PAIRS: [[&str; 4]; 29] = [
    ["[1,2]", "set a/0 8", "set a/1 9", "[8,9]"],
    ["[1,2]", "set a/0 8", "set a/0 9", "[9,2]"],
    ["[1,2]", "remove a/0", "set a/1 9", "[9]"],
    ["[1,2]", "remove a/0", "remove a/0", "[2]"],
    ["[T]", "add a/0/q 1", "add a/0/q 1", r#"[{"q":3,"s":"tea"}]"#],
    ["[T]", "push a J; add a/1/q 1", "add a/0/q 1", r#"[{"q":2,"s":"tea"},{"q":2,"s":"jam"}]"#],
    ["[T]", "remove a/0", "set a/0/q 5", "[]"],
    ["[1,2]", "set a [7]", "set a/0 9", "[7]"],
    ["[1]", "push a 2", "set a [9]", "[9,2]"],
    ["[[1]]", "push a/0 2", "set a/0/0 9", "[[9,2]]"],
    ["[1,3]", "update a [1,3] [1,2,3]", "set a/1 9", "[1,2,9]"],
    ["[1,2]", "update a [1,2] [2,3]", "set a/1 9", "[9,3]"],
    ["10", "update a 10 12", "update a 10 15", "15"],
    ["10", "add a -1", "update a 10 15", "14"],
    ["-", "set a [T]", r#"set a/"0"/q 2"#, "[T]"],
    ["-", "set a [T]", r#"add a/"0"/q 1"#, "[T]"],
    ["[T]", "push a J; remove a/0", "add a/0/q 1", "[J]"],
    ["[T]", "remove a/0/q", "set a/0/q 5", r#"[{"q":5,"s":"tea"}]"#],
    ["[T]", "set a/0/q 5", "remove a/0/q", r#"[{"q":5,"s":"tea"}]"#],
    ["[T]", "remove a/0/q", r#"merge a/0 {"n":2}"#, r#"[{"n":2,"s":"tea"}]"#],
    ["[1,2]", "insert a 1 8", "insert a 0 9", "[9,1,8,2]"],
    ["[T,J]", "update a [T,J] [J,T]", "update a [T,J] [J,T]", "[J,T]"],
    ["[1,2,3]", "update a [1,2,3] [3,1,2]", "remove a/2", "[1,2]"],
    ["[1,2,3]", "update a [1,2,3] [3,1,2]", "add a/2 5", "[8,1,2]"],
    ["[1,2,3]", "update a [1,2,3] [3,1,2]; set a/0 7", "set a/0 9", "[7,9,2]"],
    ["[1,2,3]", "update a [1,2,3] [2,3,1]; push a 4", "insert a 2 5", "[2,5,3,1,4]"],
    ["[1,2,3]", "update a [1,2,3] [3,1,2]", "set a [7]", "[7]"],
    ["[T]", "remove a", "set a/0/q 5", "-"],
    [r#"{"x":[1]}"#, "remove a", "remove a/x/0", "-"],
];

#[test]
fn concurrent_edits_of_an_array_merge_by_item() {
    for ([before, first, second, after], at) in PAIRS.into_iter().flat_map(|pair| [(pair, 0), (pair, 1)]) {
        let document = |a: &str| if a == "-" { "{}".into() } else { format!(r#"{{"a":{a}}}"#) };
        for is_one_write in [true, false] {
            let lab = &mut with(2, &document(before));
            for (node, lines) in [(at, first), (1 - at, second)] {
                lines.split(if is_one_write { '\n' } else { ';' }).for_each(|line| edit(lab, node, line));
                lab.now_ms += 10;
            }
            lab.exchange();
            let after = document(after).replace('T', TEA).replace('J', JAM);
            assert_eq!([lab.read(0, "d", None), lab.read(1, "d", None)], [&*after; 2], "{first}, {second}");
        }
    }
}

#[test]
fn an_edit_of_an_item_brings_nothing_of_a_deleted_document_back() {
    let lab = &mut with(2, r#"{"a":[T]}"#);
    lab.write(0, "d", Write::Delete);
    edit(lab, 1, "add a/0/q 1; set a/0/n 2");
    lab.exchange();
    lab.reads("d", ["{}"; 2]);
    edit(lab, 0, r#"update . {} {"a":[1]}"#);
    lab.exchange();
    lab.reads("d", [r#"{"a":[1]}"#; 2]);
}

#[test]
fn an_object_that_has_outlasted_its_removal_stays_without_its_last_member() {
    for line in ["remove o/b", r#"merge o {"b":null}"#, "update o/b 2 -", r#"update o {"b":2} {}"#] {
        let lab = &mut with(2, r#"{"o":{"a":1}}"#);
        edit(lab, 0, "remove o");
        edit(lab, 1, "set o/b 2");
        lab.exchange();
        edit(lab, 0, line);
        lab.exchange();
        lab.reads("d", [r#"{"o":{}}"#; 2]);
    }
}

#[test]
fn an_index_creates_nothing() {
    let lab = &mut with(1, r#"{"a":[1],"o":{}}"#);
    for line in
        ["set b/0 1", "add b/0/q 1", "set o/0 1", "set a/1 1", "set a/-2 1", "remove a/1", "remove b/0"]
    {
        assert_eq!(refusal(lab, 0, line, None), Refusal::NoPlace, "{line}");
    }
    edit(lab, 0, r#"remove a/"1"; set o/"0" 1; set a/-1 2"#);
    lab.reads("d", [r#"{"a":[2],"o":{"0":1}}"#]);
}

#[test]
fn a_context_that_covers_a_part_of_the_increments_is_refused() {
    let lab = &mut with(1, r#"{"name":"Ada"}"#);
    edit(lab, 0, "add credit 100");
    let seen = lab.context(0, "d");
    edit(lab, 0, "add credit -1");
    for line in [r#"set . {"credit":100}"#, r#"merge . {"credit":0}"#, "remove credit"] {
        assert_eq!(refusal(lab, 0, line, Some(&seen)), Refusal::SlotDivided, "{line}");
    }
    assert_eq!(lab.refused(0, "d", write_of(Write::Delete, None, Some(seen.clone()))), Refusal::SlotDivided);
    lab.write_seen(0, "d", edits(r#"set name "Eve""#), &seen);
    // Increments that the read has not seen at all still add to the new number.
    let seen = lab.context(0, "d");
    edit(lab, 0, "add visits 2");
    lab.write_seen(0, "d", edits(r#"set . {"credit":99,"visits":5}"#), &seen);
    lab.reads("d", [r#"{"credit":99,"visits":7}"#]);
}

#[test]
fn a_node_takes_a_document_back_only_when_it_has_the_increments_and_pushes_in_it() {
    let lab = &mut with(2, r#"{"credit":100,"list":["a"]}"#);
    lab.write(0, "other", edits("add n 1"));
    edit(lab, 0, r#"set name "Ada""#);
    let seen = lab.context(0, "d");
    lab.write_seen(1, "d", edits(r#"set . {"credit":100,"list":["a"],"name":"Ada"}"#), &seen);
    lab.exchange();
    edit(lab, 0, r#"add credit 50; push list "b""#);
    let seen = lab.context(0, "d");
    let read = r#"{"credit":150,"list":["a","b"],"name":"Ada"}"#;
    assert_eq!(refusal(lab, 1, &format!("set . {read}"), Some(&seen)), Refusal::ContextUnmet);
    lab.write_seen(1, "d", edits(r#"set name "Ada""#), &seen);
    lab.exchange();
    lab.write_seen(1, "d", edits(&format!("set . {read}")), &seen);
    lab.exchange();
    lab.reads("d", [read; 2]);
}

#[test]
fn an_update_writes_only_what_differs_and_only_where_nothing_has_changed() {
    let read =
        r#"{"card":1,"city":"a","id":10769150350006150715113082367,"l":[1,2,1],"name":"a","price":19.990}"#;
    let lab = &mut with(1, read);
    edit(lab, 0, r#"set city "b"; remove card; push l 1"#);
    // JavaScript has rounded the id, and dropped a zero.
    let from =
        read.replace("10769150350006150715113082367", "1.076915035000615e+28").replace("19.990", "19.99");
    let update = |old: &str, new: &str| format!("update . {from} {}", from.replace(old, new));
    for (old, new) in [(r#""city":"a""#, r#""city":"c""#), (r#""card":1,"#, ""), ("[1,2,1]", "[1,2]")] {
        assert_eq!(refusal(lab, 0, &update(old, new), None), Refusal::PlaceChanged, "{new}");
    }
    assert_eq!(refusal(lab, 0, r#"update . - {"a":1}"#, None), Refusal::PlaceChanged);
    edit(lab, 0, &update(r#""name":"a""#, r#""name":null"#));
    edit(lab, 0, &update("[1,2,1]", "[1,7,1]"));
    lab.reads(
        "d",
        [r#"{"city":"b","id":10769150350006150715113082367,"l":[1,7,1,1],"name":null,"price":19.990}"#],
    );
    // The rounded id could be that of another item.
    assert_eq!(refusal(lab, 0, &update("1.076915035000615e+28", "5"), None), Refusal::PlaceChanged);
    edit(lab, 0, "update id 10769150350006150715113082367 5");
    edit(lab, 0, r#"update l/1 7 -; update name null -; update new - {"a":[]}; update price 19.99 1"#);
    lab.reads("d", [r#"{"city":"b","id":5,"l":[1,1,1],"new":{"a":[]},"price":1}"#]);
    lab.write(0, "d", Write::Delete);
    assert_eq!(refusal(lab, 0, r#"update . {"a":1} {"a":1,"b":2}"#, None), Refusal::PlaceChanged);
}

#[test]
fn an_update_adds_no_item_whose_id_has_come_since_its_read() {
    let lab = &mut with(1, "[]");
    edit(lab, 0, "update . [] [T]; add 0/q 1");
    assert_eq!(refusal(lab, 0, "update . [] [T]", None), Refusal::PlaceChanged);
    edit(lab, 0, "update . [] [J,1]; update . [] [1]; update . [J] [J,J]");
    lab.reads("d", [&format!(r#"[{{"q":2,"s":"tea"}},{JAM},1,1,{JAM}]"#)]);
}

#[test]
fn an_edit_of_one_item_in_a_thousand_sends_under_300_bytes() {
    let item = |n: usize, q: u8| format!(r#"{{"q":{q},"s":"item-{n}"}}"#);
    let cart = |q| {
        format!(
            r#"{{"items":[{}]}}"#,
            Vec::from_iter((0..1_000).map(|n| item(n, if n == 500 { q } else { 1 }))).join(",")
        )
    };
    let lab = &mut with(2, &cart(1));
    assert_eq!(rows(lab), 2, "a document that nobody edits has a row for each object and array");
    let update = format!("update . {} {}", cart(1), cart(2));
    for line in [&update, "set items/7/q 3", "add items/8/q 1", "remove items/9", "insert items 5 T"] {
        lab.take_messages(1);
        edit(lab, 0, line);
        let messages = lab.take_messages(1);
        let bytes: usize = messages.iter().map(|(_, bytes)| bytes.len()).sum();
        assert!((50..300).contains(&bytes), "{bytes} bytes for {line:.20}");
        lab.deliver(1, messages);
    }
    assert_eq!(lab.read(1, "d", None), lab.read(0, "d", None));
    assert!(lab.context(0, "d").to_bytes().len() < 60);
}

#[test]
fn an_array_that_serves_as_a_queue_does_not_grow() {
    let lab = &mut with(1, "{}");
    for number in 0..50 {
        edit(lab, 0, &format!("push a {number}; push a T; set a/1/q 2"));
        edit(lab, 0, "remove a/0");
        edit(lab, 0, "remove a/0");
    }
    lab.reads("d", [r#"{"a":[]}"#]);
    assert_eq!((rows(lab), folds(lab)), (2, 0));
}

#[test]
fn before_the_switch_an_edit_stores_its_array() {
    let lab = &mut Lab::with(1, Config { holds_version: true, ..config() });
    edit(lab, 0, r#"set . {"a":[T,2]}; push a 3"#);
    assert_eq!((rows(lab), folds(lab)), (3, 0));
    for (number, line) in
        ["add a/0/q 1", "remove a/2", "insert a 1 7", "push a [1]; push a/3 2"].into_iter().enumerate()
    {
        edit(lab, 0, line);
        assert_eq!((rows(lab), folds(lab)), (2, number + 1), "{line}");
    }
    lab.reads("d", [r#"{"a":[{"q":2,"s":"tea"},7,2,[1,2]]}"#]);
    assert!(matches!(refusal(lab, 0, "update a/1 7 8", None), Refusal::NotSwitched(_)));
}

#[test]
fn where_no_place_can_be_made_an_edit_stores_its_array() {
    let (open, close, long) = (r#"{"a":"#.repeat(40), "}".repeat(40), "n".repeat(5_000));
    let lab = &mut with(1, &format!("[{open}1{close},{{}}]"));
    edit(lab, 0, &format!("add 0/{} 1", ["a"; 40].join("/")));
    edit(lab, 0, &format!("set 1/{long} 3"));
    lab.reads("d", [&format!(r#"[{open}2{close},{{"{long}":3}}]"#)]);
    assert_eq!((rows(lab), folds(lab)), (1, 2));
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_an_array_at_its_limits_is_stored_anew_if_it_has_edits() {
    let lab = &mut with(1, &format!("[{}]", ["0"; 10_001].join(",")));
    let thousand =
        |first: usize| Vec::from_iter((first..first + 1_000).map(|n| format!("set {n} 1"))).join(";");
    (0..10).for_each(|round| edit(lab, 0, &thousand(1_000 * round)));
    edit(lab, 0, "set 0 2");
    assert_eq!((rows(lab), folds(lab)), (10_001, 0));
    edit(lab, 0, "push . 3");
    assert_eq!((rows(lab), folds(lab)), (2, 1), "the push outlasts a concurrent fold");
    lab.reads("d", [&format!("[2,{}0,3]", "1,".repeat(9_999))]);

    let push = format!(r#"push . "{}""#, "x".repeat(100_000));
    (0..41).for_each(|_| edit(lab, 0, &push));
    assert_eq!(refusal(lab, 0, &push, None), Refusal::ArrayTooLong);
    edit(lab, 0, "remove -1");
    edit(lab, 0, &push);

    let objects = |order: &mut dyn Iterator<Item = usize>| {
        order.map(|s| json!({"s": s})).collect::<Value>().to_string()
    };
    let (forwards, backwards) = (objects(&mut (0..10_000)), objects(&mut (0..10_000).rev()));
    let lab = &mut with(1, &forwards);
    edit(lab, 0, &format!("update . {forwards} {backwards}"));
    assert!(lab.read(0, "d", None) == backwards && folds(lab) == 0);
}

/// Each insert halves the gap that the last one has left. The long name leaves room for few steps.
#[test]
fn an_array_is_stored_anew_when_its_positions_no_longer_fit_a_path() {
    let name = "n".repeat(3_900);
    let (lab, mut right) = (&mut with(1, &json!({&name: [0, 1]}).to_string()), vec![0, 1]);
    for number in 2..400 {
        edit(lab, 0, &format!("insert {name} {} {number}", number / 2));
        right.insert(number / 2, number);
    }
    assert_eq!(lab.read(0, "d", None), json!({name: right}).to_string());
    assert!(folds(lab) > 0);
}

fn any_value(rng: &mut ChaCha8Rng, depth: u8) -> Value {
    let size = rng.random_range(0..4);
    match rng.random_range(0..if depth > 0 { 6 } else { 3 }) {
        0 => json!(size),
        1 => Value::Null,
        2 => json!("x"),
        3 => ["a", "b", "s"][..size].iter().map(|name| (*name, any_value(rng, depth - 1))).collect(),
        _ => (0..size).map(|_| any_value(rng, depth - 1)).collect(),
    }
}

/// Changes a random place of a value. Returns the edit, with the path from there on.
fn change(rng: &mut ChaCha8Rng, value: &mut Value, path: &str) -> String {
    let (new, choice) = (any_value(rng, 2), rng.random_range(0..8));
    match value {
        Value::Object(members) if choice > 0 || path == "." => {
            let name = ["a", "b", "s"][rng.random_range(0..3)];
            if let Some(member) = members.get_mut(name).filter(|_| choice > 1) {
                return change(rng, member, &format!("{path}/{name}"));
            } else if members.remove(name).is_some() {
                return format!("remove {path}/{name}");
            }
            members.insert(name.into(), new.clone());
            format!("set {path}/{name} {new}")
        }
        Value::Array(items) if choice > 0 => {
            let at = rng.random_range(0..=items.len());
            if at == items.len() || choice == 1 {
                items.insert(at, new.clone());
                format!("insert {path} {at} {new}")
            } else if choice == 2 {
                items.remove(at);
                format!("remove {path}/{at}")
            } else {
                change(rng, &mut items[at], &format!("{path}/{at}"))
            }
        }
        Value::Number(number) if choice > 3 => {
            *value = json!(number.as_u64().expect("a small number") + 1);
            format!("add {path} 1")
        }
        _ => {
            *value = new;
            format!("set {path} {value}")
        }
    }
}

#[test]
fn any_edits_read_at_their_node_as_on_plain_json_and_all_nodes_agree() {
    for seed in 0..meridian_harness::sized(150, 5_000) as u64 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let lab = &mut with(
            3,
            &json!({"a": [any_value(rng, 2), any_value(rng, 2)], "b": any_value(rng, 3)}).to_string(),
        );
        let read = |lab: &mut Lab, at| serde_json::from_str::<Value>(&lab.read(at, "d", None)).unwrap();
        for _ in 0..20 {
            let at = rng.random_range(0..3);
            if rng.random_ratio(1, 4) {
                lab.exchange();
            }
            let old = read(lab, at);
            let mut new = old.clone();
            let lines =
                Vec::from_iter((0..rng.random_range(1..4)).map(|_| change(rng, &mut new, "."))).join(";");
            let is_update = rng.random_ratio(1, 3);
            if is_update && let Some(items) = new["a"].as_array() {
                let mut items = items.clone();
                items.shuffle(rng);
                new["a"] = items.into();
            }
            let lines = if is_update { format!("update . {old} {new}") } else { lines };
            let reply = lab.ask(at, "d", write_of(edits(&lines), None, None));
            assert!(matches!(reply, Reply::Written { .. }), "seed {seed}: {lines} on {old}: {reply:?}");
            assert_eq!(read(lab, at), new, "seed {seed}: {lines} on {old}");
        }
        lab.exchange();
        assert_eq!([read(lab, 1), read(lab, 2)], [(); 2].map(|()| read(lab, 0)), "seed {seed}");
    }
}
