//! Backups and imports at a node that fails.

use super::*;

/// Starts a node that answers one request with each body, and returns its endpoint.
fn answering(bodies: &[&str]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = url(&listener);
    let answers: Vec<_> =
        bodies.iter().map(|body| response("200 OK", &[("connection", "close")], body)).collect();
    thread::spawn(move || {
        for answer in answers {
            let (mut stream, _) = listener.accept().unwrap();
            ReceivedRequest::read(&stream);
            stream.write_all(&answer).unwrap();
        }
    });
    endpoint
}

#[test]
fn a_part_of_a_backup_that_breaks_off_is_fetched_again() {
    let begun = "{\"bucket\":\"b\"}\n{\"key\":\"k\",\"type\":\"counter\",\"value\":1}\n";
    let whole = format!("{begun}{{\"complete\":2}}\n");
    let node = answering(&[r#"{"parts":["shard-000"]}"#, begun, &whole]);
    let folder = tempfile::tempdir().unwrap();
    let saved = run_at(&node, &["backup", "--to", folder.path().to_str().unwrap()]).unwrap();
    assert!(saved.contains(r#""buckets":{"b":1}"#), "{saved}");
    assert_eq!(std::fs::read_to_string(folder.path().join("shard-000.jsonl")).unwrap(), whole);
}

#[test]
fn an_import_does_not_begin_at_a_full_disk() {
    let node = answering(&[r#"{"value_bytes_max":100,"disk_full":true}"#]);
    let words = ["import", "b", "-", "--key=id"].map(OsStr::new);
    let error = run_words(&words, &node, br#"{"id":1}"#, None).unwrap_err().to_string();
    assert!(error.contains("nearly full") && error.contains("Nothing was written"), "{error}");
}
