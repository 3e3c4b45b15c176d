//! Tokens: contexts and cursors, encoded so that clients can send them back but cannot create or
//! change them.
//!
//! ```text
//! base64url( version(1) kind(1) payload mac(16) )
//! mac = HMAC-SHA256(secret, version kind bound payload)[..16]
//! ```
//!
//! `bound` says where the token is valid: for a context its bucket and key; for a cursor its bucket
//! and the listed collection. It is not part of the token, so a token for another key is invalid.
//!
//! The signature protects data: a forged context could name future deltas, and thereby remove
//! writes that no client has seen.
//!
//! A hidden cursor is `base64url( nonce(12) ciphertext tag(16) )`, with ChaCha20-Poly1305. Its key
//! is a MAC of `bound`, and its nonce a MAC of the position too.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meridian_api::session::Session;
use meridian_core::base::codec::{self, Encode as _, Reader};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::path::Path;
use meridian_core::causal::context::Context;
use meridian_core::query::feed::Selection;
use meridian_core::query::listing::Position;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

const VERSION: u8 = 1;
const CONTEXT: u8 = 1;
const CURSOR: u8 = 2;
const PAGE: u8 = 3;
const FEED: u8 = 4;
const HIDDEN_KEY: u8 = 5;
const HIDDEN_NONCE: u8 = 6;
/// The length of a hidden position is padded to a multiple of this. All bucket names fit into one.
const HIDDEN_BLOCK_BYTES: usize = 132;
const MAC_BYTES: usize = 16;
/// Maximum bytes of a usual token, with a few origins.
const TOKEN_BYTES_USUAL: usize = 96;

/// Maximum bytes for the positions in a feed's cursor. A longer one leaves out shards, and cannot
/// be used.
const POSITIONS_BYTES_MAX: usize = 32 << 10;

/// The cursor of a feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedCursor {
    /// The first key that the feed has not listed; `None` after its first listing.
    pub unlisted: Option<Position>,
    /// The newest deltas of each shard that the feed has reported.
    pub seen: Session,
}

/// The key that signs the cluster's tokens.
#[derive(Clone)]
pub struct Tokens {
    key: hmac::Key,
    decode_context: fn(&[u8]) -> Result<Context, codec::DecodeError>,
}

/// The token is damaged or forged, or belongs to another cluster, key or listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    /// The token is not a valid context.
    #[error(
        "invalid context: it was not issued for this key by this cluster. Read the key again to get a new one"
    )]
    Context,
    /// The token is not a valid cursor.
    #[error(
        "invalid cursor: it was not issued for this listing by this cluster. Use the same \
         parameters as before, or start without a cursor"
    )]
    Cursor,
}

impl Tokens {
    /// Creates the signing key from the cluster's secret.
    pub fn new(secret: &[u8; 32]) -> Self {
        Tokens { key: hmac::Key::new(hmac::HMAC_SHA256, secret), decode_context: Context::from_bytes }
    }

    /// Accepts the contexts of the release 87152d8 as well.
    pub fn with_old_contexts(self) -> Self {
        Tokens { decode_context: meridian_core::migration::decode_context, ..self }
    }

    /// Encodes the context of a key.
    pub fn context(&self, bucket: &Bucket, key: &Key, context: &Context) -> String {
        self.seal(CONTEXT, |bytes| context.encode(bytes), bucket, key.as_bytes())
    }

    /// Decodes the context of a key.
    ///
    /// # Errors
    /// [`BadToken::Context`].
    pub fn open_context(&self, bucket: &Bucket, key: &Key, token: &[u8]) -> Result<Context, BadToken> {
        let payload = self.open(CONTEXT, token, bucket, key.as_bytes()).ok_or(BadToken::Context)?;
        (self.decode_context)(&payload).map_err(|_| BadToken::Context)
    }

    /// Encodes a cursor after `last`, the last member or field of a page of a collection.
    pub fn page(&self, bucket: &Bucket, collection: &Collection<'_>, last: &[u8]) -> String {
        self.seal(PAGE, |bytes| bytes.extend_from_slice(last), bucket, &collection.bound())
    }

    /// Decodes a cursor of the same collection. Returns the last member or field of the page
    /// before.
    ///
    /// # Errors
    /// [`BadToken::Cursor`].
    pub fn open_page(
        &self,
        bucket: &Bucket,
        collection: &Collection<'_>,
        token: &[u8],
    ) -> Result<Vec<u8>, BadToken> {
        self.open(PAGE, token, bucket, &collection.bound()).ok_or(BadToken::Cursor)
    }

    /// Encodes a cursor in the listing of a bucket. `listing` identifies the listing's parameters.
    pub fn cursor(&self, bucket: &Bucket, listing: &[u8], position: &Position) -> String {
        self.seal(CURSOR, |bytes| bytes.extend_from_slice(&position.0), bucket, listing)
    }

    /// Decodes a cursor of the same listing.
    ///
    /// # Errors
    /// [`BadToken::Cursor`].
    pub fn open_cursor(&self, bucket: &Bucket, listing: &[u8], token: &[u8]) -> Result<Position, BadToken> {
        self.open(CURSOR, token, bucket, listing).map(Position).ok_or(BadToken::Cursor)
    }

    /// Encodes a cursor whose position the client cannot read.
    pub fn hidden(&self, bucket: &Bucket, bound: &[u8], position: &[u8]) -> String {
        let mut bytes = Vec::new();
        codec::put_bytes(&mut bytes, position);
        bytes.resize(bytes.len().next_multiple_of(HIDDEN_BLOCK_BYTES), 0);
        let mac = self.mac(&[&[VERSION, HIDDEN_NONCE], position].concat(), bucket, bound);
        let nonce: [u8; NONCE_LEN] = *mac.as_ref().first_chunk().expect("a MAC is longer than a nonce");
        let sealed = self.cipher(bucket, bound).seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::empty(),
            &mut bytes,
        );
        sealed.expect("a position is short");
        URL_SAFE_NO_PAD.encode([&nonce, &bytes[..]].concat())
    }

    /// Decodes a hidden cursor with the same bucket and bound.
    ///
    /// # Errors
    /// [`BadToken::Cursor`].
    pub fn open_hidden(&self, bucket: &Bucket, bound: &[u8], token: &[u8]) -> Result<Vec<u8>, BadToken> {
        let mut bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| BadToken::Cursor)?;
        let (nonce, sealed) = bytes.split_first_chunk_mut().ok_or(BadToken::Cursor)?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let padded = self.cipher(bucket, bound).open_in_place(nonce, Aad::empty(), sealed);
        let position = Reader::new(padded.map_err(|_| BadToken::Cursor)?).bytes().map(<[u8]>::to_vec);
        position.map_err(|_| BadToken::Cursor)
    }

    fn cipher(&self, bucket: &Bucket, bound: &[u8]) -> LessSafeKey {
        let key = self.mac(&[VERSION, HIDDEN_KEY], bucket, bound);
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).expect("a MAC has 32 bytes"))
    }

    /// Encodes the cursor of a feed.
    pub fn feed(&self, selection: &Selection, cursor: &FeedCursor) -> String {
        let write = |bytes: &mut Vec<u8>| {
            bytes.push(u8::from(cursor.unlisted.is_some()));
            cursor.unlisted.iter().for_each(|Position(key)| codec::put_bytes(bytes, key));
            bytes.extend(cursor.seen.to_bytes(POSITIONS_BYTES_MAX));
        };
        self.seal(FEED, write, &selection.bucket, &selection.prefix)
    }

    /// Decodes the cursor of a feed with the same selection.
    ///
    /// # Errors
    /// [`BadToken::Cursor`].
    pub fn open_feed(&self, selection: &Selection, token: &[u8]) -> Result<FeedCursor, BadToken> {
        let payload = self.open(FEED, token, &selection.bucket, &selection.prefix);
        payload.and_then(|payload| decode_feed(&payload)).ok_or(BadToken::Cursor)
    }

    fn seal(&self, kind: u8, write: impl FnOnce(&mut Vec<u8>), bucket: &Bucket, bound: &[u8]) -> String {
        let mut bytes = Vec::with_capacity(TOKEN_BYTES_USUAL);
        bytes.extend([VERSION, kind]);
        write(&mut bytes);
        let mac = self.mac(&bytes, bucket, bound);
        bytes.extend_from_slice(&mac.as_ref()[..MAC_BYTES]);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Returns the payload of a token of this kind, if its signature is valid.
    fn open(&self, kind: u8, token: &[u8], bucket: &Bucket, bound: &[u8]) -> Option<Vec<u8>> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (signed, mac) = bytes.split_last_chunk::<MAC_BYTES>()?;
        let expected = self.mac(signed, bucket, bound);
        let differs = mac.iter().zip(expected.as_ref()).fold(0, |differs, (a, b)| differs | (a ^ b));
        match signed {
            [VERSION, found, payload @ ..] if differs == 0 && *found == kind => Some(payload.to_vec()),
            _ => None,
        }
    }

    fn mac(&self, signed: &[u8], bucket: &Bucket, bound: &[u8]) -> hmac::Tag {
        let mut mac = hmac::Context::with_key(&self.key);
        // A bucket's name has no zero byte, and `bound` comes last. So different inputs never have
        // equal bytes.
        mac.update(&(signed.len() as u64).to_be_bytes());
        mac.update(signed);
        mac.update(bucket.as_str().as_bytes());
        mac.update(&[0]);
        mac.update(bound);
        mac.sign()
    }
}

fn decode_feed(payload: &[u8]) -> Option<FeedCursor> {
    let mut input = Reader::new(payload);
    let unlisted = match input.u8().ok()? {
        0 => None,
        1 => Some(Position(input.bytes().ok()?.to_vec())),
        _ => return None,
    };
    let seen = Session::from_bytes(input.take(input.left()).ok()?)?;
    Some(FeedCursor { unlisted, seen })
}

/// A collection that is read in pages: the members of a set, or the fields of a map, that begin
/// with `prefix`.
pub struct Collection<'a> {
    /// Key that holds the collection.
    pub key: &'a Key,
    /// Path of the collection in the key; empty for the key itself.
    pub path: &'a Path,
    /// Common prefix of the members or fields.
    pub prefix: &'a str,
}

impl Collection<'_> {
    fn bound(&self) -> Vec<u8> {
        let mut bound = Vec::new();
        codec::put_bytes(&mut bound, self.key.as_bytes());
        self.path.encode(&mut bound);
        bound.extend_from_slice(self.prefix.as_bytes());
        bound
    }
}

#[cfg(any(test, fuzzing))]
pub(crate) use decoders::DECODERS;

/// Decoders of tokens, for tests and fuzzers.
#[cfg(any(test, fuzzing))]
mod decoders {
    use super::*;
    use crate::decoder::Decoder;
    use meridian_api::session::DeltaName;
    use meridian_core::base::id::{Dot, OriginId};
    use meridian_core::causal::cell::{RunningTotal, SlotId, SlotSeen};
    use meridian_core::causal::context::Seen;
    use std::str::FromStr as _;

    pub(crate) const DECODERS: [Decoder; 3] = [
        Decoder { name: "session", check: session, seeds: sessions, memory_per_byte: 64 },
        Decoder { name: "token", check: token, seeds: tokens, memory_per_byte: 64 },
        Decoder { name: "token-payload", check: payload, seeds: payloads, memory_per_byte: 64 },
    ];

    fn ours() -> Tokens {
        Tokens::new(&[1; 32])
    }

    fn names() -> (Bucket, Key) {
        (Bucket::new("b").expect("a bucket"), Key::new(b"k").expect("a key"))
    }

    fn selection() -> Selection {
        Selection { bucket: names().0, prefix: b"l".to_vec() }
    }

    fn feeds() -> [FeedCursor; 2] {
        let mut seen = Session::default();
        seen.set(5, [DeltaName { origin: 7, seq: 9 }]);
        [FeedCursor { unlisted: Some(Position(b"k\0".to_vec())), seen }, FeedCursor::default()]
    }

    /// Decodes a token as each kind. At most one is valid, and encoding its value gives the same
    /// bytes.
    fn token(bytes: &[u8]) -> bool {
        let tokens = ours();
        let (bucket, key) = names();
        let collection = Collection { key: &key, path: &Path::default(), prefix: "o" };
        let context = tokens.open_context(&bucket, &key, bytes).ok();
        let context = context.map(|context| tokens.context(&bucket, &key, &context));
        let page = tokens.open_page(&bucket, &collection, bytes).ok();
        let page = page.map(|last| tokens.page(&bucket, &collection, &last));
        let cursor = tokens.open_cursor(&bucket, b"l", bytes).ok();
        let cursor = cursor.map(|position| tokens.cursor(&bucket, b"l", &position));
        let feed = tokens.open_feed(&selection(), bytes).ok();
        let feed = feed.map(|cursor| tokens.feed(&selection(), &cursor));
        let opened = [context, page, cursor, feed];
        assert!(opened.iter().flatten().all(|token| token.as_bytes() == bytes), "not the canonical token");
        opened.iter().flatten().count() == 1
    }

    /// Signs any payload, as another version may have done, and decodes the token. The first byte
    /// is its kind.
    fn payload(bytes: &[u8]) -> bool {
        let Some((kind, payload)) = bytes.split_first() else { return false };
        let tokens = ours();
        let (bucket, key) = names();
        let collection = Collection { key: &key, path: &Path::default(), prefix: "o" };
        let page_bound = collection.bound();
        let bound = match *kind {
            CONTEXT => key.as_bytes(),
            PAGE => &page_bound,
            _ => b"l",
        };
        token(tokens.seal(*kind, |out| out.extend_from_slice(payload), &bucket, bound).as_bytes())
    }

    /// Decodes a session token. Encoding the session gives the same token.
    fn session(bytes: &[u8]) -> bool {
        let token = str::from_utf8(bytes).unwrap_or_default();
        let session = Session::from_str(token);
        session.is_ok_and(|session| {
            assert_eq!(session.to_string(), token, "not the canonical token");
            true
        })
    }

    fn sessions() -> Vec<Vec<u8>> {
        let delta = |origin, seq| DeltaName { origin, seq };
        let mut session = Session::new([1, 2, 3, 4]);
        let mut all = vec![session.to_string()];
        session.set(5, [delta(7, 9), delta(u64::MAX, 300)]);
        session.set(300, [delta(7, 1)]);
        all.push(session.to_string());
        (0..600).for_each(|shard| session.set(shard, [delta(u64::from(shard), 1)]));
        all.push(session.to_string());
        all.into_iter().map(String::into_bytes).collect()
    }

    fn contexts() -> Vec<Context> {
        let dot = |origin, seq| Dot::new(OriginId(origin), seq);
        let seen = Seen::all_of(&[dot(7, 9), dot(u64::MAX, 300)].into_iter().collect()).and(dot(8, 2));
        let id = SlotId { origin: OriginId(7), birth: 1 };
        let slots = vec![SlotSeen { id, last: RunningTotal { seq: 9, total: -300 } }];
        vec![Context::default(), Context { seen: seen.clone(), slots: Vec::new() }, Context { seen, slots }]
    }

    fn tokens() -> Vec<Vec<u8>> {
        let tokens = ours();
        let (bucket, key) = names();
        let collection = Collection { key: &key, path: &Path::default(), prefix: "o" };
        let mut all: Vec<String> =
            contexts().iter().map(|context| tokens.context(&bucket, &key, context)).collect();
        all.push(tokens.page(&bucket, &collection, b"opera"));
        all.push(tokens.cursor(&bucket, b"l", &Position(b"k\0".to_vec())));
        all.extend(feeds().map(|cursor| tokens.feed(&selection(), &cursor)));
        all.into_iter().map(String::into_bytes).collect()
    }

    fn payloads() -> Vec<Vec<u8>> {
        let mut all: Vec<Vec<u8>> =
            contexts().iter().map(|context| [&[CONTEXT], &context.to_bytes()[..]].concat()).collect();
        all.extend([[&[PAGE], &b"opera"[..]].concat(), [&[CURSOR], &b"k\0"[..]].concat()]);
        all.push([&[FEED, 1, 1, b'k'], &Session::default().to_bytes(99)[..]].concat());
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::id::{Dot, OriginId};
    use meridian_core::base::path::Field;
    use meridian_core::causal::context::Seen;

    fn names(bucket: &str, key: &str) -> (Bucket, Key) {
        (Bucket::new(bucket).expect("a bucket"), Key::new(key.as_bytes()).expect("a key"))
    }

    #[test]
    fn a_token_is_valid_for_its_key_and_secret_only() {
        let tokens = Tokens::new(&[1; 32]);
        let others = Tokens::new(&[2; 32]);
        let seen = Seen::all_of(&[Dot::new(OriginId(7), 9)].into_iter().collect());
        let context = Context { seen, slots: Vec::new() };
        let (bucket, key) = names("b", "k");
        let token = tokens.context(&bucket, &key, &context);
        assert_eq!(tokens.open_context(&bucket, &key, token.as_bytes()), Ok(context));
        assert_eq!(others.open_context(&bucket, &key, token.as_bytes()), Err(BadToken::Context));
        for (bucket, key) in [names("b", "l"), names("c", "k"), names("b", "k2")] {
            assert_eq!(tokens.open_context(&bucket, &key, token.as_bytes()), Err(BadToken::Context));
        }
    }

    #[test]
    fn any_change_of_a_token_is_detected() {
        let tokens = Tokens::new(&[1; 32]);
        let (bucket, key) = names("b", "k");
        let token = tokens.context(&bucket, &key, &Context::default()).into_bytes();
        for index in 0..token.len() {
            for other in [b'A', b'B', b'_', b'=', 0xff] {
                let mut changed = token.clone();
                changed[index] = other;
                let opened = tokens.open_context(&bucket, &key, &changed);
                assert!(changed == token || opened == Err(BadToken::Context), "{index}");
            }
            assert_eq!(tokens.open_context(&bucket, &key, &token[..index]), Err(BadToken::Context));
        }
    }

    #[test]
    fn a_page_cursor_is_valid_for_its_collection_only_and_is_not_a_context() {
        let tokens = Tokens::new(&[1; 32]);
        let (bucket, key) = names("b", "k");
        let path = |names: &[&str]| {
            Path::new(names.iter().map(|name| Field::new(name).expect("a name")).collect()).expect("a path")
        };
        let root = path(&[]);
        let tags = path(&["tags"]);
        let collection = Collection { key: &key, path: &tags, prefix: "o" };
        let cursor = tokens.page(&bucket, &collection, b"opera");
        assert_eq!(tokens.open_page(&bucket, &collection, cursor.as_bytes()), Ok("opera".into()));
        let other = names("c", "k2");
        let longer = path(&["tags", "o"]);
        for (bucket, key, path, prefix) in [
            (&other.0, &key, &tags, "o"),
            (&bucket, &other.1, &tags, "o"),
            (&bucket, &key, &root, "o"),
            (&bucket, &key, &longer, ""),
            (&bucket, &key, &tags, "op"),
        ] {
            let other = Collection { key, path, prefix };
            assert_eq!(tokens.open_page(bucket, &other, cursor.as_bytes()), Err(BadToken::Cursor));
        }
        for index in 0..cursor.len() {
            let cut = &cursor.as_bytes()[..index];
            assert_eq!(tokens.open_page(&bucket, &collection, cut), Err(BadToken::Cursor), "{index}");
        }
        assert_eq!(tokens.open_context(&bucket, &key, cursor.as_bytes()), Err(BadToken::Context));
        let context = tokens.context(&bucket, &key, &Context::default());
        assert_eq!(tokens.open_page(&bucket, &collection, context.as_bytes()), Err(BadToken::Cursor));
    }

    #[test]
    fn a_listing_cursor_is_valid_for_its_listing_only_and_is_not_a_context() {
        let tokens = Tokens::new(&[1; 32]);
        let (bucket, key) = names("b", "k");
        let position = Position(b"k\0".to_vec());
        let cursor = tokens.cursor(&bucket, b"k", &position);
        assert_eq!(tokens.open_cursor(&bucket, b"k", cursor.as_bytes()), Ok(position));
        assert_eq!(tokens.open_cursor(&bucket, b"l", cursor.as_bytes()), Err(BadToken::Cursor));
        assert_eq!(tokens.open_cursor(&names("c", "k").0, b"k", cursor.as_bytes()), Err(BadToken::Cursor));
        assert_eq!(tokens.open_context(&bucket, &key, cursor.as_bytes()), Err(BadToken::Context));
        let context = tokens.context(&bucket, &key, &Context::default());
        assert_eq!(tokens.open_cursor(&bucket, b"k", context.as_bytes()), Err(BadToken::Cursor));
    }
}
