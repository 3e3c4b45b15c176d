//! The properties of a write, and the types that it fits.

use super::Write;
use super::counter::CounterOp;
use super::flag::FlagOp;
use super::map::FieldWrite;
use super::set::SetOp;
use super::sorted::SortedOp;
use crate::cell::Type;

impl Write {
    /// Returns the number of operations and of members in them.
    pub fn size(&self) -> usize {
        match self {
            Write::Put { .. } | Write::Delete | Write::Touch => 1,
            Write::Counter(ops) => ops.len(),
            Write::Set(ops) => ops.iter().map(SetOp::size).sum(),
            Write::Flag(ops) => ops.len(),
            Write::Observe(numbers) => numbers.len(),
            Write::Map(ops) => ops.iter().map(|op| op.write.size()).sum(),
            Write::Sorted(ops) => ops.len(),
        }
    }

    /// True if the write is refused until the version switch.
    pub(crate) fn needs_switch(&self) -> bool {
        match self {
            Write::Map(ops) => ops.iter().any(|op| op.named == Some(Type::Sorted) || op.write.needs_switch()),
            write => matches!(write, Write::Sorted(_)) || write.has_fraction(),
        }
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
            Write::Delete => true,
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
            Write::Sorted(ops) => ops.iter().all(|op| matches!(op, SortedOp::Remove(_) | SortedOp::Clear)),
            Write::Put { .. } | Write::Observe(_) | Write::Map(_) | Write::Touch => false,
        }
    }

    /// True if the write only removes from a key or its fields, or only sets the time at which the
    /// key is removed. A nearly full disk takes it.
    pub fn is_removal(&self) -> bool {
        match self {
            Write::Map(ops) => ops.iter().all(|op| op.write.is_removal()),
            Write::Flag(_) => false,
            Write::Touch => true,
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
            Write::Put { .. } => matches!(key_type, Type::Register | Type::Multi),
            Write::Delete | Write::Touch => true,
            Write::Counter(_) => key_type == Type::Counter,
            Write::Set(_) => key_type == Type::Set || key_type == Type::Sorted && self.only_removes(),
            Write::Sorted(_) => key_type == Type::Sorted,
            Write::Flag(_) => key_type == Type::Flag,
            Write::Observe(_) => matches!(key_type, Type::Max | Type::Min),
            Write::Map(_) => key_type == Type::Map,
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
        }
    }
}
