//! The commands that a connection answers itself, and that wait or change more than its session.

use super::blocking::{BlockingRun, Unanswered};
use super::connection::{Connection, End};
use super::info;
use super::news::{NOT_SWITCHED, NewsDesk};
use super::session::Session;
use super::subcommands::subcommand;
use super::subscriptions::wants_events;
use super::tracking::{self, Tracking, TrackingOptions};
use meridian_redis::command::{Command, wait_arguments};
use meridian_redis::error::Error;
use meridian_redis::job::{Job, Run, Unit};
use meridian_redis::reply::{Protocol, Reply};
use std::future::pending;
use std::io;
use std::time::Duration;
use tokio::time::Instant;

impl Connection<'_> {
    /// Answers a command that the connection runs itself, after all earlier ones.
    pub(super) async fn answer(&mut self, command: &Command) -> Result<(), End> {
        let name = command.spec().name;
        let arguments = &command.words()[1..];
        let replies = match name {
            "quit" => vec![Reply::OK],
            "reset" => {
                self.session.reset();
                self.pipeline.discard();
                self.subscriptions.reset();
                self.stop_tracking();
                vec![Reply::status("RESET")]
            }
            "subscribe" | "psubscribe" | "ssubscribe" => self.subscribe(command).await?,
            "unsubscribe" | "punsubscribe" | "sunsubscribe" => {
                let confirmations = self.subscriptions.unsubscribe(command);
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
            "hello"
                if self.tracking.is_some() && arguments.first().is_some_and(|version| version == b"2") =>
            {
                vec![Reply::error("ERR client tracking needs RESP3: send CLIENT TRACKING OFF first")]
            }
            "client" => vec![self.client(command).await.unwrap_or_else(Reply::from)],
            "config" => vec![self.config(command).await.unwrap_or_else(Reply::from)],
            "info" => {
                self.count_keys(command).await;
                vec![self.session.answer(command).unwrap_or_else(Reply::from)]
            }
            _ if command.may_block() => vec![self.block(command).await?],
            "ping" | "echo" => vec![self.ping(command)],
            "wait" => vec![self.wait(command).await?.unwrap_or_else(Reply::from)],
            _ => vec![self.session.answer(command).unwrap_or_else(Reply::from)],
        };
        self.subscriptions.has_cache = self.tracking.is_some();
        self.reply(replies);
        if name == "quit" { Err(End::Early) } else { Ok(()) }
    }

    fn news(&self) -> NewsDesk<'_> {
        NewsDesk { hub: &self.session.server.news, service: self.session.service }
    }

    /// Subscribes. The connection ends if the client would miss keyspace events.
    async fn subscribe(&mut self, command: &Command) -> Result<Vec<Reply>, End> {
        let wants_events = wants_events(command);
        if wants_events {
            self.news().refresh_classes().await;
        }
        let Session { service, terms, .. } = &self.session;
        let replies = match self.session.admit() {
            Ok(caller) => self.subscriptions.subscribe(service, caller, terms, command),
            Err(error) => return Ok(vec![error.into()]),
        };
        if wants_events && !self.news().admit_subscriber().await {
            self.tally.fail(&self.session);
            return Err(End::Early);
        }
        Ok(replies)
    }

    /// Answers CLIENT.
    async fn client(&mut self, command: &Command) -> Result<Reply, Error> {
        let (name, arguments) = subcommand(command.words());
        match (name.as_str(), arguments) {
            ("tracking", [switch, options @ ..]) => {
                self.track(switch, TrackingOptions::parse(options)?).await?;
            }
            ("caching", [word]) => Tracking::except(self.tracking.as_mut(), word)?,
            ("trackinginfo", []) => return Ok(tracking::describe(self.tracking.as_ref())),
            ("getredir", []) => return Ok(Reply::Integer(if self.tracking.is_some() { 0 } else { -1 })),
            _ => return self.session.answer(command),
        }
        Ok(Reply::OK)
    }

    /// Answers CLIENT TRACKING.
    async fn track(&mut self, switch: &[u8], options: TrackingOptions) -> Result<(), Error> {
        let Session { server, service, .. } = self.session;
        if switch.eq_ignore_ascii_case(b"off") {
            self.stop_tracking();
            return Ok(());
        } else if !switch.eq_ignore_ascii_case(b"on") {
            return Err(Error::SYNTAX);
        } else if self.session.protocol != Protocol::Resp3 {
            return Err(Error::of("ERR client tracking needs RESP3: send HELLO 3 first"));
        } else if !service.node.membership().version().has_format(11) {
            return Err(NOT_SWITCHED);
        }
        let options = options.following(self.tracking.as_ref().map(|tracking| &tracking.options))?;
        self.written.keep_recent(options.is_noloop);
        if let Some(tracking) = &mut self.tracking {
            tracking.set_options(options);
        } else {
            self.news().admit_tracker().await;
            self.tracking = Some(Tracking::new(
                &server.news.tracked,
                options,
                self.session.terms.clone(),
                self.session.database,
            ));
        }
        Ok(())
    }

    /// Answers CONFIG.
    async fn config(&mut self, command: &Command) -> Result<Reply, Error> {
        match subcommand(command.words()) {
            (name, [setting, letters])
                if name == "set" && setting.eq_ignore_ascii_case(b"notify-keyspace-events") =>
            {
                self.session.server.check_open()?;
                let client = (self.session.logged_caller(), &*self.session.terms);
                self.news().set_classes(client, letters).await.map(|()| Reply::OK)
            }
            _ => {
                self.news().refresh_classes().await;
                self.session.answer(command)
            }
        }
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
