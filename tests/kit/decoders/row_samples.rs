//! Valid rows of each kind, as inputs of the targets in `rows`.

use super::samples::{self, ORIGINS};
use meridian_core::base::codec::{Encode, put_bytes, put_varint};
use meridian_core::causal::cell::{Cell, Payload};
use meridian_core::causal::delta::Delta;
use meridian_core::store::storage::Space;

/// The keys of rows up to the kind: a shard, a bucket, a key and the kind.
pub(super) const PART: [&[u8]; 7] = [
    b"\0\x01b\0k\0\x01",
    b"\0\x01b\0k\0\x02",
    b"\0\x01b\0k\0\x03",
    b"\0\x01b\0k\0\x04",
    b"\0\x01b\0k\0\x05",
    b"\0\x01b\0k\0\x06",
    b"\0\x01b\0k\0\x07",
];

pub(super) fn voter_states() -> Vec<Vec<u8>> {
    samples::voter_states().iter().map(Encode::to_bytes).collect()
}

pub(super) fn strangers() -> Vec<Vec<u8>> {
    let stranger = |node: u8| [vec![node; 16], numbers(&[300])].concat();
    with_names(&[b""], vec![stranger(1), [stranger(1), stranger(2)].concat()])
}

pub(super) const PATHS: [&[u8]; 2] = [b"a\0\x01", b"a\0\x02b\0\xff\0\x01"];

pub(super) fn bytes_of<T: Encode>(values: impl IntoIterator<Item = T>) -> Vec<Vec<u8>> {
    values.into_iter().map(|value| value.to_bytes()).collect()
}

pub(super) fn named(name: &[u8], body: &[u8]) -> Vec<u8> {
    [&[name.len() as u8], name, body].concat()
}

pub(super) fn with_names(names: &[&[u8]], bodies: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    names.iter().flat_map(|name| bodies.iter().map(|body| named(name, body))).collect()
}

pub(super) fn numbers(numbers: &[u64]) -> Vec<u8> {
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

pub(super) fn heads() -> Vec<Vec<u8>> {
    let mut bodies = head_bodies();
    bodies.push(vec![1 << 4]);
    with_names(&[b"\0\x01b\0k", b"\0\x01_buckets\0b", b"\0\x01b\0\0k"], bodies)
}

pub(super) fn head_bodies() -> Vec<Vec<u8>> {
    samples::head_cells().iter().skip(1).map(cell_body).collect()
}

pub(super) fn member_bodies() -> Vec<Vec<u8>> {
    samples::member_cells().iter().skip(1).map(cell_body).collect()
}

pub(super) fn slot_name() -> Vec<u8> {
    [ORIGINS[1].0.to_be_bytes(), 300u64.to_be_bytes()].concat()
}

pub(super) fn double_bodies() -> Vec<Vec<u8>> {
    bytes_of(samples::doubles())
}

pub(super) fn receipt_bodies() -> Vec<Vec<u8>> {
    samples::receipt_cells().iter().skip(1).map(cell_body).collect()
}

pub(super) fn slot_bodies() -> Vec<Vec<u8>> {
    bytes_of([samples::slots(), samples::fine_slots()].concat())
}

pub(super) fn field_slots() -> Vec<Vec<u8>> {
    let names = PATHS.map(|path| [path, &slot_name()].concat());
    with_names(&[&names[0], &names[1]], slot_bodies())
}

/// Returns the rows of a sorted set's member and of other elements, from their kind on.
pub(super) fn ranked() -> Vec<Vec<u8>> {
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

pub(super) fn log() -> Vec<Vec<u8>> {
    let prefixes: [&[u8]; 2] = [&[0, 1], &[0xff, 0, 0, 0, 9, 0, 1]];
    let row =
        |(delta, prefix): (Delta, &[u8])| named(&[prefix, &dot_name(&delta)].concat(), &delta.to_bytes());
    samples::deltas().into_iter().zip(prefixes.into_iter().cycle()).map(row).collect()
}

pub(super) fn held() -> Vec<Vec<u8>> {
    samples::deltas().into_iter().map(|delta| named(&dot_name(&delta), &delta.to_bytes())).collect()
}

pub(super) fn stretches() -> Vec<Vec<u8>> {
    let name = [&[0, 1], &ORIGINS[0].0.to_be_bytes()[..]].concat();
    with_names(&[&name], vec![numbers(&[7, 0, 1]), numbers(&[300, 5, 0])])
}

pub(super) fn standings() -> Vec<Vec<u8>> {
    let [had, theirs] = [1, 2].map(|place| samples::vectors()[place].to_bytes());
    let alone = [1, 3, 5].map(|kind| [&[kind], &had[..]].concat());
    let both = [2, 4].map(|kind| [&[kind], &had[..], &theirs].concat());
    alone.into_iter().chain(both).collect()
}

pub(super) fn trees() -> Vec<Vec<u8>> {
    let mut tree = [samples::vectors()[2].to_bytes(), numbers(&[300])].concat();
    let none = tree.clone();
    for (leaf, sum) in [(0u16, 1u128), (9, u128::MAX), (4095, 1 << 64)] {
        tree.extend(leaf.to_be_bytes());
        tree.extend(sum.to_be_bytes());
    }
    vec![none, tree]
}

pub(super) fn expiries() -> Vec<Vec<u8>> {
    with_names(
        &[b"\0\x01\0\0\x01\xa2\x03\x04\x05\x06b\0k", b"\0\x01\0\0\0\0\0\0\0\0b\0\0k"],
        vec![Vec::new()],
    )
}

pub(super) fn leftovers() -> Vec<Vec<u8>> {
    let head = [&[0, 1, Space::Head as u8], &b"b\0k"[..]].concat();
    let slot = [&[0, 1, Space::Cell as u8], &PART[0][2..], &[7; 16]].concat();
    with_names(&[&head, &slot], vec![Vec::new()])
}

pub(super) fn range_tombstones() -> Vec<Vec<u8>> {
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

pub(super) fn counts() -> Vec<Vec<u8>> {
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

pub(super) fn wipes() -> Vec<Vec<u8>> {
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

pub(super) fn staged() -> Vec<Vec<u8>> {
    let name = |space: Space, row: &[u8]| [&[space as u8], row].concat();
    let mut seeds = with_names(&[&name(Space::Head, b"\0\x01b\0k")], bytes_of(samples::head_cells()));
    seeds.extend(with_names(&[&name(Space::Cell, PART[1])], vec![Vec::new(), vec![1, 2]]));
    seeds
}
