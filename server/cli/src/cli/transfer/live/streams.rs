//! The entries of a stream on their way to the target.
//!
//! Each becomes one item of a portion: the words of the command that writes it, without the key.

use meridian_core::stream_entry::{EntryFields, EntryId};
use meridian_redis::reply::Reply;

/// The reason why a stream with consumer groups is skipped.
pub(super) const HAS_GROUPS: &str = "it has consumer groups, which are not supported";

/// A page of a stream.
pub(super) enum EntryPage {
    /// The items, and the id at which further ones may follow.
    Items(Vec<Vec<u8>>, Option<String>),
    HasGroups,
}

/// Converts the replies to XRANGE and to XINFO STREAM. Returns `None` if they have another form.
pub(super) fn page(entries: &Reply, info: &Reply) -> Option<EntryPage> {
    let (entries, info) = (list(entries)?, list(info)?);
    let fact = |name: &str| info.chunks(2).find(|pair| bytes(&pair[0]) == Some(name.as_bytes()))?.get(1);
    if *fact("groups")? != Reply::Integer(0) {
        return Some(EntryPage::HasGroups);
    }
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
        return Some(EntryPage::Items(items, Some(next.to_string())));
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
    Some(EntryPage::Items(items, None))
}

/// Returns the command in an item.
pub(super) fn command(item: &[u8], key: &[u8]) -> Vec<Vec<u8>> {
    let words = EntryFields::from_bytes(item.to_vec()).expect("this module has made the item");
    let mut words: Vec<_> = words.pairs().flat_map(|(one, other)| [one.to_vec(), other.to_vec()]).collect();
    words.insert(1, key.to_vec());
    words
}

/// Joins a command. All of them have an even number of words, like the fields of an entry.
fn item(name: &[u8], arguments: &[&[u8]]) -> Option<Vec<u8>> {
    EntryFields::new(&[&[name], arguments].concat()).map(|words| words.as_bytes().to_vec())
}

fn list(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(items) = reply { Some(items) } else { None }
}

fn bytes(reply: &Reply) -> Option<&[u8]> {
    if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None }
}
