//! The ways by which administrative commands reach a node, and prove their right.

use super::args::one;
use super::connect::{self, ClientAccess};
use super::error::for_command_line;
use super::{CliError, Environment};
use crate::disk::data_dir::ADMIN_TOKEN;
use crate::http::with_socket;
use bytes::Bytes;
use clap::{Arg, ArgMatches, Command};
use http_body_util::{BodyExt as _, Full};
use hyper::Uri;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use meridian_api::error::{Code, Problem};
use meridian_client::cluster::Cluster;
use meridian_client::{Client, Endpoint, Method, Request};
use serde::de::DeserializeOwned;
use std::ffi::OsString;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// The way to a node.
pub(super) enum AdminClient {
    /// The socket in a data directory, with the time for a request.
    Socket(PathBuf, Duration),
    /// HTTP, with the content of a file `admin.token`, or else with the client's own token.
    Http(Client, Option<String>),
}

/// Adds the options of an administrative command.
pub(super) fn with_arguments(command: Command) -> Command {
    let help = "Data directory of the node that gets the command; it takes the place of a token. With --endpoint, only its file admin.token is used \
                [env: MERIDIAN_DATA_DIR=DIR]";
    connect::with_arguments(command.arg(Arg::new("data-dir").long("data-dir").value_name("DIR").help(help)))
}

/// Returns the access of a command that needs HTTP. With a data directory, it has the file
/// `admin.token`, and by default the address of that directory's node.
pub(super) async fn access(
    matches: &ArgMatches,
    environment: &Environment<'_>,
) -> Result<ClientAccess, CliError> {
    let mut access = ClientAccess::of(matches, environment)?;
    let Some(directory) = optional_directory(matches, environment) else { return Ok(access) };
    if !matches.contains_id("endpoint") {
        let socket = AdminClient::Socket(directory.clone(), one(matches, "timeout").unwrap_or(Duration::MAX));
        let status: serde_json::Value = view(&socket.send(Method::GET, "/v1/cluster").await?)?;
        // A node of an earlier release does not tell its address.
        if let Some(url) = status["url"].as_str() {
            access.endpoints = vec![url.parse().map_err(|_| CliError::unexpected_response())?];
        }
    }
    access.token = Some(admin_token(&directory, access.endpoints.iter()).await?);
    Ok(access)
}

/// Returns the data directory of a command that also works without one. The variable counts only
/// if nothing else names a node or a token, and this user may administer a node that runs there.
fn optional_directory(matches: &ArgMatches, environment: &Environment<'_>) -> Option<PathBuf> {
    let is_set = |variable: &Option<OsString>| variable.as_ref().is_some_and(|text| !text.is_empty());
    let names_other = ["endpoint", "token-file"].iter().any(|option| matches.contains_id(option))
        || is_set(&environment.endpoints)
        || is_set(&environment.token);
    let variable =
        environment.data_dir.as_ref().filter(|text| !names_other && !text.is_empty()).map(PathBuf::from);
    let has_node = |directory: &PathBuf| with_socket(directory, |socket| UnixStream::connect(socket)).is_ok();
    one::<String>(matches, "data-dir").map(PathBuf::from).or_else(|| variable.filter(has_node))
}

impl AdminClient {
    /// Chooses the way for a command that only reads, and so needs no token at some nodes.
    pub(super) async fn for_reading(
        matches: &ArgMatches,
        environment: &Environment<'_>,
    ) -> Result<Self, CliError> {
        match optional_directory(matches, environment) {
            Some(_) => AdminClient::new(matches, environment).await,
            None => Ok(AdminClient::Http(connect::client(matches, environment)?, None)),
        }
    }

    /// Chooses the way by the options and variables of a command.
    pub(super) async fn new(matches: &ArgMatches, environment: &Environment<'_>) -> Result<Self, CliError> {
        let client = connect::client(matches, environment)?;
        let time_max = one(matches, "timeout").unwrap_or(Duration::MAX);
        let named = one::<String>(matches, "data-dir").map(PathBuf::from);
        let uses_token = named.is_none() && connect::token(matches, environment)?.is_some();
        let variable = environment.data_dir.as_ref().filter(|text| !text.is_empty()).map(PathBuf::from);
        match (named.or(variable), matches.get_many::<Vec<Endpoint>>("endpoint").map(Iterator::flatten)) {
            (Some(directory), None) => Ok(AdminClient::Socket(directory, time_max)),
            _ if uses_token => Ok(AdminClient::Http(client, None)),
            (Some(directory), Some(endpoints)) => {
                Ok(AdminClient::Http(client, Some(admin_token(&directory, endpoints).await?)))
            }
            (None, _) => find_socket(&client, time_max).await,
        }
    }

    /// Sends a request without a body, which may be repeated. Returns the body of the answer.
    pub(super) async fn send(&self, method: Method, path: &str) -> Result<Bytes, CliError> {
        self.exchange(method, path, Bytes::new(), true).await
    }

    /// Sends a POST that must not be applied twice. Returns the body of the answer.
    pub(super) async fn post_once(&self, path: &str, body: Bytes) -> Result<Bytes, CliError> {
        self.exchange(Method::POST, path, body, false).await
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repeats: bool,
    ) -> Result<Bytes, CliError> {
        match self {
            AdminClient::Socket(directory, time_max) => {
                send_to_socket(directory, method, path, body, *time_max).await
            }
            AdminClient::Http(client, token) => {
                let mut request = Request::new(method, path).body(body).repeatable(repeats);
                if let Some(token) = token {
                    request = request.header("authorization", format!("Bearer {token}"));
                }
                Ok(client.send(request).await?.body)
            }
        }
    }
}

/// Parses the body of an answer.
pub(super) fn view<T: DeserializeOwned>(body: &[u8]) -> Result<T, CliError> {
    serde_json::from_slice(body).map_err(|_| CliError::unexpected_response())
}

/// Reads the file `admin.token`. That of a local node must stay on this machine. A copy in a
/// directory without a node is meant for a node elsewhere.
async fn admin_token(
    directory: &Path,
    endpoints: impl Iterator<Item = &Endpoint>,
) -> Result<String, CliError> {
    let file = directory.join(ADMIN_TOKEN);
    let has_node = directory.join("NODE").exists();
    for endpoint in endpoints {
        if has_node && !is_on_this_machine(endpoint).await {
            return Err(CliError::Usage(format!(
                "cannot send {} to {endpoint}, which is not this machine: leave out --data-dir, and set \
                 MERIDIAN_TOKEN to a token that allows `admin`",
                file.display()
            )));
        }
    }
    let token = fs::read_to_string(&file)
        .map_err(|error| CliError::Failed(format!("cannot read {}: {error}", file.display())))?;
    Ok(token.trim().into())
}

/// True if all addresses of an endpoint are this machine's. Only those can be bound.
async fn is_on_this_machine(endpoint: &Endpoint) -> bool {
    let uri: Uri = endpoint.to_string().parse().expect("an endpoint is a URI");
    let is_own = |address: SocketAddr| address.ip().is_loopback() || UdpSocket::bind(address).is_ok();
    let addresses = lookup_host(format!("{}:0", uri.host().unwrap_or_default())).await;
    addresses.is_ok_and(|mut addresses| addresses.all(is_own))
}

/// Asks a node on this machine for its data directory.
async fn find_socket(client: &Client, time_max: Duration) -> Result<AdminClient, CliError> {
    let unknown = || {
        let advice = "name the data directory of a node: add --data-dir DIR, or set MERIDIAN_DATA_DIR. Or set \
                      MERIDIAN_TOKEN to a token that allows `admin`";
        CliError::Usage(advice.into())
    };
    let path = "/v1/cluster";
    let asked: Cluster = match client.send(Request::new(Method::GET, path)).await {
        Err(error) if error.code() == Some(Code::Unauthorized) => return Err(unknown()),
        answer => view(&answer?.body)?,
    };
    let socket = AdminClient::Socket(asked.data_dir.ok_or_else(unknown)?.into(), time_max);
    // The endpoint may lead to another machine, like a tunnel.
    let found: Cluster = view(&socket.send(Method::GET, path).await?)?;
    if (found.cluster, found.node) == (asked.cluster, asked.node) { Ok(socket) } else { Err(unknown()) }
}

/// Sends a request to the node that runs on a data directory of this machine.
async fn send_to_socket(
    directory: &Path,
    method: Method,
    path: &str,
    body: Bytes,
    time_max: Duration,
) -> Result<Bytes, CliError> {
    let stream = with_socket(directory, |socket| UnixStream::connect(socket)).map_err(|error| {
        let directory = directory.display();
        CliError::Failed(format!(
            "cannot reach the node of {directory}: {error}. Start it, or run this command as the owner of the directory"
        ))
    })?;
    let sent = async {
        stream.set_nonblocking(true)?;
        let stream = TokioIo::new(tokio::net::UnixStream::from_std(stream)?);
        let (mut sender, connection) = http1::handshake(stream).await?;
        tokio::spawn(connection);
        let request = hyper::Request::builder().method(method).uri(path).header("host", "localhost");
        let request = request.body(Full::new(body))?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        anyhow::Ok((head.status, body.collect().await?.to_bytes()))
    };
    let sent = timeout(time_max, sent).await.map_err(anyhow::Error::from).flatten();
    let (status, body) =
        sent.map_err(|error| CliError::Failed(format!("the node does not answer: {error}")))?;
    if status.is_success() {
        return Ok(body);
    }
    let problem: Problem = view(&body)?;
    Err(CliError::Failed(for_command_line(&format!("{}: {}", problem.code, problem.detail))))
}
