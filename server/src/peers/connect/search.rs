//! The search for peers: which names are looked up, and which addresses are dialled.

use crate::peers::table::PeerTable;
use crate::peers::table::addresses::{self, Target};
use crate::peers::table::state::PeersState;
use meridian_core::base::id::NodeId;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

/// Time between lookups of a name while a node behind it is missed.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
/// Time between lookups of a name of `--join` otherwise.
const IDLE_LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which a name server is reported as silent. Its answer still counts.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(3);

impl PeersState {
    /// Returns the addresses to dial now, and begins the lookups that are due.
    pub(super) fn search(self: &Arc<Self>, table: &mut PeerTable) -> Vec<Target> {
        table.forget_unused(&self.join);
        let departed = self.departed(table);
        // Such a node may be gone for good. If it is not, it dials this one.
        let is_gone = |node: NodeId| departed.contains(&node) || self.node.membership().is_removed(node);
        let (mut targets, mut rechecks, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
        for member in table.due(self.own).into_iter().filter(|member| !is_gone(member.node())) {
            targets.extend(self.targets(table, Some(member.node()), &member.address, LOOKUP_INTERVAL));
            names.insert(member.address);
        }
        let is_alone = table.connections().next().is_none();
        let is_urgent = is_alone || self.is_filling.load(Ordering::Relaxed);
        let interval = if is_urgent { LOOKUP_INTERVAL } else { IDLE_LOOKUP_INTERVAL };
        for name in &self.join {
            for target in self.targets(table, None, name, interval) {
                let is_missed = match table.addresses.node_at(target.address) {
                    Some(node) if node == self.own => is_alone && target.address != self.endpoint.address,
                    Some(node) if table.connection(node).is_some() => false,
                    Some(node) if table.members.get(node).is_some() => is_alone || !is_gone(node),
                    _ => {
                        targets.push(target);
                        continue;
                    }
                };
                if is_missed && table.addresses.begin_recheck(target.address) {
                    rechecks.push(target);
                }
            }
            if table.addresses.of(name).is_empty() {
                names.insert(name.clone());
            }
        }
        names.extend(targets.iter().map(Target::label));
        table.addresses.set_wanted(names);
        targets.extend(rechecks);
        targets
    }

    /// Returns the known addresses of a name, and looks it up if they are older than `interval`.
    fn targets(
        self: &Arc<Self>,
        table: &mut PeerTable,
        node: Option<NodeId>,
        name: &str,
        interval: Duration,
    ) -> Vec<Target> {
        if table.addresses.begin_lookup(name, interval) {
            tokio::spawn(self.clone().look_up(name.into()));
        }
        let addresses = table.addresses.of(name).into_iter();
        addresses.map(|address| Target { node, name: name.into(), address }).collect()
    }

    async fn look_up(self: Arc<Self>, name: String) {
        let (asked, own, directory) = (name.clone(), self.endpoint.address, self.fault_names.clone());
        let mut lookup =
            tokio::task::spawn_blocking(move || addresses::look_up(&asked, own, directory.as_deref()));
        let ended = if let Ok(ended) = timeout(LOOKUP_PATIENCE, &mut lookup).await {
            ended
        } else {
            self.record_lookup_failure(&name, "the name server does not answer");
            lookup.await
        };
        let answer = ended.unwrap_or_else(|error| Err(io::Error::other(error)));
        match &answer {
            Ok(_) => drop(self.table().addresses.record_cause(&name, None)),
            Err(error) => self.record_lookup_failure(&name, &error.to_string()),
        }
        if self.table().addresses.end_lookup(&name, answer.ok()) {
            self.has_new_addresses.notify_one();
        }
    }

    fn record_lookup_failure(&self, name: &str, error: &str) {
        let cause = format!("the DNS lookup failed: {error}");
        if self.table().addresses.record_cause(name, Some(cause.clone())) {
            tracing::warn!(address = name, "{cause}. This node keeps trying, also at the last known address");
        }
    }
}
