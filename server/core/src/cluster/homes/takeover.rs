//! The decision whether a home must wait before it runs jobs.

use super::fitness::{Fitness, ReachedNode};
use super::ranking::HomeRanking;

/// The reason why a home waits before it runs jobs. The later one includes the earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Takeover {
    /// This node has been the home of most nodes, and another one has joined them.
    Reunion,
    /// Another node may have been the home.
    Succession,
}

impl Takeover {
    /// Returns the takeover that a change of the facts demands of a home.
    pub fn needed(
        now: &HomeRanking,
        earlier: &HomeRanking,
        fitness: Fitness,
        is_new_home: bool,
    ) -> Option<Takeover> {
        let fitness = fitness.of_data();
        let may_have_served = |rival: &&ReachedNode| match rival.fitness {
            Fitness::Off => fitness < Fitness::Current,
            theirs => theirs >= fitness.min(Fitness::Minority),
        };
        // A lost node is still reached through the others, until they lose it too.
        let is_known = |rival: &ReachedNode| {
            let is_same = |old: &ReachedNode| rival.since_ms.is_none() || rival.since_ms == old.since_ms;
            earlier.rivals().any(|old| old.id == rival.id && old.fitness >= rival.fitness && is_same(old))
        };
        let has_new_rival = !now.rivals().filter(may_have_served).all(is_known);
        if is_new_home || has_new_rival && fitness < Fitness::Current {
            Some(Takeover::Succession)
        } else {
            has_new_rival.then_some(Takeover::Reunion)
        }
    }
}
