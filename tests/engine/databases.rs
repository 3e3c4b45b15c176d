//! The buckets `redis-N` as requests, listings and dumps see them, and names that are not text.

use meridian_core::base::expiry::{ClusterTime, Ttl};
use meridian_core::base::id::{RequestId, ShardId};
use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::base::name::{Bucket, Key, Member};
use meridian_core::base::path::Field;
use meridian_core::causal::cell::Type;
use meridian_core::node::{Input, Operation, Reply, Request};
use meridian_core::query::dump;
use meridian_core::query::listing::{self, ListedValue};
use meridian_core::replica::read::{Part, ReadRequest, ReadResult};
use meridian_core::replica::write::{Write, Written};
use meridian_core::store::range_tombstones::LiveRows;
use meridian_core::store::rows::KeyRef;
use meridian_core::store::storage::Space;
use meridian_core::types::databases;
use meridian_core::types::map::FieldWrite;
use meridian_core::types::policy::{self, Policy};
use meridian_core::types::set::SetOp;
use meridian_core::types::{Refusal, Value, View};
use meridian_tests::lab::{Lab, add, field, in_words, increment, key, keyed, path, put, write_for, write_of};
use std::ops::ControlFlow;

const SHARD: ShardId = ShardId(0);

fn send(lab: &mut Lab, at: usize, bucket: Bucket, key: Key, operation: Operation) -> Reply {
    let request = Request { bucket, key, operation };
    lab.step(at, Input::Request { id: RequestId(1), request }).expect("every request is answered")
}

fn ask(lab: &mut Lab, at: usize, operation: Operation) -> Reply {
    send(lab, at, Bucket::of_database(3), key("k"), operation)
}

#[track_caller]
fn write(lab: &mut Lab, at: usize, write: Write) -> Written {
    match ask(lab, at, write_of(write, None, None)) {
        Reply::Written { written, .. } => written,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn read(lab: &mut Lab, request: ReadRequest) -> ReadResult {
    match ask(lab, 0, Operation::Read(request)) {
        Reply::Read(found) => found,
        other => panic!("{other:?}"),
    }
}

fn mark(lab: &mut Lab) {
    let (bucket, key, write) = databases::mark();
    send(lab, 0, bucket, key, write_of(write, None, None));
    lab.exchange();
}

fn marked() -> Lab {
    let mut lab = Lab::new(2);
    mark(&mut lab);
    lab
}

/// Makes a write on each of two nodes that do not see each other.
fn concurrently(lab: &mut Lab, first: Write, second: Write) {
    write(lab, 0, first);
    write(lab, 1, second);
    lab.exchange();
}

/// Checks the key in a read and in a listing, and the values that a dump has for it.
#[track_caller]
fn shows(lab: &mut Lab, expected: &str, dumped: &[&str]) {
    let value = read(lab, ReadRequest::default()).value.expect("the key exists");
    assert_eq!(in_words(&value), expected);
    let (node, disk) = (&lab.members[0].node, &lab.members[0].disk);
    let replica = node.replica(SHARD).expect("the only shard");
    let rows = LiveRows { disk, origins: node.origins(), range_tombstones: replica.range_tombstones() };
    let (bucket, key, now) = (Bucket::of_database(3), key("k"), ClusterTime(0));
    let view = View::new(&rows, replica.vector(), now, KeyRef::key(SHARD, &bucket, &key)).plain(true);
    let listed = listing::entry(view, true).expect("it can be read");
    assert_eq!((listed.types, listed.value), (vec![value.key_type()], ListedValue::Value(value)));
    assert!(listed.register.is_none_or(|(_, bytes)| bytes == expected.len() as u64));
    let mut values = Vec::new();
    let result = dump::shard(&rows, replica.vector(), now, SHARD, true, &mut |dumped| {
        assert!(!dumped.is_conflict);
        values.push(in_words(&dumped.value));
        ControlFlow::Continue(())
    });
    assert!(result.is_ok());
    assert_eq!(values, dumped);
}

#[test]
fn the_rules_of_redis_begin_with_the_mark_and_only_in_its_buckets() {
    let mut lab = Lab::new(2);
    let policy = Policy { defaults: vec![("put", Type::Multi)], ttl: Ttl::from_ms(60_000) };
    let name = policy::key_of(&Bucket::of_database(3));
    send(&mut lab, 0, Bucket::policies(), name, write_of(policy.write(), None, None));
    assert_eq!(write(&mut lab, 0, put("5")), Written::Put(Type::Multi));
    assert!(read(&mut lab, ReadRequest::default()).expires_in_ms.is_some());
    mark(&mut lab);
    assert_eq!(write(&mut lab, 1, put("5")), Written::Put(Type::Register));
    assert_eq!(write(&mut lab, 1, increment(1)), Written::Counter(6));
    lab.exchange();
    assert!(read(&mut lab, ReadRequest::default()).expires_in_ms.is_some(), "the time to live still applies");
    for bucket in ["redis-16", "redis-03", "users"].map(|name| Bucket::new(name).expect("a bucket")) {
        send(&mut lab, 0, bucket.clone(), key("k"), write_of(put("5"), None, None));
        let reply = send(&mut lab, 0, bucket, key("k"), write_of(increment(1), None, None));
        assert_eq!(reply, Reply::Refused(Refusal::WrongType { is: Type::Register }));
    }
}

#[test]
fn a_number_is_one_value() {
    let mut lab = marked();
    write(&mut lab, 0, put("5"));
    lab.exchange();
    assert_eq!(read(&mut lab, ReadRequest::default()).shown.len(), 1);
    concurrently(&mut lab, increment(3), increment(4));
    shows(&mut lab, "12", &["12"]);
    assert_eq!(read(&mut lab, ReadRequest::default()).shown, [], "the entity tag of 5 is not that of 12");
    assert_eq!(read(&mut lab, ReadRequest::whole(Some(Type::Counter))).value, Some(Value::Counter(12)));
    let touched = ask(&mut lab, 0, write_of(Write::Touch, Some(Type::Counter), None));
    assert!(matches!(touched, Reply::Written { written: Written::Counter(12), .. }), "{touched:?}");
    // The PUT has not seen the increment.
    concurrently(&mut lab, put("100"), increment(1));
    shows(&mut lab, "101", &["101"]);
    concurrently(&mut lab, put("text"), increment(1));
    shows(&mut lab, "text", &["text"]);
    let refused = ask(&mut lab, 1, write_of(increment(1), None, None));
    assert_eq!(refused, Reply::Refused(Refusal::WrongType { is: Type::Register }));
    let context = read(&mut lab, ReadRequest::default()).context;
    ask(&mut lab, 0, write_of(put("7"), None, Some(context)));
    shows(&mut lab, "7", &["7"]);
    let once = keyed(increment(1), IdempotencyKey { time_ms: lab.now_ms, name: 1 });
    for _ in 0..2 {
        let reply = ask(&mut lab, 0, once.clone());
        assert!(matches!(reply, Reply::Written { written: Written::Counter(8), .. }), "{reply:?}");
    }
    let refused = ask(&mut lab, 0, write_of(add(&["m"]), None, None));
    assert_eq!(refused, Reply::Refused(Refusal::WrongType { is: Type::Register }));
    ask(&mut lab, 0, write_of(Write::Delete, Some(Type::Counter), None));
    assert_eq!(read(&mut lab, ReadRequest::default()).value, None);
}

#[test]
fn a_number_in_a_field_is_one_value() {
    let mut lab = marked();
    concurrently(&mut lab, field("n", put("5")), field("n", increment(2)));
    concurrently(&mut lab, field("t", put("text")), field("t", increment(2)));
    write(&mut lab, 0, field("c", increment(1)));
    shows(&mut lab, "{c: 1, n: 7, t: text}", &["1", "7", "text"]);
    for (name, named, expected) in [("n", None, "7"), ("n", Some(Type::Counter), "7"), ("t", None, "text")] {
        let found = read(&mut lab, ReadRequest { path: path(name), ..ReadRequest::whole(named) });
        assert_eq!((found.value.as_ref().map(in_words).as_deref(), found.hidden), (Some(expected), vec![]));
    }
}

#[test]
fn a_key_of_several_types_shows_a_string_then_a_map_then_a_set() {
    let mut lab = marked();
    concurrently(&mut lab, add(&["m"]), field("f", put("v")));
    shows(&mut lab, "{f: v}", &["v"]);
    assert_eq!(
        read(&mut lab, ReadRequest::whole(Some(Type::Set))).value.as_ref().map(in_words),
        Some("{m}".into())
    );
    let mut lab = marked();
    concurrently(&mut lab, field("f", put("v")), increment(2));
    shows(&mut lab, "2", &["2"]);
}

const NAMES: [&[u8]; 5] = [b"", b"\0", b"\0\xff", b"a", b"\xff"];

fn named_writes() -> [Write; 2] {
    let members = NAMES.map(|name| Member::from_bytes(name).expect("a member"));
    let field = |name| {
        let path = Field::from_bytes(name).expect("a field").into();
        FieldWrite { path, named: None, write: increment(1) }
    };
    [Write::Set(vec![SetOp::Add(members.into())]), Write::Map(NAMES.map(field).into())]
}

#[test]
fn pages_continue_after_names_that_are_not_text() {
    for named in named_writes() {
        let mut lab = Lab::new(2);
        write(&mut lab, 1, named);
        lab.exchange();
        let mut after = None;
        for name in NAMES {
            let part = Part::Page { prefix: String::new(), after, limit: 1 };
            let page = read(&mut lab, ReadRequest { part, ..ReadRequest::default() });
            match page.value {
                Some(Value::Set(members)) => assert_eq!(members[0].as_bytes(), name),
                Some(Value::Map(fields)) => assert_eq!(fields[0].0.as_bytes(), name),
                other => panic!("{other:?}"),
            }
            after = page.next;
        }
        assert_eq!(after, None);
    }
}

#[test]
fn an_increment_of_a_number_expires_with_a_concurrent_time() {
    let mut lab = marked();
    write(&mut lab, 0, put("1"));
    lab.exchange();
    ask(&mut lab, 0, write_for(Write::Touch, 5_000));
    assert_eq!(write(&mut lab, 1, increment(1)), Written::Counter(2));
    lab.exchange();
    shows(&mut lab, "2", &["2"]);
    assert!(read(&mut lab, ReadRequest::default()).expires_in_ms.is_some_and(|ms| ms <= 5_000));
    lab.now_ms += 5_000;
    assert_eq!(read(&mut lab, ReadRequest::default()).value, None);
    let mut purged = lab.clone();
    assert_eq!(write(&mut lab, 1, increment(1)), Written::Counter(1));
    purged.name_members();
    for _ in 0..3 {
        purged.purge();
    }
    let of_shard = |space| purged.rows(0, space).into_iter().filter(|(row, _)| row.starts_with(&[0, 0]));
    assert_eq!(of_shard(Space::Head).chain(of_shard(Space::Cell)).count(), 0);
}
