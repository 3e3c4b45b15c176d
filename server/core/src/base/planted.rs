//! Planted bugs: each breaks one rule on purpose, and the model's schedules, the simulator or a
//! test with processes must notice it.
//!
//! The switch is a value in the node's configuration, so nodes in one process can have different
//! bugs. Without the feature `planted-bugs` there is no switch, and `Planted::has` is always
//! `false`.

/// True in builds with the feature `planted-bugs`. Such a binary is for tests only.
pub const PLANTED_BUGS: bool = cfg!(feature = "planted-bugs");

/// Declares the bugs, and lists them.
macro_rules! bugs {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A planted bug. Each breaks one rule that no assertion enforces.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $($(#[$doc])* $name,)*
        }

        #[cfg(feature = "planted-bugs")]
        const ALL: &[Bug] = &[$(Bug::$name,)*];
    };
}

bugs! {
    /// Replication: applies a delta before the deltas that its author had seen.
    NoCausalGate,
    /// Replication: a removal deletes all that its receiver has, instead of what its author had
    /// seen.
    RangeKillByReceiver,
    /// Replication: a node polls a restarted peer for changes since a report of its earlier run.
    MarkOutlivesRun,
    /// Replication: the age of the data counts from the arrival of a report, not from its poll.
    AgeFromArrival,
    /// Levels: a read with the level `quorum` asks one holder fewer than a majority.
    MajorityTooSmall,
    /// Levels and moves: one copy is enough for a write with the level `quorum`, and for a former
    /// holder that deletes its own.
    OneCopyIsEnough,
    /// Levels: half of the holders in a region, rounded down, are enough for `region_quorum`.
    RegionMinority,
    /// Sessions: a node answers before it has what the session has seen.
    SessionBehind,
    /// Sessions: what a session has seen counts as lost while another node still has it.
    SessionLostEarly,
    /// Levels and moves: answers to earlier questions count.
    OldAnswerCounts,
    /// Levels: a replica on an empty disk counts before it has copied the data.
    EmptyReplicaCounts,
    /// Bootstrap: an empty node takes its cluster for a new one although some nodes do not answer.
    ServesTooEarly,
    /// Readiness: a node that has started is ready without the writes that it has missed.
    ReadyWhileBehind,
    /// Replication: an answer from a truncated log claims to be complete.
    TruncationDenied,
    /// Replication: each write of an atomic batch makes a delta of its own.
    BatchSplit,
    /// Clocks: a remote timestamp advances the clock however far ahead it is.
    ClockWithoutBound,
    /// Clocks: a node that has met no peer closes idempotency keys by its own clock.
    FloorByOneClock,
    /// Clocks: idempotency keys of the future stay closed.
    FloorNeverFalls,
    /// Repair: applies deltas of other nodes while a repair is running.
    NoFreeze,
    /// Repair: takes the version vector from the source's last report instead of its snapshot.
    RepairVectorNewer,
    /// Repair: installs only some of the staged rows.
    RepairPartlyInstalled,
    /// Repair: the log claims to reach back as far as before the repair.
    LogHole,
    /// Repair: the frontier does not get what the repair brings.
    FrontierLostInRepair,
    /// Safe retries: a node applies a request although it has a receipt of it.
    RetryApplied,
    /// Pins: a node applies a write that is pinned to another one.
    PinIgnored,
    /// Pins: a node applies a write whose pin has ended.
    EndedPinApplies,
    /// Safe retries: an increment whose copies meet in a repair counts several times.
    DoublesNotSettled,
    /// Range tombstones: a restart forgets them.
    TombstoneForgotten,
    /// Range tombstones: the Merkle root is sent while removed rows are still on the disk.
    HiddenRowsInRoot,
    /// Expiry: a node decides by its own clock, instead of the cluster time.
    OwnClock,
    /// Expiry: a write to a counter, set or map does not renew the expiry time of the key.
    ExpiryNotRenewed,
    /// Expiry: a new expiry time gives a register a new timestamp.
    TouchWithNewStamp,
    /// Expiry: a node deletes expired keys without asking the other holders.
    PurgeWithoutAsking,
    /// Expiry: a write deletes a key that has expired at its node.
    WriteDeletesExpired,
    /// Expiry: a write to an expired key continues its last generation.
    GenerationReused,
    /// Expiry: `expire` writes the value of the key again.
    ExpireKeepsValue,
    /// Expiry: the slots of expired and deleted counters stay.
    SlotNotDropped,
    /// Coordinator: a voter votes for several candidates of one term.
    SecondVote,
    /// Coordinator: a voter votes for a candidate whose map is older than its own.
    OldMapElected,
    /// Coordinator: the leader commits a map that only it has accepted.
    MinorityCommits,
    /// Coordinator: a copy of a disk votes under the id of the original.
    VotesCopied,
    /// Coordinator: a node takes the map of any other cluster that it meets.
    ClustersWithoutOrder,
    /// Coordinator: members ignore the reports of a removed node.
    RemovedIgnored,
    /// Leaders: one that hands over goes on saying that it leads.
    HandoverWithoutHold,
    /// Leaders: one that hands over only resigns.
    HandoverUnannounced,
    /// Leaders: a voter that reaches no majority is offered the lead.
    HandoverToCutOff,
    /// Leaders: a witness never stands for election.
    WitnessNeverLeads,
    /// Leaders: five nodes always get five voters, even if one region then has most of them.
    RegionHoldsMajority,
    /// Strong keys: a voter votes for a candidate that lacks revisions.
    VoteIgnoresRevision,
    /// Strong keys: the leader answers reads without asking the voters.
    ReadWithoutRound,
    /// Strong keys: a voter's answer to an earlier proposal counts.
    OldAcceptCounts,
    /// Strong keys: a voter takes part although its copy lacks earlier revisions.
    AcceptWithoutCopy,
    /// Strong keys: a node installs a whole copy that is older than its own.
    OlderCopyInstalled,
    /// Strong keys: a leader keeps the deadlines of leases from its earlier term.
    OldDeadlineKept,
    /// Strong keys: a lease keeps its checkpoint when it is renewed.
    RenewalKeepsCheckpoint,
    /// Strong keys: each cluster has a store from its founding.
    EnabledAtFounding,
    /// Strong keys: a cluster gives up its store for one with a higher rank.
    MergeByRank,
    /// Strong keys: a recovery adds a constant to the revision, instead of taking the time.
    RecoveryAddsConstant,
    /// Strong keys: recoveries are ordered by their count, instead of by their time.
    RecoveriesCounted,
    /// Moves: a former holder deletes its copy although it has got something new since it asked.
    GrownCopyDeleted,
    /// Moves: a shard that returns to a node gets the origin of the earlier copy.
    OriginReused,
    /// Moves: a node that does not hold a shard any more confirms what others ask about it.
    FormerHolderConfirms,
    /// Moves: a next holder says that it has a shard before it has everything.
    FilledTooEarly,
    /// Health: a copy counts while it is still being made.
    PlannedCopyCounts,
    /// Health: a copy counts however far it is behind.
    LagIsHealthy,
    /// Plain keys: an increment replaces an integer register by a counter with its value.
    RegisterConverted,
    /// Transactions: writes stay when they should be undone.
    UndoKeepsWrites,
    /// Wipes: a slot with an increment that the wipe has not seen keeps its whole total.
    WipeKeepsTotals,
    /// Sorted sets: an increment sets the score.
    IncrementSetsScore,
    /// Sorted sets: an increment adds its own amount, so the score differs from the reply.
    IncrementUnrounded,
    /// Sorted sets: a new score leaves the increments before it.
    ScoreKeepsIncrements,
    /// Sorted sets: of concurrent scores that keep the highest, the later one wins.
    LaterScoreWins,
    /// Sorted sets: a repair does not change the order.
    RepairSkipsOrder,
    /// Sorted sets: readers use the order of members that a wipe hides.
    WipeKeepsOrder,
    /// Lists: the id of an item names neither its delta nor its time.
    ItemWithoutDot,
    /// Lists: a push takes its place from the clock alone.
    PushByClock,
    /// Queue databases: a holder promises a second run.
    PromiseToTwo,
    /// Queue databases: a holder promises at once after its start.
    PromiseAfterStart,
    /// Queue databases: a new home serves without the writes of the earlier one.
    HomeLacksWrites,
    /// Queue databases: a home answers before a majority has a write.
    HomeConfirmsAlone,
    /// Queue databases: a home needs only a majority of all holders while its region changes.
    OneMajorityInChange,
    /// Queue databases: the deltas of a unit replicate one by one.
    UnitDivided,
    /// Queue databases: a candidate without a majority does not give its promises back.
    PromisesKept,
    /// Queue databases: a home proposes the dots of a round again whose outcome is unknown.
    RoundOriginReused,
    /// Queue databases: a holder forgets its accepted round when it restarts.
    RoundInMemory,
    /// Queue databases: terms are ordered by their numbers alone.
    TermWithoutEpoch,
    /// Queue databases: a holder accepts a round without the deltas on which it depends.
    BaseIgnored,
    /// Queue databases: a new home drops the round that it has accepted.
    RoundNotRepeated,
    /// Queue databases: a new home repeats a round without its replies.
    RepliesNotRepeated,
    /// Queue databases: a read at the home does not wait for the open round.
    ReadDuringRound,
    /// Queue databases: a new home answers before a round of its term is committed.
    NoOpeningRound,
    /// Queue databases: a new disk or holder votes without copying the votes of the others.
    VoteNotCopied,
    /// Queue databases: a new disk copies votes while its forgotten answers still count.
    LostVoteAsksAtOnce,
    /// Queue databases: reads at a level and purges do not wait for open rounds.
    OpenRoundUnread,
    /// Queue databases: a holder that has switched still supports a home without rounds.
    OldHomeSupported,
    /// Queue databases: a home goes on without rounds after the switch.
    ClaimOutlivesSwitch,
    /// Queue databases: after a long script, the home goes on without new promises.
    LongRoundKeepsLease,
    /// Queue databases: a home runs a job again although it has missed a round.
    MissedRoundIgnored,
    /// Bounded counters: a decrement needs only a value that is high enough.
    SaleChecksValue,
    /// Bounded counters: a deletion does not fetch the rights of other nodes.
    DeleteWithoutRights,
    /// Bounded counters: a new or restored replica spends at once.
    SpendsUnsettled,
    /// Bounded counters: every holder takes the rights of former holders.
    TwoHeirs,
    /// Bounded counters: the heir takes rights without fetching what the others have.
    HeirAsksNobody,
    /// Bounded counters: a node goes on spending after it was removed.
    FormerHolderSpends,
    /// Bounded counters: a node that has started takes its disk's word that it is a member.
    MemberByDisk,
    /// Documents: a patch writes the members that it does not name too.
    PatchRewritesObject,
    /// Documents: an edit of an item stores the whole array.
    EditFoldsArray,
    /// Documents: the items of all bases of an array have the same names.
    BaseWithoutDot,
    /// Documents: a removal in an array leaves no mark.
    RemovalWithoutMark,
    /// Documents: an object that a path implies has the timestamp of its write.
    ImpliedObjectWins,
    /// Documents: a write leaves a slot of which its context covers a part.
    GrownSlotStays,
    /// Documents: a write does not wait for the increments that its context has seen.
    ContextNotAwaited,
    /// Documents: an update changes places that no longer have the value that was read.
    UpdateWithoutCheck,
    /// Documents: an update adds the difference of two numbers.
    UpdateAddsDifference,
    /// Documents: an update pairs the items of arrays of one length by their positions.
    PairedByPosition,
    /// Documents: an update removes an item that has moved, and inserts a copy.
    MoveCopiesItem,
    /// Placements: a node outside keeps a write for holders that it cannot reach.
    HintKeptOutside,
    /// Placements: every data node holds the shards of a placement that its map lacks.
    UnknownHeldByAll,
    /// Placements: a new one begins on all data nodes, and then moves to its regions.
    BornEverywhere,
    /// Placements: a node that comes back in another region is still a holder.
    RegionChangeKeepsShards,
    /// Placements: the logs show the whole path of a request.
    KeyInRequestLog,
    /// Channels: a publication does not wait for the writes before it.
    EarlyPublication,
    /// News of keys: a repair changes keys, and caches are not told.
    RepairUntold,
    /// Durability: a read of a damaged row answers that the key does not exist.
    AbsenceAnswered,
    /// Durability: accepts deltas of other nodes without enough free disk space.
    RoomIgnored,
    /// Durability: the server answers before it has written and synced its log.
    AnsweredUnsynced,
    /// Watches: one that is resumed begins at the end of the log.
    ResumedAtEnd,
    /// Homes: each node runs the Redis commands of its own clients.
    HomeNotShared,
    /// News of keys: the changes of other nodes have none.
    RemoteChangeUntold,
    /// Erasure: the tables are not rewritten.
    TablesNotRewritten,
    /// Tokens: a node keeps those that it has once known.
    TokenKept,
    /// Backups: an increment does not name the deleted keys.
    DeletionOmitted,
    /// Migration: the policies of buckets are not written again.
    PoliciesDropped,
    /// Options: the names of earlier releases are unknown.
    FormerNameUnknown,
}

/// The planted bug of a node, if it has one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    bug: Option<Bug>,
}

impl Planted {
    /// Plants a bug.
    #[cfg(feature = "planted-bugs")]
    pub fn bug(bug: Bug) -> Self {
        Planted { bug: Some(bug) }
    }

    /// Plants the bug with this name, like `NoCausalGate`; `None` if there is no such bug.
    #[cfg(feature = "planted-bugs")]
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().find(|bug| alloc::format!("{bug:?}") == name).map(|bug| Planted::bug(*bug))
    }

    /// Returns `None`: this build has no planted bugs.
    #[cfg(not(feature = "planted-bugs"))]
    pub fn named(_name: &str) -> Option<Self> {
        None
    }

    /// Returns true if the node has this bug.
    #[cfg(feature = "planted-bugs")]
    pub fn has(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Returns false: this build has no planted bugs.
    #[cfg(not(feature = "planted-bugs"))]
    pub const fn has(self, _bug: Bug) -> bool {
        false
    }
}
