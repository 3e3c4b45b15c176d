//! Cut links, for demonstrations and tests: a UDP socket that drops every packet to and from chosen
//! addresses. Used only with `--faults`, which is allowed only on loopback.

use crate::peers::members::Member;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::collections::BTreeSet;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

/// Addresses of peers whose links are cut.
#[derive(Debug, Default)]
pub(in crate::peers) struct Cuts(Mutex<BTreeSet<SocketAddr>>);

impl Cuts {
    /// Cuts the links to these addresses, and restores all others.
    pub(in crate::peers) fn set(&self, addresses: BTreeSet<SocketAddr>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = addresses;
    }

    /// Returns the names of those members whose links are cut.
    pub(in crate::peers) fn names<'a>(&self, members: impl Iterator<Item = &'a Member>) -> Vec<String> {
        let cut = members.filter(|member| member.address.parse().is_ok_and(|address| self.has(address)));
        cut.map(|member| member.name.clone()).collect()
    }

    fn has(&self, address: SocketAddr) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&address)
    }
}

/// A UDP socket that drops packets of cut links.
#[derive(Debug)]
pub(in crate::peers) struct CutSocket {
    pub(in crate::peers) socket: Arc<dyn AsyncUdpSocket>,
    pub(in crate::peers) cuts: Arc<Cuts>,
}

impl AsyncUdpSocket for CutSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.cuts.has(transmit.destination) { Ok(()) } else { self.socket.try_send(transmit) }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let received = match self.socket.poll_recv(context, buffers, meta) {
                Poll::Ready(Ok(received)) => received,
                other => return other,
            };
            let mut kept = 0;
            for index in 0..received {
                if !self.cuts.has(meta[index].addr) {
                    buffers.swap(kept, index);
                    meta.swap(kept, index);
                    kept += 1;
                }
            }
            if kept > 0 {
                return Poll::Ready(Ok(kept));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}
