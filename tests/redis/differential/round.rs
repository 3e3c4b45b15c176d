//! One round: two empty servers get the same commands in many ways, until they differ.

use super::commands::{Database, Generator, Words};
use super::compare::{difference, shorten_scores};
use crate::setup::repeat_until;
use anyhow::{Context as _, Result, bail};
use meridian_harness::resp::{Connection, Frame, encode};
use rand::RngExt as _;
use std::net::SocketAddr;

/// Minimum number of commands of a round.
const COMMANDS: usize = 500;
/// The connections to each server.
const MAIN: usize = 0;
const OTHER: usize = 1;
const SUBSCRIBER: usize = 2;
const LISTENER: usize = 3;

pub(super) struct Round {
    generator: Generator,
    is_spread: bool,
    protocol: &'static str,
    /// The connections to Redis, and those to the tested server.
    sides: [[Connection; 4]; 2],
    /// All commands so far, with the way in which each was sent, and its reply.
    history: Vec<(Words, String, Frame)>,
}

impl Round {
    /// Runs a round, and returns its number of commands, without those that read the final data.
    pub(super) fn run(servers: [SocketAddr; 2], seed: u64, database: Database) -> Result<usize> {
        let sides = servers.map(|address| [address; 4].map(Connection::open));
        let protocol = if seed.is_multiple_of(2) { "HELLO 2" } else { "HELLO 3" };
        let is_spread = database == Database::Spread;
        let mut round =
            Round { generator: Generator::new(seed, database), is_spread, protocol, sides, history: vec![] };
        round.greet(MAIN);
        for connection in round.sides[1].iter_mut().filter(|_| database == Database::Queue) {
            repeat_until(connection, "SELECT 16", "OK");
            repeat_until(connection, "FLUSHDB", "OK");
        }
        round.plain(MAIN, &["FLUSHALL", "SCRIPT FLUSH"])?;
        // The events of several homes have no common order.
        let has_events = database == Database::Whole && seed % 4 < 2;
        if has_events {
            round.plain(LISTENER, &["CONFIG SET notify-keyspace-events KEA", "PSUBSCRIBE all-events"])?;
        }
        while round.history.len() < COMMANDS {
            let first = round.history.len();
            round.step()?;
            if has_events {
                round.compare_events(first)?;
            }
        }
        let count = round.history.len();
        round.compare_data().context("the final data")?;
        Ok(count)
    }

    fn step(&mut self) -> Result<()> {
        self.generator.is_narrow = false;
        match self.generator.rng.random_range(0..40) {
            0..10 => self.send_some(1),
            10..16 => self.send_some(40),
            16..22 => self.script(),
            22..28 => self.multi(),
            28..33 => self.watch(),
            33..38 => self.scan(),
            38 => self.plain(MAIN, &["EXEC|DISCARD|UNWATCH|WATCH|MULTI X"]),
            _ => self.publish(),
        }
    }

    fn some(&mut self, count_max: usize, may_script: bool) -> Vec<Words> {
        let count = self.generator.rng.random_range(1..=count_max);
        (0..count).flat_map(|_| self.generator.commands(may_script)).collect()
    }

    fn send_some(&mut self, count_max: usize) -> Result<()> {
        let commands = self.some(count_max, true);
        self.send(MAIN, &commands)
    }

    /// Sends each command in a script of its own.
    fn script(&mut self) -> Result<()> {
        self.generator.is_narrow = self.is_spread;
        let function = self.generator.pick(&["call", "pcall"]);
        let script = format!("return redis.{function}(unpack(ARGV))");
        let head: Words = ["EVAL", &script, "1", "{t}a"].map(Vec::from).into();
        let commands = self.some(20, false);
        let scripts: Vec<Words> = commands.iter().map(|command| [&head[..], command].concat()).collect();
        let replies = self.exchange(MAIN, &scripts)?;
        self.check(&format!("redis.{function}"), &commands, &replies)
    }

    fn multi(&mut self) -> Result<()> {
        let commands = self.some(10, true);
        let begin = self.generator.pick(&[1, 1, 1, 1, 1, 1, 1, 1, 1, 2]);
        let end = self.generator.pick(&["EXEC", "EXEC", "EXEC", "EXEC", "EXEC", "EXEC", "DISCARD"]);
        let all = [vec![vec!["MULTI".into()]; begin], commands.clone(), vec![vec![end.into()]]].concat();
        let mut replies = self.exchange(MAIN, &all)?;
        let mut results = [Vec::new(), Vec::new()];
        for (replies, results) in replies.iter_mut().zip(&mut results) {
            if let Some(Frame::Array(items)) = replies.last_mut()
                && items.len() == commands.len()
            {
                *results = std::mem::replace(items, vec![Frame::Status("…".into())]);
            }
        }
        self.check("queued", &all, &replies)?;
        if results[0].is_empty() {
            return Ok(());
        }
        // The history has each command once.
        self.history.truncate(self.history.len() - all.len());
        self.check("MULTI", &commands, &results)
    }

    fn watch(&mut self) -> Result<()> {
        self.generator.is_narrow = self.is_spread;
        self.plain(MAIN, &["WATCH key+"])?;
        let writer = self.generator.pick(&[OTHER, OTHER, MAIN]);
        // SPOP is compared together with the command after it.
        let mut unsent = Vec::new();
        for command in self.some(3, true) {
            if command[0].eq_ignore_ascii_case(b"LTRIM") {
                self.send(writer, &std::mem::take(&mut unsent))?;
            }
            // Documented differences: only Redis counts it as a change if SET with a time in the
            // past leaves a key absent, or LTRIM removes nothing. Only Meridian counts XSETID.
            let is_xsetid = command[0].eq_ignore_ascii_case(b"XSETID");
            if !(sets_expired_key(&command) || is_xsetid || self.trims_nothing(writer, &command)) {
                unsent.push(command);
            }
        }
        self.send(writer, &unsent)?;
        self.plain(MAIN, &["PING|PING|PING|WATCH key|UNWATCH"])?;
        self.multi()
    }

    /// Asks Redis if a command is an LTRIM that keeps all items of a list.
    fn trims_nothing(&mut self, connection: usize, command: &Words) -> bool {
        if command.len() != 4 || !command[0].eq_ignore_ascii_case(b"LTRIM") {
            return false;
        }
        let redis = &mut self.sides[0][connection];
        let kept = redis.call(&[b"LRANGE", &command[1][..], &command[2], &command[3]]);
        matches!(&kept, Frame::Array(items) if !items.is_empty())
            && kept == redis.call(&[b"LRANGE", &command[1][..], b"0", b"-1"])
    }

    /// Compares a whole iteration, as a set.
    fn scan(&mut self) -> Result<()> {
        let mut command = self.generator.command("SCAN|HSCAN key|SSCAN key|ZSCAN key");
        let (at, width) = (command.len(), if b"HZ".contains(&command[0][0]) { 2 } else { 1 });
        command.extend(self.generator.command("0 scan-option*|0 scan-option?|0 scan-option?|0 MATCH|X"));
        let iterate = |connection: &mut Connection| {
            let (mut command, mut found) = (command.clone(), Vec::new());
            for _ in 0..10_000 {
                let reply = connection.call(&command);
                let Frame::Array(parts) = &reply else { return Ok(vec![reply]) };
                let [Frame::Bulk(cursor), Frame::Array(items)] = &parts[..] else { bail!("{reply}") };
                found.extend(items.chunks(width).map(|item| Frame::Array(item.to_vec())));
                if cursor == b"0" {
                    found.iter_mut().filter(|_| command[0] == b"ZSCAN").for_each(shorten_scores);
                    found.sort();
                    found.dedup();
                    return Ok(vec![Frame::Array(found)]);
                }
                command[at].clone_from(cursor);
            }
            bail!("{} does not end", shown(&command))
        };
        let replies = [iterate(&mut self.sides[0][MAIN])?, iterate(&mut self.sides[1][MAIN])?];
        self.check("iterated", &[command], &replies)
    }

    /// Subscribes, publishes, and compares the messages up to the one on the channel `END`.
    fn publish(&mut self) -> Result<()> {
        self.greet(SUBSCRIBER);
        let change = "SUBSCRIBE channel|SUBSCRIBE channel|UNSUBSCRIBE channel|PSUBSCRIBE [AB]|\
            PSUBSCRIBE A*B|PUNSUBSCRIBE [AB]|SSUBSCRIBE channel|SSUBSCRIBE channel|SUNSUBSCRIBE channel|\
            PING value?|GET key|SUBSCRIBE";
        self.plain(SUBSCRIBER, &[change, change, change, change, change, "SUBSCRIBE END"])?;
        let publish = "PUBLISH channel value|PUBSUB NUMSUB channel*|PUBSUB CHANNELS glob?|\
            SPUBLISH channel value|PUBSUB SHARDNUMSUB channel*|PUBSUB SHARDCHANNELS glob?";
        self.plain(MAIN, &[publish, publish, publish, publish, "PUBLISH END X"])?;
        let mut messages = [Vec::new(), Vec::new()];
        for (side, messages) in self.sides.iter_mut().zip(&mut messages) {
            while messages.last().is_none_or(|last: &Frame| !last.to_string().contains("END")) {
                messages.push(side[SUBSCRIBER].receive()?);
            }
        }
        self.check("received", &[vec!["messages".into()]], &messages.map(|all| vec![Frame::Array(all)]))?;
        self.plain(SUBSCRIBER, &["RESET"])?;
        if self.generator.database == Database::Queue {
            repeat_until(&mut self.sides[1][SUBSCRIBER], "SELECT 16", "OK");
        }
        Ok(())
    }

    /// Compares the keyspace events of the commands from `first` on in the history.
    fn compare_events(&mut self, first: usize) -> Result<()> {
        let mut events = [Vec::new(), Vec::new()];
        for (side, events) in self.sides.iter_mut().zip(&mut events) {
            side[OTHER].pipeline(&["SET END 1", "DEL END"])?;
            while events.last().is_none_or(|last: &String| !last.ends_with(r#":del", "END"]"#)) {
                events.push(brief(&side[LISTENER].receive()?));
            }
        }
        let [expected, actual] = &events;
        let Some(at) = expected.iter().zip(actual).position(|(one, other)| one != other) else {
            return Ok(());
        };
        let commands = self.history[first..]
            .iter()
            .map(|(words, way, reply)| format!("  {} ({way}) -> {:.100}\n", shown(words), brief(reply)));
        let around =
            |events: &[String]| events[at.saturating_sub(2)..events.len().min(at + 3)].join("\n      ");
        bail!(
            "the events differ after\n{}    Redis:\n      {}\n    tested:\n      {}",
            String::from_iter(commands),
            around(expected),
            around(actual)
        )
    }

    fn compare_data(&mut self) -> Result<()> {
        let is_queue = self.generator.database == Database::Queue;
        for select in if is_queue { &["PING"][..] } else { &["SELECT 0", "SELECT 1", "SELECT 15"] } {
            self.plain(MAIN, &[select, "DBSIZE"])?;
            let list = [vec!["KEYS".into(), "*".into()]];
            let keys = self.exchange(MAIN, &list)?;
            self.check("final", &list, &keys)?;
            let mut reads = Vec::new();
            for key in keys[0][0].items() {
                let Frame::Bulk(key) = key else { bail!("{key} is no key") };
                let names = ["TYPE", "GET", "HGETALL", "SMEMBERS", "PEXPIRETIME"];
                reads.extend(names.map(|name| vec![name.into(), key.clone()]));
                reads.push([b"ZRANGE", &key[..], b"0", b"-1", b"WITHSCORES"].map(Vec::from).into());
                reads.push([b"LRANGE", &key[..], b"0", b"-1"].map(Vec::from).into());
                reads.push([b"XRANGE", &key[..], b"-", b"+"].map(Vec::from).into());
            }
            let replies = self.exchange(MAIN, &reads)?;
            self.check("final", &reads, &replies)?;
        }
        Ok(())
    }

    /// Selects the protocol. The reply names the version, which is 7.0 in Debian's Redis.
    fn greet(&mut self, connection: usize) {
        let replies = self.sides.each_mut().map(|side| side[connection].say(self.protocol));
        assert!(replies.iter().all(|reply| reply.contains("standalone")), "{replies:?}");
        self.generator.is_recent = !replies[0].contains("\"7.0.");
    }

    /// Sends a command of each form, and compares the replies.
    fn plain(&mut self, connection: usize, forms: &[&str]) -> Result<()> {
        let commands: Vec<Words> = forms.iter().map(|form| self.generator.command(form)).collect();
        self.send(connection, &commands)
    }

    fn send(&mut self, connection: usize, commands: &[Words]) -> Result<()> {
        let replies = self.exchange(connection, commands)?;
        self.check(&format!("connection {connection}"), commands, &replies)
    }

    /// Sends a pipeline to both sides, and returns their replies.
    fn exchange(&mut self, connection: usize, commands: &[Words]) -> Result<[Vec<Frame>; 2]> {
        let bytes = commands.iter().map(|command| encode(command)).collect::<Vec<_>>().concat();
        let mut replies = [Vec::new(), Vec::new()];
        for (side, replies) in self.sides.iter_mut().zip(&mut replies) {
            side[connection].send(&bytes)?;
            for command in commands {
                replies.push(side[connection].receive().with_context(|| shown(command))?);
            }
        }
        Ok(replies)
    }

    /// Records commands, and fails at the first one whose replies differ.
    fn check(&mut self, way: &str, commands: &[Words], [expected, actual]: &[Vec<Frame>; 2]) -> Result<()> {
        let found = difference(commands, expected, actual);
        for (command, reply) in commands.iter().zip(expected).take(found.unwrap_or(commands.len())) {
            self.history.push((command.clone(), way.into(), reply.clone()));
        }
        let Some(at) = found else { return Ok(()) };
        let (command, history) = (&commands[at], &self.history);
        let key = command.get(if command[0].eq_ignore_ascii_case(b"EVAL") { 3 } else { 1 });
        // A command without a key, like EXEC, depends on all recent ones.
        let is_related = |words: &Words| {
            key.is_none_or(|key| words.contains(key)) || words[0].eq_ignore_ascii_case(b"SELECT")
        };
        let related = history.iter().filter(|(words, ..)| is_related(words));
        let lines: Vec<String> = related
            .map(|(words, way, reply)| format!("  {} ({way}) -> {:.100}\n", shown(words), brief(reply)))
            .collect();
        bail!(
            "after {}\n{}  {} ({way})\n    Redis:  {:.500}\n    tested: {:.500}",
            self.protocol,
            lines[lines.len().saturating_sub(if key.is_some() { 8 } else { 20 })..].concat(),
            shown(command),
            brief(&expected[at]),
            brief(&actual[at]),
        )
    }
}

fn sets_expired_key(command: &Words) -> bool {
    let is_past = |time: &[Vec<u8>]| time == [&b"EXAT"[..], b"1"] || time == [&b"PXAT"[..], b"1700000000000"];
    command[0].eq_ignore_ascii_case(b"SET") && command.get(3..5).is_some_and(is_past)
}

fn shown(command: &Words) -> String {
    brief(&Frame::Array(command.iter().cloned().map(Frame::Bulk).collect())).replace("\", \"", "\" \"")
}

/// Returns a reply as text, with long runs of one character shortened.
fn brief(reply: &Frame) -> String {
    let text = reply.to_string().into_bytes();
    let runs = text.chunk_by(|a, b| a == b).map(|run| match run.len() {
        length @ 30.. => format!("{}×{length}", char::from(run[0])).into_bytes(),
        _ => run.to_vec(),
    });
    String::from_utf8_lossy(&runs.flatten().collect::<Vec<u8>>()).into_owned()
}
