//! The recipes in Python and JavaScript. A program in each language uses the same cluster, and
//! prints the fault that it needs next. The test causes the fault when both have asked for it.

use anyhow::{Context as _, Result, bail, ensure};
use meridian_tests::cluster::Cluster;
use meridian_tests::process::{Scratch, wait_until};
use serde_json::json;
use std::fs;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

/// Maximum time for a condition. Each program has a limit of its own.
const PATIENCE: Duration = Duration::from_secs(60);

/// A program that is killed at the end of the test.
struct Check {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Check {
    fn start(program: &str, file: &str, cluster: &Cluster, token: &str) -> Result<Check> {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut child = Command::new(program)
            .arg(tests.join("cluster/recipes").join(file))
            .args(cluster.nodes.iter().map(|node| format!("http://{}", node.address())))
            .env("MERIDIAN_TOKEN", token)
            .env("PYTHONPATH", tests.join("../client/recipes/python"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot start {program}: `make test` provides it"))?;
        let lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        Ok(Check { child, lines })
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("the program ends");
    }
}

#[test]
fn the_recipes_in_python_and_javascript_work_through_a_cut_and_the_death_of_a_node() -> Result<()> {
    let scratch = Scratch::new("recipes");
    let mut cluster = Cluster::start(scratch.path(), 3)?;
    cluster.wait_voters(3, 0)?;
    let enable = || cluster.nodes[0].administer("strong/enable").expect("it answers");
    wait_until(PATIENCE, || enable().status == 200, || enable().text());
    for node in &cluster.nodes {
        let read = || node.get("/v1/kv/strong.a/a").expect("it answers");
        wait_until(PATIENCE, || read().status == 404, || read().text());
    }
    let token = create_token(&cluster)?;
    let mut checks = [
        Check::start("python3", "check.py", &cluster, &token)?,
        Check::start("node", "check.mjs", &cluster, &token)?,
    ];
    loop {
        let [python, javascript] = checks.each_mut().map(|check| check.lines.next().transpose());
        let asked = python?.context("check.py has failed")?;
        ensure!(asked == javascript?.context("check.mjs has failed")?, "both ask for the same");
        match asked.as_str() {
            "cut n3" => cluster.cut_off(2)?,
            "heal n3" => cluster.heal(2)?,
            "kill n1" => drop(cluster.nodes[0].kill()?),
            "done" => break,
            _ => bail!("unknown fault: {asked}"),
        }
        for check in &mut checks {
            writeln!(check.child.stdin.as_mut().context("no input")?)?;
        }
    }
    for check in &mut checks {
        drop(check.child.stdin.take());
        ensure!(check.child.wait()?.success(), "no thread or timer keeps a program from its end");
    }
    Ok(())
}

/// Creates a token for the buckets of both programs. Nodes enforce a token that is sent.
fn create_token(cluster: &Cluster) -> Result<String> {
    let node = &cluster.nodes[0];
    let admin = format!("Bearer {}", fs::read_to_string(node.data().join("admin.token"))?.trim());
    let buckets = ["py", "py.keys", "strong.py", "js", "js.keys", "strong.js"];
    let new = json!({"name": "recipes", "allow": ["read", "write"], "buckets": buckets}).to_string();
    let answer = node.request("POST", "/v1/tokens", &[("authorization", &admin)], new.as_bytes())?;
    ensure!(answer.status == 201, "{}", answer.text());
    Ok(answer.field("token"))
}
