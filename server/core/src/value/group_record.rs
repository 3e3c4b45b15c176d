//! The records of a stream's consumer groups, and their form as elements.
//!
//! | name | value |
//! |---|---|
//! | 1, group | the last delivered id |
//! | 2, length, group, consumer | the times at which it was seen, and got an entry |
//! | 3, length, group, id | the time of the last delivery, their number, and the consumer |
//! | 4, length, group, length, consumer, id | nothing: an index of the pending entries |

use crate::value::stream_entry::EntryId;
use alloc::format;
use alloc::vec::Vec;

/// Maximum length of the name of a consumer group or a consumer, in bytes. A longer one is refused.
pub const GROUP_NAME_BYTES_MAX: usize = 1_024;

const CURSOR: u8 = 1;
const CONSUMER: u8 = 2;
const PENDING: u8 = 3;
pub(crate) const OWNED: u8 = 4;

/// The name of a group or of a consumer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupName(Vec<u8>);

impl GroupName {
    /// Returns `None` if the name is too long.
    pub fn new(name: &[u8]) -> Option<GroupName> {
        (name.len() <= GROUP_NAME_BYTES_MAX).then(|| GroupName(name.into()))
    }

    /// Returns the name.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// One stored fact about a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRecord {
    /// The group.
    pub group: GroupName,
    /// The fact.
    pub fact: GroupFact,
}

/// The content of a [`GroupRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupFact {
    /// The group exists, and has delivered the entries up to this id.
    Cursor(EntryId),
    /// The group has a consumer.
    Consumer(Consumer),
    /// An entry was delivered, and is not acknowledged.
    Pending(PendingEntry),
}

/// A member of a group. Its times are milliseconds of the cluster time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// The name.
    pub name: GroupName,
    /// The time at which it last asked for entries.
    pub seen_ms: u64,
    /// The time at which it last got one; 0 if it never has.
    pub active_ms: u64,
}

/// An entry that waits for its acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingEntry {
    /// The id of the entry.
    pub id: EntryId,
    /// The consumer that has got it last.
    pub consumer: GroupName,
    /// The cluster time of that delivery, in milliseconds.
    pub delivered_ms: u64,
    /// Number of deliveries.
    pub deliveries: u64,
}

/// Records that follow each other in the stored order.
#[derive(Clone, Copy, Debug)]
pub enum GroupList<'a> {
    /// The groups, by name.
    Cursors,
    /// The consumers of a group, by name.
    Consumers(&'a GroupName),
    /// The pending entries of a group, or only those of one consumer, by id.
    Pending(&'a GroupName, Option<&'a GroupName>),
}

impl GroupList<'_> {
    /// Returns the name of the list's element that ends with these bytes.
    pub(crate) fn name(self, last: &[u8]) -> Vec<u8> {
        let (tag, scopes) = match self {
            GroupList::Cursors => (CURSOR, [None, None]),
            GroupList::Consumers(group) => (CONSUMER, [Some(group), None]),
            GroupList::Pending(group, None) => (PENDING, [Some(group), None]),
            GroupList::Pending(group, consumer) => (OWNED, [Some(group), consumer]),
        };
        let mut name = alloc::vec![tag];
        for GroupName(scope) in scopes.into_iter().flatten() {
            name.extend((scope.len() as u16).to_be_bytes());
            name.extend(scope);
        }
        name.extend(last);
        name
    }
}

impl GroupRecord {
    /// Returns the bytes that the record takes in a reply, roughly.
    pub fn footprint(&self) -> usize {
        self.name().len() + self.value().len() + 64
    }

    /// Returns the name of the record's element.
    pub(crate) fn name(&self) -> Vec<u8> {
        match &self.fact {
            GroupFact::Cursor(_) => GroupList::Cursors.name(&self.group.0),
            GroupFact::Consumer(consumer) => GroupList::Consumers(&self.group).name(&consumer.name.0),
            GroupFact::Pending(entry) => GroupList::Pending(&self.group, None).name(&entry.id.to_bytes()),
        }
    }

    /// Returns the value of that element.
    pub(crate) fn value(&self) -> Vec<u8> {
        match &self.fact {
            GroupFact::Cursor(id) => format!("{id}").into(),
            GroupFact::Consumer(it) => format!("{} {}", it.seen_ms, it.active_ms).into(),
            GroupFact::Pending(it) => {
                [format!("{} {} ", it.delivered_ms, it.deliveries).as_bytes(), &it.consumer.0].concat()
            }
        }
    }

    /// Decodes an element; `None` if it is invalid, or one of the index.
    pub(crate) fn parse(name: &[u8], value: &[u8]) -> Option<GroupRecord> {
        let mut words = value.splitn(3, |byte| *byte == b' ');
        let mut number = || str::from_utf8(words.next()?).ok()?.parse().ok();
        let (group, consumer, id) = split_name(name)?;
        let fact = match (consumer, id) {
            (None, None) => GroupFact::Cursor(EntryId::parse(str::from_utf8(value).ok()?, 0)?),
            (Some(name), None) => {
                GroupFact::Consumer(Consumer { name, seen_ms: number()?, active_ms: number()? })
            }
            (None, Some(id)) => GroupFact::Pending(PendingEntry {
                id,
                delivered_ms: number()?,
                deliveries: number()?,
                consumer: GroupName::new(words.next()?)?,
            }),
            (Some(_), Some(_)) => return None,
        };
        Some(GroupRecord { group, fact })
    }
}

/// Divides the name of an element into its group, consumer and id; `None` if it is invalid.
pub fn split_name(name: &[u8]) -> Option<(GroupName, Option<GroupName>, Option<EntryId>)> {
    let (tag, mut rest) = name.split_first()?;
    let mut scope = || {
        let length = u16::from_be_bytes(rest.split_off(..2)?.try_into().ok()?);
        GroupName::new(rest.split_off(..usize::from(length))?)
    };
    Some(match *tag {
        CURSOR => (GroupName::new(rest)?, None, None),
        CONSUMER => (scope()?, Some(GroupName::new(rest)?), None),
        PENDING => (scope()?, None, Some(EntryId::from_bytes(rest)?)),
        OWNED => (scope()?, Some(scope()?), Some(EntryId::from_bytes(rest)?)),
        _ => return None,
    })
}

/// True for the element of a record, and for one of the index.
pub(crate) fn is_element(name: &[u8], value: &[u8]) -> bool {
    GroupRecord::parse(name, value).is_some() || name.starts_with(&[OWNED]) && split_name(name).is_some()
}
