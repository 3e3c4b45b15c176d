//! The settings and the rights of one client, and the commands that change them.

use super::about::{self, VERSION, bad_subcommand, subcommand};
use super::server::RedisServer;
use crate::auth::{Caller, Denial, Right, audit};
use crate::service::Service;
use meridian_api::error::Code;
use meridian_core::name::{Bucket, DATABASES};
use meridian_core::types::plain::integer;
use meridian_redis::command::{Command, database};
use meridian_redis::error::{Error, quoted};
use meridian_redis::lua::{Script, ScriptCache};
use meridian_redis::reply::{Protocol, Reply};
use meridian_redis::table::Flag;
use meridian_redis::terms::Terms;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum length of a client's name, in bytes. A longer one is refused.
const NAME_BYTES_MAX: usize = 4096;

const SCRIPT_SUBCOMMANDS: [&str; 3] = ["exists", "flush", "load"];

/// The error for a client that must send a token first.
pub(super) const NO_AUTH: Error = Error::of("NOAUTH Authentication required.");

/// One client.
pub(super) struct Session<'a> {
    pub(super) server: &'a RedisServer,
    pub(super) service: &'a Service,
    address: SocketAddr,
    id: i64,
    name: Vec<u8>,
    pub(super) protocol: Protocol,
    pub(super) database: u8,
    /// The caller; `None` until the client has sent a token, if the node requires one.
    pub(super) caller: Option<Caller>,
    /// The rights of the caller.
    pub(super) terms: Arc<Terms>,
    /// The caller, for [`Session::until_unwelcome`].
    callers: watch::Sender<Option<Caller>>,
}

impl<'a> Session<'a> {
    pub(super) fn new(server: &'a RedisServer, service: &'a Service, address: SocketAddr) -> Self {
        let caller = service.access.authenticate(None).ok();
        Session {
            server,
            service,
            address,
            id: server.next_id(),
            name: Vec::new(),
            protocol: Protocol::Resp2,
            database: 0,
            terms: terms(service, caller.as_ref()),
            callers: watch::Sender::new(caller.clone()),
            caller,
        }
    }

    /// Undoes everything but the id.
    pub(super) fn reset(&mut self) {
        let new = Session::new(self.server, self.service, self.address);
        if self.caller.is_some() {
            self.callers.send_replace(new.caller.clone());
        }
        *self = Session { id: self.id, callers: self.callers.clone(), ..new };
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

    /// True if the client's token is revoked or has expired.
    pub(super) fn has_ended(&self) -> bool {
        let checked = self.caller.as_ref().map(|caller| self.service.access.recheck(caller));
        matches!(checked, Some(Err(Denial { code: Code::Unauthorized, .. })))
    }

    /// Checks that the client may send a command that the connection answers. One that tells about
    /// the node, or uses its scripts, counts for the token's rate.
    pub(super) fn admit_own(&self, command: &Command) -> Result<(), Error> {
        let name = command.spec().name;
        if command.spec().has(Flag::BeforeAuth) {
            return Ok(());
        } else if !matches!(name, "command" | "config" | "info" | "script") {
            return self.recheck();
        }
        let caller = self.caller.as_ref().ok_or(NO_AUTH)?;
        self.service.access.readmit(caller).map_err(|denial| refusal(&denial, "NOAUTH"))?;
        let Terms { reads, writes, .. } = *self.terms;
        if name == "script" && reads | writes == 0 {
            Err(Error::of("NOPERM SCRIPT needs a token that allows `read` or `write` in a database"))
        } else if name == "script" && writes == 0 && subcommand(command.words()).0 == "flush" {
            Err(Error::of("NOPERM SCRIPT FLUSH needs a token that allows `write` in a database"))
        } else {
            Ok(())
        }
    }

    /// Checks that the client may send a command on data now, and counts it for the token's rate.
    pub(super) fn admit(&self) -> Result<&Caller, Error> {
        let caller = self.caller.as_ref().ok_or(NO_AUTH)?;
        self.server.check_open()?;
        self.service.access.readmit(caller).map_err(|denial| refusal(&denial, "NOAUTH"))?;
        Ok(caller)
    }

    /// Answers a command that needs no data and no waiting.
    pub(super) fn answer(&mut self, command: &Command) -> Result<Reply, Error> {
        let words = command.words();
        match command.spec().name {
            "auth" if words.len() > 3 => Err(Error::SYNTAX),
            "auth" => self.authenticate(&words[words.len() - 1]).map(|()| Reply::OK),
            "hello" => self.hello(&words[1..]),
            "select" => {
                self.database = database(&words[1])?;
                Ok(Reply::OK)
            }
            "client" => self.client(words),
            "script" => self.script(words),
            // A script that is there has become an EVAL.
            "evalsha" => {
                command.script_keys().and(Err(Error::of("NOSCRIPT No matching script. Please use EVAL.")))
            }
            "unwatch" => Ok(Reply::OK),
            "info" => Ok(about::info(self.server, self.service, &words[1..])),
            "config" => about::config(self.server, words),
            "command" => about::command(words),
            "cluster" => Err(Error::of("ERR This instance has cluster support disabled")),
            other => unreachable!("{other} is answered elsewhere"),
        }
    }

    /// Keeps the script of an EVAL, and turns an EVALSHA with a known script into an EVAL.
    pub(super) fn resolve_script(
        &self,
        command: Command,
        queued: Option<&QueuedScripts>,
    ) -> Result<Command, Error> {
        let words = command.words();
        let find = |sha| match queued {
            Some(queued) if queued.is_flushed => queued.loaded.get(sha),
            _ => self.server.scripts.get(sha).or_else(|| queued?.loaded.get(sha)),
        };
        match command.spec().name {
            "eval" if command.script_keys().is_ok() => {
                self.recheck()?;
                self.server.scripts.insert(&Script::new(&words[1]));
            }
            "evalsha" if let Some(script) = find(&words[1]) => {
                let database = command.database();
                let mut words = command.into_words();
                words.splice(..2, [b"eval".to_vec(), script.text().to_vec()]);
                return Command::new(database, words);
            }
            _ => {}
        }
        Ok(command)
    }

    fn authenticate(&mut self, token: &[u8]) -> Result<(), Error> {
        let caller = self.service.access.authenticate(Some(token)).map_err(|denial| {
            if let Some(skipped) = (denial.code == Code::Unauthorized).then(audit::count_refusal).flatten() {
                let reason = audit::loggable(&denial.detail);
                tracing::warn!(target: audit::AUDIT, client = %self.address, method = "AUTH", reason, skipped, "refused");
            }
            refusal(&denial, "WRONGPASS")
        })?;
        self.terms = terms(self.service, Some(&caller));
        self.callers.send_replace(Some(caller.clone()));
        self.caller = Some(caller);
        Ok(())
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
                    name = Some(client_name(given)?);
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
        self.name = name.unwrap_or_else(|| std::mem::take(&mut self.name));
        self.protocol = protocol;
        let facts = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(VERSION)),
            ("proto", Reply::Integer(if protocol == Protocol::Resp3 { 3 } else { 2 })),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Ok(Reply::Map(facts.map(|(name, value)| (Reply::bulk(name), value)).into()))
    }

    fn client(&mut self, words: &[Vec<u8>]) -> Result<Reply, Error> {
        let (name, arguments) = subcommand(words);
        match (name.as_str(), arguments) {
            ("id", []) => Ok(Reply::Integer(self.id)),
            ("getname", []) => Ok(Some(self.name.clone()).filter(|name| !name.is_empty()).into()),
            ("setname", [name]) => {
                self.name = client_name(name)?;
                Ok(Reply::OK)
            }
            // No command shows the library of a client.
            ("setinfo", [fact, _])
                if [b"lib-name", &b"lib-ver"[..]].contains(&&fact.to_ascii_lowercase()[..]) =>
            {
                Ok(Reply::OK)
            }
            ("setinfo", [fact, _]) => Err(format!("ERR Unrecognized option '{}'", quoted(fact)).into()),
            ("tracking" | "caching", _) => Err(Error::of("ERR client tracking is not supported")),
            _ => Err(bad_subcommand(words, &["getname", "id", "setinfo", "setname"])),
        }
    }

    fn script(&self, words: &[Vec<u8>]) -> Result<Reply, Error> {
        let scripts = &self.server.scripts;
        let (name, arguments) = subcommand(words);
        match (name.as_str(), arguments) {
            ("load", [text]) => {
                let script = Script::new(text);
                Ok(script.check().map_or_else(
                    |error| error,
                    |()| {
                        scripts.insert(&script);
                        Reply::bulk(script.sha())
                    },
                ))
            }
            ("exists", [_, ..]) => {
                Ok(Reply::Array(arguments.iter().map(|sha| scripts.get(sha).is_some().into()).collect()))
            }
            ("flush", modes) if is_flush_mode(modes) => {
                scripts.clear();
                Ok(Reply::OK)
            }
            ("flush", _) => Err(Error::of("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
            _ => Err(bad_subcommand(words, &SCRIPT_SUBCOMMANDS)),
        }
    }
}

/// The scripts after the SCRIPT commands of a MULTI. These run at EXEC, but an EVALSHA among them
/// needs its text before.
#[derive(Default)]
pub(super) struct QueuedScripts {
    loaded: ScriptCache,
    is_flushed: bool,
}

impl QueuedScripts {
    /// Notes a SCRIPT command, unless it has a wrong number of arguments.
    pub(super) fn note(&mut self, words: &[Vec<u8>]) -> Result<(), Error> {
        let (name, arguments) = subcommand(words);
        match (name.as_str(), arguments) {
            ("load", [text]) => self.loaded.insert(&Script::new(text)),
            ("flush", modes) if is_flush_mode(modes) => {
                *self = QueuedScripts { loaded: ScriptCache::default(), is_flushed: true };
            }
            ("flush", _) | ("exists", [_, ..]) => {}
            _ => return Err(bad_subcommand(words, &SCRIPT_SUBCOMMANDS)),
        }
        Ok(())
    }
}

fn is_flush_mode(words: &[Vec<u8>]) -> bool {
    let is_mode = |word: &Vec<u8>| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async");
    words.len() <= 1 && words.iter().all(is_mode)
}

fn client_name(name: &[u8]) -> Result<Vec<u8>, Error> {
    if name.len() > NAME_BYTES_MAX {
        Err(Error::of("ERR client name too long: the limit is 4096 bytes"))
    } else if name.iter().all(u8::is_ascii_graphic) {
        Ok(name.to_vec())
    } else {
        Err(Error::of("ERR Client names cannot contain spaces, newlines or special characters."))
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
        (0..DATABASES).filter(is_allowed).fold(0, |bits, number| bits | 1 << number)
    };
    Arc::new(Terms {
        reads: databases(|bucket, prefix| Right::Read(bucket, prefix)),
        writes: databases(|bucket, prefix| Right::Write(bucket, prefix)),
        prefix: prefix.to_vec(),
        value_bytes_max: service.limits.value_bytes_max,
    })
}
