//! One connection: it waits for a slot, serves requests one after the other under time limits, and
//! ends so that the client can read its last answer.
//!
//! hyper keeps buffers of some 17 KB for a connection. They are freed when the connection has been
//! idle for a moment: an idle connection costs its socket and one small task.

use super::answer::{Answer, raw_problem};
use super::app::App;
use super::exchange::Entrance;
use super::guard::HEAD_BYTES_MAX;
use super::router;
use super::stream::{ClientStream, Phase, Progress};
use bytes::Bytes;
use hyper::Request;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use meridian_api::error::Code;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Interval at which the time limits of a busy connection are checked. One that was idle throughout
/// gives up its buffers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time that a new connection has for its first request before it counts as idle. Idle connections
/// are closed when others need their slots.
const FIRST_REQUEST_TIME: Duration = Duration::from_secs(1);
/// Maximum time for which a client may go on sending after the last answer. Then the connection is
/// reset.
const LINGER_TIME_MAX: Duration = Duration::from_secs(5);
/// The same limit while the node stops, and for connections that are refused.
const LINGER_TIME_SHORT: Duration = Duration::from_millis(300);
/// Maximum number of bytes that a client may send after the last answer. Then the connection is
/// reset.
const LINGER_BYTES_MAX: usize = 256 << 20;

/// An error that is sent as the last answer of a connection.
type LastError = (Code, &'static str);

/// Serves a connection until it ends.
pub(super) async fn serve(app: Arc<App>, stream: TcpStream, mut stopped: watch::Receiver<bool>) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY: small answers may be delayed");
    }
    let Some(_slot) = app.slots.take().await else {
        app.service.metrics.connections_refused.increment(1);
        let Ok(_permit) = app.slots.refused.try_acquire() else { return };
        let error = (Code::Overloaded, "too many connections are open: try again, or use another node");
        return close(stream, Some(error), LINGER_TIME_SHORT).await;
    };
    let mut stream = ClientStream { tcp: stream, progress: Progress::default(), unread: Bytes::new() };
    let mut is_new = true;
    while !stream.unread.is_empty() || has_request(&app, &stream.tcp, &mut stopped, is_new).await {
        match Box::pin(serve_requests(&app, stream, &mut stopped)).await {
            Some(idle) => stream = idle,
            None => return,
        }
        is_new = false;
    }
}

/// Waits for a request on an idle connection. Returns false if the connection must be closed
/// instead: it has been idle for too long, another connection needs its slot, or the node stops.
async fn has_request(
    app: &App,
    stream: &TcpStream,
    stopped: &mut watch::Receiver<bool>,
    is_new: bool,
) -> bool {
    let evicted = async {
        if is_new {
            sleep(FIRST_REQUEST_TIME).await;
        }
        app.slots.evicted().await;
    };
    let time_max = if is_new { app.limits.header_time_max } else { app.limits.idle_time_max };
    tokio::select! {
        biased;
        readable = stream.readable() => readable.is_ok(),
        _ = stopped.changed() => false,
        () = evicted => false,
        () = sleep(time_max) => false,
    }
}

/// Serves requests until the connection is idle, and returns it then. Returns `None` when the
/// connection has ended.
async fn serve_requests(
    app: &App,
    stream: ClientStream,
    stopped: &mut watch::Receiver<bool>,
) -> Option<ClientStream> {
    let progress = stream.progress.clone();
    let service = service_fn(|request| Box::pin(answer(app, &progress, request)));
    let mut http = http1::Builder::new();
    http.header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX);
    let mut connection = http.serve_connection(TokioIo::new(stream), service);
    let mut stopping = false;
    let mut last_step = progress.step();
    let mut last_change = Instant::now();
    let error = loop {
        tokio::select! {
            biased;
            ended = poll_fn(|cx| connection.poll_without_shutdown(cx)) => break ended.err().and_then(last_error),
            _ = stopped.changed(), if !stopping => {
                stopping = true;
                Pin::new(&mut connection).graceful_shutdown();
            }
            () = sleep(CHECK_INTERVAL) => {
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
                    Phase::Answer | Phase::Events if last_change.elapsed() > app.limits.body_time_max => {
                        return None;
                    }
                    Phase::Head | Phase::Service | Phase::Answer | Phase::Events => {}
                }
            }
        }
    };
    let tcp = connection.into_parts().io.into_inner().tcp;
    let error = error.filter(|_| progress.is_between_answers());
    close(tcp, error, if stopping { LINGER_TIME_SHORT } else { LINGER_TIME_MAX }).await;
    None
}

async fn answer(app: &App, progress: &Progress, request: Request<Incoming>) -> Result<Answer, Infallible> {
    progress.enter(Phase::Service);
    let answer = router::answer(app, request, Entrance::Client).await;
    let is_complete = answer.body().size_hint().exact().is_some();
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

/// Sends a last answer, if there is one, and closes the connection. Reads what the client still
/// sends: if unread bytes were left, the connection would be reset, and the client could lose the
/// answer.
async fn close(mut stream: TcpStream, error: Option<LastError>, time_max: Duration) {
    let finish = async {
        if let Some((code, detail)) = error {
            stream.write_all(&raw_problem(code, detail)).await?;
        }
        stream.shutdown().await?;
        let mut buffer = vec![0; 16 << 10];
        let mut received = 0;
        while received <= LINGER_BYTES_MAX {
            match stream.read(&mut buffer).await? {
                0 => break,
                bytes => received += bytes,
            }
        }
        io::Result::Ok(())
    };
    if let Ok(Err(error)) = timeout(time_max, finish).await {
        tracing::debug!(%error, "the client closed the connection first");
    }
}
