//! Nodes behind nginx, in a browser, in Python and under the unit for systemd.

use crate::watchers::with_gateway;
use anyhow::{Context as _, Result};
use meridian_harness::browser;
use meridian_harness::http::Client;
use meridian_harness::{Cluster, NodeProcess, Process, Program, Scratch, binary, ports, wait_until};
use serde_json::json;
use std::fs;
use std::net::{SocketAddr, TcpListener};

const PAGE: &str = include_str!("../../docs/proxies.md");
const UNIT: &str = include_str!("../../server/dist/meridian.service");

/// Returns a block of code in the docs, for this node.
fn documented(language: &str, node: &NodeProcess) -> Result<String> {
    let (_, rest) = PAGE.split_once(&format!("```{language}\n")).context("no such block")?;
    Ok(rest.split_once("```").context("no end")?.0.replace("127.0.0.1:7480", &node.address().to_string()))
}

/// Starts nginx with a server that listens on `127.0.0.1:8080`. Returns its real address.
fn nginx(scratch: &Scratch, server: &str) -> Result<(Process, SocketAddr)> {
    let address = ports::unused()?;
    let directory = scratch.path().join(address.port().to_string());
    fs::create_dir(&directory)?;
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {name};"))
        .concat();
    let server = server.replace("127.0.0.1:8080", &address.to_string());
    let main = "daemon off; master_process off; pid pid; error_log stderr; events {}";
    fs::write(directory.join("nginx.conf"), format!("{main} http {{ access_log off; {paths} {server} }}"))?;
    let mut nginx = Program::new("nginx").words("-c nginx.conf -p").arg(&directory).start()?;
    nginx.wait_listening(address)?;
    Ok((nginx, address))
}

#[test]
fn nginx_passes_long_sessions_and_watches_with_its_defaults_and_as_documented() -> Result<()> {
    let scratch = Scratch::new("nginx");
    let cluster = Cluster::start(scratch.path(), 5)?;
    let node = &cluster.nodes[0];
    // Concurrent writes to all shards make the longest tokens.
    (0..5).try_for_each(|at| cluster.cut_off(at))?;
    let ops: Vec<_> =
        (0..1_000).map(|key| json!({"bucket": "b", "key": key.to_string(), "op": "increment"})).collect();
    (0..5).try_for_each(|at| {
        cluster.request(at, "POST", "/v1/batch", &json!({"ops": ops}).to_string()).map(drop)
    })?;
    (0..5).try_for_each(|at| cluster.heal(at))?;
    cluster.wait_converged()?;
    let token = |headers: &str| -> Result<String> {
        let mut client = node.client()?;
        client.send(format!("GET /v1/kv/b HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;
        Ok(client.answer(false)?.header("meridian-session").context("no session")?.to_owned())
    };
    let whole = token("host: localhost\r\nmeridian-session:")?;
    assert!(whole.len() > 4_000, "{} characters", whole.len());
    // Released SDKs begin a session without the header, and may have any name.
    assert_eq!(token("host: localhost\r\nuser-agent: meridian-client/0.1.0")?, whole);
    assert_eq!(token("user-agent: shop\r\nhost: localhost")?, whole);
    let untuned = documented("nginx", node)?;
    let untuned: String = untuned.split_inclusive('\n').filter(|line| !line.contains("buffer")).collect();
    let (proxy, address) = nginx(&scratch, &untuned)?;
    let listed = Client::connect(address)?.request("GET", "/v1/kv/b", &[("user-agent", "curl")], b"")?;
    assert_eq!(listed.status, 200, "keep-alive with the default buffer: {}", proxy.log());

    let plain =
        format!("server {{ listen 127.0.0.1:8080; location / {{ proxy_pass http://{}; }} }}", node.address());
    for (server, has_whole_tokens) in [(documented("nginx", node)?, true), (plain, false)] {
        let (nginx, address) = nginx(&scratch, &server)?;
        let mut client = Client::connect(address)?;
        let listed = client.request("GET", "/v1/kv/b", &[("meridian-session", "")], b"")?;
        assert_eq!(listed.status, 200, "{}", nginx.log());
        let token = listed.header("meridian-session").context("no session")?;
        assert_eq!(token == whole, has_whole_tokens);
        for key in 0..30 {
            let read = client.request(
                "GET",
                &format!("/v1/kv/b/{key}?timeout=20s"),
                &[("meridian-session", token)],
                b"",
            )?;
            assert_eq!(read.text(), "5");
        }
        let mut watch = Client::connect(address)?;
        watch.send(b"GET /v1/watch/b HTTP/1.1\r\nhost: example.org\r\n\r\n")?;
        watch.read_until("data: {}")?;
        assert_eq!(
            client.request("PUT", "/v1/kv/b/a//b", &[("meridian-session", &whole)], b"v")?.status,
            204
        );
        watch.read_until(r#"{"key":"a//b""#)?;
        assert!(
            watch.unread().matches("bookmark").count() < 3,
            "later events have pushed it out of a buffer"
        );
    }
    Ok(())
}

#[test]
fn an_event_source_goes_on_after_its_gateway_had_no_data_node() -> Result<()> {
    let scratch = Scratch::new("event-source");
    let (_nginx, site) =
        nginx(&scratch, &format!("server {{ listen 127.0.0.1:8080; root {:?}; }}", scratch.path()))?;
    let mut cluster = with_gateway(&scratch, &[&format!("--http-cors-origins=http://{site}")])?;
    let page = r#"<script>new EventSource("http://GATEWAY/v1/watch/b?since=start").addEventListener("change", (event) =>
        fetch("http://GATEWAY/v1/kv/seen/" + JSON.parse(event.data).key, { method: "PUT" }));</script>"#;
    fs::write(
        scratch.path().join("index.html"),
        page.replace("GATEWAY", &cluster.nodes[1].address().to_string()),
    )?;
    let browser = browser::command(&scratch.path().join("profile")).arg(format!("http://{site}/")).start()?;
    let sees = |cluster: &Cluster, key: &str| {
        cluster.request(0, "PUT", &format!("/v1/kv/b/{key}"), "v").unwrap();
        wait_until(|| cluster.request(0, "GET", &format!("/v1/kv/seen/{key}"), "").is_ok(), || browser.log());
    };
    sees(&cluster, "before");
    cluster.nodes[0].terminate()?;
    let attempts = || cluster.nodes[1].metric("meridian_http_forwarded_total").unwrap();
    let before = attempts();
    wait_until(|| attempts() >= before + 2, || "the browser has given up".into());
    assert_eq!(cluster.nodes[1].get("/v1/watch/b")?.status, 503, "other clients get the status");
    cluster.nodes[0].restart()?;
    sees(&cluster, "after");
    Ok(())
}

#[test]
fn requests_reads_any_text_in_a_watch() -> Result<()> {
    let scratch = Scratch::new("requests");
    let node = NodeProcess::start(scratch.path(), &[])?;
    node.request("PUT", "/v1/kv/users/a", &[], "Åse\u{85}\u{2028}\u{2029}\u{1c}\r\n".as_bytes())?;
    let has_requests = |python: &&str| Program::new(python).args(["-c", "import requests"]).run().is_ok();
    let python = ["/usr/bin/python3", "python3"]
        .into_iter()
        .find(has_requests)
        .context("install `python3-requests`")?;
    let python =
        Program::new(python).env("no_proxy", "*").args(["-c", &documented("python", &node)?]).start()?;
    let expected = r#""value": "\u00c5se\u0085\u2028\u2029\u001c\r\n""#;
    python.wait_for_log(expected);
    Ok(())
}

#[test]
fn a_part_of_a_value_or_a_compressed_one_is_not_stored_as_the_value() -> Result<()> {
    let scratch = Scratch::new("partial");
    let node = NodeProcess::start(scratch.path(), &[])?;
    assert_eq!(
        node.request("PUT", "/v1/kv/b/k", &[("content-encoding", "Identity")], b"0123456789")?.status,
        204
    );
    assert_eq!(node.request("PUT", "/v1/kv/b/k", &[("content-range", "bytes 8-9/10")], b"89")?.status, 400);
    let mut client = node.client()?;
    client.send(b"PUT /v1/kv/b/k HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: gzip, chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n")?;
    assert_eq!(client.answer(false)?.status, 415);
    assert_eq!(node.get("/v1/kv/b/k")?.text(), "0123456789");
    Ok(())
}

#[test]
fn the_unit_is_confined_needs_no_home_and_gives_up_only_after_wrong_options() -> Result<()> {
    let scratch = Scratch::new("systemd");
    let unit = UNIT.replace("/usr/local/bin/meridian", &binary().to_string_lossy());
    let unit = unit.replace("/var/lib", &scratch.path().to_string_lossy());
    let path = scratch.path().join("meridian.service");
    fs::write(&path, &unit)?;
    for check in [&["verify", "--recursive-errors=no"][..], &["security", "--offline=true", "--threshold=25"]]
    {
        Program::new("systemd-analyze").args(check).arg(&path).run()?;
    }
    let setting =
        |name: &str| unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap();
    assert_eq!([setting("Restart"), setting("StartLimitIntervalSec")], ["always", "0"]);
    let address = ports::unused()?;
    let taken = TcpListener::bind(address)?;
    let command = Program::meridian()
        .args(setting("ExecStart").split(' ').skip(1))
        .env_clear()
        .envs(setting("Environment").split_once('='))
        .env("MERIDIAN_PEER", ports::unused()?.to_string())
        .env("MERIDIAN_HTTP", address.to_string());
    assert_eq!(
        command.clone().env("MERIDIAN_HTTP", "no address").output()?.code(),
        setting("RestartPreventExitStatus").parse().ok()
    );
    assert_eq!(command.output()?.code(), Some(1), "the address may become free");
    drop(taken);
    let node = command.start()?;
    let put = || Client::connect(address)?.request("PUT", "/v1/kv/b/k", &[], b"v");
    wait_until(|| put().is_ok_and(|answer| answer.status == 204), || node.log());
    Ok(())
}
