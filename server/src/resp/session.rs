//! The settings and the rights of one client, and the commands that change them.

use super::clients::{Ends, OpenClient, checked_name};
use super::info::{self, Sources, VERSION};
use super::server::RedisServer;
use super::subcommands::subcommand;
use super::{about, scripts};
use crate::auth::{Caller, Denial, Right};
use crate::service::Service;
use meridian_api::error::Code;
use meridian_core::base::name::{Bucket, DATABASES, DATABASES_ALL};
use meridian_core::cluster::coordinator::QueueAliases;
use meridian_core::types::plain::integer;
use meridian_redis::command::{Command, database, wait_arguments};
use meridian_redis::error::{Error, quoted};
use meridian_redis::reply::{Protocol, Reply};
use meridian_redis::table::Flag;
use meridian_redis::terms::Terms;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// The error for a client that must send a token first.
pub(super) const NO_AUTH: Error = Error::of("NOAUTH Authentication required.");

/// Maximum time for which a command in a queue database waits for its token's rate, in
/// milliseconds. A worker that is refused loses its job, or runs it again.
const RATE_WAIT_MS_MAX: u64 = 10_000;

/// One client.
pub(super) struct Session<'a> {
    pub(super) server: &'a RedisServer,
    pub(super) service: &'a Service,
    pub(super) entry: OpenClient<'a>,
    pub(super) protocol: Protocol,
    pub(super) database: u8,
    /// The numbers that stand for queue databases. When they change, the connection ends.
    pub(super) aliases: QueueAliases,
    /// The caller; `None` until the client has sent a token, if the node requires one.
    pub(super) caller: Option<Caller>,
    /// The rights of the caller.
    pub(super) terms: Arc<Terms>,
    /// The caller, for [`Session::until_unwelcome`].
    callers: watch::Sender<Option<Caller>>,
    /// The time for which the last command must wait for the rate, in milliseconds.
    rate_wait_ms: AtomicU64,
}

impl<'a> Session<'a> {
    pub(super) fn new(server: &'a RedisServer, service: &'a Service, ends: Ends) -> Self {
        let caller = service.access.authenticate(None).ok();
        let aliases = service.node.membership().aliases();
        Session {
            server,
            service,
            entry: server.clients.open(ends),
            protocol: Protocol::Resp2,
            database: aliases.resolve(0),
            aliases,
            terms: terms(service, caller.as_ref()),
            callers: watch::Sender::new(caller.clone()),
            caller,
            rate_wait_ms: AtomicU64::new(0),
        }
    }

    /// Undoes the settings and the token.
    pub(super) fn reset(&mut self) {
        (self.protocol, self.database) = (Protocol::Resp2, self.aliases.resolve(0));
        self.entry.client.state().name.clear();
        if self.caller.is_some() {
            self.set_caller(self.service.access.authenticate(None).ok());
        }
    }

    /// Returns the address of the client.
    pub(super) fn address(&self) -> SocketAddr {
        self.entry.client.ends.client
    }

    /// Returns the caller, as the logs name it.
    pub(super) fn logged_caller(&self) -> &Caller {
        self.caller.as_ref().unwrap_or(&Caller::Anonymous)
    }

    /// Returns a future that ends when the client has been without a valid token for too long:
    /// until `greeting_end`, or for as long as a new client may after its token has ended.
    pub(super) fn until_unwelcome(&self, mut greeting_end: Instant) -> impl Future<Output = ()> + use<'a> {
        let (mut callers, access) = (self.callers.subscribe(), &self.service.access);
        let time_max = self.server.greeting_time_max;
        async move {
            loop {
                let caller = callers.borrow_and_update().clone();
                let unwelcome = async {
                    let Some(caller) = &caller else { return sleep_until(greeting_end).await };
                    while access.ended(caller).await.code != Code::Unauthorized {}
                    sleep(time_max).await;
                };
                tokio::select! {
                    () = Box::pin(unwelcome) => return,
                    Ok(()) = callers.changed() => {}
                }
                greeting_end = Instant::now() + time_max;
            }
        }
    }

    /// Checks that the client's token is still valid.
    pub(super) fn recheck(&self) -> Result<(), Error> {
        let caller = self.caller.as_ref().ok_or(NO_AUTH)?;
        self.service.access.recheck(caller).map_err(|denial| refusal(&denial, "NOAUTH"))
    }

    /// Checks that the client may send a command that the connection answers. One that tells about
    /// the node, or uses its scripts, counts for the token's rate.
    pub(super) fn admit_own(&self, command: &Command) -> Result<(), Error> {
        let name = command.spec().name;
        let is = |wanted: &str| subcommand(command.words()).0 == wanted;
        match name {
            _ if command.spec().has(Flag::BeforeAuth) => return Ok(()),
            "command" | "config" | "info" | "script" | "slowlog" => self.readmit()?,
            "client" if is("list") => self.readmit()?,
            _ => return self.recheck(),
        };
        if name == "script" && self.terms.writes == 0 && is("flush") {
            return Err(Error::of("NOPERM SCRIPT FLUSH needs a token that allows `write` in a database"));
        }
        Ok(())
    }

    /// Checks that the client may send a command on data now, and counts it for the token's rate.
    pub(super) fn admit(&self) -> Result<&Caller, Error> {
        self.server.check_open().and_then(|()| self.readmit())
    }

    fn readmit(&self) -> Result<&Caller, Error> {
        let caller = self.caller.as_ref().ok_or(NO_AUTH)?;
        let patience_ms = if self.database < DATABASES { 0 } else { RATE_WAIT_MS_MAX };
        let wait_ms =
            self.service.access.readmit(caller, patience_ms).map_err(|denial| refusal(&denial, "NOAUTH"))?;
        self.rate_wait_ms.store(wait_ms, Ordering::Relaxed);
        Ok(caller)
    }

    /// Takes the time for which the last command must wait for the token's rate, if there is one.
    pub(super) fn take_rate_wait(&mut self) -> Option<Duration> {
        let wait_ms = std::mem::take(self.rate_wait_ms.get_mut());
        (wait_ms > 0).then(|| Duration::from_millis(wait_ms))
    }

    /// Answers a command that needs no data and no waiting.
    pub(super) fn answer(&mut self, command: &Command) -> Result<Reply, Error> {
        let words = command.words();
        let Session { server, service, .. } = *self;
        let caller = self.logged_caller();
        match command.spec().name {
            "auth" if words.len() > 3 => Err(Error::SYNTAX),
            "auth" => self.authenticate(&words[words.len() - 1]).map(|()| Reply::OK),
            "hello" => self.hello(&words[1..]),
            "select" => {
                self.database = self.aliases.resolve(database(&words[1])?);
                Ok(Reply::OK)
            }
            "client" => self.entry.answer(caller, words),
            "script" => scripts::answer(&server.scripts, caller, words),
            "slowlog" => server.slow_log.answer(caller, words),
            // A script that is there has become an EVAL.
            "evalsha" | "evalsha_ro" => {
                command.script_keys().and(Err(Error::of("NOSCRIPT No matching script. Please use EVAL.")))
            }
            "unwatch" => Ok(Reply::OK),
            "info" => Ok(info::reply(&Sources { server, service, caller }, &words[1..])),
            "config" => about::config(server, self.service, words),
            "command" => about::command(words),
            "latency" => about::latency(words),
            "role" => {
                Ok(Reply::Array(vec![Reply::bulk("master"), Reply::Integer(0), Reply::Array(Vec::new())]))
            }
            // A MULTI cannot wait, and no other node has its writes yet.
            "wait" => wait_arguments(words).map(|_| Reply::Integer(0)),
            "cluster" | "asking" | "readonly" | "readwrite" => {
                Err(Error::of("ERR This instance has cluster support disabled"))
            }
            other => unreachable!("{other} is answered elsewhere"),
        }
    }

    fn authenticate(&mut self, token: &[u8]) -> Result<(), Error> {
        let caller = self.service.access.authenticate(Some(token));
        self.set_caller(Some(caller.map_err(|denial| refusal(&denial, "WRONGPASS"))?));
        Ok(())
    }

    fn set_caller(&mut self, caller: Option<Caller>) {
        let token = caller.as_ref().filter(|caller| !matches!(caller, Caller::Anonymous));
        self.entry.client.state().user = token.map(Caller::to_string).unwrap_or_default();
        self.terms = terms(self.service, caller.as_ref());
        self.callers.send_replace(caller.clone());
        self.caller = caller;
    }

    fn hello(&mut self, arguments: &[Vec<u8>]) -> Result<Reply, Error> {
        let protocol = match arguments.first().map(|version| integer(version)) {
            None => self.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Err(Error::of("NOPROTO unsupported protocol version")),
            Some(None) => return Err(Error::of("ERR Protocol version is not an integer or out of range")),
        };
        let mut token = None;
        let mut name = None;
        let mut options = arguments.get(1..).unwrap_or_default();
        while let [option, rest @ ..] = options {
            options = match rest {
                [_user, secret, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    token = Some(secret);
                    rest
                }
                [given, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    name = Some(checked_name(given)?);
                    rest
                }
                _ => return Err(format!("ERR Syntax error in HELLO option '{}'", quoted(option)).into()),
            };
        }
        token.into_iter().try_for_each(|token| self.authenticate(token))?;
        if self.caller.is_none() {
            return Err(Error::of(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> \
                 AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol \
                 version at the same time",
            ));
        }
        if let Some(name) = name {
            self.entry.client.state().name = name;
        }
        self.protocol = protocol;
        let facts = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(VERSION)),
            ("proto", Reply::Integer(if protocol == Protocol::Resp3 { 3 } else { 2 })),
            ("id", Reply::Integer(self.entry.client.id.cast_signed())),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Ok(Reply::Map(facts.map(|(name, value)| (Reply::bulk(name), value)).into()))
    }
}

/// Returns the error for a token. `invalid` is the code for one that is not valid.
pub(super) fn refusal(denial: &Denial, invalid: &str) -> Error {
    let code = match denial.code {
        Code::Unauthorized => invalid,
        Code::NotReady => "LOADING",
        _ => "TRYAGAIN",
    };
    format!("{code} {denial}").into()
}

fn terms(service: &Service, caller: Option<&Caller>) -> Arc<Terms> {
    let prefix = caller.map_or(&[][..], Caller::prefix);
    let databases = |right: for<'r> fn(&'r Bucket, &'r [u8]) -> Right<'r>| {
        let is_allowed = |number: &u8| {
            caller.is_some_and(|caller| caller.may(right(&Bucket::of_database(*number), prefix)).is_ok())
        };
        (0..DATABASES_ALL).filter(is_allowed).fold(0, |bits, number| bits | 1 << number)
    };
    Arc::new(Terms {
        reads: databases(|bucket, prefix| Right::Read(bucket, prefix)),
        writes: databases(|bucket, prefix| Right::Write(bucket, prefix)),
        prefix: prefix.to_vec(),
        value_bytes_max: service.limits.value_bytes_max,
    })
}
