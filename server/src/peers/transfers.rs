//! Tells core while much data flows from the coordinator's leader to a voter.
//!
//! When a link fills up, its router delays and drops heartbeats along with the data, until the
//! sender has slowed down. The packets that do get through prove that the leader runs. Data in the
//! other direction proves nothing: a node whose disk hangs still acknowledges it.

use super::PeersState;
use meridian_core::base::id::NodeId;
use meridian_core::node::Input;
use quinn::UdpStats;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Time between two looks at the connections.
const INTERVAL: Duration = Duration::from_millis(100);
/// Bytes in that time from which a link counts as busy: about half a megabit per second.
const BYTES_MIN: u64 = 6_000;
/// Mean size from which packets hold data, and not only acknowledgements.
const PACKET_BYTES_MIN: u64 = 800;

/// Watches the connections of the leader, as long as the runtime lives.
pub(super) async fn supervise(shared: Arc<PeersState>) {
    let mut before = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        let now = from_leader(&shared);
        for (peer, sent) in &now {
            if before.get(peer).is_some_and(|earlier| is_busy(earlier, sent)) {
                shared.node.try_send(Input::Transferring(*peer));
            }
        }
        before = now;
    }
}

/// Returns what the leader has sent so far: to each voter if this node leads, and otherwise to this
/// node.
fn from_leader(shared: &PeersState) -> BTreeMap<NodeId, UdpStats> {
    let membership = shared.node.membership();
    let Some((leader, map)) = membership.coordinator().zip(membership.map()) else { return BTreeMap::new() };
    let sent = |(voter, _)| {
        let stats = shared.table().connection(voter)?.stats();
        Some((voter, if leader == shared.own { stats.udp_tx } else { stats.udp_rx }))
    };
    map.voters().filter(|(voter, _)| leader == shared.own || leader == *voter).filter_map(sent).collect()
}

fn is_busy(earlier: &UdpStats, now: &UdpStats) -> bool {
    let bytes = now.bytes.saturating_sub(earlier.bytes);
    bytes >= BYTES_MIN.max(PACKET_BYTES_MIN * now.datagrams.saturating_sub(earlier.datagrams))
}
