//! The limits of the store and the load on it that a seed draws.

use crate::sim::plan::{FaultKind, Options, Plan, SECOND};
use meridian_core::strong::StrongLimits;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

/// The longest time of a lease, in milliseconds.
pub(super) const LONG_TTL_MS: u64 = 8_000;

/// The values that a seed draws for the store.
#[derive(Clone, Debug)]
pub(super) struct StrongPlan {
    /// Number of clients; 0 if the store is never enabled.
    pub(super) clients: usize,
    /// A client that waits for nothing sends a request in one of this many steps.
    pub(super) idle_steps: u32,
    /// The share of the requests that only read, in percent.
    pub(super) reads_percent: u32,
    /// The shortest time of a lease, in milliseconds.
    pub(super) ttl_ms_min: u64,
    /// The time from which the operator tries to enable the store.
    pub(super) enable_us: u64,
    /// True if the operator also enables the store on single nodes, and tries to recover all the
    /// time.
    pub(super) is_hasty: bool,
    /// True if some messages arrive again seconds later.
    pub(super) has_late_duplicates: bool,
    /// True if disks become full.
    pub(super) has_full_disks: bool,
    /// True if clocks jump.
    pub(super) has_wrong_clocks: bool,
    /// Age up to which idempotency keys are accepted.
    pub(super) key_window_ms: u64,
    /// True if the limits are tiny, so that runs reach them.
    pub(super) is_tiny: bool,
    pub(super) limits: StrongLimits,
}

impl StrongPlan {
    pub(super) fn draw(rng: &mut ChaCha8Rng, plan: &Plan, options: &Options) -> StrongPlan {
        let clients = one_of(rng, if options.strong { &[3, 4, 6] } else { &[0, 2, 3, 4] });
        let is_tiny = rng.random();
        StrongPlan {
            clients,
            idle_steps: one_of(rng, if options.strong { &[1, 3] } else { &[4, 10, 20] }),
            reads_percent: one_of(rng, &[10, 30, 80]),
            ttl_ms_min: one_of(rng, &[0, 0, LONG_TTL_MS]),
            enable_us: one_of(rng, if options.strong { &[0] } else { &[0, 0, 0, 20 * SECOND] }),
            is_hasty: options.strong && rng.random_ratio(1, 3),
            has_late_duplicates: clients > 0 && plan.has(FaultKind::Duplication),
            has_full_disks: plan.has(FaultKind::FullDisk),
            has_wrong_clocks: plan.has(FaultKind::Clock),
            key_window_ms: plan.config.key_window_ms,
            is_tiny,
            limits: if is_tiny { draw_limits(rng) } else { StrongLimits::default() },
        }
    }
}

/// Draws tiny limits. The history holds the rounds of one turn, because the ledger is read from it.
fn draw_limits(rng: &mut ChaCha8Rng) -> StrongLimits {
    let default = StrongLimits::default();
    StrongLimits {
        store_bytes_max: one_of(rng, &[600, default.store_bytes_max, default.store_bytes_max]),
        lease_keys_max: one_of(rng, &[1, 2, default.lease_keys_max]),
        checkpoint_ms: 500,
        waiting_max: one_of(rng, &[1, default.waiting_max]),
        history_bytes_max: one_of(rng, &[3_000, 10_000]),
        answers_bytes_max: one_of(rng, &[300, 3_000, default.answers_bytes_max]),
        round_bytes_max: one_of(rng, &[1, 500]),
        part_bytes_max: one_of(rng, &[200, 1_000, default.part_bytes_max]),
    }
}

pub(super) fn one_of<T: Copy>(rng: &mut ChaCha8Rng, choices: &[T]) -> T {
    *choices.choose(rng).expect("not empty")
}
