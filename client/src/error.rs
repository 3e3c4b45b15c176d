//! The error of a call: what happened, whether the request was applied, and what to do.

use crate::endpoint::Endpoint;
use crate::request::Request;
use meridian_api::error::{Code, Outcome};
use std::fmt;
use std::time::Duration;

/// The error of a call. Its text says what happened, whether the request was applied, and what to
/// do.
#[derive(Clone)]
pub struct Error(Box<Details>);

#[derive(Clone, Debug)]
struct Details {
    /// The request, like `PUT /v1/kv/users/42`.
    request: String,
    kind: Kind,
    outcome: Outcome,
    attempts: Vec<Attempt>,
    /// The end of the text in place of the usual one, if the request may have been applied.
    advice: Option<&'static str>,
    idempotency_key: Option<String>,
    pin: Option<String>,
    /// The write with its key and pin, if a repeat cannot count twice.
    unfinished: Option<Request>,
}

/// The kind of an [`Error`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// The request is invalid. Nothing was sent.
    Invalid(String),
    /// The client had too many requests in flight until the timeout was over. Nothing was sent.
    Busy,
    /// No endpoint could be reached. Nothing was sent.
    Unreachable,
    /// The request was sent, but no complete answer came.
    Unanswered,
    /// A node refused the request.
    Refused {
        /// The code, if this version of the client knows it.
        code: Option<Code>,
        /// The code as text, like `wrong_type`, or the HTTP status if a proxy refused the request.
        word: String,
        /// The node's description of the problem and of what to do.
        detail: String,
        /// The types of the key, with [`Code::TypeConflict`].
        types: Vec<String>,
        /// Number of nodes that have confirmed the answer: more than 1 if a read with a
        /// [level](crate::Level) finds nothing.
        copies: usize,
        /// Maximum age of the answer, if a read finds nothing and the node knows the age.
        staleness: Option<Duration>,
    },
    /// The request succeeded, but its answer is not one of a node of this version, or is longer
    /// than [`Builder::answer_bytes_max`](crate::Builder::answer_bytes_max).
    InvalidAnswer(String),
    /// The node reaches none of those that hold the key. It keeps the write and delivers it later,
    /// so it cannot say yet what the write has changed.
    Kept,
    /// The value cannot be decoded into the requested type.
    Decode(String),
    /// The TLS handshake failed, for example because the certificate is not trusted. The
    /// [attempts](Error::attempts) say why, and what to do.
    Tls,
    /// The call's [lease](crate::Lease) was lost. Anything that the call has acquired is given up
    /// with it.
    LeaseLost,
    /// The write is applied, but too few nodes have confirmed it in time for a
    /// [required](crate::LevelCall::required) level.
    LevelNotReached(String),
    /// The earlier name of [`Kind::InvalidAnswer`].
    #[deprecated = "no error has this kind any more: match `Kind::InvalidAnswer`"]
    Strange(String),
    /// The earlier name of [`Kind::Decode`].
    #[deprecated = "no error has this kind any more: match `Kind::Decode`"]
    Misfit(String),
}

/// One failed attempt to send a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The endpoint.
    pub endpoint: Endpoint,
    /// The reason of the failure.
    pub reason: String,
    /// The earlier name of `reason`.
    #[deprecated = "use `reason`"]
    pub what: String,
}

impl Attempt {
    #[expect(deprecated, reason = "the field was released")]
    pub(crate) fn new(endpoint: Endpoint, reason: String) -> Attempt {
        Attempt { endpoint, what: reason.clone(), reason }
    }
}

impl Error {
    pub(crate) fn new(request: String, kind: Kind, outcome: Outcome, attempts: Vec<Attempt>) -> Error {
        Error(Box::new(Details {
            request,
            kind,
            outcome,
            attempts,
            advice: None,
            idempotency_key: None,
            pin: None,
            unfinished: None,
        }))
    }

    /// Creates the error of a request that cannot be sent. `request` says what was to be done.
    pub(crate) fn invalid(request: impl Into<String>, reason: impl fmt::Display) -> Error {
        Error::new(request.into(), Kind::Invalid(reason.to_string()), Outcome::NotApplied, Vec::new())
    }

    /// Creates the error of a value that cannot be decoded.
    pub(crate) fn decode(request: impl Into<String>, reason: impl fmt::Display) -> Error {
        Error::new(request.into(), Kind::Decode(reason.to_string()), Outcome::NotApplied, Vec::new())
    }

    /// Returns the kind of the error.
    pub fn kind(&self) -> &Kind {
        &self.0.kind
    }

    /// Returns whether the request was applied, considering all attempts.
    pub fn outcome(&self) -> Outcome {
        self.0.outcome
    }

    /// Returns the node's error code, if a node refused the request and this version of the client
    /// knows the code.
    pub fn code(&self) -> Option<Code> {
        match &self.0.kind {
            Kind::Refused { code, .. } => *code,
            _ => None,
        }
    }

    /// Returns the failed attempts in order.
    pub fn attempts(&self) -> &[Attempt] {
        &self.0.attempts
    }

    /// Returns the `Idempotency-Key` of a write that may have been applied, if it had one.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.0.idempotency_key.as_deref()
    }

    /// Returns the `Meridian-Pin` of a [pinned write](crate::Request::at_one_endpoint) that may
    /// have been applied. [`Client::repeat`](crate::Client::repeat) sends it again with this pin.
    pub fn pin(&self) -> Option<&str> {
        self.0.pin.as_deref()
    }

    /// Adds the key and the pin with which a write can be sent again.
    pub(crate) fn repeatable_with(mut self, idempotency_key: Option<&str>, pin: Option<&str>) -> Error {
        self.0.idempotency_key = idempotency_key.map(str::to_owned);
        self.0.pin = pin.map(str::to_owned);
        self
    }

    /// Keeps a write that can be sent again as it is.
    pub(crate) fn leaving(mut self, unfinished: Request) -> Error {
        self.0.unfinished = Some(unfinished);
        self
    }

    /// Returns the write that can be sent again.
    pub(crate) fn unfinished(&self) -> Option<&Request> {
        self.0.unfinished.as_ref()
    }

    /// Returns the error of a repeat, which also speaks for the `earlier` attempts.
    pub(crate) fn after(self, earlier: &Error) -> Error {
        let Details { request, kind, outcome, attempts, .. } = *self.0;
        let outcome = total([earlier.outcome(), outcome].into_iter());
        Error(Box::new(Details { request, kind, outcome, attempts, ..(*earlier.0).clone() }))
    }

    /// True if the cause may pass by itself, like an outage. Whether a write may be sent again
    /// depends on the [outcome](Error::outcome).
    pub fn is_temporary(&self) -> bool {
        match self.kind() {
            Kind::Refused { code: Some(code), .. } => {
                code.status() >= 500
                    || code.retryable()
                    || matches!(code, Code::IdempotencyExpired | Code::PinRequired)
            }
            // A proxy has no node to ask.
            Kind::Refused { word, .. } => word.starts_with("HTTP 5"),
            kind => matches!(kind, Kind::Busy | Kind::Unreachable | Kind::Unanswered | Kind::LeaseLost),
        }
    }

    /// Replaces the advice to read the key, for a call that deals with an unknown outcome itself.
    pub(crate) fn advising(mut self, advice: &'static str) -> Error {
        const UNCONFIRMED: &str = "no majority has confirmed the request in time";
        let word = Code::OutcomeUnknown.to_string();
        if let Kind::Refused { code: Some(Code::OutcomeUnknown), detail, .. } = &mut self.0.kind {
            *detail = UNCONFIRMED.into();
        }
        for attempt in self.0.attempts.iter_mut().filter(|attempt| attempt.reason.starts_with(&word)) {
            *attempt = Attempt::new(attempt.endpoint.clone(), format!("{word}: {UNCONFIRMED}"));
        }
        self.0.advice = Some(advice);
        self
    }

    /// True if the key or the field does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self.code(), Some(Code::KeyNotFound | Code::FieldNotFound))
    }

    /// Returns the maximum age of the answer, if it is known.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        match self.0.kind {
            Kind::Refused { staleness, .. } => staleness,
            _ => None,
        }
    }

    /// Returns the number of nodes that have confirmed the answer.
    pub(crate) fn copies(&self) -> usize {
        match self.0.kind {
            Kind::Refused { copies, .. } => copies,
            _ => 1,
        }
    }

    fn advice(&self) -> &'static str {
        let Details { kind, outcome, advice, .. } = &*self.0;
        if let Some(advice) = advice.filter(|_| *outcome != Outcome::NotApplied && *kind != Kind::LeaseLost) {
            return advice;
        }
        match (kind, outcome) {
            (Kind::Refused { .. } | Kind::Invalid(_), Outcome::NotApplied) => "",
            (Kind::InvalidAnswer(_) | Kind::Decode(_), Outcome::NotApplied) | (Kind::Kept, _) => "",
            (Kind::LeaseLost, _) => ": check that a majority of the voters can be reached, and try again",
            (Kind::LevelNotReached(_), _) => {
                "; it was applied, and reaches the others later: do not repeat it"
            }
            (Kind::Tls, Outcome::NotApplied) => "; nothing was sent",
            (Kind::Busy, _) => "; nothing was sent: make fewer calls at a time, or raise calls_max",
            (Kind::Unreachable, Outcome::NotApplied) => {
                "; nothing was sent: check that a node listens there, or name more endpoints"
            }
            (_, Outcome::NotApplied) => "; nothing was changed: try again",
            (_, Outcome::Applied) => "; it was applied, but its result is lost",
            // A read cannot show what only a node that is down has.
            (_, Outcome::Unknown) if self.0.unfinished.is_some() => {
                "; it is not known whether it was applied: finish it with Client::repeat, because a new call is a new write"
            }
            (_, Outcome::Unknown) if self.0.idempotency_key.is_some() => {
                "; it is not known whether it was applied, and it may still appear: a new call is a new write"
            }
            (_, Outcome::Unknown) => {
                "; it is not known whether it was applied: read the key before you try again"
            }
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Details { request, kind, attempts, .. } = &*self.0;
        write!(f, "{request}: ")?;
        match kind {
            Kind::Invalid(reason) => write!(f, "{reason}")?,
            Kind::Busy => write!(f, "too many requests in flight in this client")?,
            Kind::Unreachable => write!(f, "no node could be reached")?,
            Kind::Tls => write!(f, "the TLS handshake failed")?,
            Kind::LeaseLost => write!(f, "the lease has ended, or was not renewed in time")?,
            Kind::LevelNotReached(reason) => write!(f, "the level was not reached: {reason}")?,
            Kind::Unanswered => write!(f, "no answer")?,
            Kind::Refused { word, detail, .. } => write!(f, "{word}: {detail}")?,
            Kind::InvalidAnswer(reason) => write!(f, "invalid answer: {reason}")?,
            Kind::Kept => write!(
                f,
                "it was applied, and its result is not known yet: the nodes that hold the key cannot be \
                 reached, and get the write later"
            )?,
            #[expect(deprecated, reason = "the kinds were released")]
            Kind::Strange(reason) | Kind::Misfit(reason) => f.write_str(reason)?,
            Kind::Decode(reason) => write!(f, "cannot decode the value into the requested type: {reason}")?,
        }
        // If the first attempt was refused, the text above already says everything.
        if !matches!(kind, Kind::Refused { .. }) || attempts.len() > 1 {
            write_attempts(f, kind, attempts)?;
        }
        f.write_str(self.advice())?;
        match (self.idempotency_key(), self.pin()) {
            // A call with advice of its own has dealt with the unknown outcome.
            _ if self.0.advice.is_some() => Ok(()),
            (Some(key), Some(pin)) => write!(f, " (Idempotency-Key: {key}, Meridian-Pin: {pin})"),
            (Some(key), None) => write!(f, " (Idempotency-Key: {key})"),
            (None, _) => Ok(()),
        }
    }
}

impl fmt::Debug for Error {
    /// Shows the message, because `main` and `unwrap` print this form. `{:#?}` shows all fields.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() { fmt::Debug::fmt(&self.0, f) } else { write!(f, "{:?}", self.to_string()) }
    }
}

impl std::error::Error for Error {}

/// Writes the attempts in brackets, equal ones once with their number.
fn write_attempts(f: &mut fmt::Formatter<'_>, kind: &Kind, attempts: &[Attempt]) -> fmt::Result {
    let mut counted: Vec<(&Attempt, usize)> = Vec::new();
    for attempt in attempts {
        match counted.iter_mut().find(|(known, _)| *known == attempt) {
            Some((_, times)) => *times += 1,
            None => counted.push((attempt, 1)),
        }
    }
    for (index, (attempt, times)) in counted.iter().enumerate() {
        let separator = if index == 0 { " (" } else { "; " };
        let reason = match kind {
            // The detail was written already.
            Kind::Refused { word, detail, .. } if attempt.reason == format!("{word}: {detail}") => word,
            _ => &attempt.reason,
        };
        write!(f, "{separator}{}: {reason}", attempt.endpoint)?;
        if *times > 1 {
            write!(f, ", {times} times")?;
        }
    }
    if attempts.is_empty() { Ok(()) } else { f.write_str(")") }
}

/// Combines the outcomes of all attempts. `Applied` in one attempt decides; otherwise one `Unknown`
/// makes the total unknown.
pub(crate) fn total(outcomes: impl Iterator<Item = Outcome>) -> Outcome {
    outcomes.fold(Outcome::NotApplied, |total, outcome| match (total, outcome) {
        (Outcome::Applied, _) | (_, Outcome::Applied) => Outcome::Applied,
        (Outcome::Unknown, _) | (_, Outcome::Unknown) => Outcome::Unknown,
        _ => Outcome::NotApplied,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempts(reasons: &[&str]) -> Vec<Attempt> {
        let endpoint = |index| format!("http://n{index}:7480").parse().unwrap();
        reasons
            .iter()
            .enumerate()
            .map(|(index, reason)| Attempt::new(endpoint(index), (*reason).into()))
            .collect()
    }

    #[test]
    fn an_error_names_the_problem_the_outcome_and_the_remedy() {
        let text = |kind, outcome, reasons: &[&str]| {
            Error::new("PUT /k".into(), kind, outcome, attempts(reasons)).to_string()
        };
        assert_eq!(
            text(Kind::Unreachable, Outcome::NotApplied, &["refused", "no route"]),
            "PUT /k: no node could be reached (http://n0:7480: refused; http://n1:7480: no route); nothing was sent: \
             check that a node listens there, or name more endpoints"
        );
        assert_eq!(
            text(Kind::Unanswered, Outcome::Unknown, &["the connection ended"]),
            "PUT /k: no answer (http://n0:7480: the connection ended); it is not known whether it was applied: read the key before you \
             try again"
        );
        let kind = Kind::Refused {
            code: Some(Code::WrongType),
            word: "wrong_type".into(),
            detail: "it is a set".into(),
            types: Vec::new(),
            copies: 1,
            staleness: None,
        };
        assert_eq!(
            text(kind.clone(), Outcome::NotApplied, &["wrong_type"]),
            "PUT /k: wrong_type: it is a set"
        );
        assert_eq!(
            text(kind, Outcome::Unknown, &["the connection ended", "wrong_type: it is a set"]),
            "PUT /k: wrong_type: it is a set (http://n0:7480: the connection ended; http://n1:7480: wrong_type); it is not known \
             whether it was applied: read the key before you try again"
        );
    }

    #[test]
    fn equal_attempts_are_written_once() {
        let [first, second] = &attempts(&["refused", "no route"])[..] else { unreachable!("two attempts") };
        let again = [first, second, first, second, first].map(Clone::clone).to_vec();
        let error = Error::new("GET /k".into(), Kind::Unreachable, Outcome::NotApplied, again).to_string();
        let expected =
            "(http://n0:7480: refused, 3 times; http://n1:7480: no route, 2 times); nothing was sent";
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn the_outcome_combines_all_attempts() {
        use Outcome::{Applied, NotApplied, Unknown};
        for (attempts, expected) in [
            (&[][..], NotApplied),
            (&[NotApplied, NotApplied], NotApplied),
            (&[Unknown, NotApplied], Unknown),
            (&[NotApplied, Unknown], Unknown),
            (&[Unknown, Applied, NotApplied], Applied),
        ] {
            assert_eq!(total(attempts.iter().copied()), expected, "{attempts:?}");
        }
    }
}
