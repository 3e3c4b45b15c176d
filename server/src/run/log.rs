//! The node's log on standard error, as text or JSON.

use crate::auth::audit::REQUEST;
use crate::config::Config;
use std::io::{self, IsTerminal as _};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, fmt};

/// Sets up the log of this process.
pub(super) fn init(config: &Config) -> anyhow::Result<()> {
    let lines = fmt::layer().with_writer(io::stderr);
    let lines = if config.logs_json {
        lines.json().flatten_event(true).boxed()
    } else {
        lines.with_ansi(io::stderr().is_terminal()).boxed()
    };
    let requests = if config.logs_requests { LevelFilter::INFO } else { LevelFilter::OFF };
    tracing_subscriber::registry()
        .with(lines)
        .with(config.log.clone().with_target(REQUEST, requests))
        .try_init()
        .map_err(|error| anyhow::anyhow!("cannot set up the log: {error}"))
}
