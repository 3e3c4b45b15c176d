//! One connection: it waits for a slot, serves requests one after the other under time limits, and
//! ends so that the client can read its last answer. With TLS, `http2` may take over. The usual
//! requests take the `shortcut`.
//!
//! hyper keeps buffers of some 17 KB for a connection. They are freed when the connection has been
//! idle for a moment: an idle connection costs its socket and one small task.

use super::http2;
use super::idle::{
    self, CHECK_INTERVAL, FIRST_REQUEST_TIME, LAST_REQUEST_TIME, LINGER_TIME_MAX, LINGER_TIME_SHORT,
};
use super::shortcut::{self, Exit};
use crate::http::answer::{Answer, patience, raw_problem};
use crate::http::app::App;
use crate::http::exchange::Entrance;
use crate::http::guard::HEAD_BYTES_MAX;
use crate::http::parameters;
use crate::http::{route, router};
use crate::net::{Accepted, Arrival, ClientStream, Phase, Progress, Socket, Tls};
use bytes::Bytes;
use hyper::Request;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use meridian_api::error::Code;
use meridian_api::kv::WATCH_ROOT;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The protocols of an HTTPS port, by their names in ALPN. The first one is preferred.
pub const PROTOCOLS: &[&[u8]] = &[http2::PROTOCOL, b"http/1.1", b"http/1.0"];

/// Time between checks that the client of a watch reads. There may be thousands of them.
const EVENTS_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Number of bytes that are read from a connection without a slot, to tell if it is a probe.
const PROBE_BYTES: usize = 64;

/// An error that is sent as the last answer of a connection.
type LastError = (Code, &'static str);

/// Serves a connection until it ends.
pub(crate) async fn serve(app: Arc<App>, accepted: Accepted) {
    let Accepted { tcp, tls, mut arrival, stopped } = accepted;
    // The boxes keep the task of an idle connection small.
    let Some(_slot) = app.slots.take().await else { return Box::pin(refuse(&app, tcp, tls, arrival)).await };
    let socket = match tls {
        None => Socket::Plain(tcp),
        Some(tls) => {
            let opened = idle::wait_for(Box::pin(handshake(&tls, tcp)), &app, &stopped, true).await;
            let Some(socket) = opened.flatten() else { return };
            arrival.has_certified_name = tls.has_certified_name(&socket);
            socket
        }
    };
    if socket.protocol() == Some(http2::PROTOCOL) {
        return Box::pin(http2::serve(&app, socket, arrival, stopped)).await;
    }
    let mut stream = ClientStream { socket, progress: Progress::default(), unread: Bytes::new() };
    let mut is_new = true;
    while !stream.unread.is_empty()
        || matches!(idle::wait_for(stream.socket.readable(), &app, &stopped, is_new).await, Some(Ok(())))
    {
        match Box::pin(shortcut::serve(&app, &mut stream, arrival, &stopped)).await {
            Exit::Idle => {}
            Exit::Other => match Box::pin(serve_requests(&app, stream, arrival, &stopped)).await {
                Some(idle) => stream = idle,
                None => return,
            },
            Exit::Stopping => return Box::pin(close(stream.socket, None, LINGER_TIME_SHORT)).await,
            Exit::Broken => return,
        }
        is_new = false;
    }
    stream.socket.close_idle();
}

/// Tells a client that there is no slot for its connection, unless it is a probe.
async fn refuse(app: &Arc<App>, tcp: TcpStream, tls: Option<Arc<Tls>>, arrival: Arrival) {
    app.service.metrics.connections_refused.increment(1);
    let Ok(_permit) = app.slots.refused.try_acquire() else { return };
    let mut socket = match tls {
        None => Socket::Plain(tcp),
        Some(tls) => match timeout(FIRST_REQUEST_TIME, handshake(&tls, tcp)).await {
            Ok(Some(socket)) => socket,
            Ok(None) | Err(_) => return,
        },
    };
    if socket.protocol() == Some(http2::PROTOCOL) {
        return http2::refuse(app, socket, arrival).await;
    }
    let mut first = Vec::with_capacity(PROBE_BYTES);
    let has_sent = matches!(timeout(LINGER_TIME_SHORT, socket.read_buf(&mut first)).await, Ok(Ok(_)));
    let path = first.split(|byte| *byte == b' ').nth(1).and_then(|path| str::from_utf8(path).ok());
    if has_sent && path.is_some_and(route::is_probe) {
        let stream = ClientStream { socket, progress: Progress::default(), unread: first.into() };
        let progress = stream.progress.clone();
        let service = service_fn(|request| Box::pin(answer(app, &progress, arrival, request)));
        let mut http = http1::Builder::new();
        http.header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX).keep_alive(false).half_close(true);
        if let Ok(Err(error)) =
            timeout(FIRST_REQUEST_TIME, http.serve_connection(TokioIo::new(stream), service)).await
        {
            tracing::debug!(%error, "the connection of a probe has failed");
        }
        return;
    }
    let error = (Code::Overloaded, "too many connections are open: try again, or use another node");
    close(socket, Some(error), LINGER_TIME_SHORT).await;
}

/// Performs the TLS handshake. Returns `None` if it fails.
async fn handshake(tls: &Tls, tcp: TcpStream) -> Option<Socket> {
    let socket =
        tls.accept(tcp).await.inspect_err(|error| tracing::debug!(%error, "a TLS handshake failed")).ok()?;
    if matches!(socket, Socket::Plain(_)) {
        let error = (Code::BadRequest, "plain HTTP was sent to an HTTPS port: use https://");
        close(socket, Some(error), LINGER_TIME_SHORT).await;
        return None;
    }
    Some(socket)
}

/// Serves requests until the connection is idle, and returns it then. Returns `None` when the
/// connection has ended.
async fn serve_requests(
    app: &App,
    stream: ClientStream,
    arrival: Arrival,
    stopped: &watch::Receiver<bool>,
) -> Option<ClientStream> {
    let progress = stream.progress.clone();
    let service = service_fn(|request| {
        Box::pin(async {
            let Ok(mut answer) = answer(app, &progress, arrival, request).await;
            if stopped.has_changed().unwrap_or(true) {
                answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(answer)
        })
    });
    let mut http = http1::Builder::new();
    http.header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX).half_close(true);
    let mut connection = http.serve_connection(TokioIo::new(stream), service);
    let mut stopping = false;
    let mut is_over = pin!(async {
        // Without a sender, the node stops too.
        let _ended = stopped.clone().changed().await;
        sleep(LAST_REQUEST_TIME).await;
    });
    let mut last_step = progress.step();
    let mut last_change = Instant::now();
    let error = loop {
        let interval = if last_step.phase == Phase::Events { EVENTS_CHECK_INTERVAL } else { CHECK_INTERVAL };
        tokio::select! {
            biased;
            ended = poll_fn(|cx| connection.poll_without_shutdown(cx)) => break ended.err().and_then(last_error),
            () = &mut is_over, if !stopping => {
                stopping = true;
                Pin::new(&mut connection).graceful_shutdown();
            }
            () = sleep(interval) => {
                let step = progress.step();
                if step != last_step {
                    last_step = step;
                    last_change = Instant::now();
                    continue;
                }
                match step.phase {
                    Phase::Idle => {
                        let parts = connection.into_parts();
                        // A copy, as the buffer behind an empty one would stay allocated, too.
                        let unread = Bytes::copy_from_slice(&parts.read_buf);
                        return Some(ClientStream { unread, ..parts.io.into_inner() });
                    }
                    Phase::Head if last_change.elapsed() > app.limits.header_time_max => {
                        break Some((Code::RequestTimeout, "the request's head did not arrive in time"));
                    }
                    // The client does not read its answer.
                    Phase::Answer | Phase::Events
                        if last_change.elapsed() > app.limits.body_time_max.max(last_step.patience) =>
                    {
                        return None;
                    }
                    Phase::Head | Phase::Service | Phase::Answer | Phase::Events => {}
                }
            }
        }
    };
    let socket = connection.into_parts().io.into_inner().socket;
    let error = error.filter(|_| progress.is_between_answers());
    let is_stopped = stopped.has_changed().unwrap_or(true);
    close(socket, error, if is_stopped { LINGER_TIME_SHORT } else { LINGER_TIME_MAX }).await;
    None
}

async fn answer(
    app: &App,
    progress: &Progress,
    arrival: Arrival,
    request: Request<Incoming>,
) -> Result<Answer, Infallible> {
    let uri = request.uri();
    let has_wait = parameters::has(uri.query(), "wait");
    progress.begin_request(has_wait || uri.path().starts_with(WATCH_ROOT));
    let answer = router::answer(app, request, Entrance::Client(arrival)).await;
    let is_complete = answer.body().size_hint().exact().is_some();
    progress.set_patience(patience(&answer));
    progress.enter(if is_complete { Phase::Answer } else { Phase::Events });
    Ok(answer)
}

/// Returns the answer to a request that hyper could not parse.
fn last_error(error: hyper::Error) -> Option<LastError> {
    if error.is_parse_too_large() {
        Some((Code::HeadersTooLarge, "a request's head has at most 64 KiB and 100 headers"))
    } else if error.is_parse() {
        Some((Code::BadRequest, "this is not a valid HTTP/1.1 request"))
    } else {
        None
    }
}

/// Sends a last answer, if there is one, and closes the connection.
async fn close(socket: Socket, error: Option<LastError>, time_max: Duration) {
    let answer = error.map(|(code, detail)| raw_problem(code, detail)).unwrap_or_default();
    socket.close(&answer, time_max).await;
}
