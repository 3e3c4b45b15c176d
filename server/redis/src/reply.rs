//! Replies, and their encodings in RESP2 and RESP3.

use std::borrow::Cow;

/// Number of items beyond which a reply is long. They take about a millisecond to encode.
const LONG_ITEMS: usize = 10_000;

/// A version of the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The version with which a connection begins.
    #[default]
    Resp2,
    /// The version after `HELLO 3`.
    Resp3,
}

/// The reply to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A short text, like `OK`.
    Status(Cow<'static, str>),
    /// An error. It begins with a code, like `ERR`.
    Error(String),
    /// A number.
    Integer(i64),
    /// Any bytes.
    Bulk(Vec<u8>),
    /// Text for people.
    Text(String),
    /// The absence of a value.
    Null,
    /// The absence of a list.
    NullArray,
    /// A list.
    Array(Vec<Reply>),
    /// A list without order.
    Set(Vec<Reply>),
    /// Names and their values.
    Map(Vec<(Reply, Reply)>),
    /// A message that the client has not asked for.
    Push(Vec<Reply>),
}

impl Reply {
    /// The reply of a command without a result.
    pub const OK: Reply = Reply::status("OK");

    /// Creates a status.
    pub const fn status(text: &'static str) -> Reply {
        Reply::Status(Cow::Borrowed(text))
    }

    /// Creates an error. `text` begins with its code.
    pub fn error(text: impl Into<String>) -> Reply {
        Reply::Error(text.into())
    }

    /// Creates a string.
    pub fn bulk(bytes: impl Into<Vec<u8>>) -> Reply {
        Reply::Bulk(bytes.into())
    }

    /// Creates a number from a count.
    pub fn count(count: usize) -> Reply {
        Reply::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// Returns the approximate memory of the reply, in bytes.
    pub fn footprint(&self) -> usize {
        size_of::<Reply>()
            + match self {
                Reply::Status(text) => text.len(),
                Reply::Error(text) | Reply::Text(text) => text.len(),
                Reply::Bulk(bytes) => bytes.len(),
                Reply::Integer(_) | Reply::Null | Reply::NullArray => 0,
                Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
                    items.iter().map(Reply::footprint).sum()
                }
                Reply::Map(pairs) => {
                    pairs.iter().map(|(name, value)| name.footprint() + value.footprint()).sum()
                }
            }
    }

    /// True if the reply has so many items that a thread with other clients should not encode it.
    pub fn is_long(&self) -> bool {
        match self {
            Reply::Array(items) | Reply::Set(items) => {
                items.len() > LONG_ITEMS || items.iter().any(Reply::is_long)
            }
            Reply::Map(pairs) => 2 * pairs.len() > LONG_ITEMS,
            _ => false,
        }
    }

    /// Appends the encoding.
    pub fn encode(&self, protocol: Protocol, out: &mut Vec<u8>) {
        let is_resp3 = protocol == Protocol::Resp3;
        match self {
            Reply::Status(text) => put_line(out, b'+', text),
            Reply::Error(text) => put_line(out, b'-', text),
            Reply::Integer(number) => put_number(out, b':', *number),
            Reply::Bulk(bytes) => put_bulk(out, b'$', b"", bytes),
            Reply::Text(text) if is_resp3 => put_bulk(out, b'=', b"txt:", text.as_bytes()),
            Reply::Text(text) => put_bulk(out, b'$', b"", text.as_bytes()),
            Reply::Null | Reply::NullArray if is_resp3 => out.extend_from_slice(b"_\r\n"),
            Reply::Null => out.extend_from_slice(b"$-1\r\n"),
            Reply::NullArray => out.extend_from_slice(b"*-1\r\n"),
            Reply::Set(items) if is_resp3 => put_items(out, b'~', items, protocol),
            Reply::Push(items) if is_resp3 => put_items(out, b'>', items, protocol),
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
                put_items(out, b'*', items, protocol);
            }
            Reply::Map(pairs) => {
                let (kind, length) = if is_resp3 { (b'%', pairs.len()) } else { (b'*', 2 * pairs.len()) };
                put_number(out, kind, length);
                for (name, value) in pairs {
                    name.encode(protocol, out);
                    value.encode(protocol, out);
                }
            }
        }
    }
}

impl From<bool> for Reply {
    fn from(is_true: bool) -> Reply {
        Reply::Integer(is_true.into())
    }
}

impl From<Option<Vec<u8>>> for Reply {
    fn from(value: Option<Vec<u8>>) -> Reply {
        value.map_or(Reply::Null, Reply::Bulk)
    }
}

/// Appends a line. Line breaks become spaces, so that a client's text cannot end it.
fn put_line(out: &mut Vec<u8>, kind: u8, text: &str) {
    out.push(kind);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.extend_from_slice(b"\r\n");
}

fn put_number(out: &mut Vec<u8>, kind: u8, number: impl itoa::Integer) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn put_bulk(out: &mut Vec<u8>, kind: u8, format: &[u8], bytes: &[u8]) {
    put_number(out, kind, format.len() + bytes.len());
    out.extend_from_slice(format);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn put_items(out: &mut Vec<u8>, kind: u8, items: &[Reply], protocol: Protocol) {
    put_number(out, kind, items.len());
    items.iter().for_each(|item| item.encode(protocol, out));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_text_cannot_end_an_error() {
        let mut out = Vec::new();
        Reply::error("ERR unknown command 'a\r\n+OK'").encode(Protocol::Resp2, &mut out);
        assert_eq!(out, b"-ERR unknown command 'a  +OK'\r\n");
    }
}
