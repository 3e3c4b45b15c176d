//! Samples of the messages about the strong store, and targets for the values of its rows.

use super::Target;
use meridian_core::base::codec::{Encode, put_varint};
use meridian_core::base::id::{OriginId, RequestId};
use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::base::name::{Bucket, ContentType, Key};
use meridian_core::cluster::coordinator::{Lineage, VoterId};
use meridian_core::cluster::round::{Round, RowChange};
use meridian_core::node::Room;
use meridian_core::query::listing::{Position, Query};
use meridian_core::strong::reencode::{StrongRow, reencode};
use meridian_core::strong::{
    CallAttempt, CopyPart, CopyStatus, ForwardedCall, ForwardedCalls, KeyAction, KeyOperation, KeyOutcome,
    LeaseId, ListedEntry, Owner, Precondition, StrongAnswer, StrongCall, StrongContent, StrongEntry,
    StrongError, StrongMessage, StrongPage, StrongReply, StrongRequest, StrongValue, Verdict,
};
use std::sync::Arc;

/// Memory for lists of small items, each with its own allocation.
pub(super) const LISTS: u64 = 256;
const RUN: OriginId = OriginId(0xa);
/// A lineage after the recovery of a store.
pub(super) const LINEAGE: Lineage =
    Lineage { founded_ms: 7, founder: RUN, recoveries: 1 << 50, recoverer: OriginId(u64::MAX) };

pub(super) const TARGETS: [Target; 3] = [
    Target {
        name: "row-round",
        check: |bytes| same(StrongRow::Accepted, bytes),
        seeds: accepted,
        memory_per_byte: LISTS,
    },
    Target {
        name: "row-strong-header",
        check: |bytes| same(StrongRow::Header, bytes),
        seeds: headers,
        memory_per_byte: LISTS,
    },
    Target { name: "row-strong", check: any_row, seeds: rows, memory_per_byte: LISTS },
];

/// The kinds of rows within a copy. The first byte of an input selects one.
const KINDS: [StrongRow; 5] =
    [StrongRow::Entry, StrongRow::Lease, StrongRow::Answer, StrongRow::Totals, StrongRow::History];

/// Returns every message about the store.
pub(super) fn messages() -> Vec<StrongMessage> {
    let status = |(place, room): (usize, Room)| {
        let number = (place > 0).then_some(300);
        let is_current = place == 1;
        StrongContent::Status(CopyStatus {
            run: RUN,
            leads: number,
            has: number,
            newest: 301,
            is_current,
            room,
            slow_sync_ms: 400 * u64::from(place == 4),
        })
    };
    let attempt = CallAttempt { id: RequestId(300), number: 2 };
    let forwarded = |call| {
        let calls = vec![ForwardedCall { attempt, wait_ms: 500, call: Arc::new(call) }];
        let cancelled = vec![RequestId(7)];
        StrongContent::Calls(ForwardedCalls {
            run: RUN,
            leader_run: OriginId(u64::MAX),
            number: 9,
            calls,
            cancelled,
        })
    };
    let verdicts =
        answers().into_iter().map(Verdict::Answered).chain([Verdict::Returned, Verdict::Interrupted]);
    let rows = round().revisions.swap_remove(0);
    let mut contents = vec![
        StrongContent::Rounds(vec![Arc::new(round()), Arc::new(round())]),
        StrongContent::Heartbeat { run: RUN, term: 300 },
        StrongContent::Places { term: 2, order: vec![(LeaseId(300), u64::MAX)] },
        StrongContent::Committed { term: 2, revision: 300 },
        StrongContent::Fetch { has: None, staged: None },
        StrongContent::Fetch { has: Some(3), staged: Some((300, b"\x01b\0k".to_vec())) },
        StrongContent::Part(CopyPart { revision: 300, after: vec![1], rows, is_last: true }),
    ];
    contents.extend(
        [Room::Enough, Room::Low, Room::Removals, Room::None, Room::Low].into_iter().enumerate().map(status),
    );
    contents.extend(calls().into_iter().map(forwarded));
    contents.extend(
        verdicts.map(|verdict| StrongContent::Verdicts { run: RUN, verdicts: vec![(attempt, verdict)] }),
    );
    contents.into_iter().map(|content| StrongMessage { lineage: LINEAGE, content }).collect()
}

/// Returns a round that ends at revision 300.
pub(super) fn round() -> Round {
    let put = RowChange { row: b"\x01b\0k".to_vec(), value: Some(entries()[0].to_bytes()) };
    let delete = RowChange { row: b"\x01b\0l".to_vec(), value: None };
    Round { from: 200, revisions: vec![vec![put], vec![delete]], skipped: 98 }
}

fn key() -> Key {
    Key::new(b"k\0\xff").expect("a valid key")
}

fn value() -> StrongValue {
    StrongValue {
        content_type: ContentType::new("image/png").expect("a valid content type"),
        bytes: b"a value".to_vec(),
    }
}

fn entries() -> [StrongEntry; 2] {
    let plain = StrongEntry { value: value(), revision: 300, created: 7, lease: None, attempts: None };
    [plain.clone(), StrongEntry { lease: Some(LeaseId(9)), attempts: Some(2), ..plain }]
}

fn calls() -> Vec<StrongCall> {
    let (bucket, lease) = (Bucket::new("strong.b").expect("a valid name"), LeaseId(9));
    let actions = [
        KeyAction::Get,
        KeyAction::Put { value: value(), lease: None },
        KeyAction::Put { value: value(), lease: Some(lease) },
        KeyAction::Delete,
        KeyAction::Push(value()),
        KeyAction::Take(lease),
        KeyAction::Release,
        KeyAction::PutItem { value: value(), attempts: 2 },
    ];
    let preconditions =
        [Precondition::None, Precondition::Revision(300), Precondition::Exists, Precondition::Absent];
    let operation =
        |(action, precondition)| KeyOperation { bucket: bucket.clone(), key: key(), precondition, action };
    let query = Query {
        prefix: b"k".to_vec(),
        start: b"k0".to_vec(),
        end: Some(b"k9".to_vec()),
        delimiter: Some(b"/".to_vec()),
        reverse: true,
        values: true,
        limit: 300,
        after: Some(Position(b"k5".to_vec())),
    };
    let requests = [
        StrongRequest::Transaction(
            actions.into_iter().zip(preconditions.into_iter().cycle()).map(operation).collect(),
        ),
        StrongRequest::List { bucket: bucket.clone(), query: Query { limit: 1, ..Query::default() } },
        StrongRequest::List { bucket: bucket.clone(), query },
        StrongRequest::Grant { ttl_ms: 15_000 },
        StrongRequest::Renew(lease),
        StrongRequest::Raise(1 << 50),
    ];
    let key = Some(IdempotencyKey { time_ms: 1 << 41, name: u64::MAX });
    let keyed = StrongCall { key, owner: Some(Owner(7)), ..StrongCall::of(StrongRequest::Revoke(lease)) };
    requests.into_iter().map(StrongCall::of).chain([keyed]).collect()
}

fn answers() -> Vec<StrongAnswer> {
    let [plain, item] = entries();
    let listed = ListedEntry { key: key(), entry: plain.clone(), value_bytes: 7 };
    let outcomes = vec![
        KeyOutcome::Found(plain),
        KeyOutcome::Missing,
        KeyOutcome::Done,
        KeyOutcome::Pushed(key()),
        KeyOutcome::Taken(key(), item),
    ];
    let page =
        StrongPage { keys: vec![listed], prefixes: vec![b"k/".to_vec()], next: Some(Position(vec![7])) };
    let results = [
        Ok(StrongReply::Outcomes(outcomes)),
        Ok(StrongReply::Page(page)),
        Ok(StrongReply::Lease { id: LeaseId(9), ttl_ms: 15_000 }),
        Ok(StrongReply::Revoked),
        Err(StrongError::ConditionFailed(300)),
        Err(StrongError::KeyRepeated(1)),
    ];
    let confirmed =
        results.map(|result| StrongAnswer { revision: Some(300), is_repeated: result.is_err(), result });
    confirmed.into_iter().chain([StrongAnswer::unconfirmed(StrongError::Overloaded)]).collect()
}

// -- rows --------------------------------------------------------------------------------

/// Checks that the value of a row is encoded again to the same bytes.
fn same(kind: StrongRow, bytes: &[u8]) -> bool {
    reencode(kind, bytes).is_ok_and(|written| {
        assert_eq!(written, bytes, "{kind:?} has a second encoding");
        true
    })
}

fn any_row(bytes: &[u8]) -> bool {
    let Some((kind, value)) = bytes.split_first() else { return false };
    KINDS.get(usize::from(*kind)).is_some_and(|kind| same(*kind, value))
}

fn with_numbers(mut bytes: Vec<u8>, numbers: &[u64]) -> Vec<u8> {
    numbers.iter().for_each(|number| put_varint(&mut bytes, *number));
    bytes
}

fn accepted() -> Vec<Vec<u8>> {
    let begins = |has_round| with_numbers(VoterId { run: RUN, number: 300 }.to_bytes(), &[300, has_round]);
    vec![begins(0), [begins(1), round().to_bytes()].concat()]
}

fn headers() -> Vec<Vec<u8>> {
    let names = [LINEAGE.to_bytes(), LINEAGE.to_bytes(), vec![0, 0, 0, 7]].concat();
    vec![with_numbers(names, &[1, 300, 200, 100, 5_000])]
}

fn rows() -> Vec<Vec<u8>> {
    let mut rows = vec![
        with_numbers(vec![1], &[15_000, 2, 300, 0]),
        with_numbers(vec![3], &[300, 200, 1 << 41, 0]),
        [vec![4], round().to_bytes()].concat(),
    ];
    rows.extend(entries().map(|entry| [vec![0], entry.to_bytes()].concat()));
    rows.extend(answers().iter().map(|answer| [vec![2; 9], answer.to_bytes()].concat()));
    rows
}
