//! From a secret or a ticket to a caller.
//!
//! A check reads no row and takes no lock, except for the first one after a change of the system
//! shard, which reloads the table. So a node enforces a revocation from the moment at which it
//! tells its peers that it has it.

use super::audit;
use super::caller::{Caller, Right};
use super::denial::Denial;
use super::grant::{Grant, SecretHash};
use super::table::GrantTable;
use super::ticket::{TICKET_MS, TicketKey};
use crate::node::clock;
use crate::node::handle::NodeHandle;
use crate::peers::{NameClaim, Peers};
use arc_swap::{ArcSwap, Guard};
use meridian_api::error::Code;
use meridian_api::token::WatchTicket;
use meridian_core::base::id::NodeId;
use meridian_core::node::Role;
use meridian_core::query::feed::Selection;
use meridian_core::types::Failure;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Maximum time after a start for which a node waits for the revocations that unreachable data
/// nodes may have. Then it goes by the tokens that it has.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
/// Time between two checks of the token of an idle watch.
const RECHECK_INTERVAL: Duration = Duration::from_millis(400);

/// The access tokens, as one node knows them.
pub struct Access {
    pub(super) node: NodeHandle,
    pub(super) peers: Peers,
    /// Lock that orders this node's changes of the tokens.
    pub(super) changing: tokio::sync::Mutex<()>,
    is_required: bool,
    admin_token: SecretHash,
    tickets: TicketKey,
    table: ArcSwap<GrantTable>,
    reloading: Mutex<()>,
    started: Instant,
    has_caught_up: AtomicBool,
}

impl Access {
    /// Creates it for a node that has just started. `is_required` refuses clients without a token.
    pub fn new(
        node: NodeHandle,
        peers: Peers,
        cluster_secret: &[u8; 32],
        admin_token: &str,
        is_required: bool,
    ) -> Access {
        audit::hide(admin_token);
        Access {
            node,
            peers,
            changing: tokio::sync::Mutex::default(),
            is_required,
            admin_token: SecretHash::of(admin_token.as_bytes()),
            tickets: TicketKey::new(cluster_secret),
            table: ArcSwap::default(),
            reloading: Mutex::default(),
            started: Instant::now(),
            has_caught_up: AtomicBool::new(false),
        }
    }

    /// True if clients without a token are refused.
    pub fn is_required(&self) -> bool {
        self.is_required
    }

    /// Returns the caller of a request, and counts the request for the token's rate.
    ///
    /// # Errors
    /// 401 without a valid token, 429 beyond its rate, and 503 if this node cannot tell.
    pub fn authenticate(&self, secret: Option<&[u8]>) -> Result<Caller, Denial> {
        match secret.map(SecretHash::of) {
            None if self.is_required => {
                let detail = "this node requires a token: send `Authorization: Bearer TOKEN`, or set \
                              MERIDIAN_TOKEN for the commands";
                Err(Denial::new(Code::Unauthorized, detail))
            }
            None => Ok(Caller::Anonymous),
            // The file may be empty.
            Some(hash) if hash == self.admin_token && secret != Some(b"") => Ok(Caller::Administrator),
            Some(hash) => self.admit(hash),
        }
    }

    /// Returns a ticket that opens one watch in place of the caller's token.
    ///
    /// # Errors
    /// The caller may not watch these keys, or has no token that all nodes know.
    pub fn issue_ticket(&self, caller: &Caller, watch: &Selection) -> Result<WatchTicket, Denial> {
        caller.may(Right::Read(&watch.bucket, &watch.prefix))?;
        let Caller::Token(grant) = caller else {
            let detail = "a ticket stands for a token: send one that `meridian token create` has made";
            return Err(Denial::new(Code::Unauthorized, detail));
        };
        let mut issued = WatchTicket::default();
        issued.ticket = self.tickets.issue(grant.hash, watch, self.node.cluster_time());
        issued.expires_in_ms = TICKET_MS;
        Ok(issued)
    }

    /// Returns the caller of a watch with a ticket. It must be used for this watch only.
    ///
    /// # Errors
    /// As [`Access::authenticate`].
    pub fn redeem_ticket(&self, ticket: &[u8], watch: &Selection) -> Result<Caller, Denial> {
        let detail = "invalid ticket: it has expired, or is for another bucket or prefix. Get a new one";
        let hash = self.tickets.open(ticket, watch, self.node.cluster_time());
        self.admit(hash.ok_or_else(|| Denial::new(Code::Unauthorized, detail))?)
    }

    /// Checks that the token of a long request is still valid.
    ///
    /// # Errors
    /// 401 if it is not, and 503 if this node cannot tell any more.
    pub fn recheck(&self, caller: &Caller) -> Result<(), Denial> {
        if let Caller::Token(grant) = caller { self.find(grant.hash).map(drop) } else { Ok(()) }
    }

    /// Like [`Access::recheck`], and counts a request for the token's rate. Returns the
    /// milliseconds for which it must wait: at most `patience_ms`.
    ///
    /// # Errors
    /// As [`Access::authenticate`].
    pub fn readmit(&self, caller: &Caller, patience_ms: u64) -> Result<u64, Denial> {
        let Caller::Token(grant) = caller else { return Ok(0) };
        self.find(grant.hash)?.count_request(clock::mono_ms, patience_ms)
    }

    /// Waits until [`Access::recheck`] fails.
    pub async fn ended(&self, caller: &Caller) -> Denial {
        if !matches!(caller, Caller::Token(_)) {
            return std::future::pending().await;
        }
        loop {
            sleep(RECHECK_INTERVAL).await;
            if let Err(denial) = self.recheck(caller) {
                return denial;
            }
        }
    }

    /// Checks that this node can check tokens, if it requires them.
    ///
    /// # Errors
    /// 503.
    pub fn check_ready(&self) -> Result<(), Denial> {
        if self.is_required { self.table().map(drop) } else { Ok(()) }
    }

    fn admit(&self, hash: SecretHash) -> Result<Caller, Denial> {
        let grant = self.find(hash)?;
        grant.count_request(clock::mono_ms, 0)?;
        Ok(Caller::Token(grant))
    }

    fn find(&self, hash: SecretHash) -> Result<Arc<Grant>, Denial> {
        let detail = match self.table()?.grants.get(&hash) {
            Some(grant) if !grant.has_expired(self.node.cluster_time()) => return Ok(grant.clone()),
            Some(grant) => format!("the token `{}` has expired: ask for a new one", grant.name),
            None if self.is_fetching() => return Err(fetching()),
            None => "invalid token: it is unknown, or was revoked".into(),
        };
        Err(Denial::new(Code::Unauthorized, detail))
    }

    /// Returns the tokens of the published state, unless this node must not go by them.
    pub(super) fn table(&self) -> Result<Guard<Arc<GrantTable>>, Denial> {
        let membership = self.node.membership();
        if membership.is_removed(self.peers.own()) {
            let detail = "this node was removed from the cluster, and cannot check tokens: use another node";
            return Err(Denial::new(Code::NotReady, detail));
        }
        if self.peers.name_claim() == NameClaim::Refused {
            let detail = "another process has this node's name, so it cannot check tokens: use another node";
            return Err(Denial::new(Code::NotReady, detail));
        }
        if self.peers.is_filling() || membership.is_returning() || !self.has_caught_up() {
            return Err(fetching());
        }
        let is_current = |table: &GrantTable| self.node.with_published(|published| table.is_of(published));
        let table = self.table.load();
        if is_current(&table) {
            return Ok(table);
        }
        let _reloading = self.reloading.lock().unwrap_or_else(PoisonError::into_inner);
        let table = self.table.load();
        if !is_current(&table) {
            let newer = self.node.read_published(|published| table.reload(published)).map_err(unreadable)?;
            self.table.store(Arc::new(newer));
        }
        Ok(self.table.load())
    }

    /// True once this node has fetched what it missed while it was stopped, or has tried in vain.
    fn has_caught_up(&self) -> bool {
        if self.has_caught_up.load(Ordering::Relaxed) {
            return true;
        }
        let membership = self.node.membership();
        let Some(map) = membership.map() else { return false };
        let freshness = membership.freshness();
        let replicas = &self.node.published().replicas;
        let system = replicas.count().system();
        let has_all_of = |node: &NodeId| {
            *node == self.peers.own()
                || freshness.peers.get(node).is_some_and(|peer| peer.covered_ms_of(system).is_some())
        };
        let data_nodes = map.members.iter().filter(|(_, member)| member.role == Role::Data);
        let covered: Vec<bool> = data_nodes.map(|(node, _)| has_all_of(node)).collect();
        // A new gateway knows no token before it has met a data node.
        let has_tokens = covered.contains(&true) || !replicas.vector(system).is_empty();
        let has_waited = self.started.elapsed() >= CATCH_UP_TIME_MAX && !self.is_fetching();
        let has_caught_up = has_tokens && (!covered.contains(&false) || has_waited);
        self.has_caught_up.fetch_or(has_caught_up, Ordering::Relaxed);
        has_caught_up
    }

    /// True if a reachable data node has changes of the system shard that this node lacks.
    fn is_fetching(&self) -> bool {
        let system = self.node.published().replicas.count().system();
        let freshness = self.node.membership().freshness();
        freshness.peers.iter().any(|(node, peer)| {
            let lacks = peer.lacking > 0 && peer.lagging.contains_key(&system);
            lacks && freshness.is_reachable(*node, clock::mono_ms())
        })
    }
}

fn fetching() -> Denial {
    Denial::new(Code::NotReady, "the node is still fetching the tokens: try again, or use another node")
}

/// Returns the error for a system shard that cannot be read.
pub(super) fn unreadable(failure: Failure) -> Denial {
    if let Failure::Storage(error) = failure {
        tracing::error!(%error, "cannot read the tokens");
    }
    Denial::new(Code::Quarantined, "this node cannot read its copy of the tokens: use another node")
}
