//! Decoders of the files of a backup, for tests and fuzzers.

use super::contents::BackupContents;
use super::manifest::{Manifest, format_checksums, parse_checksums};
use super::part::PartParser;
use crate::transfer::decoders::LINES;

/// Reads a part. The result does not depend on the pieces in which it arrives.
pub(crate) fn part(bytes: &[u8]) -> bool {
    let whole = count_items(bytes, usize::MAX);
    assert_eq!(count_items(bytes, 7), whole);
    whole.is_ok()
}

fn count_items(bytes: &[u8], piece_bytes: usize) -> Result<u64, String> {
    let mut parser = PartParser::new();
    let mut contents = BackupContents::default();
    let mut count = 0;
    for piece in bytes.chunks(piece_bytes) {
        parser.push(piece);
        while let Some(item) = parser.next_item()? {
            contents.count("file", item);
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
        r#"{"key":"a","type":"counter","value":99999999999999999999,"expires_at_ms":5}"#,
        r#"{"key":"q/1","type":"register","value":1,"item":true,"attempts":2,"leased":true}"#,
    ];
    let part = |line| format!("{{\"bucket\":\"b\"}}\n{line}\n{{\"complete\":2}}\n").into();
    LINES.into_iter().chain(others).map(part).collect()
}

/// Parses checksums and a manifest. No part of a manifest lies outside its folder.
pub(crate) fn manifest(bytes: &[u8]) -> bool {
    let sums = parse_checksums(&String::from_utf8_lossy(bytes))
        .inspect(|sums| assert_eq!(format_checksums(sums).lines().count(), sums.len()));
    let Ok(manifest) = Manifest::parse(bytes) else { return sums.is_some() };
    assert!(manifest.parts.iter().all(|part| !manifest.file_of(part).contains('/')));
    manifest.age().is_some()
}

pub(crate) fn manifests() -> Vec<Vec<u8>> {
    vec![
        r#"{"meridian_backup":2,"written_by":"0","began":"1970-01-01T00:00:01Z","consistency":"all","parts":["a-1"],"series":"s","placement":"eu"}"#.into(),
        "\u{feff}0a  backup.json\r\n\n1B *a-1.jsonl\n".into(),
    ]
}
