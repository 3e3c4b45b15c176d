//! The migration of a database of format 4, with a crash after each of its batches.

use meridian_core::base::id::OriginId;
use meridian_core::base::name::ShardCount;
use meridian_core::base::version::FORMAT;
use meridian_core::cluster::coordinator::CoordinatorConfig;
use meridian_core::migration::Migration;
use meridian_core::node::{Config, Node, OpenError};
use meridian_core::store::storage::{Batch, MemStorage, Read as _, Space, Storage as _};
use meridian_server::disk::rocks::Rocks;
use meridian_tests::released;
use std::ops::ControlFlow;

/// Returns the rows that 87152d8 wrote for a node.
fn old_rows(node: &str) -> anyhow::Result<MemStorage> {
    let directory = tempfile::tempdir()?;
    released::unpack("87152d8", "data", directory.path())?;
    let rocks = Rocks::open(&directory.path().join(node).join("data/db"), 1 << 20)?;
    let mut batch = Batch::default();
    for space in Space::ALL {
        rocks.scan(space, &[], &[], &mut |row, value| {
            batch.put(space, row.to_vec(), value.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
    }
    let mut disk = MemStorage::default();
    disk.write(&batch)?;
    disk.sync()?;
    Ok(disk)
}

fn config() -> Config {
    let shards = ShardCount::new(16).expect("a power of two").untagged();
    Config { shards, coordinator: Some(CoordinatorConfig::default()), ..Config::default() }
}

fn migrated(mut disk: MemStorage, config: &Config) -> Result<MemStorage, OpenError> {
    let migration = Migration { config, origin: OriginId(1), members: Vec::new() };
    while let Some(batch) = migration.next_batch(&disk)? {
        disk.write(&batch)?;
    }
    Ok(disk)
}

#[test]
fn a_migration_goes_on_after_a_crash_at_any_row() -> anyhow::Result<()> {
    for node in ["n2", "n3"] {
        let whole = migrated(old_rows(node)?, &Config { portion_rows: 1, ..config() })?;
        assert!(Node::open(config(), &whole, OriginId(1))?.versions().own().has_format(FORMAT));
        assert!(whole.unsynced() > 20, "each row is a batch");
        for kept in 0..whole.unsynced() {
            let mut disk = whole.clone();
            disk.crash(kept);
            assert!(Node::open(config(), &disk, OriginId(1)).is_err(), "half a migration does not open");
            let disk = migrated(disk, &config())?;
            for space in Space::ALL {
                assert!(disk.rows(space).eq(whole.rows(space)), "{space:?} of {node}, after {kept} batches");
            }
        }
    }
    Ok(())
}

#[test]
fn another_number_of_shards_is_refused_before_the_first_batch() -> anyhow::Result<()> {
    let migration = Migration { config: &Config::default(), origin: OriginId(1), members: Vec::new() };
    let first = migration.next_batch(&old_rows("n1")?);
    assert!(matches!(first, Err(OpenError::ShardCount { found: 16, told: 256 })), "{first:?}");
    Ok(())
}
