//! Replies that a real server gives only at the right moment, from servers that follow a script.

use super::*;
use indicatif::ProgressBar;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener};
use std::thread::{self, JoinHandle};

/// Starts a server that sends these lines. Its thread returns the words that it has received.
fn serve(lines: &str) -> (RedisUrl, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = RedisUrl::parse(&format!("redis://{}", listener.local_addr().unwrap())).unwrap();
    let replies = format!("+PONG {lines} ").replace(' ', "\r\n");
    let server = thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        socket.write_all(replies.as_bytes()).and_then(|()| socket.shutdown(Shutdown::Write)).unwrap();
        let mut received = String::new();
        socket.read_to_string(&mut received).unwrap();
        received.lines().filter(|line| !line.starts_with(['*', '$'])).skip(1).collect::<Vec<_>>().join(" ")
    });
    (url, server)
}

/// Copies the key `k`. Returns the result, and the commands that the target has received.
fn copy(source: &str, target: &str, timeout: Duration) -> (Result<CopySummary, String>, String) {
    let settings = LinkSettings::new(timeout, None);
    let (source, _) = serve(&format!(":-2 {source}"));
    let (target, received) = serve(target);
    let open = |role, url| Link::open(role, url, &settings).unwrap();
    let reader = KeyReader::new(open("source", &source)).unwrap();
    let mut copier = Copier::new(reader, open("target", &target), None, ProgressBar::hidden());
    let result = copier.copy(&[b"k".to_vec()], false).map(|()| std::mem::take(&mut copier.summary));
    drop(copier);
    (result, received.join().unwrap())
}

const PATIENCE: Duration = Duration::from_secs(60);
const QUEUED: &str = "+OK +QUEUED +QUEUED *2";

#[test]
fn a_key_may_change_its_type_or_expire_between_two_reads() {
    let changes = format!("+set {QUEUED} -WRONGTYPE :-1 +string :1 {QUEUED} $1 v :7");
    let (result, received) = copy(&changes, "+OK", PATIENCE);
    assert_eq!((result.unwrap().imported, &*received), (1, "SET k v PXAT 7"));

    let (result, received) = copy(&format!("+string :1 {QUEUED} $-1 :-2"), "+OK", PATIENCE);
    assert_eq!((result.unwrap().skipped_expired, &*received), (1, ""));
}

#[test]
fn only_temporary_errors_are_retried() {
    let source = format!("+string :1 {QUEUED} $1 v :-1");
    let (result, received) = copy(&source, "-LOADING -TRYAGAIN +OK", PATIENCE);
    assert_eq!((result.unwrap().imported, &*received), (1, "SET k v SET k v SET k v"));

    let (result, received) = copy(&source, "-OOM", PATIENCE);
    assert!(result.err().unwrap().ends_with(": OOM"));
    assert_eq!(received, "SET k v");

    let (result, _) = copy(&source, &["-TRYAGAIN"; 100].join(" "), Duration::from_secs(2));
    assert!(result.err().unwrap().ends_with(": TRYAGAIN"));
}

#[test]
fn a_key_that_is_cut_short_is_deleted_or_named() {
    let first = format!("+set {QUEUED} *2 $1 5 *20001 {} :-1", ["$1 m"; 20_001].join(" "));
    let written = "+OK +QUEUED +QUEUED *2 :0 :1 :1";
    let (result, received) = copy(&format!("{first} {first} {QUEUED} *2 $1 0 *0 :-2"), written, PATIENCE);
    assert_eq!(result.unwrap().skipped_expired, 1);
    assert!(received.ends_with(" m EXEC DEL k"));

    let error = copy(&format!("{first} {first}"), written, PATIENCE).0.err().unwrap();
    assert!(error.ends_with("closed the connection; `k` of database 0 is only partly copied"), "{error}");
}

#[test]
fn a_malformed_reply_is_an_error() {
    for reply in ["HTTP/1.1", "$-2", ":x", "$9223372036854775807", "*9223372036854775807", &"*1 ".repeat(99)]
    {
        let error = copy(reply, "+OK", PATIENCE).0.err().expect(reply);
        assert!(error.starts_with("the source 127.0.0.1:"), "{error}");
    }
}
