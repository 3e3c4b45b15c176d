//! The start on a data directory of format 4, 8 or 9. Core decides how its rows are migrated.

use crate::disk::data_dir::{DataDir, DataDirError};
use crate::disk::rocks::Rocks;
use crate::peers::Member;
use meridian_core::base::id::OriginId;
use meridian_core::base::version::{FORMAT, FORMAT_PREVIOUS};
use meridian_core::cluster::coordinator::Site;
use meridian_core::migration::Migration;
use meridian_core::node::{Config, Node};
use std::time::{Duration, Instant};

/// Time between two lines in the log while a migration runs.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Refuses `--hold-version` if the binary that wrote the directory could not be put back.
///
/// # Errors
/// Also if the disk failed.
pub(super) fn check_hold(holds_version: bool, data_dir: &DataDir) -> anyhow::Result<()> {
    anyhow::ensure!(
        !holds_version || data_dir.format()? >= FORMAT_PREVIOUS,
        "cannot hold the version: {} has data format 9 or earlier, to which there is no way back. Nothing was \
         changed. Finish the switch to format 10 with the release 0.2.0 first; or stop all nodes, back up their \
         directories, and start them without --hold-version. See docs/reference/older-releases.md",
        data_dir.path().display()
    );
    Ok(())
}

/// Marks the directory with the format that the opened node writes. Must be called before its first
/// write.
///
/// # Errors
/// The disk failed.
pub(super) fn raise_format(data_dir: &DataDir, node: &Node) -> Result<(), DataDirError> {
    let found = data_dir.format()?;
    let format = node.versions().own().format_written();
    if found < FORMAT_PREVIOUS {
        tracing::warn!("raising the data format from {found} to {format}: releases before 0.2.0 refuse it");
    }
    data_dir.raise_format(format)
}

/// Recognises a directory of format 4 by its member list, because its database may be unreadable.
/// Records that the cluster hashes no tags, and gives the members their role. The old binary
/// ignores both.
///
/// # Errors
/// The member list is invalid, or the disk failed.
pub(super) fn migrate_files(data_dir: &DataDir) -> Result<(), DataDirError> {
    let mut members: Vec<serde_json::Map<String, serde_json::Value>> = data_dir.members()?;
    if members.is_empty() || members.iter().any(|member| member.contains_key("role")) {
        return Ok(());
    }
    for member in &mut members {
        member.insert("role".into(), "data".into());
    }
    // The caller refuses what is no member list of that release either.
    if serde_json::from_value::<Vec<Member>>(members.clone().into()).is_ok() {
        data_dir.mark_untagged()?;
        data_dir.keep_members(&members)?;
    }
    Ok(())
}

/// Migrates the rows if they are of format 4, or goes on with that.
///
/// # Errors
/// The database has another number of shards or is damaged, or the disk failed.
pub(super) fn migrate_rows(
    data_dir: &DataDir,
    rocks: &Rocks,
    config: &Config,
    origin: OriginId,
) -> anyhow::Result<()> {
    let site = |member: Member| (member.node(), Site { region: member.region, zone: String::new() });
    let migration =
        Migration { config, origin, members: data_dir.members()?.into_iter().map(site).collect() };
    if migration.next_batch(rocks)?.is_none() {
        return Ok(());
    }
    tracing::warn!("migrating the data from format 4: the old binary cannot open it afterwards");
    data_dir.mark_untagged()?;
    data_dir.raise_format(FORMAT)?;
    let began = Instant::now();
    let mut logged = began;
    let mut rows = 0;
    while let Some(batch) = migration.next_batch(rocks)? {
        rocks.write_batch(&batch)?;
        rocks.flush_wal()?;
        rows += batch.len();
        if logged.elapsed() >= LOG_INTERVAL {
            tracing::info!(rows, "still migrating");
            logged = Instant::now();
        }
    }
    rocks.sync_wal()?;
    tracing::info!(rows, "the data is migrated, after {:?}", began.elapsed());
    Ok(())
}
