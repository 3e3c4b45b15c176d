//! Names that users choose: buckets, keys, set members and content types; and the mapping of keys
//! to shards.
//!
//! Each name is validated once, when it enters the system, into a type that cannot hold an invalid
//! value.

use crate::base::id::ShardId;
use crate::base::placement_name::{PLACEMENT_SHARDS, PlacementName};
use alloc::borrow::Cow;
use core::fmt;
use smallvec::SmallVec;
use xxhash_rust::xxh3;

/// Maximum length of a bucket name, in bytes. A longer one is 400 `bucket_invalid`.
pub const BUCKET_BYTES_MAX: usize = 128;
/// Maximum length of a key, in bytes. A longer one is 414 `key_too_long`. Redis commands refuse it
/// too, and also an empty key. The name of a strong queue must be 17 bytes shorter.
pub const KEY_BYTES_MAX: usize = 4096;
/// Maximum length of a set member, in bytes. A longer one is 400 `body_invalid`, or
/// `invalid_parameter` in a query.
pub const MEMBER_BYTES_MAX: usize = 4096;
/// Maximum length of a content type, in bytes. A longer one is 400 `invalid_parameter`.
pub const CONTENT_TYPE_BYTES_MAX: usize = 255;

/// Number of databases of the Redis protocol that merge. Each is a bucket.
pub const DATABASES: u8 = 16;
/// Number of these and of the queue databases, which follow them.
pub const DATABASES_ALL: u8 = 32;

/// The bytes of a key, member or field. A short name takes no allocation.
pub(crate) type NameBytes = SmallVec<u8, 24>;

/// The reason why a name was refused. The message states the accepted form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The bucket name has an invalid character, start or length.
    #[error(
        "invalid bucket name: use 1 to 128 of the characters a-z 0-9 . _ - and begin with a letter, a digit or -"
    )]
    Bucket,
    /// The text after `@` is no name of a placement.
    #[error("invalid bucket name: after `@` comes a placement, which is {}", PlacementName::FORM)]
    Placement,
    /// A bucket with strong keys names a placement.
    #[error("invalid bucket name: every data node has the strong keys, so they cannot lie in a placement")]
    StrongPlaced,
    /// The key is empty.
    #[error("invalid key: it is empty")]
    KeyEmpty,
    /// The key is longer than [`KEY_BYTES_MAX`].
    #[error("key too long: the limit is 4096 bytes")]
    KeyTooLong,
    /// The member is empty or longer than [`MEMBER_BYTES_MAX`].
    #[error("invalid set member: use 1 to 4096 bytes")]
    Member,
    /// The field name is empty or longer than [`MEMBER_BYTES_MAX`].
    #[error("invalid field name: use 1 to 4096 bytes")]
    Field,
    /// The path has too many fields or bytes.
    #[error("path too long: the limits are 32 fields and 4096 bytes")]
    Path,
    /// The content type is empty, too long, or has a character that is not allowed in a header.
    #[error("invalid content type: use 1 to 255 printable ASCII characters")]
    ContentType,
}

/// The name of a bucket: 1 to 128 of the characters `a-z 0-9 . _ -`. It does not begin with `.` or
/// `_`. It may end with `@` and its placement. Only the names of the queue databases have a colon.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bucket(Cow<'static, str>);

/// The system bucket that stores each bucket's policy under the bucket's name. Users cannot name
/// it.
const POLICIES: &str = "_buckets";
/// The system bucket of access tokens.
const TOKENS: &str = "_tokens";
/// The system bucket that has a key once the cluster serves Redis.
const FEATURES: &str = "_features";
/// The buckets of the databases. Their clones take no memory.
const DATABASE_NAMES: [&str; DATABASES_ALL as usize] = [
    "redis-0", "redis-1", "redis-2", "redis-3", "redis-4", "redis-5", "redis-6", "redis-7", "redis-8",
    "redis-9", "redis-10", "redis-11", "redis-12", "redis-13", "redis-14", "redis-15", "queue:16",
    "queue:17", "queue:18", "queue:19", "queue:20", "queue:21", "queue:22", "queue:23", "queue:24",
    "queue:25", "queue:26", "queue:27", "queue:28", "queue:29", "queue:30", "queue:31",
];

impl Bucket {
    /// Returns the system bucket of the features that a cluster has begun to use.
    pub fn features() -> Self {
        Bucket(FEATURES.into())
    }

    /// Returns the system bucket of policies.
    pub fn policies() -> Self {
        Bucket(POLICIES.into())
    }

    /// Returns the system bucket of access tokens.
    pub fn tokens() -> Self {
        Bucket(TOKENS.into())
    }

    /// Returns the bucket `redis-N` or `queue:N` of a database below [`DATABASES_ALL`].
    pub fn of_database(number: u8) -> Self {
        assert!(number < DATABASES_ALL, "there is no database {number}");
        Bucket(DATABASE_NAMES[usize::from(number)].into())
    }

    /// Returns the number of the database, if this bucket has the name of one.
    pub fn database(&self) -> Option<u8> {
        let digits = self.0.strip_prefix("redis-").or_else(|| self.0.strip_prefix("queue:"))?;
        digits.parse().ok().filter(|number| DATABASE_NAMES.get(usize::from(*number)) == Some(&self.as_str()))
    }

    /// True for the bucket of a queue database.
    pub fn is_queue(&self) -> bool {
        self.0.starts_with("queue:")
    }

    /// Returns the placement in which the bucket lies.
    pub fn placement(&self) -> Option<PlacementName> {
        let [.., b'@', first, second] = *self.0.as_bytes() else { return None };
        PlacementName::new(&[first, second])
    }

    /// True for the system's own buckets. They have no policies.
    pub fn is_system(&self) -> bool {
        self.0.starts_with('_')
    }

    /// Validates a bucket name from a row or a delta: a user's bucket or a system bucket.
    ///
    /// # Errors
    /// Returns [`NameError::Bucket`].
    pub fn stored(name: &str) -> Result<Self, NameError> {
        if matches!(name, POLICIES | TOKENS | FEATURES) {
            Ok(Bucket(Cow::Owned(name.into())))
        } else {
            Bucket::new(name)
        }
    }

    /// Validates a user's bucket name.
    ///
    /// # Errors
    /// The name is not 1 to 128 of the allowed characters, or has an invalid placement.
    pub fn new(name: &str) -> Result<Self, NameError> {
        let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'.' | b'_' | b'-');
        let fits = !name.is_empty() && name.len() <= BUCKET_BYTES_MAX && !name.starts_with(['.', '_']);
        if fits && name.bytes().all(allowed) || DATABASE_NAMES.contains(&name) {
            return Ok(Bucket(Cow::Owned(name.into())));
        }
        match name.split_once('@').filter(|(stem, _)| fits && !stem.is_empty() && stem.bytes().all(allowed)) {
            None => Err(NameError::Bucket),
            Some((_, placement)) if PlacementName::new(placement.as_bytes()).is_none() => {
                Err(NameError::Placement)
            }
            Some((stem, _)) if stem.starts_with("strong.") => Err(NameError::StrongPlaced),
            Some(_) => Ok(Bucket(Cow::Owned(name.into()))),
        }
    }

    /// Returns the name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A key within a bucket: 1 to 4,096 arbitrary bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(NameBytes);

impl Key {
    /// Validates a key.
    ///
    /// # Errors
    /// Returns [`NameError::KeyEmpty`] and [`NameError::KeyTooLong`].
    pub fn new(bytes: &[u8]) -> Result<Self, NameError> {
        match bytes.len() {
            0 => Err(NameError::KeyEmpty),
            1..=KEY_BYTES_MAX => Ok(Key(NameBytes::from(bytes))),
            _ => Err(NameError::KeyTooLong),
        }
    }

    /// Returns the bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the bytes between the first `{` and the next `}`, unless there are none. Keys with
    /// the same hash tag lie in the same shard, in all buckets with the same placement.
    fn hash_tag(&self) -> Option<&[u8]> {
        let start = self.0.iter().position(|&byte| byte == b'{')? + 1;
        let length = self.0[start..].iter().position(|&byte| byte == b'}')?;
        (length > 0).then(|| &self.0[start..start + length])
    }
}

/// A member of a set: 0 to 4,096 arbitrary bytes. Members are sorted by their bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member(NameBytes);

impl Member {
    /// Validates a set member that is text.
    ///
    /// # Errors
    /// Returns [`NameError::Member`] if the member is empty or too long.
    pub fn new(text: &str) -> Result<Self, NameError> {
        match text.len() {
            1..=MEMBER_BYTES_MAX => Member::from_bytes(text.as_bytes()),
            _ => Err(NameError::Member),
        }
    }

    /// Validates a set member of any bytes.
    ///
    /// # Errors
    /// Returns [`NameError::Member`] if the member is too long.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, NameError> {
        if bytes.len() <= MEMBER_BYTES_MAX {
            Ok(Member(NameBytes::from(bytes)))
        } else {
            Err(NameError::Member)
        }
    }

    /// Returns the bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Writes a name with escapes: those of a string if it is UTF-8, else those of bytes.
pub(crate) fn write_escaped(f: &mut fmt::Formatter<'_>, name: &[u8]) -> fmt::Result {
    match core::str::from_utf8(name) {
        Ok(text) => write!(f, "{}", text.escape_debug()),
        Err(_) => write!(f, "{}", name.escape_ascii()),
    }
}

/// The content type of a register's bytes: 1 to 255 printable ASCII characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContentType(Cow<'static, str>);

/// Content types that are encoded as one byte. The numbers are used on disk: only append.
pub(crate) const CONTENT_TYPES: [&str; 6] = [
    "text/plain; charset=utf-8",
    "application/json",
    "application/octet-stream",
    "text/plain",
    "text/html",
    "application/xml",
];

impl ContentType {
    pub(crate) const TEXT_UTF8: ContentType = ContentType(Cow::Borrowed(CONTENT_TYPES[0]));
    pub(crate) const JSON: ContentType = ContentType(Cow::Borrowed(CONTENT_TYPES[1]));
    pub(crate) const OCTET_STREAM: ContentType = ContentType(Cow::Borrowed(CONTENT_TYPES[2]));
    pub(crate) const TEXT: ContentType = ContentType(Cow::Borrowed(CONTENT_TYPES[3]));

    /// Validates a content type. The text is not parsed and is returned unchanged to readers.
    ///
    /// # Errors
    /// Returns [`NameError::ContentType`] if it is empty, too long or not allowed in a header.
    pub fn new(text: &str) -> Result<Self, NameError> {
        let printable = text.bytes().all(|b| (b' '..=b'~').contains(&b));
        if printable && (1..=CONTENT_TYPE_BYTES_MAX).contains(&text.len()) {
            let common = CONTENT_TYPES.into_iter().find(|common| *common == text);
            Ok(ContentType(common.map_or_else(|| Cow::Owned(text.into()), Cow::Borrowed)))
        } else {
            Err(NameError::ContentType)
        }
    }

    /// Returns one of [`CONTENT_TYPES`]. Its clones take no memory.
    pub(crate) fn common(index: usize) -> Option<Self> {
        CONTENT_TYPES.get(index).map(|text| ContentType(Cow::Borrowed(text)))
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The number of shards of a cluster: a power of two from 1 to 32,768. It is set when the cluster
/// is created and never changes.
///
/// One more shard, the *system shard*, holds the system's own data, like the policies of buckets.
/// Every member of the cluster has a replica of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardCount {
    count: u16,
    hashes_tags: bool,
}

impl ShardCount {
    /// The default for a new cluster.
    pub const DEFAULT: ShardCount = ShardCount { count: 256, hashes_tags: true };

    /// Accepts a power of two from 1 to 32,768, and returns `None` for other numbers.
    pub fn new(count: u16) -> Option<Self> {
        count.is_power_of_two().then_some(ShardCount { count, hashes_tags: true })
    }

    /// Returns the shards of a cluster that is older than hash tags. It hashes whole keys.
    pub fn untagged(self) -> Self {
        ShardCount { hashes_tags: false, ..self }
    }

    /// False if the cluster is older than hash tags.
    pub fn hashes_tags(self) -> bool {
        self.hashes_tags
    }

    /// Returns the number, without the system shard.
    pub fn get(self) -> u16 {
        self.count
    }

    /// Returns the system shard.
    pub fn system(self) -> ShardId {
        ShardId(self.count)
    }

    /// Iterates over the shards outside of placements, in order. The system shard is the last one.
    pub fn shards(self) -> impl Iterator<Item = ShardId> {
        (0..=self.count).map(ShardId)
    }

    /// Iterates over the shards of a placement, or over the ordinary ones without the system shard.
    pub fn shards_in(self, placement: Option<PlacementName>) -> impl Iterator<Item = ShardId> + Clone {
        (0..self.count_in(placement)).map(move |offset| ShardId::at(placement, offset.into()))
    }

    fn count_in(self, placement: Option<PlacementName>) -> u16 {
        placement.map_or(self.count, |_| PLACEMENT_SHARDS)
    }

    /// True if this is one of [`ShardCount::shards`].
    pub fn contains(self, shard: ShardId) -> bool {
        shard <= self.system()
    }

    /// Returns the shard of a key: the low bits of `xxh3_64(tag)` if the key has a
    /// hash tag, else of `xxh3_64(bucket ‖ 00 ‖ key)`. The system's own buckets lie
    /// in the system shard, a queue database in one shard, and `NAME@eu` in the shards of `eu`. The
    /// result is the same on every node and must never change.
    pub fn shard_of(self, bucket: &Bucket, key: &Key) -> ShardId {
        if bucket.is_system() {
            return self.system();
        } else if bucket.is_queue() {
            return self.shard_of_queue(bucket);
        }
        let hash = match key.hash_tag().filter(|_| self.hashes_tags) {
            Some(tag) => xxh3::xxh3_64(tag),
            None => with_joined(&[bucket.0.as_bytes(), &[0], &key.0], xxh3::xxh3_64),
        };
        let placement = bucket.placement();
        ShardId::at(placement, (hash % u64::from(self.count_in(placement))) as usize)
    }

    /// Returns the shard of a queue database: the low bits of `xxh3_64(bucket)`.
    pub fn shard_of_queue(self, bucket: &Bucket) -> ShardId {
        ShardId((xxh3::xxh3_64(bucket.0.as_bytes()) % u64::from(self.count)) as u16)
    }

    /// Iterates over the shard of each queue database.
    pub fn queue_shards(self) -> impl Iterator<Item = ShardId> {
        (DATABASES..DATABASES_ALL).map(move |number| self.shard_of_queue(&Bucket::of_database(number)))
    }
}

/// Shows parts as one string of bytes. A short one takes no allocation.
pub(crate) fn with_joined<T>(parts: &[&[u8]], look: impl FnOnce(&[u8]) -> T) -> T {
    let (mut short, mut length) = ([0; 128], 0);
    for part in parts {
        let Some(place) = short.get_mut(length..length + part.len()) else { return look(&parts.concat()) };
        place.copy_from_slice(part);
        length += part.len();
    }
    look(&short[..length])
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.escape_ascii())
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"")?;
        write_escaped(f, &self.0)?;
        f.write_str("\"")
    }
}

impl fmt::Debug for ContentType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_that_names_a_placement_lies_in_its_shards_in_every_cluster() {
        for (name, error) in [
            ("@eu", NameError::Bucket),
            ("queue:16@eu", NameError::Bucket),
            ("a@", NameError::Placement),
            ("a@EU", NameError::Placement),
            ("a@eu@us", NameError::Placement),
            ("strong.a@eu", NameError::StrongPlaced),
        ] {
            assert_eq!(Bucket::new(name), Err(error), "{name}");
        }
        let (bucket, key) = (Bucket::new("redis-0@eu").unwrap(), Key::new(b"{42}").unwrap());
        assert_eq!(bucket.database(), None);
        let shard = ShardId(38_337 + (xxh3::xxh3_64(b"42") % 32) as u16);
        assert_eq!(
            [1, 32_768].map(|count| ShardCount::new(count).unwrap().shard_of(&bucket, &key)),
            [shard; 2]
        );
    }

    #[test]
    fn bucket_names_are_as_documented() {
        for good in ["a", "users", "a.b_c-9", "0", "queue:16", "queue:31", &"x".repeat(128)] {
            assert!(Bucket::new(good).is_ok(), "{good}");
        }
        for bad in
            ["", ".a", "_a", "A", "a b", "a/b", "ä", "queue:15", "queue:32", "queue:016", &"x".repeat(129)]
        {
            assert_eq!(Bucket::new(bad), Err(NameError::Bucket), "{bad}");
        }
        assert_eq!(Bucket::new(POLICIES), Err(NameError::Bucket));
        assert_eq!(Bucket::stored(POLICIES), Ok(Bucket::policies()));
        assert_eq!(Bucket::stored("_other"), Err(NameError::Bucket));
    }

    #[test]
    fn the_length_of_keys_and_members_is_limited() {
        assert_eq!(Key::new(b""), Err(NameError::KeyEmpty));
        assert!(Key::new(&[0; 4096]).is_ok());
        assert_eq!(Key::new(&[0; 4097]), Err(NameError::KeyTooLong));
        assert_eq!(Member::new(""), Err(NameError::Member));
        assert!(Member::from_bytes(b"").is_ok() && Member::from_bytes(&[0xff; 4096]).is_ok());
        assert_eq!(Member::from_bytes(&[0xff; 4097]), Err(NameError::Member));
        assert!(Member::new(&"m".repeat(4096)).is_ok());
        assert_eq!(Member::new(&"m".repeat(4097)), Err(NameError::Member));
    }

    #[test]
    fn a_content_type_is_valid_in_a_header() {
        assert!(ContentType::new("text/plain; charset=utf-8").is_ok());
        for bad in ["", "a\nb", "a\u{7f}", "ü", &"x".repeat(256)] {
            assert_eq!(ContentType::new(bad), Err(NameError::ContentType), "{bad:?}");
        }
    }

    #[test]
    fn the_shard_of_a_key_never_changes() {
        // Golden: a change here would move every key of every cluster.
        assert_eq!([shard("users", b"42"), shard("stats", b"home"), shard("a", b"bc")], [112, 62, 159]);
        // A hash tag decides alone, in every bucket.
        assert_eq!([shard("users", b"{42}/cart"), shard("orders", b"new {42} {43}")], [145, 145]);
        assert_eq!(
            [shard("users", b"{43}"), shard("users", b"{{43}}"), shard("users", b"{\xff\0}")],
            [208, 177, 231]
        );
        // A queue database lies in one shard, whatever its keys.
        assert_eq!(
            [shard("queue:16", b"{42}"), shard("queue:16", b"a"), shard("queue:31", b"a")],
            [152, 152, 178]
        );
        // Without a closed tag that has content, the whole key decides.
        assert_eq!([shard("users", b"{}{42}"), shard("users", b"}{44"), shard("stats", b"{}")], [64, 60, 99]);
    }

    fn shard(bucket: &str, key: &[u8]) -> u16 {
        ShardCount::DEFAULT.shard_of(&Bucket::new(bucket).unwrap(), &Key::new(key).unwrap()).0
    }

    #[test]
    fn shard_counts_are_powers_of_two() {
        assert_eq!(ShardCount::new(0), None);
        assert_eq!(ShardCount::new(3), None);
        assert_eq!(ShardCount::new(1).unwrap().shards().count(), 2);
        assert_eq!(ShardCount::new(32_768).unwrap().shards().count(), 32_769);
    }
}
