//! The client of an S3 bucket: `object_store`, on the HTTP and TLS libraries that the binary has.

use async_trait::async_trait;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Response, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector as TcpConnector;
use hyper_util::rt::TokioExecutor;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum time for a connection, and for a request with its answer. Then it is repeated.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(120);
/// Number of times that a failed request is repeated.
const RETRIES_MAX: usize = 6;
/// Maximum size of an answer. A longer one is an error.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// Returns the client of a bucket, with the settings of the variables `AWS_…`.
///
/// # Errors
/// A setting is invalid, or there are no keys and the machine's credentials may not be fetched.
pub(super) fn connect(bucket: &str, uses_instance: bool) -> Result<AmazonS3, String> {
    use AmazonS3ConfigKey::{AccessKeyId, Endpoint, Region, S3Endpoint, SecretAccessKey, Token};
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if bucket.is_empty() || !bucket.bytes().all(is_name) {
        return Err("expected s3://BUCKET/FOLDER".into());
    }
    let builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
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
    let retry = RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() };
    builder
        .with_retry(retry)
        .with_http_connector(S3Transport::new())
        .build()
        .map_err(|error| error.to_string())
}

#[derive(Clone, Debug)]
struct S3Transport(Client<HttpsConnector<TcpConnector>, HttpRequestBody>);

impl S3Transport {
    fn new() -> S3Transport {
        let mut roots = RootCertStore::empty();
        // Without roots `http://` still works, and `https://` fails with an unknown issuer.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let tls = tls.with_safe_default_protocol_versions().expect("ring supports TLS 1.2 and 1.3");
        let mut tcp = TcpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT_TIME_MAX));
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let connector = HttpsConnector::from((tcp, tls.with_root_certificates(roots).with_no_client_auth()));
        S3Transport(Client::builder(TokioExecutor::new()).build(connector))
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answer = self.0.request(request).await.map_err(|error| {
            failed(
                if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted },
                &error,
            )
        })?;
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| failed(HttpErrorKind::Interrupted, &*error))?;
        Ok(Response::from_parts(head, body.to_bytes().into()))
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
        let answered = timeout(REQUEST_TIME_MAX, self.exchange(request)).await;
        answered.map_err(|elapsed| failed(HttpErrorKind::Timeout, &elapsed))?
    }
}

/// Returns an error with the innermost cause, which is the one that helps.
fn failed(kind: HttpErrorKind, error: &(dyn Error + 'static)) -> HttpError {
    let cause = std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
    HttpError::new(kind, io::Error::other(cause.to_string()))
}
