//! A request whose head is checked, and whose caller is known.

use super::answer::ApiError;
use super::app::App;
use super::parameters::Parameters;
use crate::auth::Caller;
use crate::net::Arrival;
use crate::service::Service;
use hyper::Method;
use hyper::http::request::Parts;

/// The way by which a request has come.
#[derive(Clone, Copy)]
pub(super) enum Entrance {
    /// A port for clients.
    Client(Arrival),
    /// The administration socket.
    AdminSocket,
}

impl Entrance {
    /// True if only this machine can send requests this way.
    pub(super) fn is_local(self) -> bool {
        matches!(self, Entrance::AdminSocket | Entrance::Client(Arrival { is_loopback: true, .. }))
    }

    /// True if a request must name a loopback host, against DNS rebinding. A web page cannot rebind
    /// a name of the node's certificate.
    pub(super) fn needs_loopback_host(self) -> bool {
        matches!(self, Entrance::Client(Arrival { is_loopback: true, has_certified_name: false, .. }))
    }
}

/// A request that is being answered.
pub(super) struct Exchange<'a> {
    pub(super) app: &'a App,
    pub(super) service: &'a Service,
    pub(super) parts: &'a Parts,
    pub(super) entrance: Entrance,
    pub(super) caller: Caller,
}

impl<'a> Exchange<'a> {
    /// Begins an exchange. A client is anonymous until its token is checked.
    pub(super) fn new(app: &'a App, parts: &'a Parts, entrance: Entrance) -> Self {
        let service = &app.service;
        let caller = match entrance {
            Entrance::AdminSocket => Caller::Administrator,
            Entrance::Client(_) => Caller::Anonymous,
        };
        Exchange { app, service, parts, entrance, caller }
    }

    /// Parses the query, which may have the parameters `known`.
    pub(super) fn parameters(&self, known: &[&'static str]) -> Result<Parameters, ApiError> {
        Parameters::parse(self.parts.uri.query(), known)
    }

    /// Refuses all methods but GET and HEAD.
    pub(super) fn check_get(&self) -> Result<(), ApiError> {
        if matches!(self.parts.method, Method::GET | Method::HEAD) {
            Ok(())
        } else {
            Err(ApiError::method("GET, HEAD"))
        }
    }

    /// Like [`Exchange::check_get`], for a page that takes no parameters.
    pub(super) fn check_plain_get(&self) -> Result<(), ApiError> {
        self.check_get()?;
        self.parameters(&[]).map(drop)
    }
}
