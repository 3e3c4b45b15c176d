//! One connection: it takes the requests that have arrived, runs them as a job, and sends the
//! replies in their order. An unknown outcome closes it. An idle one stays.

use super::barrier::SubscriptionBarrier;
use super::blocking::{BlockingRun, Unanswered};
use super::clients::Activity;
use super::dispatch::dispatch;
use super::holdings::Holdings;
use super::info;
use super::link::ClientLink;
use super::pipeline::Pipeline;
use super::session::{self, Session};
use super::subscriptions::Subscriptions;
use super::tally::Tally;
use crate::net::Socket;
use crate::net::pool::Reservation;
use crate::node::channels::CONFIRMATION_TIME_MAX;
use crate::service::error::ServiceError;
use crate::service::jobs::WrittenShards;
use meridian_redis::codec::{REQUEST_BYTES_MAX, Words};
use meridian_redis::command::{Command, wait_arguments};
use meridian_redis::error::Error;
use meridian_redis::job::{Job, Run, Unit};
use meridian_redis::reply::{Protocol, Reply};
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, mem};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

/// Maximum size of a command before `AUTH`, in bytes. A longer one closes the connection.
const GREETING_BYTES_MAX: usize = 16 << 10;
/// Bytes of unsent replies from which messages stay with the subscriptions.
const UNSENT_MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Number of requests after which other connections get a turn.
const REQUESTS_AT_ONCE_MAX: usize = 256;

/// The reason why a connection ends.
enum End {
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

/// Serves a client until its connection ends. One that needs a token must send it by
/// `greeting_end`.
pub(super) async fn serve(socket: Socket, session: Session<'_>, greeting_end: Instant) {
    let mut connection = Connection {
        link: ClientLink::new(socket, Holdings::new(&session.service.requests, &session.service.replies)),
        session,
        pipeline: Pipeline::default(),
        subscriptions: Subscriptions::default(),
        written: WrittenShards::default(),
        tally: Tally::new(),
    };
    let unwelcome = connection.session.until_unwelcome(greeting_end);
    let (aliases, mut changes) =
        (connection.session.aliases, connection.session.service.node.membership().watch_aliases());
    let end = tokio::select! {
        biased;
        // The client's numbers mean other databases now, and it may hold a lock in one.
        _ = async { changes.wait_for(|now| *now != aliases).await.is_ok() } => End::Early,
        Err(end) = connection.run() => end,
        () = unwelcome => End::Idle,
    };
    connection.tally.record(&connection.session, connection.link.traffic);
    drop(connection.subscriptions);
    match end {
        End::Idle => connection.link.close_idle().await,
        End::Early => connection.link.close().await,
        End::Broken => {}
    }
}

struct Connection<'a> {
    link: ClientLink<'a>,
    session: Session<'a>,
    pipeline: Pipeline,
    subscriptions: Subscriptions,
    written: WrittenShards,
    tally: Tally,
}

impl Connection<'_> {
    async fn run(&mut self) -> Result<std::convert::Infallible, End> {
        let service = self.session.service;
        let mut stopped = pin!(service.state.stopped());
        loop {
            self.take_requests().await?;
            self.show_activity();
            if self.subscriptions.is_unsettled() {
                Box::pin(self.settle()).await?;
            }
            if self.link.has_ended() {
                self.link.send_until(0).await?;
                return Err(End::Idle);
            }
            self.link.count_requests(self.pipeline.held());
            if self.subscriptions.count() > 0 {
                tokio::select! {
                    biased;
                    () = &mut stopped => return Err(End::Idle),
                    waited = Box::pin(self.wait_for_message()) => waited?,
                }
            } else {
                let client = &self.session.entry.client;
                let show = |unsent| {
                    client.unsent_bytes.store(unsent, Ordering::Relaxed);
                    false
                };
                tokio::select! {
                    biased;
                    () = &mut stopped => return Err(End::Idle),
                    exchanged = self.link.exchange(show) => exchanged?,
                }
            }
        }
    }

    /// Waits until the peers know the subscriptions. For a limited time it takes further requests
    /// meanwhile, because a client may rely on a subscription before its confirmation.
    async fn settle(&mut self) -> Result<(), End> {
        let began = Instant::now();
        while began.elapsed() < CONFIRMATION_TIME_MAX && !self.link.has_ended() {
            self.link.count_requests(self.pipeline.held());
            tokio::select! {
                biased;
                () = self.subscriptions.settle() => break,
                received = self.link.receive() => received?,
            }
            self.take_requests().await?;
            self.show_activity();
        }
        self.pause_until_settled().await;
        Ok(())
    }

    /// Waits until the peers know the subscriptions, and takes no request meanwhile.
    async fn pause_until_settled(&mut self) {
        if self.subscriptions.is_unsettled() {
            let _paused = self.session.server.barrier.paused.clone();
            self.subscriptions.settle().await;
        }
    }

    /// Waits for bytes of the client, or for a message.
    async fn wait_for_message(&mut self) -> Result<(), End> {
        let Connection { link, session, subscriptions, .. } = self;
        let has_room = link.unsent() < UNSENT_MESSAGE_BYTES_MAX;
        let message = async {
            if has_room {
                return subscriptions.next().await;
            }
            subscriptions.overrun().await;
            None
        };
        let caller = session.caller.as_ref().expect("a subscriber has a caller");
        let checked = session.service.access.recheck(caller);
        let denial = async {
            match checked {
                Ok(()) => session.service.access.ended(caller).await,
                Err(denial) => denial,
            }
        };
        let is_relieved = |unsent| {
            session.entry.client.unsent_bytes.store(unsent, Ordering::Relaxed);
            !has_room && unsent < UNSENT_MESSAGE_BYTES_MAX
        };
        tokio::select! {
            biased;
            denial = denial => {
                link.reply(session::refusal(&denial, "NOAUTH").into(), session.protocol);
                return Err(End::Early);
            }
            exchanged = link.exchange(is_relieved) => exchanged?,
            message = message => {
                let message = message.ok_or(End::Broken)?;
                // The token may have ended during the wait. The next wait reports that.
                if session.service.access.recheck(caller).is_ok() {
                    link.reply(message, session.protocol);
                }
            }
        }
        Ok(())
    }

    /// Answers all requests that have arrived.
    async fn take_requests(&mut self) -> Result<(), End> {
        for taken in (1..=REQUESTS_AT_ONCE_MAX).cycle() {
            let bytes_max =
                if self.session.caller.is_some() { REQUEST_BYTES_MAX } else { GREETING_BYTES_MAX };
            match self.link.request(bytes_max) {
                Ok(Some(words)) => self.take(words).await?,
                Ok(None) if self.pipeline.is_empty() => return Ok(()),
                // More may arrive while replies are sent.
                Ok(None) => self.finish().await?,
                Err(error) => {
                    self.finish().await?;
                    return Err(self.fail(&format!("ERR Protocol error: {error}")));
                }
            }
            if self.pipeline.is_full() {
                self.finish().await?;
                self.relieve().await?;
            }
            if taken == REQUESTS_AT_ONCE_MAX {
                yield_now().await;
            }
        }
        unreachable!("the turns never end")
    }

    /// Sends replies while the client takes them, once the peers know its subscriptions.
    async fn relieve(&mut self) -> io::Result<()> {
        self.pause_until_settled().await;
        self.link.relieve().await
    }

    fn fail(&mut self, error: &str) -> End {
        self.link.reply(Reply::error(error), self.session.protocol);
        End::Early
    }

    /// Runs the commands that wait, and adds their replies to the output.
    async fn finish(&mut self) -> Result<(), End> {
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
    fn give_up(&mut self, error: &ServiceError) -> End {
        tracing::debug!(error = error.problem.detail, "closing a Redis connection: the outcome is unknown");
        self.tally.fail(&self.session);
        End::Early
    }

    /// Takes the next reply of the pipeline.
    fn next_reply(&mut self, replies: &mut impl Iterator<Item = Reply>) -> Option<Reply> {
        let Connection { link, session, pipeline, subscriptions, .. } = self;
        pipeline.next_reply(replies, |command| match command.spec().name {
            name @ ("unsubscribe" | "punsubscribe") => {
                let confirmations = subscriptions.unsubscribe(name == "punsubscribe", &command.words()[1..]);
                let messages = subscriptions.take_all().into_iter().filter(|_| session.recheck().is_ok());
                messages.for_each(|message| link.reply(message, session.protocol));
                confirmations
            }
            _ => vec![session.answer(command).unwrap_or_else(Reply::from)],
        })
    }

    /// Counts the requests that are answered.
    fn record(&mut self) {
        if self.tally.has_answers() {
            self.tally.record(&self.session, mem::take(&mut self.link.traffic));
        }
    }

    /// Updates the line of this connection in CLIENT LIST.
    fn show_activity(&self) {
        let client = &self.session.entry.client;
        client.unsent_bytes.store(self.link.unsent(), Ordering::Relaxed);
        client.state().activity = Activity {
            last: self.tally.last,
            database: self.session.database,
            protocol: self.session.protocol,
            channels: self.subscriptions.count() - self.subscriptions.patterns(),
            patterns: self.subscriptions.patterns(),
            queued: self.pipeline.queued(),
            queued_bytes: self.pipeline.held(),
            input_bytes: self.link.untaken(),
            inbox: self.subscriptions.inbox(),
            is_blocked: false,
        };
    }

    /// Takes a request. A command on data only joins the pipeline.
    async fn take(&mut self, words: Words) -> Result<(), End> {
        let (database, units) = (self.pipeline.database(&self.session), self.pipeline.units.len());
        self.tally.open(database, &words);
        let command = Command::new(database, words).inspect(|command| self.tally.identify(command));
        let has_subscriptions = self.subscriptions.count() > 0;
        match command
            .and_then(|command| dispatch(command, &self.session, &mut self.pipeline, has_subscriptions))
        {
            Ok(None) => self.pipeline.units.get(units).into_iter().for_each(|unit| self.tally.run_as(unit)),
            Ok(Some(command)) => {
                self.finish().await?;
                if let Some(wait) = self.session.take_rate_wait() {
                    Box::pin(self.wait_for_rate(wait)).await?;
                }
                self.tally.restart();
                self.show_activity();
                Box::pin(self.answer(&command)).await?;
                if self.link.unsent() > UNSENT_MESSAGE_BYTES_MAX {
                    self.relieve().await?;
                }
            }
            Err(error) => self.pipeline.refuse(error),
        }
        let Some(wait) = self.session.take_rate_wait() else { return Ok(()) };
        Box::pin(self.wait_for_rate(wait)).await
    }

    /// Delays a command that is beyond its token's rate, and then runs the pipeline.
    async fn wait_for_rate(&mut self, wait: Duration) -> Result<(), End> {
        self.relieve().await?;
        tokio::select! {
            () = sleep(wait) => {}
            () = self.session.service.state.stopped() => return Err(End::Early),
        }
        self.session.recheck().map_err(|_| End::Early)?;
        self.finish().await
    }

    /// Answers a command that the connection runs itself, after all earlier ones.
    async fn answer(&mut self, command: &Command) -> Result<(), End> {
        let service = self.session.service;
        let name = command.spec().name;
        let arguments = &command.words()[1..];
        let replies = match name {
            "quit" => vec![Reply::OK],
            "reset" => {
                self.session.reset();
                self.pipeline.discard();
                self.subscriptions.reset();
                vec![Reply::status("RESET")]
            }
            "subscribe" | "psubscribe" => match self.session.admit() {
                Ok(caller) => self.subscriptions.subscribe(service, caller, name == "psubscribe", arguments),
                Err(error) => vec![error.into()],
            },
            "unsubscribe" | "punsubscribe" => {
                let confirmations = self.subscriptions.unsubscribe(name == "punsubscribe", arguments);
                let messages = self.subscriptions.take_all();
                // The messages may be newer than the last check of the token.
                if let Err(error) = self.session.recheck() {
                    self.reply(vec![error.into()]);
                    return Err(End::Early);
                }
                messages.into_iter().chain(confirmations).collect()
            }
            "auth" | "hello"
                if self.subscriptions.count() > 0 && (name == "auth" || info::names(arguments, "auth")) =>
            {
                vec![Reply::error("ERR a subscriber cannot change its token: unsubscribe first")]
            }
            "info" => {
                self.count_keys(command).await;
                vec![self.session.answer(command).unwrap_or_else(Reply::from)]
            }
            _ if command.may_block() => vec![self.block(command).await?],
            "ping" | "echo" => vec![self.ping(command)],
            "wait" => vec![self.wait(command).await?.unwrap_or_else(Reply::from)],
            _ => vec![self.session.answer(command).unwrap_or_else(Reply::from)],
        };
        self.reply(replies);
        if name == "quit" { Err(End::Early) } else { Ok(()) }
    }

    /// Answers a command that may wait for an element.
    async fn block(&mut self, command: &Command) -> Result<Reply, End> {
        let Connection { link, session, written, tally, .. } = self;
        let reply = BlockingRun { link, session, written, tally }.reply(command).await;
        session.service.metrics.redis_commands.increment(1);
        match reply {
            Ok(reply) => Ok(reply),
            Err(Unanswered::Left) => Err(End::Idle),
            // A client that was closed now would connect to this node again.
            Err(Unanswered::Stopping) => {
                link.relieve().await?;
                session.service.state.stopped().await;
                Err(End::Idle)
            }
            Err(Unanswered::Unknown(error)) => Err(self.give_up(&error)),
        }
    }

    /// Renews the count of the keys, if an INFO needs that.
    fn count_keys(&self, info: &Command) -> impl Future<Output = ()> {
        let (Session { server, service, .. }, arguments) = (&self.session, &info.words()[1..]);
        async move {
            if info::wants(arguments, "Keyspace") && server.check_open().is_ok() {
                server.keyspace.refresh(service, info::names(arguments, "keyspace")).await;
            }
        }
    }

    /// Adds the replies to such a command to the output.
    fn reply(&mut self, replies: Vec<Reply>) {
        self.tally.answer(replies.last().expect("each command has a reply"), &self.session);
        self.record();
        replies.into_iter().for_each(|reply| self.link.reply(reply, self.session.protocol));
    }

    /// Answers PING and ECHO without the home.
    fn ping(&self, command: &Command) -> Reply {
        let Session { service, protocol, terms, .. } = &self.session;
        if let Err(error) = service.check_ready() {
            return Reply::error(format!("LOADING {}", error.problem.detail));
        }
        let mut run = Run::new(Job {
            units: [Unit::Command(command.clone())].into(),
            terms: terms.clone(),
            shards: None,
        });
        service.read_step(&mut run);
        let is_subscriber = self.subscriptions.count() > 0 && *protocol == Protocol::Resp2;
        match run.replies.pop().expect("the command has a reply") {
            Reply::Status(_) if is_subscriber => Reply::Array(vec![Reply::bulk("pong"), Reply::bulk("")]),
            text @ Reply::Bulk(_) if is_subscriber => Reply::Array(vec![Reply::bulk("pong"), text]),
            reply => reply,
        }
    }

    /// Answers WAIT. It ends the connection if the client leaves or the node stops meanwhile.
    async fn wait(&mut self, command: &Command) -> Result<Result<Reply, Error>, End> {
        let (wanted, timeout_ms) = match self.session.admit().and_then(|_| wait_arguments(command.words())) {
            Ok(arguments) => arguments,
            Err(error) => return Ok(Err(error)),
        };
        let _waiting = self.session.server.waiting.clone();
        self.session.entry.client.state().activity.is_blocked = true;
        let deadline =
            Instant::now().checked_add(Duration::from_millis(timeout_ms)).filter(|_| timeout_ms > 0);
        let Connection { link, session: Session { service, .. }, written, .. } = self;
        let left = async {
            while !link.has_ended() {
                link.exchange(|_| false).await?;
            }
            // A client that has only finished sending gets the answer to a short wait.
            if timeout_ms > 0 && timeout_ms <= 60_000 { pending().await } else { io::Result::Ok(()) }
        };
        tokio::select! {
            count = service.wait_for_replicas(written, wanted, deadline) => Ok(Ok(Reply::count(count))),
            _ = left => Err(End::Broken),
            () = service.state.stopped() => Err(End::Idle),
        }
    }
}
