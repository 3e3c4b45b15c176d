//! The client of an S3 bucket: `object_store`, on the HTTP and TLS libraries that the binary has.

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Response, StatusCode, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector as TcpConnector;
use hyper_util::rt::TokioExecutor;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::path::Path as ObjectPath;
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Maximum time for a connection, and for a request with its answer. Then it is repeated.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(120);
/// Maximum time until the answer to a request of at most so many bytes begins.
const SMALL_TIME_MAX: Duration = Duration::from_secs(20);
const SMALL_BYTES_MAX: usize = 64 << 10;
/// Time for which a failed request is repeated. S3 answers 503 for a while when its load grows. It
/// is longer than a request may take, so that one without an answer is repeated too.
pub(super) const RETRY_TIME: Duration = REQUEST_TIME_MAX.saturating_add(Duration::from_secs(5));
/// The same until the server has answered once, so that a wrong address fails soon.
const FIRST_RETRY_TIME: Duration = Duration::from_secs(3);
/// The pauses between these attempts. Each is random, up to three times the last one.
const PAUSES: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(100),
    max_backoff: Duration::from_secs(5),
    base: 3.0,
};
/// Maximum size of an answer. A longer one is an error.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// Returns the client of a bucket, with the settings of the variables `AWS_…`. S3 encrypts new
/// files with `kms_key`.
///
/// # Errors
/// A setting is invalid, or there are no keys and the machine's credentials may not be fetched.
pub(super) fn connect(
    bucket: &str,
    uses_instance: bool,
    kms_key: Option<String>,
) -> Result<AmazonS3, String> {
    use AmazonS3ConfigKey::{AccessKeyId, Endpoint, Region, S3Endpoint, SecretAccessKey, Token};
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if bucket.is_empty() || !bucket.bytes().all(is_name) {
        return Err("expected s3://BUCKET/FOLDER".into());
    }
    let mut builder = from_variables().with_bucket_name(bucket);
    if let Some(key) = kms_key {
        if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("invalid --s3-kms-key: expected the id, alias or ARN of a key".into());
        }
        builder = builder.with_sse_kms_encryption(key);
    }
    if !uses_instance
        && [AccessKeyId, SecretAccessKey].iter().any(|key| builder.get_config_value(key).is_none())
    {
        return Err(
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give --instance-credentials to use \
                    the role of this machine or pod"
                .into(),
        );
    }
    // The library takes these for valid headers and URLs.
    for key in [AccessKeyId, SecretAccessKey, Token, Region, Endpoint, S3Endpoint] {
        let Some(value) = builder.get_config_value(&key) else { continue };
        let name = key.as_ref().to_uppercase();
        let is_url = |uri: Uri| matches!(uri.scheme_str(), Some("http" | "https"));
        if matches!(key, Endpoint | S3Endpoint) && !value.parse().is_ok_and(is_url) {
            return Err("invalid AWS_ENDPOINT_URL: expected a URL like https://s3.example.com".into());
        } else if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("{name} is empty, or has a space or a line end"));
        } else if key == Region && !value.bytes().all(is_name) {
            return Err(format!("invalid {name}: expected a name like eu-west-1"));
        }
    }
    let retry = RetryConfig { backoff: PAUSES, max_retries: usize::MAX, retry_timeout: RETRY_TIME };
    // Some servers lack the request that deletes many files.
    builder
        .with_disable_bulk_delete(true)
        .with_retry(retry)
        .with_http_connector(S3Transport::new())
        .build()
        .map_err(|error| error.to_string())
}

/// Reads the variables `AWS_…`. Tools set an empty session token where there is none.
fn from_variables() -> AmazonS3Builder {
    let settings = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.to_str().filter(|name| name.starts_with("AWS_"))?;
        Some((name.to_ascii_lowercase().parse().ok()?, value.into_string().ok()?))
    });
    settings
        .filter(|(key, value)| *key != AmazonS3ConfigKey::Token || !value.is_empty())
        .fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value))
}

#[derive(Clone, Debug)]
struct S3Transport {
    client: Client<HttpsConnector<TcpConnector>, HttpRequestBody>,
    first_request: Arc<OnceLock<Instant>>,
    has_answered: Arc<AtomicBool>,
}

impl S3Transport {
    fn new() -> S3Transport {
        let mut roots = RootCertStore::empty();
        // Without roots `http://` still works, and `https://` fails with an unknown issuer.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        #[expect(deprecated, reason = "ring stays: see docs/decisions/quick-build.md")]
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let tls = tls.with_safe_default_protocol_versions().expect("ring supports TLS 1.2 and 1.3");
        let mut tcp = TcpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT_TIME_MAX));
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let connector = HttpsConnector::from((tcp, tls.with_root_certificates(roots).with_no_client_auth()));
        let client = Client::builder(TokioExecutor::new()).build(connector);
        S3Transport { client, first_request: Arc::default(), has_answered: Arc::default() }
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, Box<dyn Error + Send + Sync>> {
        let is_small = request.body().content_length() <= SMALL_BYTES_MAX;
        let time_max = if is_small { SMALL_TIME_MAX } else { REQUEST_TIME_MAX };
        let is_listing =
            request.uri().query().is_some_and(|query| query.split('&').any(|it| it == "list-type=2"));
        let (head, body) = timeout(time_max, self.client.request(request)).await??.into_parts();
        self.has_answered.store(true, Ordering::Relaxed);
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?.to_bytes();
        let body = if is_listing { without_foreign_names(&body) } else { body };
        let mut answer = Response::from_parts(head, body.into());
        // The library would repeat the request like after other errors of the server.
        if answer.status() == StatusCode::NOT_IMPLEMENTED {
            *answer.status_mut() = StatusCode::BAD_REQUEST;
        }
        Ok(answer)
    }
}

impl HttpConnector for S3Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for S3Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let first_request = *self.first_request.get_or_init(Instant::now);
        let answered = timeout(REQUEST_TIME_MAX, self.exchange(request)).await;
        answered.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            // Every request of a backup may be repeated. The library does that for the first kind.
            let repeats =
                self.has_answered.load(Ordering::Relaxed) || first_request.elapsed() < FIRST_RETRY_TIME;
            failed(if repeats { HttpErrorKind::Request } else { HttpErrorKind::Unknown }, &*error)
        })
    }
}

/// Returns a page of a listing without the names that the library cannot represent, like `a//b`.
/// One of them would fail the whole listing, and no backup has one.
fn without_foreign_names(page: &[u8]) -> Bytes {
    let mut page = String::from_utf8_lossy(page).into_owned();
    for (entry, field) in [("Contents", "Key"), ("CommonPrefixes", "Prefix")] {
        let [entry_start, entry_end] = [format!("<{entry}>"), format!("</{entry}>")];
        let [name_start, name_end] = [format!("<{field}>"), format!("</{field}>")];
        let mut kept = String::new();
        for piece in page.split_inclusive(&entry_end) {
            let (before, entry) = piece.split_at(piece.find(&entry_start).unwrap_or(piece.len()));
            let name = entry.split_once(&name_start).and_then(|(_, rest)| rest.split_once(&name_end));
            kept += if name.is_some_and(|(name, _)| is_foreign(name)) { before } else { piece };
        }
        page = kept;
    }
    page.into()
}

/// True if the library refuses a name, which is given as the text of an XML element.
fn is_foreign(name: &str) -> bool {
    let is_control = |reference: &str| {
        let number = reference.split(';').next().unwrap_or_default();
        let code = number.strip_prefix('x').map_or_else(|| number.parse(), |hex| u8::from_str_radix(hex, 16));
        code.is_ok_and(|code| code.is_ascii_control())
    };
    // The library's XML parser may drop the spaces around a text.
    [name, name.trim()].iter().any(|name| ObjectPath::parse(name).is_err())
        || name.split("&#").skip(1).any(is_control)
}

/// Returns an error with the innermost cause, which is the one that helps.
fn failed(kind: HttpErrorKind, error: &(dyn Error + 'static)) -> HttpError {
    let cause = std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
    HttpError::new(kind, io::Error::other(cause.to_string()))
}

#[cfg(test)]
mod tests {
    use super::without_foreign_names;

    #[test]
    fn a_listing_loses_only_the_names_that_the_library_refuses() {
        let page = |names: &[&str]| {
            let entries = names.iter().map(|name| {
                format!("<Contents><Key>{name}</Key></Contents><CommonPrefixes><Prefix>{name}/</Prefix></CommonPrefixes>")
            });
            format!(
                "<R><Prefix>s/</Prefix>{}<NextContinuationToken>t</NextContinuationToken></R>",
                String::from_iter(entries)
            )
        };
        let names = ["s//a", "s/ü &amp;#9;", "s/..", "s/./a", "s/a&#x9;", "s/&#34;", "s/&#13;", "s/\u{1}"];
        assert_eq!(without_foreign_names(page(&names).as_bytes()), page(&[names[1], names[5]]));
    }
}
