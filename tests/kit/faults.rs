//! The planted bugs of the engine and of its shell. The schedules and the simulator must notice
//! each of them.

use meridian_core::base::planted::{Bug, Planted};
use std::fmt;
use std::str::FromStr;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// In the engine.
    Engine(Bug),
    /// In the shell: delivers outputs before the batch is synced.
    SyncSkipped,
    /// In the shell: delivers outputs although the sync has failed.
    SyncErrorIgnored,
    /// In the shell: a watcher goes on after a repair as if it had been told of everything.
    FeedSkipsRepair,
    /// In the shell: an increment has no key of a shard whose log cannot tell the changes.
    IncrementSkipsRepair,
    /// In the machines: the clocks of a queue database's holders differ by 8 s.
    ClocksApart,
    /// In a client: it takes another pin although an attempt may have been applied.
    PinChanged,
}

/// The planted bugs that the schedules or the simulator notice, with their names on the command
/// line.
pub const FAULTS: [(&str, Fault); 130] = [
    ("no-causal-gate", Fault::Engine(Bug::NoCausalGate)),
    ("range-kill-by-receiver", Fault::Engine(Bug::RangeKillByReceiver)),
    ("age-from-arrival", Fault::Engine(Bug::AgeFromArrival)),
    ("majority-too-small", Fault::Engine(Bug::MajorityTooSmall)),
    ("one-copy-is-enough", Fault::Engine(Bug::OneCopyIsEnough)),
    ("region-minority", Fault::Engine(Bug::RegionMinority)),
    ("session-behind", Fault::Engine(Bug::SessionBehind)),
    ("session-lost-early", Fault::Engine(Bug::SessionLostEarly)),
    ("empty-replica-counts", Fault::Engine(Bug::EmptyReplicaCounts)),
    ("serves-too-early", Fault::Engine(Bug::ServesTooEarly)),
    ("ready-while-behind", Fault::Engine(Bug::ReadyWhileBehind)),
    ("mark-outlives-run", Fault::Engine(Bug::MarkOutlivesRun)),
    ("batch-split", Fault::Engine(Bug::BatchSplit)),
    ("truncation-denied", Fault::Engine(Bug::TruncationDenied)),
    ("clock-without-bound", Fault::Engine(Bug::ClockWithoutBound)),
    ("floor-by-one-clock", Fault::Engine(Bug::FloorByOneClock)),
    ("floor-never-falls", Fault::Engine(Bug::FloorNeverFalls)),
    ("no-freeze", Fault::Engine(Bug::NoFreeze)),
    ("repair-vector-newer", Fault::Engine(Bug::RepairVectorNewer)),
    ("repair-partly-installed", Fault::Engine(Bug::RepairPartlyInstalled)),
    ("log-hole", Fault::Engine(Bug::LogHole)),
    ("frontier-lost-in-repair", Fault::Engine(Bug::FrontierLostInRepair)),
    ("retry-applied", Fault::Engine(Bug::RetryApplied)),
    ("pin-ignored", Fault::Engine(Bug::PinIgnored)),
    ("ended-pin-applies", Fault::Engine(Bug::EndedPinApplies)),
    ("pin-changed", Fault::PinChanged),
    ("doubles-not-settled", Fault::Engine(Bug::DoublesNotSettled)),
    ("tombstone-forgotten", Fault::Engine(Bug::TombstoneForgotten)),
    ("hidden-rows-in-root", Fault::Engine(Bug::HiddenRowsInRoot)),
    ("absence-answered", Fault::Engine(Bug::AbsenceAnswered)),
    ("room-ignored", Fault::Engine(Bug::RoomIgnored)),
    ("planned-copy-counts", Fault::Engine(Bug::PlannedCopyCounts)),
    ("lag-is-healthy", Fault::Engine(Bug::LagIsHealthy)),
    ("own-clock", Fault::Engine(Bug::OwnClock)),
    ("expiry-not-renewed", Fault::Engine(Bug::ExpiryNotRenewed)),
    ("touch-with-new-stamp", Fault::Engine(Bug::TouchWithNewStamp)),
    ("purge-without-asking", Fault::Engine(Bug::PurgeWithoutAsking)),
    ("write-deletes-expired", Fault::Engine(Bug::WriteDeletesExpired)),
    ("generation-reused", Fault::Engine(Bug::GenerationReused)),
    ("expire-keeps-value", Fault::Engine(Bug::ExpireKeepsValue)),
    ("slot-not-dropped", Fault::Engine(Bug::SlotNotDropped)),
    ("second-vote", Fault::Engine(Bug::SecondVote)),
    ("minority-commits", Fault::Engine(Bug::MinorityCommits)),
    ("votes-copied", Fault::Engine(Bug::VotesCopied)),
    ("clusters-without-order", Fault::Engine(Bug::ClustersWithoutOrder)),
    ("removed-ignored", Fault::Engine(Bug::RemovedIgnored)),
    ("grown-copy-deleted", Fault::Engine(Bug::GrownCopyDeleted)),
    ("origin-reused", Fault::Engine(Bug::OriginReused)),
    ("old-answer-counts", Fault::Engine(Bug::OldAnswerCounts)),
    ("former-holder-confirms", Fault::Engine(Bug::FormerHolderConfirms)),
    ("filled-too-early", Fault::Engine(Bug::FilledTooEarly)),
    ("vote-ignores-revision", Fault::Engine(Bug::VoteIgnoresRevision)),
    ("read-without-round", Fault::Engine(Bug::ReadWithoutRound)),
    ("old-accept-counts", Fault::Engine(Bug::OldAcceptCounts)),
    ("accept-without-copy", Fault::Engine(Bug::AcceptWithoutCopy)),
    ("older-copy-installed", Fault::Engine(Bug::OlderCopyInstalled)),
    ("old-deadline-kept", Fault::Engine(Bug::OldDeadlineKept)),
    ("renewal-keeps-checkpoint", Fault::Engine(Bug::RenewalKeepsCheckpoint)),
    ("handover-without-hold", Fault::Engine(Bug::HandoverWithoutHold)),
    ("handover-unannounced", Fault::Engine(Bug::HandoverUnannounced)),
    ("handover-to-cut-off", Fault::Engine(Bug::HandoverToCutOff)),
    ("witness-never-leads", Fault::Engine(Bug::WitnessNeverLeads)),
    ("region-holds-majority", Fault::Engine(Bug::RegionHoldsMajority)),
    ("enabled-at-founding", Fault::Engine(Bug::EnabledAtFounding)),
    ("merge-by-rank", Fault::Engine(Bug::MergeByRank)),
    ("recovery-adds-constant", Fault::Engine(Bug::RecoveryAddsConstant)),
    ("recoveries-counted", Fault::Engine(Bug::RecoveriesCounted)),
    ("undo-keeps-writes", Fault::Engine(Bug::UndoKeepsWrites)),
    ("wipe-keeps-totals", Fault::Engine(Bug::WipeKeepsTotals)),
    ("register-converted", Fault::Engine(Bug::RegisterConverted)),
    ("early-publication", Fault::Engine(Bug::EarlyPublication)),
    ("repair-untold", Fault::Engine(Bug::RepairUntold)),
    ("increment-sets-score", Fault::Engine(Bug::IncrementSetsScore)),
    ("increment-unrounded", Fault::Engine(Bug::IncrementUnrounded)),
    ("score-keeps-increments", Fault::Engine(Bug::ScoreKeepsIncrements)),
    ("later-score-wins", Fault::Engine(Bug::LaterScoreWins)),
    ("repair-skips-order", Fault::Engine(Bug::RepairSkipsOrder)),
    ("wipe-keeps-order", Fault::Engine(Bug::WipeKeepsOrder)),
    ("item-without-dot", Fault::Engine(Bug::ItemWithoutDot)),
    ("push-by-clock", Fault::Engine(Bug::PushByClock)),
    ("promise-to-two", Fault::Engine(Bug::PromiseToTwo)),
    ("promise-after-start", Fault::Engine(Bug::PromiseAfterStart)),
    ("home-lacks-writes", Fault::Engine(Bug::HomeLacksWrites)),
    ("one-majority-in-change", Fault::Engine(Bug::OneMajorityInChange)),
    ("home-confirms-alone", Fault::Engine(Bug::HomeConfirmsAlone)),
    ("unit-divided", Fault::Engine(Bug::UnitDivided)),
    ("promises-kept", Fault::Engine(Bug::PromisesKept)),
    ("round-origin-reused", Fault::Engine(Bug::RoundOriginReused)),
    ("round-in-memory", Fault::Engine(Bug::RoundInMemory)),
    ("term-without-epoch", Fault::Engine(Bug::TermWithoutEpoch)),
    ("base-ignored", Fault::Engine(Bug::BaseIgnored)),
    ("round-not-repeated", Fault::Engine(Bug::RoundNotRepeated)),
    ("replies-not-repeated", Fault::Engine(Bug::RepliesNotRepeated)),
    ("no-opening-round", Fault::Engine(Bug::NoOpeningRound)),
    ("vote-not-copied", Fault::Engine(Bug::VoteNotCopied)),
    ("lost-vote-asks-at-once", Fault::Engine(Bug::LostVoteAsksAtOnce)),
    ("read-during-round", Fault::Engine(Bug::ReadDuringRound)),
    ("open-round-unread", Fault::Engine(Bug::OpenRoundUnread)),
    ("old-home-supported", Fault::Engine(Bug::OldHomeSupported)),
    ("claim-outlives-switch", Fault::Engine(Bug::ClaimOutlivesSwitch)),
    ("long-round-keeps-lease", Fault::Engine(Bug::LongRoundKeepsLease)),
    ("missed-round-ignored", Fault::Engine(Bug::MissedRoundIgnored)),
    ("clocks-apart", Fault::ClocksApart),
    ("sale-checks-value", Fault::Engine(Bug::SaleChecksValue)),
    ("delete-without-rights", Fault::Engine(Bug::DeleteWithoutRights)),
    ("spends-unsettled", Fault::Engine(Bug::SpendsUnsettled)),
    ("two-heirs", Fault::Engine(Bug::TwoHeirs)),
    ("heir-asks-nobody", Fault::Engine(Bug::HeirAsksNobody)),
    ("former-holder-spends", Fault::Engine(Bug::FormerHolderSpends)),
    ("member-by-disk", Fault::Engine(Bug::MemberByDisk)),
    ("patch-rewrites-object", Fault::Engine(Bug::PatchRewritesObject)),
    ("edit-folds-array", Fault::Engine(Bug::EditFoldsArray)),
    ("base-without-dot", Fault::Engine(Bug::BaseWithoutDot)),
    ("removal-without-mark", Fault::Engine(Bug::RemovalWithoutMark)),
    ("implied-object-wins", Fault::Engine(Bug::ImpliedObjectWins)),
    ("grown-slot-stays", Fault::Engine(Bug::GrownSlotStays)),
    ("context-not-awaited", Fault::Engine(Bug::ContextNotAwaited)),
    ("update-without-check", Fault::Engine(Bug::UpdateWithoutCheck)),
    ("update-adds-difference", Fault::Engine(Bug::UpdateAddsDifference)),
    ("paired-by-position", Fault::Engine(Bug::PairedByPosition)),
    ("move-copies-item", Fault::Engine(Bug::MoveCopiesItem)),
    ("hint-kept-outside", Fault::Engine(Bug::HintKeptOutside)),
    ("unknown-held-by-all", Fault::Engine(Bug::UnknownHeldByAll)),
    ("born-everywhere", Fault::Engine(Bug::BornEverywhere)),
    ("region-change-keeps-shards", Fault::Engine(Bug::RegionChangeKeepsShards)),
    ("key-in-request-log", Fault::Engine(Bug::KeyInRequestLog)),
    ("sync-skipped", Fault::SyncSkipped),
    ("sync-error-ignored", Fault::SyncErrorIgnored),
    ("feed-skips-repair", Fault::FeedSkipsRepair),
    ("increment-skips-repair", Fault::IncrementSkipsRepair),
];

impl Fault {
    /// Returns the switch for a node's configuration.
    pub fn planted(self) -> Planted {
        match self {
            Fault::Engine(bug) => Planted::bug(bug),
            _ => Planted::default(),
        }
    }

    /// Returns true if only requests for strong keys show the bug.
    pub fn is_strong(self) -> bool {
        matches!(
            self,
            Fault::Engine(
                Bug::VoteIgnoresRevision
                    | Bug::ReadWithoutRound
                    | Bug::OldAcceptCounts
                    | Bug::AcceptWithoutCopy
                    | Bug::OlderCopyInstalled
                    | Bug::OldDeadlineKept
                    | Bug::RenewalKeepsCheckpoint
                    | Bug::HandoverWithoutHold
                    | Bug::HandoverUnannounced
                    | Bug::HandoverToCutOff
                    | Bug::WitnessNeverLeads
                    | Bug::RegionHoldsMajority
                    | Bug::EnabledAtFounding
                    | Bug::MergeByRank
                    | Bug::RecoveryAddsConstant
                    | Bug::RecoveriesCounted
            )
        )
    }

    /// Returns true if only clients of Redis show the bug.
    pub fn is_redis(self) -> bool {
        matches!(
            self,
            Fault::Engine(
                Bug::RegisterConverted
                    | Bug::UndoKeepsWrites
                    | Bug::WipeKeepsTotals
                    | Bug::EarlyPublication
                    | Bug::RepairUntold
                    | Bug::IncrementSetsScore
                    | Bug::IncrementUnrounded
                    | Bug::ScoreKeepsIncrements
                    | Bug::LaterScoreWins
                    | Bug::RepairSkipsOrder
                    | Bug::WipeKeepsOrder
                    | Bug::ItemWithoutDot
                    | Bug::PushByClock
            )
        )
    }

    /// Returns true if only clients of a queue database show the bug.
    pub fn is_of_queues(self) -> bool {
        matches!(
            self,
            Fault::Engine(
                Bug::PromiseToTwo
                    | Bug::PromiseAfterStart
                    | Bug::HomeLacksWrites
                    | Bug::HomeConfirmsAlone
                    | Bug::OneMajorityInChange
                    | Bug::UnitDivided
                    | Bug::PromisesKept
                    | Bug::RoundOriginReused
                    | Bug::RoundInMemory
                    | Bug::TermWithoutEpoch
                    | Bug::BaseIgnored
                    | Bug::RoundNotRepeated
                    | Bug::RepliesNotRepeated
                    | Bug::NoOpeningRound
                    | Bug::VoteNotCopied
                    | Bug::LostVoteAsksAtOnce
                    | Bug::ReadDuringRound
                    | Bug::OpenRoundUnread
                    | Bug::OldHomeSupported
                    | Bug::ClaimOutlivesSwitch
                    | Bug::LongRoundKeepsLease
                    | Bug::MissedRoundIgnored
            ) | Fault::ClocksApart
        )
    }

    /// Returns true if only bounded counters or documents show the bug.
    pub fn is_of_shop(self) -> bool {
        matches!(
            self,
            Fault::Engine(
                Bug::SaleChecksValue
                    | Bug::DeleteWithoutRights
                    | Bug::SpendsUnsettled
                    | Bug::TwoHeirs
                    | Bug::HeirAsksNobody
                    | Bug::FormerHolderSpends
                    | Bug::MemberByDisk
                    | Bug::PatchRewritesObject
                    | Bug::EditFoldsArray
                    | Bug::BaseWithoutDot
                    | Bug::RemovalWithoutMark
                    | Bug::ImpliedObjectWins
                    | Bug::GrownSlotStays
                    | Bug::ContextNotAwaited
                    | Bug::UpdateWithoutCheck
                    | Bug::UpdateAddsDifference
                    | Bug::PairedByPosition
                    | Bug::MoveCopiesItem
            )
        )
    }

    /// Returns true if only writes with pins show the bug.
    pub fn is_of_pins(self) -> bool {
        matches!(self, Fault::Engine(Bug::PinIgnored | Bug::EndedPinApplies) | Fault::PinChanged)
    }

    /// Returns true if only keys in a placement show the bug.
    pub fn is_of_placements(self) -> bool {
        matches!(
            self,
            Fault::Engine(
                Bug::HintKeptOutside
                    | Bug::UnknownHeldByAll
                    | Bug::BornEverywhere
                    | Bug::RegionChangeKeepsShards
                    | Bug::KeyInRequestLog
            )
        )
    }

    /// Returns true if the simulator notices the bug. The others need a write in the moment in
    /// which a copy is given up, two coordinators that decide in the same epoch, or several faults
    /// within one change of a queue database's home. That is too rare there: tests of the engine
    /// have them.
    pub fn is_for_simulator(self) -> bool {
        !matches!(
            self,
            Fault::Engine(
                Bug::GrownCopyDeleted
                    | Bug::FormerHolderConfirms
                    | Bug::OneMajorityInChange
                    | Bug::PromiseAfterStart
                    | Bug::TermWithoutEpoch
                    | Bug::NoOpeningRound
                    | Bug::LostVoteAsksAtOnce
                    | Bug::OldHomeSupported
            )
        )
    }

    /// Returns true if the schedules can notice the bug. Their disks are never full, and never fail
    /// to sync, their shell names the members, their nodes follow their own clocks, and their
    /// clients send no batches and no idempotency keys, and do not ask for consistency levels.
    /// Their model leaves the moment of a purge to the engine.
    pub fn is_for_schedules(self) -> bool {
        let is_other = matches!(
            self,
            Fault::SyncErrorIgnored
                | Fault::FeedSkipsRepair
                | Fault::IncrementSkipsRepair
                | Fault::Engine(
                    Bug::AgeFromArrival
                        | Bug::MajorityTooSmall
                        | Bug::OneCopyIsEnough
                        | Bug::RegionMinority
                        | Bug::OldAnswerCounts
                        | Bug::SessionBehind
                        | Bug::SessionLostEarly
                        | Bug::EmptyReplicaCounts
                        | Bug::ServesTooEarly
                        | Bug::ReadyWhileBehind
                        | Bug::RoomIgnored
                        | Bug::PlannedCopyCounts
                        | Bug::LagIsHealthy
                        | Bug::OwnClock
                        | Bug::FloorByOneClock
                        | Bug::FloorNeverFalls
                        | Bug::PurgeWithoutAsking
                        | Bug::SlotNotDropped
                        | Bug::BatchSplit
                        | Bug::RetryApplied
                        | Bug::DoublesNotSettled
                        | Bug::SecondVote
                        | Bug::MinorityCommits
                        | Bug::VotesCopied
                        | Bug::ClustersWithoutOrder
                        | Bug::RemovedIgnored
                        | Bug::FilledTooEarly
                )
        );
        !is_other
            && !self.is_strong()
            && !self.is_redis()
            && !self.is_of_queues()
            && !self.is_of_shop()
            && !self.is_of_pins()
            && !self.is_of_placements()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, _) = FAULTS.iter().find(|(_, fault)| fault == self).expect("all are listed");
        f.write_str(name)
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = || FAULTS.map(|(name, _)| name).join(", ");
        let found = FAULTS.iter().find(|(name, _)| *name == text);
        found.map(|(_, fault)| *fault).ok_or_else(|| format!("no such bug; there are {}", known()))
    }
}
