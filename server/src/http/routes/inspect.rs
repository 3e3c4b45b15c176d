//! `/v1/inspect/{bucket}/{key…}`: the state of one key on every replica, side by side.

use crate::http::answer::{Answer, ApiError, JSON, with_body};
use crate::http::exchange::Exchange;
use crate::http::names::{self, pointer_text};
use crate::http::parameters::Parameters;
use crate::service::admin::KeyInspection;
use hyper::StatusCode;
use meridian_api::kv::{KEY64, key64};
use meridian_api::name::to_text;
use meridian_api::value::Embedded;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::Dot;
use meridian_core::base::name::ContentType;
use meridian_core::base::path::{Field, PathKind};
use meridian_core::causal::cell::{Blob, Head, Register, RunningTotal, SlotUnit, Type};
use meridian_core::query::inspect::{
    FieldEntry, Finding, Inspection, KeyContent, MemberEntry, Piece, SHOWN_MAX, SiblingEntry, SlotEntry,
};
use meridian_core::types::{bounded, document};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::group_record::{self, GroupName};
use meridian_core::value::item_id::ItemId;
use meridian_core::value::stream_entry::EntryId;
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use time::OffsetDateTime;

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Inspection"))]
pub(super) struct InspectView<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    /// Replaces `key` if that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key64: Option<String>,
    shard: u16,
    /// True if all replicas have the same content. `null` if only a part of a large set or map was
    /// compared.
    agree: Option<bool>,
    /// Number of data nodes.
    asked: usize,
    unreachable: Vec<String>,
    replicas: Vec<InspectReplica<'a>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "InspectedReplica"))]
struct InspectReplica<'a> {
    node: &'a str,
    vv: BTreeMap<String, u64>,
    /// The replica is out of service because one of its rows is damaged.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    quarantined: bool,
    /// Damage in a row of this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    damaged: Option<&'a str>,
    /// Too many deleted rows have not been purged yet to read the key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    purging: bool,
    /// The name of `purging` in an earlier release.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    sweeping: bool,
    /// The key has expired, and is not deleted yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    expired: bool,
    #[serde(flatten)]
    content: Option<ContentView<'a>>,
    /// Dots that other replicas have, and that this one has not applied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lacking: Vec<String>,
    /// Dots that other replicas have, and that this one has removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    killed: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct ContentView<'a> {
    digest: String,
    head: Vec<SiblingView<'a>>,
    slots: Vec<SlotView>,
    /// Sum of all slots without `decimal`, if there are any slots.
    #[serde(skip_serializing_if = "Option::is_none")]
    sum: Option<i128>,
    members: Vec<MemberView<'a>>,
    member_count: u64,
    fields: Vec<FieldView<'a>>,
    /// The lists are cut off: there is more.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more: bool,
    /// The set or map is so large that only its beginning was counted and compared.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    uncounted: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "InspectedWrite"))]
struct SiblingView<'a> {
    dot: String,
    #[serde(rename = "type")]
    key_type: &'static str,
    #[serde(flatten)]
    stamp: Option<StampView>,
    #[serde(flatten)]
    bytes: Option<BytesView<'a>>,
    /// The value of a flag, `max` or `min`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "serde_json::Value", description = "The value, as JSON shows it."))]
    value: Option<PlainView>,
    /// True for the write whose value a register has.
    #[serde(skip_serializing_if = "Option::is_none")]
    wins: Option<bool>,
    /// The cluster time at which the sibling expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct StampView {
    hlc: String,
    hlc_counter: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct BytesView<'a> {
    content_type: &'a str,
    bytes: u64,
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    value: Embedded<'a>,
    /// The value is cut off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
}

#[derive(Serialize)]
#[serde(untagged)]
enum PlainView {
    Flag(bool),
    Number(i64),
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "InspectedField"))]
struct FieldView<'a> {
    /// The path as a JSON Pointer (RFC 6901).
    path: String,
    /// The type of the collection, unless it is a map. The path then names a member of a sorted
    /// set, the id of an item or entry, or a part of a HyperLogLog. The state of a stream has `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    of: Option<&'static str>,
    #[serde(flatten)]
    piece: PieceView<'a>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
enum PieceView<'a> {
    Sibling(SiblingView<'a>),
    Slot {
        #[serde(rename = "type")]
        key_type: &'static str,
        #[serde(flatten)]
        slot: SlotView,
    },
    Member {
        #[serde(rename = "type")]
        key_type: &'static str,
        #[serde(flatten)]
        member: MemberView<'a>,
    },
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "CounterSlot"))]
struct SlotView {
    origin: String,
    birth: u64,
    base: MarkView,
    last: MarkView,
    value: i128,
    /// The value as a decimal, if the totals are in units of 10⁻¹⁷.
    #[serde(skip_serializing_if = "Option::is_none")]
    decimal: Option<String>,
    spent: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "CounterMark"))]
struct MarkView {
    seq: u64,
    total: i128,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "InspectedMember"))]
struct MemberView<'a> {
    member: Cow<'a, str>,
    dots: Vec<String>,
}

/// Asks every node that holds a key for its state, and compares the answers.
pub(in crate::http) async fn respond(
    exchange: &Exchange<'_>,
    bucket: &str,
    key: Option<&str>,
) -> Result<Answer, ApiError> {
    let Exchange { service, caller, parts, .. } = exchange;
    exchange.check_get()?;
    let in_parameter = Parameters::parse(parts.uri.query(), &[KEY64])?.base64(KEY64)?;
    let (bucket, key) = names::bucket_and_key(bucket, key, in_parameter)?;
    let KeyInspection { found, unreachable, agree } = service.inspect(caller, &bucket, &key).await?;
    let asked = found.len() + unreachable.len();
    let inspections: Vec<&Inspection> = found.values().collect();
    let view = InspectView {
        bucket: bucket.as_str(),
        key: str::from_utf8(key.as_bytes()).ok(),
        key64: str::from_utf8(key.as_bytes()).is_err().then(|| key64(key.as_bytes())),
        shard: service.shard_of(&bucket, &key).0,
        agree,
        asked,
        unreachable,
        replicas: found.iter().map(|(node, found)| replica_view(node, found, &inspections)).collect(),
    };
    let body = serde_json::to_vec(&view).expect("plain data and checked JSON can be written");
    Ok(with_body(StatusCode::OK, JSON, service.budget.count(body)?))
}

// -- views ----------------------------------------------------------------------------------------

fn replica_view<'a>(node: &'a str, found: &'a Inspection, all: &[&Inspection]) -> InspectReplica<'a> {
    let content = match &found.finding {
        Finding::Content(content) => Some(content_view(content)),
        Finding::Quarantined | Finding::Damaged(_) | Finding::Purging | Finding::Expired => None,
    };
    let damaged = match &found.finding {
        Finding::Damaged(why) => Some(&why[..]),
        _ => None,
    };
    InspectReplica {
        node,
        vv: found.vector.iter().map(|dot| (dot.origin.to_string(), dot.seq)).collect(),
        quarantined: found.finding == Finding::Quarantined,
        damaged,
        sweeping: found.finding == Finding::Purging,
        purging: found.finding == Finding::Purging,
        expired: found.finding == Finding::Expired,
        content,
        lacking: found.lacking(all).into_iter().take(SHOWN_MAX).map(dot_text).collect(),
        killed: found.killed(all).into_iter().take(SHOWN_MAX).map(dot_text).collect(),
    }
}

fn content_view(content: &KeyContent) -> ContentView<'_> {
    ContentView {
        digest: format!("{:032x}", content.digest),
        head: content.head.iter().map(sibling_view).collect(),
        slots: content.slots.iter().map(slot_view).collect(),
        sum: (!content.slots.is_empty()).then_some(content.sum),
        members: content.members.iter().map(member_view).collect(),
        member_count: content.member_count,
        fields: content.fields.iter().map(field_view).collect(),
        more: content.more,
        uncounted: !content.is_whole,
    }
}

fn sibling_view(shown: &SiblingEntry) -> SiblingView<'_> {
    let mut view = SiblingView {
        dot: dot_text(shown.dot),
        key_type: shown.sibling.key_type().map_or("expiry", Type::as_str),
        stamp: None,
        bytes: None,
        value: None,
        wins: None,
        expires: shown
            .sibling
            .expiry
            .filter(|time| *time != ClusterTime::TAKEN)
            .map(|ClusterTime(ms)| stamp(Hlc::from_ms(ms)).0),
    };
    let Some(head) = &shown.sibling.head else { return view };
    match head {
        Head::Register(Register { hlc, content_type, value }) => {
            let (hlc, hlc_counter) = stamp(*hlc);
            view.stamp = Some(StampView { hlc, hlc_counter });
            view.bytes = Some(bytes_view(content_type, value, shown.bytes));
            view.wins = Some(shown.wins);
        }
        Head::Multi(Blob { content_type, value }) => {
            view.bytes = Some(bytes_view(content_type, value, shown.bytes));
        }
        Head::Flag(enabled) => view.value = Some(PlainView::Flag(*enabled)),
        Head::Max(number) | Head::Min(number) => view.value = Some(PlainView::Number(*number)),
        Head::Counter
        | Head::Set
        | Head::Map
        | Head::Sorted
        | Head::List
        | Head::Stream
        | Head::Distinct
        | Head::Bounded
        | Head::Json => {}
    }
    view
}

/// Returns the view of a value of `bytes` bytes, of which `value` is the beginning or all.
fn bytes_view<'a>(content_type: &'a ContentType, value: &'a [u8], bytes: u64) -> BytesView<'a> {
    let content_type = content_type.as_str();
    let truncated = bytes > value.len() as u64;
    let value = if truncated {
        // The beginning of JSON may be valid JSON with another meaning.
        Embedded::of(None, whole_characters(value))
    } else {
        Embedded::of(Some(content_type), value)
    };
    BytesView { content_type, bytes, value, truncated }
}

fn field_view(shown: &FieldEntry) -> FieldView<'_> {
    let piece = match &shown.piece {
        Piece::Sibling(sibling) => PieceView::Sibling(sibling_view(sibling)),
        Piece::Slot(slot) => PieceView::Slot { key_type: Type::Counter.as_str(), slot: slot_view(slot) },
        Piece::Member(member) => {
            PieceView::Member { key_type: Type::Set.as_str(), member: member_view(member) }
        }
    };
    let (kind, name) = (shown.path.kind(), shown.path.fields().first().map_or(&[][..], Field::as_bytes));
    let id = match kind {
        PathKind::Map | PathKind::Sorted => None,
        PathKind::List => ItemId::from_bytes(name).map(|id| id.to_string()),
        PathKind::Stream => Some(EntryId::from_bytes(name).map(|id| id.to_string()).unwrap_or_default()),
        PathKind::Group => group_record::split_name(name).map(|(group, consumer, id)| {
            let part = |name: GroupName| names::pointer_name(&to_text(name.as_bytes())).to_string();
            let consumer = consumer.map(|name| format!("/consumers/{}", part(name))).unwrap_or_default();
            let id = id.map(|id| format!("/pending/{id}")).unwrap_or_default();
            format!("groups/{}{consumer}{id}", part(group))
        }),
        PathKind::Distinct => name.first().map(u8::to_string),
        PathKind::Rights => bounded::owner(&shown.path).map(|node| uuid::Uuid::from_u128(node.0).to_string()),
        PathKind::Json => {
            let steps = document::steps_of(&shown.path);
            Some(steps.iter().map(|step| names::pointer_name(step).to_string()).collect::<Vec<_>>().join("/"))
        }
    };
    let path = id.map_or_else(|| pointer_text(&shown.path), |id| format!("/{id}"));
    FieldView { path, of: shown.path.is_flat().then(|| Type::of_paths(kind).as_str()), piece }
}

/// Removes the character at the end of a text that was cut off within it. Returns bytes that are
/// not UTF-8 unchanged.
fn whole_characters(bytes: &[u8]) -> &[u8] {
    match str::from_utf8(bytes) {
        Err(error) if error.error_len().is_none() => &bytes[..error.valid_up_to()],
        _ => bytes,
    }
}

fn slot_view(shown: &SlotEntry) -> SlotView {
    let mark = |mark: RunningTotal| MarkView { seq: mark.seq, total: mark.total };
    SlotView {
        origin: shown.id.origin.to_string(),
        birth: shown.id.birth,
        base: mark(shown.slot.base),
        last: mark(shown.slot.last),
        value: shown.slot.value(),
        decimal: (shown.slot.unit == SlotUnit::Fine).then(|| Decimal(shown.slot.value()).to_string()),
        spent: shown.slot.is_spent(),
    }
}

fn member_view(shown: &MemberEntry) -> MemberView<'_> {
    MemberView { member: to_text(shown.member.as_bytes()), dots: shown.cell.dots().map(dot_text).collect() }
}

fn dot_text(dot: Dot) -> String {
    format!("{}.{}", dot.origin, dot.seq)
}

/// Returns a stamp as a time (RFC 3339) and a counter. RFC 3339 ends with the year 9999: later
/// times are in milliseconds.
pub(super) fn stamp(hlc: Hlc) -> (String, u64) {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(hlc.ms()) * 1_000_000);
    let text = match time {
        Ok(time) => format!(
            "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:03}Z",
            time.year(),
            u8::from(time.month()),
            time.day(),
            time.hour(),
            time.minute(),
            time.second(),
            time.millisecond()
        ),
        Err(_) => format!("{}ms", hlc.ms()),
    };
    (text, hlc.0 & 0xffff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_a_time_and_a_counter() {
        let at = |ms: u64, counter| stamp(Hlc(Hlc::from_ms(ms).0 + counter));
        assert_eq!(at(0, 0), ("1970-01-01T00:00:00.000Z".into(), 0));
        assert_eq!(at(1_795_342_502_117, 3), ("2026-11-22T10:15:02.117Z".into(), 3));
        assert_eq!(stamp(Hlc(u64::MAX)), ("281474976710655ms".into(), 65_535));
    }

    #[test]
    fn a_text_is_cut_off_between_characters() {
        assert_eq!(whole_characters("grün".as_bytes()), "grün".as_bytes());
        assert_eq!(whole_characters(&"grü".as_bytes()[..3]), b"gr");
        assert_eq!(whole_characters(b"\xff\xc3"), b"\xff\xc3", "not UTF-8");
    }
}
