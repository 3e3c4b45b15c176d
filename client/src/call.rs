//! Calls: requests that are sent when they are awaited, and the decoding of their answers.

use crate::collection::Reader;
use crate::dispatch::Dispatcher;
use crate::error::{Error, Kind};
use crate::exact;
use crate::level::{Consistency, Level, check_reached};
use crate::path::Path;
use crate::request::{Answer, Request, acks, milliseconds};
use meridian_api::error::Outcome;
use meridian_api::header;
use meridian_api::level::Unconfirmed;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::future::{Future, IntoFuture};
use std::ops::Deref;
use std::pin::Pin;
use std::time::Duration;

/// Maximum time that a node waits for a level, unless the request says something else.
pub(crate) const LEVEL_WAIT_MAX: Duration = Duration::from_secs(1);
/// The value of the header `Prefer` with which a write is answered with the key's new value.
pub(crate) const RETURN_VALUE: &str = "return=representation";

/// A call that is sent when it is awaited.
///
/// If you drop the future before it has finished, the request may or may not be applied.
#[must_use = "a call is sent when it is awaited"]
pub struct Call<T> {
    dispatcher: Dispatcher,
    pub(crate) request: Result<Request, Error>,
    timeout: Duration,
    pub(crate) decoder: Decoder<T>,
}

/// The way from an answer to the result of a call.
#[derive(Debug)]
pub(crate) struct Decoder<T> {
    decode: fn(&Answer) -> Result<T, Kind>,
    /// The result if the key or field does not exist. Without it, that is an error.
    if_missing: Option<fn() -> T>,
    /// The place of the result, if a write is answered with its whole document.
    place: Option<Path>,
}

impl<T> Decoder<T> {
    /// Returns the result of a request.
    pub(crate) fn result(&self, request: &Request, answer: Result<Answer, Error>) -> Result<T, Error> {
        match (answer, self.if_missing) {
            (Ok(answer), _) => self.decoded(&answer).map_err(|kind| {
                let is_kept = answer.status == 202 && answer.body.is_empty();
                answer_error(request, if is_kept { Kind::Kept } else { kind })
            }),
            (Err(error), Some(value)) if error.is_not_found() => Ok(value()),
            (Err(error), _) => Err(error),
        }
    }

    fn decoded(&self, answer: &Answer) -> Result<T, Kind> {
        let Some(place) = &self.place else { return (self.decode)(answer) };
        // Without the header the body is the number of changes, which looks like a document.
        if answer.header("preference-applied").is_none() {
            return Err(Kind::InvalidAnswer("the document is too large for one answer".into()));
        }
        // A repeated write shows the present document, in which others may have removed the place.
        let json = place.find(&answer.body).ok_or_else(|| Kind::Decode("the place was removed".into()))?;
        (self.decode)(&Answer { body: json.get().to_owned().into(), ..answer.clone() })
    }
}

/// A [`Call`] that writes. It can be limited to what a read has [seen](Change::seen).
#[derive(Debug)]
#[must_use = "a call is sent when it is awaited"]
pub struct Change<T>(Call<T>);

/// The writes that a read of one key has seen. A write with this context removes only those, and
/// merges with later writes of others.
///
/// The token is opaque, valid at every node, and can be stored as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context(String);

/// A value with the context of the read that returned it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen<T> {
    /// The value.
    pub value: T,
    /// The context, for [`Change::seen`].
    pub context: Context,
    /// The time until the key expires, if it does.
    pub expires_in: Option<Duration>,
}

/// The number of members or fields that a write changed. If the write [was
/// repeated](crate::Client), only the last repetition counts, which may have changed nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "ChangedJson")]
#[non_exhaustive]
pub struct Changed {
    /// Number of members added to a set.
    pub added: u64,
    /// Number of members removed from a set.
    pub removed: u64,
    /// Number of fields of a map that changed.
    pub changed: u64,
    /// True if there were more than the node counted.
    pub more: bool,
}

/// A node's answer to a write of a set or a map.
#[derive(Deserialize)]
struct ChangedJson {
    added: Option<u64>,
    removed: Option<u64>,
    changed: Option<u64>,
    #[serde(default)]
    more: bool,
}

impl TryFrom<ChangedJson> for Changed {
    type Error = &'static str;

    fn try_from(json: ChangedJson) -> Result<Changed, &'static str> {
        if json.added.or(json.removed).or(json.changed).is_none() {
            return Err("missing number of changes");
        }
        Ok(Changed {
            added: json.added.unwrap_or_default(),
            removed: json.removed.unwrap_or_default(),
            changed: json.changed.unwrap_or_default(),
            more: json.more,
        })
    }
}

/// A call with a [level](Call::at), which is sent when it is awaited.
#[derive(Debug)]
#[must_use = "a call is sent when it is awaited"]
pub struct LevelCall<T> {
    call: Call<T>,
    is_required: bool,
}

/// The result of a call with a [level](Call::at).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replicated<T> {
    /// The result that the call has without a level.
    pub value: T,
    /// Number of nodes that have the write on disk, or that have confirmed that the read is up to
    /// date.
    pub copies: usize,
    /// Number of nodes that the level needs and that have not confirmed the write in time. It is
    /// applied, and they get it later. 0 if the level is reached.
    pub missing: usize,
    /// Maximum age of what a read shows: the result includes every write that was answered longer
    /// ago. `None` for a write, and while the node does not know the age.
    pub staleness: Option<Duration>,
}

impl<T> Call<T> {
    /// Creates a call. `decode` turns a successful answer into the result.
    pub(crate) fn new(
        dispatcher: &Dispatcher,
        request: Result<Request, Error>,
        decode: fn(&Answer) -> Result<T, Kind>,
    ) -> Call<T> {
        let timeout = dispatcher.settings().timeout;
        let decoder = Decoder { decode, if_missing: None, place: None };
        Call { dispatcher: dispatcher.clone(), request, timeout, decoder }
    }

    /// Makes a missing key or field return this value instead of an error.
    pub(crate) fn if_missing(self, value: fn() -> T) -> Call<T> {
        Call { decoder: Decoder { if_missing: Some(value), ..self.decoder }, ..self }
    }

    /// Makes a write of a document return the new value at a place.
    pub(crate) fn returning<R: DeserializeOwned>(self, place: Path) -> Call<R> {
        let Call { dispatcher, request, timeout, .. } = self;
        let request = request.map(|request| request.header("prefer", RETURN_VALUE));
        let decoder = Decoder { decode: user_json, if_missing: None, place: Some(place) };
        Call { dispatcher, request, timeout, decoder }
    }

    /// Sets the maximum duration of this call, including retries. The default is that of the
    /// [client](crate::Builder::timeout).
    pub fn timeout(self, timeout: Duration) -> Call<T> {
        Call { timeout, ..self }
    }

    /// Sets the consistency level, in place of the [client's](crate::Builder::level). The result
    /// says how many nodes took part.
    ///
    /// A read at `Quorum` includes every write that was confirmed at `Quorum` before. A write that
    /// is applied but not confirmed in time is a success with [missing](Replicated::missing) nodes,
    /// unless the level is [required](LevelCall::required).
    pub fn at(self, level: Level) -> LevelCall<T> {
        self.at_level(level)
    }

    /// Like [`at`](Call::at), for the level `region_quorum`: more than half of the key's holders in
    /// the region of the node that the client asks. No other region takes part.
    ///
    /// A read includes every write that was confirmed at this level in the same region. The client
    /// tries its other endpoints if one fails, so give it only those of one region.
    pub fn at_region_quorum(self) -> LevelCall<T> {
        self.at_level(Consistency::RegionQuorum)
    }

    /// Like [`at`](Call::at), for any level.
    pub fn at_level(self, level: impl Into<Consistency>) -> LevelCall<T> {
        self.with_level("consistency", level.into().as_str())
    }

    /// Limits the age of what a read shows: the result includes every write that was answered
    /// longer ago. If the data of the nearest node is older, the node asks all others. This takes
    /// the place of the client's level.
    pub fn max_staleness(self, age: Duration) -> LevelCall<T> {
        self.with_level("max_staleness", &format!("{}ms", age.as_millis()))
    }

    fn with_level(self, name: &str, value: &str) -> LevelCall<T> {
        let is_required = self.dispatcher.settings().requires_levels;
        let request = self.request.map(|request| request.parameter(name, value));
        LevelCall { call: Call { request, ..self }, is_required }
    }

    async fn send(self) -> Result<T, Error> {
        let level = self.dispatcher.settings().level;
        let request = with_default_level(self.request?, level, self.timeout);
        let mut answer = Reader::new(&self.dispatcher, Some(self.timeout)).send(&request).await;
        let unconfirmed = answer.as_mut().ok().and_then(Answer::take_unconfirmed);
        // At `local` this is a write that the node keeps for the holders, which is a success.
        if let Some(Unconfirmed { acks, wanted, .. }) = unconfirmed
            && level != Consistency::Local
        {
            check_reached(&request, acks, wanted.saturating_sub(acks))?;
        }
        self.decoder.result(&request, answer)
    }
}

impl<T> fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request = self.request.as_ref().map(Request::name);
        f.debug_struct("Call")
            .field("request", &request)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl<T: DeserializeOwned> Call<T> {
    /// Creates a call with a JSON answer.
    pub(crate) fn json(dispatcher: &Dispatcher, request: Request) -> Call<T> {
        Call::new(dispatcher, Ok(request), json)
    }
}

impl<T: Send + 'static> IntoFuture for Call<T> {
    type Output = Result<T, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// Gives a request the client's level, if it is for one key.
pub(crate) fn with_default_level(request: Request, level: Consistency, timeout: Duration) -> Request {
    if level == Consistency::Local || !request.names_key() {
        return request;
    }
    with_level_timeout(request.parameter("consistency", level.as_str()), timeout)
}

/// Shortens the node's wait for a level, so that its answer comes before the call ends.
pub(crate) fn with_level_timeout(request: Request, timeout: Duration) -> Request {
    match timeout / 2 {
        half if half < LEVEL_WAIT_MAX => request.parameter("timeout", &format!("{}ms", half.as_millis())),
        _ => request,
    }
}

impl<T> LevelCall<T> {
    /// Makes a write fail with [`Kind::LevelNotReached`] if too few nodes confirm it in time. The
    /// write is applied nevertheless, so do not repeat it.
    ///
    /// A pop does not fail for this reason, because its item would be lost.
    pub fn required(self) -> LevelCall<T> {
        LevelCall { is_required: true, ..self }
    }

    async fn send(self) -> Result<Replicated<T>, Error> {
        let Call { dispatcher, request, timeout, decoder } = self.call;
        let request = with_level_timeout(request?, timeout);
        let mut answer = Reader::new(&dispatcher, Some(timeout)).send(&request).await;
        let staleness = match &answer {
            Ok(answer) => answer.header(header::STALENESS).and_then(milliseconds),
            Err(error) => error.staleness(),
        };
        let (copies, missing) = match &mut answer {
            Ok(answer) => copies(answer).map_err(|kind| answer_error(&request, kind))?,
            // It is a missing key, or the error of the call.
            Err(error) => (error.copies(), 0),
        };
        if self.is_required {
            check_reached(&request, copies, missing)?;
        }
        Ok(Replicated { value: decoder.result(&request, answer)?, copies, missing, staleness })
    }
}

impl<T: Send + 'static> IntoFuture for LevelCall<T> {
    type Output = Result<Replicated<T>, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

impl<T> Change<T> {
    pub(crate) fn new(call: Call<T>) -> Change<T> {
        Change(call)
    }

    /// Sets the maximum duration of this call, including retries. The default is that of the
    /// [client](crate::Builder::timeout).
    pub fn timeout(self, timeout: Duration) -> Change<T> {
        Change(self.0.timeout(timeout))
    }

    /// Sets the consistency level: see [`Call::at`].
    pub fn at(self, level: Level) -> LevelCall<T> {
        self.0.at(level)
    }

    /// Sets the level `region_quorum`: see [`Call::at_region_quorum`].
    pub fn at_region_quorum(self) -> LevelCall<T> {
        self.0.at_region_quorum()
    }

    /// Sets any level: see [`Call::at_level`].
    pub fn at_level(self, level: impl Into<Consistency>) -> LevelCall<T> {
        self.0.at_level(level)
    }

    /// Limits what the write removes to what a read has seen. Later writes of others count as
    /// concurrent: their members, fields and increments stay.
    ///
    /// The write still stores all its values, which win over those that others have stored at the
    /// same places. To write back only what you have changed in a document, use
    /// [`Json::update`](crate::Json::update). A write over a number that has been incremented since
    /// the read can fail with [`ContextTooOld`](crate::Code::ContextTooOld): read again.
    pub fn seen(self, context: &Context) -> Change<T> {
        let request = self.0.request.map(|request| request.header(header::CONTEXT, context.as_str()));
        Change(Call { request, ..self.0 })
    }
}

impl<T> From<Change<T>> for Call<T> {
    fn from(change: Change<T>) -> Call<T> {
        change.0
    }
}

impl<T: Send + 'static> IntoFuture for Change<T> {
    type Output = Result<T, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        self.0.into_future()
    }
}

impl Context {
    /// Returns the token.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for Context {
    fn from(token: String) -> Context {
        Context(token)
    }
}

impl<T> Seen<T> {
    /// Creates a result with the context and the expiry time of an answer.
    pub(crate) fn new(value: T, answer: &Answer) -> Result<Seen<T>, Kind> {
        let expires_in = answer.header(header::EXPIRES_IN).and_then(milliseconds);
        Ok(Seen { value, context: context(answer)?, expires_in })
    }
}

impl<T> Deref for Seen<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

// -- decoding of answers ------------------------------------------------------------------------

/// Returns the error of a request whose answer cannot be decoded.
pub(crate) fn answer_error(request: &Request, kind: Kind) -> Error {
    let outcome = if request.is_read() { Outcome::NotApplied } else { Outcome::Applied };
    Error::new(request.name(), kind, outcome, Vec::new())
}

/// Returns how many nodes have confirmed a call with a level, and how many are missing.
pub(crate) fn copies(answer: &mut Answer) -> Result<(usize, usize), Kind> {
    let Some(Unconfirmed { acks, wanted, .. }) = answer.take_unconfirmed() else {
        let header = required_header(answer, header::CONSISTENCY)?;
        let acks = acks(header).ok_or_else(|| invalid(&format!("invalid header {header:?}")))?;
        return Ok((acks, 0));
    };
    Ok((acks, wanted.saturating_sub(acks)))
}

/// Decodes JSON whose form the API defines.
pub(crate) fn json<T: DeserializeOwned>(answer: &Answer) -> Result<T, Kind> {
    serde_json::from_slice(&answer.body).map_err(|error| invalid(&error.to_string()))
}

/// Decodes JSON into a type that the user has chosen.
pub(crate) fn user_json<T: DeserializeOwned>(answer: &Answer) -> Result<T, Kind> {
    serde_json::from_slice(&answer.body).map_err(|error| Kind::Decode(error.to_string()))
}

/// Decodes the user's JSON, unless an integer would be rounded.
pub(crate) fn exact_json(answer: &Answer) -> Result<serde_json::Value, Kind> {
    exact::to_value(&answer.body).map_err(|error| Kind::Decode(error.to_string()))
}

/// Returns a header that every node sends.
pub(crate) fn required_header<'a>(answer: &'a Answer, name: &str) -> Result<&'a str, Kind> {
    answer.header(name).ok_or_else(|| invalid(&format!("missing header {name}")))
}

/// Ignores the body: success is all that the caller needs.
pub(crate) fn done(_: &Answer) -> Result<(), Kind> {
    Ok(())
}

/// Returns the context of a read.
pub(crate) fn context(answer: &Answer) -> Result<Context, Kind> {
    // A strong key has none. Nodes refuse a write with this one, and say what to use instead.
    if answer.header(header::CONTEXT).is_none() && answer.header(header::REVISION).is_some() {
        return Ok(Context("strong".into()));
    }
    Ok(Context(required_header(answer, header::CONTEXT)?.into()))
}

pub(crate) fn invalid(reason: &str) -> Kind {
    Kind::InvalidAnswer(format!("{reason} (is this a Meridian node?)"))
}
