//! Decoders of peers' data, for tests and fuzzers.

use super::members::{MEMBERS_MAX, Member, Members};
use super::quic::frame::{self, FRAME_BYTES_MAX};
use super::streams::inspect;
use super::table::hello::{Greeting, Handshake};
use super::table::presence::Presence;
use crate::decoder::Decoder;
use crate::identity::Cluster;
use crate::node::channels::{Channels, LaterChannels, Topic, TopicChanges};
use crate::node::published::ReplicaSummary;
use meridian_api::cluster::Role;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::{Dot, NodeId, OriginId};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::base::version::{FORMAT, Version, VersionNotice};
use meridian_core::cluster::homes::Fitness;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use uuid::Uuid;

/// Maximum memory for a byte of JSON, because each string is allocated separately.
const JSON: u64 = 128;

pub(crate) const DECODERS: [Decoder; 8] = [
    // The body is read in chunks of a fixed length, and compared with a copy.
    Decoder { name: "frame", check: frames, seeds: some_frames, memory_per_byte: 16 },
    Decoder { name: "hello", check: hello, seeds: some_hellos, memory_per_byte: JSON },
    Decoder { name: "members", check: members, seeds: some_members, memory_per_byte: JSON },
    Decoder { name: "inspect-request", check: inspect_request, seeds: inspect_requests, memory_per_byte: 64 },
    Decoder { name: "vectors", check: vectors, seeds: some_vectors, memory_per_byte: 64 },
    Decoder { name: "presence", check: presence, seeds: some_presences, memory_per_byte: 64 },
    Decoder { name: "topics", check: topics, seeds: some_topics, memory_per_byte: 256 },
    Decoder {
        name: "later-channels",
        check: later_channels,
        seeds: some_later_channels,
        memory_per_byte: 256,
    },
];

fn cluster() -> Cluster {
    Cluster { id: Uuid::from_u128(5), secret: [1; 32] }
}

fn handshake() -> Handshake {
    Handshake {
        cluster: cluster(),
        shards: meridian_core::base::name::ShardCount::DEFAULT,
        run: OriginId(77),
    }
}

fn member(name: &str, version: u64) -> Member {
    let id = Uuid::from_u128(cluster().node_id(name).0);
    let region = "eu".into();
    Member { name: name.into(), id, region, role: Role::Data, address: "127.0.0.1:1".into(), version }
}

/// Reads frames up to the first invalid one. The frames, written again, must be equal to the input.
fn frames(mut bytes: &[u8]) -> bool {
    let all = bytes;
    let mut written = Vec::new();
    let mut any = false;
    while let Ok(body) = at_once(frame::read(&mut bytes, FRAME_BYTES_MAX)) {
        frame::put(&mut written, &body);
        any = true;
    }
    assert!(all.starts_with(&written), "{} of {} bytes", written.len(), all.len());
    let mut rest = &all[written.len()..];
    assert!(at_once(frame::read(&mut rest, FRAME_BYTES_MAX)).is_err(), "a valid frame was skipped");
    any
}

/// Polls a future that reads from memory, and therefore never waits.
fn at_once<T>(reading: impl Future<Output = T>) -> T {
    match pin!(reading).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(read) => read,
        Poll::Pending => panic!("a read from memory has to wait"),
    }
}

fn some_frames() -> Vec<Vec<u8>> {
    let bodies: [&[u8]; 3] = [b"", b"a frame", &[7; 300]];
    let mut all = Vec::new();
    let mut seeds = Vec::new();
    for body in bodies {
        frame::put(&mut all, body);
        seeds.push(all.clone());
    }
    seeds
}

/// A hello is accepted only from its sender, and in the same cluster.
fn hello(bytes: &[u8]) -> bool {
    let peer = member("n2", 1).node();
    let Ok(Greeting { member, .. }) = handshake().check(peer, bytes, Version::OPEN) else { return false };
    assert!(member.node() == peer && member.name == "n2" && member.is_valid(&cluster()));
    true
}

fn some_hellos() -> Vec<Vec<u8>> {
    let notice = VersionNotice { version: Version::OPEN, format_max: FORMAT, founder: OriginId(3) };
    [1, u64::MAX].map(|version| handshake().hello(&member("n2", version), notice)).into()
}

/// A member list stays within its limit and has only valid members. A node's own entry always wins.
fn members(bytes: &[u8]) -> bool {
    let Ok(received) = serde_json::from_slice::<Vec<Member>>(bytes) else { return false };
    let written = serde_json::to_vec(&received).expect("strings and numbers are serializable");
    assert_eq!(serde_json::from_slice::<Vec<Member>>(&written).ok().as_ref(), Some(&received));
    let own = member("n1", 1);
    let mut members = Members::new(Vec::new(), own.clone());
    members.merge(&received, &cluster(), |_| false);
    assert!(
        members.all().len() <= MEMBERS_MAX && members.all().iter().all(|member| member.is_valid(&cluster()))
    );
    assert_eq!((&members.own().address, &members.own().region), (&own.address, &own.region));
    let moved = Members::new(members.all().to_vec(), Member { address: "127.0.0.1:2".into(), ..own });
    assert_eq!(moved.own().address, "127.0.0.1:2");
    true
}

fn some_members() -> Vec<Vec<u8>> {
    let written =
        |members: &[Member]| serde_json::to_vec(members).expect("strings and numbers are serializable");
    vec![written(&[]), written(&[member("n2", 3), member("n3", 1)]), written(&[member("n1", 9)])]
}

fn inspect_request(bytes: &[u8]) -> bool {
    let Ok((bucket, key)) = inspect::decode(bytes) else { return false };
    assert_eq!(inspect::encode(&bucket, &key), bytes);
    true
}

fn inspect_requests() -> Vec<Vec<u8>> {
    let bucket = Bucket::new("users").expect("a bucket");
    let keys = [&b"k"[..], &[0xff; 200]].map(|key| Key::new(key).expect("a key"));
    keys.map(|key| inspect::encode(&bucket, &key)).into()
}

fn vectors(bytes: &[u8]) -> bool {
    super::streams::vectors::decode(bytes)
        .inspect(|all| assert_eq!(super::streams::vectors::encode(all), bytes))
        .is_some()
}

fn some_vectors() -> Vec<Vec<u8>> {
    let vector =
        |dots: &[(u64, u64)]| dots.iter().map(|(origin, seq)| Dot::new(OriginId(*origin), *seq)).collect();
    let mut all = Vec::new();
    let mut seeds = vec![Vec::new()];
    for (root, in_service) in [(Some(5), true), (None, false), (None, true), (Some(u128::MAX), false)] {
        let vector = vector(&[(7, 3), (9, 300)][..seeds.len() % 3]);
        all.push(ReplicaSummary { vector, root, in_service });
        seeds.push(super::streams::vectors::encode(&all.iter().cloned().collect()));
    }
    let (mut all, name) = (super::Vectors::from_iter(all), PlacementName::new(b"eu").expect("a name"));
    all.open(name, name.shards().map(|_| ReplicaSummary::default()));
    seeds.push(super::streams::vectors::encode(&all));
    seeds
}

fn presence(bytes: &[u8]) -> bool {
    Presence::from_bytes(bytes).inspect(|presence| assert_eq!(presence.to_bytes(), bytes)).is_ok()
}

fn some_presences() -> Vec<Vec<u8>> {
    let neighbours = vec![(NodeId(2), Fitness::Behind), (NodeId(u128::MAX), Fitness::Minority)];
    vec![
        Presence::default().to_bytes(),
        Presence { fitness: Fitness::Current, is_catching_up: true, neighbours }.to_bytes(),
    ]
}

/// A peer's subscriptions count only while its stream lasts.
fn topics(bytes: &[u8]) -> bool {
    let Ok(changes) = TopicChanges::from_bytes(bytes) else { return false };
    assert_eq!(changes.to_bytes(), bytes);
    let channels = Channels::default();
    let is_applied = channels.receiver(NodeId(2)).apply(&changes, None).is_ok();
    assert_eq!((channels.receivers(b"news"), channels.audience(b"news")), (0, Vec::new()));
    is_applied
}

fn some_topics() -> Vec<Vec<u8>> {
    let counts = [(false, "old", 0), (false, "news", 300), (true, "n*", 1)]
        .map(|(is_pattern, name, count)| (Topic { is_pattern, name: name.as_bytes().into() }, count));
    [true, false]
        .map(|is_whole| TopicChanges { version: 7, is_whole, counts: counts.to_vec() }.to_bytes())
        .into()
}

fn later_channels(bytes: &[u8]) -> bool {
    LaterChannels::from_bytes(bytes).inspect(|later| assert_eq!(later.to_bytes(), bytes)).is_ok()
}

fn some_later_channels() -> Vec<Vec<u8>> {
    let ages = vec![(Some(b"news"[..].into()), 300), (None, 86_400_000)];
    vec![LaterChannels::default().to_bytes(), LaterChannels { ages }.to_bytes()]
}
