//! The results of some races, as text and as JSON.

use super::servers::version;
use super::summary::{self, Standing};
use crate::machine::Machine;
use crate::options::CeilingOptions;
use anyhow::Context as _;
use serde::Serialize;
use serde_json::{Map, Value as Json};
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Version of the JSON. It increases when a field is removed or changes its meaning.
const SCHEMA: u32 = 2;

/// The results of a command.
#[derive(Serialize)]
pub(crate) struct RaceReport<'a> {
    schema: u32,
    label: Option<&'a str>,
    started_unix_ms: u64,
    machine: Machine,
    version: String,
    /// The fields that only one command has.
    #[serde(flatten)]
    details: Map<String, Json>,
    options: &'a CeilingOptions,
    pub(crate) standings: Vec<Standing>,
}

impl<'a> RaceReport<'a> {
    /// Creates a report without results.
    pub(crate) fn begin(options: &'a CeilingOptions) -> anyhow::Result<Self> {
        Ok(RaceReport {
            schema: SCHEMA,
            label: options.label.as_deref(),
            started_unix_ms: SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64,
            machine: Machine::here(),
            version: version(&options.bin)?,
            details: Map::new(),
            options,
            standings: Vec::new(),
        })
    }

    /// Runs races in a temporary directory on the disk to measure, and adds their results.
    pub(crate) fn race(
        &mut self,
        races: impl FnOnce(&Path) -> anyhow::Result<Vec<Standing>>,
    ) -> anyhow::Result<()> {
        let parent = self.options.data_dir.clone().unwrap_or_else(std::env::temp_dir);
        let directory = tempfile::Builder::new().prefix("meridian-bench-").tempdir_in(&parent);
        let directory = directory.with_context(|| format!("--data-dir {}", parent.display()))?;
        self.standings.extend(races(directory.path())?);
        Ok(directory.close()?)
    }

    /// Adds a field to the JSON.
    pub(crate) fn detail(&mut self, name: &str, value: impl Into<Json>) {
        self.details.insert(name.into(), value.into());
    }

    /// Prints the table with notes below it, and writes the JSON if the options name a file.
    pub(crate) fn finish(self, notes: &str) -> anyhow::Result<()> {
        write!(io::stdout(), "{}\n\n{}\n{notes}", self.version, summary::table(&self.standings))?;
        let Some(path) = &self.options.json else { return Ok(()) };
        let text = serde_json::to_string_pretty(&self)? + "\n";
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
    }
}
