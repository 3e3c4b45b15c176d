//! The parser of requests, for tests and fuzzers.

use crate::decoder::Decoder;
use meridian_redis::codec::{self, Parser, ProtocolError, REQUEST_BYTES_MAX, Words};
use meridian_redis::command::Command;
use meridian_redis::output::Output;
use meridian_redis::reply::{Protocol, Reply};

pub(crate) const DECODERS: [Decoder; 1] = [Decoder { name: "resp", check, seeds, memory_per_byte: 64 }];

/// Parses bytes that arrive in pieces of a length.
fn parse(bytes: &[u8], piece: usize) -> (Vec<Words>, Option<ProtocolError>) {
    let mut parser = Parser::default();
    let mut requests = Vec::new();
    let mut parsed = 0;
    for arrived in (1..=bytes.len().div_ceil(piece)).map(|pieces| bytes.len().min(pieces * piece)) {
        let mut rest = &bytes[parsed..arrived];
        loop {
            match parser.parse(&mut rest, REQUEST_BYTES_MAX) {
                Ok(Some(words)) => requests.push(words),
                Ok(None) => break,
                Err(error) => return (requests, Some(error)),
            }
        }
        parsed = arrived - rest.len();
    }
    (requests, None)
}

fn encode(words: &Words) -> Vec<u8> {
    Output::encode(Reply::Array(words.iter().cloned().map(Reply::Bulk).collect()), Protocol::Resp2)
}

/// The result does not depend on how the bytes arrive, and a request survives being encoded again.
fn check(bytes: &[u8]) -> bool {
    let (requests, error) = parse(bytes, usize::MAX);
    let (bytewise, bytewise_error) = parse(bytes, 1);
    assert_eq!((&requests, error), (&bytewise, bytewise_error));
    let is_valid = error.is_none() && !requests.is_empty();
    for words in requests {
        assert!(!words.is_empty() && codec::size(&words) <= REQUEST_BYTES_MAX);
        assert_eq!(parse(&encode(&words), usize::MAX), (vec![words.clone()], None));
        if let Ok(command) = Command::new(0, words) {
            assert!(command.keys().count() < command.words().len());
        }
    }
    is_valid
}

fn seeds() -> Vec<Vec<u8>> {
    let lines = ["SET k \0\r\n EX 10", "EVAL return 2 a b c", "MSET a 1 b 2", "RENAME a ", "unknown"];
    let requests = lines.map(|line| encode(&line.split(' ').map(Vec::from).collect()));
    [&requests[..], &[requests.concat(), b"\r\n*0\r\nPING\r\nSET 'a b' \"\\x41\\n\"\n".into()]].concat()
}
