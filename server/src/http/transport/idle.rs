//! The time limits that connections of both versions of HTTP share.

use crate::http::app::App;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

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
/// Time for which an idle connection stays open after the node has begun to stop. A client that
/// sends while the connection closes cannot tell whether its write was applied. So a connection
/// that is in use gets a last answer, which announces the end.
pub(super) const LAST_REQUEST_TIME: Duration = Duration::from_millis(300);

/// Waits for `activity` on an idle connection. Returns `None` if the connection must be closed
/// instead: it has been idle for too long, another connection needs its slot, or the node stops.
pub(super) async fn wait_for<T>(
    activity: impl Future<Output = T>,
    app: &App,
    stopped: &watch::Receiver<bool>,
    is_new: bool,
) -> Option<T> {
    let evicted = async {
        if is_new {
            sleep(FIRST_REQUEST_TIME).await;
        }
        app.slots.evicted().await;
    };
    let time_max = if is_new { app.limits.header_time_max } else { app.limits.idle_time_max };
    // A clone, so that the caller still sees the stop after a last request.
    let mut stopped = stopped.clone();
    let mut activity = pin!(activity);
    tokio::select! {
        biased;
        outcome = &mut activity => return Some(outcome),
        _ = stopped.changed() => {}
        () = evicted => return None,
        () = sleep(time_max) => return None,
    }
    timeout(LAST_REQUEST_TIME, activity).await.ok()
}
