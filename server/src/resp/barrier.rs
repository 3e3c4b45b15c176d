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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::channels::{CONFIRMATION_TIME_MAX, Topic};
    use meridian_core::base::id::NodeId;
    use meridian_redis::terms::Terms;
    use std::io::Write as _;
    use std::os::unix::net::UnixStream;
    use std::sync::mpsc;
    use std::time::Instant;
    use tokio::io::AsyncReadExt as _;

    fn get(key: &[u8]) -> Job {
        let command = Command::new(0, vec![b"GET".to_vec(), key.to_vec()]).unwrap();
        Job { units: [Unit::Command(command)].into(), terms: Terms::unlimited(0).into(), shards: None }
    }

    fn subscribe(channels: &Channels, name: &[u8]) {
        channels
            .subscribe(
                &Topic { is_pattern: false, name: name.into() },
                &Arc::default(),
                &Terms::unlimited(0).into(),
            )
            .unwrap();
    }

    #[test]
    fn a_read_waits_for_a_subscription_that_has_arrived_at_another_thread() {
        let (barrier, channels) = (&SubscriptionBarrier::default(), &Arc::new(Channels::default()));
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        thread::scope(|scope| {
            let (mut client, socket) = UnixStream::pair().unwrap();
            let (ready, is_ready) = mpsc::channel();
            socket.set_nonblocking(true).unwrap();
            let serve = async move {
                barrier.add_thread();
                let channels = channels.clone();
                let connection = tokio::spawn(async move {
                    let mut socket = tokio::net::UnixStream::from_std(socket).unwrap();
                    ready.send(()).unwrap();
                    while let Ok(name) = socket.read_u8().await {
                        subscribe(&channels, &[name]);
                    }
                });
                connection.await.unwrap();
            };
            scope.spawn(move || runtime().block_on(serve));
            is_ready.recv().unwrap();
            runtime().block_on(async {
                barrier.add_thread();
                for name in 0..=255 {
                    client.write_all(&[name]).unwrap();
                    barrier.wait(channels, &get(&[name])).await;
                    assert_eq!(channels.subscribers(&[name]), 1, "channel {name}");
                }
            });
        });
    }

    #[tokio::test]
    async fn a_read_waits_for_a_connection_that_takes_nothing_until_its_confirmation() {
        let (barrier, channels) = (SubscriptionBarrier::default(), Channels::default());
        let _silent_peer = channels.sender(NodeId(1));
        subscribe(&channels, b"earlier");
        let job = get(b"later");
        assert!(futures_util::FutureExt::now_or_never(barrier.wait(&channels, &job)).is_some());
        let (_paused, began) = (barrier.paused.clone(), Instant::now());
        barrier.wait(&channels, &job).await;
        assert!(began.elapsed() >= CONFIRMATION_TIME_MAX);
    }

    #[tokio::test]
    async fn only_keys_that_look_like_a_channel_of_some_node_wait() {
        let (here, peer) = (Channels::default(), Channels::default());
        subscribe(&peer, b"result-of-1");
        assert!(!SubscriptionBarrier::concerns(&here, &get(b"result-of-2")));
        let (changes, _) = peer.sender(NodeId(1)).next().await;
        here.receiver(NodeId(2)).apply(&changes, None).unwrap();
        let keys = ["result-of-2", "result-of-22", "session-one"];
        let waits = keys.map(|key| SubscriptionBarrier::concerns(&here, &get(key.as_bytes())));
        assert_eq!(waits, [true, false, false]);
    }
}
