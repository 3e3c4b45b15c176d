//! The data directories that released binaries wrote (`tests/released/`).

use anyhow::{Context as _, Result};
use meridian_harness::{Cluster, NodeProcess, Program};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the path of a file that was recorded with a release.
pub fn file(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../released").join(release).join(name)
}

/// Unpacks an archive: `data` has the directories `n1/data`, `n2/data` and `n3/data`.
///
/// # Errors
/// If `tar` fails.
pub fn unpack(release: &str, archive: &str, directory: &Path) -> Result<()> {
    let archive = file(release, &format!("{archive}.tar.gz"));
    Program::new("tar").arg("-xzmf").arg(archive).arg("-C").arg(directory).run().map(drop)
}

/// Returns the three nodes of a release, not started yet, with free ports and a new authority.
///
/// # Errors
/// If a file cannot be read or written.
pub fn cluster(release: &str, directory: &Path) -> Result<Cluster> {
    unpack(release, "data", directory)?;
    let authority = directory.join("home/meridian/development");
    Program::meridian().words("tls init --dir").arg(&authority).run()?;
    fs::copy(directory.join("cluster.json"), authority.join("cluster.json"))?;
    let cluster = Cluster::build(directory).nodes(3).options(&["--shards=16"]).prepare()?;
    for path in cluster.nodes.iter().map(|node| node.data().join("MEMBERS")) {
        let mut members: Vec<Value> = serde_json::from_slice(&fs::read(&path)?)?;
        for member in &mut members {
            let node = cluster.nodes.iter().find(|node| member["name"] == node.name());
            member["address"] = node.context("unknown member")?.peer().to_string().into();
        }
        fs::write(path, serde_json::to_vec(&members)?)?;
    }
    Ok(cluster)
}

/// Checks that a stopped node refuses to start with this text, and leaves its directory as it is.
///
/// # Errors
/// If it does not.
pub fn check_refused(node: &mut NodeProcess, text: &str) -> Result<()> {
    let before = files(&node.data())?;
    let (status, log) = node.refuses_to_start()?;
    anyhow::ensure!(status.code() == Some(1) && log.contains(text), "{status}: {log}");
    anyhow::ensure!(files(&node.data())? == before, "a refused start has changed the directory");
    Ok(())
}

fn files(directory: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            all.extend(files(&path)?);
        } else {
            all.insert(path.clone(), fs::read(&path).with_context(|| path.display().to_string())?);
        }
    }
    Ok(all)
}
