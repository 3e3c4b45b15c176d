//! The time limits that connections of both versions of HTTP share.

use crate::http::app::App;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Interval at which the time limits of a busy connection are checked.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time that a new connection has for its handshake, and for its first request, before it counts as
/// idle. Idle connections are closed when others need their slots.
pub(super) const FIRST_REQUEST_TIME: Duration = Duration::from_secs(1);
/// Maximum time for which a client may go on sending after the last answer. Then the connection is
/// reset.
pub(in crate::http) const LINGER_TIME_MAX: Duration = Duration::from_secs(5);
/// The same limit while the node stops, and for connections that are refused.
pub(super) const LINGER_TIME_SHORT: Duration = Duration::from_millis(300);

/// Waits for `activity` on an idle connection. Returns `None` if the connection must be closed
/// instead: it has been idle for too long, another connection needs its slot, or the node stops.
pub(super) async fn wait_for<T>(
    activity: impl Future<Output = T>,
    app: &App,
    stopped: &mut watch::Receiver<bool>,
    is_new: bool,
) -> Option<T> {
    let evicted = async {
        if is_new {
            sleep(FIRST_REQUEST_TIME).await;
        }
        app.slots.evicted().await;
    };
    let time_max = if is_new { app.limits.header_time_max } else { app.limits.idle_time_max };
    tokio::select! {
        biased;
        outcome = activity => Some(outcome),
        _ = stopped.changed() => None,
        () = evicted => None,
        () = sleep(time_max) => None,
    }
}
