//! Changes of the members, and of the links to them.

use crate::auth::{Caller, Right, audit};
use crate::peers::{PeerStatus, PeerView};
use crate::service::error::ServiceError;
use crate::service::state::Service;
use meridian_api::cluster::MembersChange;
use meridian_api::error::Code;
use meridian_core::coordinator::{ClusterCommand, ClusterError, ClusterMap};
use meridian_core::id::NodeId;
use meridian_core::node::Role;
use std::sync::Arc;

/// A change of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberAction {
    /// The member leaves the cluster.
    Remove,
    /// A removed node may join again.
    Add,
}

impl Service {
    /// Removes a member, or lets a removed node join again. A dry run only says what would happen.
    pub(crate) async fn change_member(
        &self,
        caller: &Caller,
        name: &str,
        action: MemberAction,
        is_dry_run: bool,
    ) -> Result<MembersChange, ServiceError> {
        caller.may(Right::Admin)?;
        let map = map(self)?;
        let view = self.peers.view().into_iter().find(|view| view.member.name == name);
        let Some(node) = view.map(|view| view.member.node()) else {
            let detail = format!("no member has the name `{name}`: GET /v1/cluster lists the members");
            return Err(ServiceError::new(Code::MemberNotFound, detail));
        };
        let command = match action {
            MemberAction::Remove => ClusterCommand::Remove { node, if_epoch: map.epoch },
            MemberAction::Add => ClusterCommand::Allow { node, if_epoch: map.epoch },
        };
        let has_effect = match map.after(&command) {
            Ok(next) => next.is_some(),
            // The coordinator makes another member a voter first.
            Err(ClusterError::OnlyVoter) => true,
            Err(error) => return Err(refusal(error)),
        };
        let effect = match (action, has_effect) {
            (MemberAction::Remove, true) => {
                let others = other_data_nodes(self, &map, node);
                let returns = if map.placement.is_some() { ", then `meridian cluster commit`" } else { "" };
                format!(
                    "{name} leaves the cluster. These nodes hold the data then: {others}. Undo: `meridian cluster add \
                 {name}`{returns}"
                )
            }
            (MemberAction::Remove, false) => format!("{name} was removed already"),
            (MemberAction::Add, true) => {
                format!(
                    "{name} may join the cluster again, and does so when it runs. Undo: `meridian cluster remove {name}`"
                )
            }
            (MemberAction::Add, false) => format!("{name} may join the cluster already"),
        };
        if is_dry_run || !has_effect {
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let action = if action == MemberAction::Remove { "remove member" } else { "add member" };
        let epoch =
            audit::act(caller, action, name, self.node.change_members(command)).await.map_err(refusal)?;
        Ok(MembersChange { epoch, effect })
    }

    /// Starts the coordinator anew on this node, after most voters were lost for good.
    pub(crate) async fn recover(
        &self,
        caller: &Caller,
        is_dry_run: bool,
    ) -> Result<MembersChange, ServiceError> {
        caller.may(Right::Admin)?;
        let map = map(self)?;
        let rivals = self.node.membership().rivals();
        let is_member = |node: &NodeId| map.members.contains_key(node);
        let is_lost = |view: &PeerView| matches!(view.status, PeerStatus::Unreachable { .. });
        let lost = self.peers.names(|view| is_lost(view) && is_member(&view.member.node()));
        let joining = self.peers.names(|view| rivals.contains(&view.member.node()));
        let views = self.peers.view();
        let runs = |node: NodeId| views.iter().any(|view| view.member.node() == node && !is_lost(view));
        let running_voters = map.voters().filter(|(node, _)| runs(*node)).count();
        if is_dry_run && rivals.is_empty() && running_voters * 2 > map.voters().count() {
            return Err(refusal(ClusterError::NotLost));
        }
        let mut effect = String::from("this node becomes the coordinator, and the only voter at first");
        for (names, what) in [(lost, "Unreachable"), (joining, "These nodes join from another cluster")] {
            if !names.is_empty() {
                effect += &format!(". {what}: {names}");
            }
        }
        effect += ". Do this on one node only: it cannot be undone";
        if is_dry_run {
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let epoch =
            audit::act(caller, "recover cluster", "", self.node.recover_cluster()).await.map_err(refusal)?;
        Ok(MembersChange { epoch, effect })
    }

    /// Cuts the links to the members with these names, and restores all others.
    pub(crate) fn cut_links(&self, caller: &Caller, names: &[String]) -> Result<(), ServiceError> {
        caller.may(Right::Operate)?;
        match self.peers.cut(names) {
            Some(Ok(())) => {
                audit::Act::begin(caller, "cut links", &names.join(",")).end(None::<&str>);
                Ok(())
            }
            Some(Err(name)) => {
                let detail =
                    format!("cannot cut the link to `{name}`: GET /v1/cluster lists the other members");
                Err(ServiceError::new(Code::BodyInvalid, detail))
            }
            None => {
                Err(ServiceError::new(Code::PathNotFound, "cannot cut links: start the node with --faults"))
            }
        }
    }
}

pub(super) fn map(service: &Service) -> Result<Arc<ClusterMap>, ServiceError> {
    service.node.membership().map().ok_or_else(|| refusal(ClusterError::NoCoordinator))
}

/// Returns the names of the running nodes that hold data, without one of them.
fn other_data_nodes(service: &Service, map: &ClusterMap, without: NodeId) -> String {
    let holds = |node: &NodeId| {
        *node != without && map.members.get(node).is_some_and(|member| member.role == Role::Data)
    };
    let runs = |view: &PeerView| !matches!(view.status, PeerStatus::Unreachable { .. });
    service.peers.names(|view| runs(view) && holds(&view.member.node()))
}

pub(super) fn refusal(error: ClusterError) -> ServiceError {
    let code = match error {
        ClusterError::NoCoordinator => Code::NoCoordinator,
        _ => Code::MembersConflict,
    };
    ServiceError::new(code, error.to_string())
}
