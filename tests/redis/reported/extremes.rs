//! Numbers and bytes at the ends of their ranges.

use crate::blocking::{block, reply};
use crate::setup::{expect, start};
use meridian_harness::Scratch;
use meridian_harness::resp::{Connection, Frame};

/// `<` and `>>` stand for the lowest and the highest signed number of 64 bits.
const CASES: [&str; 5] = [
    // redis/redis#12165: the lowest rank overflows.
    r#"RPUSH row p q p; LPOS row p RANK < -> -ERR value is out of range…; LPOS row p RANK ->> -> nil;
    LPOS row p COUNT >> MAXLEN >> -> [0, 2]; LINDEX row < -> nil; LTRIM row < >> -> OK;
    LREM row ->> p -> 2; RPOP row >> -> ["q"]"#,
    // redis/redis#15389: the index of a bit field overflows.
    "BITFIELD led SET u32 #576460752303423488 9 -> -ERR…; BITFIELD_RO led GET i16 #>> -> -ERR…;
    BITFIELD led SET u8 0 1 SET u16 67108856 1 -> -ERR…; EXISTS led -> 0;
    BITFIELD led SET i64 3 >> INCRBY i64 3 1 -> [0, <];
    BITFIELD low OVERFLOW SAT SET i8 0 < GET i8 0 -> [0, -128]",
    // redis/redis#3766: PFADD crashes on another kind of string.
    r#"SET u1 8812; INCR u2; SET u3 HYLL; PFADD u1 z -> -WRONGTYPE…; PFADD u2 z -> -WRONGTYPE…;
    PFADD u3 z -> -WRONGTYPE…; PFCOUNT u2 absent -> -WRONGTYPE…; PFMERGE sum u3 -> -WRONGTYPE…;
    MGET u1 u2 u3 sum -> ["8812", "1", "HYLL", nil]"#,
    // Snapchat/KeyDB#631: the lowest count fails an assertion.
    r#"ZADD draw 7 kim; ZRANDMEMBER draw < -> -ERR…; ZRANDMEMBER draw ->> WITHSCORES -> -ERR…;
    ZRANDMEMBER draw -3000000000 -> -ERR…; ZRANDMEMBER draw >> -> ["kim"]"#,
    // redis/redis#11732: a tiny timeout never ends.
    "BLMPOP 0.001 1 void LEFT -> *nil; BZPOPMIN void 0.0003 -> *nil; BLPOP void 1e-12 -> *nil;
    BLPOP void -2 -> -ERR…; BLPOP void nan -> -ERR…; BLPOP void 1e300 -> -ERR…",
];

#[test]
fn extreme_numbers_get_an_answer_or_an_error() {
    let scratch = Scratch::new("reported-numbers");
    let cluster = start(&scratch, &["--shards=4", "--shards=4 --gateway"]);
    for node in &cluster.nodes {
        let connection = &mut node.redis_client();
        for case in CASES {
            expect(
                connection,
                &case.replace('<', &i64::MIN.to_string()).replace(">>", &i64::MAX.to_string()),
            );
        }
        // A time to live is cut to 100 years.
        expect(connection, "MULTI; SET old 1 EX 9000000000; TTL old; EXEC -> [OK, 3153600000]");
        let mut patient = block(node, "BLPOP void 9e12", 1);
        expect(connection, "RPUSH void late");
        assert_eq!(reply(&mut patient), r#"["void", "late"]"#);
        expect(connection, "FLUSHDB");
    }
}

#[test]
fn small_requests_cannot_ask_for_gigabytes() {
    let scratch = Scratch::new("reported-sizes");
    let cluster = start(&scratch, &["--shards=4 --memory-bytes=512MiB"]);
    let connection = &mut cluster.nodes[0].redis_client();
    // redis/redis#2210: MessagePack names an enormous length.
    let nested = vec![0x91; 200_000];
    for packed in [
        &b"\xdb\xff\xff\xff\xf0ab"[..],
        b"\xdd\x7f\xff\xff\xff\x01",
        b"\xdf\xff\xff\xff\xfe",
        b"\x81\xc0\x01",
        &nested,
    ] {
        let reply = connection.call(&[b"EVAL", &b"return type(cmsgpack.unpack(ARGV[1]))"[..], b"0", packed]);
        assert!(matches!(reply, Frame::Error(_)), "{reply}");
    }
    // Snapchat/KeyDB#631, with a large member: each reply would have 2 GB.
    let large = "x".repeat(500_000);
    expect(connection, &format!("ZADD z 1 {large}; HSET h f {large}; SET v {large}; RPUSH l {large}"));
    expect(connection, &format!(r#"JSON.SET j $ "{large}"; XADD x 1-1 f {large}"#));
    let times = |word: &str| [word; 4_000].join(" ");
    for command in [
        "ZRANDMEMBER z -4000".into(),
        "HRANDFIELD h -4000 WITHVALUES".into(),
        format!("HMGET h {}", times("f")),
        format!("MGET {}", times("v")),
        format!("JSON.MGET {} $", times("j")),
        format!("XREAD STREAMS {} {}", times("x"), times("0")),
    ] {
        expect(connection, &format!("{command} -> -ERR…"));
        assert!(peak_bytes(connection) < 600 << 20, "{command:.40} takes {} bytes", peak_bytes(connection));
    }
    // Each source counts, and so does each step of a path through a long array.
    expect(connection, &format!("BITOP OR out {} -> -ERR too much data…", times("v")));
    expect(
        connection,
        &format!("PFADD p a; PFMERGE out {} -> -ERR too many rows…; EXISTS out -> 0", times("p")),
    );
    expect(connection, &format!(r#"JSON.SET deep $ {}"{large}",0{}"#, "[".repeat(12), "]".repeat(12)));
    let increment = format!("JSON.NUMINCRBY deep ${}[1] 1", "[0]".repeat(11));
    expect(connection, &format!("MULTI; {}", [increment.as_str(); 10].join(";")));
    expect(connection, "EXEC -> -EXECABORT Transaction discarded because of: ERR too many rows…");
    expect(connection, &format!(r#"{increment} -> "[1]""#));
}

fn peak_bytes(connection: &mut Connection) -> u64 {
    let info = connection.ask("INFO memory").text();
    info.lines().find_map(|line| line.strip_prefix("used_memory_peak:")?.parse().ok()).expect("INFO has it")
}
