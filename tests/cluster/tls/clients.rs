//! Clients over HTTPS, and the limits of their connections.

use super::operator::{Operator, snippet};
use meridian_harness::http::Client;
use meridian_harness::wait_until;
use std::{fs, thread};

#[tokio::test]
async fn the_clients_of_the_manual_work() {
    let operator = Operator::new("tls-clients");
    let (mut node, port) = operator.node("n1", &[]);
    node.restart().unwrap();
    let printed = |text| snippet(text).replace("7443", &port.to_string());
    assert_eq!(operator.run(&printed("curl")).matches("Ada").count(), 2);
    fs::write(operator.path("get.py"), printed("urllib")).unwrap();
    assert_eq!(operator.run("python3 get.py"), "Ada\n");
    fs::write(operator.path("get.mjs"), printed("fetch")).unwrap();
    assert_eq!(operator.run("NODE_EXTRA_CA_CERTS=authority/ca.pem node get.mjs"), "Ada\n");

    let url = format!("https://127.0.0.1:{port}");
    // Without the authority, the clients of the recipes give up long before their timeout.
    let recipes = concat!(env!("CARGO_MANIFEST_DIR"), "/../client/recipes");
    let python = format!(
        "from meridian.client import Client, MeridianError\ntry: Client(['{url}'], timeout=3600).request('PUT', '/v1/kv/b/k')\n\
         except MeridianError as error: print(error.outcome)"
    );
    assert_eq!(
        operator.run(&format!("PYTHONPATH={recipes}/python python3 -B -c \"{python}\"")),
        "not_applied\n"
    );
    let script = format!(
        "import {{ Client }} from '{recipes}/javascript/client.mjs'; new Client(['{url}'], {{ timeout: 3600000 }})\
         .request('PUT', '/v1/kv/b/k').catch((error) => console.log(error.outcome))"
    );
    assert_eq!(operator.run(&format!("node --input-type=module -e \"{script}\"")), "not_applied\n");
    let client = meridian_client::Client::builder().ca_file(operator.path("authority/ca.pem"));
    let client = client.connect([url.as_str()]).unwrap();
    assert_eq!(client.bucket("stats").counter("home").increment(5).await.unwrap(), 5);

    let curl = "curl -sS --cacert authority/ca.pem -o /dev/null -w '%{http_version} %{http_code}'";
    operator.run("head -c 9000000 /dev/zero >large");
    for (options, expected) in [
        ("", "2 200"),
        ("--head", "2 200"),
        ("--tls-max 1.2", "2 200"),
        ("--no-alpn", "1.1 200"),
        ("-H 'Host: other.example'", "2 421"),
        ("-H 'Host: other.example' --http1.1", "1.1 421"),
        ("-T large", "2 413"),
        ("-T large --http1.1", "1.1 413"),
    ] {
        assert_eq!(operator.run(&format!("{curl} {options} {url}/v1/kv/users/ada")), expected, "{options}");
    }
    // A page is the node's own under a name of its certificate, and under no other name.
    for (host, expected) in [("db1.example.org", "2 200"), ("other.example", "2 421")] {
        let page = format!("https://{host}:{port}");
        let options = format!("--noproxy '*' --insecure --connect-to ::127.0.0.1: -H 'Origin: {page}'");
        assert_eq!(operator.run(&format!("{curl} {options} {page}/v1/kv/users/ada")), expected, "{host}");
    }
    let verify =
        "openssl verify -CAfile authority/ca.pem -verify_hostname db1.example.org -verify_ip 10.0.0.1";
    operator.run(&format!("{verify} n1-tls/node.pem"));
    let plain =
        Client::connect(([127, 0, 0, 1], port).into()).unwrap().request("GET", "/", &[], b"").unwrap();
    assert!(plain.status == 400 && plain.text().contains("use https://"), "{}", plain.text());
}

/// Runs a function of `limits.mjs` against a node of the development authority. The script asks
/// for SIGTERM by creating the file `stop`.
fn play(scenario: &str, options: &[&str]) {
    let operator = Operator::new(&format!("tls-{scenario}"));
    let (mut node, port) = operator.node("alone", options);
    node.restart().expect("the node starts");
    fs::write(operator.path("limits.mjs"), include_str!("limits.mjs")).expect("the script is written");
    let script =
        format!("NODE_EXTRA_CA_CERTS=home/meridian/development/ca.pem node limits.mjs {scenario} {port}");
    thread::scope(|scope| {
        let client = scope.spawn(|| operator.run(&script));
        wait_until(|| client.is_finished() || operator.path("stop").exists(), || node.log());
        assert!(node.terminate().expect("the node stops").success());
    });
    let log = node.log();
    assert!(!log.contains("took longer") && !log.contains("panicked"), "{log}");
}

#[test]
fn silent_and_idle_connections_are_closed() {
    play("silent", &["--http-header-timeout-ms=1500", "--http-idle-timeout-ms=500"]);
}

#[test]
fn clients_that_do_not_read_lose_their_connections() {
    play("unread", &["--http-body-timeout-ms=3000", "--value-bytes-max=8388608"]);
}

#[test]
fn streams_take_slots_and_idle_connections_give_way() {
    play("slots", &["--http-connections-max=2"]);
}

#[test]
fn a_node_that_stops_finishes_its_requests_and_watches() {
    play("stop", &[]);
}
