//! The thread for requests, and the display of progress.

use crate::CliError;
use crate::signals::until_signal;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Time between two lines about the progress, where there is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// A task on the thread for requests.
pub(super) type Spawned<T> = JoinHandle<Result<T, CliError>>;

/// A thread that runs tasks until this value is dropped.
pub(super) struct Background {
    handle: Handle,
    _stop: oneshot::Sender<()>,
}

impl Background {
    pub(super) fn start() -> Result<Background, CliError> {
        let failed = |error| CliError::Failed(format!("cannot start the client: {error}"));
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        thread::Builder::new().spawn(move || runtime.block_on(stopped)).map_err(failed)?;
        Ok(Background { handle, _stop: stop })
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = Result<T, CliError>> + Send + 'static,
    ) -> Spawned<T> {
        self.handle.spawn(task)
    }
}

/// Waits for the result of a task.
pub(super) async fn joined<T>(task: Spawned<T>) -> Result<T, CliError> {
    task.await.map_err(|error| CliError::Failed(format!("a request was aborted: {error}")))?
}

/// Runs `work`, and fails at SIGINT or SIGTERM. From then on these signals do not end the process.
pub(super) async fn unless_interrupted<T>(
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let ended = until_signal(async { Ok(work.await) }).await;
    let ended = ended.map_err(|error| CliError::Failed(format!("cannot handle signals: {error}")))?;
    ended.unwrap_or_else(|| Err(CliError::Failed("interrupted".into())))
}

/// Returns a display on standard error, which shows nothing unless that is a terminal.
pub(super) fn progress(verb: &'static str, total: Option<u64>) -> ProgressBar {
    let template = match total {
        Some(_) => "{msg} {human_pos} of {human_len} records, {eta} left",
        None => "{msg} {human_pos} records, {elapsed}",
    };
    let style = ProgressStyle::with_template(template).expect("the template is well formed");
    let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
    bar.with_style(style).with_message(verb).with_finish(ProgressFinish::AndClear)
}

/// Lets a display that has no terminal print a line now and then, as for the log of a job.
pub(super) fn logged(bar: ProgressBar) -> ProgressBar {
    let shown = bar.downgrade();
    let log = move || {
        loop {
            thread::park_timeout(LOG_INTERVAL);
            let Some(bar) = shown.upgrade() else { return };
            let total = bar.length().map(|total| format!(" of {total}")).unwrap_or_default();
            eprintln!("meridian: {} {}{total} records", bar.message(), bar.position());
        }
    };
    if bar.is_hidden() {
        // The command's own thread may read files for minutes without a pause.
        thread::spawn(log);
    }
    bar
}
