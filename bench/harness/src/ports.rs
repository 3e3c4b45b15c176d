//! Loopback ports that no other test or benchmark on this machine uses.
//!
//! A process reserves a block of ports by listening on its last port, until the process ends. So
//! the ports of a stopped node stay free for its restart. All blocks lie below the ports that the
//! kernel gives to outgoing connections.

use anyhow::{Context as _, Result, bail};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError, RwLock};

/// Number of ports in a block, without the one that reserves it.
pub const BLOCK_PORTS: u16 = 255;
/// The ports of all blocks.
const PORTS: Range<u16> = 10_240..32_768;
/// Number of single ports after which a process uses its oldest ones again.
const GIVEN_MAX: usize = 32 * BLOCK_PORTS as usize;

/// A lock that is shared while a program starts, and exclusive while a port is tried. A starting
/// program has a copy of each socket for a moment, which would keep the port in use.
pub(crate) static STARTS: RwLock<()> = RwLock::new(());
static RESERVED: Mutex<Reserved> = Mutex::new(Reserved { locks: Vec::new(), firsts: Vec::new(), given: 0 });

struct Reserved {
    locks: Vec<TcpListener>,
    /// The first port of each block from which single ports are given.
    firsts: Vec<u16>,
    given: usize,
}

/// Returns an address that is free for TCP and UDP.
///
/// # Errors
/// If no port is free.
pub fn unused() -> Result<SocketAddr> {
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..GIVEN_MAX {
        let block = reserved.given / usize::from(BLOCK_PORTS);
        if block == reserved.firsts.len() {
            let first = reserved.reserve(|_| true)?;
            reserved.firsts.push(first);
        }
        let port = reserved.firsts[block] + (reserved.given % usize::from(BLOCK_PORTS)) as u16;
        reserved.given = (reserved.given + 1) % GIVEN_MAX;
        if is_free(port) {
            return Ok(address(port));
        }
    }
    bail!("cannot find a free port")
}

/// Returns the first of [`BLOCK_PORTS`] free ports in a row, for a program like `meridian dev`.
///
/// # Errors
/// If no block is free.
pub fn block() -> Result<u16> {
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    reserved.reserve(|first| (first..first + BLOCK_PORTS).all(is_free))
}

impl Reserved {
    /// Reserves a block that is usable, and returns its first port.
    fn reserve(&mut self, is_usable: impl Fn(u16) -> bool) -> Result<u16> {
        let lock = |first| Some((first, TcpListener::bind(address(first + BLOCK_PORTS)).ok()?));
        let mut blocks = PORTS.step_by(usize::from(BLOCK_PORTS) + 1).filter_map(lock);
        let (first, lock) = blocks.find(|(first, _)| is_usable(*first)).context("cannot reserve ports")?;
        self.locks.push(lock);
        Ok(first)
    }
}

/// Returns true if no other program, such as a service of this machine, uses a port.
fn is_free(port: u16) -> bool {
    let _no_start = STARTS.write().unwrap_or_else(PoisonError::into_inner);
    TcpListener::bind(address(port)).is_ok() && UdpSocket::bind(address(port)).is_ok()
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_process_gets_no_block_with_a_port_that_was_given() -> Result<()> {
        let given = [unused()?.port(), unused()?.port(), block()?];
        assert_ne!(given[0], given[1]);
        let first = Reserved { locks: Vec::new(), firsts: Vec::new(), given: 0 }.reserve(|_| true)?;
        assert!(given.iter().all(|port| !(first..=first + BLOCK_PORTS).contains(port)), "{first}: {given:?}");
        Ok(())
    }
}
