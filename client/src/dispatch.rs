//! Dispatch of requests: selects an endpoint, retries where that is safe, and fails over.

use crate::endpoint::Endpoint;
use crate::endpoints::Endpoints;
use crate::error::{Error, Kind};
use crate::gather::{Gatherer, Shared};
use crate::lanes::{Lane, Lanes};
use crate::pins::{Binding, PinStep};
use crate::progress::{Progress, lacks_session};
use crate::request::{Answer, Repeats, Request};
use crate::retry::{is_safe_again, pause, rate_limit_pause};
use crate::session::SharedSession;
use crate::settings::Settings;
use crate::transport::{Failure, ReadBody, after};
use meridian_api::error::{Code, Outcome};
use meridian_api::header;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument as _;

/// Maximum number of pins that a call takes from one endpoint without a pause. Then it tries the
/// next endpoint.
const PIN_CHANGES_MAX: u32 = 3;

/// The sending half of a client. Clones share connections, limits and the health of the endpoints.
#[derive(Clone, Debug)]
pub(crate) struct Dispatcher(Arc<State>);

#[derive(Debug)]
struct State {
    endpoints: Arc<Endpoints>,
    lanes: Arc<Lanes>,
    session: Arc<SharedSession>,
    gatherer: Arc<Gatherer>,
    /// A channel with a receiver for each dropped lease that is still being ended.
    endings: watch::Sender<()>,
    settings: Settings,
}

/// The time for which an attempt waits for an answer, beside its `wait`.
#[derive(Clone, Copy)]
enum Patience {
    /// All the time that is left, because the request cannot be repeated.
    Whole,
    /// Then the request goes to the next endpoint.
    UntilNext(Duration),
    /// Then the only endpoint also gets a copy of the request.
    UntilCopy(Duration),
}

impl Dispatcher {
    /// Creates a dispatcher for at least one endpoint, the preferred one first.
    ///
    /// # Errors
    /// The token is invalid, or the trusted roots cannot be read.
    pub(crate) fn new(endpoints: Vec<Endpoint>, settings: Settings) -> Result<Dispatcher, String> {
        let endpoints = Arc::new(Endpoints::new(endpoints, &settings)?);
        let lanes = Arc::new(Lanes::new(settings.calls_max));
        let session = Arc::new(SharedSession::new(settings.has_session));
        let gatherer =
            Arc::new(Gatherer::new(Arc::clone(&endpoints), Arc::clone(&lanes), Arc::clone(&session)));
        let endings = watch::Sender::new(());
        Ok(Dispatcher(Arc::new(State { endpoints, lanes, session, gatherer, endings, settings })))
    }

    /// Returns a dispatcher whose calls form a session: this one, or one with a new session.
    pub(crate) fn in_session(&self) -> Dispatcher {
        let State { endpoints, lanes, gatherer, endings, settings, .. } = &*self.0;
        if settings.has_session {
            return self.clone();
        }
        Dispatcher(Arc::new(State {
            endpoints: Arc::clone(endpoints),
            lanes: Arc::clone(lanes),
            session: Arc::new(SharedSession::new(true)),
            gatherer: Arc::clone(gatherer),
            endings: endings.clone(),
            // The shared requests belong to the client's session.
            settings: Settings { has_session: true, sends_together: false, ..settings.clone() },
        }))
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    pub(crate) fn endings(&self) -> &watch::Sender<()> {
        &self.0.endings
    }

    pub(crate) fn endpoints(&self) -> &Endpoints {
        &self.0.endpoints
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
        // The path is left out, because keys may be personal or belong to a placement.
        let span =
            tracing::debug_span!("call", method = %request.method, bucket = request.bucket().as_deref());
        let send = async {
            let began = Instant::now();
            let Some(keyed) = request.with_key().filter(|_| self.0.settings.sends_keys) else {
                return self.send_again_if(request, time_max, is_open).await;
            };
            match self.send_again_if(&keyed, time_max, is_open).await {
                // The clock of this machine is wrong. No other node has got the request.
                Err(error) if refuses_key(&error) && error.attempts().len() == 1 => {
                    self.send_again_if(request, time_max.saturating_sub(began.elapsed()), is_open).await
                }
                result => result,
            }
        };
        send.instrument(span).await
    }

    async fn send_again_if<B: ReadBody>(
        &self,
        request: &Request,
        time_max: Duration,
        is_open: fn(&B) -> bool,
    ) -> Result<Answer<B>, Error> {
        let began = Instant::now();
        let first = self.send_together_or_alone(request, time_max).await?;
        if !is_open(&first.body) || !self.may_repeat(request) || request.repeats != Repeats::Anywhere {
            return Ok(first);
        }
        // If this fails, the first answer still has the results of the other parts.
        let progress = Progress::new(request, time_max.saturating_sub(began.elapsed()));
        let second = Box::pin(self.send_in_session(request, progress)).await;
        Ok(second.map_or(first, |second| Answer { earlier: Outcome::Unknown, ..second }))
    }

    /// True if a request may be sent again after it may have been applied.
    fn may_repeat(&self, request: &Request) -> bool {
        request.can_be_sent_again() && (request.is_read() || self.0.settings.repeats_writes)
    }

    /// Makes the first attempt together with concurrent calls if it can, and all others alone.
    async fn send_together_or_alone<B: ReadBody>(
        &self,
        request: &Request,
        time_max: Duration,
    ) -> Result<Answer<B>, Error> {
        let mut progress = Progress::new(request, time_max);
        let may_share = self.0.settings.sends_together && B::FROM_BYTES.is_some() && self.may_repeat(request);
        let mut membership = if may_share { self.0.gatherer.join(request, progress.deadline) } else { None };
        if let (Some(membership), Some(convert)) = (&mut membership, B::FROM_BYTES) {
            match membership.result().await {
                Shared::Answered(Answer { status, body, endpoint, headers, earlier }) => {
                    return Ok(Answer { status, body: convert(body), endpoint, headers, earlier });
                }
                Shared::Missing => return Err(missing(request)),
                Shared::Failed(index, failure) => progress.failures.push((index, failure)),
                Shared::Alone => {}
            }
        }
        // The state of the attempts is large, and a call that is answered above needs none of it.
        Box::pin(self.send_in_session(request, progress)).await
    }

    /// Sends a request to one endpoint after the other until one answers or the time is over.
    ///
    /// The request belongs to the client's session. If no endpoint has everything that the session
    /// has seen, a new one begins: the client prefers an answer to none.
    async fn send_in_session<B: ReadBody>(
        &self,
        request: &Request,
        mut progress: Progress,
    ) -> Result<Answer<B>, Error> {
        let State { session, endpoints, settings, .. } = &*self.0;
        let mut rounds_max = settings.rounds_max;
        let mut round = 1;
        loop {
            let before = progress.failures.len();
            let sent = session.for_request(request);
            let in_session = session.attach(request, &sent);
            let tried = self.try_each(in_session.as_ref().unwrap_or(request), round, &mut progress).await;
            let failures = || progress.failures[before..].iter().map(|(_, failure)| failure);
            for failure in failures() {
                session.record(&sent, failure.session.as_deref());
            }
            // No later call can succeed in a lost session, even if this one has no round left.
            if tried.is_continue() && failures().any(|failure| failure.code() == Some(Code::SessionLost)) {
                session.begin_anew();
            }
            let left = progress.left();
            match tried {
                ControlFlow::Break(Some(answer)) => {
                    session.record(&sent, answer.header(header::SESSION));
                    return Ok(Answer { earlier: progress.outcome(), ..answer });
                }
                ControlFlow::Break(None) => {
                    let pause =
                        failures().next_back().and_then(|last| rate_limit_pause(last, fastrand::f64()));
                    let Some(pause) = pause.filter(|pause| *pause + progress.reserve < left) else { break };
                    // No endpoint has failed, so this counts as neither an attempt nor a round.
                    progress.failures.pop();
                    tokio::time::sleep(pause).await;
                    continue;
                }
                ControlFlow::Continue(()) if round >= rounds_max => break,
                // No later answer will be better, or it is too late for any endpoint.
                ControlFlow::Continue(()) if failures().all(is_lasting) => break,
                ControlFlow::Continue(()) => {}
            }
            if request.is_about_keys() && failures().any(lacks_session) {
                session.begin_anew();
            }
            let retry_after = failures().map(|failure| failure.retry_after).min();
            let pause = pause(round, fastrand::f64());
            let longer = pause.max(retry_after.flatten().unwrap_or_default());
            let pause = if longer < left {
                longer
            } else if pause < left && endpoints.addresses.len() > 1 {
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
        Err(progress.error(request, &endpoints.addresses))
    }

    /// Tries each endpoint once, healthy ones first, as soon as there is a permit. Rounds count
    /// from 1.
    ///
    /// Breaks with the answer, or with `None` if the request must not go to the next endpoint.
    async fn try_each<B: ReadBody>(
        &self,
        request: &Request,
        round: u32,
        progress: &mut Progress,
    ) -> ControlFlow<Option<Answer<B>>> {
        // Requests that wait must not hold up others, and nothing may hold up a renewal.
        let needs_permit = request.wait().is_none() && request.urgency.is_none();
        let permit =
            if needs_permit { self.0.lanes.enter(Lane::of(request), progress.deadline).await } else { None };
        // A shared request or an earlier round may have used up the time.
        if needs_permit && permit.is_none() || !progress.failures.is_empty() && progress.left().is_zero() {
            return ControlFlow::Break(None);
        }
        let is_repeatable = self.may_repeat(request) && !matches!(progress.binding, Binding::Once);
        let order = match progress.binding {
            Binding::Endpoint(index) => vec![index],
            _ => self.0.endpoints.order(),
        };
        let time_max =
            self.0.endpoints.attempt_timeout(request).saturating_mul(2_u32.saturating_pow(round - 1));
        let patience = match (is_repeatable, order.len()) {
            (false, _) => Patience::Whole,
            (true, 1) => Patience::UntilCopy(time_max),
            (true, _) => Patience::UntilNext(time_max),
        };
        for index in order {
            if !request.is_read() && progress.is_too_late_for(index) {
                continue;
            }
            if progress.failures.last().is_some_and(|(last, _)| *last != index) {
                tracing::debug!(endpoint = %self.0.endpoints.addresses[index], round, "call fails over");
            }
            let failure = match self.try_one(index, request, patience, progress).await {
                Ok(answer) => return ControlFlow::Break(Some(answer)),
                Err(failure) => failure,
            };
            let is_final = !is_safe_again(is_repeatable, &failure);
            progress.failures.push((index, failure));
            if is_final || progress.left().is_zero() {
                return ControlFlow::Break(None);
            } else if matches!(progress.binding, Binding::Endpoint(_)) {
                break;
            }
        }
        ControlFlow::Continue(())
    }

    /// Sends a request to one endpoint, and again if that asks for another pin.
    async fn try_one<B: ReadBody>(
        &self,
        index: usize,
        request: &Request,
        patience: Patience,
        progress: &mut Progress,
    ) -> Result<Answer<B>, Failure> {
        let endpoints = &self.0.endpoints;
        let pins = &endpoints.pins[index];
        let mut pin = progress.binding.header(pins);
        let mut changes = 0;
        loop {
            let request = progress.next_request(request, pin.as_deref());
            let until = |time| progress.deadline.min(after(Instant::now(), time));
            // Without its pin, a copy could be applied by a second node behind a load balancer.
            let may_copy = pin.is_some() || matches!(progress.binding, Binding::Unpinned);
            let attempted = match (patience, request.wait()) {
                (Patience::UntilCopy(time), _) if may_copy => {
                    endpoints.attempt_with_copy(index, &request, time, progress.deadline).await
                }
                (Patience::Whole | Patience::UntilCopy(_), _) => {
                    endpoints.attempt(index, &request, progress.deadline).await
                }
                (Patience::UntilNext(time), None) => endpoints.attempt(index, &request, until(time)).await,
                (Patience::UntilNext(time), Some(wait)) => {
                    let until = until(time.saturating_add(wait));
                    Box::pin(endpoints.attempt_while_healthy(index, &request, until)).await
                }
            };
            let Err(mut failure) = attempted else { return attempted };
            match progress.binding.record((index, pins), pin.as_deref(), &mut failure) {
                PinStep::Again(next) if changes < PIN_CHANGES_MAX && progress.left() > progress.reserve => {
                    pin = next;
                }
                _ => return Err(failure),
            }
            changes += 1;
        }
    }
}

/// True if a node has refused the time in an idempotency key.
fn refuses_key(error: &Error) -> bool {
    matches!(error.code(), Some(Code::IdempotencyKeyInvalid | Code::IdempotencyExpired))
}

/// True if another endpoint may help, but waiting for this one does not.
fn is_lasting(failure: &Failure) -> bool {
    failure.kind == Kind::Tls
        || matches!(failure.code(), Some(Code::CursorTooOld | Code::PlacementUnknown | Code::NotInRegion))
}

/// Returns the error of a read in a shared request whose key does not exist.
fn missing(request: &Request) -> Error {
    let kind = Kind::Refused {
        code: Some(Code::KeyNotFound),
        word: Code::KeyNotFound.to_string(),
        detail: "the key does not exist".into(),
        types: Vec::new(),
        copies: 1,
        staleness: None,
    };
    Error::new(request.name(), kind, Outcome::NotApplied, Vec::new())
}
