//! The committer: writes and syncs turns, publishes their state, and then releases their replies
//! and messages.
//!
//! One sync covers all turns that were written before it (group commit). So the more turns are
//! under way, the less each costs, and none waits for a timer. Turns with only background work have
//! no replies. They are synced with the next other turn, or after a delay.
//!
//! If the database fails, the replies that were not released are never released, and the process
//! stops. The replies of a sync go to each HTTP thread in one piece, to save system calls.

use crate::disk::data_dir::{DataDir, Mark};
use crate::disk::rocks::Rocks;
use crate::metrics::Metrics;
use crate::node::arrivals::{ElementWaits, LineName};
use crate::node::channels::Channels;
use crate::node::clock;
use crate::node::key_news::NewsListeners;
use crate::node::membership::Membership;
use crate::node::outbox::{self, Outbox};
use crate::node::popped::PoppedReplies;
use crate::node::published::Published;
use crate::node::queue_homes::HomeStates;
use crate::node::replies::{Answered, PendingReply, Replies, ReplyRouter};
use crate::node::stalls::Stalls;
use crate::node::turn_queue::QueueShare;
use crate::node::writer::BatchWriter;
use crate::planted::planted;
use anyhow::Context as _;
use arc_swap::ArcSwap;
use meridian_core::base::id::NodeId;
use meridian_core::base::planted::Bug;
use meridian_core::message::Message;
use meridian_core::node::{Output, Reply};
use meridian_core::strong::StrongAnswer;
use meridian_redis::job::Run;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Maximum time until a background turn is synced.
const BACKGROUND_DELAY_MAX: Duration = Duration::from_millis(50);
/// Maximum number of unsynced background turns. At the limit they are synced.
const BACKGROUND_TURNS_MAX: usize = 32;

/// A turn that is not synced yet.
#[derive(Default)]
pub struct WrittenTurn {
    /// True if the turn has staged a batch.
    pub has_changes: bool,
    /// Bytes of the rows that the turn has changed.
    pub row_bytes: usize,
    /// Replies to clients, to release after the sync.
    pub replies: Vec<(PendingReply, Reply)>,
    /// Answers to strong calls, to release after the sync.
    pub answers: Answered<StrongAnswer>,
    /// Redis jobs that have done a step, to release after the sync.
    pub jobs: Answered<Box<Run>>,
    /// Messages to peers, to release after the sync.
    pub messages: Vec<(NodeId, Message)>,
    /// Other outputs of the node, such as damaged rows or finished repairs.
    pub events: Vec<Output>,
    /// The collections that have got elements. Their clients are woken after the sync.
    pub grown: Vec<LineName>,
    /// True if the turn did only background work, with no request or message.
    pub is_background: bool,
}

impl WrittenTurn {
    /// Returns true if there is nothing to sync or release.
    pub fn is_empty(&self) -> bool {
        !self.has_changes && !self.has_outputs()
    }

    /// Returns the approximate bytes of the changed rows and of the messages.
    pub fn bytes(&self) -> usize {
        self.row_bytes + self.messages.iter().map(|(_, message)| outbox::footprint(message)).sum::<usize>()
    }

    fn has_outputs(&self) -> bool {
        !(self.replies.is_empty()
            && self.answers.is_empty()
            && self.jobs.is_empty()
            && self.messages.is_empty()
            && self.events.is_empty()
            && self.grown.is_empty())
    }
}

/// Background turns that are not synced yet.
struct Unsynced {
    /// State to publish after the sync.
    state: Published,
    turns: usize,
    /// Time of the sync, if nothing else causes an earlier one.
    deadline: Instant,
}

impl Unsynced {
    fn is_due(&self) -> bool {
        self.turns >= BACKGROUND_TURNS_MAX || Instant::now() >= self.deadline
    }
}

/// Waits for turns, and takes all that are there. Returns none at the deadline of the unsynced
/// turns, and `None` at the end.
fn receive<T>(turns: &Receiver<T>, unsynced: Option<&Unsynced>) -> Option<Vec<T>> {
    let first = match unsynced {
        None => turns.recv().ok()?,
        Some(Unsynced { deadline, .. }) => {
            match turns.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return Some(Vec::new()),
            }
        }
    };
    Some([first].into_iter().chain(turns.try_iter()).collect())
}

/// Adds `count` turns, whose latest state is `newest`, to the unsynced ones. The first turn sets
/// the deadline.
fn add(unsynced: Option<Unsynced>, newest: Option<Published>, count: usize) -> Option<Unsynced> {
    let (turns, deadline) = match &unsynced {
        Some(unsynced) => (unsynced.turns, unsynced.deadline),
        None => (0, Instant::now() + BACKGROUND_DELAY_MAX),
    };
    let state = newest.or(unsynced.map(|unsynced| unsynced.state))?;
    Some(Unsynced { state, turns: turns + count, deadline })
}

/// Returns true if the sync of all these turns may be delayed.
fn can_wait(turns: &[WrittenTurn]) -> bool {
    turns.iter().all(|turn| turn.is_background && !turn.has_outputs())
}

/// The state of the committer's thread.
pub struct Committer {
    /// Database whose log is synced.
    pub rocks: Rocks,
    /// Writer of the turns' batches.
    pub writer: Arc<BatchWriter>,
    /// Data directory, which records the last synced version.
    pub data_dir: Arc<DataDir>,
    /// Published state, which is replaced after each sync.
    pub published: Arc<ArcSwap<Published>>,
    /// Sender that announces a newer published state.
    pub news: watch::Sender<()>,
    /// Record of the time that syncs wait for the disk.
    pub stalls: Arc<Stalls>,
    /// Metrics of this process.
    pub metrics: Arc<Metrics>,
    /// Destination of the cluster map, and of answers to operators.
    pub membership: Arc<Membership>,
    /// Destination of publications.
    pub channels: Arc<Channels>,
    /// Destination of the news of keys.
    pub key_news: Arc<NewsListeners>,
    /// The clients that wait for elements.
    pub arrivals: Arc<ElementWaits>,
    /// Destination of the homes of the queue databases.
    pub queue_homes: Arc<HomeStates>,
    /// Destination of the replies that rounds carry.
    pub popped: Arc<PoppedReplies>,
    /// Destinations of the other outputs.
    pub destinations: Destinations,
}

/// Destinations of a turn's outputs.
pub struct Destinations {
    /// Messages to peers.
    pub outbox: Arc<Outbox>,
    /// Replies to clients.
    pub reply_router: ReplyRouter,
}

impl Committer {
    /// Syncs turns until the driver ends.
    ///
    /// # Errors
    /// The disk failed, or a clone of this process is running. The process must stop. Unsynced
    /// replies and messages are never released.
    pub fn run(self, turns: &Receiver<(WrittenTurn, QueueShare)>) -> anyhow::Result<()> {
        let mut unsynced = None;
        while let Some(batch) = receive(turns, unsynced.as_ref()) {
            let (batch, _shares): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            // The state may be that of a later turn, which then needs no sync of its own.
            let newest = self.writer.take_state()?;
            let is_due = batch.is_empty() || !can_wait(&batch);
            unsynced = add(unsynced, newest, batch.len());
            if let Some(Unsynced { state, .. }) = unsynced.take_if(|unsynced| is_due || unsynced.is_due()) {
                self.stalls.sync.time(|| self.sync(state.snapshot.version()))?;
                self.published.store(Arc::new(state));
                self.news.send_replace(());
            }
            let mut replies = Replies::default();
            let released = batch.into_iter().try_for_each(|turn| self.release(turn, &mut replies));
            self.destinations.reply_router.release(replies);
            released?;
        }
        Ok(())
    }

    /// Records the events of a synced turn, sends its messages, and collects its replies.
    fn release(&self, turn: WrittenTurn, replies: &mut Replies) -> anyhow::Result<()> {
        for event in turn.events {
            match event {
                Output::Waited { id, waited } => {
                    replies.waited.extend(self.membership.waits().take(id).zip(Some(waited)));
                }
                event => self.record_event(event)?,
            }
        }
        if !turn.messages.is_empty() {
            self.destinations.outbox.send(turn.messages);
        }
        if !turn.grown.is_empty() {
            self.arrivals.wake(&turn.grown);
        }
        replies.merging.extend(turn.replies);
        replies.strong.extend(turn.answers);
        replies.jobs.extend(turn.jobs);
        Ok(())
    }

    fn sync(&self, version: u64) -> anyhow::Result<()> {
        if planted().has(Bug::AnsweredUnsynced) {
            return Ok(());
        }
        let began = Instant::now();
        self.rocks.sync_wal()?;
        let took = began.elapsed();
        self.metrics.sync_seconds.record(took.as_secs_f64());
        self.stalls.record_sync(clock::mono_ms(), took.as_millis() as u64);
        self.data_dir.record_synced(version).context("cannot write the file SYNCED")
    }

    /// Logs and counts an event.
    ///
    /// # Errors
    /// The disk failed, or a clone of this process is running.
    fn record_event(&self, event: Output) -> anyhow::Result<()> {
        match event {
            Output::Quarantined { shard, error } => {
                tracing::error!(%shard, %error, "replica quarantined: a row is damaged");
                self.mark_if_corrupt(&error.to_string())?;
            }
            Output::OriginShared { shard, dot, from } => {
                anyhow::bail!(
                    "a copy of this node is running: {from:?} has sent delta {dot:?} of {shard:?}, \
                     which has this process's origin but was not made by it"
                )
            }
            Output::Misplaced { shard, dot, from } => {
                tracing::error!(%shard, ?dot, ?from, "delta refused: its keys belong to another shard");
            }
            Output::ArraysFolded { count } => self.metrics.array_folds.increment(count),
            Output::Repaired { shard, from, figures } => {
                tracing::debug!(%shard, ?from, ?figures, "replica repaired");
                self.metrics.repaired(figures);
            }
            Output::RepairAborted { shard, from } => {
                tracing::debug!(%shard, ?from, "repair aborted: the node will start another one");
                self.metrics.repairs_aborted.increment(1);
            }
            Output::Rebuilt { shard, lost: 0 } => {
                tracing::warn!(%shard, "replica rebuilt and in service again");
                self.metrics.rebuilt.increment(1);
            }
            Output::Rebuilt { shard, lost } => {
                tracing::error!(%shard, lost, "replica rebuilt and in service again, but some deltas are lost");
                self.metrics.rebuilt.increment(1);
                self.metrics.deltas_lost.increment(lost);
            }
            Output::Unread { shard, deltas } => {
                self.mark_if_corrupt(&format!("{deltas} deltas of {shard:?} are unreadable"))?;
                tracing::error!(%shard, deltas, "unreadable deltas in the log: the log now starts after them");
                self.metrics.deltas_unreadable.increment(deltas as u64);
            }
            Output::IncrementsDropped { shard, count } => {
                tracing::warn!(
                    %shard,
                    count,
                    "dropped answered increments: their counters were deleted or expired while the node that \
                     took them was away for longer than --expiry-grace"
                );
                self.metrics.increments_dropped.increment(count);
            }
            Output::KeyFloorLowered { ahead_ms } => {
                tracing::warn!(
                    ahead_s = ahead_ms / 1_000,
                    "a wrong clock had closed the idempotency keys of the future: new keys are accepted again"
                );
            }
            Output::CaughtUp => {
                tracing::info!("the node no longer waits for the dropped end of its log");
                self.data_dir.unmark(Mark::Torn)?;
            }
            Output::Diverged { shard, peer } => {
                tracing::error!(%shard, ?peer, "replica diverged: same version vector as the peer, different Merkle root");
                self.metrics.divergence.increment(1);
            }
            Output::Map(map) => {
                tracing::info!(epoch = map.epoch, members = map.members.len(), "the cluster map has changed");
                self.membership.set_map(*map);
            }
            Output::Home { shard, state } => {
                self.queue_homes.set(shard, state);
                self.destinations.outbox.set_claimed(shard, state.is_claimed);
                self.metrics.queue_homes.set(self.queue_homes.own().len() as f64);
            }
            // The round has only the name of this job. A later one may bring the reply.
            Output::KeptReply(reply) if reply.bytes.is_empty() => {}
            Output::KeptReply(reply) => self.popped.keep(reply.id, reply.bytes, clock::mono_ms()),
            Output::KeyNews(news) => self.key_news.publish(news),
            Output::Published(publication) => self.channels.deliver(&publication),
            Output::PublicationDropped(lost) => self.channels.close_missed(Some(&lost.channel), u64::MAX),
            Output::Freshness(freshness) => self.membership.set_freshness(freshness),
            Output::Commanded { id, answer } => self.membership.commands().answer(id, answer),
            Output::StrongDamaged { error } => {
                tracing::error!(%error, "a row of the strong keys is damaged");
                self.mark_if_corrupt(&error.to_string())?;
            }
            Output::Reply { .. }
            | Output::Send { .. }
            | Output::Waited { .. }
            | Output::StrongAnswer { .. }
            | Output::StrongDropped => unreachable!("these were separated before"),
        }
        Ok(())
    }

    /// Marks the data directory as damaged if RocksDB has found a corruption too.
    fn mark_if_corrupt(&self, found: &str) -> anyhow::Result<()> {
        if self.rocks.corruptions() > 0 {
            self.data_dir.mark_damaged(found).context("cannot write the file DAMAGED")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::id::OriginId;
    use meridian_core::node::{Config, Node};
    use meridian_core::store::storage::{Batch, Space};
    use std::sync::mpsc::channel;

    /// Returns the state of an empty node, under a version.
    fn state(version: u8) -> Published {
        let dir = tempfile::tempdir().expect("a directory");
        let rocks = Rocks::open(dir.path(), 1 << 20).expect("RocksDB opens");
        let config = Config::default();
        let node = Node::open(config.clone(), &rocks, OriginId(1)).expect("an empty disk opens");
        let replicas = crate::node::published::ReplicaTable::new(&node, config.shards);
        let mut batch = Batch::default();
        (0..version).for_each(|row| batch.delete(Space::Log, vec![row]));
        rocks.write_batch(&batch).expect("it is written");
        Published { snapshot: rocks.snapshot(), replicas }
    }

    #[test]
    fn background_turns_are_synced_with_another_turn_at_the_deadline_or_at_the_limit() {
        let [first, second, third, fourth] = [1, 2, 3, 4].map(state);
        // Not reached, even on a slow machine.
        let deadline = Instant::now() + Duration::from_secs(3600);
        let one = Unsynced { deadline, ..add(None, Some(first), 1).expect("a state") };
        assert!(!one.is_due());
        let two = add(Some(one), Some(second), 1).expect("a state");
        assert_eq!(
            (two.state.snapshot.version(), two.turns, two.deadline),
            (2, 2, deadline),
            "the latest state, and the deadline of the first turn"
        );
        assert!(!two.is_due());
        let unchanged = add(Some(two), None, 1).expect("a state");
        assert_eq!(unchanged.state.snapshot.version(), 2, "a turn without changes keeps the earlier state");
        let many = add(Some(unchanged), Some(third), BACKGROUND_TURNS_MAX).expect("a state");
        assert!(many.is_due(), "the limit is reached");
        let late = Unsynced { deadline: Instant::now(), ..add(None, Some(fourth), 1).expect("a state") };
        assert!(late.is_due(), "the deadline is reached");

        let background = || WrittenTurn { is_background: true, ..WrittenTurn::default() };
        assert!(can_wait(&[background(), background()]));
        assert!(!can_wait(&[background(), WrittenTurn::default()]), "a peer's delta is published soon");
        let events = vec![Output::Unread { shard: meridian_core::base::id::ShardId(0), deltas: 1 }];
        assert!(!can_wait(&[WrittenTurn { events, ..background() }]), "an event needs a sync");
    }

    #[test]
    fn unsynced_turns_are_synced_at_the_deadline_and_at_the_end() {
        let (sender, turns) = channel::<WrittenTurn>();
        let began = Instant::now();
        let unsynced = add(None, Some(state(1)), 1);
        assert!(receive(&turns, unsynced.as_ref()).is_some_and(|batch| batch.is_empty()));
        assert!(began.elapsed() >= BACKGROUND_DELAY_MAX / 2, "it waits for other turns");
        assert!(unsynced.as_ref().is_some_and(Unsynced::is_due));
        drop(sender);
        assert!(receive(&turns, unsynced.as_ref()).is_some_and(|batch| batch.is_empty()), "a last sync");
        assert!(can_wait(&[]), "no turn came");
        assert!(receive(&turns, None).is_none());
    }
}
