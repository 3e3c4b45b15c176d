//! Replies on their way to a client, in RESP2 or RESP3.
//!
//! A reply is freed while it is encoded, and its encoding while it is sent. So a large reply is in
//! memory only once.

use crate::reply::{Protocol, Reply};
use std::collections::VecDeque;
use std::mem;

/// Maximum bytes of a chunk.
const CHUNK_BYTES: usize = 64 << 10;
/// Bytes of memory that an empty output keeps.
const KEPT_BYTES: usize = 16 << 10;

/// The encoded replies that wait to be sent.
#[derive(Default)]
pub struct Output {
    /// The chunks before the last one. All are full.
    full: VecDeque<Vec<u8>>,
    last: Vec<u8>,
    /// Number of bytes of the first chunk that are sent.
    sent: usize,
}

impl Output {
    /// Adds a reply.
    pub fn push(&mut self, reply: Reply, protocol: Protocol) {
        let is_resp3 = protocol == Protocol::Resp3;
        match reply {
            Reply::Status(text) => self.put_line(b'+', &text),
            Reply::Error(text) => self.put_line(b'-', &text),
            Reply::Integer(number) => self.put_number(b':', number),
            Reply::Bulk(bytes) => self.put_bulk(b'$', &bytes),
            Reply::Text(text) if is_resp3 => self.put_bulk(b'=', format!("txt:{text}").as_bytes()),
            Reply::Text(text) => self.put_bulk(b'$', text.as_bytes()),
            Reply::Null | Reply::NullArray if is_resp3 => self.put(b"_\r\n"),
            Reply::Null => self.put(b"$-1\r\n"),
            Reply::NullArray => self.put(b"*-1\r\n"),
            Reply::Set(items) if is_resp3 => self.put_items(b'~', items, protocol),
            Reply::Push(items) if is_resp3 => self.put_items(b'>', items, protocol),
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
                self.put_items(b'*', items, protocol);
            }
            Reply::Double(text) if is_resp3 => self.put_line(b',', &text),
            Reply::Double(text) => self.put_bulk(b'$', text.as_bytes()),
            Reply::ByProtocol(both) => self.push(both[usize::from(is_resp3)].clone(), protocol),
            Reply::Pairs(pairs) if is_resp3 => self.put_pairs(pairs, protocol),
            Reply::Keyed(pairs) if !is_resp3 => self.put_pairs(pairs, protocol),
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Keyed(pairs) => {
                let (kind, length) = if is_resp3 { (b'%', pairs.len()) } else { (b'*', 2 * pairs.len()) };
                self.put_number(kind, length);
                for (name, value) in pairs {
                    self.push(name, protocol);
                    self.push(value, protocol);
                }
            }
        }
    }

    /// Returns the number of bytes that wait to be sent.
    pub fn unsent(&self) -> usize {
        self.full.len() * CHUNK_BYTES + self.last.len() - self.sent
    }

    /// Returns the next bytes to send. They are empty only if everything is sent.
    pub fn front(&self) -> &[u8] {
        &self.full.front().unwrap_or(&self.last)[self.sent..]
    }

    /// Marks bytes at the beginning of [`Output::front`] as sent.
    pub fn advance(&mut self, bytes: usize) {
        assert!(bytes <= self.front().len(), "only the front can be sent");
        self.sent += bytes;
        if self.front().is_empty() {
            self.sent = 0;
            if self.full.pop_front().is_none() {
                self.full.shrink_to_fit();
                self.last.clear();
                self.last.shrink_to(KEPT_BYTES);
            }
        }
    }

    /// Returns the whole encoding of one reply.
    pub fn encode(reply: Reply, protocol: Protocol) -> Vec<u8> {
        let mut output = Output::default();
        output.push(reply, protocol);
        output.full.into_iter().flatten().chain(output.last).collect()
    }

    fn put_pairs(&mut self, pairs: Vec<(Reply, Reply)>, protocol: Protocol) {
        self.put_number(b'*', pairs.len());
        pairs.into_iter().for_each(|(one, other)| self.put_items(b'*', vec![one, other], protocol));
    }

    /// Appends a line. Line breaks become spaces, so that a client's text cannot end it.
    fn put_line(&mut self, kind: u8, text: &str) {
        self.put(&[kind]);
        for (number, part) in text.as_bytes().split(|byte| matches!(byte, b'\r' | b'\n')).enumerate() {
            if number > 0 {
                self.put(b" ");
            }
            self.put(part);
        }
        self.put(b"\r\n");
    }

    fn put_number(&mut self, kind: u8, number: impl itoa::Integer) {
        self.put(&[kind]);
        self.put(itoa::Buffer::new().format(number).as_bytes());
        self.put(b"\r\n");
    }

    fn put_bulk(&mut self, kind: u8, bytes: &[u8]) {
        self.put_number(kind, bytes.len());
        self.put(bytes);
        self.put(b"\r\n");
    }

    fn put_items(&mut self, kind: u8, items: Vec<Reply>, protocol: Protocol) {
        self.put_number(kind, items.len());
        items.into_iter().for_each(|item| self.push(item, protocol));
    }

    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        if self.last.len() + bytes.len() <= CHUNK_BYTES {
            self.last.extend_from_slice(bytes);
        } else {
            self.put_across_chunks(bytes);
        }
    }

    fn put_across_chunks(&mut self, bytes: &[u8]) {
        let (fitting, rest) = bytes.split_at(CHUNK_BYTES - self.last.len());
        self.last.reserve_exact(fitting.len());
        self.last.extend_from_slice(fitting);
        for part in rest.chunks(CHUNK_BYTES) {
            self.full.push_back(mem::replace(&mut self.last, Vec::with_capacity(CHUNK_BYTES)));
            self.last.extend_from_slice(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_text_cannot_end_an_error() {
        let encoded = Output::encode(Reply::error("ERR unknown command 'a\r\n+OK'"), Protocol::Resp2);
        assert_eq!(encoded, b"-ERR unknown command 'a  +OK'\r\n");
    }

    #[test]
    fn replies_of_any_length_arrive_in_order_however_the_socket_takes_them() {
        for taken_max in [997, CHUNK_BYTES - 1, CHUNK_BYTES, usize::MAX] {
            let (mut output, mut expected, mut arrived) = (Output::default(), Vec::new(), Vec::new());
            let mut send = |output: &mut Output| {
                let taken = output.front().len().min(taken_max);
                arrived.extend_from_slice(&output.front()[..taken]);
                output.advance(taken);
                arrived.len()
            };
            for length in (CHUNK_BYTES - 12..CHUNK_BYTES + 2).chain([0, 1, 5 * CHUNK_BYTES, 3]) {
                let value: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
                expected.extend([format!("${length}\r\n").as_bytes(), &value, b"\r\n"].concat());
                output.push(Reply::Bulk(value), Protocol::Resp2);
                assert_eq!(send(&mut output) + output.unsent(), expected.len());
            }
            while output.unsent() > 0 {
                send(&mut output);
            }
            assert!(arrived == expected && output.last.capacity() <= KEPT_BYTES);
        }
    }
}
