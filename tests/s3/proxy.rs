//! A proxy in front of S3, which lets a test see each request and spoil it.

use meridian_harness::ports;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

/// The fate of a request.
pub(crate) enum Fate {
    Pass,
    /// The proxy answers with this status and code.
    Refuse(u16, &'static str),
    /// The server gets the request, and the connection breaks before the answer.
    LoseAnswer,
}

/// Starts a proxy for the rest of the process, and returns its URL. `decide` gets the head of each
/// request in lower case, and may wait.
pub(crate) fn start(server: &str, decide: impl Fn(&str) -> Fate + Send + Sync + 'static) -> String {
    let address = ports::unused().expect("a free port");
    let listener = TcpListener::bind(address).expect("the port is free");
    let shared = Arc::new((server.trim_start_matches("http://").to_owned(), decide));
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let shared = shared.clone();
            // A client may leave at any time.
            thread::spawn(move || drop(serve(client, &shared.0, &shared.1)));
        }
    });
    format!("http://{address}")
}

/// Serves one request.
fn serve(mut client: TcpStream, server: &str, decide: &dyn Fn(&str) -> Fate) -> io::Result<()> {
    let (mut input, mut head) = (BufReader::new(&client), String::new());
    while input.read_line(&mut head)? > 2 {}
    let lower = head.to_lowercase();
    let length = lower.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    input.read_exact(&mut body)?;
    let fate = decide(&lower);
    if let Fate::Refuse(status, code) = fate {
        let error = format!("<Error><Code>{code}</Code><Message>planted</Message></Error>");
        return write!(
            client,
            "HTTP/1.1 {status} No\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{error}",
            error.len()
        );
    }
    let mut server = TcpStream::connect(server)?;
    server.write_all(head.replacen("\r\n", "\r\nconnection: close\r\n", 1).as_bytes())?;
    server.write_all(&body)?;
    let mut answer = Vec::new();
    server.read_to_end(&mut answer)?;
    if let Fate::Pass = fate { client.write_all(&answer) } else { Ok(()) }
}
