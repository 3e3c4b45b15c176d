//! The interface between a node and its shell: inputs, outputs, turns, and errors of an opening.

use super::{AtomicBatch, Freshness, HomeState, Members, Reply, Request, Wait, Waited};
use crate::base::id::{Dot, NodeId, OriginId, RequestId, ShardId};
use crate::base::placement_name::PlacementName;
use crate::causal::delta::Delta;
use crate::cluster::coordinator::{ClusterCommand, ClusterError, ClusterMap};
use crate::cluster::room::Room;
use crate::message::Message;
use crate::message::publication::Publication;
use crate::message::queue_round::KeptReply;
use crate::query::key_news::KeyNews;
use crate::store::storage::{Batch, StorageError};
use crate::strong::{StrongAnswer, StrongCall, StrongContent};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The time of an input, as the shell reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    /// Milliseconds since some instant before this run. Never goes back.
    pub mono_ms: u64,
    /// Milliseconds since 1970. May jump.
    pub wall_ms: u64,
}

/// An input of a node.
#[derive(Clone, Debug)]
pub enum Input {
    /// A client's request.
    Request {
        /// Comes back with the reply.
        id: RequestId,
        /// The request.
        request: Request,
    },
    /// An atomic batch of a client's requests.
    Batch {
        /// Comes back with the reply.
        id: RequestId,
        /// The requests.
        batch: AtomicBatch,
    },
    /// A client's call for strong keys or leases. It is answered once, in this turn or a later one.
    Strong {
        /// Comes back with the answer. No other call of this run has it.
        id: RequestId,
        /// The call.
        call: StrongCall,
    },
    /// Nobody waits for a call any more. It is answered at once, unless it has its answer.
    StrongCancel {
        /// The id of the call.
        id: RequestId,
    },
    /// A reader beside the node has met a damaged row of the strong store.
    StrongDamaged {
        /// The damage.
        error: StorageError,
    },
    /// The turn has no further input, and [`super::Node::wants_round`] is true. All calls so far
    /// share one round.
    Round,
    /// A peer's message.
    Message {
        /// The sender, as the connection proves.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A peer has connected. The node polls it, and sends it all new deltas from now on.
    PeerUp(NodeId),
    /// A peer has disconnected.
    PeerDown(NodeId),
    /// The node has met the cluster that it joins, or has found that there is none yet. Its
    /// bootstrap has ended.
    Joined,
    /// An operator wants the node to be ready without what it [lacks](super::Node::lack).
    StopWaiting,
    /// Time has passed.
    Tick,
    /// The members of the cluster. Deltas that all holders of a shard have may be cut off its log.
    /// Ignored by a node with a coordinator, whose map names the members.
    Members(Members),
    /// There is time for a portion of the background work ([`super::Node::has_work`]).
    Work,
    /// A replica with a damaged row may be emptied and rebuilt from peers. From then on this run
    /// makes its deltas of the shard under another origin, which the shell draws like the first
    /// one.
    Rebuild {
        /// The shard of the replica.
        shard: ShardId,
        /// 64 random bits that were never used before.
        origin: OriginId,
    },
    /// The free space of the disk, which is enough at the start. The node remembers what peers have
    /// and what does not fit, and pulls or repairs it later. (The shell refuses clients' writes
    /// itself.) Deltas of the system shard are applied in any case.
    Room(Room),
    /// True if somebody listens to [`Output::KeyNews`] from now on.
    WantKeyNews(bool),
    /// The time that syncs of the disk take, in milliseconds, if they stay slow; 0 when they are
    /// fast again. A leader with a slow disk hands its office over.
    SlowSyncs(u64),
    /// Much data is crossing the link between the leader and a voter, of which this node is one and
    /// the peer the other. So both run, and answers that are late are only delayed.
    Transferring(NodeId),
    /// An operator has changed the rate limits of the node's [`Config`](super::Config).
    RateLimits {
        /// The new limit of repairs.
        repair_bytes_per_s: u64,
        /// The new limit of moves.
        move_bytes_per_s: u64,
    },
    /// The node is about to stop. It hands its office and its homes over, and goes on voting.
    Retire,
    /// Deltas that an older database of this node still had. They are applied like a peer's, but
    /// with or without room, because no peer will send them again.
    RecoverDeltas {
        /// This node. It is named as the sender if one of the deltas is refused.
        own: NodeId,
        /// The shard of the deltas.
        shard: ShardId,
        /// The deltas that could be read, in causal order.
        deltas: Vec<Arc<Delta>>,
    },
    /// A request waits for other holders of a shard.
    Wait {
        /// Comes back with the result.
        id: RequestId,
        /// The condition and the time limit.
        wait: Wait,
    },
    /// A client needs the home of the queue databases of a shard. It counts for a minute.
    WantHome(ShardId),
    /// A command of an operator about the members of the cluster.
    Command {
        /// Comes back with the answer.
        id: RequestId,
        /// The command.
        command: ClusterCommand,
    },
    /// An operator asks for a new start of the coordinator on this node, after the majority of the
    /// voters was lost for good. The other nodes follow.
    Recover {
        /// Comes back with the answer.
        id: RequestId,
        /// True if the operator accepts that writes of strong keys may be lost.
        accepts_strong_loss: bool,
    },
    /// A reader beside the node has met a damaged row. All rows of the shard are read again, in
    /// portions.
    Check {
        /// The shard of the row.
        shard: ShardId,
    },
}

/// An action for the shell, once the turn is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The answer to a request.
    Reply {
        /// The id of the request.
        id: RequestId,
        /// The answer.
        reply: Reply,
    },
    /// The answer to a call for strong keys or leases.
    StrongAnswer {
        /// The id of the call.
        id: RequestId,
        /// The answer.
        answer: StrongAnswer,
        /// True if it need not wait for this node's disk: see [`Output::is_early`].
        is_early: bool,
    },
    /// The turn's batch gives up a copy of the strong store whose writes the cluster may lack. The
    /// shell must save the copy from the disk before it writes the batch.
    StrongDropped,
    /// A row of the strong store is damaged. The node fetches another copy, unless the row is in
    /// the history. To be logged.
    StrongDamaged {
        /// The damage.
        error: StorageError,
    },
    /// A message to a peer.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// A publication for the subscribers at this node.
    Published(Publication),
    /// A publication of a peer that this node had no memory to hold.
    PublicationDropped(Publication),
    /// The result of a wait. What this node has fetched meanwhile was published with this turn or
    /// an earlier one.
    Waited {
        /// The id of the wait.
        id: RequestId,
        /// The result.
        waited: Waited,
    },
    /// The knowledge about the home of a shard's queue databases, after each change. All data that
    /// it speaks of was published with this turn or an earlier one. It must be known to clients
    /// before the turn's messages leave.
    Home {
        /// The shard.
        shard: ShardId,
        /// The knowledge.
        state: HomeState,
    },
    /// A reply of a committed round, for a client's node that may have missed it. To be kept for a
    /// while.
    KeptReply(KeptReply),
    /// The answer to a command of an operator.
    Commanded {
        /// The id of the command.
        id: RequestId,
        /// The epoch of a map that shows the effect, or the reason why there is none.
        answer: Result<u64, ClusterError>,
    },
    /// The newest cluster map, at the start and after each change.
    Map(Box<ClusterMap>),
    /// The age of this node's data, at the start and after each report of a peer. All data that it
    /// speaks of was published with this turn or an earlier one.
    Freshness(Freshness),
    /// Another node makes deltas under this run's origin, because a running machine was cloned. The
    /// shell must stop the process. The next run draws another origin.
    OriginShared {
        /// The shard in which it was noticed.
        shard: ShardId,
        /// The delta that this run did not make.
        dot: Dot,
        /// The peer that sent it.
        from: NodeId,
    },
    /// A peer sent a delta for a shard in which its keys do not lie. It is not applied. To be
    /// logged and counted.
    Misplaced {
        /// The shard for which it came.
        shard: ShardId,
        /// The delta.
        dot: Dot,
        /// The peer that sent it.
        from: NodeId,
    },
    /// A row is damaged. The replica of the shard is out of service from now on. To be logged and
    /// counted.
    Quarantined {
        /// The shard of the replica.
        shard: ShardId,
        /// The damage.
        error: StorageError,
    },
    /// A replica was repaired. To be counted.
    Repaired {
        /// The shard of the replica.
        shard: ShardId,
        /// The source of the repair.
        from: NodeId,
        /// Figures of the repair.
        figures: Figures,
    },
    /// The changes of keys of Redis databases in this turn, in their order.
    KeyNews(Vec<KeyNews>),
    /// An edit has stored arrays of a document as one value each. To be counted.
    ArraysFolded {
        /// Their number.
        count: u64,
    },
    /// A repair was given up. Another one will follow. To be counted.
    RepairAborted {
        /// The shard of the replica.
        shard: ShardId,
        /// The source of the repair.
        from: NodeId,
    },
    /// A replica that was out of service is in service again. To be logged and counted.
    Rebuilt {
        /// The shard of the replica.
        shard: ShardId,
        /// Number of deltas that the replica had applied, and that neither a peer nor its own log
        /// could restore.
        lost: u64,
    },
    /// Deltas of the own log cannot be read. The log now begins after them. If they were retained
    /// for a rebuild, they are lost unless a peer has them. To be logged and counted.
    Unread {
        /// The shard of the log.
        shard: ShardId,
        /// Number of deltas.
        deltas: usize,
    },
    /// Increments have arrived for counters that were deleted or purged while their node was away.
    /// They do not count. To be logged and counted.
    IncrementsDropped {
        /// The shard of the counters.
        shard: ShardId,
        /// Number of increments. A repair shows only the last one of each node and counter.
        count: u64,
    },
    /// A wrong clock had closed idempotency keys of the future. They are accepted again. To be
    /// logged.
    KeyFloorLowered {
        /// The time by which the floor was ahead, in milliseconds.
        ahead_ms: u64,
    },
    /// The node has made up for the lost end of its log. Its next start is an ordinary one.
    CaughtUp,
    /// A peer with an equal version vector holds different content, because of a bug or a damaged
    /// disk. To be logged and counted.
    Diverged {
        /// The shard of the replicas.
        shard: ShardId,
        /// The peer.
        peer: NodeId,
    },
}

impl Output {
    /// True if the output may leave before its turn is durable, because it says nothing about this
    /// node's disk: a client's call on its way to the leader, or the leader's answer at a node with
    /// a slow disk. With a fast disk the answer waits, so that a stale read usually sees its write.
    /// Most messages about promises are early too.
    pub fn is_early(&self) -> bool {
        match self {
            Output::Send { message: Message::Strong(message), .. } => {
                matches!(message.content, StrongContent::Calls(_))
            }
            Output::Send { message: Message::Promise(message), .. } => message.is_early(),
            Output::StrongAnswer { is_early, .. } => *is_early,
            _ => false,
        }
    }
}

/// The result of a turn. The outputs may leave only when the batch is durable, unless they are
/// [early](Output::is_early).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    /// The changes, to be written at once.
    pub batch: Batch,
    /// The outputs, to be delivered in order once the batch is synced.
    pub outputs: Vec<Output>,
    /// The replicas whose version vector, log or status has changed, to be published with the
    /// batch.
    pub changed: BTreeSet<ShardId>,
}

/// The reason why a node does not open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The disk cannot be read.
    #[error(
        "{0}: restore a backup of the data directory, or start on an empty one and let the peers fill it"
    )]
    Storage(#[from] StorageError),
    /// The data was written by another version.
    #[error("unsupported data format {found} (supported: {known}): use the version that wrote the data")]
    FormatUnknown {
        /// The format of the data.
        found: u64,
        /// The format that this version reads.
        known: u64,
    },
    /// There is data, but the row with its format is missing.
    #[error("the data has no format, so a part of it was lost: set it aside and start on an empty directory")]
    FormatMissing,
    /// The data belongs to a cluster with another number of shards.
    #[error(
        "the data has {found} shards, but the node was told {told}: the number of shards can never change"
    )]
    ShardCount {
        /// The number of the data.
        found: u64,
        /// The number in the configuration.
        told: u16,
    },
    /// The disk holds a placement, and the node was started in another region.
    #[error(
        "this node holds data of the placement `{placement}`, which must stay in its regions: start it with \
         `--region {region}`. To move the node, first run `meridian cluster commit --placement {placement} \
         --remove NAME`"
    )]
    OtherRegion {
        /// The placement.
        placement: PlacementName,
        /// The region of the last run.
        region: String,
    },
    /// The origin was used before. The shell must draw a new one at every start.
    #[error("origin {0} was used before: an origin names one run of one node")]
    OriginUsed(OriginId),
    /// The delta logs and the count of applied deltas disagree: a part of the data is older than
    /// the rest.
    #[error("the log has {found} deltas, but {told} were applied: a part of the data was lost")]
    PartOlder {
        /// Number of deltas in the logs of all shards.
        found: u64,
        /// Number of applied deltas, as the last turn has noted it.
        told: u64,
    },
}

/// Figures of a finished repair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Number of requests, without the one that ends the repair.
    pub requests: u64,
    /// Number of fetched rows.
    pub rows: u64,
    /// Size of the fetched rows in bytes: keys and canonical contents.
    pub row_bytes: u64,
    /// Number of own rows that the source did not have.
    pub absent: u64,
    /// Number of deltas that the version vector covers through the repair.
    pub deltas: u64,
    /// Duration in milliseconds.
    pub ms: u64,
}

/// Figures of a running node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gauges {
    /// Size of the logs in bytes. Shards whose rows are not counted yet are left out.
    pub log_bytes: u64,
    /// Number of deltas that this run has cut off the logs.
    pub deltas_cut: u64,
    /// Number of peers' publications that this run had no memory to hold.
    pub publications_dropped: u64,
}
