//! Salvage from a damaged disk. The input is a list of rows.
//!
//! A row is: its space, with the highest bit set if the target adds a valid checksum (1 byte); the
//! length of the key (1); the key; the length of the value (1); the value.

use super::{Target, samples};
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::{Dot, OriginId, ShardId};
use meridian_core::causal::delta::FOOTPRINT_PER_BYTE_MAX;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::repair::salvage::Survey;
use meridian_core::store::rows::reencode::sealed;
use meridian_core::store::storage::{Batch, MemStorage, Space, Storage as _};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Memory for the rows on the disk and for the dots of the salvaged deltas.
const MEMORY: u64 = 4 * FOOTPRINT_PER_BYTE_MAX as u64;
const SEALED: u8 = 0x80;
const SHARDS: u16 = 3;
/// Maximum sequence number. Salvage looks for all deltas up to the last one that it finds.
const SEQ_MAX: u64 = 1 << 10;

pub(super) const TARGETS: [Target; 1] = [Target { name: "salvage", check, seeds, memory_per_byte: MEMORY }];

/// Checks that salvage returns each delta once, in an order in which it can be applied.
fn check(bytes: &[u8]) -> bool {
    let Some(disk) = disk(bytes) else { return false };
    let mut survey = Survey::begin(&disk);
    for shard in 0..SHARDS {
        survey.look(&disk, ShardId(shard));
    }
    let mut any = false;
    let mut given = 0;
    for shard in 0..SHARDS {
        let mut deltas = Vec::new();
        let mut names = BTreeSet::new();
        let done = survey.give(&disk, ShardId(shard), &VersionVector::default(), &mut |delta| {
            assert!(names.insert(delta.dot), "{:?} is returned twice", delta.dot);
            deltas.push((delta.dot, delta.deps));
            ControlFlow::Continue(())
        });
        let ControlFlow::Continue(salvaged) = done else { panic!("the visitor never stops") };
        let mut applied = VersionVector::default();
        for (dot, deps) in &deltas[..salvaged.given as usize] {
            assert!(
                applied.includes(deps) && applied.advance(*dot).is_ok(),
                "{dot:?} comes before its dependencies"
            );
        }
        assert_eq!((applied, salvaged.given + salvaged.waiting), (salvaged.vector, deltas.len() as u64));
        any |= !deltas.is_empty();
        given += deltas.len() as u64;
    }
    assert!(given <= survey.readable + bytes.len() as u64, "more deltas than were found");
    let _however_many = survey.unreadable(&disk);
    any
}

fn disk(mut bytes: &[u8]) -> Option<MemStorage> {
    let mut disk = MemStorage::default();
    let mut batch = Batch::default();
    while let Some((first, rest)) = bytes.split_first() {
        let space = Space::numbered(first & !SEALED)?;
        let (name, rest) = piece(rest)?;
        let (value, rest) = piece(rest)?;
        // Skip sequence numbers that no origin reaches. Rows with an invalid checksum may have any.
        let is_sealed = first & SEALED != 0;
        if is_sealed && name.last_chunk().is_some_and(|seq| u64::from_be_bytes(*seq) > SEQ_MAX) {
            return None;
        }
        let value = if is_sealed { sealed(space, name, value) } else { value.to_vec() };
        batch.put(space, name.to_vec(), value);
        bytes = rest;
    }
    disk.write(&batch).expect("a write in memory succeeds");
    Some(disk)
}

fn piece(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

fn put(out: &mut Vec<u8>, space: Space, name: &[u8], value: &[u8]) {
    out.push(space as u8 | SEALED);
    for piece in [name, value] {
        out.push(piece.len() as u8);
        out.extend_from_slice(piece);
    }
}

/// Returns two logs with deltas that depend on each other, a retained delta, and their metadata.
fn seeds() -> Vec<Vec<u8>> {
    let [first, second, _] = samples::ORIGINS;
    let delta = |origin, seq, deps: &[Dot]| {
        let mut delta = samples::deltas().swap_remove(4);
        (delta.dot, delta.deps) = (Dot::new(origin, seq), deps.iter().copied().collect());
        delta
    };
    let name = |dot: Dot| [dot.origin.0.to_be_bytes(), dot.seq.to_be_bytes()].concat();
    let mut rows = Vec::new();
    for number in 0..2u32 {
        let origin = samples::ORIGINS[number as usize];
        put(&mut rows, Space::Meta, &[&[2], &number.to_be_bytes()[..]].concat(), &origin.0.to_be_bytes());
    }
    let logs = [
        delta(first, 1, &[]),
        delta(first, 2, &[Dot::new(second, 1)]),
        delta(second, 1, &[Dot::new(first, 1)]),
        delta(second, 3, &[]),
    ];
    for delta in &logs {
        let prefix: &[u8] = if delta.dot.seq == 1 { &[0, 1] } else { &[0xff, 0, 0, 0, 9, 0, 1] };
        put(&mut rows, Space::Log, &[prefix, &name(delta.dot)].concat(), &delta.to_bytes());
    }
    let log_only = rows.clone();
    let held = delta(OriginId(5), 1, &[]);
    put(&mut rows, Space::Stage, &[&[0, 1, 2], &name(held.dot)[..]].concat(), &held.to_bytes());
    put(&mut rows, Space::Meta, &[&[3, 0, 1], &first.0.to_be_bytes()[..]].concat(), &[2]);
    put(&mut rows, Space::Meta, &[&[3, 0, 2], &first.0.to_be_bytes()[..]].concat(), &[9, 4]);
    put(&mut rows, Space::Meta, &[4], &[7]);
    vec![log_only, rows]
}
