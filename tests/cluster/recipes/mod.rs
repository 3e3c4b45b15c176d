//! The recipes in Python and JavaScript. A program in each language uses the same cluster, and
//! prints the fault that it needs next. The test causes the fault when both have asked for it.

use anyhow::{Result, bail, ensure};
use meridian_harness::{Cluster, NodeProcess, Process, Program, Scratch};
use serde_json::json;
use std::path::Path;

fn start_check(program: &str, file: &str, cluster: &Cluster, token: &str) -> Result<Process> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    Program::new(program)
        .arg(tests.join("cluster/recipes").join(file))
        .args(cluster.nodes.iter().map(NodeProcess::url))
        .env("MERIDIAN_TOKEN", token)
        .env("PYTHONPATH", tests.join("../client/recipes/python"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .start()
}

#[test]
fn the_recipes_in_python_and_javascript_work_through_a_cut_and_the_death_of_a_node() -> Result<()> {
    let scratch = Scratch::new("recipes");
    let mut cluster = Cluster::start(scratch.path(), 3)?;
    cluster.enable_strong()?;
    cluster.nodes.iter().for_each(|node| node.wait_for("/v1/kv/strong.a/a", "key_not_found"));
    let token = create_token(&cluster)?;
    let mut checks = [
        start_check("python3", "check.py", &cluster, &token)?,
        start_check("node", "check.mjs", &cluster, &token)?,
    ];
    loop {
        let asked = checks[0].line()?;
        ensure!(asked == checks[1].line()?, "both ask for the same");
        match asked.as_str() {
            "cut n3" => cluster.cut_off(2)?,
            "heal n3" => cluster.heal(2)?,
            "kill n1" => drop(cluster.nodes[0].kill()?),
            "done" => break,
            _ => bail!("unknown fault: {asked}"),
        }
        for check in &mut checks {
            check.send("\n")?;
        }
    }
    for check in &mut checks {
        ensure!(check.wait()?.success(), "no thread or timer keeps a program from its end");
    }
    Ok(())
}

/// Creates a token for the buckets of both programs. Nodes enforce a token that is sent.
fn create_token(cluster: &Cluster) -> Result<String> {
    let buckets = ["py", "py.keys", "strong.py", "js", "js.keys", "strong.js"];
    let new = json!({"name": "recipes", "allow": ["read", "write"], "buckets": buckets}).to_string();
    let answer = cluster.nodes[0].request_as_admin("POST", "/v1/tokens", &new)?;
    ensure!(answer.status == 201, "{}", answer.text());
    Ok(answer.field("token"))
}
