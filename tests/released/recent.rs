//! The fixture of 49ff53d: spread data with strong keys, Redis and tokens, a backup and an export.

use super::{Recorded, program_49ff53d, recover, replay, start, use_tokens};
use anyhow::Result;
use meridian_harness::{Cluster, NodeProcess, Scratch, resp};
use meridian_tests::released;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

const RELEASE: &str = "49ff53d";

#[tokio::test]
async fn a_cluster_of_49ff53d_answers_as_before() -> Result<()> {
    let scratch = Scratch::new("released-49ff53d");
    let mut cluster = released::cluster(RELEASE, scratch.path())?;
    cluster.nodes.iter_mut().try_for_each(NodeProcess::serve_redis)?;
    start(&mut cluster)?;
    recover(&cluster, "recover?accept_strong_loss=true")?;
    use_tokens(RELEASE, &cluster.nodes[0])?;
    cluster.nodes.iter().try_for_each(replay_redis)?;
    check_export(&cluster.nodes[1])?;
    replay(RELEASE, &cluster)?;
    Ok(program_49ff53d::run(&cluster.nodes[0].url()).await?)
}

#[test]
fn a_backup_of_49ff53d_is_restored_whole() -> Result<()> {
    let scratch = Scratch::new("released-backup");
    let cluster = Cluster::build(scratch.path()).nodes(1).redis().options(&["--shards=4"]).start()?;
    let node = &cluster.nodes[0];
    cluster.enable_strong()?;
    released::unpack(RELEASE, "backup", scratch.path())?;
    let restore = node.cli(&["restore", "--with-tokens", "--from"]).arg(scratch.path().join("backup"));
    restore.env("MERIDIAN_TOKEN", node.admin_token()?).run()?;
    replay_redis(node)?;
    // Cursors, sessions, revisions and leases belong to the old cluster.
    let is_restored = |read: &&Recorded| {
        let is_own =
            ["cursor=", "strong.app?", "strong.jobs?", "/lock"].iter().any(|it| read.path.contains(it));
        !is_own && !read.header.contains("session")
    };
    let recorded = Recorded::all(RELEASE)?;
    let reads = recorded.iter().take_while(|recorded| recorded.method == "GET");
    reads.filter(is_restored).try_for_each(|read| read.check(node))?;
    let items = node.get("/v1/kv/strong.jobs?values=true")?.json();
    let item = |at: usize| (items["keys"][at]["value"].as_str(), items["keys"][at]["attempts"].as_u64());
    assert_eq!([item(0), item(1)], [(Some("ada"), Some(1)), (Some("grace"), Some(0))]);
    Ok(())
}

#[test]
fn an_export_of_49ff53d_is_imported_whole() -> Result<()> {
    let scratch = Scratch::new("released-export");
    let node = NodeProcess::start(scratch.path(), &["--shards=4"])?;
    node.cli(&["import", "all"]).arg(released::file(RELEASE, "export.jsonl")).run()?;
    check_export(&node)
}

/// Requires the recorded export.
fn check_export(node: &NodeProcess) -> Result<()> {
    assert_eq!(
        node.cli(&["export", "all"]).run()?,
        fs::read_to_string(released::file(RELEASE, "export.jsonl"))?
    );
    Ok(())
}

/// Requires the recorded replies to Redis commands, byte for byte.
fn replay_redis(node: &NodeProcess) -> Result<()> {
    drop(node.redis_client());
    let commands = fs::read_to_string(released::file(RELEASE, "redis-commands"))?;
    let mut stream = TcpStream::connect(node.redis())?;
    stream.write_all(&commands.lines().chain(["QUIT"]).flat_map(resp::encode_line).collect::<Vec<u8>>())?;
    let mut replies = Vec::new();
    stream.read_to_end(&mut replies)?;
    let recorded = fs::read(released::file(RELEASE, "redis-replies"))?;
    assert_eq!(replies.escape_ascii().to_string(), recorded.escape_ascii().to_string(), "{}", node.name());
    Ok(())
}
