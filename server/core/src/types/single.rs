//! A [plain](super::plain) key or field as the one type and value that it shows.

use super::counter::Slots;
use super::plain::{self, Number};
use super::{Value, View, register};
use crate::base::name::ContentType;
use crate::causal::cell::{Cell, Sibling, Type};
use crate::store::storage::StorageError;
use alloc::string::ToString as _;
use alloc::vec::Vec;

/// Reduces the types of a key to the one that it shows: a string, or else the first collection
/// with content. A reader who names another stored type gets them all.
pub(crate) fn key_types(
    view: View<'_>,
    head: &Cell<Sibling>,
    types: Vec<Type>,
    named: Option<Type>,
) -> Result<Vec<Type>, StorageError> {
    if !view.is_plain {
        return Ok(types);
    }
    let types = field_types(head, types, named);
    if types.len() < 2 || named.is_some() {
        return Ok(types);
    }
    let first = view.parts()?.collections().find(|is| types.contains(is));
    let empty = if types.contains(&Type::Map) { Type::Map } else { types[0] };
    let other = || types.iter().copied().find(|is| is.is_value());
    Ok(alloc::vec![first.or_else(other).unwrap_or(empty)])
}

/// Reduces the types of a plain field or key to one, if it has a string. A number can be read as a
/// register and as a counter.
pub(crate) fn field_types(head: &Cell<Sibling>, types: Vec<Type>, named: Option<Type>) -> Vec<Type> {
    let shown = match named {
        _ if !types.iter().copied().any(plain::is_string) => return types,
        Some(Type::Register) => Type::Register,
        Some(Type::Counter) if plain::base(head).is_some() => Type::Counter,
        Some(other) if other != Type::Counter && types.contains(&other) => return types,
        _ if types.contains(&Type::Register) => Type::Register,
        _ => Type::Counter,
    };
    alloc::vec![shown]
}

/// Returns a plain string as a register or as a counter. A number with a fraction is a register.
pub(crate) fn string(head: &Cell<Sibling>, shown: Type, slots: &Slots) -> Value {
    let register = register::winner(head).map(|(_, register)| register);
    let content_type = || register.map_or(ContentType::JSON, |register| register.content_type.clone());
    let bytes = match plain::number(head, slots) {
        Some(Number::Whole(sum)) if shown == Type::Counter => return Value::Counter(sum),
        Some(number) => number.to_string().into_bytes(),
        None => register.map(|register| register.value.clone()).expect("only a register hides the slots"),
    };
    Value::Register { content_type: content_type(), bytes }
}
