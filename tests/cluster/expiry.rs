//! Keys that expire in clusters of processes, with cuts, restarts and wrong clocks.

use meridian_harness::http::Answer;
use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use serde_json::{Value as Json, json};
use std::sync::Barrier;
use std::thread;

/// The first life of a key. The requests that prolong it must fit into it.
const LIFE: &str = "7s";
/// The node that misses what the others do.
const AWAY: usize = 2;
/// The names of all types.
const TYPES: [&str; 8] = ["register", "multi", "counter", "set", "flag", "max", "min", "map"];

/// The content of a key.
#[derive(Clone, Copy)]
enum Content {
    /// The first write.
    Old,
    /// The second write.
    New,
    /// The result of both.
    Both,
}

/// Returns an operation of a batch that writes the first or the second content of a type.
fn write(key_type: &str, content: Content, ttl: &str) -> Json {
    let (number, text) = if matches!(content, Content::Old) { (100, "old") } else { (1, "new") };
    let mut op = match key_type {
        "register" => json!({"put": text}),
        "multi" => json!({"put": text, "overwrite": true}),
        "counter" => json!({"op": "increment", "by": number}),
        "set" => json!({"op": "add", "members": [text]}),
        "flag" => json!({"op": "enable"}),
        "max" => json!({"op": "observe", "value": number}),
        "min" => json!({"op": "observe", "value": -number}),
        _ => json!({"ops": [{"path": ["in", "sum"], "op": "increment", "by": number},
                            {"path": ["tags"], "op": "add", "members": [text]}]}),
    };
    op["type"] = key_type.into();
    op["ttl"] = ttl.into();
    op
}

fn value(key_type: &str, content: Content) -> Json {
    let values = match key_type {
        "register" | "multi" => json!(["old", "new", "new"]),
        "counter" => json!([100, 1, 101]),
        "set" => json!([["old"], ["new"], ["new", "old"]]),
        "flag" => json!([true, true, true]),
        "max" => json!([100, 1, 100]),
        "min" => json!([-100, -1, -100]),
        _ => return json!({"in": {"sum": value("counter", content)}, "tags": value("set", content)}),
    };
    values[content as usize].clone()
}

fn send(node: &NodeProcess, method: &str, path: &str, body: &str) -> Answer {
    let answer = node.request(method, path, &[], body.as_bytes()).expect("the node answers");
    assert!(answer.status < 300, "{method} {path} at {}: {}", node.name(), answer.text());
    answer
}

/// Groups of keys in one shard. Each group has a key of each type.
struct KeyGroups {
    tag: u32,
}

impl KeyGroups {
    /// Returns keys that the node [`AWAY`] holds.
    fn find(node: &NodeProcess) -> KeyGroups {
        let is_held = |keys: &KeyGroups| keys.replicas(node, "any").iter().any(|copy| copy["node"] == "n3");
        (0..100).map(|tag| KeyGroups { tag }).find(is_held).expect("the node holds some shards")
    }

    fn replicas(&self, node: &NodeProcess, name: &str) -> Vec<Json> {
        let found = send(node, "GET", &format!("/v1/inspect/t/%7B{}%7D{name}", self.tag), "").json();
        found["replicas"].as_array().expect("a list").clone()
    }

    /// Sends an operation to each key of some groups, and returns the results.
    fn batch(&self, node: &NodeProcess, groups: &[&str], op: impl Fn(&str) -> Json) -> Vec<Json> {
        let of_key = |group: &str, key_type| {
            let mut op = op(key_type);
            op["bucket"] = "t".into();
            op["key"] = format!("{{{}}}{group}.{key_type}", self.tag).into();
            op
        };
        let ops: Vec<Json> = groups.iter().flat_map(|group| TYPES.map(|name| of_key(group, name))).collect();
        let answer = send(node, "POST", "/v1/batch", &json!({"ops": ops}).to_string()).json();
        answer["results"].as_array().expect("a list").clone()
    }

    #[track_caller]
    fn change(&self, node: &NodeProcess, level: &str, groups: &[&str], op: impl Fn(&str) -> Json) {
        for result in self.batch(node, groups, op) {
            assert!(result["status"] == 200 || result["status"] == 204, "{groups:?}: {result}");
        }
        self.spread(node, level);
    }

    /// Waits until the writes of a node have reached a level. A batch has no level, but a later
    /// write to its shard is applied after it everywhere.
    fn spread(&self, node: &NodeProcess, level: &str) {
        send(node, "PUT", &format!("/v1/kv/t/%7B{}%7Dlast?consistency={level}&timeout=10s", self.tag), "");
    }

    /// Checks the content of a group; `None` if its keys must not exist.
    #[track_caller]
    fn expect(&self, node: &NodeProcess, group: &str, content: Option<Content>) {
        let results = self.batch(node, &[group], |_| json!({"get": true}));
        let of_result = |result: &Json| result.get("value").unwrap_or(&result["status"]).clone();
        let expected = TYPES.map(|key_type| content.map_or(404.into(), |content| value(key_type, content)));
        assert_eq!(
            results.iter().map(of_result).collect::<Json>(),
            json!(expected),
            "{group} at {}",
            node.name()
        );
    }

    fn wait_until_expired(&self, node: &NodeProcess, group: &str) {
        let read = || self.batch(node, &[group], |_| json!({"get": true}));
        wait_until(|| read().iter().all(|result| result["status"] == 404), || json!(read()).to_string());
    }

    /// Waits until none of the three holders has a row of a group.
    fn wait_until_purged(&self, node: &NodeProcess, group: &str) {
        let is_empty =
            |copy: &&Json| ["head", "slots", "members", "fields"].iter().all(|rows| copy[rows] == json!([]));
        for key_type in TYPES {
            let replicas = || self.replicas(node, &format!("{group}.{key_type}"));
            let seen = || format!("{group}.{key_type}: {}", json!(replicas()));
            wait_until(|| replicas().iter().filter(is_empty).count() == 3, seen);
        }
    }
}

fn prolong(_key_type: &str) -> Json {
    json!({"op": "expire", "ttl": "1h"})
}

fn delete(_key_type: &str) -> Json {
    json!({"delete": true})
}

/// Lets keys outlive their first time while a node is cut off. Other clients use the node `via`.
fn outlive_a_cut(cluster: &Cluster, via: usize) {
    let near = &cluster.nodes[via];
    let away = &cluster.nodes[AWAY];
    let keys = KeyGroups::find(near);
    let groups = ["prolonged", "alone", "written", "deleted", "logout", "left"];
    keys.change(near, "all", &groups, |key_type| write(key_type, Content::Old, LIFE));
    keys.change(near, "all", &["timer"], |key_type| write(key_type, Content::Old, "11s"));
    cluster.cut_off(AWAY).expect("the node is cut off");
    keys.change(away, "local", &["alone", "logout"], prolong);
    // A request that is forwarded to the node that was just cut off has an unknown outcome.
    let holder = keys.replicas(&cluster.nodes[0], "any")[0]["node"].clone();
    let holder = cluster.nodes.iter().find(|node| holder == node.name()).expect("a holder answers");
    keys.change(holder, "quorum", &["prolonged", "written", "deleted"], prolong);
    keys.change(holder, "quorum", &["logout"], delete);
    // By then each side has had the time to purge.
    keys.wait_until_expired(away, "timer");
    keys.expect(near, "prolonged", Some(Content::Old));
    keys.expect(near, "alone", None);
    keys.expect(away, "prolonged", None);
    keys.change(away, "local", &["written"], |key_type| write(key_type, Content::New, "1h"));
    keys.expect(away, "written", Some(Content::New));
    keys.change(away, "local", &["deleted"], delete);
    cluster.heal(AWAY).expect("the node is connected again");
    cluster.wait_healthy().and_then(|()| cluster.wait_converged()).expect("the nodes converge");
    for group in ["left", "deleted", "logout"] {
        keys.wait_until_purged(near, group);
        cluster.nodes.iter().for_each(|node| keys.expect(node, group, None));
    }
    for node in &cluster.nodes {
        keys.expect(node, "prolonged", Some(Content::Old));
        keys.expect(node, "alone", Some(Content::Old));
        keys.expect(node, "written", Some(Content::Both));
    }
}

/// Deletes logins at one node, while another node prolongs them again and again.
fn log_out_while_prolonging(deleting: &NodeProcess, prolonging: &NodeProcess) {
    let keys = KeyGroups::find(deleting);
    for round in 0..20 {
        let group = &format!("login{round}")[..];
        keys.change(deleting, "all", &[group], |key_type| write(key_type, Content::Old, "1h"));
        let both = Barrier::new(2);
        thread::scope(|scope| {
            let deletion = scope.spawn(|| {
                both.wait();
                keys.change(deleting, "all", &[group], delete);
            });
            both.wait();
            while !deletion.is_finished() {
                for result in keys.batch(prolonging, &[group], prolong) {
                    assert!(matches!(result["status"].as_u64(), Some(200 | 204 | 404)), "{result}");
                }
            }
        });
        keys.spread(prolonging, "all");
        keys.expect(deleting, group, None);
        keys.expect(prolonging, group, None);
    }
}

#[test]
fn extensions_and_deletions_hold_across_a_cut() {
    let scratch = Scratch::new("expiry-cut");
    let cluster = Cluster::start(scratch.path(), 3).unwrap();
    cluster.wait_healthy().unwrap();
    outlive_a_cut(&cluster, 0);
    log_out_while_prolonging(&cluster.nodes[0], &cluster.nodes[1]);
}

#[test]
fn extensions_and_deletions_hold_with_spread_data_and_a_gateway() {
    let scratch = Scratch::new("expiry-spread");
    let cluster = Cluster::build(scratch.path()).nodes(4).gateway("g1").faults().start().unwrap();
    cluster.wait_healthy().unwrap();
    cluster.spread(3).unwrap();
    outlive_a_cut(&cluster, 4);
    log_out_while_prolonging(&cluster.nodes[AWAY], &cluster.nodes[4]);
}

#[test]
fn a_node_that_restarts_neither_empties_a_key_nor_adds_to_its_next_life() {
    let scratch = Scratch::new("expiry-restart");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    cluster.wait_healthy().unwrap();
    let keys = KeyGroups::find(&cluster.nodes[0]);
    let old = |key_type: &str| write(key_type, Content::Old, LIFE);
    keys.change(&cluster.nodes[0], "all", &["prolonged", "alone", "again", "left"], old);
    keys.change(&cluster.nodes[0], "all", &["timer"], |key_type| write(key_type, Content::Old, "11s"));
    cluster.cut_off(AWAY).unwrap();
    keys.change(&cluster.nodes[AWAY], "local", &["alone"], prolong);
    keys.change(&cluster.nodes[AWAY], "local", &["again"], |key_type| {
        let mut op = old(key_type);
        op["initial_ttl"] = op.as_object_mut().unwrap().remove("ttl").unwrap();
        op
    });
    cluster.nodes[AWAY].kill().unwrap();
    keys.change(&cluster.nodes[0], "quorum", &["prolonged"], prolong);
    keys.wait_until_expired(&cluster.nodes[0], "timer");
    keys.change(&cluster.nodes[0], "quorum", &["again"], |key_type| write(key_type, Content::New, "1h"));
    cluster.nodes[AWAY].restart().unwrap();
    cluster.wait_healthy().and_then(|()| cluster.wait_converged()).unwrap();
    cluster.nodes.iter().for_each(|node| keys.expect(node, "again", Some(Content::New)));
    keys.wait_until_purged(&cluster.nodes[0], "left");
    for node in &cluster.nodes {
        keys.expect(node, "prolonged", Some(Content::Old));
        keys.expect(node, "alone", Some(Content::Old));
        keys.expect(node, "again", Some(Content::New));
    }
}

#[test]
fn keys_expire_without_an_agreed_time() {
    let scratch = Scratch::new("expiry-clocks");
    let mut cluster = Cluster::build(scratch.path())
        .nodes(1)
        .node("n2", &["--fault-clock-ahead=5s"])
        .faults()
        .start()
        .unwrap();
    let names_clocks =
        |problem: &Json| ["clock", "n1", "n2"].iter().all(|word| problem.to_string().contains(word));
    let keys = KeyGroups { tag: 0 };
    for node in &cluster.nodes {
        node.wait_status(|status| {
            status["healthy"] == false && status["problems"].as_array().unwrap().iter().any(names_clocks)
        })
        .unwrap();
        keys.change(node, "all", &["short"], |key_type| write(key_type, Content::Old, "1s"));
        cluster.nodes.iter().for_each(|node| keys.wait_until_expired(node, "short"));
    }
    // One of the two is lost, and the other one restarts.
    keys.change(&cluster.nodes[1], "all", &["long"], |key_type| write(key_type, Content::Old, "1h"));
    cluster.nodes[1].kill().unwrap();
    let node = &mut cluster.nodes[0];
    node.kill().unwrap();
    node.restart().unwrap();
    keys.change(node, "local", &["alone"], |key_type| write(key_type, Content::Old, "1s"));
    keys.wait_until_expired(node, "alone");
    keys.expect(node, "long", Some(Content::Old));
}

#[test]
fn a_node_that_starts_alone_with_a_clock_that_is_behind_ends_no_login() {
    let scratch = Scratch::new("expiry-behind");
    // Without this option, the clock of a node is two days behind those of the others.
    let ahead = ["--fault-clock-ahead=2d"];
    let mut cluster = Cluster::build(scratch.path()).nodes(3).options(&ahead).faults().start().unwrap();
    cluster.wait_healthy().unwrap();
    send(&cluster.nodes[0], "PUT", "/v1/kv/logins/old?ttl=1h&consistency=all", "ada");
    for node in &mut cluster.nodes {
        node.kill().unwrap();
    }
    let node = &mut cluster.nodes[AWAY];
    node.remove_option("--fault-clock-ahead");
    node.restart().unwrap();
    send(node, "POST", "/v1/kv/logins/old", r#"{"op":"expire","ttl":"1h"}"#);
    send(node, "PUT", "/v1/kv/logins/new?ttl=1h", "bob");
    cluster.nodes[..AWAY].iter_mut().for_each(|node| node.restart().unwrap());
    for (key, name) in [("old", "ada"), ("new", "bob")] {
        let target = format!("/v1/kv/logins/{key}?consistency=all&timeout=20s");
        assert_eq!(send(&cluster.nodes[0], "GET", &target, "").text(), name);
    }
}

#[test]
fn a_removed_node_keeps_its_increment_of_a_counter_that_was_deleted_meanwhile() {
    let scratch = Scratch::new("expiry-removed");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    cluster.wait_healthy().unwrap();
    let counter = "/v1/kv/t/%7B0%7Dvisits";
    send(&cluster.nodes[AWAY], "POST", &format!("{counter}?consistency=all"), r#"{"op":"increment","by":5}"#);
    cluster.cut_off(AWAY).unwrap();
    cluster.wait_alone(AWAY).unwrap();
    send(&cluster.nodes[AWAY], "POST", counter, r#"{"op":"increment","by":3}"#);
    cluster.nodes[AWAY].kill().unwrap();
    let (node, keys) = (&cluster.nodes[0], KeyGroups { tag: 0 });
    send(node, "DELETE", counter, "");
    wait_until(|| node.administer("members/n3/remove").unwrap().status == 200, String::new);
    // The shard's purges go on, and would have dropped the slot by the end of this one.
    keys.change(node, "all", &["short"], |key_type| write(key_type, Content::Old, "1s"));
    let heads =
        || keys.replicas(node, "short.counter").iter().filter(|copy| copy["head"] != json!([])).count();
    wait_until(|| heads() == 0, || format!("{} copies have the key", heads()));
    cluster.nodes[AWAY].restart().unwrap();
    for node in &cluster.nodes[..AWAY] {
        node.wait_for(counter, "3");
        assert_eq!(send(node, "GET", counter, "").text().trim(), "3");
    }
}
