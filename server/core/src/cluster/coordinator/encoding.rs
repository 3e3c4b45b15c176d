//! The bytes of a cluster map.

use super::holders::{Copies, Holders, NamedPlacements, NextHolders, PLACEMENTS_MAX, Placement};
use super::map::{ClusterMap, Lineage, REMOVED_MAX, REPLACED_MAX, SITE_BYTES_MAX};
use super::member::{ClusterMember, MEMBERS_MAX, Role, Site, VoterId};
use super::order::{LEADERS_MAX, LeaderEntry};
use super::queues::{QueueAliases, QueueMajority, QueueRegion, QueueRules};
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::{NodeId, OriginId, SEQ_MAX, ShardId};
use crate::base::name::ShardCount;
use crate::base::placement_name::{PLACEMENT_SHARDS, PlacementName};
use crate::cluster::round::Round;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Minimum number of bytes of an encoded member, and of a removed node.
const MEMBER_BYTES_MIN: usize = 16 + 9 + 5;
const REMOVED_BYTES_MIN: usize = 17;
/// Minimum number of bytes of an encoded lineage.
const LINEAGE_BYTES_MIN: usize = 25;

/// Reads a number that is increased by one at a time.
pub(super) fn counted(input: &mut Reader<'_>) -> Result<u64, DecodeError> {
    input.varint().and_then(|number| if number > SEQ_MAX { Err(DecodeError::Number) } else { Ok(number) })
}

/// Reads a truth value.
pub(super) fn flag(input: &mut Reader<'_>, what: &'static str) -> Result<bool, DecodeError> {
    match input.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        tag => Err(DecodeError::Tag { what, tag }),
    }
}

/// Reads a round that may be absent, and that must end at a revision.
pub(super) fn round_to(input: &mut Reader<'_>, revision: u64) -> Result<Option<Arc<Round>>, DecodeError> {
    match input.option(Round::decode)? {
        Some(round) if round.to() != revision => Err(DecodeError::Invalid("round: last revision")),
        round => Ok(round.map(Arc::new)),
    }
}

pub(super) fn put_node(out: &mut Vec<u8>, node: NodeId) {
    out.extend_from_slice(&node.0.to_be_bytes());
}

pub(super) fn node(input: &mut Reader<'_>) -> Result<NodeId, DecodeError> {
    input.array().map(|bytes| NodeId(u128::from_be_bytes(bytes)))
}

pub(super) fn site_name(input: &mut Reader<'_>) -> Result<String, DecodeError> {
    let name = input.text()?;
    if name.len() > SITE_BYTES_MAX {
        return Err(DecodeError::Invalid("site: name too long"));
    }
    Ok(name.into())
}

/// Writes some shards.
pub(super) fn put_shards(out: &mut Vec<u8>, shards: &BTreeSet<ShardId>) {
    codec::put_varint(out, shards.len() as u64);
    shards.iter().for_each(|shard| out.extend(shard.0.to_be_bytes()));
}

/// Reads some shards.
pub(super) fn shards(input: &mut Reader<'_>) -> Result<BTreeSet<ShardId>, DecodeError> {
    let mut shards = Vec::new();
    for _ in 0..input.count(2)? {
        shards.push(ShardId(u16::from_be_bytes(input.array()?)));
    }
    codec::ascending(&shards, |shard| *shard, "shards ascend")?;
    Ok(shards.into_iter().collect())
}

impl Encode for VoterId {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.run.0.to_be_bytes());
        codec::put_varint(out, self.number);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(VoterId { run: OriginId(input.u64()?), number: counted(input)? })
    }
}

impl Encode for ClusterMember {
    fn encode(&self, out: &mut Vec<u8>) {
        self.voter_id.encode(out);
        out.push(u8::from(self.is_voter));
        codec::put_varint(out, self.joined);
        codec::put_bytes(out, self.site.region.as_bytes());
        codec::put_bytes(out, self.site.zone.as_bytes());
        out.push(u8::from(self.role == Role::Gateway) + u8::from(self.is_witness));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (voter_id, is_voter, joined) = (VoterId::decode(input)?, flag(input, "voter")?, counted(input)?);
        let site = Site { region: site_name(input)?, zone: site_name(input)? };
        let (role, is_witness) = match input.u8()? {
            0 => (Role::Data, false),
            tag @ (1 | 2) => (Role::Gateway, tag == 2),
            tag => return Err(DecodeError::Tag { what: "role", tag }),
        };
        Ok(ClusterMember { voter_id, is_voter, joined, site, role, is_witness })
    }
}

impl Encode for Lineage {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.founded_ms.to_be_bytes());
        out.extend_from_slice(&self.founder.0.to_be_bytes());
        codec::put_varint(out, self.recoveries);
        out.extend_from_slice(&self.recoverer.0.to_be_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Lineage {
            founded_ms: input.u64()?,
            founder: OriginId(input.u64()?),
            recoveries: counted(input)?,
            recoverer: OriginId(input.u64()?),
        })
    }
}

impl Encode for ClusterMap {
    fn encode(&self, out: &mut Vec<u8>) {
        self.lineage.encode(out);
        put_stores(out, self);
        codec::put_varint(out, self.epoch);
        put_leaders(out, &self.leaders);
        codec::put_varint(out, self.rank);
        put_queues(out, &self.queues);
        codec::put_varint(out, self.members.len() as u64);
        for (node, member) in &self.members {
            put_node(out, *node);
            member.encode(out);
        }
        codec::put_varint(out, self.removed.len() as u64);
        for (node, epoch) in &self.removed {
            put_node(out, *node);
            codec::put_varint(out, *epoch);
        }
        put_departures(out, self);
        codec::put_varint(out, self.members_since);
        put_named(out, self);
        put_placement(out, self, self.placement.as_ref());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let lineage = Lineage::decode(input)?;
        let (store, replaces) = stores(input)?;
        let epoch = counted(input)?;
        let leaders = leaders(input)?;
        let rank = counted(input)?;
        let queues = queues(input)?;
        let mut members = Vec::new();
        for _ in 0..input.count(MEMBER_BYTES_MIN)? {
            members.push((node(input)?, ClusterMember::decode(input)?));
        }
        codec::ascending(&members, |(node, _)| *node, "map: members ascend")?;
        let mut removed = Vec::new();
        for _ in 0..input.count(REMOVED_BYTES_MIN)? {
            removed.push((node(input)?, counted(input)?));
        }
        codec::ascending(&removed, |(node, _)| *node, "map: removed nodes ascend")?;
        let members = members.into_iter().collect();
        let (removed_ms, departed) = departures(input)?;
        let members_since = counted(input)?;
        let (placements, deleted) = named(input, &members)?;
        let placement = placement(input, &members)?;
        let removed = removed.into_iter().collect();
        let map = ClusterMap {
            lineage,
            epoch,
            rank,
            members,
            removed,
            removed_ms,
            departed,
            members_since,
            placement,
            placements,
            deleted,
            store,
            replaces,
            leaders,
            queues,
        };
        if map.voters().next().is_none() || map.members.len() > MEMBERS_MAX || map.removed.len() > REMOVED_MAX
        {
            return Err(DecodeError::Invalid("map: number of members"));
        }
        Ok(map)
    }
}

/// Appends the time of the last removal and the departed nodes. No removal takes no bytes.
fn put_departures(out: &mut Vec<u8>, map: &ClusterMap) {
    assert!(map.removed_ms > 0 || map.departed.is_empty(), "a departure has a time");
    codec::put_marked(out, map.removed_ms);
    if map.removed_ms > 0 {
        codec::put_varint(out, map.departed.len() as u64);
        map.departed.iter().for_each(|node| put_node(out, *node));
    }
}

fn departures(input: &mut Reader<'_>) -> Result<(u64, BTreeSet<NodeId>), DecodeError> {
    let removed_ms = input.marked(Reader::varint)?;
    let count = if removed_ms > 0 { input.count(size_of::<NodeId>())? } else { 0 };
    if count > REMOVED_MAX {
        return Err(DecodeError::Invalid("map: number of departed nodes"));
    }
    let departed = (0..count).map(|_| node(input)).collect::<Result<Vec<_>, _>>()?;
    codec::ascending(&departed, |node| *node, "map: departed nodes ascend")?;
    Ok((removed_ms, departed.into_iter().collect()))
}

impl Encode for LeaderEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(matches!(self, LeaderEntry::Region(_))));
        match self {
            LeaderEntry::Node(node) => put_node(out, *node),
            LeaderEntry::Region(region) => codec::put_bytes(out, region.as_bytes()),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if flag(input, "leader")? {
            site_name(input).map(LeaderEntry::Region)
        } else {
            node(input).map(LeaderEntry::Node)
        }
    }
}

/// Reads an order of leaders.
pub(super) fn leader_entries(input: &mut Reader<'_>) -> Result<Vec<LeaderEntry>, DecodeError> {
    let count = input.count(2)?;
    if count > LEADERS_MAX {
        return Err(DecodeError::Invalid("leaders: too many"));
    }
    (0..count).map(|_| LeaderEntry::decode(input)).collect()
}

/// Writes the order of leaders. A map without one has the bytes of format 9.
fn put_leaders(out: &mut Vec<u8>, leaders: &[LeaderEntry]) {
    if !leaders.is_empty() {
        out.extend(codec::MARK);
        codec::put_list(out, leaders);
    }
}

fn leaders(input: &mut Reader<'_>) -> Result<Vec<LeaderEntry>, DecodeError> {
    if !input.mark() {
        return Ok(Vec::new());
    }
    Some(leader_entries(input)?).filter(|all| !all.is_empty()).ok_or(DecodeError::Invalid("map: no leaders"))
}

impl Encode for QueueRegion {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_bytes(out, self.name.as_bytes());
        out.push(self.counts_alone.into());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(QueueRegion { name: site_name(input)?, counts_alone: input.flag()? })
    }
}

/// The byte that precedes the aliases of queue databases, in place of the tag of the majority.
const HAS_ALIASES: u8 = 4;

pub(super) fn aliases(input: &mut Reader<'_>) -> Result<QueueAliases, DecodeError> {
    Ok(QueueAliases(u16::from_be_bytes(input.array()?)))
}

/// Writes the rules of the queue databases. A map without any has the bytes of format 9.
fn put_queues(out: &mut Vec<u8>, rules: &QueueRules) {
    if *rules == QueueRules::default() {
        return;
    }
    out.extend(codec::MARK);
    codec::put_option(out, rules.wanted.as_ref(), |out, region| region.encode(out));
    if !rules.aliases.is_empty() {
        out.push(HAS_ALIASES);
        out.extend(rules.aliases.0.to_be_bytes());
    }
    out.push(match rules.majority {
        QueueMajority::All => 0,
        QueueMajority::Entering(_) => 1,
        QueueMajority::Within(_) => 2,
        QueueMajority::Leaving(_) => 3,
    });
    if let Some(name) = rules.majority.region() {
        codec::put_bytes(out, name.as_bytes());
    }
    codec::put_varint(out, rules.since);
    put_shards(out, &rules.copied);
}

fn queues(input: &mut Reader<'_>) -> Result<QueueRules, DecodeError> {
    if !input.mark() {
        return Ok(QueueRules::default());
    }
    let wanted = input.option(QueueRegion::decode)?;
    let (mut tag, mut aliases) = (input.u8()?, QueueAliases::default());
    if tag == HAS_ALIASES {
        (aliases, tag) = (self::aliases(input)?, input.u8()?);
        if aliases.is_empty() {
            return Err(DecodeError::Invalid("map: no aliases"));
        }
    }
    let majority = match tag {
        0 => QueueMajority::All,
        1 => QueueMajority::Entering(site_name(input)?),
        2 => QueueMajority::Within(site_name(input)?),
        3 => QueueMajority::Leaving(site_name(input)?),
        tag => return Err(DecodeError::Tag { what: "majority of the queue databases", tag }),
    };
    let rules = QueueRules { wanted, majority, since: counted(input)?, copied: shards(input)?, aliases };
    Some(rules).filter(|rules| *rules != QueueRules::default()).ok_or(DecodeError::Invalid("map: no rules"))
}

/// Writes the stores of a map. One without any has the bytes of format 8.
fn put_stores(out: &mut Vec<u8>, map: &ClusterMap) {
    if map.store.is_some() || !map.replaces.is_empty() {
        out.extend(codec::MARK);
        codec::put_option(out, map.store, |out, store| store.encode(out));
        codec::put_list(out, &Vec::from_iter(map.replaces.iter().copied()));
    }
}

/// Reads the store of a map, and those that it replaces.
fn stores(input: &mut Reader<'_>) -> Result<(Option<Lineage>, BTreeSet<Lineage>), DecodeError> {
    if !input.mark() {
        return Ok((None, BTreeSet::new()));
    }
    let store = input.option(Lineage::decode)?;
    let replaces: Vec<Lineage> = input.list(LINEAGE_BYTES_MIN)?;
    codec::ascending(&replaces, |store| *store, "map: replaced stores ascend")?;
    if store.is_none() && replaces.is_empty() || replaces.len() > REPLACED_MAX {
        return Err(DecodeError::Invalid("map: number of stores"));
    }
    Ok((store, replaces.into_iter().collect()))
}

impl Encode for Copies {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.count);
        codec::put_varint(out, self.regions.len() as u64);
        for (region, count) in &self.regions {
            codec::put_bytes(out, region.as_bytes());
            out.push(*count);
        }
        codec::put_varint(out, self.weights.len() as u64);
        for (node, weight) in &self.weights {
            put_node(out, *node);
            out.push(*weight);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = input.u8()?;
        let (mut regions, mut weights) = (Vec::new(), Vec::new());
        for _ in 0..input.count(2)? {
            regions.push((site_name(input)?, input.u8()?));
        }
        codec::ascending(&regions, |(region, _)| region.clone(), "copies: regions ascend")?;
        for _ in 0..input.count(17)? {
            weights.push((node(input)?, input.u8()?));
        }
        codec::ascending(&weights, |(node, _)| *node, "copies: nodes ascend")?;
        Ok(Copies { count, regions: regions.into_iter().collect(), weights: weights.into_iter().collect() })
    }
}

/// Minimum number of bytes of the holders of a shard.
const SHARD_BYTES_MIN: usize = 5;

/// Writes the named placements. A map without any has the bytes of format 9. A deleted one has no
/// shards, which needs format 11.
fn put_named(out: &mut Vec<u8>, map: &ClusterMap) {
    for name in map.placements.keys().chain(&map.deleted).collect::<BTreeSet<_>>() {
        out.extend(codec::MARK);
        name.encode(out);
        put_placement(out, map, map.placements.get(name));
    }
}

fn named(
    input: &mut Reader<'_>,
    members: &BTreeMap<NodeId, ClusterMember>,
) -> Result<(NamedPlacements, BTreeSet<PlacementName>), DecodeError> {
    let is_valid = |it: &Placement| {
        it.shards.len() == usize::from(PLACEMENT_SHARDS)
            && it.copies.is_regional()
            && it.earlier.is_regional()
    };
    let (mut placements, mut deleted, mut last) = (NamedPlacements::new(), BTreeSet::new(), None);
    while input.mark() {
        let name = PlacementName::decode(input)?;
        if last.replace(name) >= Some(name) {
            return Err(DecodeError::Invalid("map: placements ascend"));
        }
        match placement(input, members)? {
            None => {
                deleted.insert(name);
            }
            Some(found) if is_valid(&found) && placements.len() < PLACEMENTS_MAX => {
                placements.insert(name, found);
            }
            Some(_) => return Err(DecodeError::Invalid("map: named placement")),
        }
    }
    Ok((placements, deleted))
}

/// Writes a placement of a map. Nodes are written as their positions among the members.
fn put_placement(out: &mut Vec<u8>, map: &ClusterMap, placement: Option<&Placement>) {
    let positions: BTreeMap<&NodeId, u8> = map.members.keys().zip(0..).collect();
    let put_set = |out: &mut Vec<u8>, nodes: &BTreeSet<NodeId>| {
        out.push(nodes.len() as u8);
        out.extend(nodes.iter().map(|node| positions[node]));
    };
    let Some(Placement { copies, earlier, shards }) = placement else {
        return codec::put_varint(out, 0);
    };
    codec::put_varint(out, shards.len() as u64);
    copies.encode(out);
    earlier.encode(out);
    for Holders { nodes, half, since, next } in shards {
        put_set(out, nodes);
        out.push(*half);
        codec::put_varint(out, *since);
        out.push(u8::from(next.is_some()));
        if let Some(NextHolders { nodes, filled, votes }) = next {
            put_set(out, nodes);
            put_set(out, filled);
            out.push(u8::from(*votes));
        }
    }
}

/// Reads the placement of a map with these members.
fn placement(
    input: &mut Reader<'_>,
    members: &BTreeMap<NodeId, ClusterMember>,
) -> Result<Option<Placement>, DecodeError> {
    let nodes: Vec<NodeId> = members.keys().copied().collect();
    let set = |input: &mut Reader<'_>| -> Result<BTreeSet<NodeId>, DecodeError> {
        let count = usize::from(input.u8()?);
        let positions = input.take(count.min(MEMBERS_MAX + 1))?;
        codec::ascending(positions, |position| *position, "placement: nodes ascend")?;
        let found = positions.iter().map(|position| nodes.get(usize::from(*position)).copied());
        found.collect::<Option<_>>().ok_or(DecodeError::Invalid("placement: unknown node"))
    };
    let count = input.count(SHARD_BYTES_MIN)?;
    if count == 0 {
        return Ok(None);
    }
    if u16::try_from(count).ok().and_then(ShardCount::new).is_none() {
        return Err(DecodeError::Invalid("placement: number of shards"));
    }
    let (copies, earlier) = (Copies::decode(input)?, Copies::decode(input)?);
    let mut shards = Vec::with_capacity(count);
    for _ in 0..count {
        let (nodes, half, since) = (set(input)?, input.u8()?, counted(input)?);
        let next = if flag(input, "next holders")? {
            let next = NextHolders { nodes: set(input)?, filled: set(input)?, votes: flag(input, "votes")? };
            if next.nodes.is_empty() || !next.filled.is_subset(&next.nodes) {
                return Err(DecodeError::Invalid("placement: next holders"));
            }
            Some(next)
        } else {
            None
        };
        if nodes.is_empty() {
            return Err(DecodeError::Invalid("placement: a shard without holders"));
        }
        shards.push(Holders { nodes, half, since, next });
    }
    Ok(Some(Placement { copies, earlier, shards }))
}
