//! Replies to commands.

use crate::float;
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
    /// A float as text. RESP2 and scripts get a string.
    Double(String),
    /// A list of pairs. RESP2 and scripts get their items in one list.
    Pairs(Vec<(Reply, Reply)>),
    /// Keys and their values. RESP2 and scripts get a list of pairs.
    Keyed(Vec<(Reply, Reply)>),
    /// The reply for RESP2 and scripts, and that for RESP3.
    ByProtocol(Box<[Reply; 2]>),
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

    /// Creates a float.
    pub fn double(number: f64) -> Reply {
        Reply::Double(float::format(number))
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
                Reply::Error(text) | Reply::Text(text) | Reply::Double(text) => text.len(),
                Reply::Bulk(bytes) => bytes.len(),
                Reply::ByProtocol(both) => both.iter().map(Reply::footprint).sum(),
                Reply::Integer(_) | Reply::Null | Reply::NullArray => 0,
                Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
                    items.iter().map(Reply::footprint).sum()
                }
                Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Keyed(pairs) => {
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
            Reply::Map(pairs) | Reply::Pairs(pairs) => 2 * pairs.len() > LONG_ITEMS,
            Reply::Keyed(pairs) => pairs.iter().any(|(_, value)| value.is_long()),
            _ => false,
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
