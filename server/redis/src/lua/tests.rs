//! Tests of scripts through `run`.

use std::panic::catch_unwind;
use std::sync::mpsc::channel;
use std::time::Duration;

use super::script::{SCRIPTS_MAX, TEXT_BYTES_MAX};
use super::*;
use crate::output::Output;
use crate::reply::{Protocol, Reply};

#[test]
fn values_are_converted_as_in_redis() {
    expect(&[
        ("return {1, 2.9, -2.9, true, false, KEYS[1], ARGV[1], nil, 3}", "*7 :1 :2 :-2 :1 $-1 $1 k $1 a"),
        ("return {{ok='A'}, {err='B c'}, {map={a=1}}, {set={a=1}}}", "*4 +A -B c *2 $1 a :1 *1 $1 a"),
        ("return {redis.error_reply('a'), redis.error_reply('-A b')}", "*2 -ERR a -A b"),
        ("return cjson.encode(redis.call('all'))", r#"$39 [{"ok":"OK"},5,false,["a",1],["b"],"c"]"#),
        ("return redis.call('echo', 0.1, 1e15)", "*2 $3 0.1 $16 1000000000000000"),
        ("return redis.call('echo', 1e19, -1/0, -7)", "*3 $5 1e+19 $4 -inf $2 -7"),
        ("return redis.call('echo', 1e17)", "*1 $18 100000000000000000"),
        ("return tostring(1/3) .. tostring(1e15) .. 10/2", "$22 0.333333333333331e+155"),
        ("return {table.getn(ARGV), unpack({bit.bnot(0), bit.lshift(1, 33)})}", "*3 :1 :-1 :2"),
        ("return {select('#', unpack({}, 1, 1e5)), unpack({1, 2, 3}, '2')}", "*3 :100000 :2 :3"),
        ("return redis.sha1hex('')", "$40 da39a3ee5e6b4b0d3255bfef95601890afd80709"),
        ("local t = {2, 1, 3} table.sort(t) redis.log(redis.LOG_DEBUG, 'a') return t", "*3 :1 :2 :3"),
    ]);
}

#[test]
fn errors_name_the_script_and_the_line() {
    expect(&[
        ("\nredis.call('no')", "-WRONGTYPE no script: SHA, on @user_script:2."),
        ("return redis.pcall('no')", "-WRONGTYPE no"),
        ("return {pcall(redis.call, 'no')}", "*2 $-1 $12 WRONGTYPE no"),
        ("#!lua flags=allow-oom\nerror('a')", "-ERR user_script:2: a script: SHA, on @user_script:2."),
        ("error({})", "-ERR unknown error script: SHA, on @user_script:1."),
        ("#!lua flags=a\n", "-ERR Unexpected flag in script shebang: a"),
    ]);
    expect_errors(&[
        ("return a", "user_script:1: Script attempted to access nonexistent global variable 'a'"),
        ("redis.call('echo', {})", "arguments must be strings or integers"),
        ("return (", "ERR Error compiling script (new function): user_script:1: "),
        ("\x06\x03\0\0\x01", "ERR Error compiling script"),
        ("coroutine.create(type)", "coroutine is not supported"),
        ("redis.setresp(3)", "attempt to call a nil value"),
        ("struct.pack('y')", "user_script:1: invalid format option 'y'"),
        ("struct.pack('c3', 'ab')", "string too short"),
        ("struct.pack('i')", "bad argument #2 to 'pack' (number expected)"),
        ("struct.unpack('i', 'abc')", "data string too short"),
        ("struct.unpack('dc0', struct.pack('d', 1e300))", "data string too short"),
        ("struct.unpack('b', 'a', 1e300)", "data string too short"),
        ("struct.unpack('c0', 'a')", "needs a previous size"),
        ("struct.size('s')", "no fixed size"),
    ]);
    expect(&[
        ("return {type(redis.setresp), type(cjson.new), type(redis.breakpoint)}", "*3 $3 nil $3 nil $3 nil"),
        ("redis.set_repl(redis.REPL_ALL) return string.gfind('a b', '%a')()", "$1 a"),
    ]);
    assert!(Script::new(b"#!lua flags=allow-oom,no-writes\n").is_read_only());
    assert!(!Script::new(b"#!lua\n").is_read_only());
}

#[test]
fn json_is_that_of_cjson() {
    expect(&[
        (r"return cjson.encode({{}, '/\0\n', 1e15, [5]=true})", r#"$33 [{},"\/\u0000\n",1e+15,null,true]"#),
        (r#"return cjson.decode('{"a": [1e1, "\\ud83d\\ude00\\t"]}').a"#, "*2 :10 $5 😀\t"),
        (r"return cjson.decode(cjson.encode('\255')) == '\255'", ":1"),
        ("return cjson.decode('[null]')[1] == cjson.null", ":1"),
    ]);
    expect_errors(&[
        ("cjson.decode('[1,]')", "user_script:1: Expected value but found T_ARR_END at character 4"),
        (r#"cjson.decode('"\\ud800"')"#, "invalid unicode escape code at character 2"),
        ("cjson.encode({[50]=1})", "excessively sparse array"),
        ("unpack(nil)", "user_script:1: invalid argument #1 to 'unpack' (table expected, got nil)"),
        ("unpack({}, 0, 1e5)", "too many results to unpack"),
        ("unpack({0, unpack({('x'):rep(1e5):byte(1, -1)})})", "too many results to unpack"),
        ("cjson.encode(0/0)", "must not be NaN or Inf"),
        (r"cmsgpack.unpack('\221\255\255\255\255\1')", "Missing bytes in input."),
        (r"cmsgpack.unpack('\193')", "Bad data format in input."),
        (r"cmsgpack.unpack('\129\192\1')", "table index is nil"),
    ]);
}

#[test]
fn a_script_leaves_nothing_for_the_next() {
    for table in ["_G", "redis", "cjson", "cmsgpack", "bit", "math", "table", "string", "getmetatable('')"] {
        expect_errors(&[
            (&format!("{table}.a = 1"), "Attempt to modify a readonly table"),
            (&format!("rawset({table}, 'a', 1)"), "Attempt to modify a readonly table"),
        ]);
    }
    for name in ["getfenv", "setfenv", "require", "os", "debug", "print", "newproxy"] {
        expect_errors(&[(&format!("return {name}"), "nonexistent global variable")]);
    }
    expect(&[("KEYS[1] = 'b' return getmetatable(_G)", "$-1"), ("return KEYS", "*1 $1 k")]);
    let after_a_seed =
        || [eval("math.randomseed(1)", PATIENCE), eval("return math.random() * 2^53", PATIENCE)];
    assert_ne!(after_a_seed(), after_a_seed());
}

#[test]
fn an_endless_script_is_stopped() {
    for text in [
        "while true do pcall(function() while true do end end) end",
        "local function f() while true do xpcall(f, f) end end f()",
        "return ('a'):rep(50):find(('a?'):rep(50) .. ('a'):rep(50) .. 'b')",
        "local t, s = {}, ('a'):rep(1e6) for i = 1, 2 do t[i] = s .. i end
         for i = 3, 1e5 do t[i] = t[i - 2] end table.sort(t)",
        // The garbage of much longer strings reaches the limit of memory first.
        &format!("local s, t = ('1'):rep(5e5) {}", "t = s .. s ".repeat(5_000)),
        &format!("local s, t = ('1'):rep(9e6) {}", "t = s + s ".repeat(5_000)),
        &format!("local s, t = ('1'):rep(9e6) local u = s .. 1 {}", "t = s < u ".repeat(5_000)),
        &format!("local s = ('1'):rep(9e6) {}", "for i = s, 0 do end ".repeat(3_000)),
        &format!(
            "local s, t = ('a'):rep(9e6) local u = setmetatable({{}}, {{__add = string.upper}}) {}",
            "t = s + u ".repeat(5_000)
        ),
    ] {
        let began = limits::thread_time();
        assert_eq!(
            eval(text, Duration::from_millis(50)),
            "-ERR the script ran longer than 50 ms (--redis-script-timeout-ms) script: SHA.",
            "{text:.200}"
        );
        let time = limits::thread_time().saturating_sub(began);
        assert!(time < Duration::from_secs(1), "it has worked for {time:?}: {text:.200}");
        expect(&[("return 1", ":1")]);
    }
}

#[test]
fn memory_and_nesting_are_limited() {
    let shared = "local t = {('a'):rep(1e5)} for i = 1, 60 do t = {t, t} end";
    expect_errors(&[
        ("return ('a'):rep(1e8)", "not enough memory"),
        ("local t = {} for i = 1, 100 do t[i] = ('a'):rep(1e6 + i) end", "not enough memory"),
        ("local function f() return 1 + f() end f()", "stack overflow"),
        ("local function f() ('a'):gsub('a', f) end f()", "stack overflow"),
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
        ("local t = {} t.a = t cjson.encode(t)", "excessive nesting"),
        ("cjson.decode(('['):rep(1e5))", "too many nested data structures"),
        (r"cmsgpack.unpack(('\145'):rep(1e5))", "too many nested data structures"),
        ("local t = {('x'):rep(1e6)} for i = 2, 9 do t[i] = t end cmsgpack.pack(t)", "the result is longer"),
        (&format!("{shared} return t"), "the reply is larger"),
        (&format!("{shared} cjson.encode(t)"), "the text is longer"),
        ("local s = ('a'):rep(14e6) redis.call(s, s, s, s, s)", "the command is larger"),
        ("('a'):rep(1e6):find(('a'):rep(1e5) .. 'b', 1, true)", "too long to search"),
        (&" ".repeat(TEXT_BYTES_MAX + 1), "the script is longer"),
        (&format!("return {}a{}", "(".repeat(60), (".a".repeat(500) + ")").repeat(60)), "nonexistent"),
    ]);
}

/// A message that a script cannot decode must not undo the pop that took it.
#[test]
fn a_value_that_is_nested_too_deeply_is_an_ordinary_error() {
    for call in [
        "cjson.decode, ('['):rep(N) .. (']'):rep(N)",
        r#"cjson.decode, ('{"a":'):rep(N) .. 1 .. ('}'):rep(N)"#,
        "cjson.encode, (function(t) for _ = 1, N do t = {a = t} end return t end)(1)",
        r"cmsgpack.unpack, ('\129\1'):rep(N) .. '\1'",
    ] {
        for (depth, reply) in [("128", "$4 true"), ("129", "$5 false")] {
            expect(&[(&format!("return tostring((pcall({})))", call.replace('N', depth)), reply)]);
        }
    }
}

#[test]
fn a_script_cannot_catch_a_limit() {
    for cause in [
        "('a'):rep(1e8)",
        "cjson.decode('[' .. ('{},'):rep(4e6) .. '1]')",
        "redis.call('stop')",
        "redis.pcall('stop')",
        "(function(s) redis.pcall(s, s, s, s, s) end)(('a'):rep(14e6))",
        "('a'):rep(1e6):find(('a'):rep(1e5) .. 'b', 1, true)",
    ] {
        for form in ["pcall(F)", "xpcall(F, function() return 1 end)", "pcall(pcall, F)"] {
            let text = form.replace('F', &format!("function() return {cause} end")) + " redis.call('panic')";
            let ran =
                run(&Script::new(text.as_bytes()), &[], &[], &mut ScriptTime::new(PATIENCE), &mut command);
            assert!(ran.is_err(), "{text}: {ran:?}");
        }
    }
    expect(&[("return {xpcall(error, function(text) return text .. 'b' end, 'a', 0)}", "*2 $-1 $2 ab")]);
}

#[test]
fn a_script_cannot_catch_a_panic() {
    for text in ["pcall(redis.call, 'panic')", "xpcall(redis.call, tostring, 'panic')"] {
        assert!(catch_unwind(|| eval(text, PATIENCE)).is_err(), "{text}");
    }
}

#[test]
fn time_in_which_the_thread_waits_does_not_count() {
    let (_sender, never) = channel::<()>();
    let mut time = ScriptTime::new(Duration::from_millis(250));
    let mut wait = move |_| never.recv_timeout(2 * time.max).err().map(|_| Reply::OK);
    let ran = run(&Script::new(b"redis.call('wait') return 1"), &[], &[], &mut time, &mut wait);
    assert_eq!(ran, Ok(Reply::Integer(1)));
    assert!(!time.taken.is_zero() && time.taken < time.max, "{time:?}");
}

#[test]
fn the_cache_drops_the_oldest_script() {
    let cache = ScriptCache::default();
    let scripts: Vec<_> = (0..=SCRIPTS_MAX).map(|number| Script::new(&number.to_le_bytes())).collect();
    scripts.iter().for_each(|script| cache.insert(script));
    assert_eq!(cache.get(scripts[0].sha().as_bytes()), None);
    assert_eq!(cache.get(scripts[1].sha().to_uppercase().as_bytes()).as_ref(), Some(&scripts[1]));
    cache.clear();
    assert_eq!(cache.get(scripts[1].sha().as_bytes()), None);
}

/// The time of a script that should end by itself.
const PATIENCE: Duration = Duration::from_secs(60);

fn expect(cases: &[(&str, &str)]) {
    for (text, reply) in cases {
        assert_eq!(eval(text, PATIENCE), *reply, "{text}");
    }
}

/// Checks a part of each error, and that another script runs after it.
fn expect_errors(cases: &[(&str, &str)]) {
    for (text, part) in cases {
        let reply = eval(text, PATIENCE);
        assert!(reply.starts_with('-') && reply.contains(part), "{text}: {reply}");
        expect(&[("return 1", ":1")]);
    }
}

/// Returns the reply in RESP2, on one line.
fn eval(text: &str, time: Duration) -> String {
    let script = Script::new(text.as_bytes());
    let reply = run(&script, &[b"k".into()], &[b"a".into()], &mut ScriptTime::new(time), &mut command);
    String::from_utf8(Output::encode(reply.unwrap_or_else(Reply::Error), Protocol::Resp2))
        .unwrap()
        .replace("\r\n", " ")
        .replace(script.sha(), "SHA")
        .trim_end_matches(' ')
        .into()
}

fn command(words: Vec<Vec<u8>>) -> Option<Reply> {
    Some(match words[0].as_slice() {
        b"stop" => return None,
        b"panic" => panic!("a command has a bug"),
        b"echo" => Reply::Array(words.into_iter().skip(1).map(Reply::Bulk).collect()),
        b"all" => Reply::Array(vec![
            Reply::OK,
            Reply::Integer(5),
            Reply::NullArray,
            Reply::Map(vec![(Reply::bulk("a"), Reply::Integer(1))]),
            Reply::Set(vec![Reply::bulk("b")]),
            Reply::Text("c".into()),
        ]),
        _ => Reply::error("WRONGTYPE no"),
    })
}
