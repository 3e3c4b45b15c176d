//! Sample values of every kind, from which the seeds are encoded.
//!
//! This is one file because the larger values are made of the smaller ones.

use super::strong;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::expiry::{ClusterTime, Generation};
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, NodeId, OriginId, SEQ_MAX, ShardId};
use meridian_core::base::idempotency::{IdempotencyKey, KeyTimes, KeyedRequest, ReceiptChange};
use meridian_core::base::name::{Bucket, ContentType, Key, Member, ShardCount};
use meridian_core::base::path::{Field, Path, PathKind};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::base::version::{FORMAT, FORMAT_OLDEST, FORMAT_PREVIOUS, KeyRule, Version, VersionNotice};
use meridian_core::causal::cell::{
    Blob, Cell, Head, Register, RunningTotal, Sibling, Slot, SlotId, SlotSeen, SlotUnit,
};
use meridian_core::causal::context::{Context, Seen};
use meridian_core::causal::delta::{Change, Delta, Effect, SlotEnd, Spared};
use meridian_core::causal::frontier::Frontier;
use meridian_core::causal::receipt::{Double, Receipt};
use meridian_core::causal::version_vector::{AnchorRecord, VersionVector};
use meridian_core::cluster::coordinator::{
    Ballot, BallotContent, ClusterCommand, ClusterMap, ClusterMember, CoordinatorMessage, Copies, Holders,
    LeaderEntry, Lineage, MapStamp, NextHolders, Placement, Proposal, QueueAliases, QueueMajority,
    QueueRegion, QueueRules, Role, Site, VoterId, VoterState,
};
use meridian_core::message::promise::{PromiseContent, PromiseMessage, PromiseRequest};
use meridian_core::message::publication::{ChannelMessage, Publication};
use meridian_core::message::rights_request::{RightsNeed, RightsRequest};
use meridian_core::message::{Message, PollId, PollScope, RepairRequestId, ReplicaReport, Report};
use meridian_core::query::inspect;
use meridian_core::repair::{CanonicalRow, Leaves, RepairRefusal, RepairRequest, RepairResponse, RowKey};
use meridian_core::replica::delta_log::Rest;
use meridian_core::store::merkle::FANOUT;
use meridian_core::store::storage::Space;
use meridian_core::types::bounded;
use std::sync::Arc;

/// The origins that have a number in sample rows, in order.
pub const ORIGINS: [OriginId; 3] = [OriginId(0xa), OriginId(0xb), OriginId(u64::MAX)];

fn dot(origin: usize, seq: u64) -> Dot {
    Dot::new(ORIGINS[origin], seq)
}

fn bucket(name: &str) -> Bucket {
    Bucket::new(name).expect("a valid name")
}

fn key(name: &[u8]) -> Key {
    Key::new(name).expect("a valid key")
}

fn content_type(text: &str) -> ContentType {
    ContentType::new(text).expect("a valid content type")
}

/// Returns content types that are encoded as a number, and one that is not.
pub fn content_types() -> Vec<ContentType> {
    let texts = ["text/plain; charset=utf-8", "application/json", "application/octet-stream", "image/png"];
    texts.map(content_type).into()
}

/// Returns the paths of the key itself, of fields, and of nested fields.
pub fn paths() -> Vec<Path> {
    let path = |names: &[&str]| {
        let fields = names.iter().map(|name| Field::new(name).expect("a valid name")).collect();
        Path::new(fields).expect("a valid path")
    };
    let mut paths =
        vec![Path::default(), path(&["a"]), path(&["a", "b\0"]), path(&["ü", "b", "c"]), path(&["f"; 32])];
    let binary = [&b""[..], b"\0\xff", b""].map(|name| Field::from_bytes(name).expect("a valid name"));
    paths.push(Path::new(binary.into()).expect("a valid path"));
    paths
}

/// Returns version vectors with none, one and several origins, and one with an anchor.
pub fn vectors() -> Vec<VersionVector> {
    let of = |dots: &[Dot]| -> VersionVector { dots.iter().copied().collect() };
    let mut anchored = of(&[dot(1, 3)]).to_bytes();
    anchored.pop();
    anchored.extend([1, 0, 0, 0, 0, 0, 0, 0, 1]);
    let anchored = VersionVector::from_bytes(&anchored).expect("a vector with an anchor");
    vec![of(&[]), of(&[dot(1, 3)]), of(&[dot(0, 1), dot(1, 300), dot(2, SEQ_MAX)]), anchored]
}

/// Returns version vectors, and one with additional dots.
pub fn seen() -> Vec<Seen> {
    let mut all: Vec<Seen> = vectors().iter().map(Seen::all_of).collect();
    all.push(Seen::all_of(&vectors()[1]).and(dot(0, 2)).and(dot(1, 5)));
    all
}

const GENERATION: Generation = Generation(1_795_342_500_000);

/// Returns slots of counters: new, incremented, reset, and with the greatest totals.
pub fn slots() -> Vec<Slot> {
    let mark = |seq, total| RunningTotal { seq, total };
    vec![
        Slot::default(),
        Slot { last: mark(1, 5), ..Slot::default() },
        Slot { base: mark(3, -9), last: mark(300, 1 << 40), generation: GENERATION, ..Slot::default() },
        Slot { base: mark(7, 1 << 120), last: mark(u64::MAX, -(1 << 120)), ..Slot::default() },
    ]
}

/// Returns slots that count fractions.
pub fn fine_slots() -> Vec<Slot> {
    slots().into_iter().map(|slot| Slot { unit: SlotUnit::Fine, ..slot }).collect()
}

/// Returns the slots of a context.
pub fn slots_seen() -> Vec<SlotSeen> {
    let seen = |origin, birth, seq, total| SlotSeen {
        id: SlotId { origin: ORIGINS[origin], birth },
        last: RunningTotal { seq, total },
    };
    vec![seen(0, 1, 1, -7), seen(1, 1, 3, 300)]
}

/// Returns contexts with and without slots.
pub fn contexts() -> Vec<Context> {
    let with =
        |slots: Vec<SlotSeen>| seen().into_iter().map(move |seen| Context { seen, slots: slots.clone() });
    with(Vec::new()).chain(with(slots_seen())).collect()
}

/// Returns a head of each type.
fn heads() -> Vec<Head> {
    let value = b"a value \0\xff".to_vec();
    let mut heads: Vec<Head> = content_types()
        .into_iter()
        .map(|content_type| {
            Head::Register(Register { hlc: Hlc(9 << 16), content_type, value: value.clone() })
        })
        .collect();
    let blob = Blob { content_type: content_type("text/html"), value };
    let numbers = [0, -1, i64::MAX, i64::MIN];
    heads.extend([
        Head::Counter,
        Head::Set,
        Head::Map,
        Head::Multi(blob),
        Head::Flag(false),
        Head::Flag(true),
    ]);
    heads.extend(numbers.into_iter().flat_map(|number| [Head::Max(number), Head::Min(number)]));
    heads
}

/// Returns a sibling of each type, one without a type, and one that expires.
pub fn siblings() -> Vec<Sibling> {
    let expiring = Sibling { expiry: Some(ClusterTime(1_795_342_502_117)), ..Head::Set.into() };
    let time = Sibling { head: None, generation: GENERATION, ..expiring.clone() };
    heads().into_iter().map(Sibling::from).chain([time, expiring]).collect()
}

/// Returns cells of heads: an empty one, one with many siblings, and one for each type. The number
/// of the many siblings does not fit into the first byte of a row.
pub fn head_cells() -> Vec<Cell<Sibling>> {
    let one = |sibling| [(dot(0, 1), sibling)].into_iter().collect();
    let all = siblings().into_iter().enumerate().map(|(place, one)| (dot(place % 3, place as u64 + 1), one));
    let mut cells: Vec<Cell<Sibling>> = vec![Cell::default(), all.clone().chain(all).collect()];
    cells.extend(siblings().into_iter().map(one));
    cells
}

/// Returns the cells of members.
pub fn member_cells() -> Vec<Cell<Generation>> {
    let of = |count: u64| {
        (0..count).map(|place| (dot(place as usize % 3, place + 1), Generation(place << 30))).collect()
    };
    vec![of(0), of(1), of(3), of(20)]
}

/// Returns every effect. Each is valid alone in a delta with sequence number 6 that depends on
/// three deltas of another origin.
pub fn effects() -> Vec<Effect> {
    let known = Seen::all_of(&[dot(1, 2)].into_iter().collect());
    let singles = known.clone().and(dot(0, 4));
    let kills = vec![dot(0, 5), dot(1, 3)];
    let member =
        |put, kills| Effect::Member { member: Member::new("müller").expect("a member"), kills, put };
    let mut effects = vec![
        Effect::Remove { seen: None },
        Effect::Remove { seen: Some(known.clone()) },
        Effect::Remove { seen: Some(singles.clone()) },
        Effect::Head { kills: kills.clone(), put: None },
        Effect::Clear { seen: None },
        Effect::Clear { seen: Some(known) },
        Effect::Clear { seen: Some(singles) },
        member(true, Vec::new()),
        member(false, kills.clone()),
        Effect::Reset { seen: slots_seen() },
        Effect::Increment { birth: 6, previous: 0, total: -3, amount: -3, unit: SlotUnit::Whole },
        Effect::Increment { birth: 2, previous: 5, total: 1 << 70, amount: 300, unit: SlotUnit::Whole },
    ];
    effects.extend(
        heads().into_iter().map(|head| Effect::Head { kills: kills.clone(), put: Some(head.into()) }),
    );
    effects
}

/// Returns the effects that came with generations, in their order.
pub fn effects_of_lives() -> Vec<Effect> {
    vec![
        Effect::Purge { generations: Generation::FIRST..GENERATION },
        Effect::Head { kills: Vec::new(), put: siblings().into_iter().find(|time| time.head.is_none()) },
        Effect::TakeTime { dots: vec![dot(0, 5)] },
        Effect::Drop { births: vec![dot(1, 3)] },
    ]
}

/// Returns the effects that came with format 10.
pub fn effects_of_format_10() -> Vec<Effect> {
    let spared =
        Spared { kind: PathKind::Stream, names: ["a", "b"].map(|id| Field::new(id).expect("a name")).into() };
    vec![
        Effect::Disable { dots: vec![dot(0, 5), dot(1, 3)] },
        Effect::Wipe { below: GENERATION, end: SlotEnd::Reset, spared: None },
        Effect::Wipe { below: Generation::END, end: SlotEnd::Drop, spared: Some(spared) },
        Effect::Head { kills: Vec::new(), put: Some(Head::Sorted.into()) },
        Effect::Head { kills: Vec::new(), put: Some(Head::List.into()) },
        Effect::Head { kills: Vec::new(), put: Some(Head::Stream.into()) },
        Effect::Head { kills: Vec::new(), put: Some(Head::Distinct.into()) },
        Effect::Head { kills: Vec::new(), put: Some(Head::Bounded.into()) },
        Effect::Head { kills: Vec::new(), put: Some(Head::Json.into()) },
        Effect::Increment { birth: 6, previous: 0, total: 1 << 70, amount: 1 << 70, unit: SlotUnit::Fine },
    ]
}

/// The kind, the name and the value of elements.
const ELEMENTS: [(PathKind, &[u8], &[u8]); 8] = [
    (PathKind::Json, b"", b"{}"),
    (PathKind::List, &[7; 24], b"1:a,1:b,"),
    (PathKind::Stream, &[7; 16], b"1:a,1:b,"),
    (PathKind::Distinct, &[7], &[3, 1]),
    (PathKind::Group, b"\x01g", b"5-1"),
    (PathKind::Group, b"\x02\0\x01gc", b"9 8"),
    (PathKind::Group, b"\x03\0\x01g0123456789abcdef", b"9 1 c"),
    (PathKind::Group, b"\x04\0\x01g\0\x01c0123456789abcdef", b""),
];

/// Returns deltas: one for each effect at the key and at fields, and one with several changes.
pub fn deltas() -> Vec<Delta> {
    let delta = |changes| Delta {
        dot: dot(0, 6),
        deps: [dot(1, 3)].into_iter().collect(),
        hlc: Hlc(9 << 16),
        receipts: None,
        flush: None,
        continues: false,
        is_of_removal: false,
        changes,
    };
    let change = |key_name: &[u8], effects| Change::new(bucket("b"), key(key_name), effects);
    let mut deltas = Vec::new();
    for path in &paths()[..3] {
        let alone =
            effects().into_iter().map(|effect| delta(vec![change(b"k", vec![(path.clone(), effect)])]));
        deltas.extend(alone);
    }
    let binary = |name| {
        let member = Member::from_bytes(name).expect("a member");
        (paths().swap_remove(5), Effect::Member { member, kills: Vec::new(), put: true })
    };
    deltas.push(delta(vec![change(b"k", vec![binary(b""), binary(b"\xff")])]));
    let pick = |place: usize| effects().swap_remove(place);
    let there = |path: usize, place: usize| (paths().swap_remove(path), pick(place));
    let several =
        vec![there(0, 3), there(0, 4), there(0, 7), there(0, 9), there(0, 11), there(1, 0), there(2, 8)];
    deltas.push(delta(vec![change(b"k", several), change(b"l\0", vec![there(0, 7)])]));
    for receipts in [ReceiptChange::Add(keyed_request()), ReceiptChange::Forget(keyed_request().key)] {
        deltas.push(Delta { receipts: Some(receipts), ..delta(Vec::new()) });
        deltas.push(Delta { receipts: Some(receipts), ..delta(vec![change(b"k", vec![there(0, 7)])]) });
    }
    let expires = vec![(Path::default(), Effect::Head { kills: Vec::new(), put: siblings().pop() })];
    deltas.push(delta(vec![change(b"k", expires)]));
    let lives = effects_of_lives().into_iter().map(|effect| (Path::default(), effect));
    deltas.push(delta(vec![change(b"k", lives.collect()).in_generation(GENERATION)]));
    for effect in effects_of_format_10() {
        deltas.push(delta(vec![change(b"k", vec![(Path::default(), effect)])]));
    }
    let content_type = content_types().swap_remove(0);
    let score = Head::Register(Register { hlc: Hlc(9 << 16), content_type, value: b"-12.5".into() });
    let ranked = [Effect::Head { kills: Vec::new(), put: Some(score.into()) }].into_iter();
    let ranked = ranked.chain(effects_of_format_10().pop());
    let member = Path::ranked(Field::new("ada").expect("a valid name"));
    deltas.push(delta(vec![change(b"k", ranked.map(|effect| (member.clone(), effect)).collect())]));
    deltas.push(delta(vec![change(b"k", vec![(PathKind::Sorted.top().clone(), pick(0))])]));
    deltas.push(delta(vec![change(b"k", vec![(bounded::path(NodeId(7)), pick(9))])]));
    for (kind, name, value) in ELEMENTS {
        let element = kind.element(Field::from_bytes(name).expect("a valid name"));
        let put =
            Register { hlc: Hlc(9 << 16), content_type: content_types().swap_remove(0), value: value.into() };
        let put = Effect::Head { kills: Vec::new(), put: Some(Head::Register(put).into()) };
        deltas.push(delta(vec![change(b"k", vec![(element, put)])]));
    }
    deltas.push(Delta { flush: Some(Bucket::of_database(3)), ..delta(Vec::new()) });
    deltas.push(Delta {
        flush: Some(Bucket::of_database(16)),
        continues: true,
        is_of_removal: true,
        ..delta(Vec::new())
    });
    deltas
}

fn rights_request(need: Option<RightsNeed>) -> Message {
    let (bucket, key, asker, donor) = (bucket("b"), key(b"k"), NodeId(1), NodeId(2));
    Message::Rights(RightsRequest { bucket, key, asker, donor, has: 3, seen: slots_seen(), need }.into())
}

fn keyed_request() -> KeyedRequest {
    KeyedRequest { key: IdempotencyKey { time_ms: 1 << 41, name: u64::MAX }, body: 7 }
}

/// Returns cells with receipts: an empty one, and one of a request with several copies.
pub fn receipt_cells() -> Vec<Cell<Receipt>> {
    let increment = |seq: u64| Effect::Increment {
        birth: 2,
        previous: seq - 1,
        total: 4,
        amount: 3,
        unit: SlotUnit::Whole,
    };
    let receipt = |seq| {
        let effects = vec![(Path::default(), increment(seq)), (paths().swap_remove(1), increment(seq))];
        Receipt { body: 7, increments: vec![Change::new(bucket("b"), key(b"k"), effects)] }
    };
    let copies = [(dot(0, 6), receipt(6)), (dot(1, 300), Receipt { body: 8, increments: Vec::new() })];
    vec![Cell::default(), copies.into_iter().collect()]
}

/// Returns increments that several nodes took.
pub fn doubles() -> Vec<Double> {
    let copies = slots_seen().into_iter().map(|seen| (seen.id, seen.last.seq)).collect();
    vec![Double { amount: -3, copies }]
}

/// Returns lists of deltas: single ones, consecutive ones of one origin, and one of another origin.
fn streams() -> Vec<Vec<Arc<Delta>>> {
    let alone = deltas().into_iter().map(|delta| vec![Arc::new(delta)]);
    let growing = |(place, mut delta): (usize, Delta)| {
        delta.dot = dot(0, 6 + place as u64);
        delta.hlc = Hlc(delta.hlc.0 + place as u64 * 70_000 % 3);
        delta.deps = [dot(1, 3 + place as u64 / 2)].into_iter().collect();
        if place > 1 {
            delta.deps = delta.deps.iter().chain([dot(2, place as u64)]).collect();
        }
        Arc::new(delta)
    };
    // Only one increment is valid with a higher sequence number.
    let sound = effects().iter().position(|effect| matches!(effect, Effect::Increment { previous: 0, .. }));
    let others = deltas().into_iter().enumerate().filter(|(place, _)| Some(*place) != sound);
    let mut together: Vec<_> = others.map(|(_, delta)| delta).take(12).enumerate().map(growing).collect();
    let mut other = deltas().swap_remove(0);
    (other.dot, other.deps) = (dot(1, 1), VersionVector::default());
    together.push(Arc::new(other));
    alone.chain([Vec::new(), together]).collect()
}

fn request_id() -> RepairRequestId {
    RepairRequestId { repair: 7, snapshot: u64::MAX, number: 300 }
}

/// Returns the keys of rows in both spaces that are repaired.
pub fn positions() -> Vec<RowKey> {
    let at = |space, row: &[u8]| RowKey { space, row: row.to_vec() };
    vec![at(Space::Head, b"\0\x01b\0k"), at(Space::Cell, b"\0\x01b\0k\0\x02m"), at(Space::Cell, b"")]
}

/// Returns every request of a repair.
pub fn asks() -> Vec<RepairRequest> {
    let mut asks: Vec<RepairRequest> =
        vectors().into_iter().map(|have| RepairRequest::Open { have }).collect();
    asks.extend([
        RepairRequest::Walk { level: 1, nodes: vec![0, 3, 15] },
        RepairRequest::Walk { level: 2, nodes: vec![255] },
        RepairRequest::Rows(Leaves::All),
        RepairRequest::Rows(Leaves::These(vec![(0, vec![1, u64::MAX]), (9, Vec::new()), (4095, vec![7])])),
        RepairRequest::Close,
    ]);
    asks.extend(positions().into_iter().map(|from| RepairRequest::More { from }));
    asks
}

/// Returns anchors whose authors had seen these vectors.
pub fn anchors() -> Vec<AnchorRecord> {
    let anchor = |past| AnchorRecord { origin: OriginId(9), made: Hlc(5), past };
    vectors().into_iter().map(anchor).collect()
}

/// Returns every answer of a repair.
pub fn answers() -> Vec<RepairResponse> {
    let rows: Vec<CanonicalRow> = positions()
        .into_iter()
        .map(|at| CanonicalRow { at, canonical: b"\x01what it holds".to_vec() })
        .collect();
    let next = positions().pop();
    let opened = |vector| {
        let frontier = Frontier::new(&vector, &VersionVector::default());
        RepairResponse::Opened { vector, frontier, anchors: anchors(), sums: [7; FANOUT] }
    };
    let mut answers: Vec<RepairResponse> = vectors().into_iter().map(opened).collect();
    answers.extend([
        RepairResponse::Sums(Vec::new()),
        RepairResponse::Sums(vec![[u64::MAX; FANOUT], [0; FANOUT]]),
        RepairResponse::Rows { rows: rows.clone(), next, differ: Vec::new() },
        RepairResponse::Rows { rows, next: None, differ: vec![0, 300, u32::MAX] },
        RepairResponse::Refused(RepairRefusal::Busy),
        RepairResponse::Refused(RepairRefusal::NotReady),
        RepairResponse::Refused(RepairRefusal::Gone),
    ]);
    answers
}

/// Returns every message.
pub fn messages() -> Vec<Message> {
    let shard = ShardId(300);
    let rests = [Rest::None, Rest::More, Rest::Truncated];
    let mut messages = Vec::new();
    for deltas in streams() {
        messages.push(Message::Fresh { shard, deltas: deltas.clone() });
        messages.push(Message::Relay { shard, deltas: deltas.clone() });
        messages.extend(rests.map(|rest| Message::Missing {
            shard,
            number: 1,
            deltas: deltas.clone(),
            rest,
        }));
    }
    for vector in vectors() {
        messages.push(Message::Pull { shard, number: 1, bytes_max: 1 << 18, have: vector.clone() });
        let replicas = [None, Some(u64::MAX)].map(|root| ReplicaReport {
            shard: if root.is_some() { shard } else { ShardId(0) },
            vector: vector.clone(),
            root,
            holders_since: 300,
        });
        let id = PollId { run: ORIGINS[0], number: 300, sent_ms: 1 << 40 };
        let scopes = [
            PollScope::ChangedSince(300),
            PollScope::Shards(vec![ShardId(0), shard]),
            PollScope::Committed(vec![shard]),
        ];
        messages.extend(scopes.map(|scope| Message::Poll { id, scope }));
        let report = |(since, is_committed): (Option<u64>, bool)| {
            let replicas = replicas.to_vec();
            let is_intact = since.is_some();
            Message::Report(Report {
                id,
                since,
                is_committed,
                changes: 301,
                wall_ms: 1 << 41,
                epoch: 7,
                is_intact,
                key_times: KeyTimes { closed_ms: 1 << 41, settled_ms: 300 },
                replicas,
            })
        };
        messages.extend([(None, false), (None, true), (Some(300), false)].map(report));
    }
    messages.extend(asks().into_iter().map(|ask| Message::Ask { shard, id: request_id(), ask }));
    messages.extend(answers().into_iter().map(|answer| Message::Answer { shard, id: request_id(), answer }));
    messages
        .extend(coordinator_messages().into_iter().map(|message| Message::Coordinator(Box::new(message))));
    for format_max in FORMAT_OLDEST..=FORMAT {
        let notice = |version| VersionNotice { version, format_max, founder: ORIGINS[0] };
        messages.extend(versions().map(notice).map(Message::Version));
    }
    messages.extend(strong::messages().into_iter().map(|message| Message::Strong(Box::new(message))));
    messages.extend(channel_messages().map(|message| Message::Channel(Box::new(message))));
    messages.extend(promise_messages().map(Message::Promise));
    let with_rounds = |it: PromiseMessage| PromiseMessage {
        request: PromiseRequest { has_rounds: true, ..it.request },
        ..it
    };
    messages.extend(promise_messages().map(with_rounds).map(Message::Promise));
    messages.extend(super::votes::messages().map(|message| Message::Vote(message.into())));
    messages.extend([None, Some(RightsNeed { wanted: 300, since: ClusterTime(9) })].map(rights_request));
    messages
}

fn promise_messages() -> [PromiseMessage; 6] {
    let request = PromiseRequest {
        run: ORIGINS[0],
        asked_ms: 300,
        holders_since: 2,
        majority_since: 3,
        deltas: 70_000,
        is_home: true,
        lacks_room: true,
        has_rounds: false,
    };
    let contents = [
        PromiseContent::Ask,
        PromiseContent::Want,
        PromiseContent::Promise { is_fit: true, room: meridian_core::cluster::room::Room::Low },
        PromiseContent::Redirect(NodeId(7)),
        PromiseContent::Release { successor: None },
        PromiseContent::Release { successor: Some(NodeId(u128::MAX)) },
    ];
    contents.map(|content| PromiseMessage { shard: ShardId(200), request, content })
}

fn channel_messages() -> [ChannelMessage; 3] {
    let id = Dot::new(ORIGINS[0], 300);
    let after = vec![(ShardId(0), id), (ShardId(300), Dot::new(ORIGINS[1], SEQ_MAX))];
    let publication = Publication { channel: b"news".as_slice().into(), payload: [0xff; 200].into() };
    [
        ChannelMessage::Publish { id, previous: 7, after: after.clone(), publication },
        ChannelMessage::Await { id, after },
        ChannelMessage::Applied { id },
    ]
}

/// Returns every version of a node.
pub fn versions() -> [Version; 5] {
    let decided = |format| Version { format, keys: KeyRule { founded_ms: 7, hashed_from_ms: 1 << 41 } };
    [Version::OPEN, Version::of(FORMAT_OLDEST), decided(9), decided(FORMAT_PREVIOUS), decided(FORMAT)]
}

fn voter_id() -> VoterId {
    VoterId { run: ORIGINS[0], number: 300 }
}

fn cluster_map() -> ClusterMap {
    let lineage = Lineage { founded_ms: 7, founder: ORIGINS[0], recoveries: 1, recoverer: ORIGINS[1] };
    let member = |role, is_voter| ClusterMember {
        voter_id: voter_id(),
        is_voter,
        joined: 2,
        site: Site { region: "eu".into(), zone: String::new() },
        role,
        is_witness: false,
    };
    let members = [(NodeId(1), member(Role::Data, true)), (NodeId(2), member(Role::Gateway, false))].into();
    let removed = [(NodeId(3), 9)].into();
    ClusterMap {
        lineage,
        epoch: 300,
        rank: 1,
        members,
        removed,
        members_since: 9,
        placement: None,
        placements: [].into(),
        store: None,
        replaces: [].into(),
        leaders: Vec::new(),
        queues: QueueRules::default(),
        deleted: [].into(),
        removed_ms: 0,
        departed: [].into(),
    }
}

fn copies() -> Copies {
    Copies {
        count: 3,
        regions: [("eu".into(), 2), ("us".into(), 1)].into(),
        weights: [(NodeId(1), 0)].into(),
    }
}

/// Returns a map in which one of two shards moves.
fn map_with_placement() -> ClusterMap {
    let node = [NodeId(1)];
    let resting = Holders { nodes: node.into(), half: 1, since: 300, next: None };
    let next = NextHolders { nodes: node.into(), filled: node.into(), votes: true };
    let moving = Holders { next: Some(next), ..resting.clone() };
    let placement =
        Placement { copies: copies(), earlier: Copies::anywhere(2), shards: vec![resting, moving] };
    ClusterMap { placement: Some(placement), ..cluster_map() }
}

/// Returns a map with a strong store that has replaced another one.
fn map_with_store() -> ClusterMap {
    let replaces = [cluster_map().lineage].into();
    ClusterMap { store: Some(strong::LINEAGE), replaces, ..map_with_placement() }
}

/// Returns a map with an order of leaders, a witness, the time of a removal, a region of queues
/// and a named placement.
fn map_with_leaders() -> ClusterMap {
    let mut map = ClusterMap { leaders: leaders(), removed_ms: 1 << 41, ..map_with_store() };
    map.departed.insert(NodeId(9));
    map.members.values_mut().for_each(|member| member.is_witness = member.role == Role::Gateway);
    let shards = vec![Holders { nodes: [NodeId(1)].into(), half: 1, since: 3, next: None }; 32];
    map.placements.insert(placement_name(), Placement { copies: copies(), earlier: copies(), shards });
    map.queues = QueueRules {
        aliases: QueueAliases::default(),
        wanted: Some(QueueRegion { name: "us".into(), counts_alone: true }),
        majority: QueueMajority::Leaving("eu".into()),
        since: 7,
        copied: [ShardId(3)].into(),
    };
    map
}

fn placement_name() -> PlacementName {
    PlacementName::new(b"eu").expect("a name")
}

fn leaders() -> Vec<LeaderEntry> {
    vec![LeaderEntry::Node(NodeId(1)), LeaderEntry::Region("eu".into())]
}

/// Returns the states of a voter, with and without a vote, and one with a strong store.
pub fn voter_states() -> Vec<VoterState> {
    let state = |vote| VoterState {
        disk: 5,
        voter_id: voter_id(),
        term: 300,
        vote,
        accepted_term: 299,
        accepted: map_with_placement(),
        map: cluster_map(),
        complete_at: 299,
        is_returning: vote.is_some(),
        new_copies: vote.iter().map(|_| ShardId(3)).collect(),
    };
    vec![state(None), state(Some(voter_id())), VoterState { accepted: map_with_store(), ..state(None) }]
}

/// Returns every message of the coordinator.
pub fn coordinator_messages() -> Vec<CoordinatorMessage> {
    let (node, if_epoch, map) = (NodeId(u128::MAX), 300, cluster_map());
    let member = map.members[&NodeId(1)].clone();
    let stamp = MapStamp { term: 1, epoch: 300, revision: 0 };
    let proposal = |round| Some(Proposal { number: 9, epoch: 300, revision: 300, round });
    let contents = [
        BallotContent::AskVote { is_trial: true, stamp },
        BallotContent::Vote { is_trial: false, is_granted: true },
        BallotContent::Lead { map: None, proposal: None },
        BallotContent::Lead { map: Some(Box::new(map.clone())), proposal: None },
        BallotContent::Accepted { stamp, number: 0, cost_ms: None },
        BallotContent::TakeOver { stamp },
        BallotContent::Lead { map: Some(Box::new(map_with_store())), proposal: proposal(None) },
        BallotContent::Lead { map: None, proposal: proposal(Some(Arc::new(strong::round()))) },
        BallotContent::Accepted { stamp: MapStamp { revision: 300, ..stamp }, number: 9, cost_ms: None },
        BallotContent::Accepted { stamp, number: 9, cost_ms: Some(153) },
    ];
    let ballot = |content| {
        let (lineage, from, to) = (cluster_map().lineage, voter_id(), voter_id());
        CoordinatorMessage::Ballot(Ballot { lineage, from, to, term: 300, content })
    };
    let commands = [
        ClusterCommand::Admit { node, member },
        ClusterCommand::Remove { node, if_epoch },
        ClusterCommand::Allow { node, if_epoch },
        ClusterCommand::Place { copies: copies(), shards: ShardCount::DEFAULT, if_epoch },
        ClusterCommand::Cancel,
        ClusterCommand::Filled { node, shards: [ShardId(0), ShardId(300)].into(), epoch: 300 },
        ClusterCommand::Leave { node },
        ClusterCommand::Leaders(leaders()),
        ClusterCommand::Queues { wanted: map_with_leaders().queues.wanted, is_forced: true },
        ClusterCommand::QueuesCopied {
            copied: [ShardId(3)].into(),
            shards: ShardCount::new(8).expect("a count"),
            since: 7,
        },
        ClusterCommand::PlaceNamed { name: placement_name(), copies: copies(), if_epoch },
        ClusterCommand::CancelNamed(placement_name()),
        ClusterCommand::EnableStrong,
        ClusterCommand::DeleteNamed(placement_name()),
        ClusterCommand::QueueAliases(QueueAliases(1)),
        ClusterCommand::RemoveAll { nodes: [NodeId(1), NodeId(9)].into(), accepts_loss: true, if_epoch },
    ];
    let deleted = [b"aa", b"zz"].map(|name| PlacementName::new(name).expect("a name")).into();
    let mut with_deleted = ClusterMap { deleted, ..map_with_leaders() };
    with_deleted.queues.aliases = QueueAliases(3);
    let maps = [map, map_with_placement(), map_with_store(), map_with_leaders(), with_deleted];
    let mut messages: Vec<_> =
        maps.map(|map| CoordinatorMessage::Map { voter_id: voter_id(), map: map.into() }).into();
    let lineage = cluster_map().lineage;
    messages.extend(commands.map(|command| CoordinatorMessage::Propose { lineage, command }));
    messages.extend(contents.map(ballot));
    messages
}

/// Returns inspections with every finding and every piece of content.
pub fn inspections() -> Vec<inspect::Inspection> {
    use inspect::{FieldEntry, Finding, Inspection, KeyContent, MemberEntry, Piece, SiblingEntry, SlotEntry};
    let sibling = |(place, sibling): (usize, Sibling)| {
        let is_register = matches!(sibling.head, Some(Head::Register(_)));
        let bytes = if is_register || matches!(sibling.head, Some(Head::Multi(_))) { 300 } else { 0 };
        SiblingEntry { dot: dot(0, place as u64 + 1), sibling, bytes, wins: is_register && place == 0 }
    };
    let head: Vec<_> = siblings().into_iter().enumerate().map(sibling).collect();
    let slot = SlotEntry { id: SlotId { origin: ORIGINS[1], birth: 3 }, slot: slots()[2] };
    let member = Member::from_bytes(b"").expect("a member");
    let members = vec![MemberEntry { member, cell: member_cells().swap_remove(2) }];
    let field = |path: usize, piece| FieldEntry { path: paths().swap_remove(path), piece };
    let fields = vec![
        field(1, Piece::Sibling(head[0].clone())),
        field(1, Piece::Slot(slot)),
        field(1, Piece::Member(members[0].clone())),
        field(2, Piece::Sibling(head[4].clone())),
    ];
    let empty = KeyContent {
        head: Vec::new(),
        slots: Vec::new(),
        sum: 0,
        members: Vec::new(),
        member_count: 0,
        fields: Vec::new(),
        more: false,
        is_whole: true,
        digest: 7,
    };
    let full =
        KeyContent { head, slots: vec![slot], sum: -300, members, fields, more: true, ..empty.clone() };
    let findings = [
        Finding::Content(Box::new(empty)),
        Finding::Content(Box::new(full)),
        Finding::Quarantined,
        Finding::Damaged("a row is dämaged".into()),
        Finding::Purging,
        Finding::Expired,
    ];
    findings.map(|finding| Inspection { vector: vectors().swap_remove(1), finding }).into()
}
