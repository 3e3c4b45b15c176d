//! The endpoints of a client: sends one attempt, and records what it shows about its endpoint.

use crate::endpoint::Endpoint;
use crate::error::{Kind, total};
use crate::health::Table;
use crate::pins::Pins;
use crate::request::{Answer, Method, Request};
use crate::settings::Settings;
use crate::token::Token;
use crate::transport::{Failure, ReadBody, Sign, Transport, after, lock, unanswered};
use bytes::Bytes;
use futures_util::future::{Either, select};
use meridian_api::batch::BATCH;
use meridian_api::error::Outcome;
use meridian_api::header;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// The path of a probe.
const READY: &str = "/readyz";
/// Maximum duration of a probe.
const PROBE_TIME_MAX: Duration = Duration::from_secs(20);
/// Time between two checks of the endpoint at which a request waits.
const WAIT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The endpoints with their connections, health and pins, by their index in the user's list.
#[derive(Debug)]
pub(crate) struct Endpoints {
    pub(crate) addresses: Vec<Endpoint>,
    pub(crate) pins: Vec<Pins>,
    health: Mutex<Table>,
    transport: Transport,
    /// The number of requests so far, if the load is spread.
    turn: Option<AtomicUsize>,
    attempt_timeout: Duration,
    connect_timeout: Duration,
}

/// The health of an endpoint, as this client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointStatus {
    /// The endpoint.
    pub endpoint: Endpoint,
    /// True if the endpoint has not failed since its last answer.
    pub is_healthy: bool,
    /// Number of consecutive failures.
    pub failures: u32,
}

impl Endpoints {
    /// Creates the state of at least one endpoint, the preferred one first.
    ///
    /// # Errors
    /// The token is invalid, or the trusted roots cannot be read.
    pub(crate) fn new(addresses: Vec<Endpoint>, settings: &Settings) -> Result<Endpoints, String> {
        assert!(!addresses.is_empty(), "a client needs an endpoint");
        let mut health = Table::new(addresses.len());
        if settings.spreads {
            health.ask_for_regions();
        }
        Ok(Endpoints {
            pins: addresses.iter().map(|_| Pins::new()).collect(),
            health: Mutex::new(health),
            transport: Transport::new(&addresses, settings)?,
            // Clients that make few calls should not all begin with the same endpoint.
            turn: settings.spreads.then(|| AtomicUsize::new(fastrand::usize(..))),
            attempt_timeout: settings.attempt_timeout,
            connect_timeout: settings.connect_timeout,
            addresses,
        })
    }

    /// Replaces the token of later requests.
    pub(crate) fn set_token(&self, token: &Token) -> Result<(), &'static str> {
        self.transport.set_token(token)
    }

    /// Returns the status of each endpoint, in the order in which they were given.
    pub(crate) fn statuses(&self) -> Vec<EndpointStatus> {
        let health = lock(&self.health);
        let statuses = self.addresses.iter().zip(health.all()).map(|(endpoint, health)| EndpointStatus {
            endpoint: endpoint.clone(),
            is_healthy: health.is_healthy(),
            failures: health.failures,
        });
        statuses.collect()
    }

    /// Returns the order in which the next request tries the endpoints.
    pub(crate) fn order(self: &Arc<Self>) -> Vec<usize> {
        self.start_probes();
        match &self.turn {
            Some(turn) => lock(&self.health).spread_order(turn.fetch_add(1, Ordering::Relaxed)),
            None => lock(&self.health).order(),
        }
    }

    /// Returns the time for one endpoint in the first round.
    pub(crate) fn attempt_timeout(&self, request: &Request) -> Duration {
        self.attempt_timeout.min(request.urgency.unwrap_or(Duration::MAX))
    }

    /// Sends a request to one endpoint.
    pub(crate) async fn attempt<B: ReadBody>(
        self: &Arc<Self>,
        index: usize,
        request: &Request,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let result = self.exchange(index, request, until).await;
        let endpoint = &self.addresses[index];
        let pin = match &result {
            Ok(answer) => {
                tracing::trace!(%endpoint, status = answer.status, "attempt answered");
                answer.header(header::PIN)
            }
            Err(failure) => {
                tracing::debug!(%endpoint, cause = failure.cause(), outcome = ?failure.outcome, "attempt failed");
                if failure.sign == Sign::Doubtful {
                    self.start_probes();
                }
                failure.pin.as_deref()
            }
        };
        if let Some(pin) = pin {
            self.pins[index].keep(request, pin);
        }
        result
    }

    /// Sends a repeatable request to the only endpoint, and a copy on a new connection if it is
    /// silent for `patience` and for a third of its time. Both may answer: the node may be slow, or
    /// the first connection may lead to a dead machine behind a load balancer.
    pub(crate) async fn attempt_with_copy<B: ReadBody>(
        self: &Arc<Self>,
        index: usize,
        request: &Request,
        patience: Duration,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let mut first = pin!(self.attempt(index, request, until));
        let wait = request.wait().unwrap_or_default();
        let third = until.saturating_duration_since(Instant::now()).saturating_sub(wait) / 3;
        let patience = wait.saturating_add(patience.max(third));
        if after(Instant::now(), patience) >= until {
            return first.await;
        } else if let Ok(result) = tokio::time::timeout(patience, &mut first).await {
            return result;
        }
        self.transport.disconnect(index);
        let copy = request.after_waiting(patience).unwrap_or_else(|| request.clone());
        let copy = copy.within(until.saturating_duration_since(Instant::now())).unwrap_or(copy);
        let unknown = |answer| Answer { earlier: Outcome::Unknown, ..answer };
        match select(first, Box::pin(self.attempt(index, &copy, until))).await {
            Either::Left((result, _)) | Either::Right((result, _)) if request.is_read() => result,
            Either::Left((Ok(answer), _)) | Either::Right((Ok(answer), _)) => Ok(unknown(answer)),
            // The other attempt decides whether the write was applied.
            Either::Left((Err(failure), copy)) => copy.await.map(unknown).map_err(|last| Failure {
                outcome: total([failure.outcome, last.outcome].into_iter()),
                ..failure
            }),
            Either::Right((Err(_), _)) => Err(unanswered(request, "does not answer in time")),
        }
    }

    /// Sends a request that waits. Gives up when another request finds that the endpoint has
    /// failed, because a node that hangs looks like one that waits.
    pub(crate) async fn attempt_while_healthy<B: ReadBody>(
        self: &Arc<Self>,
        index: usize,
        request: &Request,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let failures = || lock(&self.health).all()[index].failures;
        let failed = async {
            let mut before = failures();
            while failures() <= before {
                before = failures();
                tokio::time::sleep(WAIT_CHECK_INTERVAL).await;
            }
        };
        match select(pin!(self.attempt(index, request, until)), pin!(failed)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(unanswered(request, "has failed while the request waited")),
        }
    }

    /// Sends a request and records the result in the endpoint's health.
    async fn exchange<B: ReadBody>(
        &self,
        index: usize,
        request: &Request,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let began = Instant::now();
        let in_flight = InFlight { endpoints: self, request, index, began, has_ended: false };
        let result = self.transport.send((index, &self.addresses[index]), request, until).await;
        in_flight.end(result.as_ref().err());
        result.map_err(|failure| Failure { took: began.elapsed(), ..failure })
    }

    /// Starts each probe that is due. No call waits for a probe.
    fn start_probes(self: &Arc<Self>) {
        let time_max = self.attempt_timeout.min(PROBE_TIME_MAX);
        while let Some(index) = lock(&self.health).next_probe(Instant::now().into(), time_max) {
            tokio::spawn(Arc::clone(self).probe(index, after(Instant::now(), time_max)));
        }
    }

    async fn probe(self: Arc<Self>, index: usize, until: Instant) {
        // `exchange` records the result.
        let ready = self.exchange::<Bytes>(index, &Request::new(Method::GET, READY), until).await;
        if ready.is_err() || self.turn.is_none() {
            return;
        }
        // Only answers about keys name their node. Any node can answer an empty batch.
        let empty = Request::new(Method::POST, BATCH).json(&serde_json::json!({"ops": []}));
        let served_by = match self.exchange::<Bytes>(index, &empty, until).await {
            Ok(answer) => answer.header(header::SERVED_BY).map(str::to_owned),
            Err(failure) => failure.served_by,
        };
        if let Some((_, region)) = served_by.as_ref().and_then(|names| names.split_once(';')) {
            lock(&self.health).set_region(index, region.into());
        }
    }

    /// Changes the health of an endpoint. Returns true if it is healthy afterwards.
    fn update(&self, index: usize, change: impl FnOnce(&mut Table, std::time::Instant)) -> bool {
        let mut health = lock(&self.health);
        let was_healthy = health.all()[index].is_healthy();
        change(&mut health, Instant::now().into());
        let is_healthy = health.all()[index].is_healthy();
        drop(health);
        let endpoint = &self.addresses[index];
        if was_healthy && !is_healthy {
            tracing::warn!(%endpoint, "endpoint failed: calls prefer the others");
        } else if is_healthy && !was_healthy {
            tracing::info!(%endpoint, "endpoint recovered");
        }
        is_healthy
    }
}

/// A request in flight. Its result counts for the endpoint's health, even if the caller drops it.
struct InFlight<'a> {
    endpoints: &'a Endpoints,
    request: &'a Request,
    index: usize,
    began: Instant,
    has_ended: bool,
}

impl InFlight<'_> {
    fn end(mut self, failure: Option<&Failure>) {
        self.has_ended = true;
        let InFlight { endpoints, request, index, .. } = self;
        let sign = failure.map_or(Sign::Harmless, |failure| failure.sign);
        let failed = |health: &mut Table, now| health.failed(index, now, fastrand::f64());
        match (sign, failure.map(|failure| &failure.kind)) {
            // Nothing was sent, so this says nothing about the endpoint.
            (_, Some(Kind::Invalid(_))) => return,
            (Sign::Harmless, _) => endpoints.update(index, |health, now| health.succeeded(index, now)),
            (Sign::Doubtful, _) if request.path != READY => {
                endpoints.update(index, |health, now| health.refused(index, now))
            }
            (Sign::Doubtful | Sign::Down, _) => endpoints.update(index, failed),
            (Sign::Silent, Some(Kind::Unreachable)) => self.timed_out(endpoints.connect_timeout),
            (Sign::Silent, _) => self.timed_out(endpoints.attempt_timeout(request)),
        };
        // The idle connections may lead to the same dead machine, while a new one reaches another.
        if matches!(sign, Sign::Silent | Sign::Down) {
            endpoints.transport.disconnect(index);
        }
    }

    /// Counts the time without an answer. Returns true if the endpoint is still healthy.
    fn timed_out(&self, wait_max: Duration) -> bool {
        self.endpoints.update(self.index, |health, now| {
            health.timed_out(self.index, (self.began.into(), now), wait_max, fastrand::f64());
        })
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if self.has_ended || self.request.wait().is_some() {
            return;
        }
        if !self.timed_out(self.endpoints.connect_timeout) {
            self.endpoints.transport.disconnect(self.index);
        }
    }
}
