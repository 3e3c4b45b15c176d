//! The account that a write gets when it lacks rights: who has them, and what a client can do.

use crate::base::id::NodeId;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// The rights that a write needs, and the holders that have them, as far as its node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortfall {
    /// The rights that the node needs in all.
    pub(crate) wanted: u64,
    pub(super) own: RightsShare,
    /// The other holders that have rights.
    pub(super) others: Vec<RightsShare>,
    /// True if the node may spend its rights.
    pub(super) spends: bool,
    /// The part of the heir's share that it has yet to take over from former holders.
    pub(super) inherited: u64,
}

/// The rights of one holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RightsShare {
    pub(super) node: NodeId,
    /// The name of the node; `None` until the shell has set it.
    pub(super) name: Option<String>,
    pub(super) rights: u64,
    pub(super) is_reached: bool,
}

impl Shortfall {
    /// Gives the holders their names, which core does not know, and sorts them by these.
    pub fn set_names(&mut self, name_of: impl Fn(NodeId) -> Option<String>) {
        for share in self.others.iter_mut().chain([&mut self.own]) {
            share.name = name_of(share.node);
        }
        self.others.sort_by(|one, other| one.name.cmp(&other.name));
    }

    /// True if the write needs rights of a holder that cannot be reached.
    pub(crate) fn needs_absent(&self) -> bool {
        let reached = self.others.iter().filter(|share| share.is_reached).map(|share| share.rights);
        reached.fold(self.own.rights, u64::saturating_add) < self.wanted
    }

    fn advice(&self) -> String {
        let absent: Vec<&RightsShare> = self.others.iter().filter(|share| !share.is_reached).collect();
        match absent[..] {
            _ if !self.spends => format!(
                "{} may not spend rights yet: try again, or use another node. After its start a node must \
                 reach a majority of the voters, and with a new disk all data nodes",
                self.own
            ),
            [node] if self.needs_absent() => format!(
                "Wait until {node} is back, or run `meridian cluster remove {node}` if it is gone for good"
            ),
            [_, ..] if self.needs_absent() => "Wait until these nodes are back, or run `meridian cluster \
                 remove NAME` for each that is gone for good"
                .into(),
            _ if self.inherited > 0 => format!(
                "{} of these come from former holders, and can be spent once all data nodes have answered: \
                 try again",
                self.inherited
            ),
            _ => "The rights have not arrived in time: try again".into(),
        }
    }
}

impl fmt::Display for Shortfall {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shortfall { wanted, own, .. } = self;
        write!(out, "{own} needs the rights to {wanted} of the bounded counter, and has {}", own.rights)?;
        for share in &self.others {
            let absence = if share.is_reached { "" } else { " and cannot be reached" };
            write!(out, "; {share} has {}{absence}", share.rights)?;
        }
        write!(out, ". {}", self.advice())
    }
}

impl fmt::Display for RightsShare {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => out.write_str(name),
            None => write!(out, "{:032x}", self.node.0),
        }
    }
}
