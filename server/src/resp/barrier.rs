//! The wait of a command for the subscriptions that were sent before it on other connections.
//!
//! Celery subscribes to the name of a result's key, and reads that key without waiting for the
//! confirmation. If the read overtook the subscription, it could miss the value and the message.

use crate::node::channels::Channels;
use futures_util::future::join_all;
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Unit};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use tokio::runtime::Handle;
use tokio::task::yield_now;

/// Maximum number of times that a command lets the other connections run. Then it goes ahead of
/// the subscriptions that are still unread.
const ROUNDS_MAX: usize = 16;

/// The threads and connections at which a subscription may be unread.
#[derive(Default)]
pub(super) struct SubscriptionBarrier {
    runtimes: Mutex<HashMap<ThreadId, Handle>>,
    /// A connection holds a clone of this while it waits for a confirmation and reads nothing.
    pub(super) paused: Arc<()>,
}

impl SubscriptionBarrier {
    /// Takes note that this thread serves connections.
    pub(super) fn add_thread(&self) {
        self.runtimes().entry(thread::current().id()).or_insert_with(Handle::current);
    }

    /// True if a job must [wait](SubscriptionBarrier::wait).
    pub(super) fn concerns(channels: &Channels, job: &Job) -> bool {
        channels.resemble(read_keys(job))
    }

    /// Waits until the subscriptions that have arrived are taken, and the peers know those to the
    /// names of the keys that a job reads.
    pub(super) async fn wait(&self, channels: &Channels, job: &Job) {
        self.take_arrived(channels).await;
        if Arc::strong_count(&self.paused) > 1 {
            channels.confirmed().await;
            self.take_arrived(channels).await;
        }
        if channels.has_unconfirmed(read_keys(job)) {
            channels.confirmed().await;
        }
    }

    /// Lets all connections read. A long pipeline of subscriptions needs several rounds.
    async fn take_arrived(&self, channels: &Channels) {
        for _ in 0..ROUNDS_MAX {
            let version = channels.version();
            // A runtime resumes a task that yields after it has polled its sockets, and has run
            // their tasks. Tokio does not promise that order, so a test of the Redis port holds it.
            let rounds = join_all(self.runtimes().values().map(|runtime| runtime.spawn(yield_now())));
            let is_stopping = rounds.await.iter().any(Result::is_err);
            if is_stopping || channels.version() == version {
                return;
            }
        }
    }

    fn runtimes(&self) -> MutexGuard<'_, HashMap<ThreadId, Handle>> {
        self.runtimes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read_keys(job: &Job) -> impl Iterator<Item = &Vec<u8>> {
    let commands = job.units.iter().flat_map(Unit::commands);
    commands.filter(|command| !command.spec().writes()).flat_map(Command::keys)
}
