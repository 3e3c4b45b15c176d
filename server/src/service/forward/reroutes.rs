//! Waits for cluster maps that are under way. When a shard moves to all new holders, its old ones
//! may refuse a call before its sender has heard of that, and the new ones before they have.

use std::time::Duration;
use tokio::time::sleep;

/// The first pause. Each further one is twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(8);
/// Maximum number of pauses, which take 2 s together. Then the caller gets the refusal.
const PAUSES_MAX: u8 = 8;

/// The number of times that a call has reached only nodes that do not serve its data.
#[derive(Default)]
pub(in crate::service) struct Reroutes(u8);

impl Reroutes {
    /// Pauses before the call is routed again. Returns false if it has waited long enough.
    pub(super) async fn pause(&mut self) -> bool {
        let may_wait = self.0 < PAUSES_MAX;
        if may_wait {
            sleep(PAUSE_MIN * (1 << self.0)).await;
            self.0 += 1;
        }
        may_wait
    }
}
