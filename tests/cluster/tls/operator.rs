//! A directory in which a test types the commands of an operator, and those of `docs/tls.md`.

use meridian_harness::{Cluster, NodeProcess, Program, Scratch, binary, ports, wait_until};
use std::path::PathBuf;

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

    /// Returns nodes that are not started yet, each with the bundle `NAME-tls` if that exists, and
    /// their ports for HTTPS.
    pub(super) fn prepare(&self, names: &[&str], options: &[&str]) -> (Cluster, Vec<u16>) {
        let mut builder = Cluster::build(self.0.path()).options(options);
        let mut ports = Vec::new();
        for name in names {
            let https = ports::unused().expect("a port");
            let bundle = self.path(&format!("{name}-tls"));
            let own = [format!("--https={https}"), format!("--tls-dir={}", bundle.display())];
            builder =
                builder.node(name, &own.each_ref().map(String::as_str)[..1 + usize::from(bundle.exists())]);
            ports.push(https.port());
        }
        (builder.prepare().expect("free ports"), ports)
    }

    /// Like [`Operator::prepare`], for one node.
    pub(super) fn node(&self, name: &str, options: &[&str]) -> (NodeProcess, u16) {
        let (mut cluster, ports) = self.prepare(&[name], options);
        (cluster.nodes.remove(0), ports[0])
    }

    /// Runs a script, and returns its output.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        self.shell(script).run().expect(script)
    }

    /// Runs a script that must fail with a message.
    #[track_caller]
    pub(super) fn fails(&self, script: &str, expected: &str) {
        let said = self.shell(script).fails().expect(script);
        assert!(said.contains(expected), "{script}\n{said}");
    }

    /// Runs a script, and waits until a node has reloaded its certificates.
    #[track_caller]
    pub(super) fn reload(&self, node: &NodeProcess, script: &str) {
        let reloads = || node.log().matches("reloaded the certificates").count();
        let before = reloads();
        self.run(script);
        wait_until(|| reloads() > before, || node.log());
    }

    fn shell(&self, script: &str) -> Program {
        let script = format!("meridian() {{ \"$BINARY\" \"$@\"; }}\n{script}");
        let shell = Program::new("bash").args(["-ec", &script]).current_dir(self.0.path());
        shell.env("BINARY", binary()).env("no_proxy", "*")
    }
}

/// Returns the first block of code on the page that contains a text.
pub(super) fn snippet(text: &str) -> &'static str {
    let block = PAGE.split("```").skip(1).step_by(2).find(|block| block.contains(text));
    block.and_then(|block| block.split_once('\n')).expect("the page has the block").1
}
