//! Bucket policies: defaults for requests that do not name a type.
//!
//! A policy is an ordinary key in a system bucket ([`Bucket::policies`]), with the name of its
//! bucket. It is a map, and is replicated, merged and repaired like any other key. Its field
//! `defaults` maps operations to the type that a key gets with its first write. Its field `ttl` is
//! the time to live of keys, in milliseconds. The flag `declared` makes a policy without defaults
//! exist.
//!
//! So concurrent declarations merge by operation, and for one operation the later one wins.

use crate::base::expiry::Ttl;
use crate::base::name::{Bucket, ContentType, Key};
use crate::base::path::{Field, Path};
use crate::causal::cell::Type;
use crate::store::storage::StorageError;
use crate::types::counter::CounterOp;
use crate::types::flag::FlagOp;
use crate::types::map::FieldWrite;
use crate::types::set::SetOp;
use crate::types::{Value, View, Write, register};
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// The field of a policy that maps operations to types.
const DEFAULTS: &str = "defaults";
/// The field of a policy with the time to live.
const TTL: &str = "ttl";
/// The flag that every policy has.
const DECLARED: &str = "declared";

/// The operations for which a policy can name a type, each with the types that support it.
pub const OPERATIONS: [(&str, &[Type]); 8] = [
    ("put", &[Type::Register, Type::Multi, Type::Json]),
    ("increment", &[Type::Counter, Type::Bounded]),
    ("add", &[Type::Set]),
    ("remove", &[Type::Set]),
    ("clear", &[Type::Set]),
    ("enable", &[Type::Flag]),
    ("disable", &[Type::Flag]),
    ("observe", &[Type::Max, Type::Min]),
];

/// The policy of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// The type of a key that an operation creates. Ascending by operation; each is one of
    /// [`OPERATIONS`].
    pub defaults: Vec<(&'static str, Type)>,
    /// The time to live that a key gets with a PUT, and with the write that creates it.
    pub ttl: Option<Ttl>,
}

impl Policy {
    /// Returns the write that replaces the bucket's policy with this one, in one delta.
    pub fn write(&self) -> Write {
        let at = |path: Path, write: Write| FieldWrite { path, named: None, write };
        let enabled = Write::Flag(alloc::vec![FlagOp::Enable]);
        let mut ops = alloc::vec![at(Path::default(), Write::Delete), at(path(&[DECLARED]), enabled)];
        let put = |json: String| Write::Put { content_type: ContentType::JSON, value: json.into_bytes() };
        for (operation, named) in &self.defaults {
            ops.push(at(default_path(operation), put(alloc::format!("\"{}\"", named.as_str()))));
        }
        ops.extend(self.ttl.map(|ttl| at(path(&[TTL]), put(ttl.ms().to_string()))));
        Write::Map(ops)
    }

    /// Returns the policy that a value stands for. Fields that this version does not know are
    /// ignored.
    pub fn of(value: &Value) -> Policy {
        let ttl = match field(value, TTL) {
            Some(Value::Register { bytes, .. }) => ttl(bytes),
            _ => None,
        };
        let Some(Value::Map(named)) = field(value, DEFAULTS) else {
            return Policy { ttl, ..Policy::default() };
        };
        let known = named.iter().filter_map(|(operation, value)| {
            let (operation, _) =
                OPERATIONS.iter().find(|(known, _)| known.as_bytes() == operation.as_bytes())?;
            match value {
                Value::Register { bytes, .. } => Some((*operation, type_of(bytes)?)),
                _ => None,
            }
        });
        Policy { defaults: known.collect(), ttl }
    }
}

fn field<'a>(map: &'a Value, wanted: &str) -> Option<&'a Value> {
    let Value::Map(fields) = map else { return None };
    fields.iter().find(|(name, _)| name.as_bytes() == wanted.as_bytes()).map(|(_, value)| value)
}

/// Returns the type that a JSON string names.
fn type_of(json: &[u8]) -> Option<Type> {
    Type::named(String::from_utf8_lossy(json).trim_matches('"'))
}

/// Returns the time to live that a JSON number names in milliseconds.
fn ttl(json: &[u8]) -> Option<Ttl> {
    Ttl::from_ms(core::str::from_utf8(json).ok()?.parse().ok()?)
}

/// True if the write of a policy names a type for some operation.
pub fn names_types(write: &Write) -> bool {
    let Write::Map(ops) = write else { return false };
    ops.iter().any(|op| op.path.fields().first().is_some_and(|name| name.as_bytes() == DEFAULTS.as_bytes()))
}

/// Returns the key of a bucket's policy in [`Bucket::policies`].
pub fn key_of(bucket: &Bucket) -> Key {
    Key::new(bucket.as_str().as_bytes()).expect("every bucket name is a valid key")
}

/// Returns the type that a policy gives to a key which an operation creates; `None` if it names
/// none. The view must be of the policy's key.
///
/// # Errors
/// [`StorageError`] when a row is damaged.
pub(crate) fn default_of(policy: View<'_>, operation: &str) -> Result<Option<Type>, StorageError> {
    let head = policy.at(&default_path(operation)).head()?;
    Ok(register::winner(&head).and_then(|(_, register)| type_of(&register.value)))
}

/// Returns the time to live that a policy gives to keys; `None` if it names none. The view must be
/// of the policy's key.
///
/// # Errors
/// [`StorageError`] when a row is damaged.
pub(crate) fn ttl_of(policy: View<'_>) -> Result<Option<Ttl>, StorageError> {
    let head = policy.at(&path(&[TTL])).head()?;
    Ok(register::winner(&head).and_then(|(_, register)| ttl(&register.value)))
}

/// Returns the path of the field that names the type for an operation.
fn default_path(operation: &str) -> Path {
    path(&[DEFAULTS, operation])
}

fn path(names: &[&str]) -> Path {
    let fields = names.iter().map(|name| Field::new(name).expect("the name is short"));
    Path::new(fields.collect()).expect("the path has at most two fields")
}

/// Returns the name of a write's operation in policies, if several types support the operation.
pub(crate) fn choice(write: &Write) -> Option<&'static str> {
    let operation = operation(write)?;
    let types = OPERATIONS.iter().find(|(known, _)| *known == operation).map(|(_, types)| *types);
    types.filter(|types| types.len() > 1).map(|_| operation)
}

/// Returns the name of a write's first operation in policies; `None` if policies say nothing about
/// it.
fn operation(write: &Write) -> Option<&'static str> {
    Some(match write {
        // In a bucket of documents, a write to a field must not create a map.
        Write::Put { .. } | Write::Map(_) | Write::Json(_) => "put",
        Write::Counter(ops) => match ops.first()? {
            CounterOp::Increment(_) | CounterOp::Fraction(_) => "increment",
            CounterOp::Reset => return None,
        },
        Write::Set(ops) => match ops.first()? {
            SetOp::Add(_) => "add",
            SetOp::Remove(_) => "remove",
            SetOp::Clear => "clear",
        },
        Write::Flag(ops) => match ops.first()? {
            FlagOp::Enable => "enable",
            FlagOp::Disable => "disable",
        },
        Write::Observe(_) => "observe",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_that_a_policy_can_name_knows_the_operation() {
        let member = || alloc::vec![crate::base::name::Member::new("m").unwrap()];
        let content_type = ContentType::new("text/plain").unwrap();
        for write in [
            Write::Put { content_type, value: Vec::new() },
            Write::Counter(alloc::vec![CounterOp::Increment(1)]),
            Write::Set(alloc::vec![SetOp::Add(member())]),
            Write::Set(alloc::vec![SetOp::Remove(member())]),
            Write::Set(alloc::vec![SetOp::Clear]),
            Write::Flag(alloc::vec![FlagOp::Enable]),
            Write::Flag(alloc::vec![FlagOp::Disable]),
            Write::Observe(alloc::vec![1]),
        ] {
            let operation = operation(&write).unwrap();
            let (_, types) = OPERATIONS.iter().find(|(known, _)| *known == operation).unwrap();
            let fitting: Vec<Type> = Type::ALL
                .into_iter()
                .filter(|is| (!is.is_flat() || *is >= Type::Bounded) && write.fits(*is))
                .collect();
            assert_eq!(types.to_vec(), fitting, "{operation}");
        }
        assert_eq!(operation(&Write::Delete), None);
    }

    #[test]
    fn a_policy_reads_as_what_is_known_of_it() {
        let field = |name: &str, value: Value| (Field::new(name).unwrap(), value);
        let register = |text: &str| {
            let content_type = ContentType::new("application/json").unwrap();
            Value::Register { content_type, bytes: text.into() }
        };
        let defaults = Value::Map(alloc::vec![
            field("explode", register("\"set\"")),
            field("observe", register("\"min\"")),
            field("put", register("\"multi\"")),
            field("add", register("\"later\"")),
        ]);
        let value =
            Value::Map(alloc::vec![field("declared", Value::Flag(true)), field("defaults", defaults)]);
        assert_eq!(Policy::of(&value).defaults, [("observe", Type::Min), ("put", Type::Multi)]);
        assert_eq!(Policy::of(&Value::Map(Vec::new())), Policy::default());
    }
}
