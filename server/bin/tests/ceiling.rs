//! `meridian-ceiling`, which `make bench` uses: both measurements work without a node.

// `make test` sets the feature, without which the program is not built.
#![cfg(feature = "ceiling")]

use meridian_tests::http::Client;
use meridian_tests::process::Scratch;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

const CEILING: &str = env!("CARGO_BIN_EXE_meridian-ceiling");

#[test]
fn the_disk_is_measured_in_a_new_directory_only() {
    let scratch = Scratch::new("ceiling-disk");
    let directory = scratch.path().join("disk");
    let mut disk = Command::new(CEILING);
    disk.args(["disk", "--seconds", "1", "--keys", "1000", "--data-dir"]).arg(directory);
    let output = disk.output().expect("the command runs");
    let speed: serde_json::Value = serde_json::from_slice(&output.stdout).expect("the output is JSON");
    let number = |name: &str| speed[name].as_f64().unwrap_or_else(|| panic!("no {name} in {speed}"));
    let writes_in_a_batch = number("writes_per_second") / number("batches_per_second");
    assert!((writes_in_a_batch - 64.0).abs() < 1e-6, "{speed}");
    assert!(0.0 < number("fdatasync_ms") && number("fdatasync_ms") <= number("fdatasync_p99_ms"), "{speed}");

    let again = disk.output().expect("the command runs");
    let error = String::from_utf8_lossy(&again.stderr);
    assert!(!again.status.success() && error.contains("name a new directory"), "{error}");
}

#[test]
fn the_plain_http_server_answers_get_and_put() {
    let mut server = Command::new(CEILING)
        .args(["http", "--value-bytes", "7", "--http", "127.0.0.1:0"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the server starts");
    let mut url = String::new();
    BufReader::new(server.stdout.take().expect("stdout is piped")).read_line(&mut url).expect("a URL");
    let address = url.trim_end().strip_prefix("http://").expect("a URL").parse().expect("an address");
    let mut client = Client::connect(address).expect("the server listens");
    let mut request = |verb, body: &[u8]| client.request(verb, "/v1/kv/b/k", &[], body).expect("an answer");
    let get = request("GET", b"");
    let put = request("PUT", b"some bytes");
    server.kill().and_then(|()| server.wait()).expect("the server ends");
    assert_eq!((get.status, get.text().as_str(), put.status), (200, "vvvvvvv", 204));
}
