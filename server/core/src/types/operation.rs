//! The properties of a write, and the types that it fits.

use super::counter::CounterOp;
use super::document::{self, JsonAction, JsonOp};
use super::flag::FlagOp;
use super::list::ListOp;
use super::map::FieldWrite;
use super::set::SetOp;
use super::sorted::SortedOp;
use super::stream::StreamOp;
use super::{Refusal, Write};
use crate::base::name::Member;
use crate::base::path::Path;
use crate::causal::cell::Type;
use crate::value::decimal::Decimal;
use crate::value::item_id::End;
use crate::value::json::{Json, JsonKind};
use crate::value::sketch::Sketch;
use alloc::vec::Vec;

impl Write {
    /// Returns the number of operations and of members in them.
    pub fn size(&self) -> usize {
        match self {
            Write::Put { .. } | Write::Delete | Write::Touch | Write::Distinct { .. } => 1,
            Write::Counter(ops) => ops.len(),
            Write::Set(ops) => ops.iter().map(SetOp::size).sum(),
            Write::Flag(ops) => ops.len(),
            Write::Observe(numbers) => numbers.len(),
            Write::Map(ops) => ops.iter().map(|op| op.write.size()).sum(),
            Write::Sorted(ops) => ops.len(),
            Write::List(ops) => ops.len(),
            Write::Stream(ops) => ops.len(),
            Write::Json(ops) => ops.iter().map(JsonOp::size).sum(),
        }
    }

    /// True if the write is one that only a [flat](Type::is_flat) type takes.
    pub fn is_flat(&self) -> bool {
        self.default_type().is_some_and(Type::is_flat)
    }

    /// True if the write takes an item from a list, and so shows its value.
    pub fn pops(&self) -> bool {
        matches!(self, Write::List(ops) if ops.iter().any(|op| matches!(op, ListOp::Pop(_))))
    }

    /// True if each node that takes the write may add an element of its own.
    pub fn adds_element(&self) -> bool {
        match self {
            Write::List(ops) => ops.iter().any(|op| matches!(op, ListOp::Push(..) | ListOp::Insert(..))),
            Write::Stream(ops) => ops.iter().any(|op| matches!(op, StreamOp::Append(..))),
            Write::Json(ops) => ops.iter().any(|op| {
                matches!(op.action, JsonAction::Push(_) | JsonAction::Insert(..) | JsonAction::Update(_))
            }),
            _ => false,
        }
    }

    /// True if the attempts of the write at two nodes cannot be merged into one. `key_type` is
    /// `None` if it is not known.
    pub fn needs_pin(&self, key_type: Option<Type>) -> bool {
        let may_be = |wanted| key_type.is_none_or(|is| is == wanted);
        match self {
            Write::Counter(_) => may_be(Type::Bounded),
            Write::Json(_) | Write::Map(_) if self.may_name_item() => may_be(Type::Json),
            _ => self.adds_element(),
        }
    }

    /// True if a step of a path may be the index of an item in a document's array.
    pub fn may_name_item(&self) -> bool {
        let is_index = |step: &[u8]| str::from_utf8(step).is_ok_and(|step| step.parse::<isize>().is_ok());
        match self {
            Write::Json(ops) => ops.iter().flat_map(|op| &op.path).any(|step| is_index(step.text.as_bytes())),
            Write::Map(ops) => {
                ops.iter().flat_map(|op| op.path.fields()).any(|step| is_index(step.as_bytes()))
            }
            _ => false,
        }
    }

    /// Iterates over the values of the items, entries and documents that the write stores.
    pub fn element_values(&self) -> impl Iterator<Item = &[u8]> {
        let items = if let Write::List(ops) = self { &ops[..] } else { &[] };
        let entries = if let Write::Stream(ops) = self { &ops[..] } else { &[] };
        let places = if let Write::Json(ops) = self { &ops[..] } else { &[] };
        let texts = places.iter().filter_map(|op| Some(op.value()?.as_str().as_bytes()));
        items.iter().filter_map(ListOp::value).chain(entries.iter().filter_map(StreamOp::value)).chain(texts)
    }

    /// Returns the write as one of another type, if that type has operations of the same names.
    pub fn as_type(&self, key_type: Type) -> Option<Write> {
        match (self, key_type) {
            (Write::Set(ops), Type::Sorted) => SortedOp::of_removals(ops).map(Write::Sorted),
            (Write::Set(ops), Type::Distinct) => {
                let lists =
                    ops.iter().map(|op| if let SetOp::Add(members) = op { Some(members) } else { None });
                let members = lists.collect::<Option<Vec<_>>>()?.into_iter().flatten();
                Some(Write::Distinct { added: Sketch::of(members.map(Member::as_bytes)), estimates: true })
            }
            (Write::List(ops), Type::Stream) => {
                let trim = |op: &ListOp| {
                    if let ListOp::Trim(End::Front, length) = op { Some(*length) } else { None }
                };
                ops.iter().map(|op| trim(op).map(StreamOp::Trim)).collect::<Option<_>>().map(Write::Stream)
            }
            _ => None,
        }
    }

    /// Returns the write as operations on a document, at a path.
    ///
    /// # Errors
    /// A value or a name is not JSON, or documents lack the operation.
    pub fn on_document(&self, path: &Path) -> Result<Vec<JsonOp>, Refusal> {
        let action = match self {
            Write::Json(ops) => return Ok(ops.clone()),
            Write::Map(ops) if ops.iter().all(|op| op.named.is_none_or(|named| named == Type::Json)) => {
                let all: Result<Vec<_>, _> = ops.iter().map(|op| op.write.on_document(&op.path)).collect();
                return Ok(all?.into_iter().flatten().collect());
            }
            Write::Put { value, .. } => JsonAction::Set(Json::parse(value)?),
            Write::Delete => JsonAction::Remove,
            Write::Counter(ops) if self.fits(Type::Bounded) => {
                JsonAction::Increment(Decimal::of_whole(ops.iter().map(|op| op.amount()).sum()))
            }
            _ => return Err(Refusal::WrongType { is: Type::Json }),
        };
        let steps = document::steps(path).ok_or(Refusal::NoPlace)?;
        Ok([JsonOp { path: steps.into_iter().map(Into::into).collect(), action }].into())
    }

    /// True if the write has a [`CounterOp::Fraction`].
    pub fn has_fraction(&self) -> bool {
        match self {
            Write::Counter(ops) => ops.iter().any(|op| matches!(op, CounterOp::Fraction(_))),
            Write::Map(ops) => ops.iter().any(|op| op.write.has_fraction()),
            _ => false,
        }
    }

    /// True if the write may delete an unlimited number of rows.
    pub(crate) fn removes_ranges(&self) -> bool {
        match self {
            Write::Delete | Write::Json(_) => true,
            Write::Set(ops) => ops.contains(&SetOp::Clear),
            Write::Sorted(ops) => ops.contains(&SortedOp::Clear),
            Write::Map(ops) => ops.iter().any(|op| op.write.removes_ranges()),
            _ => false,
        }
    }

    /// True if the write only removes. It then creates no key.
    pub fn only_removes(&self) -> bool {
        match self {
            Write::Delete => true,
            Write::Counter(ops) => ops.iter().all(|op| *op == CounterOp::Reset),
            Write::Set(ops) => ops.iter().all(|op| !matches!(op, SetOp::Add(_))),
            Write::Flag(ops) => ops.iter().all(|op| *op == FlagOp::Disable),
            Write::Sorted(ops) => ops
                .iter()
                .all(|op| matches!(op, SortedOp::Remove(_) | SortedOp::Clear | SortedOp::WipeRanks(..))),
            Write::List(ops) => ops.iter().all(|op| op.value().is_none()),
            Write::Json(ops) => ops.iter().all(|op| op.action == JsonAction::Remove),
            Write::Stream(ops) => ops
                .iter()
                .all(|op| matches!(op, StreamOp::Remove(_) | StreamOp::Trim(_) | StreamOp::Forget(_))),
            Write::Put { .. } | Write::Observe(_) | Write::Map(_) | Write::Touch | Write::Distinct { .. } => {
                false
            }
        }
    }

    /// True if the write only removes from a key or its fields, or only sets the time at which the
    /// key is removed. A nearly full disk takes it. A patch of nulls may create empty objects.
    pub fn is_removal(&self) -> bool {
        match self {
            Write::Map(ops) => ops.iter().all(|op| op.write.is_removal()),
            Write::Flag(_) => false,
            Write::Touch => true,
            Write::Json(ops) => ops.iter().all(|op| match &op.action {
                JsonAction::Merge(patch) => has_only_nulls(patch),
                action => *action == JsonAction::Remove,
            }),
            write => write.only_removes(),
        }
    }

    /// True if the write deletes fields of the key's own map, and does nothing else.
    pub(crate) fn deletes_only_fields(&self) -> bool {
        let deletes_field = |op: &FieldWrite| op.write == Write::Delete && op.path.fields().len() == 1;
        matches!(self, Write::Map(ops) if ops.iter().all(deletes_field))
    }

    /// True if the type supports this operation. All types support DELETE and an expiry time.
    pub fn fits(&self, key_type: Type) -> bool {
        match self {
            Write::Put { .. } => matches!(key_type, Type::Register | Type::Multi | Type::Json),
            Write::Map(_) => matches!(key_type, Type::Map | Type::Json),
            Write::Counter(ops) if key_type == Type::Bounded => {
                ops.iter().all(|op| matches!(op, CounterOp::Increment(_)))
            }
            Write::Delete | Write::Touch => true,
            Write::Set(ops) if key_type == Type::List => ops.iter().all(|op| *op == SetOp::Clear),
            Write::Observe(_) => matches!(key_type, Type::Max | Type::Min),
            write => write.default_type() == Some(key_type) || write.as_type(key_type).is_some(),
        }
    }

    /// Returns the type of a key that this write creates, unless the client or the bucket's policy
    /// names one. DELETE and a change of the expiry time create none.
    pub fn default_type(&self) -> Option<Type> {
        match self {
            Write::Put { .. } => Some(Type::Register),
            Write::Delete | Write::Touch => None,
            Write::Counter(_) => Some(Type::Counter),
            Write::Set(_) => Some(Type::Set),
            Write::Flag(_) => Some(Type::Flag),
            Write::Observe(_) => Some(Type::Max),
            Write::Map(_) => Some(Type::Map),
            Write::Sorted(_) => Some(Type::Sorted),
            Write::List(_) => Some(Type::List),
            Write::Stream(_) => Some(Type::Stream),
            Write::Distinct { .. } => Some(Type::Distinct),
            Write::Json(_) => Some(Type::Json),
        }
    }
}

/// True if each member of an object is null, or such an object.
fn has_only_nulls(patch: &Json) -> bool {
    let mut pairs = patch.tokens().zip(patch.tokens().skip(1));
    patch.kind() == JsonKind::Object
        && pairs.all(|pair| match pair {
            (":", value) => matches!(value, "n" | "{"),
            pair => pair != ("{", "}"),
        })
}
