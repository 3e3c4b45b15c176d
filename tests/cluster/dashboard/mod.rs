//! The dashboard in a browser, and the origins that a node takes for its own.

use anyhow::{Context as _, Result};
use meridian_harness::browser;
use meridian_harness::{NodeProcess, Program, Scratch, ports};

#[test]
fn timed_the_dashboard_works_in_a_browser() -> Result<()> {
    let scratch = Scratch::new("dashboard");
    let mut dev = Program::meridian()
        .words(&format!("dev --faults --http-base {} --data-dir", ports::block()?))
        .arg(scratch.path().join("dev"))
        .env("XDG_DATA_HOME", scratch.path().join("home"))
        .envs([("MERIDIAN_REQUIRE_TOKEN", "true"), ("MERIDIAN_SHARDS", "8")])
        .with_children()
        .start()?;
    let mut address = None;
    while let line = dev.line()?
        && line != "ready"
    {
        address = address.or(line.strip_prefix("dashboard: ").map(str::to_owned));
    }
    let address = address.context("meridian dev has printed no address of the dashboard")?;
    Program::new("node")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/dashboard/drive.mjs"))
        .arg(browser::command(scratch.path()).path())
        .arg(scratch.path())
        .arg(address)
        .run()
        .map(drop)
}

#[test]
fn a_page_may_write_only_from_a_host_that_the_node_has_validated() -> Result<()> {
    // A node that requires a token serves any host, and answers 401 to a request that passes.
    for (options, passed, rebound) in [(&[][..], 204, 421), (&["--require-token"], 401, 403)] {
        let scratch = Scratch::new("own-origin");
        let node = NodeProcess::start(scratch.path(), options)?;
        for (host, origin, expected) in [
            ("127.0.0.1:7480", "http://127.0.0.1:7480", passed),
            ("localhost:7480", "http://localhost:7480", passed),
            ("127.0.0.1:7480", "http://127.0.0.1:7481", 403),
            ("localhost", "http://localhost", 403),
            ("localhost", "https://proxy.example", 403),
            ("rebound.example:7480", "http://rebound.example:7480", rebound),
        ] {
            let answer = node.request("PUT", "/v1/kv/b/k", &[("host", host), ("origin", origin)], b"v")?;
            assert_eq!(answer.status, expected, "{origin} at {host} with {options:?}");
        }
        for path in ["/", "/dashboard/main.js"] {
            let file = node.request("GET", path, &[("origin", "https://proxy.example")], b"")?;
            assert_eq!((file.status, file.header("access-control-allow-origin")), (200, None));
            assert_eq!(file.header("x-content-type-options"), Some("nosniff"));
            let policy = file.header("content-security-policy").context("no policy")?;
            assert!(policy.contains("frame-ancestors 'none'") && policy.ends_with("connect-src 'self'"));
        }
    }
    Ok(())
}
