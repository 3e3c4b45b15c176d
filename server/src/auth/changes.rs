//! Creating, listing and revoking tokens. Every member does that in its own replica of the system
//! shard, also a gateway, and also while it is cut off or its disk is nearly full.

use super::access::{Access, unreadable};
use super::audit;
use super::caller::{Caller, Right};
use super::denial::Denial;
use super::grant::{Grant, SecretHash, check_name, check_new, draw_secret};
use super::table;
use crate::node::handle::RequestError;
use crate::peers::PeerView;
use futures_util::future::join_all;
use meridian_api::error::Code;
use meridian_api::token::{CreatedToken, NewToken, RevokedToken, TokenList};
use meridian_core::node::{AtomicBatch, Reply, Request};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum number of tokens. At the limit expired ones are deleted. If none has expired, a new one
/// is 409 `token_conflict`.
const TOKENS_MAX: usize = 1_000;
/// Maximum number of ended tokens that one change deletes. Later changes delete the others.
const DELETIONS_MAX: usize = 100;
/// Maximum time for a change to be durable here. Then its outcome is unknown.
const WRITE_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum time for another member to confirm a change. Then the answer names the member.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(2);
/// Time between two questions to a member that does not have a change yet.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(10);

impl Access {
    /// Creates a token, and waits until the connected members know it.
    ///
    /// # Errors
    /// 400 for invalid rights, and 409 if the name is in use or
    /// there are too many tokens.
    pub async fn create(&self, caller: &Caller, new: &NewToken) -> Result<CreatedToken, Denial> {
        caller.may(Right::Admin)?;
        let (rights, ttl_ms) = check_new(new)?;
        let mut created = CreatedToken::default();
        created.token = draw_secret()?;
        let subject = serde_json::to_string(new).expect("a token is plain data");
        let store = async {
            let _changing = self.changing.lock().await;
            // A request that was sent slowly must not outlive its token.
            self.recheck(caller)?;
            let deletions = self.make_room(&new.name)?;
            let now = self.node.cluster_time();
            let grant = Grant {
                name: new.name.clone(),
                hash: SecretHash::of(created.token.as_bytes()),
                rights,
                expires_ms: ttl_ms.map(|ttl_ms| now.0 + ttl_ms),
                revocations: self.revocations(&new.name)?,
                used_until_ns: 0.into(),
            };
            self.write(table::store(&grant), deletions).await.map(|()| grant.listed(now))
        };
        created.listed = audit::act(caller, "create token", &subject, store).await?;
        created.unconfirmed = self.unconfirmed().await;
        Ok(created)
    }

    /// Returns the tokens that are not revoked.
    ///
    /// # Errors
    /// 503 if this node cannot tell.
    pub fn list(&self, caller: &Caller) -> Result<TokenList, Denial> {
        caller.may(Right::Admin)?;
        let now = self.node.cluster_time();
        let mut list = TokenList::default();
        list.tokens = self.table()?.grants.values().map(|grant| grant.listed(now)).collect();
        list.tokens.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(list)
    }

    /// Revokes the tokens of a name, and waits until the connected members know that.
    ///
    /// # Errors
    /// 404 if this node has no token of the name, and no revocation.
    pub async fn revoke(&self, caller: &Caller, name: &str) -> Result<RevokedToken, Denial> {
        caller.may(Right::Admin)?;
        check_name(name)?;
        let revoke = async {
            let _changing = self.changing.lock().await;
            self.recheck(caller)?;
            let tokens = Arc::clone(&*self.table()?);
            let named = tokens.grants.values().filter(|grant| grant.name == name);
            let deletions: Vec<Request> = named.map(|grant| table::delete(grant)).collect();
            if deletions.is_empty() && self.revocations(name)? == 0 {
                let detail = format!("no token has the name `{name}`: `meridian token list` shows the names");
                return Err(Denial::new(Code::TokenNotFound, detail));
            }
            self.write(table::revoke(name, 1), deletions).await
        };
        audit::act(caller, "revoke token", name, revoke).await?;
        let mut revoked = RevokedToken::default();
        revoked.name = name.into();
        revoked.unconfirmed = self.unconfirmed().await;
        Ok(revoked)
    }

    /// Checks that a token can be created. Returns the deletions of ended tokens that go with it.
    pub(super) fn make_room(&self, name: &str) -> Result<Vec<Request>, Denial> {
        let tokens = self.table()?;
        let now = self.node.cluster_time();
        let (expired, valid): (Vec<&Grant>, Vec<&Grant>) =
            tokens.grants.values().map(Arc::as_ref).partition(|grant| grant.has_expired(now));
        if valid.iter().any(|grant| grant.name == name) {
            let detail = format!("a token has the name `{name}` already: revoke it, or use another name");
            return Err(Denial::new(Code::TokenConflict, detail));
        }
        if valid.len() >= TOKENS_MAX {
            let detail = format!("too many tokens: the limit is {TOKENS_MAX}. Revoke some");
            return Err(Denial::new(Code::TokenConflict, detail));
        }
        let is_full = tokens.grants.len() >= TOKENS_MAX;
        let replaced = expired.into_iter().filter(|grant| is_full || grant.name == name);
        Ok(replaced.chain(&tokens.void).map(table::delete).collect())
    }

    pub(super) fn revocations(&self, name: &str) -> Result<i128, Denial> {
        self.node.read_published(|published| table::revocations(published, name)).map_err(unreadable)
    }

    /// Applies a change and some deletions in one delta.
    pub(super) async fn write(&self, change: Request, deletions: Vec<Request>) -> Result<(), Denial> {
        let requests = deletions.into_iter().take(DELETIONS_MAX).chain([change]).collect();
        let batch = AtomicBatch::new(self.node.published().replicas.count(), requests);
        let reply = self.node.batch(batch.expect("the keys differ, and are in the system shard"));
        Err(match timeout(WRITE_TIME_MAX, reply).await {
            Ok(Ok(Reply::Refused(refusal) | Reply::BatchRefused { refusal, .. })) => {
                Denial::new(Code::NotReady, refusal.to_string())
            }
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(RequestError::Full | RequestError::Stopped)) => Denial::new(
                Code::NotReady,
                "the node is overloaded or stopping: try again, or use another node",
            ),
            Ok(Err(RequestError::Unknown)) | Err(_) => Denial::new(
                Code::OutcomeUnknown,
                "the node does not answer: list the tokens to see the outcome",
            ),
        })
    }

    /// Waits until the connected members have this node's changes on disk. Returns the names of
    /// all members that have not confirmed that.
    async fn unconfirmed(&self) -> Vec<String> {
        let wanted = &self.node.published().replicas.system().vector.expanded();
        let shard = self.node.published().replicas.count().system();
        let confirms = move |node| async move {
            while let Ok(replicas) = self.peers.vectors(node, CONFIRM_TIME_MAX).await {
                if replicas.get(shard).is_some_and(|system| system.vector.includes(wanted)) {
                    return true;
                }
                sleep(CONFIRM_INTERVAL).await;
            }
            false
        };
        let asked = self.peers.view().into_iter().map(|PeerView { member, .. }| async move {
            let node = member.node();
            let is_other = node != self.peers.own() && !self.node.membership().is_removed(node);
            (is_other && timeout(CONFIRM_TIME_MAX, confirms(node)).await != Ok(true)).then_some(member.name)
        });
        let mut names: Vec<String> = join_all(asked).await.into_iter().flatten().collect();
        names.sort();
        names
    }
}
