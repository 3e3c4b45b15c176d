//! The sources of requests: the ports, the administration socket, and the peers.

use crate::http::{self, App};
use crate::net::{Listener, Port, Workers};
use crate::node::replies::ReplyQueue;
use crate::peers::CallStream;
use crate::service::error::ServiceError;
use crate::service::peer;
use futures_util::future::{BoxFuture, try_join, try_join_all};
use meridian_api::error::Code;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Serves HTTP on the ports and on the administration socket in the data directory, and the
/// requests that peers forward, with one thread for each reply queue. `others` serves the ports of
/// other protocols on the same threads.
///
/// # Errors
/// Fails if the system starts no thread.
pub(super) fn serve(
    ports: Vec<Port>,
    data_dir: &Path,
    calls: mpsc::UnboundedReceiver<CallStream>,
    app: &Arc<App>,
    queues: Vec<ReplyQueue>,
    others: impl FnOnce(Workers<Arc<App>>, watch::Receiver<bool>) -> BoxFuture<'static, anyhow::Result<()>>,
) -> anyhow::Result<Listener> {
    let accept = |workers: Workers<_>, stopped: watch::Receiver<bool>| {
        let administration = http::serve_admin_socket(app.clone(), data_dir.to_owned(), stopped.clone());
        let clients = try_join_all(
            ports.into_iter().map(|port| port.accept(workers.clone(), stopped.clone(), http::serve)),
        );
        let others = others(workers.clone(), stopped.clone());
        async {
            tokio::spawn(administration);
            let peers = tokio::spawn(serve_peers(calls, workers, stopped));
            try_join(clients, others).await?;
            Ok(peers.await?)
        }
    };
    Listener::start(queues, |queue| Arc::new(app.at(queue)), accept)
}

/// Serves forwarded requests until the node stops. Then refuses them, so that the peers use other
/// nodes, until the connections to the peers are closed.
async fn serve_peers(
    mut calls: mpsc::UnboundedReceiver<CallStream>,
    mut workers: Workers<Arc<App>>,
    mut stopped: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            Some(call) = calls.recv() => workers.spawn(|app| serve_call(app, call)),
            _ = stopped.changed() => break,
        }
    }
    drop(workers);
    while let Some(call) = calls.recv().await {
        let error = ServiceError::new(Code::NotReady, "the node is stopping: use another node");
        tokio::spawn(peer::refuse(call, error));
    }
}

/// Answers a call that a peer forwards. It takes a slot, as a connection does.
async fn serve_call(app: Arc<App>, call: CallStream) {
    let Some(_slot) = app.slots.take().await else {
        let error = ServiceError::new(Code::Overloaded, "too many requests are open: use another node");
        return peer::refuse(call, error).await;
    };
    Box::pin(peer::serve(&app.service, call)).await;
}
