//! The life of a connection: it takes the requests that have arrived, and waits for further ones,
//! for messages and for invalidations. An idle one stays.

use super::connection::{Connection, End};
use super::dispatch::dispatch;
use super::holdings::Holdings;
use super::link::ClientLink;
use super::pipeline::Pipeline;
use super::session::{self, Session};
use super::subscriptions::Subscriptions;
use super::tally::{self, Tally};
use super::tracking::Tracking;
use crate::net::Socket;
use crate::node::channels::CONFIRMATION_TIME_MAX;
use crate::service::jobs::WrittenShards;
use meridian_redis::codec::{ProtocolError, REQUEST_BYTES_MAX, Words};
use meridian_redis::command::Command;
use meridian_redis::reply::Reply;
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

/// Maximum size of a command before `AUTH`, in bytes. A longer one closes the connection.
const GREETING_BYTES_MAX: usize = 16 << 10;
/// Bytes of unsent replies from which messages stay with the subscriptions.
const UNSENT_MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Number of requests after which other connections get a turn.
const REQUESTS_AT_ONCE_MAX: usize = 256;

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
        tracking: None,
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
    drop((connection.subscriptions, connection.tracking));
    match end {
        End::Idle => connection.link.close_idle().await,
        End::Early => connection.link.close().await,
        End::Broken => {}
    }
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
            } else if self.tracking.is_some() {
                tokio::select! {
                    biased;
                    () = &mut stopped => return Err(End::Idle),
                    waited = Box::pin(self.wait_for_invalidation()) => waited?,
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

    /// Waits for bytes of the client, or for a message.
    async fn wait_for_message(&mut self) -> Result<(), End> {
        let Connection { link, session, subscriptions, tracking, .. } = self;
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
            () = invalidation(tracking.as_ref().filter(|_| has_room)) => {}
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

    /// Waits for bytes of the client, or for an invalidation that it has room for.
    async fn wait_for_invalidation(&mut self) -> Result<(), End> {
        let has_room = self.link.unsent() < UNSENT_MESSAGE_BYTES_MAX;
        tokio::select! {
            biased;
            exchanged = self.link.exchange(|unsent| !has_room && unsent < UNSENT_MESSAGE_BYTES_MAX) => exchanged?,
            () = invalidation(self.tracking.as_ref().filter(|_| has_room)) => {}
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
                Ok(None) if self.pipeline.is_empty() => {
                    self.send_invalidations();
                    return Ok(());
                }
                // More may arrive while replies are sent.
                Ok(None) => self.finish().await?,
                Err(error) => {
                    self.finish().await?;
                    return Err(self.fail(&error));
                }
            }
            if self.pipeline.is_full() {
                self.finish().await?;
                self.relieve().await?;
            }
            // A client that never stops sending must hear of changes too.
            if self.tracking.is_some() && self.pipeline.is_empty() {
                self.send_invalidations();
            }
            if taken == REQUESTS_AT_ONCE_MAX {
                yield_now().await;
            }
        }
        unreachable!("the turns never end")
    }

    fn fail(&mut self, error: &ProtocolError) -> End {
        let text = format!("ERR Protocol error: {error}");
        if matches!(error, ProtocolError::TooLarge(_)) && self.session.caller.is_some() {
            tally::report_large(&self.session, "", "", &text);
        }
        self.link.reply(Reply::error(text), self.session.protocol);
        End::Early
    }

    /// Takes a request. A command on data only joins the pipeline.
    async fn take(&mut self, words: Words) -> Result<(), End> {
        let (database, units) = (self.pipeline.database(&self.session), self.pipeline.units.len());
        self.tally.open(database, &words);
        let command = Command::new(database, words).inspect(|command| self.tally.identify(command));
        if let Some(tracking) = &mut self.tracking {
            tracking.note(command.as_ref().ok(), self.pipeline.is_in_multi());
        }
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
                self.track_reads();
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
        self.track_reads();
        let turn = pin!(sleep(wait));
        tokio::select! {
            waited = self.link.send_during(turn) => waited?,
            () = self.session.service.state.stopped() => return Err(End::Early),
        }
        self.session.recheck().map_err(|_| End::Early)?;
        self.finish().await
    }
}

async fn invalidation(tracking: Option<&Tracking<'_>>) {
    match tracking {
        Some(tracking) => tracking.filled().await,
        None => pending().await,
    }
}
