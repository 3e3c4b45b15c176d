//! The rules for writes to a key that is a bounded counter, or becomes one.

use super::{DefaultTtl, Existing, WriteRequest};
use crate::base::expiry::Lifetime;
use crate::base::path::Path;
use crate::causal::cell::{Head, Type};
use crate::causal::delta::Effect;
use crate::types::bounded::Rights;
use crate::types::counter::CounterOp;
use crate::types::{Failure, Refusal, Stamp, Written, head_if_missing};
use alloc::vec::Vec;

impl Existing<'_> {
    /// Returns the effects of increments. Only their sum must leave the counter at zero or above.
    pub(super) fn change_bounded(
        &self,
        ops: &[CounterOp],
        stamp: Stamp,
    ) -> Result<(Vec<(Path, Effect)>, Written), Failure> {
        let rights = Rights::read(self.target.view)?;
        let (mut effects, value) =
            rights.add(&(self.owners)(&rights), ops.iter().map(|op| op.amount()).sum(), stamp)?;
        effects.splice(
            0..0,
            head_if_missing(&self.target.head, Head::Bounded).map(|head| (Path::default(), head)),
        );
        Ok((effects, Written::Bounded(value)))
    }

    /// Refuses the deletion of a counter unless this node has all rights to it.
    pub(super) fn check_bounded_deletion(&self) -> Result<(), Failure> {
        if self.target.context.is_some() {
            return Err(Refusal::BoundedTakesNo("context: it is deleted as a whole").into());
        }
        let rights = Rights::read(self.target.view)?;
        Ok(rights.check_all_owned(&(self.owners)(&rights))?)
    }

    /// Returns the default time to live of a write. A bounded counter has none: each node would
    /// stop selling by its own clock.
    pub(super) fn allowed_ttl(
        &self,
        request: &WriteRequest,
        key_type: Option<Type>,
        default: DefaultTtl,
    ) -> Result<DefaultTtl, Refusal> {
        let is_replaced = self.target.view.is_plain && key_type == Some(Type::Register);
        match request.lifetime {
            _ if is_replaced || key_type != Some(Type::Bounded) && !self.types.contains(&Type::Bounded) => {
                Ok(default)
            }
            Lifetime::Ttl(_) | Lifetime::Keep(Some(_)) => {
                Err(Refusal::BoundedTakesNo("time to live: delete it instead"))
            }
            Lifetime::Usual | Lifetime::Unlimited | Lifetime::Keep(None) => Ok(Ok(None)),
        }
    }
}
