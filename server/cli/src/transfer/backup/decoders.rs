//! Decoders of the files of a backup, for tests and fuzzers.

use super::contents::BackupContents;
use super::increment::{IncrementName, IncrementParser};
use super::manifest::{Manifest, format_checksums, parse_checksums};
use super::moment;
use super::part::{PartParser, checksum};
use crate::transfer::decoders::LINES;

/// Reads a part. The result does not depend on the pieces in which it arrives.
pub(crate) fn part(bytes: &[u8]) -> bool {
    let whole = count_items(bytes, usize::MAX);
    assert_eq!(count_items(bytes, 7), whole);
    whole.is_ok()
}

fn count_items(bytes: &[u8], piece_bytes: usize) -> Result<u64, String> {
    let mut parser = PartParser::default();
    let mut contents = BackupContents::default();
    let mut count = 0;
    for piece in bytes.chunks(piece_bytes) {
        parser.push(piece);
        while let Some((item, _)) = parser.next_item()? {
            contents.count("part", "file", item);
            count += 1;
        }
    }
    parser.finish().map(|()| count)
}

pub(crate) fn parts() -> Vec<Vec<u8>> {
    let others = [
        r#"{"bucket":"b","policy":{"ttl":"1h"}}"#,
        r#"{"token":{"name":"a"}}"#,
        r#"{"redis":true}"#,
        r#"{"revision":7}"#,
        r#"{"key":"a","deleted":true}"#,
        r#"{"key":"a","type":"counter","value":99999999999999999999,"expires_at_ms":5}"#,
        r#"{"key":"q/1","type":"register","value":1,"item":true,"attempts":2,"leased":true}"#,
    ];
    let part = |line| format!("{{\"bucket\":\"b\"}}\n{line}\n{{\"complete\":2}}\n").into();
    LINES.into_iter().chain(others).map(part).collect()
}

/// Reads an increment, and takes its first line for the name of one.
pub(crate) fn increment(bytes: &[u8]) -> bool {
    let name = String::from_utf8_lossy(bytes).lines().next().unwrap_or_default().to_owned();
    let has_name = !IncrementName::among(&[(name, 0)].into()).is_empty();
    let mut parser = IncrementParser::new();
    parser.push(bytes);
    while let Ok(Some(_)) = parser.next_item() {}
    parser.finish("f").is_ok_and(|checked| checked.summary().is_ok()) || has_name
}

pub(crate) fn increments() -> Vec<Vec<u8>> {
    let head = r#"{"meridian_backup":3,"file":"f","consistency":"all","previous":{"file":"e","sha256":"0"}}"#;
    let summary = r#"{"summary":{"buckets":{"b":1},"parts":{"p":{"vector":{"7":1},"position":"p.7.1"}}}}"#;
    let increment = |part: Vec<u8>| {
        let lines =
            [format!("{head}\n{{\"part\":\"p\"}}\n").into(), part, format!("{summary}\n").into()].concat();
        [format!("{{\"sha256\":\"{}\"}}\n", checksum(&lines)).into(), lines]
            .into_iter()
            .rev()
            .flatten()
            .collect()
    };
    parts()
        .into_iter()
        .map(increment)
        .chain(["increment-000001-2021-01-05T14-30-00Z-0a1b2c.jsonl.zst".into()])
        .collect()
}

/// Parses checksums and a manifest. No part of a manifest lies outside its folder.
pub(crate) fn manifest(bytes: &[u8]) -> bool {
    let sums = parse_checksums(&String::from_utf8_lossy(bytes))
        .inspect(|sums| assert_eq!(format_checksums(sums).lines().count(), sums.len()));
    let Ok(manifest) = Manifest::parse(bytes) else { return sums.is_some() };
    assert!(manifest.parts.iter().all(|part| !manifest.file_of(part).contains('/')));
    moment::age(&manifest.began).is_some()
}

pub(crate) fn manifests() -> Vec<Vec<u8>> {
    vec![
        r#"{"meridian_backup":2,"written_by":"0","began":"1970-01-01T00:00:01Z","consistency":"all","parts":["a-1"],"series":"s","placement":"eu"}"#.into(),
        "\u{feff}0a  backup.json\r\n\n1B *a-1.jsonl\n".into(),
    ]
}
