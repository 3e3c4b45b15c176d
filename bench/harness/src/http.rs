//! A small HTTP/1.1 client over a TCP socket. Tests need it to send invalid requests, which HTTP
//! libraries refuse.

use crate::wait::PATIENCE;
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

/// Maximum number of headers in an answer. One with more is invalid.
const HEADERS_MAX: usize = 100;

/// An HTTP response.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Answer {
    /// Returns the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the body as JSON.
    ///
    /// # Panics
    /// If the body is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    /// Returns the context of the answer.
    ///
    /// # Panics
    /// If there is none.
    pub fn context(&self) -> String {
        self.header("meridian-context").expect("the answer has a context").to_string()
    }

    /// Returns a field at the top of a JSON body: a string without quotes, and any other value as
    /// JSON. Returns an empty string if there is no such field.
    pub fn field(&self, name: &str) -> String {
        match serde_json::from_slice::<Value>(&self.body).unwrap_or_default().get(name) {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => String::new(),
        }
    }
}

/// A connection that is kept open between requests.
pub struct Client {
    stream: TcpStream,
    unread: Vec<u8>,
}

impl Client {
    /// Connects to an address.
    ///
    /// # Errors
    /// If no process listens there.
    pub fn connect(address: SocketAddr) -> Result<Client> {
        let stream = TcpStream::connect_timeout(&address, PATIENCE).context("connecting")?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        stream.set_nodelay(true)?;
        Ok(Client { stream, unread: Vec::new() })
    }

    /// Sends a request, and reads the answer.
    ///
    /// # Errors
    /// If the connection breaks, or the answer is invalid.
    pub fn request(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Answer> {
        let mut head = format!("{method} {target} HTTP/1.1\r\n");
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            head += "host: 127.0.0.1\r\n";
        }
        for (name, value) in headers {
            head += &format!("{name}: {value}\r\n");
        }
        if !body.is_empty() || matches!(method, "PUT" | "POST") {
            head += &format!("content-length: {}\r\n", body.len());
        }
        head += "\r\n";
        self.send(&[head.as_bytes(), body].concat())?;
        self.answer(method == "HEAD")
    }

    /// Sends bytes.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn send(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes).context("sending")
    }

    /// Reads an answer.
    ///
    /// # Errors
    /// If the connection breaks, or the answer is invalid.
    pub fn answer(&mut self, to_head: bool) -> Result<Answer> {
        let mut answer = loop {
            if let Some((answer, bytes)) = parse_head(&self.unread)? {
                self.unread.drain(..bytes);
                break answer;
            }
            ensure!(self.read_more()? > 0, "the connection was closed within the head of the answer");
        };
        let bodiless = to_head || matches!(answer.status, 100 | 204 | 304);
        if !bodiless {
            let bytes = answer.header("content-length").context("an answer has a length")?.parse()?;
            while self.unread.len() < bytes {
                ensure!(self.read_more()? > 0, "the connection was closed within the body of the answer");
            }
            let rest = self.unread.split_off(bytes);
            answer.body = std::mem::replace(&mut self.unread, rest);
        }
        Ok(answer)
    }

    /// Reads until the server has sent a text, as a part of an endless answer.
    ///
    /// # Errors
    /// If the connection breaks first, or only other text comes.
    pub fn read_until(&mut self, text: &str) -> Result<()> {
        let began = Instant::now();
        while !self.unread.windows(text.len()).any(|bytes| bytes == text.as_bytes()) {
            ensure!(began.elapsed() < PATIENCE, "{text:?} does not come");
            ensure!(self.read_more()? > 0, "the connection was closed before {text:?}: {}", self.unread());
        }
        Ok(())
    }

    /// Returns the part of an endless answer that has arrived so far.
    pub fn unread(&self) -> String {
        String::from_utf8_lossy(&self.unread).into()
    }

    /// Waits until the server closes the connection.
    ///
    /// # Errors
    /// If the server sends anything, or does not close the connection in time.
    pub fn has_ended(&mut self) -> Result<()> {
        match self.read_more() {
            Ok(0) => Ok(()),
            Ok(_) => bail!("unexpected data: {}", String::from_utf8_lossy(&self.unread)),
            Err(error) => Err(error),
        }
    }

    fn read_more(&mut self) -> Result<usize> {
        let mut buffer = [0; 16 << 10];
        let bytes = self.stream.read(&mut buffer).context("reading")?;
        self.unread.extend_from_slice(&buffer[..bytes]);
        Ok(bytes)
    }
}

/// Returns an answer without its body, and the length of its head; `None` if that is incomplete.
fn parse_head(bytes: &[u8]) -> Result<Option<(Answer, usize)>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(length) = head.parse(bytes).context("invalid head")? else {
        return Ok(None);
    };
    let status = head.code.filter(|_| head.version == Some(1)).context("the answer is not HTTP/1.1")?;
    let header = |header: &httparse::Header<'_>| {
        Ok((header.name.to_ascii_lowercase(), str::from_utf8(header.value)?.to_owned()))
    };
    let headers = head.headers.iter().map(header).collect::<Result<_>>()?;
    Ok(Some((Answer { status, headers, body: Vec::new() }, length)))
}
