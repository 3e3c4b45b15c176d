//! The threads that serve clients, and the sources of their work: the ports of HTTP and Redis, the
//! administration socket, and the calls of peers. All but the socket share the slots for
//! connections.

use crate::config::Config;
use crate::http::{self, App, Limits};
use crate::net::{Listener, Port, Slots, Tls, Workers};
use crate::node::replies::ReplyQueue;
use crate::peers::CallStream;
use crate::resp::{self, RedisServer};
use crate::service::Service;
use crate::service::error::ServiceError;
use crate::service::forward::peer;
use futures_util::future::{try_join, try_join_all};
use meridian_api::error::Code;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// The bound addresses for clients.
pub(super) struct Ports {
    http: Vec<Port>,
    redis: Option<Port>,
}

/// The state of one thread. Its calls are answered through the reply queue of that thread.
struct Worker {
    service: Service,
    http: Arc<App>,
}

impl Ports {
    /// Binds the addresses of `--http`, `--https` and `--redis`.
    pub(super) fn bind(config: &Config, tls: Option<Arc<Tls>>) -> anyhow::Result<Ports> {
        let mut http = vec![Port::bind(config.http, "--http", None)?];
        if let Some(address) = config.https {
            assert!(tls.is_some(), "--https has a certificate");
            http.push(Port::bind(address, "--https", tls.clone())?);
        }
        let redis = config.redis.map(|address| Port::bind(address, "--redis", tls)).transpose()?;
        Ok(Ports { http, redis })
    }

    /// Lets clients connect to all ports.
    pub(super) fn listen(&self) -> anyhow::Result<()> {
        self.http.iter().chain(&self.redis).try_for_each(Port::listen)
    }

    /// Logs the addresses of the node, and warns of those that are not protected.
    pub(super) fn log(&self, config: &Config, peer: SocketAddr) {
        let name = &config.name;
        let url =
            |port: &Port| format!("{}://{}", if port.has_tls() { "https" } else { "http" }, port.address());
        for port in &self.http {
            let risk = "is not encrypted: tokens and data can be read on the network. Use --https";
            warn_if_exposed(config, port, &url(port), (!port.has_tls()).then_some(risk));
        }
        let urls = self.http.iter().map(url).collect::<Vec<_>>().join(", ");
        let dir = config.data_dir.display();
        tracing::info!("{name} serves {urls} and peers at {peer}/udp, with its data in {dir}");
        if let Some(port) = &self.redis {
            let url = format!(
                "{}://{}",
                if config.redis_requires_tls { "rediss" } else { "redis" },
                port.address()
            );
            let risk =
                "takes clients without TLS: their tokens and data can be read. Use --redis-require-tls";
            warn_if_exposed(config, port, &url, (!config.redis_requires_tls).then_some(risk));
            tracing::info!("{name} takes Redis clients at {url}");
        }
    }

    /// Starts a thread for each reply queue, and serves clients and the `calls` of peers on them.
    ///
    /// # Errors
    /// Those of [`App::new`], or the system starts no thread.
    pub(super) fn serve(
        self,
        config: &Config,
        service: &Service,
        slots: &Arc<Slots>,
        calls: mpsc::UnboundedReceiver<CallStream>,
        queues: Vec<ReplyQueue>,
    ) -> anyhow::Result<Listener> {
        let app =
            Arc::new(App::new(service.clone(), http_limits(config), slots.clone(), self.http[0].address())?);
        let worker =
            |queue: &_| Arc::new(Worker { service: service.at(queue), http: Arc::new(app.at(queue)) });
        let accept = |workers: Workers<Arc<Worker>>, stopped: watch::Receiver<bool>| {
            let administration =
                http::serve_admin_socket(app.clone(), config.data_dir.clone(), stopped.clone());
            let serve_http = |worker: Arc<Worker>, accepted| http::serve(worker.http.clone(), accepted);
            let http =
                self.http.into_iter().map(|port| port.accept(workers.clone(), stopped.clone(), serve_http));
            let http = try_join_all(http);
            let redis = self.redis.map(|port| {
                let server = RedisServer::new(
                    port.address().port(),
                    config.redis_requires_tls,
                    config.http_header_timeout,
                    slots.clone(),
                    &service.limits,
                    config.keyspace_events,
                );
                serve_redis(port, Arc::new(server), service.clone(), workers.clone(), stopped.clone())
            });
            let peers = serve_peers(calls, slots.clone(), workers, stopped);
            async {
                tokio::spawn(administration);
                let peers = tokio::spawn(peers);
                try_join(http, try_join_all(redis)).await?;
                Ok(peers.await?)
            }
        };
        Listener::start(queues, worker, accept)
    }
}

/// Warns if other machines can reach a port that needs no token, or that has a `risk` without TLS.
fn warn_if_exposed(config: &Config, port: &Port, url: &str, risk: Option<&str>) {
    let open = "has no access control: everyone who can reach it can read and write";
    let risk = if config.require_token { risk } else { Some(open) };
    if let Some(risk) = risk.filter(|_| !port.address().ip().to_canonical().is_loopback()) {
        tracing::warn!("{url} {risk}");
    }
}

fn http_limits(config: &Config) -> Limits {
    Limits {
        header_time_max: config.http_header_timeout,
        idle_time_max: config.http_idle_timeout,
        body_time_max: config.http_body_timeout,
        cors_origins: config.http_cors_origins.clone(),
        fault_nodes: config.faults.then(|| config.fault_nodes.iter().cloned().collect()),
    }
}

/// Serves the Redis port until the node stops, on all threads but one: a command takes so little
/// time that a core is better left to the driver.
async fn serve_redis(
    port: Port,
    server: Arc<RedisServer>,
    service: Service,
    workers: Workers<Arc<Worker>>,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let shared = server.clone();
    let serve =
        move |worker: Arc<Worker>, accepted| resp::serve(shared.clone(), worker.service.clone(), accepted);
    tokio::select! {
        accepted = port.accept(workers.all_but_one(), stopped, serve) => accepted,
        never = server.supervise(&service) => match never {},
    }
}

/// Serves forwarded requests until the node stops. Then refuses them, so that the peers use other
/// nodes, until the connections to the peers are closed.
async fn serve_peers(
    mut calls: mpsc::UnboundedReceiver<CallStream>,
    slots: Arc<Slots>,
    mut workers: Workers<Arc<Worker>>,
    mut stopped: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            Some(call) = calls.recv() => workers.spawn(|worker| serve_call(worker, slots.clone(), call)),
            _ = stopped.changed() => break,
        }
    }
    drop(workers);
    while let Some(call) = calls.recv().await {
        let error = ServiceError::new(Code::NotReady, "the node is stopping: use another node");
        tokio::spawn(peer::refuse(call, error));
    }
}

/// Answers a call that a peer forwards. It takes a slot, as a connection does.
async fn serve_call(worker: Arc<Worker>, slots: Arc<Slots>, call: CallStream) {
    let Some(_slot) = slots.take().await else {
        let error = ServiceError::new(Code::Overloaded, "too many requests are open: use another node");
        return peer::refuse(call, error).await;
    };
    Box::pin(peer::serve(&worker.service, call)).await;
}
