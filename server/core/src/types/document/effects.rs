//! Turning the changes of a document into the effects of a delta.

use super::draft::{NewRegister, PlaceChanges, RemovalScope};
use crate::base::hlc::Hlc;
use crate::base::name::ContentType;
use crate::base::path::Path;
use crate::base::planted::{Bug, Planted};
use crate::causal::cell::{Blob, Head, Register, SlotUnit};
use crate::causal::context::Context;
use crate::causal::delta::{self, Effect};
use crate::types::counter::Slots;
use crate::types::map::{self, ResetLimit};
use crate::types::{Failure, Stamp, Target, View, head_if_missing, register};
use alloc::vec::Vec;

/// Returns the effects of some changes. `stored` has the hidden rows too.
pub(super) fn effects(
    changes: &PlaceChanges,
    (target, stored): (&Target<'_>, View<'_>),
    context: Option<&Context>,
    stamp: Stamp,
    planted: Planted,
) -> Result<Vec<(Path, Effect)>, Failure> {
    let (mut effects, resets) = (Vec::new(), &mut ResetLimit::default());
    let context_at = |at: &Path| context.filter(|_| changes.removal_of(at) != Some(RemovalScope::All));
    for at in changes.removed.keys() {
        if !planted.has(Bug::GrownSlotStays) {
            map::check_undivided(stored.at(at), context_at(at))?;
        }
        effects.append(&mut map::removal(stored.at(at), context_at(at), resets)?);
    }
    for (at, new) in &changes.registers {
        let (content_type, value) = (ContentType::JSON, new.as_str().into());
        let put = if matches!(new, NewRegister::Implied(_)) && !planted.has(Bug::ImpliedObjectWins) {
            let register = Register { hlc: Hlc(0), content_type, value };
            Effect::Head { kills: Vec::new(), put: Some(Head::Register(register).into()) }
        } else {
            register::put(&stored.at(at).head()?, context_at(at), Blob { content_type, value }, stamp.hlc)?
        };
        effects.push((at.clone(), put));
    }
    for (at, amount) in &changes.increments {
        let mut slots = Slots::read(target.view.at(at))?;
        if changes.removal_of(at).is_some() {
            // The removal has made the effect of this reset.
            slots.reset(context_at(at));
        }
        let added = slots.add(stamp, amount.0, SlotUnit::Fine)?;
        effects.extend(added.map(|effect| (at.clone(), effect)));
    }
    if effects.iter().any(|(_, effect)| effect.adds()) {
        effects.extend(head_if_missing(&target.head, Head::Json).map(|head| (Path::default(), head)));
    }
    delta::sort(&mut effects);
    Ok(effects)
}
