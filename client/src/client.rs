//! The client: its settings, and the way to buckets, policies and the cluster.

use crate::batch::Batch;
use crate::bucket::Bucket;
use crate::call::Call;
use crate::collection::Reader;
use crate::contents::Buckets;
use crate::dispatch::Dispatcher;
use crate::download::Download;
use crate::endpoint::Endpoint;
use crate::endpoints::EndpointStatus;
use crate::error::Error;
use crate::policy::Policies;
use crate::request::{Answer, Method, Request};
use crate::settings::Settings;
use crate::strong::Strong;
use crate::tls::Roots;
use crate::token::Token;
use futures_util::{StreamExt, stream};
use meridian_api::cluster::{Cluster, Convergence};
use meridian_api::input;
use meridian_api::placements::{PLACEMENTS, Placements};
use std::future::IntoFuture;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::Semaphore;

/// A client of a cluster. Clones are cheap, and share connections and the health of the endpoints.
///
/// **Endpoints.** List the nearest node first. The client uses the first healthy endpoint, fails
/// over to the next one, and returns when the first has recovered. An endpoint has failed if it
/// cannot be reached, is silent, or says at `/readyz` that it is not ready. The refusal of a call
/// sends only that call elsewhere. The client pauses a failed endpoint for 0.2 s, and for twice as
/// long after each further failure, up to 20 s. After the pause it sends `GET /readyz` in the
/// background, so no call waits for an endpoint that is still down. Calls with a timeout shorter
/// than [`Builder::attempt_timeout`], and calls that you drop, count against an endpoint once they
/// have waited for that long in total.
///
/// **Retries.** The client sends a request to the next endpoint until the call's timeout is over,
/// or until [`Builder::rounds_max`] is reached:
/// - any request that was not applied: there was no connection, or the node refused it for now
///   (503, 507);
/// - a request that may have been applied (the connection broke, or no answer came). An increment
///   counts once, because it has an `Idempotency-Key`: see [`Builder::idempotency_keys`]. A push,
///   an append or a sale also has a [pin](Request::at_one_endpoint).
///
/// A request beyond the rate limit of its token (429) is sent again after `Retry-After`, if the
/// timeout allows that. This does not count as a round. A refused token (401, 403) is final.
///
/// A repeated write of another type counts as a new write: if somebody else wrote the key in
/// between, the repetition is the later of the two.
///
/// Each call ends within its [timeout](Builder::timeout), with an answer or an [`Error`].
#[derive(Clone, Debug)]
pub struct Client(Dispatcher);

/// Settings of a [`Client`].
#[derive(Clone, Debug, Default)]
pub struct Builder(pub(crate) Settings);

impl Builder {
    /// Sets the maximum duration of a call, including all retries. The default is 10 s. A single
    /// call can have its [own timeout](Call::timeout).
    pub fn timeout(mut self, timeout: Duration) -> Builder {
        self.0.timeout = timeout;
        self
    }

    /// Sets how long the client waits for one endpoint before it tries the next: 3 s by default.
    ///
    /// This applies if the request is safe to repeat. The time doubles each time all endpoints have
    /// been tried, for answers that take long everywhere. An only endpoint gets a copy of the
    /// request on a new connection, but not before a third of the call's time has passed.
    pub fn attempt_timeout(mut self, attempt_timeout: Duration) -> Builder {
        self.0.attempt_timeout = attempt_timeout;
        self
    }

    /// Sets the maximum duration of connecting, including name resolution and the TLS handshake.
    /// The default is 1 s.
    pub fn connect_timeout(mut self, connect_timeout: Duration) -> Builder {
        self.0.connect_timeout = connect_timeout;
        self
    }

    /// Sets how often all endpoints are tried before a call fails, at least once.
    ///
    /// By default only the timeout limits this. Use a small number if a person waits for the
    /// answer.
    pub fn rounds_max(mut self, rounds_max: u32) -> Builder {
        self.0.rounds_max = rounds_max.max(1);
        self
    }

    /// Sets the maximum number of requests in flight, at least 1. The default is 64. Each has its
    /// own connection. Further requests wait.
    ///
    /// Requests that a node may hold do not take the places of others. So this limit applies
    /// separately to calls with a level, pinned writes, strong keys, batches and all other calls,
    /// and again in each placement. Requests for leases, and those that wait for a condition, do
    /// not count.
    pub fn calls_max(mut self, calls_max: usize) -> Builder {
        self.0.calls_max = calls_max.clamp(1, Semaphore::MAX_PERMITS);
        self
    }

    /// Sets the maximum size of an answer in bytes. The default is 64 MiB. A longer answer fails
    /// with [`Kind::InvalidAnswer`](crate::Kind::InvalidAnswer).
    ///
    /// The client needs up to twice this memory for [each request](Builder::calls_max) in flight.
    pub fn answer_bytes_max(mut self, answer_bytes_max: usize) -> Builder {
        self.0.answer_bytes_max = answer_bytes_max;
        self
    }

    /// Sets whether increments, writes to a [`Multi`](crate::Multi) and batches with them have an
    /// `Idempotency-Key`. The default is true.
    ///
    /// Every node keeps some 60 bytes for each key for a day. Without keys, a write of these kinds
    /// that may have been applied is not sent again: the error says that the outcome is unknown.
    /// Writes through [`Client::strong`] always have a key.
    pub fn idempotency_keys(mut self, sends_keys: bool) -> Builder {
        self.0.sends_keys = sends_keys;
        self
    }

    /// Sets whether a write that may have been applied is sent again, where that is safe. The
    /// default is true.
    pub fn repeat_writes(mut self, repeats_writes: bool) -> Builder {
        self.0.repeats_writes = repeats_writes;
        self
    }

    /// Sets whether the calls of this client form a session. The default is true.
    ///
    /// In a session, a read at any node includes everything that this client has read and written
    /// before. If only nodes can be reached that lack some of it, the client begins a new session
    /// after about a second, and a call may return older data.
    pub fn session(mut self, has_session: bool) -> Builder {
        self.0.has_session = has_session;
        self
    }

    /// Sets the `User-Agent` header. The default is `meridian-client/VERSION`.
    pub fn user_agent(mut self, user_agent: impl Into<String>) -> Builder {
        self.0.user_agent = user_agent.into();
        self
    }

    /// Sets the access token, which each request carries as `Authorization: Bearer` unless it has
    /// that header itself. White space around it is ignored, and an empty token is none.
    ///
    /// Only `https://` endpoints hide the token from others on the network.
    pub fn token(mut self, token: impl AsRef<str>) -> Builder {
        self.0.token = Token::new(token.as_ref());
        self
    }

    /// Sets a PEM file with the authorities that `https://` endpoints are checked against. They
    /// replace the default, the system's roots. [`Builder::connect`] reads the file.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Builder {
        self.0.roots = Roots::File(path.into());
        self
    }

    /// Like [`Builder::ca_file`], for PEM text in memory. The last call of the two counts.
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Builder {
        self.0.roots = Roots::Pem(pem.into().into());
        self
    }

    /// Sets whether requests take turns among the healthy endpoints in the region of the first
    /// healthy one. The default is false: that endpoint gets all requests.
    ///
    /// The client asks each endpoint for its region in the background.
    pub fn spread(mut self, spreads: bool) -> Builder {
        self.0.spreads = spreads;
        self
    }

    /// Sets whether many concurrent small calls for one bucket share a request. The default is
    /// true. Each call keeps its own result, timeout and retries, and none waits for others to
    /// join it.
    ///
    /// A node's log, its metrics and a token's rate limit count a shared request as one batch.
    pub fn send_together(mut self, sends_together: bool) -> Builder {
        self.0.sends_together = sends_together;
        self
    }

    /// Creates a client for these endpoints, the preferred one first. Sends nothing yet.
    ///
    /// A text may have several endpoints with commas. `host:port` stands for `http://host:port`.
    ///
    /// # Errors
    /// [`Kind::Invalid`](crate::Kind::Invalid) if there is no endpoint, or one does not have the
    /// form `http://host:port` or `https://host:port`. Also if the token is not one word in ASCII,
    /// or the roots for an `https://` endpoint cannot be read.
    pub fn connect<E: AsRef<str>>(self, endpoints: impl IntoIterator<Item = E>) -> Result<Client, Error> {
        let lists: Vec<E> = endpoints.into_iter().collect();
        let parsed = lists.iter().flat_map(|list| input::list(list.as_ref())).map(str::parse);
        let endpoints = parsed
            .collect::<Result<Vec<Endpoint>, String>>()
            .map_err(|reason| Error::invalid("connect", reason))?;
        if endpoints.is_empty() {
            return Err(Error::invalid(
                "connect",
                "no endpoint: name at least one, like http://127.0.0.1:7480",
            ));
        }
        Dispatcher::new(endpoints, self.0).map(Client).map_err(|reason| Error::invalid("connect", reason))
    }
}

impl Client {
    /// Creates a client with default settings for these endpoints, the preferred one first. Sends
    /// nothing yet.
    ///
    /// # Errors
    /// The same as [`Builder::connect`].
    pub fn connect<E: AsRef<str>>(endpoints: impl IntoIterator<Item = E>) -> Result<Client, Error> {
        Client::builder().connect(endpoints)
    }

    /// Returns the default settings, to change them and then connect.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Replaces the [access token](Builder::token) of this client and all its clones and handles.
    /// Each later request has the new one. An open watch keeps its token until it connects again.
    ///
    /// # Errors
    /// [`Kind::Invalid`](crate::Kind::Invalid) if the token is not one word in ASCII. The client
    /// then keeps its token.
    pub fn set_token(&self, token: impl AsRef<str>) -> Result<(), Error> {
        let token = Token::new(token.as_ref());
        self.0.endpoints().set_token(&token).map_err(|reason| Error::invalid("set the token", reason))
    }

    /// Returns a bucket. It need not exist: the first write creates it.
    pub fn bucket(&self, name: impl Into<String>) -> Bucket {
        Bucket::new(self.0.clone(), name.into())
    }

    /// Returns a bucket with linearizable keys, locks and queues. Its name must begin with
    /// `strong.`, or reads and writes of its keys fail.
    pub fn strong(&self, name: impl Into<String>) -> Strong {
        Strong::new(self.0.clone(), name.into())
    }

    /// Waits until the leases of all dropped guards are ended, or until the timeout for that is
    /// over. A program that exits earlier leaves its locks held until their leases run out.
    pub async fn leases_ended(&self) {
        self.0.endings().closed().await;
    }

    /// Lists the buckets that hold keys, with their estimated sizes.
    pub fn buckets(&self) -> Buckets {
        Buckets::new(self.0.clone())
    }

    /// Lists the declared policies in order of their buckets.
    pub fn policies(&self) -> Policies {
        Policies::new(self.0.clone())
    }

    /// Reads the members of the cluster and their state, as the answering node sees them.
    pub fn cluster(&self) -> Call<Cluster> {
        Call::json(&self.0, Request::new(Method::GET, "/v1/cluster"))
    }

    /// Reads the placements: the regions and nodes that store the buckets named `NAME@placement`.
    pub fn placements(&self) -> Call<Placements> {
        Call::json(&self.0, Request::new(Method::GET, PLACEMENTS))
    }

    /// Compares all replicas and returns the shards that differ. The answering node waits up to 1 s
    /// for the other members.
    pub fn convergence(&self) -> Call<Convergence> {
        Call::json(&self.0, Request::new(Method::GET, "/v1/cluster/convergence"))
    }

    /// Makes many calls concurrently, up to [`Builder::calls_max`] at a time. Returns their results
    /// in the same order. The timeout of each call begins when it is sent.
    ///
    /// ```no_run
    /// # async fn example(client: meridian_client::Client) -> Result<(), meridian_client::Error> {
    /// let users = client.bucket("users");
    /// let puts = (0..100).map(|n| users.register(format!("{n}")).put("new"));
    /// for put in client.all(puts).await {
    ///     put?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn all<C, T>(&self, calls: impl IntoIterator<Item = C>) -> Vec<Result<T, Error>>
    where
        C: IntoFuture<Output = Result<T, Error>>,
    {
        let calls: Vec<_> = calls.into_iter().map(IntoFuture::into_future).collect();
        stream::iter(calls).buffered(self.0.settings().calls_max).collect().await
    }

    /// Begins a batch: calls that are sent in one request.
    pub fn batch(&self) -> Batch {
        Batch::new(self.0.clone())
    }

    /// Returns the status of each endpoint, in the order in which they were given.
    pub fn endpoint_statuses(&self) -> Vec<EndpointStatus> {
        self.0.endpoints().statuses()
    }

    /// Sends a request as it is, with the client's timeout. For requests without a method of their
    /// own.
    ///
    /// # Errors
    /// The same as every call. A missing key is an error too.
    pub async fn send(&self, request: Request) -> Result<Answer, Error> {
        self.0.send(&request, self.0.settings().timeout).await
    }

    /// Sends the write of a failed call again, with its idempotency key and its pin. After a
    /// success it counts once, whatever had become of it. The answer is the node's own.
    ///
    /// # Errors
    /// The same as every call, with the outcome of all attempts so far. Also
    /// [`Kind::Invalid`](crate::Kind::Invalid) if the write was not applied, or could count twice.
    pub async fn repeat(&self, error: &Error) -> Result<Answer, Error> {
        let result = match error.unfinished() {
            Some(request) => self.0.send(request, self.0.settings().timeout).await,
            None => Err(Error::invalid("repeat", "this error has no write that can be repeated safely")),
        };
        result.map_err(|again| again.after(error))
    }

    /// Like [`Client::send`], for a read whose answer may not fit into memory. Only its beginning
    /// fails over to another endpoint.
    ///
    /// # Errors
    /// The same as [`Client::send`].
    pub async fn download(&self, request: Request) -> Result<Download, Error> {
        Download::begin(&self.0, &request).await
    }

    /// Like [`Client::send`], but reads a set or map that is too large for one answer in pages, and
    /// joins them. Each page has the client's timeout. The headers are those of the first page.
    ///
    /// # Errors
    /// The same as [`Client::send`]. [`Builder::answer_bytes_max`] limits all pages together.
    pub async fn send_paged(&self, request: Request) -> Result<Answer, Error> {
        Reader::new(&self.0, None).send(&request).await
    }
}
