//! State that all HTTP connections share: the service, and the limits.

use crate::net::Slots;
use crate::node::replies::ReplyQueue;
use crate::service::Service;
use anyhow::Context as _;
use hyper::header::HeaderValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Everything that is needed to answer a request.
#[derive(Clone)]
pub struct App {
    /// The service that answers requests.
    pub service: Service,
    /// The limits of connections.
    pub limits: Limits,
    /// The value of the header `Meridian-Served-By`.
    pub(super) served_by: HeaderValue,
    pub(crate) slots: Arc<Slots>,
}

impl App {
    /// Creates it without any connection.
    ///
    /// # Errors
    /// The node's name or region cannot be sent in a header.
    pub fn new(service: Service, limits: Limits) -> anyhow::Result<Self> {
        let served_by = HeaderValue::from_str(&service.state.served_by)
            .context("invalid name or region: it cannot be sent in an HTTP header")?;
        let slots = Arc::new(Slots::new(limits.connections_max));
        Ok(App { service, limits, served_by, slots })
    }

    /// Returns a copy for the thread that serves a reply queue.
    pub(crate) fn at(&self, queue: &ReplyQueue) -> Self {
        App { service: self.service.at(queue), ..self.clone() }
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.slots.taken()
    }
}

/// Limits of requests and connections.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of open connections. At the limit idle ones are closed, and a new one waits a
    /// second before it is answered 503.
    pub connections_max: usize,
    /// Maximum time for a request's head. Then it is answered 408.
    pub header_time_max: Duration,
    /// Maximum idle time between requests. Then the connection is closed.
    pub idle_time_max: Duration,
    /// Maximum time for a request's body, which is then answered 408. Also the maximum time for
    /// which a client may read nothing of its answer. Then the connection is closed.
    pub body_time_max: Duration,
    /// Origins of web pages that may use this node.
    pub cors_origins: Vec<String>,
    /// The HTTP ports of the nodes whose dashboards may use each other, by name. `None` without
    /// `--faults`.
    pub fault_nodes: Option<BTreeMap<String, u16>>,
}

impl Limits {
    /// True if an option allows the web pages of this origin.
    pub(super) fn lists_origin(&self, origin: &str) -> bool {
        self.cors_origins.iter().any(|listed| listed == origin)
            || self.fault_origins().any(|listed| listed == origin)
    }

    /// Returns the origins of the dashboards of `fault_nodes`.
    pub(super) fn fault_origins(&self) -> impl Iterator<Item = String> {
        let ports = self.fault_nodes.iter().flat_map(BTreeMap::values);
        ports.flat_map(|port| ["127.0.0.1", "localhost"].map(|host| format!("http://{host}:{port}")))
    }
}
