//! A minimal HTTP/1.1 client: one request in flight on a persistent connection.
//!
//! It supports only responses with a status, a length and a body. Nodes send neither chunked bodies
//! nor interim responses.

use httparse::{Header, ParserConfig, Status};
use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Initial size of the buffer. It grows for longer responses.
const BUFFER_BYTES: usize = 16 << 10;
/// Maximum size of a response's head.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum number of headers. A response with more is invalid.
const HEADERS_MAX: usize = 64;
/// Maximum size of a response's body.
const BODY_BYTES_MAX: usize = 64 << 20;

/// The head of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) status: u16,
    /// Size of the head, including the empty line.
    pub(crate) bytes: usize,
    pub(crate) body_bytes: usize,
    /// True if the server closes the connection after this response.
    pub(crate) closes: bool,
}

/// Parses a head; `None` if it is incomplete.
///
/// # Errors
/// The response is invalid or not supported.
pub(crate) fn parse(bytes: &[u8]) -> Result<Option<Head>, &'static str> {
    let mut headers = [MaybeUninit::uninit(); HEADERS_MAX];
    let Some((response, head_bytes)) = split(bytes, &mut headers)? else {
        return if bytes.len() > HEAD_BYTES_MAX {
            Err("the head of the response is too long")
        } else {
            Ok(None)
        };
    };
    let (Some(1), Some(status @ 200..600)) = (response.version, response.code) else {
        return Err("not an HTTP/1.1 response");
    };
    let mut head = Head { status, bytes: head_bytes, body_bytes: 0, closes: false };
    for &Header { name, value } in &*response.headers {
        if name.eq_ignore_ascii_case("content-length") {
            let length = number(value).filter(|bytes| *bytes <= BODY_BYTES_MAX);
            head.body_bytes = length.ok_or("invalid or too large content-length")?;
        } else if name.eq_ignore_ascii_case("connection") {
            head.closes = value.eq_ignore_ascii_case(b"close");
        } else if name.eq_ignore_ascii_case("transfer-encoding") {
            return Err("unsupported transfer-encoding");
        }
    }
    if matches!(head.status, 204 | 304) {
        head.body_bytes = 0;
    }
    Ok(Some(head))
}

/// Returns the parts of a head and its size; `None` if it is incomplete.
fn split<'h, 'b>(
    bytes: &'b [u8],
    headers: &'h mut [MaybeUninit<Header<'b>>],
) -> Result<Option<(httparse::Response<'h, 'b>, usize)>, &'static str> {
    let mut response = httparse::Response::new(&mut []);
    match ParserConfig::default().parse_response_with_uninit_headers(&mut response, bytes, headers) {
        Ok(Status::Complete(size)) => Ok(Some((response, size))),
        Ok(Status::Partial) => Ok(None),
        Err(_) => Err("invalid head of a response"),
    }
}

fn number(digits: &[u8]) -> Option<usize> {
    str::from_utf8(digits).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()
}

/// A complete response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response<'a> {
    pub(crate) status: u16,
    head: &'a [u8],
    pub(crate) body: &'a [u8],
}

impl Response<'_> {
    /// True if the status is 200 to 299.
    pub(crate) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns the value of a header.
    pub(crate) fn header(&self, name: &str) -> Option<&[u8]> {
        let mut headers = [MaybeUninit::uninit(); HEADERS_MAX];
        let (response, _) = split(self.head, &mut headers).ok()??;
        Some(response.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?.value)
    }
}

/// The received part of a response.
struct Received {
    buffer: Vec<u8>,
    filled: usize,
    head: Option<Head>,
}

impl Received {
    fn new() -> Self {
        Received { buffer: vec![0; BUFFER_BYTES], filled: 0, head: None }
    }

    fn clear(&mut self) {
        self.filled = 0;
        self.head = None;
    }

    /// Returns the free part of the buffer, which is never empty.
    fn room(&mut self) -> &mut [u8] {
        let needed = self.head.map_or(self.filled + 1, |head| head.bytes + head.body_bytes);
        if needed.max(self.filled + 1) > self.buffer.len() {
            self.buffer.resize(needed.max(self.buffer.len() * 2), 0);
        }
        &mut self.buffer[self.filled..]
    }

    /// Adds bytes that were read into [`Received::room`]. Returns true if the response is complete.
    fn take(&mut self, bytes: usize) -> Result<bool, &'static str> {
        self.filled += bytes;
        if self.head.is_none() {
            self.head = parse(&self.buffer[..self.filled])?;
        }
        let Some(head) = self.head else { return Ok(false) };
        match self.filled.cmp(&(head.bytes + head.body_bytes)) {
            std::cmp::Ordering::Less => Ok(false),
            std::cmp::Ordering::Equal => Ok(true),
            std::cmp::Ordering::Greater => Err("more bytes than the content-length"),
        }
    }

    fn response(&self) -> Response<'_> {
        let head = self.head.expect("the response is complete");
        let (start, body) = self.buffer[..self.filled].split_at(head.bytes);
        Response { status: head.status, head: start, body }
    }
}

/// A connection to a node. It reconnects when needed.
pub(crate) struct Connection {
    address: SocketAddr,
    stream: Option<TcpStream>,
    received: Received,
}

impl Connection {
    /// Creates a connection without connecting yet.
    pub(crate) fn new(address: SocketAddr) -> Self {
        Connection { address, stream: None, received: Received::new() }
    }

    /// Connects, unless the connection is open.
    ///
    /// # Errors
    /// The operating system's error.
    pub(crate) async fn open(&mut self) -> io::Result<()> {
        if self.stream.is_none() {
            let stream = TcpStream::connect(self.address).await?;
            stream.set_nodelay(true)?;
            self.stream = Some(stream);
        }
        Ok(())
    }

    /// Sends a request and reads the response. After an error the connection is closed.
    ///
    /// # Errors
    /// The operating system's error, or an invalid response.
    pub(crate) async fn send(&mut self, request: &[u8]) -> io::Result<Response<'_>> {
        self.open().await?;
        // The stream is put back only after a complete response. An early return closes it.
        let mut stream = self.stream.take().expect("the connection is open");
        let received = &mut self.received;
        received.clear();
        stream.write_all(request).await?;
        loop {
            let bytes = stream.read(received.room()).await?;
            if bytes == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the node closed the connection"));
            }
            if received.take(bytes).map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))? {
                break;
            }
        }
        self.stream = received.head.is_some_and(|head| !head.closes).then_some(stream);
        Ok(self.received.response())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;

    const RESPONSE: &str = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nMeridian-Context:  ctx \r\nCONTENT-LENGTH: 5\r\n\r\nhello";

    /// Receives bytes in pieces of this size.
    fn in_pieces(bytes: &[u8], size: usize) -> Result<Received, &'static str> {
        let mut received = Received::new();
        let mut complete = false;
        for piece in bytes.chunks(size) {
            assert!(!complete, "complete before the end");
            received.room()[..piece.len()].copy_from_slice(piece);
            complete = received.take(piece.len())?;
        }
        assert!(complete, "incomplete at the end");
        Ok(received)
    }

    #[test]
    fn a_response_can_arrive_in_pieces_of_any_size() {
        for size in 1..=RESPONSE.len() {
            let received = in_pieces(RESPONSE.as_bytes(), size).unwrap();
            let response = received.response();
            assert_eq!((response.status, response.body), (200, &b"hello"[..]), "in pieces of {size}");
            assert_eq!(response.header("meridian-context"), Some(&b"ctx"[..]));
            assert_eq!(response.header("content-type"), Some(&b"text/plain"[..]));
            assert_eq!(response.header("hello"), None);
        }
    }

    #[test]
    fn a_response_can_be_longer_than_the_buffer() {
        let body = "x".repeat(3 * BUFFER_BYTES);
        let text = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        for size in [1000, BUFFER_BYTES] {
            assert_eq!(in_pieces(text.as_bytes(), size).unwrap().response().body, body.as_bytes());
        }
    }

    #[test]
    fn a_204_has_no_body_and_connection_close_is_detected() {
        let head = parse(b"HTTP/1.1 204 No Content\r\ndate: now\r\n\r\n").unwrap().unwrap();
        assert_eq!((head.status, head.bytes, head.body_bytes, head.closes), (204, 38, 0, false));
        let head =
            parse(b"HTTP/1.1 503 X\r\ncontent-length: 2\r\nConnection: Close\r\n\r\n{}").unwrap().unwrap();
        assert_eq!((head.status, head.body_bytes, head.closes), (503, 2, true));
        let header_in_a_body = b"HTTP/1.1 200 OK\r\ncontent-length: 17\r\n\r\nconnection: close";
        assert!(!parse(header_in_a_body).unwrap().unwrap().closes);
    }

    #[test]
    fn invalid_responses_are_refused() {
        let bad: [&[u8]; 7] = [
            b"HTTP/1.0 200 OK\r\n\r\n",
            b"HTTP/1.1 2x0 OK\r\n\r\n",
            b"HTTP/1.1 100 Continue\r\n\r\n",
            b"HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n",
            b"HTTP/1.1 200 OK\r\ncontent-length: 99999999999\r\n\r\n",
            b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n",
            &[b"HTTP/1.1 200 ", &[b'x'; HEAD_BYTES_MAX][..]].concat(),
        ];
        for bytes in bad {
            assert!(parse(bytes).is_err(), "{:?}", String::from_utf8_lossy(&bytes[..bytes.len().min(60)]));
        }
        assert_eq!(parse(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n"), Ok(None));
        assert!(
            in_pieces(format!("{RESPONSE}!").as_bytes(), RESPONSE.len() + 1).is_err(),
            "one byte too many"
        );
    }

    #[test]
    fn a_connection_is_reused_until_the_node_closes_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let node = thread::spawn(move || {
            let mut connections = 0;
            for responses in
                [vec![RESPONSE, "HTTP/1.1 204 No\r\nconnection: close\r\n\r\n"], vec![RESPONSE], vec![""]]
            {
                let (mut stream, _) = listener.accept().unwrap();
                connections += 1;
                for response in responses {
                    let bytes = stream.read(&mut [0; 100]).unwrap();
                    assert_eq!(bytes, 3, "one request at a time");
                    stream.write_all(response.as_bytes()).unwrap();
                }
            }
            connections
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut connection = Connection::new(address);
            assert_eq!(connection.send(b"one").await.unwrap().body, b"hello");
            assert_eq!(connection.send(b"two").await.unwrap().status, 204);
            assert_eq!(connection.send(b"and").await.unwrap().status, 200);
            connection.send(b"end").await.expect_err("the node closed the connection");
            connection.send(b"end").await.expect_err("the node closed the connection again");
        });
        assert_eq!(node.join().unwrap(), 3);
    }
}
