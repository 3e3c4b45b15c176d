//! Requests that peers pass on: calls of the service, or HTTP until the version switch.

use super::answer::{Answer, ApiError};
use super::app::App;
use super::exchange::Entrance;
use super::guard::HEAD_BYTES_MAX;
use super::router;
use crate::peers::{CallStream, ForwardedCall, Forwarding};
use crate::service::error::ServiceError;
use crate::service::peer;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, server};
use hyper_util::rt::TokioIo;
use meridian_api::error::Code;
use std::convert::Infallible;
use std::sync::Arc;

/// Answers a request that a peer forwards. It takes a slot, as a connection does.
pub(super) async fn serve(app: Arc<App>, call: ForwardedCall) {
    let Some(_slot) = app.slots.take().await else {
        return refuse(call, Code::Overloaded, "too many requests are open: use another node").await;
    };
    match call {
        (Forwarding::Frames, stream) => Box::pin(peer::serve(&app.service, stream)).await,
        (Forwarding::Http, stream) => {
            respond(stream, |request| router::answer(&app, request, Entrance::Peer)).await;
        }
    }
}

/// Refuses a request that a peer forwards. The peer then uses another node.
pub(super) async fn refuse(call: ForwardedCall, code: Code, detail: &str) {
    match call {
        (Forwarding::Frames, stream) => peer::refuse(stream, ServiceError::new(code, detail)).await,
        (Forwarding::Http, stream) => respond(stream, async |_| ApiError::new(code, detail).into()).await,
    }
}

/// Answers the request on a stream, and waits until the peer has the answer.
async fn respond<F: Future<Output = Answer>>(stream: CallStream, answer: impl Fn(Request<Incoming>) -> F) {
    let delivered = stream.writer().stopped();
    let service = service_fn(|request| {
        let answer = Box::pin(answer(request));
        async { Ok::<_, Infallible>(answer.await) }
    });
    let mut http = server::conn::http1::Builder::new();
    http.keep_alive(false).header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX);
    match http.serve_connection(TokioIo::new(stream), service).await {
        // A node that stops closes its connections next. An answer on its way would be lost.
        Ok(()) => drop(delivered.await),
        Err(error) => tracing::debug!(%error, "a forwarded request was cancelled"),
    }
}
