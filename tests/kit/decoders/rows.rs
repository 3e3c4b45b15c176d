//! Rows, one target for each kind. The input is the length of the rest of the row's key (1 byte),
//! the rest of the key, and the value without its checksum. The target adds the checksum, so the
//! decoders see the value.

use super::Target;
use super::samples::{self, ORIGINS};
use meridian_core::base::codec::{Encode, put_bytes, put_varint};
use meridian_core::causal::cell::{Cell, Payload};
use meridian_core::causal::delta::{Delta, FOOTPRINT_PER_BYTE_MAX};
use meridian_core::store::rows::Origins;
use meridian_core::store::rows::reencode::{reencode, reencode_canonical, sealed};
use meridian_core::store::storage::{Batch, MemStorage, Space, Storage as _};
use std::sync::LazyLock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The keys of rows up to the kind: a shard, a bucket, a key and the kind.
const PART: [&[u8]; 7] = [
    b"\0\x01b\0k\0\x01",
    b"\0\x01b\0k\0\x02",
    b"\0\x01b\0k\0\x03",
    b"\0\x01b\0k\0\x04",
    b"\0\x01b\0k\0\x05",
    b"\0\x01b\0k\0\x06",
    b"\0\x01b\0k\0\x07",
];

/// A kind of row: the start of its key, and valid inputs.
struct RowKind {
    space: Space,
    begins: &'static [u8],
    seeds: fn() -> Vec<Vec<u8>>,
}

const KINDS: [RowKind; 33] = [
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
];

/// Memory for a row, which is written to a disk, read and written again.
const MEMORY: u64 = 4 * FOOTPRINT_PER_BYTE_MAX as u64;

pub(super) const TARGETS: [Target; 36] = [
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

fn voter_states() -> Vec<Vec<u8>> {
    samples::voter_states().iter().map(Encode::to_bytes).collect()
}

fn strangers() -> Vec<Vec<u8>> {
    let stranger = |node: u8| [vec![node; 16], numbers(&[300])].concat();
    with_names(&[b""], vec![stranger(1), [stranger(1), stranger(2)].concat()])
}

const PATHS: [&[u8]; 2] = [b"a\0\x01", b"a\0\x02b\0\xff\0\x01"];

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

fn bytes_of<T: Encode>(values: impl IntoIterator<Item = T>) -> Vec<Vec<u8>> {
    values.into_iter().map(|value| value.to_bytes()).collect()
}

fn named(name: &[u8], body: &[u8]) -> Vec<u8> {
    [&[name.len() as u8], name, body].concat()
}

fn with_names(names: &[&[u8]], bodies: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    names.iter().flat_map(|name| bodies.iter().map(|body| named(name, body))).collect()
}

fn numbers(numbers: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    numbers.iter().for_each(|number| put_varint(&mut out, *number));
    out
}

/// Encodes a cell as in a row, with numbers for origins.
fn cell_body<P: Payload>(cell: &Cell<P>) -> Vec<u8> {
    let count = cell.siblings().len();
    let mut body = vec![(1 + u8::from(cell.is_marked())) << 4 | count.min(15) as u8];
    if count >= 15 {
        put_varint(&mut body, count as u64);
    }
    for (dot, payload) in cell.siblings() {
        let number =
            ORIGINS.iter().position(|origin| *origin == dot.origin).expect("every origin has a number");
        body.extend(numbers(&[number as u64, dot.seq]));
        payload.encode_payload(cell.is_marked(), &mut body);
    }
    body
}

fn heads() -> Vec<Vec<u8>> {
    let mut bodies = head_bodies();
    bodies.push(vec![1 << 4]);
    with_names(&[b"\0\x01b\0k", b"\0\x01_buckets\0b", b"\0\x01b\0\0k"], bodies)
}

fn head_bodies() -> Vec<Vec<u8>> {
    samples::head_cells().iter().skip(1).map(cell_body).collect()
}

fn member_bodies() -> Vec<Vec<u8>> {
    samples::member_cells().iter().skip(1).map(cell_body).collect()
}

fn slot_name() -> Vec<u8> {
    [ORIGINS[1].0.to_be_bytes(), 300u64.to_be_bytes()].concat()
}

fn double_bodies() -> Vec<Vec<u8>> {
    bytes_of(samples::doubles())
}

fn receipt_bodies() -> Vec<Vec<u8>> {
    samples::receipt_cells().iter().skip(1).map(cell_body).collect()
}

fn slot_bodies() -> Vec<Vec<u8>> {
    bytes_of([samples::slots(), samples::fine_slots()].concat())
}

fn field_slots() -> Vec<Vec<u8>> {
    let names = PATHS.map(|path| [path, &slot_name()].concat());
    with_names(&[&names[0], &names[1]], slot_bodies())
}

/// Returns the rows of a sorted set's member and of other elements, from their kind on.
fn ranked() -> Vec<Vec<u8>> {
    let name = |kind: u8, rest: &[u8]| [&[kind], PATHS[0], rest].concat();
    let in_document = |kind: u8, rest: &[u8]| [&[kind, 0, 2], PATHS[0], rest].concat();
    let element = |kind: u8, name: &[u8]| {
        [&[kind], name, &PATHS[0][PATHS[0].iter().position(|byte| *byte == 0).expect("an end")..]].concat()
    };
    [
        with_names(
            &[&name(11, b""), &element(19, &[7; 24]), &element(27, &[7; 16]), &element(35, &[7])],
            head_bodies(),
        ),
        with_names(&[&element(43, b"\x01g")], head_bodies()),
        with_names(&[&name(12, &slot_name())], slot_bodies()),
        with_names(&[&name(15, &[7; 20]), &in_document(63, &[7; 20])], double_bodies()),
        with_names(
            &[&[element(52, &[7; 16]), slot_name()].concat(), &in_document(60, &slot_name())],
            slot_bodies(),
        ),
        with_names(&[&in_document(59, b"")], head_bodies()),
    ]
    .concat()
}

fn dot_name(delta: &Delta) -> Vec<u8> {
    [delta.dot.origin.0.to_be_bytes(), delta.dot.seq.to_be_bytes()].concat()
}

fn log() -> Vec<Vec<u8>> {
    let row = |delta: Delta| named(&[&[0, 1], &dot_name(&delta)[..]].concat(), &delta.to_bytes());
    samples::deltas().into_iter().map(row).collect()
}

fn held() -> Vec<Vec<u8>> {
    samples::deltas().into_iter().map(|delta| named(&dot_name(&delta), &delta.to_bytes())).collect()
}

fn stretches() -> Vec<Vec<u8>> {
    let name = [&[0, 1], &ORIGINS[0].0.to_be_bytes()[..]].concat();
    with_names(&[&name], vec![numbers(&[7, 0, 1]), numbers(&[300, 5, 0])])
}

fn standings() -> Vec<Vec<u8>> {
    let [had, theirs] = [1, 2].map(|place| samples::vectors()[place].to_bytes());
    let alone = [1, 3, 5].map(|kind| [&[kind], &had[..]].concat());
    let both = [2, 4].map(|kind| [&[kind], &had[..], &theirs].concat());
    alone.into_iter().chain(both).collect()
}

fn trees() -> Vec<Vec<u8>> {
    let mut tree = [samples::vectors()[2].to_bytes(), numbers(&[300])].concat();
    let none = tree.clone();
    for (leaf, sum) in [(0u16, 1u128), (9, u128::MAX), (4095, 1 << 64)] {
        tree.extend(leaf.to_be_bytes());
        tree.extend(sum.to_be_bytes());
    }
    vec![none, tree]
}

fn expiries() -> Vec<Vec<u8>> {
    with_names(
        &[b"\0\x01\0\0\x01\xa2\x03\x04\x05\x06b\0k", b"\0\x01\0\0\0\0\0\0\0\0b\0\0k"],
        vec![Vec::new()],
    )
}

fn leftovers() -> Vec<Vec<u8>> {
    let head = [&[0, 1, Space::Head as u8], &b"b\0k"[..]].concat();
    let slot = [&[0, 1, Space::Cell as u8], &PART[0][2..], &[7; 16]].concat();
    with_names(&[&head, &slot], vec![Vec::new()])
}

fn range_tombstones() -> Vec<Vec<u8>> {
    let name = [&[0, 1], &dot_name(&samples::deltas()[0])[..], &[0, 0, 0, 2]].concat();
    let mut bodies = Vec::new();
    for (place, path) in samples::paths().iter().enumerate() {
        let mut body = Vec::new();
        put_bytes(&mut body, b"b");
        put_bytes(&mut body, b"k\0");
        path.encode(&mut body);
        body.push(place as u8 % 2);
        samples::seen()[place % 4].encode(&mut body);
        bodies.push(body);
    }
    with_names(&[&name], bodies)
}

fn counts() -> Vec<Vec<u8>> {
    let groups = [9, 300, 1, 2, 0, 0, 1, 3, 77, 1, 0x3fe, 2, 1, 1, 2, 5, 1, 4, 4, 4];
    let of_key = [numbers(&groups), numbers(&[4, 2, 1, 0, 0, 78, 5, 2, 1, 77, 78, 4])].concat();
    let pages = vec![b"\0\x02\x01a\x02bc".into(), b"\x01\x02\0\x01\x03\x01b\x02\x02".into()];
    [
        with_names(&[b"\0\x01\0"], vec![b"\x01\x02ab".into(), b"\x02\0".into(), vec![3]]),
        with_names(&[b"\0\x01\x01redis-0\0"], vec![numbers(&[300])]),
        with_names(&[b"\0\x01\x02b\0k\0"], vec![of_key]),
        with_names(&[b"\0\x01\x04b\0k\0\x01m"], vec![b"\x01\x03\xc0\x10\0\0\0\0\0\0".into()]),
        with_names(&[b"\0\x01\x05b\0k\0\0\0\0\0\0\0\0\x03"], pages),
    ]
    .concat()
}

fn wipes() -> Vec<Vec<u8>> {
    let body = |key: &[u8], seen: usize, end: &[u64]| {
        [b"\x07redis-0", key, &samples::seen()[seen].to_bytes(), &numbers(end)].concat()
    };
    let of_trim = body(b"\x01\x02k\0", 2, &[0, 1 << 48, 1, 1, 2, 1, 5, 1, 7]);
    let name = [&[0, 1][..], &[0; 7], &[9], &[0, 0, 0, 2]].concat();
    with_names(
        &[&name],
        vec![body(b"\0", 1, &[0, 1 << 48, 0]), body(b"\x01\x02k\0", 2, &[1, 300, 0]), of_trim],
    )
}

fn staged() -> Vec<Vec<u8>> {
    let name = |space: Space, row: &[u8]| [&[space as u8], row].concat();
    let mut seeds = with_names(&[&name(Space::Head, b"\0\x01b\0k")], bytes_of(samples::head_cells()));
    seeds.extend(with_names(&[&name(Space::Cell, PART[1])], vec![Vec::new(), vec![1, 2]]));
    seeds
}

#[cfg(test)]
mod tests {
    use super::*;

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
