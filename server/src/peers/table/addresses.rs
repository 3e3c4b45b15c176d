//! The addresses to dial: what names stand for, which nodes answered there, and why others did not.
//!
//! A name may stand for many nodes, and for others later. So each of its addresses is dialled, and
//! it is looked up repeatedly. No attempt waits for a name server: the last answer counts until
//! there is a new one.

use crate::peers::members::MEMBERS_MAX;
use meridian_core::base::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

/// Time between attempts at an address of `--join` whose node is known. Another one may be there by
/// now, or the address may be that of a load balancer.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// An address to dial.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::peers) struct Target {
    /// The member that is expected; `None` for `--join`.
    pub(in crate::peers) node: Option<NodeId>,
    /// Host and port, as they were given.
    pub(in crate::peers) name: String,
    pub(in crate::peers) address: SocketAddr,
}

impl Target {
    /// Returns the address as messages show it.
    pub(in crate::peers) fn label(&self) -> String {
        let Target { name, address, .. } = self;
        if name.parse() == Ok(*address) { name.clone() } else { format!("{name} ({address})") }
    }
}

/// The lookups of a name.
#[derive(Default)]
struct Lookups {
    addresses: BTreeSet<SocketAddr>,
    is_under_way: bool,
    ended: Option<Instant>,
}

/// Everything that is known about addresses.
#[derive(Default)]
pub(in crate::peers) struct Addresses {
    names: BTreeMap<String, Lookups>,
    /// The nodes that answered at the addresses of `--join`, with the time of the last attempt.
    found: BTreeMap<SocketAddr, (NodeId, Instant)>,
    /// The names and labels that this node tries to reach, with the cause of the last failure.
    wanted: BTreeMap<String, Option<String>>,
}

impl Addresses {
    /// Returns the last known addresses of a host and port.
    pub(in crate::peers) fn of(&self, name: &str) -> BTreeSet<SocketAddr> {
        match name.parse() {
            Ok(address) => [address].into(),
            Err(_) => self.names.get(name).map(|lookups| lookups.addresses.clone()).unwrap_or_default(),
        }
    }

    /// Returns true if a lookup is due. The caller makes it, and calls [`Addresses::end_lookup`].
    pub(in crate::peers) fn begin_lookup(&mut self, name: &str, interval: Duration) -> bool {
        if name.parse::<SocketAddr>().is_ok() {
            return false;
        }
        let lookups = self.names.entry(name.into()).or_default();
        let is_due = !lookups.is_under_way && lookups.ended.is_none_or(|ended| ended.elapsed() >= interval);
        lookups.is_under_way |= is_due;
        is_due
    }

    /// Takes the answer to a lookup; `None` if it has failed. Returns true if the answer is new.
    pub(in crate::peers) fn end_lookup(&mut self, name: &str, answer: Option<BTreeSet<SocketAddr>>) -> bool {
        let Some(lookups) = self.names.get_mut(name) else { return false };
        (lookups.is_under_way, lookups.ended) = (false, Some(Instant::now()));
        answer.is_some_and(|answer| std::mem::replace(&mut lookups.addresses, answer) != lookups.addresses)
    }

    /// Takes the address of a member's connection. Its name may never have been looked up.
    pub(super) fn record_connection(&mut self, name: &str, address: SocketAddr) {
        let addresses = &mut self.names.entry(name.into()).or_default().addresses;
        if addresses.is_empty() {
            addresses.insert(address);
        }
    }

    pub(in crate::peers) fn record_node(&mut self, address: SocketAddr, node: NodeId) {
        self.found.insert(address, (node, Instant::now()));
    }

    pub(in crate::peers) fn node_at(&self, address: SocketAddr) -> Option<NodeId> {
        self.found.get(&address).map(|(node, _)| *node)
    }

    /// Returns true if it is time to see again who answers at an address.
    pub(in crate::peers) fn begin_recheck(&mut self, address: SocketAddr) -> bool {
        let due = self.found.get_mut(&address).filter(|(_, checked)| checked.elapsed() >= RECHECK_INTERVAL);
        due.map(|(_, checked)| *checked = Instant::now()).is_some()
    }

    /// True if a node has answered at an address of `--join`.
    pub(in crate::peers) fn is_joined(&self, node: NodeId) -> bool {
        self.found.values().any(|(found, _)| *found == node)
    }

    /// True if all nodes behind a name are met. Its IPv4 and IPv6 addresses lead to the same nodes,
    /// so either kind is enough.
    pub(in crate::peers) fn has_met_all(&self, name: &str, is_met: impl Fn(NodeId) -> bool) -> bool {
        let (v4, v6): (Vec<_>, Vec<_>) = self.of(name).into_iter().partition(SocketAddr::is_ipv4);
        let is_met = |address: &SocketAddr| self.node_at(*address).is_some_and(&is_met);
        [v4, v6].iter().any(|addresses| !addresses.is_empty() && addresses.iter().all(is_met))
    }

    /// Forgets all that concerns neither `--join` nor an advertised address.
    pub(in crate::peers) fn retain(&mut self, join: &[String], is_advertised: impl Fn(&str) -> bool) {
        self.names.retain(|name, _| join.contains(name) || is_advertised(name));
        let joined: BTreeSet<SocketAddr> = join.iter().flat_map(|name| self.of(name)).collect();
        self.found.retain(|address, _| joined.contains(address));
    }

    /// Sets the names and labels whose failures matter.
    pub(in crate::peers) fn set_wanted(&mut self, labels: BTreeSet<String>) {
        self.wanted.retain(|label, _| labels.contains(label));
        for label in labels {
            self.wanted.entry(label).or_default();
        }
    }

    /// Sets the cause of a failure; `None` after a success. Returns true for the first failure.
    pub(in crate::peers) fn record_cause(&mut self, label: &str, cause: Option<String>) -> bool {
        let Some(known) = self.wanted.get_mut(label) else { return false };
        std::mem::replace(known, cause).is_none() && known.is_some()
    }

    /// Returns a sentence for each address that cannot be reached.
    pub(in crate::peers) fn unreached(&self) -> Vec<String> {
        let wanted = self.wanted.iter();
        wanted
            .filter_map(|(label, cause)| Some(format!("cannot reach {label}: {}", cause.as_ref()?)))
            .collect()
    }
}

/// Looks up the addresses of a host and port to which a socket at `own` can send. This blocks. With
/// `--fault-names`, the host's file in that directory lists them.
pub(in crate::peers) fn look_up(
    name: &str,
    own: SocketAddr,
    directory: Option<&Path>,
) -> io::Result<BTreeSet<SocketAddr>> {
    let all: BTreeSet<SocketAddr> = match directory {
        None => name.to_socket_addrs()?.collect(),
        Some(directory) => {
            let host = name.rsplit_once(':').map_or(name, |(host, _)| host);
            let text = fs::read_to_string(directory.join(host))?;
            let words = text.trim_start_matches('\u{feff}').split_whitespace();
            words.map(str::parse).collect::<Result<_, _>>().map_err(io::Error::other)?
        }
    };
    let has_both = own.is_ipv6() && own.ip().is_unspecified();
    let usable = all.into_iter().filter(|address| has_both || address.is_ipv4() == own.is_ipv4());
    let usable: BTreeSet<SocketAddr> = usable.take(2 * MEMBERS_MAX).collect();
    if usable.is_empty() {
        return Err(io::Error::other("the name has no address with the IP version of --peer"));
    }
    Ok(usable)
}
