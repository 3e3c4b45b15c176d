//! The bytes of requests and answers, between nodes and in rows.

use super::request::{
    KeyAction, KeyOperation, KeyOutcome, LeaseId, ListedEntry, Owner, Precondition, StrongAnswer, StrongCall,
    StrongEntry, StrongError, StrongPage, StrongReply, StrongRequest, StrongValue,
};
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::idempotency::IdempotencyKey;
use crate::base::name::{Bucket, ContentType, Key};
use crate::query::listing::{Position, Query};
use alloc::vec::Vec;

/// The errors without a position, by their tags. New ones go at the end.
const ERRORS: [StrongError; 19] = [
    StrongError::NotEnabled,
    StrongError::NoMajority,
    StrongError::OutcomeUnknown,
    StrongError::Overloaded,
    StrongError::Full,
    StrongError::DiskFull,
    StrongError::LeaseNotFound,
    StrongError::NotOwner,
    StrongError::LeaseFull,
    StrongError::LeaseTtl,
    StrongError::ItemMissing,
    StrongError::NotAnItem,
    StrongError::QueueNameTooLong,
    StrongError::AnswerTooLarge,
    StrongError::KeyExpired,
    StrongError::KeyAhead,
    StrongError::KeyReused,
    StrongError::ItemName,
    StrongError::RevisionTooHigh,
];
const CONDITION_FAILED: u8 = 128;
const KEY_REPEATED: u8 = 129;

fn put_tagged(out: &mut Vec<u8>, tag: u8, number: u64) {
    out.push(tag);
    codec::put_varint(out, number);
}

fn bytes(input: &mut Reader<'_>) -> Result<Vec<u8>, DecodeError> {
    input.bytes().map(<[u8]>::to_vec)
}

fn put_optional_bytes(out: &mut Vec<u8>, bytes: Option<&Vec<u8>>) {
    codec::put_option(out, bytes, |out, bytes| codec::put_bytes(out, bytes));
}

fn bucket(input: &mut Reader<'_>) -> Result<Bucket, DecodeError> {
    Bucket::new(input.text()?).map_err(|_| DecodeError::Invalid("bucket"))
}

fn key(input: &mut Reader<'_>) -> Result<Key, DecodeError> {
    Key::new(input.bytes()?).map_err(|_| DecodeError::Invalid("key"))
}

fn lease(input: &mut Reader<'_>) -> Result<LeaseId, DecodeError> {
    input.varint().map(LeaseId)
}

fn put_optional_lease(out: &mut Vec<u8>, lease: Option<LeaseId>) {
    codec::put_option(out, lease.map(|lease| lease.0), codec::put_varint);
}

fn position(input: &mut Reader<'_>) -> Result<usize, DecodeError> {
    usize::try_from(input.varint()?).map_err(|_| DecodeError::Number)
}

impl Encode for StrongCall {
    fn encode(&self, out: &mut Vec<u8>) {
        self.request.encode(out);
        codec::put_option(out, self.key, |out, key| key.encode(out));
        codec::put_option(out, self.owner, |out, owner| out.extend(owner.0.to_be_bytes()));
        codec::put_varint(out, self.timeout_ms);
        codec::put_varint(out, self.wait_ms);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(StrongCall {
            request: StrongRequest::decode(input)?,
            key: input.option(IdempotencyKey::decode)?,
            owner: input.option(Reader::u64)?.map(Owner),
            timeout_ms: input.varint()?,
            wait_ms: input.varint()?,
        })
    }
}

impl Encode for StrongRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            StrongRequest::Transaction(operations) => {
                out.push(1);
                codec::put_list(out, operations);
            }
            StrongRequest::List { bucket, query } => {
                out.push(2);
                codec::put_bytes(out, bucket.as_str().as_bytes());
                put_query(out, query);
            }
            StrongRequest::Grant { ttl_ms } => put_tagged(out, 3, *ttl_ms),
            StrongRequest::Renew(lease) => put_tagged(out, 4, lease.0),
            StrongRequest::Revoke(lease) => put_tagged(out, 5, lease.0),
            StrongRequest::Raise(revision) => put_tagged(out, 6, *revision),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.u8()? {
            1 => StrongRequest::Transaction(input.list(6)?),
            2 => StrongRequest::List { bucket: bucket(input)?, query: query(input)? },
            3 => StrongRequest::Grant { ttl_ms: input.varint()? },
            4 => StrongRequest::Renew(lease(input)?),
            5 => StrongRequest::Revoke(lease(input)?),
            6 => StrongRequest::Raise(input.varint()?),
            tag => return Err(DecodeError::Tag { what: "strong request", tag }),
        })
    }
}

fn put_query(out: &mut Vec<u8>, query: &Query) {
    codec::put_bytes(out, &query.prefix);
    codec::put_bytes(out, &query.start);
    put_optional_bytes(out, query.end.as_ref());
    put_optional_bytes(out, query.delimiter.as_ref());
    out.extend([u8::from(query.reverse), u8::from(query.values)]);
    codec::put_varint(out, query.limit as u64);
    put_optional_bytes(out, query.after.as_ref().map(|position| &position.0));
}

fn query(input: &mut Reader<'_>) -> Result<Query, DecodeError> {
    let query = Query {
        prefix: bytes(input)?,
        start: bytes(input)?,
        end: input.option(bytes)?,
        delimiter: input.option(bytes)?,
        reverse: input.flag()?,
        values: input.flag()?,
        limit: position(input)?,
        after: input.option(bytes)?.map(Position),
    };
    if query.delimiter.as_ref().is_some_and(Vec::is_empty) {
        return Err(DecodeError::Invalid("delimiter"));
    }
    Ok(query)
}

impl Encode for KeyOperation {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_bytes(out, self.bucket.as_str().as_bytes());
        codec::put_bytes(out, self.key.as_bytes());
        match self.precondition {
            Precondition::None => out.push(0),
            Precondition::Revision(revision) => put_tagged(out, 1, revision),
            Precondition::Exists => out.push(2),
            Precondition::Absent => out.push(3),
        }
        match &self.action {
            KeyAction::Get => out.push(1),
            KeyAction::Put { value, lease } => {
                out.push(2);
                value.encode(out);
                put_optional_lease(out, *lease);
            }
            KeyAction::Delete => out.push(3),
            KeyAction::Push(value) => {
                out.push(4);
                value.encode(out);
            }
            KeyAction::Take(lease) => put_tagged(out, 5, lease.0),
            KeyAction::Release => out.push(6),
            KeyAction::PutItem { value, attempts } => {
                put_tagged(out, 7, *attempts);
                value.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (bucket, key) = (bucket(input)?, key(input)?);
        let precondition = match input.u8()? {
            0 => Precondition::None,
            1 => Precondition::Revision(input.varint()?),
            2 => Precondition::Exists,
            3 => Precondition::Absent,
            tag => return Err(DecodeError::Tag { what: "precondition", tag }),
        };
        let action = match input.u8()? {
            1 => KeyAction::Get,
            2 => KeyAction::Put { value: StrongValue::decode(input)?, lease: input.option(lease)? },
            3 => KeyAction::Delete,
            4 => KeyAction::Push(StrongValue::decode(input)?),
            5 => KeyAction::Take(lease(input)?),
            6 => KeyAction::Release,
            7 => KeyAction::PutItem { attempts: input.varint()?, value: StrongValue::decode(input)? },
            tag => return Err(DecodeError::Tag { what: "action", tag }),
        };
        Ok(KeyOperation { bucket, key, precondition, action })
    }
}

impl Encode for StrongValue {
    fn encode(&self, out: &mut Vec<u8>) {
        self.content_type.encode(out);
        codec::put_bytes(out, &self.bytes);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(StrongValue { content_type: ContentType::decode(input)?, bytes: bytes(input)? })
    }
}

impl Encode for StrongEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.revision);
        codec::put_varint(out, self.created);
        put_optional_lease(out, self.lease);
        codec::put_option(out, self.attempts, codec::put_varint);
        self.value.encode(out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(StrongEntry {
            revision: input.varint()?,
            created: input.varint()?,
            lease: input.option(lease)?,
            attempts: input.option(Reader::varint)?,
            value: StrongValue::decode(input)?,
        })
    }
}

impl Encode for StrongAnswer {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_option(out, self.revision, codec::put_varint);
        out.extend([u8::from(self.is_repeated), u8::from(self.result.is_ok())]);
        match &self.result {
            Ok(reply) => reply.encode(out),
            Err(error) => error.encode(out),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (revision, is_repeated) = (input.option(Reader::varint)?, input.flag()?);
        let result =
            if input.flag()? { Ok(StrongReply::decode(input)?) } else { Err(StrongError::decode(input)?) };
        Ok(StrongAnswer { revision, is_repeated, result })
    }
}

impl Encode for StrongError {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            StrongError::ConditionFailed(position) => put_tagged(out, CONDITION_FAILED, *position as u64),
            StrongError::KeyRepeated(position) => put_tagged(out, KEY_REPEATED, *position as u64),
            _ => out.push(ERRORS.iter().position(|error| error == self).expect("each error has a tag") as u8),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            CONDITION_FAILED => position(input).map(StrongError::ConditionFailed),
            KEY_REPEATED => position(input).map(StrongError::KeyRepeated),
            tag => {
                ERRORS.get(usize::from(tag)).copied().ok_or(DecodeError::Tag { what: "strong error", tag })
            }
        }
    }
}

impl Encode for StrongReply {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            StrongReply::Outcomes(outcomes) => {
                out.push(1);
                codec::put_list(out, outcomes);
            }
            StrongReply::Page(page) => {
                out.push(2);
                page.encode(out);
            }
            StrongReply::Lease { id, ttl_ms } => {
                put_tagged(out, 3, id.0);
                codec::put_varint(out, *ttl_ms);
            }
            StrongReply::Revoked => out.push(4),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.u8()? {
            1 => StrongReply::Outcomes(input.list(1)?),
            2 => StrongReply::Page(StrongPage::decode(input)?),
            3 => StrongReply::Lease { id: lease(input)?, ttl_ms: input.varint()? },
            4 => StrongReply::Revoked,
            tag => return Err(DecodeError::Tag { what: "strong reply", tag }),
        })
    }
}

impl Encode for KeyOutcome {
    fn encode(&self, out: &mut Vec<u8>) {
        let (tag, key, entry) = match self {
            KeyOutcome::Found(entry) => (1, None, Some(entry)),
            KeyOutcome::Missing => (2, None, None),
            KeyOutcome::Done => (3, None, None),
            KeyOutcome::Pushed(key) => (4, Some(key), None),
            KeyOutcome::Taken(key, entry) => (5, Some(key), Some(entry)),
        };
        out.push(tag);
        key.iter().for_each(|key| codec::put_bytes(out, key.as_bytes()));
        entry.iter().for_each(|entry| entry.encode(out));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.u8()? {
            1 => KeyOutcome::Found(StrongEntry::decode(input)?),
            2 => KeyOutcome::Missing,
            3 => KeyOutcome::Done,
            4 => KeyOutcome::Pushed(key(input)?),
            5 => KeyOutcome::Taken(key(input)?, StrongEntry::decode(input)?),
            tag => return Err(DecodeError::Tag { what: "outcome", tag }),
        })
    }
}

impl Encode for StrongPage {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_list(out, &self.keys);
        codec::put_varint(out, self.prefixes.len() as u64);
        self.prefixes.iter().for_each(|prefix| codec::put_bytes(out, prefix));
        put_optional_bytes(out, self.next.as_ref().map(|position| &position.0));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let keys = input.list(8)?;
        let prefixes = (0..input.count(2)?).map(|_| bytes(input)).collect::<Result<_, _>>()?;
        Ok(StrongPage { keys, prefixes, next: input.option(bytes)?.map(Position) })
    }
}

impl Encode for ListedEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_bytes(out, self.key.as_bytes());
        self.entry.encode(out);
        codec::put_varint(out, self.value_bytes);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(ListedEntry { key: key(input)?, entry: StrongEntry::decode(input)?, value_bytes: input.varint()? })
    }
}
