//! A node's attempt to be the home, from its first request until it gives the promises back.
//!
//! ```text
//!   Candidate -- most have promised --> TakingOver -- has their writes --> Serving --> Leaving
//! ```
//!
//! A claim whose promises run out has ended. So no other node was the home during a claim.

use super::express::Express;
use super::holder::{HolderFacts, are_majorities};
use super::office::HomeOffice;
use super::promiser::TENURE_MS;
use super::tenure::Tenure;
use crate::base::id::NodeId;
use crate::cluster::coordinator::QueueMajority;
use crate::cluster::room::Room;
use crate::message::promise::PromiseRequest;
use alloc::collections::{BTreeMap, BTreeSet};

/// Time between two requests of a home, and of a node that lacks promises, in milliseconds.
const RENEW_MS: u64 = 500;
const RETRY_MS: u64 = 100;
/// Maximum number of open waits for copies. Further deltas share the next one.
const WAITS_MAX: usize = 64;

/// The state of a claim.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    /// The time of the first request, in milliseconds.
    pub(super) began_ms: u64,
    /// The majority that the claim needs. When that of the cluster changes, the claim ends.
    pub(super) majority: QueueMajority,
    /// The last request.
    pub(super) request: PromiseRequest,
    /// The last promise of each holder: the time of its request, and true if the holder is fit.
    promises: BTreeMap<NodeId, (u64, bool)>,
    /// The free space that each holder has told last, and that which a majority has.
    rooms: BTreeMap<NodeId, Room>,
    pub(super) room: Room,
    /// True if a holder has connected since the last request.
    pub(super) has_newcomer: bool,
    /// True if the claim has replaced one that ran out during a long round, which it must commit.
    pub(super) follows_long_round: bool,
    /// The last holder that was fit to take over. It may seem behind while the home leaves, because
    /// the last deltas wait for the home's disk.
    pub(super) successor: Option<NodeId>,
    /// The end of the claim unless more promises arrive, in milliseconds.
    until_ms: u64,
    phase: ClaimPhase,
    /// Number of open waits, and the number of deltas that the last wait for copies covers.
    waits: usize,
    awaited: Option<u64>,
    confirmed: Option<u64>,
    pub(super) express: Express,
    /// The term and the rounds; `None` before the switch to format 11.
    pub(super) office: Option<HomeOffice>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClaimPhase {
    Candidate,
    TakingOver,
    Serving,
    /// The home begins no request, and waits for the copies of the others until this time.
    Leaving(u64),
}

/// A wait that a home needs.
pub(super) enum HomeWait {
    /// Until it has what a majority has.
    Newest,
    /// Until a majority has what it has.
    Copied,
}

impl Claim {
    /// Begins with a first request.
    pub(super) fn new(request: PromiseRequest, majority: QueueMajority) -> Claim {
        Claim {
            began_ms: request.asked_ms,
            majority,
            request,
            promises: BTreeMap::new(),
            rooms: BTreeMap::new(),
            room: Room::Enough,
            has_newcomer: false,
            follows_long_round: false,
            successor: None,
            until_ms: request.asked_ms + TENURE_MS,
            phase: ClaimPhase::Candidate,
            waits: 0,
            awaited: None,
            confirmed: None,
            express: Express::default(),
            office: request.has_rounds.then(HomeOffice::default),
        }
    }

    pub(super) fn is_home(&self) -> bool {
        self.phase != ClaimPhase::Candidate
    }

    pub(super) fn has_run_out(&self, now_ms: u64) -> bool {
        now_ms >= self.until_ms
    }

    pub(super) fn admits(&self, now_ms: u64) -> bool {
        self.tenure().is_some_and(|tenure| tenure.admits(now_ms))
    }

    /// True if no round is open.
    pub(super) fn is_idle(&self) -> bool {
        self.office.as_ref().is_none_or(HomeOffice::is_idle)
    }

    /// True if writes are kept without a round.
    pub(super) fn writes_at_once(&self) -> bool {
        self.office.as_ref().is_none_or(HomeOffice::writes_alone)
    }

    /// Takes note that a round has ended. The first one ends the takeover.
    pub(super) fn open(&mut self) {
        if self.phase == ClaimPhase::TakingOver {
            self.phase = ClaimPhase::Serving;
        }
    }

    /// True if this home has copied all earlier writes to the majority that counts since an epoch.
    pub(super) fn has_copied(&self, majority_since: u64) -> bool {
        // The base of the first round is all that the replica had.
        let has_copied =
            if self.office.is_some() { self.tenure().is_some() } else { self.confirmed.is_some() };
        has_copied && self.request.majority_since == majority_since
    }

    /// Returns the tenure, once the home has served.
    pub(super) fn tenure(&self) -> Option<Tenure> {
        let is_open = self.phase == ClaimPhase::Serving;
        let tenure = Tenure {
            id: self.began_ms,
            until_ms: self.until_ms,
            is_open,
            has_rounds: self.office.is_some(),
            confirmed: self.confirmed,
            room: self.room,
        };
        (is_open || matches!(self.phase, ClaimPhase::Leaving(_))).then_some(tenure)
    }

    /// Returns the next request, if one is due.
    pub(super) fn ask(&mut self, holders_since: u64, deltas: u64, now_ms: u64) -> Option<PromiseRequest> {
        let is_safe = self.is_home() && self.until_ms >= now_ms + TENURE_MS - 2 * RENEW_MS;
        if holders_since != self.request.holders_since {
            self.promises.clear();
        } else if !self.has_newcomer
            && now_ms < self.request.asked_ms + if is_safe { RENEW_MS } else { RETRY_MS }
        {
            return None;
        }
        self.has_newcomer = false;
        let (is_home, lacks_room) = (self.is_home(), self.room != Room::Enough);
        self.request =
            PromiseRequest { asked_ms: now_ms, holders_since, deltas, is_home, lacks_room, ..self.request };
        Some(self.request)
    }

    /// Counts a promise. Each of the `electorates` must have a majority.
    pub(super) fn count(
        &mut self,
        from: NodeId,
        request: PromiseRequest,
        is_fit: bool,
        electorates: &[BTreeSet<NodeId>],
        now_ms: u64,
    ) {
        assert!(!self.has_run_out(now_ms), "a promise renews a claim that has ended");
        let is_asked = (self.began_ms..=self.request.asked_ms).contains(&request.asked_ms);
        if !is_asked || request.holders_since != self.request.holders_since {
            return;
        }
        let known = self.promises.entry(from).or_insert((request.asked_ms, is_fit));
        *known = (*known).max((request.asked_ms, is_fit));
        let has_majorities = |asked_ms: &u64| {
            are_majorities(electorates, |node| {
                self.promises.get(&node).is_some_and(|(at_ms, _)| at_ms >= asked_ms)
            })
        };
        if let Some(asked_ms) =
            self.promises.values().map(|(asked_ms, _)| *asked_ms).filter(has_majorities).max()
        {
            self.until_ms = self.until_ms.max(asked_ms + TENURE_MS);
            if !self.is_home() {
                self.phase = ClaimPhase::TakingOver;
            }
        }
    }

    /// Takes the free space of a holder. One that is reached and has not told it counts as free.
    pub(super) fn note_room(
        &mut self,
        from: NodeId,
        room: Room,
        electorates: &[BTreeSet<NodeId>],
        is_reached: impl Fn(NodeId) -> bool,
    ) {
        self.rooms.insert(from, room);
        let has = |node, room| is_reached(node) && self.rooms.get(&node).is_none_or(|told| *told <= room);
        let common = Room::ALL.into_iter().find(|room| are_majorities(electorates, |node| has(node, *room)));
        self.room = common.unwrap_or(self.room);
    }

    /// Iterates over the holders that have promised at some time.
    pub(super) fn promisers(&self) -> impl Iterator<Item = NodeId> {
        self.promises.keys().copied()
    }

    /// Moves the end of the claim without new promises. Only a planted bug does that.
    pub(super) fn prolong(&mut self, now_ms: u64) {
        self.until_ms = now_ms + TENURE_MS;
    }

    /// Iterates over the holders that have promised lately, each with true if it is fit.
    pub(super) fn supporters(&self, now_ms: u64) -> impl Iterator<Item = (NodeId, bool)> {
        let recent = self.promises.iter().filter(move |(_, (asked_ms, _))| now_ms < asked_ms + 2 * RENEW_MS);
        recent.map(|(node, (_, is_fit))| (*node, *is_fit))
    }

    /// Begins to leave, or goes on with it. Returns true when no reply waits any more, or has
    /// waited too long.
    pub(super) fn leave(&mut self, deltas: u64, now_ms: u64) -> bool {
        if self.phase == ClaimPhase::Serving {
            self.phase = ClaimPhase::Leaving(now_ms + TENURE_MS);
        } else if self.follows_long_round && !self.is_leaving() {
            // No other holder has that round yet, and its clients wait.
            return now_ms >= self.began_ms + TENURE_MS;
        }
        let has_replies = if self.office.is_some() { !self.is_idle() } else { self.confirmed < Some(deltas) };
        !matches!(self.phase, ClaimPhase::Leaving(until_ms) if now_ms < until_ms && has_replies)
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.phase, ClaimPhase::Leaving(_))
    }

    /// Returns the wait to begin for a replica with this many deltas, and counts it as open.
    /// `lacks_base` is true if a holder cannot accept the open round without earlier deltas.
    pub(super) fn next_wait(&mut self, deltas: u64, lacks_base: bool) -> Option<HomeWait> {
        let has_fetched = self.office.as_ref().is_some_and(|office| office.has_fetched);
        let wait = match self.phase {
            ClaimPhase::Candidate => None,
            ClaimPhase::TakingOver if !has_fetched => (self.waits == 0).then_some(HomeWait::Newest),
            // Only express deltas follow from this wait.
            _ if has_fetched && (!lacks_base || self.waits > 0 || self.is_idle()) => None,
            _ if self.awaited >= Some(deltas) || self.waits == WAITS_MAX => None,
            _ => {
                self.awaited = Some(deltas);
                Some(HomeWait::Copied)
            }
        };
        self.waits += usize::from(wait.is_some());
        wait
    }

    /// Takes the end of a wait that began with this many deltas.
    pub(super) fn waited(&mut self, deltas: u64, is_met: bool, now_ms: u64) {
        self.waits = self.waits.checked_sub(1).expect("each wait of a claim is counted");
        if !is_met || self.has_run_out(now_ms) {
            return;
        }
        if let Some(office) = &mut self.office {
            office.has_fetched = true;
        } else if self.phase == ClaimPhase::TakingOver {
            self.phase = ClaimPhase::Serving;
        } else {
            self.confirmed = self.confirmed.max(Some(deltas));
        }
    }
}

impl HolderFacts<'_> {
    /// Returns the holder to which a home should hand over now.
    pub(super) fn successor(&self, claim: &Claim) -> Option<NodeId> {
        let fit = claim.supporters(self.now_ms).filter(|(_, is_fit)| *is_fit && claim.tenure().is_some());
        let best = fit.map(|(node, _)| node).min_by_key(|node| self.rank(*node))?;
        (!self.can_serve || !self.is_well || self.rank(best).0 < self.rank(self.own).0).then_some(best)
    }
}
