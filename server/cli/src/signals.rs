//! The signals that ask a command to end.

use tokio::signal::unix::{SignalKind, signal};

/// Runs `work` until it ends, or until SIGTERM or SIGINT. Returns `None` on a signal.
pub(crate) async fn until_signal<T>(
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<Option<T>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        ended = work => ended.map(Some),
        _ = terminate.recv() => Ok(None),
        _ = interrupt.recv() => Ok(None),
    }
}
