//! Reports on a stream that loses nothing and keeps the order: of each replica, only the growth
//! since the last report is sent.
//!
//! Under load every holder reports each write to every other one. In full, these reports would take
//! more bytes between regions than the writes.
//!
//! ```text
//! frame   = 0x85 · the report, with the replicas that are sent in full · count · growths
//! growth  = 2 × gap to the shard before + 1 if a root follows · root · steps · 0
//! step    = (increment − 1) × number of origins + position of the origin, counted from 1
//! ```
//!
//! A replica is sent as a growth if it lists the same origins as in its last report, with the same
//! anchor and holders. Other messages keep their encoding.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::{Dot, SEQ_MAX, ShardId};
use crate::message::{Message, ReplicaReport, Report};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The first byte of a shortened report. No message begins with it.
const SHORT_REPORT: u8 = 0x85;
/// Maximum number of listed origins that one end of a stream remembers, in all shards: 1 MiB.
/// Further replicas are sent in full.
const ORIGINS_KEPT_MAX: usize = 1 << 16;
/// Maximum increment in a growth, so that a step fits into 64 bits.
const INCREMENT_MAX: u64 = 1 << 32;

/// One end of a stream of messages. Both ends must see the same messages in the same order.
#[derive(Debug, Default)]
pub struct ReportStream {
    /// The last report of each replica that is not empty.
    last: BTreeMap<ShardId, ReplicaReport>,
    /// Number of origins in `last`.
    origins: usize,
}

impl ReportStream {
    /// Returns the bytes of the next message.
    pub fn encode(&mut self, message: Message) -> Vec<u8> {
        let Message::Report(mut report) = message else { return message.to_bytes() };
        let replicas = core::mem::take(&mut report.replicas);
        let (mut growths, mut count, mut next) = (Vec::new(), 0, 0);
        for replica in &replicas {
            let Some(last) = self.last.get(&replica.shard).filter(|last| has_grown(replica, last)) else {
                report.replicas.push(replica.clone());
                continue;
            };
            let shard = u64::from(replica.shard.0);
            assert!(shard >= next, "the shards of a report do not ascend");
            codec::put_varint(&mut growths, 2 * (shard - next) + u64::from(replica.root.is_some()));
            growths.extend(replica.root.iter().flat_map(|root| root.to_be_bytes()));
            let origins = last.vector.len() as u64;
            for (position, increment) in (1..).zip(increments(replica, last)).filter(|(_, by)| *by > 0) {
                codec::put_varint(&mut growths, (increment - 1) * origins + position);
            }
            growths.push(0);
            (count, next) = (count + 1, shard + 1);
        }
        self.remember(&replicas);
        let mut out = Vec::from([SHORT_REPORT]);
        report.encode(&mut out);
        codec::put_varint(&mut out, count);
        out.extend(growths);
        out
    }

    /// Decodes the next message.
    ///
    /// # Errors
    /// If the bytes are no message, or name the growth of a replica that was not reported.
    pub fn decode(&mut self, bytes: &[u8]) -> Result<Message, DecodeError> {
        let [SHORT_REPORT, rest @ ..] = bytes else { return Message::from_bytes(bytes) };
        let mut input = Reader::new(rest);
        let mut report = Report::decode(&mut input)?;
        let mut next = 0;
        for _ in 0..input.count(2)? {
            let replica = self.decode_growth(&mut input, next)?;
            next = u64::from(replica.shard.0) + 1;
            report.replicas.push(replica);
        }
        input.finish()?;
        report.replicas.sort_unstable_by_key(|replica| replica.shard);
        codec::ascending(&report.replicas, |replica| replica.shard, "report: shards ascend")?;
        self.remember(&report.replicas);
        Ok(Message::Report(report))
    }

    /// Decodes the growth of a replica whose shard is `next` or a later one.
    fn decode_growth(&self, input: &mut Reader<'_>, next: u64) -> Result<ReplicaReport, DecodeError> {
        let head = input.varint()?;
        let shard = u16::try_from(next + head / 2).ok();
        let last = shard.and_then(|shard| self.last.get(&ShardId(shard))).ok_or(DecodeError::Number)?;
        let root = if head % 2 == 1 { Some(input.u64()?) } else { None };
        let mut vector = last.vector.clone();
        let listed: Vec<Dot> = last.vector.listed().collect();
        let origins = listed.len() as u64;
        while let Some(step) = input.varint()?.checked_sub(1) {
            let before = listed[(step % origins) as usize];
            let seq = before.seq.checked_add(step / origins + 1).filter(|seq| *seq <= SEQ_MAX);
            vector.raise(Dot::new(before.origin, seq.ok_or(DecodeError::Number)?));
        }
        Ok(ReplicaReport { vector, root, ..*last })
    }

    fn remember(&mut self, replicas: &[ReplicaReport]) {
        for replica in replicas {
            self.origins -= self.last.remove(&replica.shard).map_or(0, |last| last.vector.len());
            if !replica.vector.is_empty() && self.origins + replica.vector.len() <= ORIGINS_KEPT_MAX {
                self.origins += replica.vector.len();
                self.last.insert(replica.shard, replica.clone());
            }
        }
    }
}

/// True if a replica differs from its last report only by its root and by higher sequences.
fn has_grown(replica: &ReplicaReport, last: &ReplicaReport) -> bool {
    replica.holders_since == last.holders_since
        && replica.vector.len() == last.vector.len()
        && replica.vector.has_grown_from(&last.vector)
        && increments(replica, last).all(|increment| increment <= INCREMENT_MAX)
}

fn increments(replica: &ReplicaReport, last: &ReplicaReport) -> impl Iterator<Item = u64> {
    replica.vector.listed().zip(last.vector.listed()).map(|(now, before)| now.seq - before.seq)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::OriginId;
    use crate::base::idempotency::KeyTimes;
    use crate::message::PollId;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn report(replicas: Vec<ReplicaReport>) -> Message {
        let id = PollId { run: OriginId(1), number: 1, sent_ms: 1 };
        let key_times = KeyTimes::default();
        let (changes, wall_ms, epoch) = (1, 1, 1);
        Message::Report(Report {
            id,
            since: None,
            is_committed: false,
            changes,
            wall_ms,
            epoch,
            is_intact: true,
            key_times,
            replicas,
        })
    }

    fn replica(shard: u16, seqs: impl IntoIterator<Item = (u64, u64)>) -> ReplicaReport {
        let vector = seqs.into_iter().map(|(origin, seq)| Dot::new(OriginId(origin), seq)).collect();
        ReplicaReport { shard: ShardId(shard), vector, root: None, holders_since: 0 }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn reports_arrive_as_they_were_sent_whether_replicas_grow_or_not(
            reports in vec(btree_map(
                prop_oneof![0..3u16, Just(u16::MAX)],
                (btree_map(1..3u64, prop_oneof![1..4u64, Just(SEQ_MAX)], 0..3), any::<Option<u64>>(), 0..2u64),
                0..4,
            ), 1..30),
        ) {
            let (mut sender, mut receiver) = (ReportStream::default(), ReportStream::default());
            for replicas in reports {
                let state = |(shard, (seqs, root, holders_since))| {
                    ReplicaReport { root, holders_since, ..replica(shard, seqs) }
                };
                let message = report(replicas.into_iter().map(state).collect());
                prop_assert_eq!(receiver.decode(&sender.encode(message.clone())), Ok(message));
            }
        }
    }

    #[test]
    fn a_write_adds_three_bytes_to_a_report_which_needs_the_report_before() {
        let at = |seq| {
            report(
                (0..100)
                    .map(|shard| replica(shard, (1..9).map(|origin| (origin, 500)).chain([(9, seq)])))
                    .collect(),
            )
        };
        let mut sender = ReportStream::default();
        assert!(sender.encode(at(1_000)).len() > 9_000);
        let growth = sender.encode(at(1_001));
        assert_eq!(growth.len(), sender.encode(report(Vec::new())).len() + 100 * 3);
        assert_eq!(ReportStream::default().decode(&growth), Err(DecodeError::Number));
    }
}
