//! The notes of the manual on how single commands differ from Redis, and on the errors.

/// The notes, each after the names of its commands.
pub(crate) const NOTES: &[(&str, &str)] = &[
    (
        "append setrange setbit bitfield rename",
        "Each rewrites the whole string, so of two regions that change it at once, the later one wins.",
    ),
    (
        "incrbyfloat hincrbyfloat",
        "They add decimals exactly, with 17 places, within the range of `INCR`. They take no hexadecimal \
         numbers, and no text of more than 64 bytes. HTTP cannot increment a number that was set with a \
         fraction, even after it has become whole.",
    ),
    (
        "del flushdb flushall",
        "They take effect at once and whole at the primary, whatever the size. The space is freed \
         afterwards, while the metric `meridian_range_tombstones` is above 0. A flush of more than 200 \
         keys, or of more than 2,000 members and fields, ends the HTTP watches of the database with \
         `cursor_too_old`.",
    ),
    (
        "flushall",
        "It leaves the queue databases alone, unless [a lower number](../queue-databases.md#database-0) \
         means them. In that case a `MULTI` or a script cannot use it.",
    ),
    (
        "dbsize hlen scard zcard llen xlen",
        "They read a stored count. With a token for a prefix, `DBSIZE` reads the keys.",
    ),
    ("scan keys", "A cursor works at any node. `KEYS` and other long reads hold up no write."),
    (
        "memory",
        "It has only `USAGE`, which returns the bytes of the key's name and content, without metadata and \
         before compression. For a large hash or set it extrapolates from the first 250 items, or from \
         `SAMPLES` items if that is more. `SAMPLES 0` reads all.",
    ),
    ("hgetall hkeys hvals", "Fields come in the order of their bytes."),
    (
        "sort sort_ro",
        "`ALPHA` compares bytes, whatever the locale. The token must be allowed to read the keys that `BY` \
         and `GET` name. With spread data, these need the `{tag}` of the sorted key.",
    ),
    (
        "zrangebylex zlexcount zremrangebylex",
        "If the scores differ, they go through the members in the order of their scores, as Redis does in a \
         small sorted set.",
    ),
    ("spop", "It chooses uniformly in a set of up to 256 members, and only roughly so in a larger one."),
    (
        "zadd zincrby zscore",
        "The score `-0` is stored as `0`. A score is printed with the fewest digits that read back the \
         same; Redis sometimes prints one more. `ZINCRBY` rounds a result below 0.1 to 17 places. Members \
         with the same score and the same first 1,024 bytes are ordered by a hash of the rest. A write, a \
         pop, a rank and `ZCOUNT` take logarithmic time.",
    ),
    (
        "lpush lpop lindex lrem lpos linsert",
        "A push, a pop and `LINDEX` take logarithmic time. `LREM`, `LPOS` and `LINSERT` read up to their \
         match, which counts towards the [limits](../limits.md).",
    ),
    (
        "ltrim xtrim zremrangebyrank",
        "Other writes wait for a large trim, and for a pop with a large count. A trim usually costs only \
         the elements that it keeps or those that it removes, whichever are fewer. If both exceed the \
         [limit](../limits.md) of one write, trim in steps.",
    ),
    (
        "blpop brpop blmove blmpop bzpopmin bzpopmax bzmpop",
        "Clients wait in the order of arrival, also through a change of the primary. A write at any node \
         ends the wait, also one over HTTP. The client gets its element a moment after the push, so the \
         producer's next command may still see or take it. As in Redis, a popped element is lost if the \
         connection breaks or the primary dies before the reply; `BLMOVE` keeps it.",
    ),
    (
        "xadd xtrim",
        "`*` chooses a large sequence number, which identifies the node. `~` trims exactly, up to its \
         `LIMIT` of 10,000 by default. If two regions add the same explicit id, the later entry wins.",
    ),
    (
        "xinfo",
        "The size of the radix tree is 0. `entries-added` can be too low after two regions have removed \
         entries at once. `lag` is always known: it is the number of entries after the last delivered id. \
         `entries-read` is `entries-added` less the lag. The `idle` time of a consumer that gets nothing is \
         exact to 1 s.",
    ),
    (
        "xgroup xack xpending xclaim",
        "Consumer groups exist only in [queue databases](../queue-databases.md). The name of a group or \
         consumer has at most 1,024 bytes. `ENTRIESREAD` has no effect. Outside a `MULTI` or script, \
         `DESTROY` and `DELCONSUMER` remove pending entries in steps of 250, between which other commands \
         run.",
    ),
    (
        "xreadgroup xautoclaim",
        "They return at most 1,000 entries of a stream, and no further entry after 4 MiB. A consumer that \
         waits gets `NOGROUP` within 1 s after its group or stream is gone.",
    ),
    (
        "setbit bitop",
        "A bitmap is a string, so it has at most 67,108,864 bits, and it does not merge. Give \
         each region a key and combine them with `BITOP OR`, or use a set or a HyperLogLog.",
    ),
    (
        "bitfield",
        "`OVERFLOW SAT SET` of a number near −2⁶³ stores a signed field's minimum, where Redis stores its \
         maximum.",
    ),
    (
        "pfadd pfcount",
        "The counts equal those of Redis. `GET` returns a HyperLogLog in a form that Redis reads, but not \
         always with the same bytes. A string in that form can be used as a HyperLogLog.",
    ),
    (
        "bounded.incrby",
        "`BOUNDED.INCRBY key n` adds to a [counter that refuses to go below \
         zero](../types.md#bounded-counter), and returns its value. `GET` and `MGET` read it, and it takes \
         no expiry. If other nodes have the shares that it needs, it waits up to 2 s and then fails with \
         `TRYAGAIN`, as do `DEL`, `SET` and `RENAME` of the key. A `MULTI` or script that lacks shares is \
         undone and run again. `INSUFFICIENT`, or an `EXPIRE` of the counter, undoes it for good: `EXEC` \
         answers `EXECABORT`, and `pcall` cannot catch the error.",
    ),
    (
        "json.get json.set json.del",
        "They work on [documents that merge](../types.md#json-document), for which `TYPE` says `ReJSON-RL`. \
         A path names one place: `$.a.b`, `$['a.b']` or `$.tags[-1]`, whose replies are arrays of matches, \
         or the older `.a.b`. Wildcards, `..`, slices and filters are refused. Members come in the byte \
         order of their names.",
    ),
    (
        "json.arrappend json.arrinsert json.arrlen json.arrpop",
        "A command on an item or on the length of an array reads the whole array, and each 512 bytes count \
         as one element towards the [limits](../limits.md). `JSON.ARRPOP` can give one item to clients in \
         two regions.",
    ),
    (
        "json.numincrby",
        "It works within 64 bits and 17 decimal places, and refuses a number that these would turn into 0. \
         The sum is an integer if the number was set as one and the sum is whole.",
    ),
    (
        "multi exec",
        "A `MULTI` cannot subscribe, or contain `AUTH`, `HELLO`, `CONFIG SET` or the commands of client \
         tracking. An `UNSUBSCRIBE` in it adds an item to the reply of `EXEC` for each channel. The node writes \
         nothing else meanwhile, so send bulk work as a plain pipeline.",
    ),
    (
        "watch",
        "It reacts to actual changes. So it ignores a `SET` of an absent key with an expiry time in the \
         past and an `LTRIM` that removes nothing, and it notices `XSETID`.",
    ),
    (
        "eval eval_ro",
        "Scripts have `string`, `table`, `math`, `bit`, `struct`, `cjson` (`encode`, `decode`, `null`) and \
         `cmsgpack` (`pack`, `unpack`). The table `redis`, also named `server`, has `call`, `pcall`, \
         `error_reply`, `status_reply`, `sha1hex` and `log`. Its `replicate_commands` and `set_repl` do \
         nothing, and a function that it lacks is `nil`. `redis.log` writes at most 100 entries of 1 KiB in \
         a run. Globals are read-only. A first line `#!lua flags=no-writes` forbids writes, and \
         other flags have no effect. `INFO` and the other commands about the connection or the server are \
         refused.",
    ),
    (
        "eval",
        "Luau differs from the Lua of Redis. `..`, `table.concat` and `%s` write a number with up to 17 \
         digits. `'\\x41'` is `A`, and an unknown escape does not compile. There are no tail calls, and no \
         `arg`. `bit` cuts a fraction off, where Redis rounds it. `pairs` and `cjson.encode` order keys \
         differently, and `cjson.decode` refuses numbers like `0x10`. `{double = …}` and `{big_number = …}` \
         are returned as strings. `string.gsub` refuses a `%` before a sign in its replacement, like `%.`. \
         `math.log` takes a base as its second argument, which Redis ignores. `#` of a table with a hole may \
         count beyond the hole. Lua's own errors are worded differently.",
    ),
    (
        "evalsha script",
        "Each node remembers the last 4,096 scripts, up to 8 MiB, until it restarts. `SCRIPT` has `LOAD`, \
         `EXISTS` and `FLUSH`. `SCRIPT FLUSH` affects all clients of the node, and needs `write` in some \
         database.",
    ),
    (
        "publish pubsub",
        "They count the subscribers at all connected nodes. `PUBSUB` has `CHANNELS`, `NUMSUB`, `NUMPAT`, \
         `SHARDCHANNELS` and `SHARDNUMSUB`. The messages of one publisher keep their order while its primary stays the same.",
    ),
    (
        "subscribe unsubscribe",
        "They take a round trip to the farthest node, but at most 1 s, or 500 ms with client tracking. \
         A pipeline of them shares the round trip. \
         A subscriber cannot change its token. A client that reads a key right after `SUBSCRIBE`, \
         without waiting for the reply, misses no message only if the key has the channel's name, both \
         commands reach one node, and it uses the publisher's primary. That also needs an earlier \
         subscriber of a channel with the same length and first 8 bytes, so the first message after a \
         node's start can be missed.",
    ),
    (
        "auth hello",
        "The password is an access token, and the user is ignored. Once the token is revoked or has \
         expired, commands get `NOAUTH` and subscriptions end. A connection that lacks a required token is \
         closed after `--http-header-timeout-ms`.",
    ),
    (
        "client",
        "It has `ID`, `INFO`, `LIST`, `GETNAME`, `SETNAME` and `SETINFO`, and for \
         [client caches](../redis-events.md#client-caches) `TRACKING`, `TRACKINGINFO`, `CACHING` and \
         `GETREDIR`. `LIST` shows the connections of \
         one node, so `getWorkers` of Bull and BullMQ does too. A token without `monitor` sees only its own \
         connections. `user` is the caller as in the logs, like `token:shop`. Of the buffers, `qbuf`, \
         `multi-mem` and `omem` are measured, and `tot-mem` is their sum.",
    ),
    ("cluster asking readonly readwrite", "They say that cluster support is disabled."),
    ("config", "It has `GET`, and `SET` for [`notify-keyspace-events`](../redis-events.md) alone."),
    (
        "info role",
        "All sections but `Keyspace` describe the node that you ask, since its start. `redis_version` is \
         7.2.0, and `meridian_version`, `meridian_node` and `meridian_home` give the real version, the node \
         and its primary. Every node is a `master` without replicas. `used_memory` is that of the process, \
         and does not grow with the data. `aof_last_write_status` is `err` while the disk is nearly full. \
         `blocked_clients` includes those in `WAIT`. Hits and misses count the keys of `GET`, `GETDEL`, \
         `GETEX` and `MGET` outside transactions and scripts. In `Commandstats`, the commands of a pipeline \
         share its time, those of a script are left out, and an error in a transaction counts for `exec`. \
         In `Errorstats`, `UNKNOWN` counts the commands whose outcome is unknown.",
    ),
    (
        "info",
        "`Keyspace` describes the data at the primary, so do not add it up over nodes. `keys` is exact, and \
         beyond 10,000 keys `expires` and `avg_ttl` are estimates. A plain `INFO` may show a count that is \
         a few seconds old, while `INFO keyspace` waits up to 5 s for a new one. In a `MULTI`, it counts \
         when the whole transaction has run. Only `INFO keyspace` asks the primary of a queue database. It \
         shows the copy in your region if that primary is silent for 2 s, or if the copy is empty and you \
         have not selected the database. A token without `monitor` sees only the databases that it may read \
         whole.",
    ),
    (
        "slowlog latency",
        "Each node keeps the last 128 commands on data that took 10 ms or more, including the trip to the \
         primary and the sync. A slow pipeline has one entry. An entry has the first 128 bytes of the first \
         key, if the token may read it, and no values. `GET` and `LEN` need `monitor`, and `RESET` needs \
         `admin`. `LATENCY` answers like Redis with its latency monitor off.",
    ),
    (
        "wait",
        "It counts the other nodes, in any region, that have the connection's writes on disk. With spread \
         data it returns the lowest number among the written shards. It returns 0 in a `MULTI` or script, \
         and on a connection that has lost a write with its primary.",
    ),
];

/// The codes of errors after which nothing was applied, each with its causes.
pub(crate) const ERRORS: &[(&str, &str)] = &[
    (
        "LOADING",
        "The node is not ready, or no primary has taken the command for 2 s (5 s in a queue database). A \
         gateway without a data node also answers `PING` with it.",
    ),
    (
        "TRYAGAIN",
        "The key's shard has been moving or under repair for 2 s, a large removal in the key is still being \
         purged, a bounded counter lacks shares, or the token's rate is used up. Commands on data count \
         towards the rate, those of a `MULTI` once, and so do `CLIENT LIST`, `COMMAND`, `CONFIG`, `INFO`, \
         `SCRIPT` and `SLOWLOG`. In a queue database, a command waits up to 10 s for its turn instead.",
    ),
    ("OOM", "The disk is nearly full. Deletions, pops, trims and changes of expiry still work."),
    ("EXECABORT", "The `MULTI` was not run, or it reached a limit and was undone."),
    (
        "NOPERM",
        "The token does not allow the command for this key. A write that returns the old value, like \
         `GETDEL` or `SPOP`, needs `read` too. `FLUSHDB` needs a token without a prefix.",
    ),
    ("CROSSSLOT", "The data is spread, and the keys lie in several shards."),
    ("INSUFFICIENT", "A bounded counter has too little left."),
];
