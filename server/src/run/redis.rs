//! The Redis port of a running node. Its connections share the slots of HTTP, and all its threads
//! but one: a command takes so little time that a core is better left to the driver.

use crate::config::Config;
use crate::http::App;
use crate::net::{Port, Tls, Workers};
use crate::resp::{self, RedisServer};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::watch;

/// Binds the address of `--redis`.
pub(super) fn bind(config: &Config, tls: Option<Arc<Tls>>) -> anyhow::Result<Option<Port>> {
    config.redis.map(|address| Port::bind(address, "--redis", tls)).transpose()
}

/// Returns a function that serves the port until the node stops.
pub(super) fn serve(
    config: &Config,
    port: Option<Port>,
    app: &Arc<App>,
) -> impl FnOnce(Workers<Arc<App>>, watch::Receiver<bool>) -> BoxFuture<'static, anyhow::Result<()>> + use<> {
    let served = port.map(|port| {
        log_address(config, &port);
        let server = RedisServer::new(
            port.address().port(),
            config.redis_requires_tls,
            config.http_header_timeout,
            app.slots.clone(),
            app.limits.connections_max,
        );
        (port, Arc::new(server), app.service.clone())
    });
    |workers, stopped| {
        async {
            let Some((port, server, service)) = served else { return Ok(()) };
            let shared = server.clone();
            let serve =
                move |app: Arc<App>, accepted| resp::serve(shared.clone(), app.service.clone(), accepted);
            tokio::select! {
                accepted = port.accept(workers.all_but_one(), stopped, serve) => accepted,
                never = server.supervise(&service) => match never {},
            }
        }
        .boxed()
    }
}

fn log_address(config: &Config, port: &Port) {
    let url = format!("{}://{}", if config.redis_requires_tls { "rediss" } else { "redis" }, port.address());
    let is_loopback = port.address().ip().to_canonical().is_loopback();
    if !is_loopback && !config.require_token {
        tracing::warn!("{url} has no access control: everyone who can reach it can read and write");
    } else if !is_loopback && !config.redis_requires_tls {
        tracing::warn!(
            "{url} takes clients without TLS: their tokens and data can be read. Use --redis-require-tls"
        );
    }
    tracing::info!("{} takes Redis clients at {url}", config.name);
}
