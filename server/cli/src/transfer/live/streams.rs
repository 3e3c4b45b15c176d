//! The entries and the consumer groups of a stream on their way to the target.
//!
//! Each becomes one item of a portion: the words of the command that writes it, without the key.

use super::link::Link;
use meridian_core::value::stream_entry::{EntryFields, EntryId};
use meridian_redis::reply::Reply;

/// The maximum number of pending entries in a reply.
const PENDING_AT_ONCE: &[u8] = b"1000";

/// The items of a page, and the id at which further ones may follow.
type EntryPage = (Vec<Vec<u8>>, Option<String>);

/// Converts the replies to XRANGE and to XINFO STREAM. Returns `None` if they have another form.
pub(super) fn page(entries: &Reply, info: &Reply) -> Option<EntryPage> {
    let (entries, fact) = (list(entries)?, |name| fact(info, name));
    let mut items = Vec::new();
    for entry in entries {
        let [id, fields] = list(entry)? else { return None };
        let words: Option<Vec<_>> = [id].into_iter().chain(list(fields)?).map(bytes).collect();
        items.push(item(b"XADD", &words?)?);
    }
    let newest = list(fact("last-entry")?).and_then(<[Reply]>::first);
    if let Some(last) =
        entries.last().and_then(list).and_then(<[Reply]>::first).filter(|last| Some(*last) != newest)
    {
        let next = EntryId::parse(str::from_utf8(bytes(last)?).ok()?, 0)?.shifted(1)?;
        return Some((items, Some(next.to_string())));
    }
    if newest.is_none() {
        // An entry that is trimmed at once creates an empty stream.
        items.push(item(b"XADD", &[b"MAXLEN", b"0", b"*", b"", b""])?);
    }
    let mut state = vec![bytes(fact("last-generated-id")?)?.to_vec()];
    // Redis 7 has added these.
    if let (Some(Reply::Integer(added)), Some(Reply::Bulk(deleted))) =
        (fact("entries-added"), fact("max-deleted-entry-id"))
    {
        state.extend([
            "ENTRIESADDED".into(),
            added.to_string().into(),
            "MAXDELETEDID".into(),
            deleted.clone(),
        ]);
    }
    items.push(item(b"XSETID", &Vec::from_iter(state.iter().map(Vec::as_slice)))?);
    Some((items, None))
}

/// True if the reply to XINFO STREAM counts a group.
pub(super) fn has_groups(info: &Reply) -> bool {
    matches!(fact(info, "groups"), Some(Reply::Integer(1..)))
}

/// Reads the groups of a stream as items. Returns `None` if one has gone meanwhile.
pub(super) fn groups(link: &mut Link<'_>, key: &[u8]) -> Result<Option<Vec<Vec<u8>>>, String> {
    let mut failure = None;
    let items = group_items(key, &mut |words| match link.try_call(words) {
        Ok(Reply::Array(items)) => Some(items),
        Ok(Reply::Error(error))
            if ["NOGROUP", "WRONGTYPE", "ERR no such key"].iter().any(|it| error.starts_with(it)) =>
        {
            None
        }
        other => {
            failure = Some(other.map_or_else(|error| error, |reply| link.unexpected(&reply)));
            None
        }
    });
    failure.map_or(Ok(items), Err)
}

/// Does the work of [`groups`]. A cursor is read before its pending entries, so none is missed.
pub(super) fn group_items(
    key: &[u8],
    ask: &mut impl FnMut(&[&[u8]]) -> Option<Vec<Reply>>,
) -> Option<Vec<Vec<u8>>> {
    let mut items = Vec::new();
    for info in ask(&[b"XINFO", b"GROUPS", key])? {
        let group = bytes(fact(&info, "name")?)?;
        items.push(item(b"XGROUP", &[b"CREATE", group, bytes(fact(&info, "last-delivered-id")?)?])?);
        for consumer in ask(&[b"XINFO", b"CONSUMERS", key, group])? {
            items.push(item(b"XGROUP", &[b"CREATECONSUMER", group, bytes(fact(&consumer, "name")?)?])?);
        }
        let mut next = Some(EntryId::ZERO);
        while let Some(first) = next.take() {
            for entry in ask(&[b"XPENDING", key, group, first.to_string().as_bytes(), b"+", PENDING_AT_ONCE])?
            {
                let [Reply::Bulk(id), Reply::Bulk(consumer), Reply::Integer(idle_ms), Reply::Integer(count)] =
                    list(&entry)?
                else {
                    return None;
                };
                // The second FORCE makes the number of words even.
                let options = format!("IDLE {idle_ms} RETRYCOUNT {count} JUSTID FORCE FORCE");
                let words =
                    [group, consumer, b"0", id].into_iter().chain(options.split(' ').map(str::as_bytes));
                items.push(item(b"XCLAIM", &Vec::from_iter(words))?);
                next = EntryId::parse(str::from_utf8(id).ok()?, 0)?.shifted(1);
            }
        }
    }
    Some(items)
}

/// Returns the command in an item.
pub(super) fn command(item: &[u8], key: &[u8]) -> Vec<Vec<u8>> {
    let words = EntryFields::from_bytes(item.to_vec()).expect("this module has made the item");
    let mut words: Vec<_> = words.pairs().flat_map(|(one, other)| [one.to_vec(), other.to_vec()]).collect();
    words.insert(if words[0] == b"XGROUP" { 2 } else { 1 }, key.to_vec());
    words
}

/// Joins a command. All of them have an even number of words, like the fields of an entry.
fn item(name: &[u8], arguments: &[&[u8]]) -> Option<Vec<u8>> {
    EntryFields::new(&[&[name], arguments].concat()).map(|words| words.as_bytes().to_vec())
}

fn fact<'a>(info: &'a Reply, name: &str) -> Option<&'a Reply> {
    list(info)?.chunks(2).find(|pair| bytes(&pair[0]) == Some(name.as_bytes()))?.get(1)
}

fn list(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(items) = reply { Some(items) } else { None }
}

fn bytes(reply: &Reply) -> Option<&[u8]> {
    if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None }
}
