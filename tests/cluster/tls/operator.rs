//! A directory in which a test types the commands of an operator, and those of `docs/tls.md`.

use meridian_tests::process::{NodeProcess, Scratch, binary, bind_unused, wait_until};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Duration;

pub(super) const TIME_MAX: Duration = Duration::from_secs(20);
const PAGE: &str = include_str!("../../../docs/tls.md");

pub(super) struct Operator(Scratch);

impl Operator {
    /// Creates `authority` and `n1-tls`.
    pub(super) fn new(name: &str) -> Operator {
        let operator = Operator(Scratch::new(name));
        operator.run(snippet("tls init"));
        operator
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns a node that is not started yet, with the bundle `NAME-tls` if that exists, and its
    /// port for HTTPS.
    pub(super) fn node(&self, name: &str, options: &[&str]) -> (NodeProcess, u16) {
        let mut node =
            NodeProcess::prepare(name, &self.path(name), &self.path("home"), options).expect("a node");
        let https = bind_unused(TcpListener::bind).and_then(|port| port.local_addr()).expect("a port");
        node.add_option("--https", &https.to_string());
        let bundle = self.path(&format!("{name}-tls"));
        if bundle.exists() {
            node.add_option("--tls-dir", &bundle.to_string_lossy());
        }
        (node, https.port())
    }

    /// Runs a script, and returns its output.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        let output = self.shell(script);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{script}\n{text}\n{}", String::from_utf8_lossy(&output.stderr));
        text
    }

    /// Runs a script that must fail with a message.
    #[track_caller]
    pub(super) fn fails(&self, script: &str, expected: &str) {
        let output = self.shell(script);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(expected), "{script}\n{text}");
    }

    /// Runs a script, and waits until a node has reloaded its certificates.
    #[track_caller]
    pub(super) fn reload(&self, node: &NodeProcess, script: &str) {
        let reloads = || node.log().matches("reloaded the certificates").count();
        let before = reloads();
        self.run(script);
        wait_until(TIME_MAX, || reloads() > before, || node.log());
    }

    fn shell(&self, script: &str) -> Output {
        let script = format!("meridian() {{ \"$BINARY\" \"$@\"; }}\n{script}");
        let mut shell = Command::new("bash");
        shell.args(["-ec", &script]).current_dir(self.0.path()).env("BINARY", binary()).env("no_proxy", "*");
        shell.output().expect("bash runs")
    }
}

/// Returns the first block of code on the page that contains a text.
pub(super) fn snippet(text: &str) -> &'static str {
    let block = PAGE.split("```").skip(1).step_by(2).find(|block| block.contains(text));
    block.and_then(|block| block.split_once('\n')).expect("the page has the block").1
}

#[track_caller]
pub(super) fn wait_for_log(node: &NodeProcess, text: &str) {
    wait_until(TIME_MAX, || node.log().contains(text), || format!("no {text:?} in {}", node.log()));
}
