//! `meridian-ceiling`, which `make bench` uses: both measurements work without a node.

use meridian_harness::http::Client;
use meridian_harness::{Program, Scratch, ports};

const CEILING: &str = env!("CARGO_BIN_EXE_meridian-ceiling");

#[test]
fn the_disk_is_measured_in_a_new_directory_only() {
    let scratch = Scratch::new("ceiling-disk");
    let directory = scratch.path().join("disk");
    let disk = Program::new(CEILING).words("disk --seconds 1 --keys 1000 --data-dir").arg(directory);
    let speed: serde_json::Value = serde_json::from_str(&disk.run().unwrap()).expect("the output is JSON");
    let number = |name: &str| speed[name].as_f64().unwrap_or_else(|| panic!("no {name} in {speed}"));
    let writes_in_a_batch = number("writes_per_second") / number("batches_per_second");
    assert!((writes_in_a_batch - 64.0).abs() < 1e-6, "{speed}");
    assert!(0.0 < number("fdatasync_ms") && number("fdatasync_ms") <= number("fdatasync_p99_ms"), "{speed}");

    let error = disk.fails().unwrap();
    assert!(error.contains("name a new directory"), "{error}");
}

#[test]
fn the_plain_http_server_answers_get_and_put() {
    let address = ports::unused().unwrap();
    let mut server =
        Program::new(CEILING).words(&format!("http --value-bytes 7 --http {address}")).start().unwrap();
    assert_eq!(server.line().unwrap(), format!("http://{address}"));
    let mut client = Client::connect(address).expect("the server listens");
    let mut request = |verb, body: &[u8]| client.request(verb, "/v1/kv/b/k", &[], body).expect("an answer");
    let get = request("GET", b"");
    let put = request("PUT", b"some bytes");
    assert_eq!((get.status, get.text().as_str(), put.status), (200, "vvvvvvv", 204));
}
