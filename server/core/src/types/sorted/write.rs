//! Turning the operations on a sorted set into effects.

use super::member::{members_from, score, sum, winner};
use super::ranking::Ranking;
use super::{SortedChange, SortedOp};
use crate::base::hlc::Hlc;
use crate::base::id::Dot;
use crate::base::name::ContentType;
use crate::base::path::Path;
use crate::base::planted::{Bug, Planted};
use crate::causal::cell::{Cell, Head, Register, Sibling, SlotUnit, VALUE_BYTES_MAX};
use crate::causal::context::Context;
use crate::causal::delta::{self, Effect};
use crate::store::storage::StorageError;
use crate::types::counter::Slots;
use crate::types::set::SetChange;
use crate::types::{
    Failure, Refusal, Stamp, Target, View, head_if_missing, partial_context, register, removes_dot,
};
use crate::value::decimal::Decimal;
use crate::value::score::{Keep, NAMED_BYTES_MAX, Score, ScoreText, name_of};
use alloc::collections::btree_map::{BTreeMap, Entry};
use alloc::vec::Vec;

/// Maximum number of members that a clear with a context counts.
const COUNTED_MAX: usize = 10_000;

/// Turns the operations of one write into effects. The caller adds those of a
/// [`SortedOp::Clear`], which are a deletion of all members.
pub(crate) fn update(
    Target { view, head, context, .. }: &Target<'_>,
    ops: &[SortedOp],
    stamp: Stamp,
    planted: Planted,
) -> Result<(Vec<(Path, Effect)>, SortedChange), Failure> {
    let clear = ops.iter().rposition(|op| *op == SortedOp::Clear);
    let mut change = if clear.is_some() { cleared(*view, *context)? } else { SetChange::default() };
    let mut edits = BTreeMap::new();
    let mut score = None;
    for op in &ops[clear.map_or(0, |at| at + 1)..] {
        let Some(member) = op.member() else { continue };
        let edit = match edits.entry(member) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(MemberEdit::read(*view, member, clear.map(|_| *context))?),
        };
        edit.apply(op, *context, planted)?;
        score = edit.score().filter(|_| ops.len() == 1 && !matches!(op, SortedOp::Remove(_)));
    }
    let mut effects = Vec::new();
    for edit in edits.into_values() {
        let exists = edit.score().is_some();
        change.added += u64::from(exists && !edit.existed);
        change.removed += u64::from(edit.existed && !exists);
        edit.finish(stamp, &mut effects);
    }
    if effects.iter().any(|(_, effect)| effect.adds()) {
        effects.extend(head_if_missing(head, Head::Sorted).map(|head| (Path::default(), head)));
    }
    delta::sort(&mut effects);
    Ok((effects, SortedChange { change, score }))
}

/// Returns the result of a write that was applied before.
pub(crate) fn present(view: View<'_>, ops: &[SortedOp]) -> Result<SortedChange, StorageError> {
    let score = match ops {
        [SortedOp::Score(member, ..) | SortedOp::Increment(member, _)] => score(view, member)?,
        _ => None,
    };
    Ok(SortedChange { score, ..SortedChange::default() })
}

/// Counts the members that a clear removes.
fn cleared(view: View<'_>, context: Option<&Context>) -> Result<SetChange, StorageError> {
    if partial_context(view, context).is_none() {
        return Ok(SetChange { removed: Ranking::open(view)?.count(), ..SetChange::default() });
    }
    let (members, next) = members_from(view, &[], COUNTED_MAX)?;
    let mut change = SetChange { more: next.is_some(), ..SetChange::default() };
    for scored in &members {
        change.removed += u64::from(!MemberEdit::read(view, &scored.member, Some(context))?.existed);
    }
    Ok(change)
}

/// A member while the operations of a write change it.
struct MemberEdit<'a> {
    member: &'a [u8],
    path: Path,
    /// The siblings and the slots that the operations so far leave.
    head: Cell<Sibling>,
    slots: Slots,
    /// The highest timestamp that the head had.
    hlc: Hlc,
    existed: bool,
    kills: Vec<Dot>,
    resets: Vec<Effect>,
    put: Option<ScoreText<'a>>,
    amount: Option<Decimal>,
}

impl<'a> MemberEdit<'a> {
    /// Reads a member. `clear` has the context of a clear that precedes its operations.
    fn read(view: View<'_>, member: &'a [u8], clear: Option<Option<&Context>>) -> Result<Self, StorageError> {
        let path = Path::ranked(name_of(member));
        let head = view.at(&path).head()?;
        let mut slots = Slots::read(view.at(&path))?;
        if slots.value() != 0 {
            slots = Slots::read_for_reset(view.at(&path))?;
        }
        let hlc = register::winner(&head).map(|(_, register)| register.hlc).unwrap_or_default();
        let (kills, resets) = (Vec::new(), Vec::new());
        let mut edit = MemberEdit {
            member,
            path,
            head,
            slots,
            hlc,
            existed: false,
            kills,
            resets,
            put: None,
            amount: None,
        };
        clear.into_iter().for_each(|context| edit.remove(context));
        edit.existed = edit.score().is_some();
        Ok(edit)
    }

    fn base(&self) -> Option<Score> {
        self.put.or_else(|| Some(winner(&self.head)?.1)).map(|text| text.score)
    }

    fn increments(&self) -> Option<Decimal> {
        self.slots.decimal().into_iter().chain(self.amount).reduce(Decimal::plus)
    }

    fn score(&self) -> Option<Score> {
        sum(self.base(), self.increments())
    }

    fn apply(&mut self, op: &SortedOp, context: Option<&Context>, planted: Planted) -> Result<(), Refusal> {
        if self.member.len() > VALUE_BYTES_MAX {
            return Err(Refusal::ValueTooLarge);
        }
        let present = self.score();
        let before = present.unwrap_or(Score::ZERO).get();
        match *op {
            SortedOp::Score(_, score, Some(keep)) if present.is_some_and(|it| keep.of(it, score) == it) => {}
            SortedOp::Score(_, score, _) if planted.has(Bug::ScoreKeepsIncrements) => {
                let slots = core::mem::take(&mut self.slots);
                self.set(score, None);
                self.slots = slots;
            }
            SortedOp::Score(_, score, keep) => {
                self.set(score, keep.filter(|_| !planted.has(Bug::LaterScoreWins)));
            }
            SortedOp::Advance(_, to) if planted.has(Bug::IncrementSetsScore) => self.set(to, None),
            SortedOp::Advance(_, to) if planted.has(Bug::IncrementUnrounded) => {
                self.add(Decimal::of_float(to.get() - before), to);
            }
            SortedOp::Advance(_, to) => {
                let present = Decimal::of_float(self.base().unwrap_or(Score::ZERO).get());
                let present = present.map(|base| base.plus(self.increments().unwrap_or_default()));
                let amount = Decimal::of_float(to.get()).zip(present);
                self.add(amount.map(|(to, present)| Decimal(to.0.saturating_sub(present.0))), to);
            }
            SortedOp::Increment(_, by) => {
                let to = Score::new(before + by.get()).ok_or(Refusal::ScoreUndefined)?;
                self.add(Decimal::of_float(by.get()), to);
            }
            SortedOp::Remove(_) | SortedOp::Clear | SortedOp::WipeRanks(..) => self.remove(context),
        }
        Ok(())
    }

    fn remove(&mut self, context: Option<&Context>) {
        self.kills.extend(self.head.take(|dot, _| removes_dot(context, dot)).dots());
        self.resets.extend(self.slots.reset(context));
        (self.put, self.amount) = (None, None);
    }

    fn set(&mut self, score: Score, keep: Option<Keep>) {
        let is_again =
            self.score() == Some(score) && self.put.is_none_or(|put| put.is_again) && self.amount.is_none();
        self.remove(None);
        let rest = self.member.get(NAMED_BYTES_MAX..).unwrap_or_default();
        self.put = Some(ScoreText { score, keep, is_again, rest });
    }

    /// Adds an amount that takes the member to about `to`, or sets that score if no slot can.
    fn add(&mut self, amount: Option<Decimal>, to: Score) {
        let is_small = |number: f64| number.abs() <= SLOT_SCORE_MAX;
        let fits = |amount: &Decimal| {
            let sums = [*amount, self.increments().unwrap_or_default().plus(*amount)];
            self.member.len() <= NAMED_BYTES_MAX
                && is_small(to.get())
                && sums.iter().all(|it| it.0.unsigned_abs() <= SLOT_SUM_MAX)
        };
        match amount.filter(fits) {
            Some(Decimal(0)) if self.score().is_some() => {}
            Some(amount) => self.amount = Some(self.amount.unwrap_or_default().plus(amount)),
            None => self.set(to, None),
        }
    }

    /// Appends the effects of all operations.
    fn finish(mut self, stamp: Stamp, effects: &mut Vec<(Path, Effect)>) {
        let mut own = Vec::new();
        if let (Some(amount), Some(score)) = (self.amount, self.score()) {
            own.extend(self.slots.drop_spent(stamp));
            match self.slots.increment(stamp, amount.0, SlotUnit::Fine) {
                Ok(increment) => own.push(increment),
                // The slot is full, as others hold opposite amounts.
                Err(_) => self.set(score, None),
            }
        }
        let put = self.put.map(|text| {
            let content_type = ContentType::TEXT_UTF8;
            Head::Register(Register { hlc: stamp.hlc.above(self.hlc), content_type, value: text.to_bytes() })
                .into()
        });
        self.kills.sort_unstable();
        own.extend(
            (put.is_some() || !self.kills.is_empty()).then_some(Effect::Head { kills: self.kills, put }),
        );
        let mut own = own.into_iter().map(|effect| (self.path.clone(), effect)).collect();
        delta::merge(&mut own, self.resets.into_iter().map(|effect| (self.path.clone(), effect)));
        effects.append(&mut own);
    }
}

/// The highest score that increments reach, and the same in the unit of a fine slot.
const SLOT_SCORE_MAX: f64 = 9e18;
const SLOT_SUM_MAX: u128 = 9 * 10_u128.pow(35);
