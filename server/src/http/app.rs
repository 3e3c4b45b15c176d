//! State that all HTTP connections share: the service, and the limits.

use crate::net::Slots;
use crate::node::replies::ReplyQueue;
use crate::service::Service;
use anyhow::Context as _;
use hyper::header::HeaderValue;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Everything that is needed to answer a request.
#[derive(Clone)]
pub(crate) struct App {
    /// The service that answers requests.
    pub(super) service: Service,
    /// The limits of connections.
    pub(super) limits: Limits,
    /// The value of the header `Meridian-Served-By`.
    pub(super) served_by: HeaderValue,
    pub(super) slots: Arc<Slots>,
    /// The address of `--http`.
    address: SocketAddr,
}

impl App {
    /// Creates it. Connections take the `slots`, which other protocols share.
    ///
    /// # Errors
    /// The node's name or region cannot be sent in a header.
    pub(crate) fn new(
        service: Service,
        limits: Limits,
        slots: Arc<Slots>,
        address: SocketAddr,
    ) -> anyhow::Result<Self> {
        let served_by = HeaderValue::from_str(&service.state.served_by)
            .context("invalid name or region: it cannot be sent in an HTTP header")?;
        Ok(App { service, limits, served_by, slots, address })
    }

    /// Returns the URL at which programs on this machine reach the node.
    pub(super) fn local_url(&self) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                Ipv6Addr::LOCALHOST.into()
            });
        }
        format!("http://{address}")
    }

    /// Returns a copy for the thread that serves a reply queue.
    pub(crate) fn at(&self, queue: &ReplyQueue) -> Self {
        App { service: self.service.at(queue), ..self.clone() }
    }
}

/// Limits of requests and connections.
#[derive(Clone, Debug)]
pub struct Limits {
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
