//! Client commands against fake nodes: the requests they send, their output, and failover.

mod errors;
mod fields;
mod guesses;
mod keys;
mod list;
mod manual;
mod people;
mod token_file;
mod transfer;
mod usage;

use super::*;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::{self, JoinHandle};

/// A fake node that answers one request.
struct FakeNode {
    endpoint: String,
    received: JoinHandle<ReceivedRequest>,
}

/// The request that a fake node received.
#[derive(Debug, Default)]
struct ReceivedRequest {
    line: String,
    headers: Vec<String>,
    body: String,
}

impl FakeNode {
    fn answers(answer: impl Into<Vec<u8>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = url(&listener);
        let answer = answer.into();
        let received = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let request = ReceivedRequest::read(&stream);
            stream.write_all(&answer).unwrap();
            request
        });
        FakeNode { endpoint, received }
    }

    fn received(self) -> ReceivedRequest {
        self.received.join().unwrap()
    }
}

impl ReceivedRequest {
    fn read(stream: &TcpStream) -> Self {
        let mut reader = BufReader::new(stream);
        let mut lines = reader.by_ref().lines().map(Result::unwrap);
        let line = lines.next().unwrap();
        let headers: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let mut request = ReceivedRequest { line, headers, body: String::new() };
        let length = request.header("content-length").map_or(0, |length| length.parse().unwrap());
        reader.take(length).read_to_string(&mut request.body).unwrap();
        request
    }

    fn header(&self, name: &str) -> Option<&str> {
        let headers = self.headers.iter().filter_map(|line| line.split_once(": "));
        headers.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }
}

/// Output of a command.
type Ended = Result<String, CliError>;

fn url(listener: &TcpListener) -> String {
    format!("http://{}", listener.local_addr().unwrap())
}

/// Returns an endpoint without a listener.
fn unreachable_endpoint() -> String {
    url(&TcpListener::bind("127.0.0.1:0").unwrap())
}

fn response(status: &str, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> Vec<u8> {
    let body = body.as_ref();
    let mut head = format!("HTTP/1.1 {status}\r\n");
    for (name, value) in headers {
        write!(head, "{name}: {value}\r\n").unwrap();
    }
    // A 204 has no body and says no length.
    if !status.starts_with("204") {
        write!(head, "content-length: {}\r\n", body.len()).unwrap();
    }
    [format!("{head}\r\n").as_bytes(), body].concat()
}

fn matches(words: &[&OsStr]) -> Result<ArgMatches, clap::Error> {
    command().try_get_matches_from([OsStr::new("meridian")].iter().chain(words))
}

/// A terminal without colours.
const TERMINAL: Option<Terminal> = Some(Terminal { columns: 60, has_colours: false });

fn run_words(words: &[&OsStr], endpoints: &str, input: &[u8], terminal: Option<Terminal>) -> Ended {
    let matches = matches(words).expect("the words are well formed");
    let (name, matches) = matches.subcommand().unwrap();
    let mut output = Vec::new();
    let mut input = input;
    let environment = Environment {
        endpoints: Some(endpoints.into()),
        data_dir: None,
        token: None,
        ca_file: None,
        input: &mut input,
        output: &mut output,
        terminal,
    };
    run(name, matches, environment).map(|()| String::from_utf8(output).expect("what is shown is UTF-8"))
}

fn run_at(endpoints: &str, words: &[&str]) -> Ended {
    let words: Vec<&OsStr> = words.iter().map(OsStr::new).collect();
    run_words(&words, endpoints, b"from input", None)
}

fn run_at_terminal(answer: Vec<u8>, words: &[&str]) -> String {
    let words: Vec<&OsStr> = words.iter().map(OsStr::new).collect();
    run_words(&words, &FakeNode::answers(answer).endpoint, b"", TERMINAL).unwrap()
}

/// Runs a command against a node that sends `answer`. Returns the request and the output.
fn exchange(answer: Vec<u8>, words: &[&str]) -> (ReceivedRequest, Ended) {
    let node = FakeNode::answers(answer);
    let ended = run_at(&node.endpoint, words);
    (node.received(), ended)
}

fn done() -> Vec<u8> {
    response("204 No Content", &[("meridian-context", "ctx")], "")
}

fn read(body: impl AsRef<[u8]>, content_type: &str, kind: &str) -> Vec<u8> {
    let headers = [("content-type", content_type), ("meridian-type", kind), ("meridian-context", "ctx")];
    response("200 OK", &headers, body)
}
