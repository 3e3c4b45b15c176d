//! A client's HTTP request on its way to a peer of protocol 2.

use crate::http::consistency::{self, SERVED_BY};
use crate::http::exchange::Exchange;
use crate::node::published::SessionToken;
use crate::peers::Forwarding;
use crate::service::error::ServiceError;
use crate::service::remote::Attempt;
use crate::service::reply::Served;
use crate::service::request::ShardSet;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, EXPECT, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING,
};
use hyper::{Method, Request, Response, Uri, client};
use hyper_util::rt::TokioIo;
use meridian_core::id::ShardId;
use tokio::time::timeout;

/// Header that names the shards to answer for: a bit for each shard, in hexadecimal digits.
const SHARDS: HeaderName = HeaderName::from_static("meridian-shards");

/// Sends the request, and returns the whole answer. A server error is a failed attempt.
pub(super) async fn ask(
    exchange: &Exchange<'_>,
    attempt: Attempt<'_>,
    shards: Option<ShardSet>,
    body: Bytes,
) -> Served<Response<Bytes>> {
    let answer = async { collect(exchange, attempt, send(exchange, attempt, shards, body).await?).await };
    answer.await.map_or_else(Served::from, |answer| {
        let session = consistency::session(answer.headers()).ok().flatten().map(SessionToken::shared);
        let served_by =
            answer.headers().get(SERVED_BY).map(|name| String::from_utf8_lossy(name.as_bytes()).into());
        let result =
            if answer.status().is_server_error() { Err(error(&answer, attempt.is_read)) } else { Ok(answer) };
        Served { served_by, ..Served::new(result, session) }
    })
}

/// Sends the request for a watch, and returns its events.
pub(super) async fn events(
    exchange: &Exchange<'_>,
    attempt: Attempt<'_>,
    shards: Option<ShardSet>,
) -> Result<Incoming, ServiceError> {
    let answer = send(exchange, attempt, shards, Bytes::new()).await?;
    if answer.status().is_success() {
        return Ok(answer.into_body());
    }
    Err(error(&collect(exchange, attempt, answer).await?, true))
}

/// Returns the error in an answer. An answer that cannot be read is none at all.
pub(super) fn error(answer: &Response<Bytes>, is_read: bool) -> ServiceError {
    ServiceError::from_json(answer.body()).unwrap_or_else(|| {
        tracing::warn!(status = %answer.status(), "cannot read the answer of a peer");
        ServiceError::unanswered(is_read)
    })
}

async fn send(
    exchange: &Exchange<'_>,
    attempt: Attempt<'_>,
    shards: Option<ShardSet>,
    body: Bytes,
) -> Result<Response<Incoming>, ServiceError> {
    let parts = exchange.parts;
    let mut request = Request::new(Full::new(body));
    // Pages and errors are read from the body.
    *request.method_mut() = if parts.method == Method::HEAD { Method::GET } else { parts.method.clone() };
    *request.uri_mut() = parts.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    *request.headers_mut() = parts.headers.clone();
    for name in [AUTHORIZATION, CONNECTION, CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING] {
        request.headers_mut().remove(name);
    }
    request.headers_mut().extend(shards.map(|shards| (SHARDS, shards_header(&shards))));
    let stream = attempt.open(Forwarding::Http).await?;
    let answer = attempt.answer(async {
        let (mut sender, connection) = client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The task ends with the answer, or when the request is cancelled.
        tokio::spawn(connection);
        sender.send_request(request).await
    });
    answer.await
}

async fn collect(
    exchange: &Exchange<'_>,
    attempt: Attempt<'_>,
    answer: Response<Incoming>,
) -> Result<Response<Bytes>, ServiceError> {
    let (mut parts, body) = answer.into_parts();
    parts.headers.remove(CONNECTION);
    let share = attempt.share(body.size_hint().lower() as usize)?;
    let Ok(Ok(body)) = timeout(exchange.service.limits.transfer_time_max, body.collect()).await else {
        return Err(ServiceError::unanswered(attempt.is_read));
    };
    Ok(Response::from_parts(parts, share.hold(body.to_bytes())))
}

fn shards_header(shards: &ShardSet) -> HeaderValue {
    let last = shards.last().map_or(0, |shard| shard.0);
    let digit = |at: u16| {
        let bits = (0..4).map(|bit| u32::from(shards.contains(&ShardId(4 * at + bit))) << bit);
        char::from_digit(bits.sum(), 16).expect("four bits are a digit")
    };
    HeaderValue::try_from((0..=last / 4).map(digit).collect::<String>()).expect("digits are ASCII")
}

/// Takes the shards that a peer's request names out of its headers; `None` if it names none.
pub(in crate::http) fn take_shards(headers: &mut HeaderMap) -> Option<ShardSet> {
    let mut shards = ShardSet::new();
    for (at, digit) in (0..=u16::MAX / 4).zip(headers.get(SHARDS)?.to_str().ok()?.chars()) {
        let bits = digit.to_digit(16)?;
        shards.extend((0..4).filter(|bit| bits >> bit & 1 == 1).map(|bit| ShardId(4 * at + bit)));
    }
    headers.remove(SHARDS);
    Some(shards)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_named_in_a_header() {
        for shards in [&[][..], &[0], &[3, 4, 255], &[32_768]] {
            let shards: ShardSet = shards.iter().copied().map(ShardId).collect();
            let mut headers = HeaderMap::from_iter([(SHARDS, shards_header(&shards))]);
            assert_eq!(take_shards(&mut headers), Some(shards));
        }
        assert_eq!(take_shards(&mut HeaderMap::new()), None);
    }
}
