//! One connection with HTTP/2, under the same limits as one with HTTP/1.1.
//!
//! One open request uses the slot of the connection. Each further one takes a slot of its own, so
//! the limit of connections bounds the memory of requests in both versions.

use super::idle::{self, CHECK_INTERVAL, FIRST_REQUEST_TIME, LINGER_TIME_MAX, LINGER_TIME_SHORT};
use super::open_requests::{OpenRequest, OpenRequests};
use crate::http::answer::{Answer, ApiError, complete};
use crate::http::app::App;
use crate::http::exchange::Entrance;
use crate::http::guard::HEAD_BYTES_MAX;
use crate::http::{route, router};
use crate::net::{Arrival, Socket};
use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::header::CONTENT_LENGTH;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use meridian_api::error::Code;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// Name of the protocol in ALPN.
pub(super) const PROTOCOL: &[u8] = b"h2";
/// Maximum number of open requests of an HTTP/2 connection. At the limit the client waits.
const STREAMS_MAX: u32 = 128;
/// Maximum number of headers of a request, in HTTP/2 as in HTTP/1.1. More is 431
/// `headers_too_large`.
const HEADERS_MAX: usize = 100;
/// Maximum bytes of a request's body that were received but not read. At the limit the client
/// waits.
const STREAM_WINDOW: u32 = 256 << 10;
/// Maximum bytes of an answer that wait for the socket. At the limit no more events are produced.
const SEND_BYTES_MAX: usize = 64 << 10;

/// The client has read nothing of an answer for too long.
struct Stalled;

/// Serves a connection until it ends.
pub(super) async fn serve(
    app: &Arc<App>,
    mut socket: Socket,
    arrival: Arrival,
    mut stopped: watch::Receiver<bool>,
) {
    let requests = OpenRequests::new();
    let service = service_fn(|request| {
        let open = requests.begin();
        let app = app.clone();
        async move {
            let answer = answer(&app, &open, arrival, request).await;
            Ok::<_, Infallible>(open.track(answer))
        }
    });
    let mut connection = builder().serve_connection(TokioIo::new(&mut socket), service);
    let mut is_closing = false;
    let linger_time = loop {
        tokio::select! {
            biased;
            ended = &mut connection => {
                report(ended);
                break if is_closing { LINGER_TIME_SHORT } else { LINGER_TIME_MAX };
            }
            outcome = until_unwanted(app, &requests, &mut stopped), if !is_closing => {
                let Ok(()) = outcome else { return };
                is_closing = true;
                Pin::new(&mut connection).graceful_shutdown();
            }
            // hyper would wait without a limit for the client to confirm the GOAWAY.
            _ = until_idle(app, &requests), if is_closing => break LINGER_TIME_SHORT,
        }
    };
    drop(connection);
    socket.close(&[], linger_time).await;
}

/// Answers the first requests of a connection without a slot with 503, unless they are probes.
/// Then closes it.
pub(super) async fn refuse(app: &Arc<App>, mut socket: Socket, arrival: Arrival) {
    let asked = Notify::new();
    let service = service_fn(|request: Request<Incoming>| {
        asked.notify_one();
        let (app, method) = (app.clone(), request.method().clone());
        async move {
            let answer = if route::is_probe(request.uri().path()) {
                router::answer(&app, request, Entrance::Client(arrival)).await
            } else {
                overloaded()
            };
            Ok::<_, Infallible>(for_method(&method, answer))
        }
    });
    let mut connection = builder().serve_connection(TokioIo::new(&mut socket), service);
    tokio::select! {
        ended = &mut connection => return report(ended),
        _ = timeout(FIRST_REQUEST_TIME, asked.notified()) => Pin::new(&mut connection).graceful_shutdown(),
    }
    if let Ok(ended) = timeout(LINGER_TIME_SHORT, connection).await {
        report(ended);
    }
    socket.close(&[], LINGER_TIME_SHORT).await;
}

fn builder() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        // Up to this size the router refuses a head, with an explanation. hyper's 431 has none.
        .max_header_list_size(2 * HEAD_BYTES_MAX as u32)
        .initial_stream_window_size(STREAM_WINDOW)
        .max_send_buf_size(SEND_BYTES_MAX);
    builder
}

/// Waits until the connection should take no more requests.
async fn until_unwanted(
    app: &App,
    requests: &OpenRequests,
    stopped: &mut watch::Receiver<bool>,
) -> Result<(), Stalled> {
    let mut is_new = true;
    while idle::wait_for(requests.begun(), app, stopped, is_new).await.is_some() {
        is_new = false;
        tokio::select! {
            outcome = until_idle(app, requests) => outcome?,
            _ = stopped.changed() => break,
        }
    }
    Ok(())
}

/// Waits for a moment, and then until no request is open.
async fn until_idle(app: &App, requests: &OpenRequests) -> Result<(), Stalled> {
    loop {
        sleep(CHECK_INTERVAL).await;
        match requests.longest_stall() {
            None => return Ok(()),
            Some(stall) if stall > app.limits.body_time_max => return Err(Stalled),
            Some(_) => {}
        }
    }
}

/// Answers a request. hyper removes the header `Connection`, which HTTP/2 forbids.
async fn answer(app: &App, open: &OpenRequest, arrival: Arrival, request: Request<Incoming>) -> Answer {
    let method = request.method().clone();
    let answer = if request.headers().len() > HEADERS_MAX {
        ApiError::new(Code::HeadersTooLarge, "a request's head has at most 100 headers").into()
    } else if route::is_probe(request.uri().path()) || open.take_slot(&app.slots).await {
        router::answer(app, request, Entrance::Client(arrival)).await
    } else {
        app.service.metrics.connections_refused.increment(1);
        overloaded()
    };
    for_method(&method, answer)
}

fn overloaded() -> Answer {
    ApiError::new(
        Code::Overloaded,
        "too many connections and requests are open: try again, or use another node",
    )
    .into()
}

/// Removes the body of an answer to HEAD. hyper does that only in HTTP/1.1.
fn for_method(method: &Method, mut answer: Answer) -> Answer {
    if method == Method::HEAD {
        if let Some(length @ 1..) = answer.body().size_hint().exact() {
            answer.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
        }
        *answer.body_mut() = complete(Bytes::new());
    }
    answer
}

fn report(ended: hyper::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP/2 connection failed");
    }
}
