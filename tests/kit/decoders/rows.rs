//! Rows, one target for each kind. The input is the length of the rest of the row's key (1 byte),
//! the rest of the key, and the value without its checksum. The target adds the checksum, so the
//! decoders see the value.

use super::Target;
use super::row_samples::{
    PART, PATHS, bytes_of, counts, double_bodies, expiries, field_slots, head_bodies, heads, held, leftovers,
    log, member_bodies, named, numbers, range_tombstones, ranked, receipt_bodies, slot_bodies, slot_name,
    staged, standings, strangers, stretches, trees, voter_states, wipes, with_names,
};
use super::samples::{self, ORIGINS};
use meridian_core::causal::delta::FOOTPRINT_PER_BYTE_MAX;
use meridian_core::store::rows::Origins;
use meridian_core::store::rows::reencode::{reencode, reencode_canonical, sealed};
use meridian_core::store::storage::{Batch, MemStorage, Space, Storage as _};
use std::sync::LazyLock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A kind of row: the start of its key, and valid inputs.
struct RowKind {
    space: Space,
    begins: &'static [u8],
    seeds: fn() -> Vec<Vec<u8>>,
}

const KINDS: [RowKind; 36] = [
    RowKind { space: Space::Head, begins: b"", seeds: heads },
    RowKind { space: Space::Cell, begins: PART[0], seeds: || with_names(&[&slot_name()], slot_bodies()) },
    RowKind { space: Space::Cell, begins: PART[1], seeds: || with_names(&[b"m"], member_bodies()) },
    RowKind { space: Space::Cell, begins: PART[2], seeds: || with_names(&PATHS, head_bodies()) },
    RowKind { space: Space::Cell, begins: PART[3], seeds: field_slots },
    RowKind {
        space: Space::Cell,
        begins: PART[4],
        seeds: || with_names(&[b"a\0\x02b\0\xff\0\x01m"], member_bodies()),
    },
    RowKind { space: Space::Log, begins: b"", seeds: log },
    RowKind { space: Space::Meta, begins: b"\x01", seeds: || with_names(&[b""], vec![numbers(&[4, 256])]) },
    RowKind { space: Space::Meta, begins: b"\x02", seeds: || with_names(&[&[0; 4]], vec![vec![7; 8]]) },
    RowKind { space: Space::Meta, begins: b"\x03", seeds: stretches },
    RowKind {
        space: Space::Meta,
        begins: b"\x04",
        seeds: || with_names(&[b""], vec![numbers(&[0]), numbers(&[300])]),
    },
    RowKind { space: Space::Meta, begins: b"\x05", seeds: || with_names(&[b"\0\x01"], standings()) },
    RowKind { space: Space::Meta, begins: b"\x06", seeds: || with_names(&[b"\0\x01"], trees()) },
    RowKind { space: Space::Meta, begins: b"\x07", seeds: range_tombstones },
    RowKind { space: Space::Stage, begins: b"\0\x01\x01", seeds: staged },
    RowKind { space: Space::Stage, begins: b"\0\x01\x02", seeds: held },
    RowKind { space: Space::Meta, begins: b"\x08", seeds: || with_names(&[b""], voter_states()) },
    RowKind { space: Space::Meta, begins: b"\x09", seeds: expiries },
    RowKind { space: Space::Cell, begins: PART[5], seeds: || with_names(&[&[7; 20]], double_bodies()) },
    RowKind {
        space: Space::Cell,
        begins: PART[6],
        seeds: || with_names(&[&[PATHS[1], &[7; 20]].concat()], double_bodies()),
    },
    RowKind { space: Space::Cell, begins: b"\0\x01\0", seeds: || with_names(&[&[7; 16]], receipt_bodies()) },
    RowKind { space: Space::Meta, begins: b"\x0a", seeds: || with_names(&[b""], vec![numbers(&[300])]) },
    RowKind {
        space: Space::Meta,
        begins: b"\x0b",
        seeds: || with_names(&[&[0, 1, 0, 0, 0, 0, 0, 0, 0, 9]], bytes_of(samples::anchors())),
    },
    RowKind { space: Space::Meta, begins: b"\x0c", seeds: || with_names(&[b"\0\x01"], vec![vec![7; 8]]) },
    RowKind {
        space: Space::Meta,
        begins: b"\x10",
        seeds: || with_names(&[b""], bytes_of(samples::versions())),
    },
    RowKind { space: Space::Meta, begins: b"\x0d", seeds: leftovers },
    RowKind { space: Space::Meta, begins: b"\x0e", seeds: || with_names(&[b"\0\x01"], vec![Vec::new()]) },
    RowKind { space: Space::Meta, begins: b"\x14", seeds: counts },
    RowKind { space: Space::Meta, begins: b"\x15", seeds: wipes },
    RowKind { space: Space::Meta, begins: b"\x16", seeds: strangers },
    RowKind { space: Space::Cell, begins: b"\0\x01b\0k\0", seeds: ranked },
    RowKind { space: Space::Meta, begins: b"\x17", seeds: || with_names(&[b""], vec![numbers(&[1, 200])]) },
    RowKind {
        space: Space::Meta,
        begins: b"\x18",
        seeds: || with_names(&[b""], vec![b"\x02de\x02cheu".into()]),
    },
    RowKind { space: Space::Meta, begins: b"\x1a", seeds: || with_names(&[b""], vec![numbers(&[300])]) },
    RowKind { space: Space::Meta, begins: b"\x1b", seeds: || with_names(&[&[7; 22]], vec![Vec::new()]) },
    RowKind { space: Space::Meta, begins: b"\x1c", seeds: || with_names(&[b""], vec![numbers(&[300])]) },
];

/// Memory for a row, which is written to a disk, read and written again.
const MEMORY: u64 = 4 * FOOTPRINT_PER_BYTE_MAX as u64;

pub(super) const TARGETS: [Target; 39] = [
    target("row-head", check::<0>, seeds::<0>),
    target("row-slot", check::<1>, seeds::<1>),
    target("row-member", check::<2>, seeds::<2>),
    target("row-field-head", check::<3>, seeds::<3>),
    target("row-field-slot", check::<4>, seeds::<4>),
    target("row-field-member", check::<5>, seeds::<5>),
    target("row-delta", check::<6>, seeds::<6>),
    target("row-format", check::<7>, seeds::<7>),
    target("row-origin", check::<8>, seeds::<8>),
    target("row-log-range", check::<9>, seeds::<9>),
    target("row-applied", check::<10>, seeds::<10>),
    target("row-status", check::<11>, seeds::<11>),
    target("row-tree", check::<12>, seeds::<12>),
    target("row-tombstone", check::<13>, seeds::<13>),
    target("row-staged", check::<14>, seeds::<14>),
    target("row-retained", check::<15>, seeds::<15>),
    target("row-coordinator", check::<16>, seeds::<16>),
    target("row-expiry", check::<17>, seeds::<17>),
    target("row-double", check::<18>, seeds::<18>),
    target("row-field-double", check::<19>, seeds::<19>),
    target("row-receipts", check::<20>, seeds::<20>),
    target("row-key-floor", check::<21>, seeds::<21>),
    target("row-anchor", check::<22>, seeds::<22>),
    target("row-anchored", check::<23>, seeds::<23>),
    target("row-version", check::<24>, seeds::<24>),
    target("row-leftover", check::<25>, seeds::<25>),
    target("row-indexed", check::<26>, seeds::<26>),
    target("row-counts", check::<27>, seeds::<27>),
    target("row-wipe", check::<28>, seeds::<28>),
    target("row-strangers", check::<29>, seeds::<29>),
    target("row-ranked", check::<30>, seeds::<30>),
    target("row-settled", check::<31>, seeds::<31>),
    target("row-residence", check::<32>, seeds::<32>),
    target("row-open-epoch", check::<33>, seeds::<33>),
    target("row-segment", check::<34>, seeds::<34>),
    target("row-time", check::<35>, seeds::<35>),
    target("row-any", any, any_seeds),
    target("row-raw", raw, raw_seeds),
    target("row-canonical", canonical, canonical_seeds),
];

const fn target(name: &'static str, check: fn(&[u8]) -> bool, seeds: fn() -> Vec<Vec<u8>>) -> Target {
    Target { name, check, seeds, memory_per_byte: MEMORY }
}

/// Returns the targets for the rows of a space.
pub fn targets_of(space: Space) -> &'static [&'static str] {
    match space {
        Space::Head => &["row-head"],
        Space::Cell => &[
            "row-slot",
            "row-member",
            "row-field-head",
            "row-field-slot",
            "row-field-member",
            "row-double",
            "row-field-double",
            "row-receipts",
            "row-ranked",
        ],
        Space::Log => &["row-delta"],
        Space::Meta => &[
            "row-format",
            "row-origin",
            "row-log-range",
            "row-applied",
            "row-status",
            "row-tree",
            "row-tombstone",
            "row-counts",
            "row-wipe",
            "row-strangers",
            "row-settled",
            "row-residence",
            "row-open-epoch",
            "row-segment",
            "row-time",
            "row-coordinator",
            "row-expiry",
            "row-key-floor",
            "row-anchor",
            "row-anchored",
            "row-version",
            "row-leftover",
            "row-indexed",
            "row-round",
            "row-vote",
            "row-strong-header",
            "row-strong",
        ],
        Space::Stage => &["row-staged", "row-retained"],
    }
}

// -- checks ------------------------------------------------------------------------------

fn check<const KIND: usize>(bytes: &[u8]) -> bool {
    let Some((rest, body)) = parts(bytes) else { return false };
    let RowKind { space, begins, .. } = KINDS[KIND];
    same(space, &[begins, rest].concat(), body)
}

/// Checks a row with any key in any space. The input begins with the number of the space.
fn any(bytes: &[u8]) -> bool {
    let Some((space, name, body)) = placed(bytes) else { return false };
    same(space, name, body)
}

/// Checks a value as it is, with or without a valid checksum.
fn raw(bytes: &[u8]) -> bool {
    let Some((space, name, value)) = placed(bytes) else { return false };
    let Ok(row) = reencode(&NUMBERED, space, name, value) else { return false };
    let (body, _) = value.split_last_chunk::<4>().expect("the value ends in a checksum");
    assert_eq!((&row.0[..], &row.1[..], value), (name, value, &with_checksum(space, name, body)[..]));
    true
}

/// Checks a row in canonical form, as repairs send and stage it.
fn canonical(bytes: &[u8]) -> bool {
    let Some((space, name, body)) = placed(bytes) else { return false };
    match reencode_canonical(space, name, body) {
        Ok(Some(written)) => assert_eq!(written, body),
        Ok(None) | Err(_) => return false,
    }
    true
}

/// Checks that a row is encoded again to the same key and value.
fn same(space: Space, name: &[u8], body: &[u8]) -> bool {
    let value = with_checksum(space, name, body);
    let Ok(row) = reencode(&NUMBERED, space, name, &value) else { return false };
    assert_eq!(row, (name.to_vec(), value), "the row of {space:?} is not read back");
    true
}

/// Adds the checksum, as described in core's `store/rows/mod.rs`.
fn with_checksum(space: Space, name: &[u8], body: &[u8]) -> Vec<u8> {
    let sum = xxh3_64_with_seed(body, xxh3_64_with_seed(name, space as u64)) as u32;
    [body, &sum.to_be_bytes()].concat()
}

static NUMBERED: LazyLock<Origins> = LazyLock::new(|| {
    let mut disk = MemStorage::default();
    let mut batch = Batch::default();
    for (number, origin) in ORIGINS.iter().enumerate() {
        let name = [&[2], &(number as u32).to_be_bytes()[..]].concat();
        let value = sealed(Space::Meta, &name, &origin.0.to_be_bytes());
        batch.put(Space::Meta, name, value);
    }
    disk.write(&batch).expect("a write in memory succeeds");
    Origins::load(&disk).expect("the origins are valid")
});

fn parts(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

fn placed(bytes: &[u8]) -> Option<(Space, &[u8], &[u8])> {
    let (space, rest) = bytes.split_first()?;
    let (name, body) = parts(rest)?;
    Some((Space::numbered(*space)?, name, body))
}

// -- seeds -------------------------------------------------------------------------------

fn seeds<const KIND: usize>() -> Vec<Vec<u8>> {
    (KINDS[KIND].seeds)()
}

fn any_seeds() -> Vec<Vec<u8>> {
    let all = KINDS.iter().flat_map(|kind| (kind.seeds)().into_iter().map(move |seed| (kind, seed)));
    let placed = all.map(|(RowKind { space, begins, .. }, seed)| {
        let (rest, body) = parts(&seed).expect("a row");
        [&[*space as u8], &named(&[begins, rest].concat(), body)[..]].concat()
    });
    placed.collect()
}

fn raw_seeds() -> Vec<Vec<u8>> {
    let sealed = |seed: Vec<u8>| {
        let (space, name, body) = placed(&seed).expect("a row");
        [&[space as u8], &named(name, &with_checksum(space, name, body))[..]].concat()
    };
    any_seeds().into_iter().map(sealed).collect()
}

fn canonical_seeds() -> Vec<Vec<u8>> {
    let of = |space: Space, name: &[u8], bodies: Vec<Vec<u8>>| {
        let with = |body: Vec<u8>| [&[space as u8], &named(name, &body)[..]].concat();
        bodies.into_iter().map(with).collect::<Vec<_>>()
    };
    let part = |kind: usize, rest: &[u8]| [PART[kind], rest].concat();
    let heads = || bytes_of(samples::head_cells().into_iter().skip(1));
    let members = bytes_of(samples::member_cells().into_iter().skip(1));
    let receipts = bytes_of(samples::receipt_cells().into_iter().skip(1));
    [
        of(Space::Head, b"\0\x01b\0k", heads()),
        of(Space::Cell, &part(0, &slot_name()), slot_bodies()),
        of(Space::Cell, &part(1, b"m"), members),
        of(Space::Cell, &part(2, PATHS[0]), heads()),
        of(Space::Cell, &part(5, &[7; 20]), double_bodies()),
        of(Space::Cell, &[b"\0\x01\0", &[7; 16][..]].concat(), receipts),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::codec::Encode as _;
    use meridian_core::causal::cell::Cell;

    #[test]
    fn the_checksum_is_as_documented() {
        assert_eq!(with_checksum(Space::Log, b"row", b"body"), sealed(Space::Log, b"row", b"body"));
    }

    #[test]
    fn canonical_bytes_of_values_are_those_of_rows() {
        assert!(super::super::values::canonical::<Cell<meridian_core::base::expiry::Generation>>(
            &samples::member_cells()[1].to_bytes()
        ));
    }
}
