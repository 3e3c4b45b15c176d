//! A blocking connection in RESP2, with pipelines. Errors are messages that name the server.

use super::url::RedisUrl;
use meridian_client::Endpoint;
use meridian_redis::reply::Reply;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use std::fmt::Display;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

/// Maximum memory of a reply. A larger one is read to its end, and becomes the error [`TOO_LARGE`].
const REPLY_BYTES_MAX: u64 = 32 << 20;
pub(super) const TOO_LARGE: &str = "the reply is too large";
/// Maximum length of a status or an error, and maximum nesting. More is an error.
const LINE_BYTES_MAX: u64 = 64 << 10;
const DEPTH_MAX: usize = 8;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The options of all connections, and the user's request to stop.
pub(super) struct LinkSettings {
    pub(super) timeout: Duration,
    pub(super) ca_file: Option<PathBuf>,
    is_stopped: Mutex<bool>,
    stopped: Condvar,
}

trait Duplex: Read + Write {}
impl<T: Read + Write> Duplex for T {}

pub(super) struct Link<'a> {
    pub(super) settings: &'a LinkSettings,
    pub(super) peer: SocketAddr,
    /// Commands that are sent before the next reply is read.
    pub(super) unsent: Vec<u8>,
    /// The role and the address, like `the source cache:6379`.
    name: String,
    stream: BufReader<Box<dyn Duplex>>,
    database: u32,
}

impl LinkSettings {
    pub(super) fn new(timeout: Duration, ca_file: Option<PathBuf>) -> LinkSettings {
        LinkSettings { timeout, ca_file, is_stopped: Mutex::new(false), stopped: Condvar::new() }
    }

    pub(super) fn stop(&self) {
        *self.is_stopped.lock().expect("no holder panics") = true;
        self.stopped.notify_all();
    }

    /// Waits for a request to stop. Returns true if there is one.
    pub(super) fn stops_within(&self, time: Duration) -> bool {
        let is_stopped = self.is_stopped.lock().expect("no holder panics");
        let waited = self.stopped.wait_timeout_while(is_stopped, time, |is_stopped| !*is_stopped);
        *waited.expect("no holder panics").0
    }

    /// Pauses before another attempt. Returns false if there is to be none.
    pub(super) fn may_retry(&self, began: Instant) -> bool {
        began.elapsed() < self.timeout && !self.stops_within(RETRY_PAUSE)
    }
}

impl<'a> Link<'a> {
    /// Connects and logs in.
    pub(super) fn open(role: &str, url: &RedisUrl, settings: &'a LinkSettings) -> Result<Link<'a>, String> {
        let name = format!("the {role} {}", url.address());
        let (stream, peer) = connect(url, settings)
            .map_err(|error| format!("cannot connect to {name}: {}", explain(&error)))?;
        let stream = BufReader::with_capacity(64 << 10, stream);
        let mut link = Link { settings, peer, unsent: Vec::new(), name, stream, database: 0 };
        // Only a server that speaks the protocol gets the password.
        link.queue(&[b"PING"]);
        let hint = if url.has_tls { "" } else { ", and use rediss:// if it needs TLS" };
        let pong = link.receive().map_err(|error| format!("{error}: check the port{hint}"))?;
        if let Reply::Error(error) = &pong
            && error.contains("requires TLS")
        {
            return Err(link.failed(&"it requires TLS: use rediss://"));
        }
        let login = match (&url.user[..], &url.password[..]) {
            ([], []) if matches!(pong, Reply::Error(error) if error.starts_with("NOAUTH")) => {
                let advice = if role == "target" { "MERIDIAN_TOKEN" } else { "REDISCLI_AUTH" };
                return Err(
                    link.failed(&format_args!("it needs a password: put it into the URL or {advice}"))
                );
            }
            ([], []) => return Ok(link),
            ([], password) => link.try_call(&[b"AUTH", password])?,
            (user, password) => link.try_call(&[b"AUTH", user, password])?,
        };
        if let Reply::Error(error) = login {
            // An error may quote the arguments.
            let error = error.split(['\'', '`', '"']).next().unwrap_or_default();
            return Err(link.failed(&format_args!("it refuses the user or the password: {error}")));
        }
        Ok(link)
    }

    pub(super) fn select(&mut self, database: u32) -> Result<(), String> {
        if database != self.database {
            let selected = self.call(&[b"SELECT", database.to_string().as_bytes()]);
            selected.map_err(|error| format!("cannot use database {database} of {error}"))?;
            self.database = database;
        }
        Ok(())
    }

    /// Returns a section of INFO.
    pub(super) fn info(&mut self, section: &str) -> Result<String, String> {
        match self.call(&[b"INFO", section.as_bytes()])? {
            Reply::Bulk(text) => Ok(String::from_utf8_lossy(&text).into()),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Like [`Link::try_call`], but fails if the reply is an error.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<Reply, String> {
        match self.try_call(words)? {
            Reply::Error(error) => Err(self.failed(&error)),
            reply => Ok(reply),
        }
    }

    /// Runs one command, and repeats it until the timeout while its error is temporary.
    pub(super) fn try_call(&mut self, words: &[&[u8]]) -> Result<Reply, String> {
        let began = Instant::now();
        loop {
            self.queue(words);
            match self.receive()? {
                Reply::Error(error) if is_temporary(&error) && self.settings.may_retry(began) => {}
                reply => return Ok(reply),
            }
        }
    }

    pub(super) fn queue(&mut self, words: &[&[u8]]) {
        encode(words, &mut self.unsent);
    }

    /// Sends the queued commands, and reads the next reply.
    pub(super) fn receive(&mut self) -> Result<Reply, String> {
        let mut bytes = 0;
        let mut exchange = || {
            if !self.unsent.is_empty() {
                self.stream.get_mut().write_all(&self.unsent)?;
                self.stream.get_mut().flush()?;
                self.unsent.clear();
            }
            decode(&mut self.stream, 0, &mut bytes)
        };
        let reply = exchange().map_err(|error| self.failed(&explain(&error)))?;
        Ok(if bytes > REPLY_BYTES_MAX { Reply::error(TOO_LARGE) } else { reply })
    }

    pub(super) fn failed(&self, cause: &dyn Display) -> String {
        format!("{}: {cause}", self.name)
    }

    /// Returns the message for an error, or for a reply of the wrong form.
    pub(super) fn unexpected(&self, reply: &Reply) -> String {
        self.failed(&first_error(reply).unwrap_or("unexpected reply"))
    }
}

/// Returns the error that a reply is or contains.
pub(super) fn first_error(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Error(error) => Some(error),
        Reply::Array(items) => items.iter().find_map(first_error),
        _ => None,
    }
}

pub(super) fn is_temporary(error: &str) -> bool {
    error.starts_with("TRYAGAIN") || error.starts_with("LOADING")
}

/// Appends a command.
pub(super) fn encode(words: &[&[u8]], out: &mut Vec<u8>) {
    write!(out, "*{}\r\n", words.len()).expect("memory takes any write");
    for word in words {
        write!(out, "${}\r\n", word.len()).expect("memory takes any write");
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// Reads a reply, and adds its size to `bytes`. Keeps nothing beyond [`REPLY_BYTES_MAX`].
pub(super) fn decode(input: &mut dyn BufRead, depth: usize, bytes: &mut u64) -> io::Result<Reply> {
    let foreign = || io::Error::other("it does not speak the Redis protocol");
    let kind = *input.fill_buf()?.first().ok_or(ErrorKind::UnexpectedEof)?;
    if !b"+-:$*".contains(&kind) || depth > DEPTH_MAX {
        return Err(foreign());
    }
    let mut line = Vec::new();
    let length = input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? as u64;
    if !line.ends_with(b"\n") && length < LINE_BYTES_MAX {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    *bytes = bytes.saturating_add(length + size_of::<Reply>() as u64);
    let text = String::from_utf8_lossy(line[1..].strip_suffix(b"\r\n").ok_or_else(foreign)?);
    Ok(match (kind, text.parse::<i64>()) {
        (b'+', _) => Reply::Status(text.into_owned().into()),
        (b'-', _) => Reply::error(text),
        (b':', Ok(number)) => Reply::Integer(number),
        (_, Ok(-1)) => Reply::Null,
        (b'$', Ok(length @ 0..)) => {
            *bytes = bytes.saturating_add(length as u64);
            let kept = if *bytes > REPLY_BYTES_MAX { 0 } else { length };
            let mut value = vec![0; kept as usize];
            input.read_exact(&mut value)?;
            if kept < length {
                io::copy(&mut input.take(length as u64), &mut io::sink())?;
            }
            input.read_exact(&mut [0; 2])?;
            Reply::Bulk(value)
        }
        (b'*', Ok(length @ 0..)) => {
            let mut items = Vec::new();
            for _ in 0..length {
                let item = decode(input, depth + 1, bytes)?;
                if *bytes <= REPLY_BYTES_MAX {
                    items.push(item);
                }
            }
            Reply::Array(items)
        }
        _ => return Err(foreign()),
    })
}

fn connect(url: &RedisUrl, settings: &LinkSettings) -> io::Result<(Box<dyn Duplex>, SocketAddr)> {
    let mut socket = Err(io::Error::other("the name has no address"));
    for address in url.address().to_socket_addrs()? {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&address, settings.timeout));
    }
    let socket = socket?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(settings.timeout))?;
    socket.set_write_timeout(Some(settings.timeout))?;
    let peer = socket.peer_addr()?;
    if !url.has_tls {
        return Ok((Box::new(socket), peer));
    }
    let endpoint: Endpoint = format!("https://{}", url.address()).parse().map_err(io::Error::other)?;
    let config = meridian_client::tls_config(&[endpoint], settings.ca_file.as_deref());
    let mut config = config.map_err(io::Error::other)?;
    config.alpn_protocols.clear();
    let name =
        ServerName::try_from(url.host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
    let session = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(session, socket);
    stream.conn.complete_io(&mut stream.sock).map_err(|error| {
        io::Error::other(match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            None | Some(rustls::Error::InvalidMessage(_)) => {
                format!("{}: check the port, and use redis:// if it has no TLS", explain(&error))
            }
            Some(_) => meridian_client::handshake_failure(&error).unwrap_or_default(),
        })
    })?;
    Ok((Box::new(stream), peer))
}

fn explain(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "no answer within --timeout".into(),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            "it has closed the connection".into()
        }
        _ => error.to_string(),
    }
}
