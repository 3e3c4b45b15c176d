//! `https://` endpoints: trusted roots, and handshakes that fail.

use crate::node::{NUMBER, Node};
use crate::{TIME_MAX, assert_failed, increment, is_healthy};
use meridian_client::{Client, Error, Kind, Outcome};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::ServerConfig;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

type Authority = CertifiedIssuer<'static, KeyPair>;

const HOST: &str = "127.0.0.1";

#[tokio::test]
async fn a_failed_handshake_names_its_cause_and_the_next_endpoint_answers() {
    let node = Node::start(&[NUMBER]).await;
    let trusted = authority("trusted");
    let roots =
        format!("{}\n# second\n\u{feff}{}", authority("first").pem(), trusted.pem()).replace('\n', " \r\n");
    let good = with_tls(&node, &trusted, HOST, 4000).await;
    for (bad, cause) in [
        (with_tls(&node, &authority("other"), HOST, 4000).await, "not signed by a trusted authority"),
        (with_tls(&node, &authority("trusted"), HOST, 4000).await, "not signed by a trusted authority"),
        (with_tls(&node, &trusted, "db.example", 4000).await, "db.example"),
        (with_tls(&node, &trusted, HOST, 2000).await, "expired"),
        (without_tls().await, "does not speak TLS"),
    ] {
        let error = increment(&connect(&roots, &[&bad]).unwrap()).await.unwrap_err();
        assert_failed(&error, Outcome::NotApplied, 1);
        assert!(*error.kind() == Kind::Tls && error.to_string().contains(cause), "{error}");
        let client = connect(&roots, &[&bad, &good]).unwrap();
        assert_eq!(increment(&client).await.unwrap(), 7);
        assert!(!is_healthy(&client, 0));
    }
    let plain = Client::builder().rounds_max(1).connect([good.replace("https", "http")]).unwrap();
    let error = increment(&plain).await.unwrap_err();
    assert!(error.to_string().contains("use https://"), "{error}");
    assert_eq!(node.requests().len(), 5);
}

#[test]
fn a_bad_ca_file_is_an_error_if_an_endpoint_needs_it() {
    let begun = format!("{}-----BEGIN CERTIFICATE-----\nAAAA\n", authority("a").pem());
    for (roots, cause) in [
        (String::new(), "no certificate"),
        (KeyPair::generate().unwrap().serialize_pem(), "no certificate"),
        (format!("{begun}-----END CERTIFICATE-----"), "certificate 2 is not valid X.509"),
        (begun, "certificate 2 is not valid PEM"),
    ] {
        let error = connect(&roots, &["https://127.0.0.1:1"]).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert!(connect(&roots, &["http://127.0.0.1:1"]).is_ok());
    }
}

#[tokio::test]
async fn roots_can_come_from_memory() {
    let node = Node::start(&[NUMBER]).await;
    let trusted = authority("trusted");
    let endpoint = with_tls(&node, &trusted, HOST, 4000).await;
    let connect = |pem: String| Client::builder().connect_timeout(TIME_MAX).ca_pem(pem).connect([&endpoint]);
    assert_eq!(increment(&connect(trusted.pem()).unwrap()).await.unwrap(), 7);
    assert_eq!(increment(&connect(authority("other").pem()).unwrap()).await.unwrap_err().kind(), &Kind::Tls);
    assert!(connect("text".into()).unwrap_err().to_string().contains("ca_pem: no certificate"));
}

fn connect(roots: &str, endpoints: &[&str]) -> Result<Client, Error> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, roots).expect("the file is writable");
    Client::builder().connect_timeout(TIME_MAX).ca_file(file.path()).connect(endpoints)
}

fn authority(name: &str) -> Authority {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(DnType::CommonName, name);
    Authority::self_signed(parameters, KeyPair::generate().expect("a key")).expect("a certificate")
}

/// Starts a TLS proxy in front of a node, and returns its endpoint.
async fn with_tls(node: &Node, authority: &Authority, host: &str, expiry_year: i32) -> String {
    let key = KeyPair::generate().expect("a key");
    let mut parameters = CertificateParams::new([host.to_owned()]).expect("a host");
    parameters.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
    let chain = vec![parameters.signed_by(&key, authority).expect("a certificate").into()];
    let key = key.serialize_der().try_into().expect("PKCS #8");
    #[expect(deprecated, reason = "the client uses ring")]
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports TLS 1.2 and 1.3");
    let config = builder.with_no_client_auth().with_single_cert(chain, key);
    let acceptor = TlsAcceptor::from(Arc::new(config.expect("the key fits")));
    let address = node.endpoint().replace("http://", "");
    listen(move |stream| {
        let handshake = acceptor.accept(stream);
        let node = TcpStream::connect(address.clone());
        async move { copy_bidirectional(&mut handshake.await?, &mut node.await?).await.map(drop) }
    })
    .await
}

/// Starts a server that answers a handshake as an HTTP server does, and returns its endpoint.
async fn without_tls() -> String {
    listen(|mut stream| async move {
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await?;
        stream.read_to_end(&mut Vec::new()).await.map(drop)
    })
    .await
}

async fn listen<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> String
where
    F: Future<Output = std::io::Result<()>> + Send + 'static,
{
    let listener = TcpListener::bind((HOST, 0)).await.expect("a free port");
    let endpoint = format!("https://{}", listener.local_addr().expect("the socket is bound"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    endpoint
}
