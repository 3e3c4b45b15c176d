//! Paths: the names of the fields that lead from a key to a field inside a map.
//!
//! The empty path is the key itself. A field is structured like a key: it has a head, and may have
//! members, slots and fields.
//!
//! The *elements* of a sorted set, list, stream or HyperLogLog are stored like the fields of a
//! further map of the key. Their paths are *flat*: they have a [kind](PathKind), and one name. So
//! have the rights to a bounded counter. The places of a JSON document count as elements too, but
//! nest.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::name::{MEMBER_BYTES_MAX, NameBytes, NameError, write_escaped};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

/// Maximum number of names in the path of a field. A deeper path is 400 `body_invalid`, or
/// `invalid_parameter` in a query. A JSON document may use one name fewer.
pub const DEPTH_MAX: usize = 32;
/// Maximum length of all names in the path of a field, in bytes. A longer path is 400
/// `body_invalid`, or `invalid_parameter` in a query.
pub const PATH_BYTES_MAX: usize = 4096;

/// The name of a map's field: 0 to 4,096 arbitrary bytes. Fields are sorted by their bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Field(NameBytes);

impl Field {
    /// Validates a field's name that is text.
    ///
    /// # Errors
    /// Returns [`NameError::Field`] if the name is empty or too long.
    pub fn new(name: &str) -> Result<Self, NameError> {
        match name.len() {
            1..=MEMBER_BYTES_MAX => Field::from_bytes(name.as_bytes()),
            _ => Err(NameError::Field),
        }
    }

    /// Validates a field's name of any bytes.
    ///
    /// # Errors
    /// Returns [`NameError::Field`] if the name is too long.
    pub fn from_bytes(name: &[u8]) -> Result<Self, NameError> {
        if name.len() <= MEMBER_BYTES_MAX { Ok(Field(NameBytes::from(name))) } else { Err(NameError::Field) }
    }

    /// Returns the name.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The fields that lead from a key to a field inside it; empty for the key itself. A path sorts
/// before the paths below it. Clones share the fields, because a delta repeats the same path for
/// many effects.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Path {
    kind: PathKind,
    fields: Option<Arc<[Field]>>,
}

/// The collection of a key into which a path leads. The numbers are used on disk and on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathKind {
    /// The key itself, and the fields of its map.
    #[default]
    Map = 0,
    /// The members of a sorted set.
    Sorted = 1,
    /// The items of a list.
    List = 2,
    /// The entries of a stream, and its state.
    Stream = 3,
    /// The parts of a HyperLogLog.
    Distinct = 4,
    /// The records of a stream's consumer groups.
    Group = 5,
    /// The rights of the nodes to a bounded counter.
    Rights = 6,
    /// The places of a JSON document. It must stay the last kind, as only it has longer paths.
    Json = 7,
}

impl PathKind {
    /// The kinds of flat paths.
    pub const FLAT: [PathKind; 7] = [
        PathKind::Sorted,
        PathKind::List,
        PathKind::Stream,
        PathKind::Distinct,
        PathKind::Group,
        PathKind::Rights,
        PathKind::Json,
    ];

    /// Those of them whose elements may have slots.
    pub(crate) const WITH_SLOTS: [PathKind; 3] = [PathKind::Sorted, PathKind::Rights, PathKind::Json];

    /// Those of them whose elements have a stored order.
    pub(crate) const ORDERED: [PathKind; 4] =
        [PathKind::Sorted, PathKind::List, PathKind::Stream, PathKind::Group];

    /// Returns the kind with a number.
    pub(crate) fn numbered(number: u8) -> Option<PathKind> {
        TOPS.get(usize::from(number)).map(Path::kind)
    }

    /// Returns the path above all others of this kind.
    pub fn top(self) -> &'static Path {
        &TOPS[self as usize]
    }

    /// Returns the path of an element.
    pub fn element(self, name: Field) -> Path {
        Path { kind: self, ..name.into() }
    }
}

/// The path of the key itself.
pub static ROOT: Path = top(PathKind::Map);
static TOPS: [Path; 8] = [
    top(PathKind::Map),
    top(PathKind::Sorted),
    top(PathKind::List),
    top(PathKind::Stream),
    top(PathKind::Distinct),
    top(PathKind::Group),
    top(PathKind::Rights),
    top(PathKind::Json),
];

const fn top(kind: PathKind) -> Path {
    Path { kind, fields: None }
}

impl Path {
    /// Validates a path.
    ///
    /// # Errors
    /// Returns [`NameError::Path`] if the path is deeper than [`DEPTH_MAX`] or longer than
    /// [`PATH_BYTES_MAX`].
    pub fn new(fields: Vec<Field>) -> Result<Self, NameError> {
        let path = Path::of(&fields);
        if path.is_valid() { Ok(path) } else { Err(NameError::Path) }
    }

    /// True unless [`Path::below`] has made the path too deep or too long for a row.
    pub(crate) fn is_valid(&self) -> bool {
        let bytes: usize = self.fields().iter().map(|field| field.0.len()).sum();
        self.fields().len() <= DEPTH_MAX && bytes <= PATH_BYTES_MAX
    }

    /// Like [`Path::child`], without limits. Only a [valid](Path::is_valid) path may be stored.
    pub(crate) fn below(&self, name: &[u8]) -> Path {
        let fields = self.fields().iter().cloned().chain([Field(NameBytes::from(name))]);
        Path { kind: self.kind, fields: Some(fields.collect()) }
    }

    /// Like [`Path::new`], for a path of any kind. Only a map or a document has several names.
    pub(crate) fn of_kind(kind: PathKind, fields: Vec<Field>) -> Result<Path, NameError> {
        let may_nest = matches!(kind, PathKind::Map | PathKind::Json);
        if fields.len() > 1 && !may_nest {
            Err(NameError::Path)
        } else {
            Ok(Path { kind, ..Path::new(fields)? })
        }
    }

    /// Returns the path of a field directly below this one.
    ///
    /// # Errors
    /// Those of [`Path::new`] and of [`Field::from_bytes`].
    pub fn child(&self, name: &[u8]) -> Result<Path, NameError> {
        Path::of_kind(self.kind, [self.fields(), &[Field::from_bytes(name)?]].concat())
    }

    fn of(fields: &[Field]) -> Path {
        Path { kind: PathKind::Map, fields: (!fields.is_empty()).then(|| Arc::from(fields)) }
    }

    /// Returns the path of a member of a sorted set.
    pub fn ranked(name: Field) -> Path {
        PathKind::Sorted.element(name)
    }

    /// Returns the collection into which the path leads.
    pub fn kind(&self) -> PathKind {
        self.kind
    }

    /// True if the path leads into a sorted set.
    pub fn is_ranked(&self) -> bool {
        self.kind == PathKind::Sorted
    }

    /// True if the path leads into a collection other than the map.
    pub fn is_flat(&self) -> bool {
        self.kind != PathKind::Map
    }

    /// Returns the fields, outermost first.
    pub fn fields(&self) -> &[Field] {
        self.fields.as_deref().unwrap_or_default()
    }

    /// True if this is the path of the key itself.
    pub fn is_root(&self) -> bool {
        self.fields.is_none() && !self.is_flat()
    }

    /// True if `other` is this path or lies below it.
    pub fn leads_to(&self, other: &Path) -> bool {
        self.kind == other.kind && other.fields().starts_with(self.fields())
    }

    /// Returns the paths of all maps that contain this field, outermost first.
    pub fn ancestors(&self) -> impl Iterator<Item = Path> + '_ {
        (1..self.fields().len()).map(|depth| Path::of(&self.fields()[..depth]))
    }

    /// Estimates the heap memory of the path, in bytes.
    pub(crate) fn footprint(&self) -> usize {
        self.fields().iter().map(|field| size_of::<Field>() + field.0.len()).sum()
    }
}

impl From<Field> for Path {
    fn from(field: Field) -> Path {
        Path { kind: PathKind::Map, fields: Some(Arc::new([field])) }
    }
}

/// The first byte of a flat path is this, plus twice its kind, plus its number of names.
const FLAT: u8 = 64;

impl Encode for Path {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.fields().len() as u8 + if self.is_flat() { FLAT + 2 * self.kind as u8 } else { 0 });
        for field in self.fields() {
            codec::put_bytes(out, &field.0);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let first = input.u8()?;
        let flat = first
            .checked_sub(FLAT + 2)
            .map(|rest| PathKind::numbered(1 + rest / 2).unwrap_or(PathKind::Json));
        let (kind, count) =
            flat.map_or((PathKind::Map, first.into()), |kind| (kind, (first - FLAT - 2 * kind as u8).into()));
        if count > DEPTH_MAX.min(input.left()) {
            return Err(DecodeError::Invalid("path: too deep"));
        }
        let mut fields = codec::list_for(count);
        for _ in 0..count {
            fields.push(Field::from_bytes(input.bytes()?).map_err(|_| DecodeError::Invalid("field"))?);
        }
        Path::of_kind(kind, fields).map_err(|_| DecodeError::Invalid("path: too long"))
    }
}

impl fmt::Debug for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"")?;
        write_escaped(f, &self.0)?;
        f.write_str("\"")
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_flat() {
            self.kind.fmt(f)?;
        }
        f.write_str("/")?;
        for (index, field) in self.fields().iter().enumerate() {
            f.write_str(if index > 0 { "/" } else { "" })?;
            write_escaped(f, &field.0)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn path(names: &[&str]) -> Path {
        Path::new(names.iter().map(|name| Field::new(name).unwrap()).collect()).unwrap()
    }

    #[test]
    fn depth_and_length_are_limited() {
        let deep = |depth: usize| Path::new(alloc::vec![Field::new("f").unwrap(); depth]);
        assert!(deep(DEPTH_MAX).is_ok());
        assert_eq!(deep(DEPTH_MAX + 1), Err(NameError::Path));
        let long = Field::new(&"f".repeat(PATH_BYTES_MAX)).unwrap();
        assert!(Path::new(alloc::vec![long.clone()]).is_ok());
        assert_eq!(Path::new(alloc::vec![long, Field::new("f").unwrap()]), Err(NameError::Path));
        assert_eq!(Field::new(""), Err(NameError::Field));
    }

    #[test]
    fn ancestors_are_the_maps_that_contain_a_field() {
        assert_eq!(path(&["a", "b", "c"]).ancestors().collect::<Vec<_>>(), [path(&["a"]), path(&["a", "b"])]);
        assert_eq!(path(&["a"]).ancestors().count(), 0);
        assert!(ROOT.leads_to(&path(&["a"])) && path(&["a"]).leads_to(&path(&["a", "b"])));
        assert!(!path(&["a"]).leads_to(&path(&["ab"])));
    }

    proptest! {
        #[test]
        fn paths_are_decoded_as_they_were_encoded(names in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..4), 0..6)) {
            let path = Path::new(names.iter().map(|name| Field::from_bytes(name).unwrap()).collect()).unwrap();
            prop_assert_eq!(Path::from_bytes(&path.to_bytes()), Ok(path));
        }
    }
}
