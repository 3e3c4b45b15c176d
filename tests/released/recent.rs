//! The fixtures from 49ff53d on: spread data with strong keys, Redis and tokens, a backup and an
//! export. That of 77aaad12 (0.2.0) adds a queue database, a placement and two more clients.

use super::{Recorded, program_49ff53d, program_77aaad12, recover, replay, start, use_tokens};
use anyhow::Result;
use meridian_harness::{Cluster, NodeProcess, Program, Scratch, resp, wait_until};
use meridian_tests::released;
use serde_json::json;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

#[tokio::test]
async fn a_cluster_of_49ff53d_answers_as_before() -> Result<()> {
    let scratch = Scratch::new("released-49ff53d");
    let mut cluster = released::cluster("49ff53d", scratch.path())?;
    open(&mut cluster)?;
    check_answers("49ff53d", &cluster)?;
    Ok(program_49ff53d::run(&cluster.nodes[0].url()).await?)
}

#[test]
fn a_cluster_of_77aaad12_answers_as_before() -> Result<()> {
    let scratch = Scratch::new("released-77aaad12");
    let mut cluster = released::cluster("77aaad12", scratch.path())?;
    open(&mut cluster)?;
    cluster.nodes.iter().for_each(wait_for_queues);
    check_answers("77aaad12", &cluster)?;
    use_group(&cluster.nodes[2]);
    edit_stored_items(&cluster)?;
    let leaders = cluster.nodes[1].get("/v1/cluster/leaders")?.json();
    assert_eq!(leaders["order"], json!(["n1", "region=local"]), "{leaders}");
    Ok(())
}

/// Checks that the items of an array that 0.2.0 has stored can be edited in place.
fn edit_stored_items(cluster: &Cluster) -> Result<()> {
    for node in &cluster.nodes {
        wait_until(|| node.metric("meridian_data_format").is_ok_and(|format| format == 11), || node.log());
    }
    let (target, ops) = (
        "/v1/kv/all/json",
        [
            json!({"op": "set", "path": ["tags", 0], "value": "c"}),
            json!({
                "op": "update", "path": ["tags"], "from": ["c"], "to": ["a", "c"],
            }),
        ],
    );
    for (at, op) in ops.iter().enumerate() {
        cluster.request(at, "POST", &format!("{target}?consistency=all&timeout=20s"), &op.to_string())?;
    }
    assert_eq!(cluster.nodes[2].get(target)?.json(), json!({"late": true, "tags": ["a", "c"]}));
    assert_eq!(cluster.nodes[0].metric("meridian_array_folds_total")?, 0);
    Ok(())
}

#[tokio::test]
async fn the_programs_of_77aaad12_run_on_its_data() -> Result<()> {
    let scratch = Scratch::new("released-programs");
    let mut cluster = released::cluster("77aaad12", scratch.path())?;
    open(&mut cluster)?;
    program_77aaad12::run(&cluster.nodes[0].url()).await?;
    for (interpreter, file) in [("python3", "program.py"), ("node", "program.mjs")] {
        let program = Program::new(interpreter)
            .arg(released::file("77aaad12", file))
            .args(cluster.nodes.iter().map(NodeProcess::url))
            .env("PYTHONPATH", Path::new(env!("CARGO_MANIFEST_DIR")).join("../client/python"))
            .env("PYTHONDONTWRITEBYTECODE", "1");
        assert_eq!(program.start()?.finish()?.assert_exit(0, ""), "done\n", "{file}");
    }
    Ok(())
}

#[test]
fn a_backup_of_49ff53d_is_restored_whole() -> Result<()> {
    let scratch = Scratch::new("released-backup");
    let cluster = restore("49ff53d", scratch.path())?;
    check_restored("49ff53d", &cluster.nodes[0])
}

#[test]
fn the_backups_of_77aaad12_and_of_its_placement_are_restored_whole() -> Result<()> {
    let scratch = Scratch::new("released-backups");
    let cluster = restore("77aaad12", scratch.path())?;
    let node = &cluster.nodes[0];
    let admin = |words| anyhow::Ok(node.cli(&[]).words(words).env("MERIDIAN_TOKEN", node.admin_token()?));
    admin("cluster commit --placement eu --copies local=1 --yes")?.run()?;
    admin("restore --from")?.arg(scratch.path().join("backup-eu")).run()?;
    wait_for_queues(node);
    check_restored("77aaad12", node)?;
    use_group(node);
    Ok(())
}

#[test]
fn an_export_of_each_release_is_imported_whole() -> Result<()> {
    for release in ["49ff53d", "77aaad12"] {
        let scratch = Scratch::new("released-export");
        let node = NodeProcess::start(scratch.path(), &["--shards=4"])?;
        node.cli(&["import", "all"]).arg(released::file(release, "export.jsonl")).run()?;
        check_export(release, &node)?;
    }
    Ok(())
}

/// Starts the nodes of a release with the Redis port, and waits until they are healthy.
fn open(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes.iter_mut().try_for_each(NodeProcess::serve_redis)?;
    start(cluster)?;
    recover(cluster, "recover?accept_strong_loss=true")
}

/// Requires all that the release has answered on its data.
fn check_answers(release: &str, cluster: &Cluster) -> Result<()> {
    use_tokens(release, &cluster.nodes[0])?;
    cluster.nodes.iter().try_for_each(|node| replay_redis(release, node))?;
    check_export(release, &cluster.nodes[1])?;
    replay(release, cluster)
}

/// Returns a new cluster of one node into which the backup of a release has been restored.
fn restore(release: &str, directory: &Path) -> Result<Cluster> {
    let cluster = Cluster::build(directory).nodes(1).redis().options(&["--shards=4"]).start()?;
    let node = &cluster.nodes[0];
    cluster.enable_strong()?;
    released::unpack(release, "backup", directory)?;
    let restore = node.cli(&["restore", "--with-tokens", "--from"]).arg(directory.join("backup"));
    restore.env("MERIDIAN_TOKEN", node.admin_token()?).run()?;
    Ok(cluster)
}

/// Requires the recorded reads of a node that has only the backup.
fn check_restored(release: &str, node: &NodeProcess) -> Result<()> {
    replay_redis(release, node)?;
    // Cursors, sessions, revisions and leases belong to the old cluster.
    let is_restored = |read: &&Recorded| {
        let is_own =
            ["cursor=", "strong.app?", "strong.jobs?", "/lock"].iter().any(|it| read.path.contains(it));
        !is_own && !read.header.contains("session")
    };
    let recorded = Recorded::all(release)?;
    let reads = recorded.iter().take_while(|recorded| recorded.method == "GET");
    reads.filter(is_restored).try_for_each(|read| read.check(node))?;
    let items = node.get("/v1/kv/strong.jobs?values=true")?.json();
    let item = |at: usize| (items["keys"][at]["value"].as_str(), items["keys"][at]["attempts"].as_u64());
    assert_eq!([item(0), item(1)], [(Some("ada"), Some(1)), (Some("grace"), Some(0))]);
    Ok(())
}

/// Waits until the queue database of the fixture has a home.
fn wait_for_queues(node: &NodeProcess) {
    let mut redis = node.redis_client();
    assert_eq!(redis.say("SELECT 16"), "OK");
    wait_until(|| redis.say("EXISTS orders") == "1", || node.log());
}

/// Checks that the consumer group goes on after its last delivery, and has two pending entries.
fn use_group(node: &NodeProcess) {
    let mut redis = node.redis_client();
    assert_eq!(redis.say("SELECT 16"), "OK");
    let delivered = redis.say("XREADGROUP GROUP packers ada STREAMS orders >");
    assert_eq!(delivered, r#"[["orders", [["4-1", ["item", "rye"]]]]]"#);
    assert_eq!(redis.say("XACK orders packers 1-1 2-1 3-1"), "2");
    assert_eq!(redis.say("XPENDING orders packers"), r#"[1, "4-1", "4-1", [["ada", "1"]]]"#);
}

/// Requires the recorded export.
fn check_export(release: &str, node: &NodeProcess) -> Result<()> {
    assert_eq!(
        node.cli(&["export", "all"]).run()?,
        fs::read_to_string(released::file(release, "export.jsonl"))?
    );
    Ok(())
}

/// Requires the recorded replies to Redis commands, byte for byte.
fn replay_redis(release: &str, node: &NodeProcess) -> Result<()> {
    drop(node.redis_client());
    let commands = fs::read_to_string(released::file(release, "redis-commands"))?;
    let mut stream = TcpStream::connect(node.redis())?;
    stream.write_all(&commands.lines().chain(["QUIT"]).flat_map(resp::encode_line).collect::<Vec<u8>>())?;
    let mut replies = Vec::new();
    stream.read_to_end(&mut replies)?;
    let recorded = fs::read(released::file(release, "redis-replies"))?;
    assert_eq!(replies.escape_ascii().to_string(), recorded.escape_ascii().to_string(), "{}", node.name());
    Ok(())
}
