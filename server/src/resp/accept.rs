//! A new connection: its slot, and its TLS handshake.

use super::clients::Ends;
use super::requests;
use super::server::{KEEPALIVE_TIME, RedisServer};
use super::session::Session;
use crate::net::{Accepted, Socket, Tls};
use crate::service::Service;
use rustix::net::sockopt;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

/// Maximum time for the error of a connection that is refused.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// Serves a connection until it ends.
pub(crate) async fn serve(server: Arc<RedisServer>, service: Service, accepted: Accepted) {
    let Accepted { tcp, tls, arrival, .. } = accepted;
    if let Err(error) =
        sockopt::set_socket_keepalive(&tcp, true).and(sockopt::set_tcp_keepidle(&tcp, KEEPALIVE_TIME))
    {
        tracing::debug!(%error, "cannot set SO_KEEPALIVE");
    }
    let Ok(own) = tcp.local_addr() else { return };
    let ends = Ends { client: arrival.client, own, fd: tcp.as_raw_fd() };
    let permit = service.lasting.try_acquire();
    let slot = if permit.is_ok() { server.slots.take().await } else { None };
    let greeting_end = Instant::now() + server.greeting_time_max;
    let opened = tokio::select! {
        opened = Box::pin(open(&server, tls.as_deref(), tcp)) => opened,
        () = service.state.stopped() => return,
        () = sleep_until(greeting_end), if slot.is_none() || server.requires_tls || service.access.is_required() => return,
    };
    let Some(socket) = opened else { return };
    if slot.is_none() {
        service.metrics.connections_refused.increment(1);
        server.refused.fetch_add(1, Ordering::Relaxed);
        if let Ok(_lingers) = server.slots.refused.try_acquire() {
            socket.close(b"-ERR max number of clients reached\r\n", REFUSAL_TIME_MAX).await;
        }
        return;
    }
    service.metrics.redis_connections.increment(1);
    server.barrier.add_thread();
    server.wait_until_open().await;
    requests::serve(socket, Session::new(&server, &service, ends), greeting_end).await;
    service.metrics.redis_connections.decrement(1);
}

/// Performs the TLS handshake if the client begins one. Returns `None` if the connection has ended.
async fn open(server: &RedisServer, tls: Option<&Tls>, tcp: TcpStream) -> Option<Socket> {
    let Some(tls) = tls else { return Some(Socket::Plain(tcp)) };
    tcp.peek(&mut [0]).await.ok()?;
    let handshake = timeout(server.greeting_time_max, tls.accept_any_protocol(tcp)).await.ok()?;
    match handshake.inspect_err(|error| tracing::debug!(%error, "a TLS handshake failed")).ok()? {
        plain @ Socket::Plain(_) if server.requires_tls => {
            plain.close(b"-ERR this port requires TLS: use rediss://\r\n", REFUSAL_TIME_MAX).await;
            None
        }
        socket => Some(socket),
    }
}
