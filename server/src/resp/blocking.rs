//! A command that waits: it runs, and while it finds nothing, it runs again after each release.

use super::link::ClientLink;
use super::session::Session;
use super::tally::Tally;
use crate::net::pool::Reservation;
use crate::service::error::ServiceError;
use crate::service::jobs::WrittenShards;
use crate::service::waiter::{WaitAt, Waiter};
use meridian_core::base::name::Bucket;
use meridian_redis::blocking::Blocked;
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Unit};
use meridian_redis::reply::Reply;
use meridian_redis::table::Flag;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Time for which a command looks for its home, however short its timeout is.
const PATIENCE: Duration = Duration::from_millis(100);

/// The reason why a command gets no reply.
pub(super) enum Unanswered {
    /// The client has ended, or the node stops. The command has taken nothing.
    Left,
    /// The node is about to stop, and gives out no more elements.
    Stopping,
    /// The outcome of a run is unknown.
    Unknown(ServiceError),
}

/// The parts of a connection that such a command needs.
pub(super) struct BlockingRun<'a, 'c> {
    pub(super) link: &'a mut ClientLink<'c>,
    pub(super) session: &'a Session<'c>,
    pub(super) written: &'a mut WrittenShards,
    pub(super) tally: &'a mut Tally,
}

impl BlockingRun<'_, '_> {
    /// Returns the reply. The time of the wait does not count for the command.
    pub(super) async fn reply(&mut self, command: &Command) -> Result<Reply, Unanswered> {
        let began = Instant::now();
        let mut command = command.clone();
        self.tally.run_as(&Unit::Command(command.clone()));
        if let Some(query) = command.last_ids() {
            match self.run(&query, None).await? {
                Reply::Array(ids) => command = command.with_last_ids(ids),
                error => return Ok(error),
            }
        }
        // A command with invalid words has no wait, and gets its error from the home.
        let blocked = command.blocked(&Reply::NullArray);
        let deadline = blocked.as_ref().and_then(|blocked| began.checked_add(blocked.timeout?));
        let reply = self.run(&command, deadline).await?;
        let goes_on = matches!(reply, Reply::Null | Reply::NullArray)
            || command.queue().is_some() && lacks_home(&reply);
        let Some(Blocked { keys, .. }) = blocked.filter(|_| goes_on) else { return Ok(reply) };
        let mut waiter =
            Waiter::new(self.session.service, WaitAt::Home, Bucket::of_database(command.database()), keys);
        let _waiting = self.session.server.waiting.clone();
        self.session.entry.client.state().activity.is_blocked = true;
        loop {
            let is_released = self.wait(&mut waiter, deadline).await?;
            self.tally.restart();
            if let Err(error) = self.session.recheck() {
                return Ok(error.into());
            } else if !is_released {
                return Ok(Reply::NullArray);
            }
            match self.run(&command, deadline).await? {
                // A client that waits anyway need not notice a change of the home.
                Reply::Error(text) if text.starts_with("TRYAGAIN") => {}
                reply if lacks_home(&reply) => {}
                Reply::Null | Reply::NullArray => {}
                reply => return Ok(reply),
            }
        }
    }

    /// Returns true at a release or when the token has ended, and false at the deadline. Earlier
    /// replies are sent meanwhile.
    async fn wait(&mut self, waiter: &mut Waiter<'_>, deadline: Option<Instant>) -> Result<bool, Unanswered> {
        let caller = self.session.caller.as_ref().expect("a command on data has a caller");
        tokio::select! {
            biased;
            _ = left(self.link) => Err(Unanswered::Left),
            () = self.session.service.state.stopped() => Err(Unanswered::Left),
            _ = self.session.service.access.ended(caller) => Ok(true),
            () = reached(deadline) => Ok(false),
            () = waiter.released() => Ok(true),
        }
    }

    /// Runs a command once. If it finds no home until the deadline or until the client leaves, no
    /// home gets it later.
    async fn run(&mut self, command: &Command, deadline: Option<Instant>) -> Result<Reply, Unanswered> {
        let (pops, takes) = (&self.session.service.state.pops, command.spec().has(Flag::Takes));
        let _attempt = takes.then(|| pops.enter().ok_or(Unanswered::Stopping)).transpose()?;
        let mut job = Job {
            units: [Unit::Command(command.clone())].into(),
            terms: self.session.terms.clone(),
            shards: None,
        };
        let (memory, is_abandoned) = (&mut Reservation::default(), &AtomicBool::new(false));
        let mut running = pin!(self.session.service.run_job(&mut job, self.written, memory, is_abandoned));
        let given_up = async {
            // A command that finds its home at once runs in any case, as it would in Redis.
            sleep(PATIENCE).await;
            tokio::select! {
                _ = left(self.link) => {}
                () = reached(deadline) => {}
            }
        };
        let ran = tokio::select! {
            biased;
            ran = &mut running => Ok(ran),
            () = given_up => {
                is_abandoned.store(true, Ordering::Relaxed);
                // A home may have the command already, and then its reply counts.
                self.link.send_during(running).await
            }
        };
        let replies = ran.map_err(|_| Unanswered::Left)?.map_err(Unanswered::Unknown)?;
        let reply = replies.into_iter().next().expect("a job runs at least one unit");
        if takes && !matches!(reply, Reply::Null | Reply::NullArray | Reply::Error(_)) {
            pops.note_task();
        }
        Ok(reply)
    }
}

fn lacks_home(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("LOADING"))
}

/// Waits until the client has ended. Earlier replies are sent meanwhile.
async fn left(link: &mut ClientLink<'_>) -> io::Result<()> {
    while !link.has_ended() {
        link.exchange(|_| false).await?;
    }
    Ok(())
}

async fn reached(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}
