//! The only differences that replies may have: order, times, random picks, the size of a stream's
//! index, the lag of a group, the sign of a score of zero, and the digits with which the same float
//! can be written.

use super::commands::Words;
use meridian_harness::resp::Frame;

/// Maximum difference between two times, in seconds. The servers run a command one after the other.
const SKEW_MAX: i64 = 120;
/// The first of the absolute times that commands name, in seconds. These must be equal.
const ABSOLUTE: i64 = 4_000_000_000;

/// Returns the place of the first command whose replies differ.
pub(super) fn difference(commands: &[Words], expected: &[Frame], actual: &[Frame]) -> Option<usize> {
    let [expected, actual] = [expected, actual].map(|replies| normalized(commands, replies));
    (0..commands.len()).find(|at| !is_same(&name(&commands[*at]), &expected[*at], &actual[*at]))
}

fn name(command: &Words) -> String {
    String::from_utf8_lossy(&command[0]).to_uppercase()
}

fn is_same(name: &str, expected: &Frame, actual: &Frame) -> bool {
    let (Frame::Integer(expected @ 1..), Frame::Integer(actual @ 1..)) = (expected, actual) else {
        return expected == actual;
    };
    let skew_max = match name {
        "TTL" => SKEW_MAX,
        "PTTL" => SKEW_MAX * 1000,
        "EXPIRETIME" if *expected < ABSOLUTE => SKEW_MAX,
        "PEXPIRETIME" if *expected < ABSOLUTE * 1000 => SKEW_MAX * 1000,
        _ => 0,
    };
    (expected - actual).abs() <= skew_max
}

fn normalized(commands: &[Words], replies: &[Frame]) -> Vec<Frame> {
    let mut replies = replies.to_vec();
    for (at, command) in commands.iter().enumerate() {
        match (&name(command)[..], &mut replies[at..]) {
            ("SPOP", [popped, Frame::Array(left) | Frame::Set(left), ..]) => put_back(popped, left),
            ("HGETALL", [Frame::Map(pairs), ..]) => pairs.sort(),
            ("HGETALL", [Frame::Array(items), ..]) => items.as_chunks_mut::<2>().0.sort(),
            (
                "KEYS" | "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "SRANDMEMBER"
                | "HRANDFIELD",
                [Frame::Array(items) | Frame::Set(items), ..],
            ) => items.sort(),
            ("XINFO", [reply, ..]) => blank_info(reply),
            ("XPENDING", [Frame::Array(lines), ..]) => lines.iter_mut().for_each(round_idle_time),
            ("PUBSUB", [Frame::Array(items), ..]) if command[1].ends_with(b"CHANNELS") => items.sort(),
            (name, [reply, ..]) if name.starts_with('Z') => shorten_scores(reply),
            _ => {}
        }
    }
    replies
}

/// Blanks times, the size of the index, and the lag of groups, which Redis only estimates.
fn blank_info(reply: &mut Frame) {
    let names = ["radix-tree-keys", "radix-tree-nodes", "idle", "inactive", "entries-read", "lag"];
    let is_blank = |name: &Frame| names.iter().any(|it| *name == Frame::Bulk((*it).into()));
    let items: Vec<&mut Frame> = match reply {
        Frame::Integer(ms @ 1_000_000_000_000..) => return *ms = 0,
        Frame::Map(pairs) => pairs.iter_mut().flat_map(|(name, value)| [name, value]).collect(),
        Frame::Array(items) => items.iter_mut().collect(),
        _ => return,
    };
    let mut follows_name = false;
    for item in items {
        if std::mem::replace(&mut follows_name, is_blank(item)) {
            *item = Frame::Integer(0);
        } else {
            blank_info(item);
        }
    }
}

fn round_idle_time(line: &mut Frame) {
    if let Frame::Array(words) = line
        && let [_, _, Frame::Integer(idle_ms), _] = &mut words[..]
    {
        *idle_ms /= 1_000_000;
    }
}

/// Writes `-0` and long fractions in one way. Redis does not always find their shortest form.
pub(super) fn shorten_scores(reply: &mut Frame) {
    let shortened = |text: &str| {
        let is_varying = text == "-0" || text.len() > 12 && text.contains('.');
        text.parse::<f64>().ok().filter(|_| is_varying).map(|score| (score + 0.0).to_string())
    };
    match reply {
        Frame::Bulk(text) => {
            if let Some(short) = shortened(&String::from_utf8_lossy(text)) {
                *text = short.into();
            }
        }
        Frame::Other(',', text) => *text = shortened(text).unwrap_or(std::mem::take(text)),
        Frame::Array(items) => items.iter_mut().for_each(shorten_scores),
        _ => {}
    }
}

/// Moves the members of SPOP to those that are left. Their number stays in the reply.
fn put_back(popped: &mut Frame, left: &mut Vec<Frame>) {
    match popped {
        Frame::Bulk(member) => left.push(Frame::Bulk(std::mem::take(member))),
        Frame::Array(members) | Frame::Set(members) => {
            members.iter_mut().for_each(|member| put_back(member, left));
        }
        _ => {}
    }
}

#[test]
fn normalizing_hides_no_wrong_reply() {
    let bulk = |text: &str| Frame::Bulk(text.into());
    let array = |text: &str| Frame::Array(text.split(' ').map(bulk).collect());
    let differ = |names: &str, expected: &[Frame], actual: &[Frame]| {
        let commands: Vec<Words> = names.split(' ').map(|name| vec![name.into()]).collect();
        difference(&commands, expected, actual).is_some()
    };
    let popped = [bulk("a"), array("b c")];
    assert!(!differ("SPOP SMEMBERS", &popped, &[bulk("c"), array("b a")]));
    assert!(differ("SPOP SMEMBERS", &popped, &[bulk("c"), array("b c")]));
    assert!(differ("HGETALL", &[array("a 1 b 2")], &[array("b 1 a 2")]));
    assert!(differ("MGET", &[array("a b")], &[array("b a")]));
    assert!(differ("SMEMBERS", &[Frame::Set(vec![bulk("a")])], &[array("a")]));
    assert!(differ("TTL", &[Frame::Integer(-1)], &[Frame::Integer(-2)]));
    assert!(differ("EXPIRETIME", &[Frame::Integer(ABSOLUTE)], &[Frame::Integer(ABSOLUTE + 1)]));
}
