//! Requests that several measurements send.

use anyhow::{Result, ensure};
use meridian_harness::NodeProcess;
use meridian_harness::http::{Answer, Client};
use meridian_harness::resp::{Connection, Frame};
use std::net::SocketAddr;

/// A client's connections to a node that may restart. Each is opened when it is needed.
pub(super) struct NodeConnections {
    http: (SocketAddr, Option<Client>),
    redis: (SocketAddr, Option<Connection>),
}

impl NodeConnections {
    pub(super) fn new(node: &NodeProcess) -> NodeConnections {
        NodeConnections { http: (node.address(), None), redis: (node.redis(), None) }
    }

    /// Sends an HTTP request once.
    pub(super) fn request(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<Answer> {
        let mut client = self.http.1.take().map_or_else(|| Client::connect(self.http.0), Ok)?;
        let answer = client.request(method, target, headers, body.as_bytes())?;
        self.http.1 = Some(client);
        Ok(answer)
    }

    /// Sends Redis commands once, and returns the last reply. Fails if any reply is an error.
    pub(super) fn command(&mut self, database: u8, lines: &[&str]) -> Result<Frame> {
        let mut connection = self.redis.1.take().map_or_else(|| Connection::try_open(self.redis.0), Ok)?;
        let select = format!("SELECT {database}");
        let mut replies = connection.pipeline(&[&[select.as_str()][..], lines].concat())?;
        self.redis.1 = Some(connection);
        for reply in &replies {
            ensure!(!matches!(reply, Frame::Error(_)), "{reply}");
        }
        Ok(replies.remove(lines.len()))
    }

    pub(super) fn close(&mut self) {
        (self.http.1, self.redis.1) = (None, None);
    }
}

/// Writes a value.
pub(super) fn put(client: &mut Client, target: &str, value: &[u8]) -> Result<()> {
    let answer = client.request("PUT", target, &[], value)?;
    ensure!(answer.status == 204, "cannot write {target}: {}", answer.text());
    Ok(())
}

/// Returns true if a node has a key.
pub(super) fn has_key(client: &mut Client, target: &str) -> Result<bool> {
    let status = client.request("HEAD", target, &[], b"")?.status;
    ensure!(matches!(status, 200 | 404), "cannot read {target}: status {status}");
    Ok(status == 200)
}

/// Returns true if a node listens and is ready.
pub(super) fn is_ready(node: &NodeProcess) -> bool {
    node.get("/readyz").is_ok_and(|answer| answer.status == 200)
}
