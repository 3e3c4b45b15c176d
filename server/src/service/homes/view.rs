//! The homes as this node sees them, for all threads.
//!
//! A job holds the view with which it began. So a view that nobody holds has no job left.

use arc_swap::ArcSwap;
use meridian_core::cluster::homes::{Fitness, HomeView};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The present views.
#[derive(Default)]
pub(in crate::service) struct Homes {
    /// The view for sending jobs to their homes.
    pub(in crate::service) routes: ArcSwap<HomeView>,
    /// The view for running jobs at this node.
    pub(in crate::service) duties: ArcSwap<Duties>,
    /// True once this node has run a job, or has passed one on to the home of a queue database.
    pub(super) has_served: AtomicBool,
    /// The last time at which the disk had room, in milliseconds.
    pub(in crate::service) had_room_ms: AtomicU64,
    /// The time until which writes wait for another home if the disk is full, in milliseconds; 0 if
    /// no node would take over.
    pub(in crate::service) holds_until_ms: AtomicU64,
}

impl Homes {
    /// Records that this node takes part in jobs, so that it hands them over when it stops.
    pub(in crate::service) fn note_job(&self) {
        // A store for each job would make all threads share a cache line that changes.
        if !self.has_served.load(Ordering::Relaxed) {
            self.has_served.store(true, Ordering::Relaxed);
        }
    }
}

/// The terms on which this node runs jobs.
#[derive(Debug, Default)]
pub(in crate::service) struct Duties {
    pub(in crate::service) view: HomeView,
    pub(in crate::service) fitness: Fitness,
    /// True while this node takes over, and jobs must wait.
    pub(in crate::service) is_taking_over: bool,
}
