//! Decoders of the URL and the replies of a Redis server, for tests and fuzzers.

use super::link::decode;
use super::read::{Shape, Sight, take_portion};
use super::url::RedisUrl;
use super::write::KeyWrite;
use super::{has_expiring_fields, keyspace_line, streams};
use meridian_redis::reply::Reply;

/// Decodes a reply, which needs its last byte. Takes it as a page of each type, and as the groups
/// of a stream. All that is accepted can be turned into commands.
pub(crate) fn reply(bytes: &[u8]) -> bool {
    use Shape::{Document, Hash, List, Set, Sorted, Stream};
    let mut rest = bytes;
    let Ok(reply) = decode(&mut rest, 0, &mut 0) else { return false };
    assert!(decode(&mut &bytes[..bytes.len() - rest.len() - 1], 0, &mut 0).is_err());
    let mut is_valid = matches!(reply, Reply::Status(_) | Reply::Error(_));
    for shape in [Shape::String, Hash, Set, Sorted, List, Stream, Document] {
        if let Some(Sight::Present(portion)) = take_portion(&mut reply.clone(), shape, 0) {
            KeyWrite::put(b"k", shape, &portion.items, 0, portion.expires_at_ms);
            is_valid = true;
        }
    }
    rest = bytes;
    let groups = streams::group_items(b"k", &mut |_| match decode(&mut rest, 0, &mut 0) {
        Ok(Reply::Array(items)) => Some(items),
        _ => None,
    });
    let Some(items) = groups else { return is_valid };
    KeyWrite::put(b"k", Stream, &items, 1, None);
    true
}

pub(crate) fn replies() -> Vec<Vec<u8>> {
    let replies = [
        "+OK",
        "-LOADING",
        "*3 $1 v :7 *2 $2 17 $4 5000",
        "*2 *2 $1 5 *2 $1 a $1 1 :-1",
        "*3 *1 $1 a :7 :2",
        "*3 *1 *2 $3 1-1 *2 $1 a $1 b :-1 *4 $10 last-entry *1 $3 2-0 $6 groups :1",
        "*3 *0 :-1 *8 $10 last-entry $-1 $17 last-generated-id $3 1-1 \
         $13 entries-added :1 $20 max-deleted-entry-id $3 1-1",
        "*1 *4 $4 name $1 g $17 last-delivered-id $3 1-1 *1 *2 $4 name $1 c *1 *4 $3 1-1 $1 c :5 :1 *0",
    ];
    replies.map(|lines| format!("{lines} ").replace(' ', "\r\n").into()).into()
}

/// Parses a URL, and a line of `INFO keyspace`. No login gets into the address, which errors show.
pub(crate) fn text(bytes: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(bytes) else { return false };
    let url = RedisUrl::parse(text).inspect(|url| {
        assert!(text.rsplit('@').next().is_some_and(|rest| rest.contains(&url.host)));
    });
    url.is_ok() | keyspace_line(text).is_some() | has_expiring_fields(text)
}

pub(crate) fn texts() -> Vec<Vec<u8>> {
    ["redis://a%20b:p%40@[::1]:7/12", " REDISS://a/b@c@cache/", "db0:keys=5,subexpiry=1"]
        .map(Vec::from)
        .into()
}
