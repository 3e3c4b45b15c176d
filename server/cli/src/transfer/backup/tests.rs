//! Random chains, read in one pass and in several.

use super::increment::{ChainLink, IncrementName};
use super::manifest::{Checksums, Manifest};
use super::merge::{BackupFiles, MergedItem, full_link};
use super::part::{PartItem, checksum};
use super::place::BackupPlace;
use super::verify::VerifiedBackup;
use crate::transfer::format::RecordValue;
use indicatif::ProgressBar;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

const PARTS: [&str; 3] = ["shard-0", "shard-1", "shard-2"];

/// The number in each key of each bucket.
type Numbers = BTreeMap<(String, String), i64>;

/// Changes some keys of a part. Returns the lines for those, or for all.
fn change(state: &mut Numbers, part: &str, is_whole: bool, rng: &mut fastrand::Rng) -> String {
    let mut changed = BTreeMap::new();
    for _ in 0..rng.usize(..12) {
        let name = (format!("b{}", rng.u8(..2)), format!("{part}/{}", rng.u8(..8)));
        let value = (rng.u8(..3) > 0).then(|| rng.i64(..));
        match value {
            Some(value) => state.insert(name.clone(), value),
            None => state.remove(&name),
        };
        changed.insert(name, value);
    }
    if is_whole {
        let own = state.iter().filter(|((_, key), _)| key.starts_with(part));
        changed = own.map(|(name, value)| (name.clone(), Some(*value))).collect();
    }
    let line = |((bucket, key), value): (&(String, String), &Option<i64>)| match value {
        Some(value) => {
            format!("{}\n{}\n", json!({"bucket": bucket}), json!({"key": key, "type": "max", "value": value}))
        }
        None => format!("{}\n{}\n", json!({"bucket": bucket}), json!({"key": key, "deleted": true})),
    };
    changed.iter().map(line).collect::<String>() + &format!("{{\"complete\":{}}}\n", 2 * changed.len())
}

/// Writes a chain, and returns its files and its last state.
fn write_chain(folder: &Path, rng: &mut fastrand::Rng) -> (BackupFiles, Numbers) {
    let manifest = Manifest::new("all".into(), PARTS.map(String::from).into(), false).unwrap();
    let (mut state, mut sums, mut increments) = (Numbers::new(), Checksums::new(), Vec::new());
    for part in PARTS {
        let lines = change(&mut state, part, true, rng);
        sums.insert(manifest.file_of(part), checksum(lines.as_bytes()));
        fs::write(folder.join(manifest.file_of(part)), lines).unwrap();
    }
    let mut previous = full_link(&sums);
    for number in 1..rng.u64(1..8) {
        let name = IncrementName::new(number, &manifest);
        let head =
            json!({"meridian_backup": 3, "file": name.file, "consistency": "all", "previous": previous});
        let mut text = format!("{head}\n");
        for part in PARTS {
            let whole = rng.u8(..6) == 0;
            text += &format!(
                "{}\n{}",
                json!({"part": part, "whole": whole}),
                change(&mut state, part, whole, rng)
            );
        }
        text += "{\"summary\":{}}\n";
        previous = ChainLink { file: name.file.clone(), sha256: checksum(text.as_bytes()) };
        fs::write(folder.join(&name.file), format!("{text}{}\n", json!({"sha256": previous.sha256})))
            .unwrap();
        increments.push(name);
    }
    let matches = super::verify::command().get_matches_from([Path::new("verify"), folder]);
    (BackupFiles { place: BackupPlace::of(&matches).unwrap(), manifest, sums, increments }, state)
}

#[tokio::test]
async fn a_chain_gives_each_key_once_in_its_last_state_however_little_memory_there_is() {
    for seed in 0..200 {
        let (folder, mut rng) = (tempfile::tempdir().unwrap(), fastrand::Rng::with_seed(seed));
        let (files, expected) = write_chain(folder.path(), &mut rng);
        let backup = VerifiedBackup::in_passes(files, Vec::new(), &ProgressBar::hidden(), rng.usize(..40))
            .await
            .unwrap();
        let (mut bucket, mut read) = (String::new(), Vec::new());
        let take = async |next: MergedItem<'_>| {
            match next.item {
                PartItem::Bucket(name) => bucket = name.as_str().into(),
                PartItem::Record(record) => {
                    let RecordValue::Number(number) = record.content else { panic!("{record:?}") };
                    read.push((
                        (bucket.clone(), String::from_utf8_lossy(record.key.as_bytes()).into()),
                        number,
                    ));
                }
                _ => panic!("seed {seed}: only buckets and keys were written"),
            }
            Ok(())
        };
        backup.read_items(None, take).await.unwrap();
        read.sort();
        let counted: u64 = backup.contents.buckets.values().map(|bucket| bucket.keys).sum();
        assert_eq!((counted, read), (expected.len() as u64, Vec::from_iter(expected)), "seed {seed}");
    }
}
