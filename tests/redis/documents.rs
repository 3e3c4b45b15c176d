//! The `JSON.` commands. `tests/engine/documents.rs` has the merges.

use crate::setup::{expect, numbered, repeat_until, spread, start};
use meridian_harness::Scratch;

#[test]
fn both_kinds_of_path_name_one_place_and_a_bad_command_changes_nothing() {
    let scratch = Scratch::new("redis-json");
    let cluster = start(&scratch, &[""]);
    let connection = &mut cluster.nodes[0].redis_client();
    for steps in [
        "JSON.GET d -> nil; JSON.SET d $.a 1 -> -ERR new objects…; JSON.SET d $ 1 XX -> nil; JSON.DEL d -> 0",
        r#"JSON.SET d $ {"n":1,"l":[1],"o":{"a.b":true}} -> OK; JSON.SET d $.n 2 NX -> nil; EXPIRE d 1000"#,
        r#"JSON.GET d $.n -> "[1]"; JSON.GET d .n -> "1"; JSON.GET d $.x -> "[]"; JSON.GET d x -> -ERR…"#,
        r#"JSON.GET d $.o['a.b'] -> "[true]"; JSON.MGET d none $.l[-1] -> ["[1]", nil]; TYPE d -> ReJSON-RL"#,
        r#"JSON.NUMINCRBY d $.n 0.5 -> "[1.5]"; JSON.NUMINCRBY d $.l 1 -> "[null]"; JSON.TYPE d n -> "number""#,
        "JSON.ARRAPPEND d $.l 2 3 -> [3]; JSON.DEL d $.l[0] -> 1; JSON.ARRLEN d l -> 2; JSON.ARRLEN d $.n -> [nil]",
        r#"JSON.MERGE d $.o {"a.b":null,"c":{}} -> OK; JSON.SET d $.x.y 1 -> nil; JSON.FORGET d $.x -> 0"#,
        "JSON.SET d $ { -> -ERR…; JSON.DEL d $..n -> -ERR…; JSON.DEL d $.l[*] -> -ERR…; JSON.SET d $.l[5] 1 -> -ERR…",
        "JSON.ARRAPPEND d $.l 1 x -> -ERR…; GET d -> -WRONGTYPE…; SET s 1; JSON.SET s $ 1 -> -WRONGTYPE…",
        r#"JSON.GET d n n -> "{\"n\":1.5}"; JSON.NUMINCRBY d n 1e30 -> -ERR value is not a valid float or out…"#,
        r#"JSON.SET a $ {"l":[1,2],"o":{"b":1,"a":1.5}}; JSON.ARRINSERT a $.l 1 7 8 -> [4]; JSON.ARRINSERT a l -4 0 -> 5"#,
        r#"JSON.ARRINSERT a l 5 9 -> 6; JSON.ARRINSERT a l 7 9 -> -ERR index…; JSON.GET a l -> "[0,1,7,8,2,9]""#,
        r#"JSON.ARRPOP a l -> "9"; JSON.ARRPOP a $.l 2 -> ["7"]; JSON.ARRPOP a l -99 -> "0"; JSON.ARRPOP a l 99 -> "2""#,
        r#"JSON.ARRPOP a $.o -> [nil]; JSON.ARRPOP a -> -WRONGTYPE…; JSON.ARRPOP a l; JSON.ARRPOP a l; JSON.ARRPOP a l -> nil"#,
        r#"JSON.OBJKEYS a -> ["l", "o"]; JSON.OBJKEYS a $.o -> [["a", "b"]]; JSON.OBJLEN a o -> 2; JSON.OBJLEN a $.l -> [nil]"#,
        "JSON.OBJLEN a x -> nil; JSON.OBJKEYS a l -> -WRONGTYPE…; JSON.OBJLEN none -> nil; JSON.ARRPOP none -> -ERR…",
        r#"JSON.NUMINCRBY a o.a 1.5 -> "3.0"; JSON.TYPE a o.a -> "number"; JSON.NUMINCRBY a o.a 1e-20 -> -ERR…"#,
        r#"JSON.SET a $.o.a 1e-20; JSON.NUMINCRBY a o.a 1 -> -ERR…; JSON.GET a o.a -> "1e-20"; DEL a"#,
        "RENAME d e; PERSIST e -> 1; DBSIZE -> 2; HELLO 3; JSON.NUMINCRBY e $.l[0] 2 -> [4]",
    ] {
        expect(connection, steps);
    }
    assert_eq!(
        cluster.nodes[0].get("/v1/kv/redis-0/e").unwrap().text(),
        r#"{"l":[4,3],"n":1.5,"o":{"c":{}}}"#
    );
    expect(connection, "FLUSHDB; EXISTS e -> 0; JSON.SET e $ [] -> OK; JSON.DEL e -> 1; DBSIZE -> 0");
}

#[test]
fn only_commands_that_replace_or_remove_any_key_change_a_document_or_a_bounded_counter() {
    let scratch = Scratch::new("redis-other-types");
    let cluster = start(&scratch, &[""]);
    let connection = &mut cluster.nodes[0].redis_client();
    let commands = connection.ask("COMMAND");
    let with_keys = commands.items().iter().filter(|row| row.items()[3].to_string() == "1");
    let names: Vec<String> =
        with_keys.map(|row| row.items()[0].text()).filter(|name| !name.contains('.')).collect();
    assert!(names.len() > 100, "{names:?}");
    let replacing = ["del", "unlink", "set", "setex", "psetex", "mset", "rename", "renamenx", "move"];
    for (create, read) in
        [("BOUNDED.INCRBY k 7", "BOUNDED.INCRBY k 0 -> 7"), ("JSON.SET k $ 7", r#"JSON.GET k -> "7""#)]
    {
        for name in &names {
            for arguments in ["k", "k 1", "k 1 1", "k 1 1 1"] {
                repeat_until(connection, "DEL k 1", "0");
                expect(connection, create);
                let reply = connection.say(&format!("{name} {arguments}"));
                if !replacing.contains(&&name[..]) && !name.ends_with("store") && !name.contains("expire") {
                    let (command, right) = read.split_once(" -> ").unwrap();
                    assert_eq!(connection.say(command), right, "{name} {arguments} -> {reply}");
                }
            }
        }
    }
}

#[test]
fn one_command_reads_documents_that_different_nodes_hold() {
    let scratch = Scratch::new("redis-json-spread");
    let cluster = spread(&scratch);
    expect(&mut cluster.nodes[0].redis_client(), &numbered("JSON.SET d# $ [#];", 20));
    let right = numbered(r##""#""##, 20).replace(' ', ", ");
    expect(
        &mut cluster.nodes[1].redis_client(),
        &format!("JSON.MGET {} [0] -> [{right}]", numbered("d#", 20)),
    );
}
