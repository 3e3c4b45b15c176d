//! The data directories that released binaries wrote (`tests/released/`).

use crate::process::{NodeProcess, binary};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the path of a file that was recorded with a release.
pub fn file(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../released").join(release).join(name)
}

/// Unpacks the data directories `n1/data`, `n2/data` and `n3/data`.
///
/// # Errors
/// If `tar` fails.
pub fn unpack(release: &str, directory: &Path) -> Result<()> {
    run(Command::new("tar").arg("-xzmf").arg(file(release, "data.tar.gz")).arg("-C").arg(directory))
}

/// Returns the three nodes of a release, not started yet, with free ports and a new authority.
///
/// # Errors
/// If a file cannot be read or written.
pub fn nodes(release: &str, directory: &Path) -> Result<Vec<NodeProcess>> {
    unpack(release, directory)?;
    let authority = directory.join("meridian/development");
    run(Command::new(binary()).args(["tls", "init", "--dir"]).arg(&authority))?;
    fs::copy(directory.join("cluster.json"), authority.join("cluster.json"))?;
    let nodes =
        ["n1", "n2", "n3"].map(|name| node(name, directory)).into_iter().collect::<Result<Vec<_>>>()?;
    for path in nodes.iter().map(|node| node.data().join("MEMBERS")) {
        let mut members: Vec<Value> = serde_json::from_slice(&fs::read(&path)?)?;
        for member in &mut members {
            let node = nodes.iter().find(|node| member["name"] == node.name()).context("unknown member")?;
            member["address"] = node.peer().to_string().into();
        }
        fs::write(path, serde_json::to_vec(&members)?)?;
    }
    Ok(nodes)
}

/// Returns a node with the authority and the number of shards of [`nodes`].
///
/// # Errors
/// Those of [`NodeProcess::prepare`].
pub fn node(name: &str, directory: &Path) -> Result<NodeProcess> {
    NodeProcess::prepare(name, &directory.join(name), directory, &["--shards=16"])
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
