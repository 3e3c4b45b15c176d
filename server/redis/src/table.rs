//! The table of commands. It decides how a command is checked, routed and run, and the list in
//! `docs/reference/redis-commands.md` is made from it and from `notes.rs`.

use crate::call::{Call, Name};
use crate::commands::sorted::{combine, ranges, reads, writes};
use crate::commands::{
    bitfields, bits, bounded, copies, distinct, flush, fractions, hashes, json, keys, lists, others, random,
    scans, sets, sizes, sort, streams, strings,
};
use crate::error::Error;
use crate::reply::Reply;
use Flag::{BeforeAuth, Blocks, Divisible, ForSubscriber, InMulti, InScript, Takes};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A function that runs a command, with its keys and its words.
pub(crate) type RunCommand = fn(&mut Call<'_>, &[Name], &[Vec<u8>]) -> Result<Reply, Error>;

/// A command of the table.
#[derive(Debug)]
pub struct Spec {
    /// The name, in lower case.
    pub name: &'static str,
    /// The number of words with the name, or the negated minimum.
    pub arity: i8,
    /// The keys.
    pub keys: Keys,
    /// The way in which it is run.
    pub action: Action,
    /// One bit for each [`Flag`] that the command has.
    flags: u8,
}

/// A rule that applies to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    /// It is allowed in a MULTI. Any other command makes the MULTI fail.
    InMulti,
    /// A script may call it.
    InScript,
    /// A subscriber may send it with RESP2.
    ForSubscriber,
    /// A client may send it before AUTH.
    BeforeAuth,
    /// It has the same result when its keys are divided among nodes.
    Divisible,
    /// It may [wait](crate::blocking).
    Blocks,
    /// Its reply may have the only copy of something that it has removed.
    Takes,
}

/// The keys that a command uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// No key.
    None,
    /// The first argument.
    One,
    /// The argument after the subcommand, if there is one.
    Second,
    /// The first two arguments.
    Two,
    /// All arguments.
    All,
    /// Every second argument. Each has its value after it.
    Pairs,
    /// As many arguments as the second one says.
    Counted,
    /// As many arguments as the first one says.
    Numbered,
    /// The first argument, and as many as the second one says.
    Stored,
    /// As many arguments as the second one says, after a timeout.
    Timed,
    /// All arguments after the first one.
    AllButFirst,
    /// All arguments before the last one.
    AllButLast,
    /// The first half of the arguments after STREAMS.
    Streams,
    /// The first argument, and the one after STORE.
    Sorted,
    /// All keys of the database.
    Database,
    /// The keys at a cursor.
    Cursor,
}

/// The way in which a command is run.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// It reads, from a snapshot or in a transaction.
    Read(Runner),
    /// It may add data.
    Write(Runner),
    /// It removes data, changes an expiry time or drains a stream, so a nearly full disk takes it.
    Remove(Runner),
    /// It needs a transaction, and writes no key.
    Publish(Runner),
    /// It runs a script.
    Script,
    /// The client's connection answers it.
    Connection,
}

/// The function of a command.
#[derive(Clone, Copy, Debug)]
pub struct Runner(pub(crate) RunCommand);

/// Creates a command that is allowed in a MULTI.
const fn command(name: &'static str, arity: i8, keys: Keys, action: Action) -> Spec {
    Spec { name, arity, keys, action, flags: 0 }.with(InMulti)
}

const fn read(name: &'static str, arity: i8, keys: Keys, run: RunCommand) -> Spec {
    command(name, arity, keys, Action::Read(Runner(run))).with(InScript)
}

const fn write(name: &'static str, arity: i8, keys: Keys, run: RunCommand) -> Spec {
    command(name, arity, keys, Action::Write(Runner(run))).with(InScript)
}

const fn remove(name: &'static str, arity: i8, keys: Keys, run: RunCommand) -> Spec {
    command(name, arity, keys, Action::Remove(Runner(run))).with(InScript)
}

const fn take(name: &'static str, arity: i8, keys: Keys, run: RunCommand) -> Spec {
    remove(name, arity, keys, run).with(Takes)
}

const fn connection(name: &'static str, arity: i8) -> Spec {
    command(name, arity, Keys::None, Action::Connection)
}

const fn subscription(name: &'static str, arity: i8) -> Spec {
    connection(name, arity).with(ForSubscriber)
}

/// All commands, in groups with a title.
pub static GROUPS: [(&str, &[Spec]); 15] = [
    ("Strings", STRINGS),
    ("Keys", KEYS),
    ("Hashes", HASHES),
    ("Sets", SETS),
    ("Sorted sets", SORTED_SETS),
    ("Lists", LISTS),
    ("Streams", STREAMS),
    ("Bitmaps", BITMAPS),
    ("HyperLogLogs", HYPERLOGLOGS),
    ("Bounded counters", BOUNDED),
    ("JSON documents", DOCUMENTS),
    ("Transactions", TRANSACTIONS),
    ("Scripts", SCRIPTS),
    ("Publish and subscribe", CHANNELS),
    ("Connection and server", SERVER),
];

const STRINGS: &[Spec] = &[
    write("append", 3, Keys::One, strings::append),
    write("decr", 2, Keys::One, strings::decr),
    write("decrby", 3, Keys::One, strings::decr),
    read("get", 2, Keys::One, strings::get),
    take("getdel", 2, Keys::One, strings::getdel),
    remove("getex", -2, Keys::One, strings::getex),
    read("getrange", 4, Keys::One, strings::getrange),
    write("getset", 3, Keys::One, strings::getset),
    write("incr", 2, Keys::One, strings::incr),
    write("incrby", 3, Keys::One, strings::incr),
    write("incrbyfloat", 3, Keys::One, fractions::incrbyfloat),
    read("mget", -2, Keys::All, strings::mget).with(Divisible),
    write("mset", -3, Keys::Pairs, strings::mset).with(Divisible),
    write("msetnx", -3, Keys::Pairs, strings::msetnx),
    write("psetex", 4, Keys::One, strings::setex),
    write("set", -3, Keys::One, strings::set),
    write("setex", 4, Keys::One, strings::setex),
    write("setnx", 3, Keys::One, strings::msetnx),
    write("setrange", 4, Keys::One, strings::setrange),
    read("strlen", 2, Keys::One, strings::strlen),
    read("substr", 4, Keys::One, strings::getrange),
];

const KEYS: &[Spec] = &[
    write("copy", -3, Keys::Two, copies::copy),
    read("dbsize", 1, Keys::Database, scans::dbsize),
    remove("del", -2, Keys::All, keys::del).with(Divisible),
    read("exists", -2, Keys::All, keys::exists).with(Divisible),
    remove("expire", -3, Keys::One, keys::expire),
    remove("expireat", -3, Keys::One, keys::expire),
    read("expiretime", 2, Keys::One, keys::ttl),
    remove("flushall", -1, Keys::Database, flush::flush),
    remove("flushdb", -1, Keys::Database, flush::flush),
    read("keys", 2, Keys::Database, scans::keys),
    read("memory", -2, Keys::Second, sizes::memory),
    write("move", 3, Keys::One, copies::move_key),
    remove("persist", 2, Keys::One, keys::persist),
    remove("pexpire", -3, Keys::One, keys::expire),
    remove("pexpireat", -3, Keys::One, keys::expire),
    read("pexpiretime", 2, Keys::One, keys::ttl),
    read("pttl", 2, Keys::One, keys::ttl),
    read("randomkey", 1, Keys::Database, random::randomkey),
    write("rename", 3, Keys::Two, copies::rename),
    write("renamenx", 3, Keys::Two, copies::rename),
    read("scan", -2, Keys::Cursor, scans::scan),
    write("sort", -2, Keys::Sorted, sort::sort),
    read("sort_ro", -2, Keys::One, sort::sort),
    read("touch", -2, Keys::All, keys::exists).with(Divisible),
    read("ttl", 2, Keys::One, keys::ttl),
    read("type", 2, Keys::One, keys::key_type),
    remove("unlink", -2, Keys::All, keys::del).with(Divisible),
];

const HASHES: &[Spec] = &[
    remove("hdel", -3, Keys::One, hashes::hdel),
    read("hexists", 3, Keys::One, hashes::hexists),
    read("hget", 3, Keys::One, hashes::hget),
    read("hgetall", 2, Keys::One, hashes::hgetall),
    write("hincrby", 4, Keys::One, hashes::hincrby),
    write("hincrbyfloat", 4, Keys::One, fractions::hincrbyfloat),
    read("hkeys", 2, Keys::One, hashes::hkeys),
    read("hlen", 2, Keys::One, hashes::hlen),
    read("hmget", -3, Keys::One, hashes::hmget),
    write("hmset", -4, Keys::One, hashes::hset),
    read("hrandfield", -2, Keys::One, random::draw),
    read("hscan", -3, Keys::One, scans::scan_key),
    write("hset", -4, Keys::One, hashes::hset),
    write("hsetnx", 4, Keys::One, hashes::hset),
    read("hstrlen", 3, Keys::One, hashes::hstrlen),
    read("hvals", 2, Keys::One, hashes::hvals),
];

const SETS: &[Spec] = &[
    write("sadd", -3, Keys::One, sets::sadd),
    read("scard", 2, Keys::One, sets::scard),
    read("sdiff", -2, Keys::All, sets::combine),
    write("sdiffstore", -3, Keys::All, sets::store),
    read("sinter", -2, Keys::All, sets::combine),
    read("sintercard", -3, Keys::Numbered, sets::sintercard),
    write("sinterstore", -3, Keys::All, sets::store),
    read("sismember", 3, Keys::One, sets::sismember),
    read("smembers", 2, Keys::One, sets::smembers),
    read("smismember", -3, Keys::One, sets::smismember),
    write("smove", 4, Keys::Two, sets::smove),
    take("spop", -2, Keys::One, sets::spop),
    read("srandmember", -2, Keys::One, random::draw),
    remove("srem", -3, Keys::One, sets::sadd),
    read("sscan", -3, Keys::One, scans::scan_key),
    read("sunion", -2, Keys::All, sets::combine),
    write("sunionstore", -3, Keys::All, sets::store),
];

const SORTED_SETS: &[Spec] = &[
    take("bzmpop", -5, Keys::Timed, writes::zmpop).with(Blocks),
    take("bzpopmax", -3, Keys::AllButLast, writes::bzpop).with(Blocks),
    take("bzpopmin", -3, Keys::AllButLast, writes::bzpop).with(Blocks),
    write("zadd", -4, Keys::One, writes::zadd),
    read("zcard", 2, Keys::One, reads::zcard),
    read("zcount", 4, Keys::One, ranges::zcount),
    read("zdiff", -3, Keys::Numbered, combine::combine),
    write("zdiffstore", -4, Keys::Stored, combine::combine),
    write("zincrby", 4, Keys::One, writes::zadd),
    read("zinter", -3, Keys::Numbered, combine::combine),
    read("zintercard", -3, Keys::Numbered, combine::combine),
    write("zinterstore", -4, Keys::Stored, combine::combine),
    read("zlexcount", 4, Keys::One, ranges::zcount),
    take("zmpop", -4, Keys::Numbered, writes::zmpop),
    read("zmscore", -3, Keys::One, reads::zscore),
    take("zpopmax", -2, Keys::One, writes::zpop),
    take("zpopmin", -2, Keys::One, writes::zpop),
    read("zrandmember", -2, Keys::One, reads::zrandmember),
    read("zrange", -4, Keys::One, ranges::zrange),
    read("zrangebylex", -4, Keys::One, ranges::zrange),
    read("zrangebyscore", -4, Keys::One, ranges::zrange),
    write("zrangestore", -5, Keys::Two, ranges::zrange),
    read("zrank", -3, Keys::One, reads::zrank),
    remove("zrem", -3, Keys::One, writes::zrem),
    remove("zremrangebylex", 4, Keys::One, ranges::zremrange),
    remove("zremrangebyrank", 4, Keys::One, ranges::zremrange),
    remove("zremrangebyscore", 4, Keys::One, ranges::zremrange),
    read("zrevrange", -4, Keys::One, ranges::zrange),
    read("zrevrangebylex", -4, Keys::One, ranges::zrange),
    read("zrevrangebyscore", -4, Keys::One, ranges::zrange),
    read("zrevrank", -3, Keys::One, reads::zrank),
    read("zscan", -3, Keys::One, scans::scan_key),
    read("zscore", 3, Keys::One, reads::zscore),
    read("zunion", -3, Keys::Numbered, combine::combine),
    write("zunionstore", -4, Keys::Stored, combine::combine),
];

const LISTS: &[Spec] = &[
    take("blmove", 6, Keys::Two, lists::ends::lmove).with(Blocks),
    take("blmpop", -5, Keys::Timed, lists::ends::lmpop).with(Blocks),
    take("blpop", -3, Keys::AllButLast, lists::ends::blpop).with(Blocks),
    take("brpop", -3, Keys::AllButLast, lists::ends::blpop).with(Blocks),
    take("brpoplpush", 4, Keys::Two, lists::ends::lmove).with(Blocks),
    read("lindex", 3, Keys::One, lists::places::lindex),
    write("linsert", 5, Keys::One, lists::search::linsert),
    read("llen", 2, Keys::One, lists::places::llen),
    take("lmove", 5, Keys::Two, lists::ends::lmove),
    take("lmpop", -4, Keys::Numbered, lists::ends::lmpop),
    take("lpop", -2, Keys::One, lists::ends::lpop),
    read("lpos", -3, Keys::One, lists::search::lpos),
    write("lpush", -3, Keys::One, lists::ends::lpush),
    write("lpushx", -3, Keys::One, lists::ends::lpush),
    read("lrange", 4, Keys::One, lists::places::lrange),
    remove("lrem", 4, Keys::One, lists::search::lrem),
    write("lset", 4, Keys::One, lists::places::lset),
    remove("ltrim", 4, Keys::One, lists::places::ltrim),
    take("rpop", -2, Keys::One, lists::ends::lpop),
    take("rpoplpush", 3, Keys::Two, lists::ends::lmove),
    write("rpush", -3, Keys::One, lists::ends::lpush),
    write("rpushx", -3, Keys::One, lists::ends::lpush),
];

const STREAMS: &[Spec] = &[
    remove("xack", -4, Keys::One, streams::deliveries::xack),
    write("xadd", -5, Keys::One, streams::writes::xadd),
    take("xautoclaim", -6, Keys::One, streams::claims::xautoclaim),
    take("xclaim", -6, Keys::One, streams::claims::xclaim),
    remove("xdel", -3, Keys::One, streams::writes::xdel),
    remove("xgroup", -2, Keys::Second, streams::groups::xgroup),
    read("xinfo", -2, Keys::Second, streams::info::xinfo),
    read("xlen", 2, Keys::One, streams::reads::xlen),
    read("xpending", -3, Keys::One, streams::pending::xpending),
    read("xrange", -4, Keys::One, streams::reads::xrange),
    read("xread", -4, Keys::Streams, streams::reads::xread).with(Blocks),
    take("xreadgroup", -7, Keys::Streams, streams::deliveries::xreadgroup).with(Blocks),
    read("xrevrange", -4, Keys::One, streams::reads::xrange),
    write("xsetid", -3, Keys::One, streams::writes::xsetid),
    remove("xtrim", -4, Keys::One, streams::writes::xtrim),
];

const BITMAPS: &[Spec] = &[
    read("bitcount", -2, Keys::One, bits::bitcount),
    write("bitfield", -2, Keys::One, bitfields::bitfield),
    read("bitfield_ro", -2, Keys::One, bitfields::bitfield),
    write("bitop", -4, Keys::AllButFirst, bits::bitop),
    read("bitpos", -3, Keys::One, bits::bitpos),
    read("getbit", 3, Keys::One, bits::getbit),
    write("setbit", 4, Keys::One, bits::setbit),
];

const HYPERLOGLOGS: &[Spec] = &[
    write("pfadd", -2, Keys::One, distinct::pfadd),
    read("pfcount", -2, Keys::All, distinct::pfcount),
    write("pfmerge", -2, Keys::All, distinct::pfmerge),
];

const BOUNDED: &[Spec] = &[write("bounded.incrby", 3, Keys::One, bounded::incrby)];

const DOCUMENTS: &[Spec] = &[
    write("json.arrappend", -4, Keys::One, json::writes::arrappend),
    write("json.arrinsert", -5, Keys::One, json::writes::arrinsert),
    read("json.arrlen", -2, Keys::One, json::reads::arrlen),
    take("json.arrpop", -2, Keys::One, json::writes::arrpop),
    remove("json.del", -2, Keys::One, json::writes::del),
    remove("json.forget", -2, Keys::One, json::writes::del),
    read("json.get", -2, Keys::One, json::reads::get),
    write("json.merge", 4, Keys::One, json::writes::set),
    read("json.mget", -3, Keys::AllButLast, json::reads::mget).with(Divisible),
    write("json.numincrby", 4, Keys::One, json::writes::numincrby),
    read("json.objkeys", -2, Keys::One, json::reads::objkeys),
    read("json.objlen", -2, Keys::One, json::reads::objkeys),
    write("json.set", -4, Keys::One, json::writes::set),
    read("json.type", -2, Keys::One, json::reads::value_type),
];

const TRANSACTIONS: &[Spec] = &[
    connection("discard", 1),
    connection("exec", 1),
    connection("multi", 1),
    connection("unwatch", 1),
    read("watch", -2, Keys::All, keys::watch).with(Divisible).without(InScript),
];

const SCRIPTS: &[Spec] = &[
    command("eval", -3, Keys::Counted, Action::Script).with(Takes),
    command("eval_ro", -3, Keys::Counted, Action::Script),
    // The connection turns these into the two above.
    command("evalsha", -3, Keys::Counted, Action::Connection),
    command("evalsha_ro", -3, Keys::Counted, Action::Connection),
    connection("script", -2),
];

const CHANNELS: &[Spec] = &[
    subscription("psubscribe", -2).without(InMulti),
    command("publish", 3, Keys::None, Action::Publish(Runner(others::publish))).with(InScript),
    read("pubsub", -2, Keys::None, others::pubsub),
    subscription("punsubscribe", -1),
    command("spublish", 3, Keys::None, Action::Publish(Runner(others::publish))).with(InScript),
    subscription("ssubscribe", -2).without(InMulti),
    subscription("subscribe", -2).without(InMulti),
    subscription("sunsubscribe", -1),
    subscription("unsubscribe", -1),
];

const SERVER: &[Spec] = &[
    connection("asking", 1),
    connection("auth", -2).with(BeforeAuth).without(InMulti),
    connection("client", -2),
    connection("cluster", -2),
    connection("command", -1),
    connection("config", -2),
    read("echo", 2, Keys::None, others::ping),
    connection("hello", -1).with(BeforeAuth).without(InMulti),
    connection("info", -1),
    connection("latency", -2),
    read("ping", -1, Keys::None, others::ping).with(ForSubscriber),
    connection("quit", -1).with(BeforeAuth).with(ForSubscriber),
    connection("readonly", 1),
    connection("readwrite", 1),
    connection("reset", 1).with(BeforeAuth).with(ForSubscriber),
    connection("role", 1),
    connection("select", 2).with(InScript),
    connection("slowlog", -2),
    read("time", 1, Keys::None, others::time),
    connection("wait", 3).with(InScript),
];

/// The name of the command with which a node gets the figures of a database for INFO.
pub const KEYSPACE: &str = "keyspace";
/// The same, but in a queue database only the home answers.
pub const HOME_KEYSPACE: &str = "homekeyspace";
/// The name of the command with which a node gets the last ids of streams for XREAD.
pub(crate) const LAST_IDS: &str = "lastids";
/// The name of an EVAL in a MULTI that has, in place of its script, the position of an earlier EVAL
/// with the same one. Nodes know it since format 11.
pub(crate) const EVAL_AGAIN: &str = "evalagain";
/// The commands that only nodes send.
pub(crate) static OF_NODES: [Spec; 4] = [
    command(EVAL_AGAIN, -3, Keys::Counted, Action::Script).with(Takes),
    command(HOME_KEYSPACE, 1, Keys::Database, Action::Read(Runner(sizes::keyspace))),
    command(KEYSPACE, 1, Keys::Database, Action::Read(Runner(sizes::keyspace))),
    command(LAST_IDS, -2, Keys::All, Action::Read(Runner(streams::reads::last_ids))),
];

/// Returns all commands.
pub fn all() -> impl Iterator<Item = &'static Spec> {
    GROUPS.iter().flat_map(|(_, specs)| *specs)
}

/// Returns the command with a name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    static BY_NUMBER: LazyLock<BTreeMap<(usize, u128), &Spec>> = LazyLock::new(|| {
        all().map(|spec| (number(spec.name.as_bytes()).expect("a short name"), spec)).collect()
    });
    BY_NUMBER.get(&number(name)?).copied()
}

/// Returns a short name as numbers, which are the same in any case and quick to compare.
fn number(name: &[u8]) -> Option<(usize, u128)> {
    let add = |number: u128, byte: &u8| number << 8 | u128::from(byte.to_ascii_lowercase());
    (name.len() <= size_of::<u128>()).then(|| (name.len(), name.iter().fold(0, add)))
}

impl Spec {
    /// True if the command takes this many words.
    pub fn takes(&self, words: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        words == arity || self.arity < 0 && words > arity
    }

    /// True if the command runs only in a transaction.
    pub fn writes(&self) -> bool {
        !matches!(self.action, Action::Read(_) | Action::Connection)
    }

    /// True if a rule applies to the command.
    pub fn has(&self, flag: Flag) -> bool {
        self.flags & (1 << flag as u8) != 0
    }

    const fn with(self, flag: Flag) -> Spec {
        Spec { flags: self.flags | (1 << flag as u8), ..self }
    }

    const fn without(self, flag: Flag) -> Spec {
        Spec { flags: self.flags & !(1 << flag as u8), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(is_wanted: impl Fn(&Spec) -> bool) -> String {
        all().filter(|spec| is_wanted(spec)).map(|spec| spec.name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_rules_have_only_these_exceptions() {
        let subscriptions = "psubscribe punsubscribe ssubscribe subscribe sunsubscribe unsubscribe";
        assert_eq!(names(|spec| spec.has(BeforeAuth)), "auth hello quit reset");
        assert_eq!(names(|spec| spec.has(ForSubscriber)), format!("{subscriptions} ping quit reset"));
        assert_eq!(names(|spec| !spec.has(InMulti)), "psubscribe ssubscribe subscribe auth hello");
        let has_runner = |spec: &Spec| !matches!(spec.action, Action::Script | Action::Connection);
        assert_eq!(names(|spec| spec.has(InScript) != has_runner(spec)), "watch select wait");
    }
}
