//! A small HTTP/1.1 client over a TCP socket. Tests need it to send invalid requests, which HTTP
//! libraries refuse.

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Timeout of an answer.
const TIME_MAX: Duration = Duration::from_secs(20);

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

    /// Returns the value of a field of a JSON body, if it is a string, a number or a word. Returns
    /// an empty string if there is no such field.
    pub fn field(&self, name: &str) -> String {
        let text = self.text();
        let Some(rest) = text.split(&format!("\"{name}\":")).nth(1) else { return String::new() };
        let end = rest.find([',', '}']).unwrap_or(rest.len());
        rest[..end].trim_matches('"').to_string()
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
        let stream = TcpStream::connect_timeout(&address, TIME_MAX).context("connecting")?;
        stream.set_read_timeout(Some(TIME_MAX))?;
        stream.set_write_timeout(Some(TIME_MAX))?;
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
        let end = loop {
            match self.unread.windows(4).position(|four| four == b"\r\n\r\n") {
                Some(end) => break end,
                None => {
                    ensure!(self.read_more()? > 0, "the connection was closed within the head of the answer");
                }
            }
        };
        let rest = self.unread.split_off(end + 4);
        let head =
            String::from_utf8(std::mem::replace(&mut self.unread, rest)).context("the head is text")?;
        let mut answer = parse(&head)?;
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
            ensure!(began.elapsed() < TIME_MAX, "{text:?} does not come");
            ensure!(self.read_more()? > 0, "the connection was closed before {text:?}");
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

fn parse(head: &str) -> Result<Answer> {
    let mut lines = head.split("\r\n");
    let first = lines.next().unwrap_or_default();
    let status = first.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3));
    let status = status.with_context(|| format!("invalid status line: {first:?}"))?.parse()?;
    let header = |line: &str| {
        let (name, value) = line.split_once(':').with_context(|| format!("invalid header: {line:?}"))?;
        Ok((name.to_ascii_lowercase(), value.trim().to_string()))
    };
    let headers = lines.filter(|line| !line.is_empty()).map(header).collect::<Result<_>>()?;
    Ok(Answer { status, headers, body: Vec::new() })
}
