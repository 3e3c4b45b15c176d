//! The open connections of a port, and the command CLIENT.

use super::subcommands::{bad_subcommand, subcommand};
use crate::auth::{Caller, Right};
use crate::node::channels::SubscriberInbox;
use meridian_core::types::plain::integer;
use meridian_redis::error::{Error, quoted};
use meridian_redis::reply::{Protocol, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Maximum length of a client's name, or of its library's, in bytes. A longer one is refused.
const NAME_BYTES_MAX: usize = 4096;
const SUBCOMMANDS: [&str; 10] = [
    "caching",
    "getname",
    "getredir",
    "id",
    "info",
    "list",
    "setinfo",
    "setname",
    "tracking",
    "trackinginfo",
];

/// The open connections.
#[derive(Default)]
pub(super) struct Clients {
    last_id: AtomicU64,
    open: Mutex<BTreeMap<u64, Arc<Client>>>,
}

/// The two ends of a connection, and its file descriptor.
#[derive(Clone, Copy)]
pub(super) struct Ends {
    pub(super) client: SocketAddr,
    pub(super) own: SocketAddr,
    pub(super) fd: RawFd,
}

/// One connection.
pub(super) struct Client {
    pub(super) id: u64,
    pub(super) ends: Ends,
    opened: Instant,
    /// Bytes of replies that the socket has not taken.
    pub(super) unsent_bytes: AtomicUsize,
    state: Mutex<ClientState>,
}

/// The state of a connection after its last command.
#[derive(Default)]
pub(super) struct ClientState {
    pub(super) name: String,
    library: String,
    library_version: String,
    /// The name of the token; empty without one.
    pub(super) user: String,
    pub(super) activity: Activity,
}

/// The part of that state which any command may change.
#[derive(Default)]
pub(super) struct Activity {
    /// The last command, and its time.
    pub(super) last: Option<(&'static str, Instant)>,
    pub(super) database: u8,
    pub(super) protocol: Protocol,
    pub(super) channels: usize,
    pub(super) patterns: usize,
    pub(super) shard_channels: usize,
    pub(super) is_tracking: bool,
    /// The number of commands since MULTI.
    pub(super) queued: Option<usize>,
    pub(super) queued_bytes: usize,
    pub(super) input_bytes: usize,
    pub(super) inbox: Option<Arc<SubscriberInbox>>,
    /// True during a WAIT.
    pub(super) is_blocked: bool,
}

/// A connection's entry among the open ones. Dropping it removes the entry.
pub(super) struct OpenClient<'a> {
    all: &'a Clients,
    pub(super) client: Arc<Client>,
}

impl Clients {
    /// Adds a new connection.
    pub(super) fn open(&self, ends: Ends) -> OpenClient<'_> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let (opened, unsent_bytes) = (Instant::now(), AtomicUsize::default());
        let client = Arc::new(Client { id, ends, opened, unsent_bytes, state: Mutex::default() });
        self.lock().insert(id, client.clone());
        OpenClient { all: self, client }
    }

    /// Returns the number of open connections, and that of all since the start.
    pub(super) fn counts(&self) -> (usize, u64) {
        (self.lock().len(), self.last_id.load(Ordering::Relaxed))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Client>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for OpenClient<'_> {
    fn drop(&mut self) {
        self.all.lock().remove(&self.client.id);
    }
}

impl OpenClient<'_> {
    /// Answers CLIENT.
    pub(super) fn answer(&self, caller: &Caller, words: &[Vec<u8>]) -> Result<Reply, Error> {
        let client = &self.client;
        let (name, arguments) = subcommand(words);
        match (name.as_str(), arguments) {
            ("id", []) => return Ok(Reply::Integer(client.id.cast_signed())),
            ("getname", []) => {
                return Ok(Some(client.state().name.clone().into_bytes()).filter(|it| !it.is_empty()).into());
            }
            ("info", []) => return Ok(Reply::Text(client.line(&client.state()))),
            ("list", filter) => return self.list(caller, filter),
            ("setname", [name]) => client.state().name = checked_name(name)?,
            ("setinfo", [fact, text]) if fact.eq_ignore_ascii_case(b"lib-name") => {
                client.state().library = checked(&quoted(fact), text)?;
            }
            ("setinfo", [fact, text]) if fact.eq_ignore_ascii_case(b"lib-ver") => {
                client.state().library_version = checked(&quoted(fact), text)?;
            }
            ("setinfo", [fact, _]) => {
                return Err(format!("ERR Unrecognized option '{}'", quoted(fact)).into());
            }
            ("tracking", [_, ..]) | ("caching", [_]) | ("trackinginfo" | "getredir", []) => {
                return Err(Error::of("ERR Command not allowed inside a transaction"));
            }
            _ => return Err(bad_subcommand(words, &SUBCOMMANDS)),
        }
        Ok(Reply::OK)
    }

    /// Lists the connections. Without the right `monitor`, only those of the caller's token.
    fn list(&self, caller: &Caller, filter: &[Vec<u8>]) -> Result<Reply, Error> {
        let mut clients: Vec<Arc<Client>> = self.all.lock().values().cloned().collect();
        match filter {
            [] => {}
            [word, kind] if word.eq_ignore_ascii_case(b"type") => match &kind.to_ascii_lowercase()[..] {
                b"normal" => clients.retain(|client| !client.state().activity.is_subscriber()),
                b"pubsub" => clients.retain(|client| client.state().activity.is_subscriber()),
                b"master" | b"replica" | b"slave" => clients.clear(),
                _ => return Err(format!("ERR Unknown client type '{}'", quoted(kind)).into()),
            },
            [word, ids @ ..] if word.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
                let ids = ids.iter().map(|id| integer(id).map(i64::cast_unsigned));
                let ids: BTreeSet<u64> =
                    ids.collect::<Option<_>>().ok_or(Error::of("ERR Invalid client ID"))?;
                clients.retain(|client| ids.contains(&client.id));
            }
            _ => return Err(Error::SYNTAX),
        }
        let only = caller.may(Right::Monitor).is_err().then(|| self.client.state().user.clone());
        let line = |client: &Arc<Client>| {
            let state = client.state();
            only.as_ref().is_none_or(|user| *user == state.user).then(|| client.line(&state))
        };
        Ok(Reply::Text(clients.iter().filter_map(line).collect()))
    }
}

impl Client {
    /// Locks the state.
    pub(super) fn state(&self) -> MutexGuard<'_, ClientState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Describes the connection with the fields of Redis 7.2. Buffers that Meridian lacks are 0.
    fn line(&self, ClientState { name, library, library_version, user, activity }: &ClientState) -> String {
        let Client { id, ends: Ends { client, own, fd }, opened, .. } = self;
        let Activity {
            database, channels, patterns, shard_channels, queued_bytes, input_bytes, inbox, ..
        } = activity;
        let unsent_bytes =
            self.unsent_bytes.load(Ordering::Relaxed) + inbox.as_ref().map_or(0, |inbox| inbox.bytes());
        let (command, active) = activity.last.unwrap_or(("NULL", *opened));
        let flags = match (activity.is_subscriber(), activity.queued) {
            _ if activity.is_blocked => "b",
            (false, None) if activity.is_tracking => "t",
            (false, None) => "N",
            (false, Some(_)) => "x",
            (true, None) => "P",
            (true, Some(_)) => "Px",
        };
        format!(
            "id={id} addr={client} laddr={own} fd={fd} name={name} age={} idle={} flags={flags} db={database} \
             sub={channels} psub={patterns} ssub={shard_channels} multi={} qbuf={input_bytes} qbuf-free=0 argv-mem=0 \
             multi-mem={queued_bytes} rbs=0 rbp=0 obl=0 oll=0 omem={unsent_bytes} tot-mem={} events=r \
             cmd={command} user={} redir=-1 resp={} lib-name={library} lib-ver={library_version}\n",
            opened.elapsed().as_secs(),
            active.elapsed().as_secs(),
            activity.queued.map_or(-1, usize::cast_signed),
            input_bytes + queued_bytes + unsent_bytes,
            if user.is_empty() { "default" } else { user },
            if activity.protocol == Protocol::Resp3 { 3 } else { 2 },
        )
    }
}

impl Activity {
    fn is_subscriber(&self) -> bool {
        self.channels + self.patterns + self.shard_channels > 0
    }
}

/// Checks the name of a client.
pub(super) fn checked_name(name: &[u8]) -> Result<String, Error> {
    checked("Client names", name)
}

/// Checks a word for CLIENT LIST. `subject` begins the error, as in Redis.
fn checked(subject: &str, text: &[u8]) -> Result<String, Error> {
    if text.len() > NAME_BYTES_MAX {
        Err(format!("ERR client name too long: the limit is {NAME_BYTES_MAX} bytes").into())
    } else if text.iter().all(u8::is_ascii_graphic) {
        Ok(String::from_utf8_lossy(text).into())
    } else {
        Err(format!("ERR {subject} cannot contain spaces, newlines or special characters.").into())
    }
}
