//! A blocking client of RESP2 and RESP3. It shares no code with the server.

use crate::wait::PATIENCE;
use anyhow::{Context as _, Result, bail, ensure};
use std::fmt;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

/// A reply with its type on the wire. It is displayed like `OK`, `-ERR why`, `5`, `"bytes"`, `nil`,
/// `[1, 2]`, `{"field": "value"}`, `~["member"]` and `>["message", …]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Frame {
    /// A simple string.
    Status(String),
    /// An error.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// A null, with its first byte: `$` or `*` in RESP2, `_` in RESP3.
    Null(char),
    /// An array.
    Array(Vec<Frame>),
    /// A set of RESP3.
    Set(Vec<Frame>),
    /// A map of RESP3.
    Map(Vec<(Frame, Frame)>),
    /// A push of RESP3.
    Push(Vec<Frame>),
    /// A double, boolean, big number or verbatim string of RESP3, with its first byte.
    Other(char, String),
}

impl Frame {
    /// Returns the elements of an array, a set or a push.
    ///
    /// # Panics
    /// If the reply has another type.
    #[track_caller]
    pub fn items(&self) -> &[Frame] {
        match self {
            Frame::Array(items) | Frame::Set(items) | Frame::Push(items) => items,
            other => panic!("not an array: {other}"),
        }
    }

    /// Returns a bulk string or a verbatim string as text.
    ///
    /// # Panics
    /// If the reply has another type.
    #[track_caller]
    pub fn text(&self) -> String {
        match self {
            Frame::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Frame::Other('=', text) => text.clone(),
            other => panic!("not a string: {other}"),
        }
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |items: &[Frame]| items.iter().map(Frame::to_string).collect::<Vec<_>>().join(", ");
        match self {
            Frame::Status(text) => write!(f, "{text}"),
            Frame::Error(text) => write!(f, "-{text}"),
            Frame::Integer(number) => write!(f, "{number}"),
            Frame::Bulk(bytes) => write!(f, "\"{}\"", bytes.escape_ascii()),
            Frame::Null('*') => write!(f, "*nil"),
            Frame::Null('_') => write!(f, "null"),
            Frame::Null(_) => write!(f, "nil"),
            Frame::Array(items) => write!(f, "[{}]", list(items)),
            Frame::Set(items) => write!(f, "~[{}]", list(items)),
            Frame::Push(items) => write!(f, ">[{}]", list(items)),
            Frame::Map(pairs) => {
                let pairs: Vec<String> = pairs.iter().map(|(key, value)| format!("{key}: {value}")).collect();
                write!(f, "{{{}}}", pairs.join(", "))
            }
            Frame::Other(kind, text) => write!(f, "{kind}{text}"),
        }
    }
}

/// Returns the bytes of a command.
pub fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend_from_slice(format!("${}\r\n", word.as_ref().len()).as_bytes());
        bytes.extend_from_slice(word.as_ref());
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Returns the bytes of a command whose words are separated by spaces.
pub fn encode_line(line: &str) -> Vec<u8> {
    encode(&line.split(' ').collect::<Vec<_>>())
}

/// A connection. Methods that return no `Result` panic if it breaks or times out.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Connects to a server.
    ///
    /// # Panics
    /// If no process listens there.
    #[track_caller]
    pub fn open(address: SocketAddr) -> Connection {
        Connection::try_open(address).expect("the server listens")
    }

    /// Connects to a server that may be down.
    ///
    /// # Errors
    /// If no process listens there.
    pub fn try_open(address: SocketAddr) -> Result<Connection> {
        let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(PATIENCE))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(Connection(BufReader::new(stream)))
    }

    /// Sends a command whose words are separated by spaces, and returns the displayed reply.
    #[track_caller]
    pub fn say(&mut self, line: &str) -> String {
        self.ask(line).to_string()
    }

    /// Sends a command whose words are separated by spaces, and returns the reply.
    #[track_caller]
    pub fn ask(&mut self, line: &str) -> Frame {
        self.call(&line.split(' ').collect::<Vec<_>>())
    }

    /// Sends a command, and returns the reply.
    #[track_caller]
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Frame {
        match self.send(&encode(words)).and_then(|()| self.receive()) {
            Ok(reply) => reply,
            Err(error) => panic!("no reply to {}: {error:#}", words[0].as_ref().escape_ascii()),
        }
    }

    /// Sends all commands in one write, and then reads their replies.
    ///
    /// # Errors
    /// Those of [`Connection::send`] and [`Connection::receive`].
    pub fn pipeline(&mut self, lines: &[impl AsRef<str>]) -> Result<Vec<Frame>> {
        self.send(&lines.iter().map(|line| encode_line(line.as_ref())).collect::<Vec<_>>().concat())?;
        lines.iter().map(|_| self.receive()).collect()
    }

    /// Sends bytes.
    ///
    /// # Errors
    /// If the connection breaks or times out.
    pub fn send(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.0.get_mut().write_all(bytes)?)
    }

    /// Reads the next reply or push.
    ///
    /// # Errors
    /// If the connection breaks or times out, or the bytes are not RESP.
    pub fn receive(&mut self) -> Result<Frame> {
        let mut line = Vec::new();
        ensure!(self.0.read_until(b'\n', &mut line)? > 0, "the server closed the connection");
        let parts = line.strip_suffix(b"\r\n").and_then(<[u8]>::split_first);
        let (kind, text) = parts.with_context(|| format!("invalid line {}", line.escape_ascii()))?;
        let (kind, text) = (char::from(*kind), String::from_utf8_lossy(text).into_owned());
        Ok(match (kind, &text[..]) {
            ('$' | '*', "-1") | ('_', "") => Frame::Null(kind),
            ('+', _) => Frame::Status(text),
            ('-', _) => Frame::Error(text),
            (':', _) => Frame::Integer(text.parse()?),
            (',' | '#' | '(', _) => Frame::Other(kind, text),
            ('$', _) => Frame::Bulk(self.bulk(text.parse()?)?),
            ('=', _) => Frame::Other(kind, String::from_utf8(self.bulk(text.parse()?)?)?),
            ('*', _) => Frame::Array(self.several(text.parse()?)?),
            ('~', _) => Frame::Set(self.several(text.parse()?)?),
            ('>', _) => Frame::Push(self.several(text.parse()?)?),
            ('%', _) => {
                let pairs = (0..text.parse::<usize>()?).map(|_| Ok((self.receive()?, self.receive()?)));
                Frame::Map(pairs.collect::<Result<_>>()?)
            }
            _ => bail!("invalid line {}", line.escape_ascii()),
        })
    }

    /// Waits for the next byte, and returns true if the server closes the connection instead.
    pub fn is_closed(&mut self) -> bool {
        self.0.fill_buf().map_or_else(|error| error.kind() == ErrorKind::ConnectionReset, <[u8]>::is_empty)
    }

    fn several(&mut self, count: usize) -> Result<Vec<Frame>> {
        (0..count).map(|_| self.receive()).collect()
    }

    fn bulk(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length + 2];
        self.0.read_exact(&mut bytes)?;
        ensure!(bytes.split_off(length) == b"\r\n", "a bulk string is longer than its length");
        Ok(bytes)
    }
}
