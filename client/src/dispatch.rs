//! Dispatch of requests: selects an endpoint, retries where that is safe, and fails over.

use crate::endpoint::Endpoint;
use crate::error::{Attempt, Error, Kind, total};
use crate::health::Table;
use crate::request::{Answer, Method, Repeats, Request};
use crate::retry::{is_safe_again, pause, rate_limit_pause};
use crate::settings::Settings;
use crate::transport::{Failure, ReadBody, Transport, after, unanswered};
use bytes::Bytes;
use futures_util::future::{Either, select};
use meridian_api::error::{Code, Outcome};
use meridian_api::header;
use meridian_api::session::Session;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

/// Maximum duration of a probe that checks if a failed endpoint is ready again.
const PROBE_TIME_MAX: Duration = Duration::from_secs(20);
/// Time between two checks of the endpoint at which a request waits.
const WAIT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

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
    /// A channel with a receiver for each dropped lease that is still being ended.
    endings: watch::Sender<()>,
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
            endings: watch::Sender::new(()),
            endpoints,
            settings,
        })))
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    pub(crate) fn endings(&self) -> &watch::Sender<()> {
        &self.0.endings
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
        self.send_parts(request, time_max, |_| false).await
    }

    /// Like [`Dispatcher::send`]. If the answer leaves the outcome of some part open, sends the
    /// request once more, provided that this is safe.
    pub(crate) async fn send_parts<B: ReadBody>(
        &self,
        request: &Request,
        time_max: Duration,
        is_open: fn(&B) -> bool,
    ) -> Result<Answer<B>, Error> {
        let Some(keyed) = request.with_key().filter(|_| self.0.settings.sends_keys) else {
            return self.send_again_if(request, time_max, is_open).await;
        };
        let result = self.send_again_if(&keyed, time_max, is_open).await;
        let is_refused = |error: &Error| {
            let code = error.code();
            [Code::IdempotencyKeyInvalid, Code::IdempotencyExpired].map(Some).contains(&code)
        };
        match result {
            // The clock of this machine is wrong. No other node has got the request.
            Err(error) if is_refused(&error) && error.attempts().len() == 1 => {
                self.send_again_if(request, time_max, is_open).await
            }
            result => result,
        }
    }

    async fn send_again_if<B: ReadBody>(
        &self,
        request: &Request,
        time_max: Duration,
        is_open: fn(&B) -> bool,
    ) -> Result<Answer<B>, Error> {
        let began = Instant::now();
        let first = self.send_in_session(request, time_max).await?;
        if !is_open(&first.body) || !self.may_repeat(request) || request.repeats != Repeats::Anywhere {
            return Ok(first);
        }
        // If this fails, the first answer still has the results of the other parts.
        let second = Box::pin(self.send_in_session(request, time_max.saturating_sub(began.elapsed()))).await;
        Ok(second.map_or(first, |second| Answer { earlier: Outcome::Unknown, ..second }))
    }

    /// True if a request may be sent again after it may have been applied.
    fn may_repeat(&self, request: &Request) -> bool {
        request.can_be_sent_again() && (request.is_read() || self.0.settings.repeats_writes)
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
    /// The request's `wait` comes on top.
    ///
    /// The request belongs to the client's session. If no endpoint has everything that the session
    /// has seen, a new one begins: the client prefers an answer to none.
    async fn send_in_session<B: ReadBody>(
        &self,
        request: &Request,
        time_max: Duration,
    ) -> Result<Answer<B>, Error> {
        let began = Instant::now();
        let deadline = after(began, time_max.saturating_add(request.wait().unwrap_or_default()));
        let mut rounds_max = self.0.settings.rounds_max;
        let mut failures = Vec::new();
        let mut round = 1;
        loop {
            let before = failures.len();
            let sent = match &request.only_key {
                Some((bucket, key)) => self.session().for_key(bucket, key),
                None => self.session().clone(),
            };
            let is_first = sent == Session::default();
            // An empty header asks for a whole token, which is long only for several keys.
            let wants_token = self.0.settings.has_session && request.only_key.is_none();
            let token = || if is_first { String::new() } else { sent.to_string() };
            let has_session = request.is_about_keys() && (!is_first || wants_token);
            let in_session = has_session.then(|| request.clone().header(header::SESSION, token()));
            let tried = self
                .try_each(in_session.as_ref().unwrap_or(request), (began, deadline), round, &mut failures)
                .await;
            for (_, failure) in &failures[before..] {
                self.record_session(&sent, failure.session.as_deref());
            }
            // No later call can succeed in a lost session, even if this one has no round left.
            if tried.is_continue() && failures[before..].iter().any(has_lost_session) {
                *self.session() = Session::default();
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
        (began, deadline): (Instant, Instant),
        round: u32,
        failures: &mut Vec<(usize, Failure)>,
    ) -> ControlFlow<Option<Answer<B>>> {
        self.probe_failed_endpoints();
        // Requests that wait must not hold up others, and nothing may hold up a renewal.
        let permits = u32::from(request.wait().is_none() && request.urgency.is_none());
        let Ok(Ok(_permit)) = timeout_at(deadline, self.0.permits.acquire_many(permits)).await else {
            return ControlFlow::Break(None);
        };
        let is_repeatable = self.may_repeat(request);
        let attempt_timeout = self.attempt_timeout(request).saturating_mul(2_u32.saturating_pow(round - 1));
        let is_bound = |failure: &Failure| {
            request.repeats != Repeats::Anywhere && failure.outcome != Outcome::NotApplied
        };
        let bound = failures.iter().find(|(_, failure)| is_bound(failure));
        let order = bound.map_or_else(|| self.health().order(), |(index, _)| vec![*index]);
        for index in &order {
            let shortened = request.after_waiting(began.elapsed()).filter(|_| !failures.is_empty());
            let request = shortened.as_ref().unwrap_or(request);
            let attempted = match request.wait() {
                _ if !is_repeatable || order.len() == 1 => self.attempt(*index, request, deadline).await,
                None => {
                    self.attempt(*index, request, deadline.min(after(Instant::now(), attempt_timeout))).await
                }
                Some(wait) => {
                    let until = deadline.min(after(Instant::now() + wait, attempt_timeout));
                    Box::pin(self.attempt_while_healthy(*index, request, until)).await
                }
            };
            let failure = match attempted {
                Ok(answer) => return ControlFlow::Break(Some(answer)),
                Err(failure) => failure,
            };
            let (is_final, stays) = (!is_safe_again(is_repeatable, &failure), is_bound(&failure));
            failures.push((*index, failure));
            if is_final || Instant::now() >= deadline {
                return ControlFlow::Break(None);
            } else if stays {
                break;
            }
        }
        ControlFlow::Continue(())
    }

    /// Returns the time for one endpoint in the first round.
    fn attempt_timeout(&self, request: &Request) -> Duration {
        self.0.settings.attempt_timeout.min(request.urgency.unwrap_or(Duration::MAX))
    }

    /// Sends a request that waits. Gives up when another request finds that the endpoint has
    /// failed, because a node that hangs looks like one that waits.
    async fn attempt_while_healthy<B: ReadBody>(
        &self,
        index: usize,
        request: &Request,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let failures = || self.health().all()[index].failures;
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

    /// Sends a request to one endpoint and records the result in the endpoint's health.
    async fn attempt<B: ReadBody>(
        &self,
        index: usize,
        request: &Request,
        until: Instant,
    ) -> Result<Answer<B>, Failure> {
        let in_flight =
            InFlight { dispatcher: self, request, index, began: Instant::now(), has_ended: false };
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
        // The end of the call has cut the last attempt short. The others say why it took so long.
        let is_cut_short = failures.last().is_some_and(|(_, failure)| failure.is_timeout);
        let no_majority = |kind: &Kind| matches!(kind, Kind::Refused { code: Some(Code::NoMajority), .. });
        let refusal = refusal.or(last(&no_majority).filter(|_| is_cut_short));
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

fn has_lost_session((_, failure): &(usize, Failure)) -> bool {
    matches!(failure.kind, Kind::Refused { code: Some(Code::SessionLost), .. })
}

/// True if a node does not have everything that the session has seen, or belongs to another
/// cluster.
fn lacks_session((_, failure): &(usize, Failure)) -> bool {
    matches!(failure.kind, Kind::Refused { code: Some(Code::SessionAhead | Code::SessionLost), .. })
}

/// True if another endpoint may help, but waiting for this one does not.
fn is_lasting((_, failure): &(usize, Failure)) -> bool {
    matches!(
        failure.kind,
        Kind::Tls
            | Kind::Refused {
                code: Some(Code::CursorTooOld | Code::PlacementUnknown | Code::NotInRegion),
                ..
            }
    )
}

/// A request in flight. Its result counts for the endpoint's health, even if the caller drops it.
struct InFlight<'a> {
    dispatcher: &'a Dispatcher,
    request: &'a Request,
    index: usize,
    began: Instant,
    has_ended: bool,
}

impl InFlight<'_> {
    fn end<B>(mut self, result: &Result<Answer<B>, Failure>) {
        self.has_ended = true;
        match result {
            Err(failure) if failure.is_endpoint_down => {
                self.dispatcher.health().failed(self.index, Instant::now().into(), fastrand::f64());
            }
            Err(failure) if failure.is_timeout => match failure.kind {
                Kind::Unreachable => self.timed_out(self.dispatcher.0.settings.connect_timeout),
                _ => self.timed_out(self.dispatcher.attempt_timeout(self.request)),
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
        if !self.has_ended && self.request.wait().is_none() {
            self.timed_out(self.dispatcher.0.settings.connect_timeout);
        }
    }
}
