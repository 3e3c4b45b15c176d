//! Random commands on few keys.
//!
//! No time is near the present, so no reply depends on a race. The documented limits are kept:
//! keys have 1 to 4,096 bytes, no key lives for 100 years, and no sum has more than 17 places.

use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

pub(super) type Words = Vec<Vec<u8>>;

/// The forms of commands, separated by commas. A word in lower case is a placeholder: `x?` stands
/// for none or one, `x*` for up to three, and `x+` for one to four. A `key` may lie on any shard,
/// a `near` key lies on the shard of the others, and `same` is one key throughout.
const STRINGS: &str = "GET key, SET key value, SET key number, SET key value set-option*, \
    SET key value set-option*, SETNX key value, SETEX key seconds value, PSETEX key ms value, \
    GETSET key value, GETDEL key, GETEX key getex-option*, MGET key+, MSET key-value+, \
    MSETNX near-value+, APPEND key value, APPEND key number, STRLEN key, GETRANGE key number number, \
    INCR key, INCRBY key number, DECR key, DECRBY key number";
const ANY_TYPE: &str = "DEL key+, UNLINK key, EXISTS key+, TOUCH key+, TYPE key, RENAME near near, \
    RENAMENX near near, EXPIRE key seconds condition*, PEXPIRE key ms condition?, \
    EXPIREAT key at condition?, PEXPIREAT key at-ms condition?, EXPIRETIME key, PEXPIRETIME key, \
    TTL key, PTTL key, PERSIST key";
const HASHES: &str = "HSET key field-value+, HSET key member number, HSETNX key member value, \
    HMSET key field-value+, HGET key member, HMGET key member+, HGETALL key, HKEYS key, HVALS key, \
    HDEL key member+, HEXISTS key member, HLEN key, HSTRLEN key member, HINCRBY key member number, \
    HINCRBY key member number";
const SETS: &str = "SADD key member+, SADD near member+, SADD near member+, SREM key member+, \
    SMEMBERS key, SISMEMBER key member, SMISMEMBER key member+, SCARD key, SMOVE near near member, \
    SINTER near+, SUNION near+, SDIFF near+";
const SORTED: &str = "ZADD key scored+, ZADD near scored+, ZADD near scored+, ZADD near scored+, \
    ZADD key add-option+ scored+, ZADD key add-option? INCR scored, ZINCRBY key scored, ZINCRBY near scored, \
    ZREM key member+, ZCARD key, ZSCORE key member, ZMSCORE key member+, ZCOUNT key bound bound, \
    ZRANK key member WITHSCORE?, ZREVRANK key member WITHSCORE?, ZRANGE key rank rank range-option*, \
    ZRANGE key bound bound BYSCORE range-option*, ZREVRANGE key rank rank WITHSCORES?, \
    ZRANGEBYSCORE key bound bound range-option*, ZREVRANGEBYSCORE key bound bound range-option*, \
    ZRANGESTORE near near rank rank range-option?, ZRANGESTORE near near bound bound BYSCORE range-option*, \
    ZREMRANGEBYRANK key rank rank, ZREMRANGEBYSCORE key bound bound, ZPOPMIN key count?, ZPOPMAX key count?, \
    ZMPOP inputs end pop-option?, ZUNION inputs join-option*, ZINTER inputs join-option*, \
    ZDIFF inputs WITHSCORES?, ZUNIONSTORE near inputs join-option*, ZINTERSTORE near inputs join-option*, \
    ZDIFFSTORE near inputs, ZINTERCARD inputs card-option?";
/// LSET gets no huge index, which Redis cuts to 32 bits.
const LISTS: &str = "LPUSH key value+, RPUSH key value+, RPUSH near member+, RPUSH near member+, LPUSH near member+, \
    LPUSHX key value+, RPUSHX key value, LPOP key count?, RPOP key count?, LLEN key, LINDEX key rank, \
    LRANGE key rank rank, LRANGE key 0 -1, LSET key small member, LTRIM key rank rank, LREM key small member, \
    LINSERT key side member member, LINSERT near side member value, LPOS key member position-option*, \
    LMOVE near near hand hand, RPOPLPUSH near near, LMPOP inputs hand pop-option?";
const STREAMS: &str = "XADD key next-id field-value+, XADD near next-id field-value, XADD near next-id field-value, \
    XADD key trim? NOMKSTREAM? new-id field-value, XADD key trim next-id field-value, XLEN key, XDEL key old-id+, \
    XRANGE key edge edge pop-option?, XREVRANGE key edge edge pop-option?, XRANGE key - last, XTRIM key trim, \
    XREAD pop-option? STREAMS near read-id, XREAD STREAMS near near read-id read-id, XINFO STREAM key, \
    XSETID key new-id state-option*, XINFO GROUPS key";
/// Forms for a queue database. An entry has been idle for a moment, or for over an hour.
const GROUPS: &str = "XGROUP CREATE near group group-id MKSTREAM, XGROUP CREATE key group group-id create-option*, \
    XADD near next-id field-value; XADD near next-id field-value; XADD near next-id field-value, \
    XREADGROUP GROUP group consumer pop-option? STREAMS near >, XREADGROUP GROUP group consumer COUNT 2 STREAMS near >, \
    XREADGROUP GROUP group consumer pop-option? NOACK? STREAMS key next, XREADGROUP GROUP group consumer STREAMS near near next next, \
    XACK key group old-id+, XPENDING key group, XPENDING key group idle? edge edge count consumer?, XPENDING near group - last 100, \
    XCLAIM near group consumer idle-ms old-id+ old-id+ claim-option*, XAUTOCLAIM key group consumer idle-ms edge pop-option? JUSTID?, \
    XGROUP change";
/// Before 7.2, a consumer exists only once it has got an entry.
const CONSUMERS: &str = "XGROUP CREATECONSUMER key group consumer, XINFO CONSUMERS key group, XINFO GROUPS key, \
    XINFO STREAM key FULL pop-option?";
const BITS: &str = "SETBIT key offset bit, GETBIT key offset, BITCOUNT key, BITCOUNT key small small unit?, \
    BITPOS key bit small?, BITPOS key bit small small unit?, BITOP logic near near+, BITFIELD key field-op+, \
    BITFIELD_RO key read-op*, SETRANGE key offset value, SUBSTR key small small";
const SMALL: &str = "COPY near near REPLACE?, SINTERSTORE near near+, SUNIONSTORE near near+, SDIFFSTORE near near+, \
    SINTERCARD inputs card-option?, SRANDMEMBER key all, HRANDFIELD key all";
/// Forms for keys of two databases, which may lie on different nodes.
const ACROSS: &str = "MOVE key database, COPY key key DB database REPLACE?";
/// Forms that need a known start: ranges by name have equal scores here, one member leaves no
/// random choice, and short numbers have exact sums. The bytes of a HyperLogLog may differ, so none
/// is left.
const PREPARED: &str = "DEL same; ZADD same equal+ equal+; by-name, DEL same; ZADD same equal+ equal+; by-name, \
    DEL same; ZADD same scored; ZRANDMEMBER same few?, SET same short KEEPTTL; INCRBYFLOAT same float; GET same, \
    DEL same; INCRBYFLOAT same float; INCRBYFLOAT same float; INCR same, \
    HSET same A short; HINCRBYFLOAT same A float; HINCRBYFLOAT same A float; HINCRBY same A 1, \
    HDEL same B; HINCRBYFLOAT same B float, ZRANDMEMBER key no-count WITHSCORES?, \
    PFADD {t}h member*; PFADD {t}i value+; PFCOUNT {t}h {t}i; PFMERGE {t}h {t}i; PFCOUNT {t}h; TYPE {t}h; DEL {t}h {t}i, \
    DEL same; SADD same member; SRANDMEMBER same few-plain?, DEL same; HSET same field-value; HRANDFIELD same few-plain WITHVALUES?";
/// No two members have the same weight, because Redis leaves their order open. So it does for a set
/// that is not sorted, and for a range by name in a large sorted set whose scores differ.
const SORTING: &str = "DEL {t}s; RPUSH {t}s sortable+ sortable+; sort, DEL {t}s; SADD {t}s sortable+ sortable+; sort, \
    DEL {t}s; ZADD {t}s plain sortable plain sortable plain sortable; sort, \
    DEL {t}s; LPUSH {t}s sortable+ sortable+; SORT {t}s BY NOSORT sort-option*, \
    DEL {t}s; ZADD {t}s plain sortable plain sortable; SORT {t}s BY NOSORT sort-option*, \
    DEL {t}s; SET {t}s A; sort, DEL {t}s; sort, \
    DEL same; ZADD same short-scored+ short-scored+; by-name";
/// The keys that the patterns of SORT name. The SORT of Redis fails if the last number that it has
/// parsed was out of range, even in another command, so ZADD makes it parse one that is not.
const WEIGHTS: &str = "MSET {t}1w 9 {t}2w 10 {t}10w -1 {t}1E1w 2.5 {t}-1.5w 7; HSET {t}1h F 5; HSET {t}2h F 4; \
    HSET {t}10h F 30; HSET {t}1E1h F 2; HSET {t}-1.5h F 1; ZADD {t}ez 1.5 A";
/// Blocking commands that find something, and so do not wait.
const BLOCKING: &str = "RPUSH {t}q value; blocking; DEL {t}q, ZADD {t}q 1 A; blocking-pop; DEL {t}q";
/// Rarer forms of several commands. EXISTS makes Redis drop a key that DBSIZE would still count.
/// After SPOP, SMEMBERS shows what is left, and DEL makes both sides agree again.
const SEQUENCES: &str = "SPOP same; SMEMBERS same; DEL same, SPOP same count; SMEMBERS same; DEL same, \
    SET same value past set-option?; EXISTS same, GETEX same past; EXISTS same, \
    PING value?, ECHO value, NOSUCH member*";
/// Forms that reach all shards, or another database.
const WIDE: &str = "KEYS glob, KEYS glob, KEYS glob, DBSIZE, DBSIZE, SELECT database, SELECT database, \
    FLUSHDB flush-option?, FLUSHALL flush-option?";
const SCRIPTING: &str = "EVAL script 1 near value, EVAL script 1 near value, EVAL script 2 near near number, \
    EVAL_RO script 1 near value, EVAL script wrong-count, EVALSHA sha 0, SCRIPT LOAD one, SCRIPT EXISTS sha+, SCRIPT FLUSH flush-option?";

/// The placeholders that stand for one of several forms, separated by `|`.
const CHOICES: [(&str, &str); 85] = [
    ("sortable", "1|1|2|2|10|10|1E1|1E1|-1.5|-1.5|A"),
    ("sort", "SORT {t}s sort-option*|SORT {t}s sort-option* STORE near|SORT_RO {t}s sort-option*"),
    (
        "sort-option",
        "ALPHA|Desc|DESC|ASC|LIMIT small small|BY {t}*w|BY {t}*h->F|GET #|GET {t}*w|GET {t}*h->F|GET {t}*h|X",
    ),
    ("short-scored", "plain a|plain ab|plain b|plain 1|plain c"),
    ("group", "G|G|G|G|GA|"),
    ("consumer", "A|A|AB|B|"),
    ("group-id", "0|0|0|$|old-id|-|X"),
    ("next", ">|>|>|0|0|old-id|$|X"),
    ("create-option", "MKSTREAM|Mkstream|ENTRIESREAD small"),
    ("change", "SETID key group group-id create-option?|DESTROY key group|DELCONSUMER key group consumer"),
    ("idle-ms", "0|0|0|0|1000000|1000000|-1|X"),
    ("idle", "IDLE idle-ms"),
    (
        "claim-option",
        "FORCE|Force|JUSTID|IDLE 5000000|IDLE 5000000|IDLE X|TIME -5|RETRYCOUNT small|LASTID old-id|X",
    ),
    ("small", "0|0|1|2|5|-1|-1|-2|-9|100|X"),
    ("all", "100|0|no-number"),
    ("few-plain", "1|5|-3"),
    ("side", "BEFORE|AFTER|After|X"),
    ("hand", "LEFT|RIGHT|LEFT|Right|X"),
    ("position-option", "RANK small|COUNT small|MAXLEN small"),
    ("wait", "0|1|0.5|-1|X"),
    (
        "blocking",
        "BLPOP {t}none {t}q wait|BRPOP {t}q wait|BLMOVE {t}q near hand hand wait|BRPOPLPUSH {t}q {t}q wait|\
        BLMPOP wait 2 {t}none {t}q hand pop-option?",
    ),
    ("blocking-pop", "BZPOPMIN {t}none {t}q wait|BZPOPMAX {t}q wait|BZMPOP wait 1 {t}q end pop-option?"),
    ("new-id", "next-id|next-id|next-id|old-id|0-0|0-*|1-2-3|X"),
    ("edge", "-|-|last|last|old-id|old-id|(5-1|(0-0|(-|X"),
    ("read-id", "0|0|old-id|$|X"),
    ("trim", "MAXLEN count|MAXLEN = 3|MINID old-id|MINID = old-id|MAXLEN 2 LIMIT 1|MINID X"),
    ("state-option", "ENTRIESADDED count|MAXDELETEDID old-id"),
    ("offset", "0|1|7|8|9|100|4000|-1|X"),
    ("bit", "0|1|1|2|X"),
    ("unit", "BIT|Byte|X"),
    ("logic", "AND|OR|XOR|Not|X"),
    ("width", "u1|u4|u8|i8|i5|u63|i64|u64|i0|X"),
    ("place", "0|3|8|#1|#3|100|-1"),
    ("read-op", "GET width place"),
    ("overflow", "WRAP|SAT|FAIL|Sat|X"),
    ("field-op", "read-op|field-set|INCRBY width place number|OVERFLOW overflow"),
    // With SAT, Redis takes a number near the lowest one for too high.
    ("field-set", "SET width place saturated|OVERFLOW unsaturated SET width place number"),
    ("saturated", "0|1|5|100|-1|-7|-100|4294967296|-4294967296|9223372036854775807|no-number"),
    ("unsaturated", "WRAP|FAIL"),
    ("key-value", "key value"),
    ("near-value", "near value"),
    ("field-value", "member value"),
    ("set-option", "NX|XX|GET|Get|KEEPTTL|lifetime|lifetime"),
    ("getex-option", "PERSIST|lifetime|lifetime|lifetime|KEEPTTL"),
    ("lifetime", "EX seconds|PX ms|Ex seconds|EXAT future|PXAT future-ms|EXAT 0|PXAT -1"),
    ("past", "EXAT 1|PXAT 1700000000000"),
    ("condition", "NX|XX|GT|LT|Gt|LT"),
    ("seconds", "far|far|far|far|far|far|far|0|-1|extreme|no-number"),
    ("ms", "far-ms|far-ms|far-ms|far-ms|far-ms|far-ms|0|-1|extreme|no-number"),
    ("at", "future|future|future|future|future|future|1|0|-1|extreme|no-number"),
    ("at-ms", "future-ms|future-ms|future-ms|future-ms|1|-1|-9223372036854775808|no-number"),
    ("future", "4000000000|4000000001|4100000000"),
    ("future-ms", "4000000000000|4000000000499|4000000000500|4100000000000"),
    ("number", "0|1|1|2|3|5|100|-1|-1|-2|-7|-100|extreme|huge|no-number"),
    ("extreme", "9223372036854775807|-9223372036854775808"),
    ("huge", "9223372036854775806|-9223372036854775807|4611686018427387904|9007199254740993|4294967296"),
    ("no-number", "9223372036854775808|-9223372036854775809|1.5|1e3|+1|01|-0|-|0x10|X||blank"),
    ("count", "0|1|2|3|100|-1|no-number"),
    ("wrong-count", "-1|1|no-number"),
    ("database", "0|0|0|0|0|1|1|15|32|-1|no-number"),
    ("flush-option", "SYNC|ASYNC|Async"),
    ("scan-option", "MATCH glob|Match glob|COUNT count|COUNT 2|TYPE type"),
    ("type", "STRING|Hash|Set|ZSET|NOSUCH"),
    ("channel", "A|B|AB|"),
    ("scored", "score member"),
    ("equal", "1 member"),
    ("score", "plain|plain|plain|plain|plain|plain|inexact|inexact|inexact|INF|-INF|+Inf|no-score"),
    ("plain", "0|1|1|2|3|-1|-2.5|0.5|1.25|1E3|100|4503599627370496"),
    ("no-score", "NAN|X||blank|1E999|-0|--1"),
    ("bound", "-INF|-INF|+INF|+INF|score|score|(1|(2|(0.5|(-INF|(INF|(X"),
    ("rank", "0|0|0|-1|-1|-1|1|2|-2|100|-100|extreme|no-number"),
    ("name", "-|-|last|last|[a|(a|[ab|(b|[1|(1|[|(|[ü|X"),
    ("add-option", "NX|XX|GT|LT|CH|Ch"),
    ("range-option", "WITHSCORES|WITHSCORES|Withscores|REV|LIMIT rank rank|LIMIT 1 2"),
    ("inputs", "1 near|2 near near|2 near near|2 near near|3 near near near|0 near|X near|50 near"),
    (
        "join-option",
        "WITHSCORES|WEIGHTS weight weight|WEIGHTS 2 0.5|AGGREGATE MIN|AGGREGATE Max|AGGREGATE SUM|AGGREGATE X",
    ),
    ("weight", "1|2|-1|0|INF|X"),
    ("end", "MIN|MAX|Min|X"),
    ("pop-option", "COUNT count"),
    ("card-option", "LIMIT count"),
    ("no-count", "0|no-number"),
    ("few", "1|5|-3|2 WITHSCORES|-2 WITHSCORES"),
    (
        "by-name",
        "ZRANGEBYLEX same name name range-option?|ZREVRANGEBYLEX same name name range-option?|\
        ZRANGE same name name BYLEX range-option*|ZLEXCOUNT same name name|ZREMRANGEBYLEX same name name",
    ),
    ("short", "0|7|-3|1.5|10.50|5.0E3|X|"),
    ("float", "1|-2|0.5|0.5|-0.25|2.0E2|0|INF|NAN|X|blank"),
];
/// The forms that have two keys of each kind for themselves. Otherwise most keys would be strings.
const FAMILIES: [&str; 6] = [STRINGS, HASHES, SETS, SORTED, LISTS, STREAMS];
const NEAR: [&[u8]; 12] = [
    b"{t}a",
    b"{t}[*] /%",
    b"{t}b",
    b"{t}\xff\0\r\n",
    b"{t}ab",
    b"{t}",
    b"{t}z",
    b"{t}\0",
    b"{t}l",
    b"{t}l\0",
    b"{t}x",
    b"{t}\xc3",
];
const ELSEWHERE: [&[u8]; 12] =
    [b"a", &[b'k'; 4096], b"b", b"\0", b"ab", b"\xc3", b"z", b"z z", b"l", &[b'l'; 4096], b"x", b"x\0\x01"];
const MEMBERS: [&[u8]; 11] =
    [b"a", b"b", b"ab", b"", b"1", b"\0", b"a\0", b"\xff\r\n", b"a.b/c", "ü*".as_bytes(), &[b'm'; 4096]];
const VALUES: [&[u8]; 7] = [b"a", b"hello", b"", b"\0\xfe\r\n", b"{\"a\": 1}", b"7", &[b'v'; 20_000]];
const GLOBS: [&str; 16] =
    ["*", "*", "*", "*", "?", "a", "b", "{t}", "[ab]", "[^a]", "[c-a]", "[a-", "[]", "\\*", "\\", "[\\]*]"];
const ONE: &str = "return 1";
/// The SHA-1 of [`ONE`] in both cases, and unknown ones.
const SHAS: [&str; 4] = [
    "e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
    "E0E1F9FABFC9D4800C877A703B823AC0578FF8DB",
    "ffffffffffffffffffffffffffffffffffffffff",
    "e0",
];
/// Scripts without errors of the language itself: Luau has other texts for those.
const SCRIPTS: [&str; 19] = [
    "return {struct.pack('>I2i3bdc0s', 258, -2, -1, 1.5, ARGV[1] or '', 'z'), struct.size('!4bi')}",
    "return {struct.unpack('<dLc0', struct.pack('<dLc0', 2^40, 2, 'ab'))}",
    "if redis.nosuch then return 1 end redis.set_repl(redis.REPL_ALL) return string.gfind('a b', '%a')()",
    "return cmsgpack.pack({1, -200, 2^40, 0.5, 0.1, true, {}, {a = ARGV[1]}}, 'b')",
    "return {cmsgpack.unpack(cmsgpack.pack({ARGV[1], {7}}, 70000))}",
    "return {KEYS, ARGV, #(ARGV[1] or '')}",
    "return {1, 2.9, -2.9, true, false, 'a', {{}}, nil, 3}",
    "return {redis.status_reply('FINE'), {ok = 'A'}, {err = 'B c'}}",
    "return redis.error_reply('MY reason')",
    "return redis.sha1hex(ARGV[1])",
    "return cjson.encode({cjson.decode('{\"a\":[1,2.5,null,\"/\"]}')})",
    "local function nested(n) return ('['):rep(n) .. (']'):rep(n) end \
     return {(pcall(cjson.decode, nested(128))), (pcall(cjson.decode, nested(1001)))}",
    "return {pcall(function() local t = {} t.a = t cjson.encode(t) end) or 0}",
    "return {type(redis.call('GET', KEYS[1])), redis.call('TYPE', KEYS[1]).ok}",
    "local r = redis.pcall('HGET', KEYS[1], 'a') return type(r) == 'table' and r.err or r",
    "redis.call('SET', KEYS[1], 5) return redis.call('INCRBY', KEYS[1], 2 * 3) / 2",
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('SADD', KEYS[1], 'a')",
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end",
    "return redis.call('SET', KEYS[1], {})",
];

/// The kind of database that is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Database {
    /// One whose shards all have the same home.
    Whole,
    /// One whose shards lie on different nodes.
    Spread,
    Queue,
}

/// The source of all random choices of a round.
pub(super) struct Generator {
    pub(super) rng: ChaCha8Rng,
    /// True while all keys must lie on one shard.
    pub(super) is_narrow: bool,
    /// True for Redis 7.2 and later, which has the shortest form of a float, and WITHSCORE.
    pub(super) is_recent: bool,
    /// False for 0.2.0, which has no SORT, and other ranges by name if the scores differ.
    pub(super) may_sort: bool,
    pub(super) database: Database,
    /// The milliseconds of the last id of an entry.
    ms: u64,
    /// The family whose keys the command uses.
    family: Option<usize>,
    same: Vec<u8>,
}

impl Generator {
    pub(super) fn new(seed: u64, database: Database) -> Generator {
        Generator {
            rng: ChaCha8Rng::seed_from_u64(seed),
            is_narrow: false,
            is_recent: false,
            may_sort: true,
            database,
            ms: 0,
            family: None,
            same: Vec::new(),
        }
    }

    /// Returns one command or a few. Some have too few or too many arguments.
    pub(super) fn commands(&mut self, may_script: bool) -> Vec<Words> {
        let is_queue = self.database == Database::Queue;
        let forms = match self.rng.random_range(0..if is_queue { 800 } else { 230 }) {
            230..300 if self.is_recent => CONSUMERS,
            230.. => GROUPS,
            0..5 => SEQUENCES,
            5..9 if !self.is_narrow && !is_queue => WIDE,
            9..13 if may_script => SCRIPTING,
            13..40 => STRINGS,
            40..60 => HASHES,
            60..80 => SETS,
            80..115 => SORTED,
            115..123 => PREPARED,
            // Before 7.2, a script cannot call them.
            123..125 if may_script || self.is_recent => BLOCKING,
            125..160 => LISTS,
            160..188 => STREAMS,
            188..200 => BITS,
            200..207 => SMALL,
            207..210 if self.database == Database::Whole => ACROSS,
            210..216 if self.may_sort => SORTING,
            _ => ANY_TYPE,
        };
        let family = FAMILIES.iter().position(|family| *family == forms).or((forms == BITS).then_some(0));
        let family = family.or((forms == GROUPS || forms == CONSUMERS).then_some(5));
        self.family = family.or((forms == SEQUENCES).then_some(2)).filter(|_| self.rng.random_bool(0.9));
        self.same = self.word("key");
        // Before 7.2, XSETID takes an id below a deleted one.
        let is_new = |form: &str| form.starts_with("XSETID") || is_queue && form.starts_with("XINFO GROUPS");
        let known = forms.split(", ").filter(|form| self.is_recent || !is_new(form));
        let form = self.pick(&known.collect::<Vec<_>>());
        let weights = WEIGHTS.split("; ").filter(|_| forms == SORTING);
        let mut commands: Vec<Words> =
            weights.chain(form.split("; ")).map(|form| self.command(form)).collect();
        self.family = None;
        let first = &mut commands[0];
        match self.rng.random_range(0..60) {
            _ if [PREPARED, BLOCKING, SORTING].contains(&forms) => {}
            // Before 7.2, XREAD has another error for an odd number of arguments.
            0 | 1 if first[0].starts_with(b"XREAD") && !self.is_recent => {}
            // Without a count, these pick at random.
            0 if first[0][1..].starts_with(b"RAND") => {}
            0 => first.truncate(self.rng.random_range(1..=first.len())),
            // Before 7.2, ZRANK has another error for a third argument.
            1 if forms == SORTED && !self.is_recent => {}
            1 => first.push(b"{t}more".to_vec()),
            2..8 => first[0].make_ascii_lowercase(),
            _ => {}
        }
        commands
    }

    /// Returns a command of one of several forms, which are separated by `|`.
    pub(super) fn command(&mut self, forms: &str) -> Words {
        let mut words = Vec::new();
        for word in self.pick(&forms.split('|').collect::<Vec<_>>()).split(' ') {
            let times = match word.chars().last() {
                Some('?') => 0..=1,
                Some('*') => 0..=3,
                Some('+') => 1..=4,
                _ => 1..=1,
            };
            let name = word.trim_end_matches(['?', '*', '+']);
            if name == "WITHSCORE" && !self.is_recent {
                continue;
            }
            // Short lists are more likely, because options exclude each other.
            for _ in 0..self.rng.random_range(times.clone()).min(self.rng.random_range(times) + 1) {
                match CHOICES.iter().find(|(placeholder, _)| *placeholder == name) {
                    Some((_, forms)) => words.extend(self.command(forms)),
                    None => words.push(self.word(name)),
                }
            }
        }
        words
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).expect("there is a choice")
    }

    fn key(&mut self, keys: &[&[u8]]) -> Vec<u8> {
        self.pick(self.family.map_or(keys, |family| &keys[2 * family..][..2])).into()
    }

    fn word(&mut self, name: &str) -> Vec<u8> {
        match name {
            "key" if !self.is_narrow && self.rng.random_bool(0.4) => self.key(&ELSEWHERE),
            "key" | "near" => self.key(&NEAR),
            "same" => self.same.clone(),
            "member" => self.pick(&MEMBERS).into(),
            "value" if self.rng.random_bool(0.4) => self.command("number").remove(0),
            "value" => self.pick(&VALUES).into(),
            "glob" => (0..self.rng.random_range(0..4)).flat_map(|_| self.pick(&GLOBS).bytes()).collect(),
            "far" => self.rng.random_range(1_000_000..2_000_000_000_u64).to_string().into(),
            "far-ms" => self.rng.random_range(1_000_000_000..2_000_000_000_000_u64).to_string().into(),
            // Large, so that no sum of them is near zero.
            "inexact" if self.is_recent => self.rng.random_range(1e6..1e9_f64).to_string().into(),
            "inexact" => self.rng.random_range(0..10).to_string().into(),
            "next-id" => {
                self.ms += self.pick(&[0, 1, 1]);
                (self.ms.to_string() + self.pick(&["", "-1", "-*", "-*"])).into()
            }
            "old-id" => (self.rng.random_range(0..=self.ms).to_string() + self.pick(&["", "-1"])).into(),
            "blank" => " 1".into(),
            "script" => self.pick(&SCRIPTS).into(),
            "last" => "+".into(),
            "all-events" => "__key*".into(),
            "one" => ONE.into(),
            "sha" => self.pick(&SHAS).into(),
            literal => literal.into(),
        }
    }
}
