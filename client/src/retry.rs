//! The rules for retries, and the pauses between them.
//!
//! - A request that was not applied is sent again, if another node or a later time may help.
//! - A request that may have been applied is sent again if a second time leaves the same result, or
//!   if it has an idempotency key.
//! - A request beyond the rate limit of its token waits. It does not go to the next node.

use crate::transport::Failure;
use meridian_api::error::{Code, Outcome};
use std::time::Duration;

/// The pause after all endpoints have been tried once.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Returns true if a request can be sent again after this failure.
pub(crate) fn is_safe_again(is_repeatable: bool, failure: &Failure) -> bool {
    failure.is_transient && (failure.outcome == Outcome::NotApplied || is_repeatable)
}

/// Returns the pause before a request that exceeded its rate limit is sent again; `None` for other
/// failures. `spread` is that of [`pause`].
pub(crate) fn rate_limit_pause(failure: &Failure, spread: f64) -> Option<Duration> {
    let is_limited = failure.code() == Some(Code::RateLimited);
    (is_limited && failure.outcome == Outcome::NotApplied)
        .then(|| failure.retry_after.unwrap_or(PAUSE_MAX) + pause(1, spread))
}

/// Returns the pause after a round. The first round is 1. `spread` from 0 to 1 shortens the pause
/// by up to half, so that clients do not retry at the same moment.
pub(crate) fn pause(round: u32, spread: f64) -> Duration {
    let longest = PAUSE_MIN.saturating_mul(1 << round.saturating_sub(1).min(10)).min(PAUSE_MAX);
    longest.mul_f64(1.0 - spread / 2.0)
}

/// Returns the pause before an update begins again. It doubles from at most 10 ms to 640 ms.
pub(crate) fn conflict_pause(round: u32, spread: f64) -> Duration {
    Duration::from_millis(5 << round.min(7)).mul_f64(1.0 - spread / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::{Method, Request};
    use crate::transport::unanswered;

    #[test]
    fn only_safe_requests_are_sent_again() {
        let unanswered = unanswered(&Request::new(Method::POST, "/"), "");
        let failure = |is_transient, outcome| Failure { outcome, is_transient, ..unanswered.clone() };
        use Outcome::{Applied, NotApplied, Unknown};
        for (is_repeatable, is_transient, outcome, expected) in [
            (false, true, NotApplied, true),
            (true, true, NotApplied, true),
            (false, true, Unknown, false),
            (false, true, Applied, false),
            (true, true, Unknown, true),
            (true, true, Applied, true),
            (true, false, NotApplied, false),
            (true, false, Unknown, false),
        ] {
            let is = is_safe_again(is_repeatable, &failure(is_transient, outcome));
            assert_eq!(is, expected, "{is_repeatable} {is_transient} {outcome:?}");
        }
    }

    #[test]
    fn pauses_double_up_to_a_second_and_are_spread() {
        let ms: Vec<u128> = (1..8).map(|round| pause(round, 0.0).as_millis()).collect();
        assert_eq!(ms, [50, 100, 200, 400, 800, 1000, 1000]);
        assert_eq!(pause(1, 1.0).as_millis(), 25);
    }
}
