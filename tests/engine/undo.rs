//! A write that a transaction has undone leaves no trace.

use meridian_core::base::id::ShardId;
use meridian_core::node::{Config, Now, Transaction};
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::store::rows::KeyRef;
use meridian_core::types::Refusal;
use meridian_tests::lab::{self, Lab, add, bucket, field, increment, key, put, remove};
use proptest::collection::vec;
use proptest::prelude::*;

const SHARD: ShardId = ShardId(0);

fn write(transaction: &mut Transaction<'_>, name: &str, write: &Write) -> Result<(), Refusal> {
    transaction.write(KeyRef::key(SHARD, &bucket(), &key(name)), &WriteRequest::of(write.clone())).map(drop)
}

/// Returns two nodes. The next delta of the first one becomes an anchor, and the deletion of one of
/// the sets `0` to `99` needs a range tombstone.
fn with_sets() -> Lab {
    let mut lab = Lab::with(2, Config { removal_rows_max: 1, origins_listed: 1, ..lab::config() });
    for name in 0..100 {
        lab.write(1, &name.to_string(), add(&["a", "b", "c"]));
    }
    lab.exchange();
    lab
}

fn writes() -> impl Strategy<Value = Vec<(String, Write)>> {
    let kinds = vec![
        put("5"),
        increment(2),
        add(&["a", "x"]),
        remove(&["b"]),
        field("f", increment(1)),
        Write::Delete,
    ];
    vec(("[01k]", proptest::sample::select(kinds)), 1..5)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(0), cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn a_turn_is_the_same_without_its_undone_writes(units in vec((writes(), any::<bool>()), 1..5)) {
        let lab = with_sets();
        let [with, without] = [true, false].map(|runs_all| {
            let (mut node, disk) = (lab.members[0].node.clone(), &lab.members[0].disk);
            let run = |transaction: &mut Transaction<'_>| {
                let mut results = Vec::new();
                for (writes, keeps) in units.iter().filter(|(_, keeps)| *keeps || runs_all) {
                    let done: Vec<_> = writes.iter().map(|(name, it)| write(transaction, name, it)).collect();
                    if *keeps { transaction.keep() } else { transaction.undo() }
                    results.extend(keeps.then_some(done));
                }
                results
            };
            let results = node.transaction(Now { mono_ms: 9_000, wall_ms: 9_000 }, disk, run).unwrap();
            let turn = node.end_turn();
            let replica = node.replica(SHARD).unwrap();
            let root = replica.tree().map(meridian_core::store::merkle::Tree::root);
            let state = (replica.vector().clone(), replica.frontier().clone(), replica.log_bytes(), root);
            (results, turn.batch, turn.outputs, state, replica.range_tombstones().len(), node.has_work())
        });
        prop_assert_eq!(with, without);
    }
}

#[test]
fn the_limit_of_range_tombstones_stops_no_transaction_halfway() {
    let member = &mut with_sets().members[0];
    let run = |transaction: &mut Transaction<'_>| {
        (0..99).try_for_each(|name| write(transaction, &name.to_string(), &Write::Delete)).unwrap();
        transaction.keep();
        write(transaction, "99", &Write::Delete)
    };
    assert_eq!(member.node.transaction(Now::default(), &member.disk, run), Ok(Err(Refusal::Purging)));
}
