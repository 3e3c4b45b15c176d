//! One connection: it runs the commands that wait as a job, and sends the replies in their order.
//! An unknown outcome closes it.

use super::barrier::SubscriptionBarrier;
use super::clients::Activity;
use super::info;
use super::link::ClientLink;
use super::pipeline::Pipeline;
use super::session::Session;
use super::subscriptions::{Subscriptions, TopicKind};
use super::tally::Tally;
use super::tracking::Tracking;
use crate::net::pool::Reservation;
use crate::service::error::ServiceError;
use crate::service::jobs::WrittenShards;
use futures_util::FutureExt as _;
use meridian_redis::command::Command;
use meridian_redis::job::Job;
use meridian_redis::reply::{Protocol, Reply};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, mem};

/// The reason why a connection ends.
pub(super) enum End {
    /// The client has ended, or the node stops.
    Idle,
    /// The replies so far are the last ones, although the client may send more.
    Early,
    /// Nothing more can be sent.
    Broken,
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> End {
        tracing::debug!(%error, "a Redis connection has failed");
        End::Broken
    }
}

/// The state of a connection.
pub(super) struct Connection<'a> {
    pub(super) link: ClientLink<'a>,
    pub(super) session: Session<'a>,
    pub(super) pipeline: Pipeline,
    pub(super) subscriptions: Subscriptions,
    pub(super) written: WrittenShards,
    pub(super) tally: Tally,
    /// The client's cache, while it tracks keys.
    pub(super) tracking: Option<Tracking<'a>>,
}

impl Connection<'_> {
    /// Waits until the peers know the subscriptions, and takes no request meanwhile.
    pub(super) async fn pause_until_settled(&mut self) {
        if self.subscriptions.is_unsettled() {
            let _paused = self.session.server.barrier.paused.clone();
            self.subscriptions.settle().await;
        }
    }

    /// Sends replies while the client takes them, once the peers know its subscriptions.
    pub(super) async fn relieve(&mut self) -> io::Result<()> {
        self.pause_until_settled().await;
        self.link.relieve().await
    }

    /// Runs the commands that wait, and adds their replies to the output.
    pub(super) async fn finish(&mut self) -> Result<(), End> {
        let service = self.session.service;
        let mut replies = Vec::new().into_iter();
        let mut memory = Reservation::default();
        loop {
            let protocol = self.session.protocol;
            while let Some(reply) = self.next_reply(&mut replies) {
                self.tally.answer(&reply, &self.session);
                if reply.is_long() {
                    Box::pin(self.link.long_reply(reply, protocol)).await?;
                } else {
                    self.link.reply(reply, protocol);
                }
            }
            self.link.count_replies(mem::take(&mut memory))?;
            self.link.count_requests(self.pipeline.bytes());
            self.record();
            if self.pipeline.units.is_empty() {
                return Ok(());
            } else if self.link.unsent() > 0 {
                self.relieve().await?;
            }
            self.track_reads();
            let units = mem::take(&mut self.pipeline.units);
            let mut job = Job { units, terms: self.session.terms.clone(), shards: None };
            if SubscriptionBarrier::concerns(service.node.channels(), &job) {
                Box::pin(self.session.server.barrier.wait(service.node.channels(), &job)).await;
            }
            let ran = self
                .link
                .send_during(pin!(service.run_job(
                    &mut job,
                    &mut self.written,
                    &mut memory,
                    &AtomicBool::new(false)
                )))
                .await?;
            let ran = ran.map_err(|error| self.give_up(&error))?;
            service.metrics.redis_commands.increment(ran.len() as u64);
            self.pipeline.units = job.units;
            for info in self.pipeline.infos_of_exec() {
                Box::pin(self.count_keys(info)).await;
            }
            replies = ran.into_iter();
        }
    }

    /// Ends the connection after a job whose outcome is unknown.
    pub(super) fn give_up(&mut self, error: &ServiceError) -> End {
        tracing::debug!(error = error.problem.detail, "closing a Redis connection: the outcome is unknown");
        self.tally.fail(&self.session);
        End::Early
    }

    /// Takes the next reply of the pipeline.
    fn next_reply(&mut self, replies: &mut impl Iterator<Item = Reply>) -> Option<Reply> {
        let Connection { link, session, pipeline, subscriptions, .. } = self;
        pipeline.next_reply(replies, |command| match command.spec().name {
            "unsubscribe" | "punsubscribe" | "sunsubscribe" => {
                let confirmations = subscriptions.unsubscribe(command);
                let messages = subscriptions.take_all().into_iter().filter(|_| session.recheck().is_ok());
                messages.for_each(|message| link.reply(message, session.protocol));
                confirmations
            }
            _ => vec![session.answer(command).unwrap_or_else(Reply::from)],
        })
    }

    /// Counts the requests that are answered.
    pub(super) fn record(&mut self) {
        if self.tally.has_answers() {
            self.tally.record(&self.session, mem::take(&mut self.link.traffic));
        }
    }

    /// Updates the line of this connection in CLIENT LIST.
    pub(super) fn show_activity(&self) {
        let client = &self.session.entry.client;
        client.unsent_bytes.store(self.link.unsent(), Ordering::Relaxed);
        client.state().activity = Activity {
            last: self.tally.last,
            database: self.session.database,
            protocol: self.session.protocol,
            channels: self.subscriptions.count_of(TopicKind::Channel),
            patterns: self.subscriptions.count_of(TopicKind::Pattern),
            shard_channels: self.subscriptions.count_of(TopicKind::Shard),
            is_tracking: self.tracking.is_some(),
            queued: self.pipeline.queued(),
            queued_bytes: self.pipeline.held(),
            input_bytes: self.link.untaken(),
            inbox: self.subscriptions.inbox(),
            is_blocked: false,
        };
    }

    /// Renews the count of the keys, if an INFO needs that.
    pub(super) fn count_keys(&self, info: &Command) -> impl Future<Output = ()> {
        let (Session { server, service, database, .. }, arguments) = (&self.session, &info.words()[1..]);
        async move {
            if info::wants(arguments, "Keyspace") && server.check_open().is_ok() {
                server.keyspace.refresh(service, info::names(arguments, "keyspace"), *database).await;
            }
        }
    }

    /// Tracks the keys that the next command or job reads, if the client has a cache.
    pub(super) fn track_reads(&mut self) {
        if let Some(tracking) = &mut self.tracking {
            self.link.due_push = Some(tracking.begin_job().fuse());
        }
    }

    /// Ends the tracking, also the push that is due after a delay.
    pub(super) fn stop_tracking(&mut self) {
        (self.tracking, self.link.due_push) = (None, None);
        self.written.keep_recent(false);
    }

    /// Adds the invalidations for the client's cache to the output. No job may be under way.
    pub(super) fn send_invalidations(&mut self) {
        self.link.due_push = None;
        let Some(tracking) = &mut self.tracking else { return };
        let terms = self.session.recheck().is_ok().then_some(&self.session.terms);
        for push in tracking.take_pushes(terms, &self.written, self.pipeline.has_queued()) {
            self.link.reply(push, Protocol::Resp3);
        }
    }
}
