//! Access tokens in backups. A backup has the hashes of their secrets, as the nodes do.

use super::access::Access;
use super::audit;
use super::caller::{Caller, Right};
use super::denial::Denial;
use super::grant::{Grant, check_name, check_rate};
use super::table;
use crate::saved::line::raw;
use meridian_api::backup::RestoredToken;
use meridian_api::error::Code;
use serde_json::value::RawValue;

impl Access {
    /// Returns the tokens that are not revoked, as they are stored.
    ///
    /// # Errors
    /// There are some, and the caller is no administrator. 503 if this node cannot tell.
    pub(crate) fn stored(&self, caller: &Caller) -> Result<Vec<Box<RawValue>>, Denial> {
        let table = self.table()?;
        if !table.grants.is_empty() {
            caller.may(Right::Admin)?;
        }
        let mut grants: Vec<_> = table.grants.values().collect();
        grants.sort_by_key(|grant| &grant.name);
        Ok(grants.into_iter().map(|grant| raw(&**grant)).collect())
    }

    /// Brings a token of a backup back, unless this cluster knows that it has ended, or has another
    /// one of its name.
    ///
    /// # Errors
    /// 400 if it is no stored token, and 409 if there are too many tokens.
    pub(crate) async fn restore(&self, caller: &Caller, stored: &[u8]) -> Result<RestoredToken, Denial> {
        caller.may(Right::Admin)?;
        let invalid =
            |cause: String| Denial::new(Code::BodyInvalid, format!("not a token of a backup: {cause}"));
        let grant: Grant = serde_json::from_slice(stored).map_err(|error| invalid(error.to_string()))?;
        check_name(&grant.name)?;
        check_rate(grant.rights.rate)?;
        let revocations =
            u32::try_from(grant.revocations).map_err(|_| invalid("invalid `revocations`".into()))?;
        let store = async {
            let _changing = self.changing.lock().await;
            self.recheck(caller)?;
            let (now, tokens) = (self.node.cluster_time(), self.table()?.clone());
            let lacking = i128::from(revocations) - self.revocations(&grant.name)?;
            if lacking < 0 {
                return Ok(Some("its name was revoked in this cluster"));
            } else if grant.has_expired(now) {
                return Ok(Some("it has expired"));
            } else if tokens.grants.contains_key(&grant.hash) {
                return Ok(None);
            } else if tokens.grants.values().any(|other| other.name == grant.name && !other.has_expired(now))
            {
                return Ok(Some("another token has its name"));
            }
            // With the earlier revocations counted here too, no restore can undo a later one.
            let mut others =
                Vec::from_iter((lacking > 0).then(|| table::revoke(&grant.name, lacking as i64)));
            others.extend(self.make_room(&grant.name)?);
            self.write(table::store(&grant), others).await.map(|()| None)
        };
        let mut restored = RestoredToken::default();
        restored.skipped = audit::act(caller, "restore token", &grant.name, store).await?.map(String::from);
        restored.name = grant.name;
        Ok(restored)
    }
}
