//! Dispatch of requests: selects an endpoint, retries where that is safe, and fails over.

use crate::endpoint::Endpoint;
use crate::error::{Attempt, Error, Kind, total};
use crate::health::Table;
use crate::request::{Answer, Method, Request};
use crate::retry::{is_safe_again, pause, rate_limit_pause};
use crate::settings::Settings;
use crate::transport::{Failure, ReadBody, Transport, after};
use bytes::Bytes;
use meridian_api::error::Code;
use meridian_api::header;
use meridian_api::session::Session;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// Maximum duration of a probe that checks if a failed endpoint is ready again.
const PROBE_TIME_MAX: Duration = Duration::from_secs(20);

/// The sending half of a client. Clones share connections, limits and the health of the endpoints.
#[derive(Clone, Debug)]
pub(crate) struct Dispatcher(Arc<State>);

#[derive(Debug)]
struct State {
    endpoints: Vec<Endpoint>,
    health: Mutex<Table>,
    transport: Transport,
    /// Permits for requests in flight.
    permits: Semaphore,
    /// Everything that this client has seen.
    session: Mutex<Session>,
    settings: Settings,
}

/// The health of an endpoint, as this client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointStatus {
    /// The endpoint.
    pub endpoint: Endpoint,
    /// True if the last request did not fail.
    pub is_healthy: bool,
    /// Number of consecutive failures.
    pub failures: u32,
}

impl Dispatcher {
    /// Creates a dispatcher for at least one endpoint, the preferred one first.
    ///
    /// # Errors
    /// The token is invalid, or the trusted roots cannot be read.
    pub(crate) fn new(endpoints: Vec<Endpoint>, settings: Settings) -> Result<Dispatcher, String> {
        assert!(!endpoints.is_empty(), "a dispatcher needs an endpoint");
        Ok(Dispatcher(Arc::new(State {
            health: Mutex::new(Table::new(endpoints.len())),
            transport: Transport::new(&endpoints, &settings)?,
            permits: Semaphore::new(settings.calls_max),
            session: Mutex::default(),
            endpoints,
            settings,
        })))
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Returns the status of each endpoint, in the order in which they were given.
    pub(crate) fn endpoint_statuses(&self) -> Vec<EndpointStatus> {
        let health = self.health();
        let statuses = self.0.endpoints.iter().zip(health.all()).map(|(endpoint, health)| EndpointStatus {
            endpoint: endpoint.clone(),
            is_healthy: health.is_healthy(),
            failures: health.failures,
        });
        statuses.collect()
    }

    /// Sends a request. Adds an idempotency key if a second time would change the result.
    pub(crate) async fn send<B: ReadBody>(
        &self,
        request: &Request,
        time_max: Duration,
    ) -> Result<Answer<B>, Error> {
        let Some(keyed) = request.with_key().filter(|_| self.0.settings.sends_keys) else {
            return self.send_in_session(request, time_max).await;
        };
        let result = self.send_in_session(&keyed, time_max).await;
        let is_refused = |error: &Error| {
            let code = error.code();
            [Code::IdempotencyKeyInvalid, Code::IdempotencyExpired].map(Some).contains(&code)
        };
        match result {
            // The clock of this machine is wrong. No other node has got the request.
            Err(error) if is_refused(&error) && error.attempts().len() == 1 => {
                self.send_in_session(request, time_max).await
            }
            result => result,
        }
    }

    /// Records what the answer to a request has shown. The request carried the session `sent`.
    fn record_session(&self, sent: &Session, token: Option<&str>) {
        if let Some(Ok(seen)) = token.map(str::parse)
            && self.0.settings.has_session
        {
            self.session().update(sent, &seen);
        }
    }

    fn session(&self) -> MutexGuard<'_, Session> {
        self.0.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request to one endpoint after the other until one answers or `time_max` is over.
    ///
    /// The request belongs to the client's session. If no endpoint has everything that the session
    /// has seen, a new one begins: the client prefers an answer to none.
    async fn send_in_session<B: ReadBody>(
        &self,
        request: &Request,
        time_max: Duration,
    ) -> Result<Answer<B>, Error> {
        let deadline = after(Instant::now(), time_max);
        let mut rounds_max = self.0.settings.rounds_max;
        let mut failures = Vec::new();
        let mut round = 1;
        loop {
            let before = failures.len();
            let sent = self.session().clone();
            let has_session = request.is_about_keys() && sent != Session::default();
            let in_session = has_session.then(|| request.clone().header(header::SESSION, sent.to_string()));
            let tried =
                self.try_each(in_session.as_ref().unwrap_or(request), deadline, round, &mut failures).await;
            for (_, failure) in &failures[before..] {
                self.record_session(&sent, failure.session.as_deref());
            }
            match tried {
                ControlFlow::Break(Some(answer)) => {
                    self.record_session(&sent, answer.header(header::SESSION));
                    let earlier = total(failures.iter().map(|(_, failure)| failure.outcome));
                    return Ok(Answer { earlier, ..answer });
                }
                ControlFlow::Break(None) => {
                    let last = failures[before..].last();
                    let pause = last.and_then(|(_, failure)| rate_limit_pause(failure, fastrand::f64()));
                    let Some(pause) = pause.filter(|pause| Instant::now() + *pause < deadline) else { break };
                    // No endpoint has failed, so this counts as neither an attempt nor a round.
                    failures.pop();
                    tokio::time::sleep(pause).await;
                    continue;
                }
                ControlFlow::Continue(()) if round >= rounds_max => break,
                // No later answer will be better.
                ControlFlow::Continue(()) if failures[before..].iter().all(is_lasting) => break,
                ControlFlow::Continue(()) => {}
            }
            if request.is_about_keys() && failures[before..].iter().any(lacks_session) {
                *self.session() = Session::default();
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let retry_after = failures[before..].iter().map(|(_, failure)| failure.retry_after).min();
            let pause = pause(round, fastrand::f64());
            let longer = pause.max(retry_after.flatten().unwrap_or_default());
            let pause = if longer < left {
                longer
            } else if pause < left && self.0.endpoints.len() > 1 {
                // Every endpoint asked for more time than is left. One may recover early: try once
                // more.
                rounds_max = round + 1;
                pause
            } else {
                break;
            };
            tokio::time::sleep(pause).await;
            round += 1;
        }
        Err(self.error(request, failures))
    }

    /// Tries each endpoint once, healthy ones first, as soon as there is a permit. Rounds count
    /// from 1.
    ///
    /// Breaks with the answer, or with `None` if the request must not go to the next endpoint.
    async fn try_each<B: ReadBody>(
        &self,
        request: &Request,
        deadline: Instant,
        round: u32,
        failures: &mut Vec<(usize, Failure)>,
    ) -> ControlFlow<Option<Answer<B>>> {
        self.probe_failed_endpoints();
        let Ok(Ok(_permit)) = timeout_at(deadline, self.0.permits.acquire()).await else {
            return ControlFlow::Break(None);
        };
        let is_repeatable =
            request.can_be_sent_again() && (request.is_read() || self.0.settings.repeats_writes);
        let attempt_timeout = self.0.settings.attempt_timeout.saturating_mul(2_u32.saturating_pow(round - 1));
        let order = self.health().order();
        for index in &order {
            let until = if is_repeatable && order.len() > 1 {
                deadline.min(after(Instant::now(), attempt_timeout))
            } else {
                deadline
            };
            let failure = match self.attempt(*index, request, until).await {
                Ok(answer) => return ControlFlow::Break(Some(answer)),
                Err(failure) => failure,
            };
            let is_final = !is_safe_again(is_repeatable, &failure);
            failures.push((*index, failure));
            if is_final || Instant::now() >= deadline {
                return ControlFlow::Break(None);
            }
        }
        ControlFlow::Continue(())
    }

    /// Sends a request to one endpoint and records the result in the endpoint's health.
    async fn attempt<B: ReadBody>(
        &self,
        index: usize,
        request: &Request,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let in_flight = InFlight { dispatcher: self, index, began: Instant::now(), has_ended: false };
        let result = self.0.transport.send(&self.0.endpoints[index], request, until).await;
        in_flight.end(&result);
        result
    }

    /// Starts a probe of each failed endpoint whose pause is over. No call waits for a probe.
    fn probe_failed_endpoints(&self) {
        let time_max = self.0.settings.attempt_timeout.min(PROBE_TIME_MAX);
        while let Some(index) = self.health().next_probe(Instant::now().into(), time_max) {
            let dispatcher = self.clone();
            tokio::spawn(async move {
                let ready = Request::new(Method::GET, "/readyz");
                // `attempt` records the result, and nobody needs the answer.
                drop(dispatcher.attempt::<Bytes>(index, &ready, after(Instant::now(), time_max)).await);
            });
        }
    }

    /// Builds the error of a request whose attempts all failed.
    fn error(&self, request: &Request, failures: Vec<(usize, Failure)>) -> Error {
        let outcome = total(failures.iter().map(|(_, failure)| failure.outcome));
        // A refusal of a read says more than a missing answer, and that more than a missing
        // connection.
        let last =
            |is_meant: &dyn Fn(&Kind) -> bool| failures.iter().rfind(|(_, failure)| is_meant(&failure.kind));
        let refusal = last(&|kind| request.is_read() && matches!(kind, Kind::Refused { .. }));
        let sent = last(&|kind| !matches!(kind, Kind::Unreachable | Kind::Tls));
        let decisive = refusal.or(sent).or(last(&|kind| *kind == Kind::Tls)).or(failures.last());
        // Without an attempt there was never a permit.
        let kind = decisive.map_or(Kind::Busy, |(_, failure)| failure.kind.clone());
        let attempt = |(index, failure): (usize, Failure)| {
            Attempt::new(self.0.endpoints[index].clone(), failure.reason)
        };
        Error::new(request.name(), kind, outcome, failures.into_iter().map(attempt).collect())
    }

    fn health(&self) -> MutexGuard<'_, Table> {
        self.0.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// True if a node does not have everything that the session has seen, or belongs to another
/// cluster.
fn lacks_session((_, failure): &(usize, Failure)) -> bool {
    matches!(failure.kind, Kind::Refused { code: Some(Code::SessionAhead | Code::SessionLost), .. })
}

/// True if another endpoint may help, but waiting for this one does not.
fn is_lasting((_, failure): &(usize, Failure)) -> bool {
    matches!(failure.kind, Kind::Tls | Kind::Refused { code: Some(Code::CursorTooOld), .. })
}

/// A request in flight. Its result counts for the endpoint's health, even if the caller drops it.
struct InFlight<'a> {
    dispatcher: &'a Dispatcher,
    index: usize,
    began: Instant,
    has_ended: bool,
}

impl InFlight<'_> {
    fn end<B>(mut self, result: &Result<Answer<B>, Failure>) {
        self.has_ended = true;
        let Settings { attempt_timeout, connect_timeout, .. } = self.dispatcher.0.settings;
        match result {
            Err(failure) if failure.is_endpoint_down => {
                self.dispatcher.health().failed(self.index, Instant::now().into(), fastrand::f64());
            }
            Err(failure) if failure.is_timeout => match failure.kind {
                Kind::Unreachable => self.timed_out(connect_timeout),
                _ => self.timed_out(attempt_timeout),
            },
            // Nothing was sent, so this says nothing about the endpoint.
            Err(failure) if matches!(failure.kind, Kind::Invalid(_)) => {}
            _ => self.dispatcher.health().succeeded(self.index),
        }
    }

    fn timed_out(&self, wait_max: Duration) {
        let time = (self.began.into(), Instant::now().into());
        self.dispatcher.health().timed_out(self.index, time, wait_max, fastrand::f64());
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.timed_out(self.dispatcher.0.settings.connect_timeout);
        }
    }
}
