//! Scripts: cases of the replication protocol as readable transcripts, run on real nodes.
//!
//! A line without indentation is a command for the nodes of a [`Lab`]. The indented lines below it
//! are its expected output. `#` begins a comment.
//!
//! ```text
//! # An add wins over a remove that has not seen it.
//! nodes 2
//! n1: add fruit apple
//!   added 1, removed 0
//! exchange
//! reads fruit
//!   n1 {apple}
//!   n2 {apple}
//! ```
//!
//! Commands of a client, sent to one node:
//!
//! ```text
//! n1: put KEY TEXT                 also increment KEY N, reset, add KEY MEMBER…, remove, clear,
//!                                  enable, disable, observe KEY N, delete KEY
//! n1: field KEY PATH put TEXT      writes a field of a map; `delete` removes the subtree
//!     … seen=NAME as=TYPE          after any write: adds a stored context, names the type
//! n1: keep NAME KEY                reads a key, and stores the context
//! n1: read KEY [as=TYPE]           reads a key
//! ```
//!
//! Commands for the nodes and the network:
//!
//! ```text
//! nodes 3 [log_bytes_max=0 …]      starts connected nodes, with settings
//! reads KEY                        reads a key from every node
//! exchange                         delivers all messages
//! tick MS                          lets time pass
//! carry n1 n2                      delivers the messages from n1 to n2; also lose, double
//! next n1 n2                       delivers the next of these messages, and prints its kind
//! reconnect n1 n2                  replaces the connection
//! restart n1, wipe n1              restarts a node on its disk, on an empty disk
//! clone n1 n2                      restarts n2 on a copy of n1's disk
//! unsynced n1                      stops syncing the disk
//! crash n1 KEPT                    a power failure that keeps so many unsynced turns
//! full n1, room n1                 the disk has no space for deltas of peers; has space again
//! damage n1, rebuild n1            flips a bit of the first cell; rebuilds the damaged replica
//! log n1                           prints the number of deltas in the log
//! vectors                          prints the number of applied deltas, and compares the nodes
//! ```

use crate::lab::{Lab, SHARD, config, node_id};
use crate::writes::{add, clear, disable, enable, field, increment, observe, put, remove, reset};
use meridian_core::base::codec::Encode;
use meridian_core::causal::cell::Type;
use meridian_core::causal::context::Context;
use meridian_core::message::Message;
use meridian_core::node::{Config, Input, Members, Operation, Reply, Room};
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::store::storage::Space;
use meridian_core::types::Written;
use meridian_core::types::sorted::SortedChange;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Runs a script, and returns it with the actual output in place of the expected one.
///
/// # Errors
/// An unknown command, with its line number.
pub fn play(script: &str) -> Result<String, String> {
    let (mut stage, mut transcript) = (Stage { lab: Lab::new(0), kept: BTreeMap::new() }, String::new());
    for (number, line) in script.lines().enumerate() {
        let is_answer = line.starts_with(' ') && !line.trim().is_empty();
        if is_answer {
            continue;
        }
        transcript += line;
        transcript.push('\n');
        let said = line.split('#').next().unwrap_or_default().trim();
        if !said.is_empty() {
            let answer = stage.hear(said).map_err(|why| format!("line {}: {said:?}: {why}", number + 1))?;
            answer.iter().for_each(|line| transcript.push_str(&format!("  {line}\n")));
        }
    }
    Ok(transcript)
}

/// The nodes, and the stored contexts.
struct Stage {
    lab: Lab,
    kept: BTreeMap<String, Context>,
}

/// The output of a command.
type Lines = Result<Vec<String>, String>;

impl Stage {
    fn hear(&mut self, said: &str) -> Lines {
        if let Some((node, told)) = said.split_once(": ") {
            let at = self.node(node)?;
            return self.tell(at, &told.split_whitespace().collect::<Vec<_>>());
        }
        let words: Vec<&str> = said.split_whitespace().collect();
        let nothing = Ok(Vec::new());
        match words[..] {
            ["nodes", count, ..] => {
                let config = settings(&words[2..])?;
                self.lab = Lab::with(number(count)? as usize, config);
                (0..self.lab.members.len()).for_each(|at| self.introduce(at));
                nothing
            }
            ["exchange"] => {
                self.lab.exchange();
                nothing
            }
            ["tick", ms] => {
                self.lab.tick_all(number(ms)? as u64);
                nothing
            }
            ["reads", key] => (0..self.lab.members.len())
                .map(|at| Ok(format!("n{} {}", at + 1, self.lab.read(at, key, None))))
                .collect(),
            ["vectors"] => Ok(self.vectors()),
            [what, one] => {
                let at = self.node(one)?;
                self.alone(what, at)
            }
            ["crash", one, kept] => {
                let at = self.node(one)?;
                self.lab.crash(at, number(kept)? as usize);
                self.introduce(at);
                nothing
            }
            [what, one, other] => {
                let (one, other) = (self.node(one)?, self.node(other)?);
                self.between(what, one, other)
            }
            _ => Err("it is not understood".into()),
        }
    }

    /// Tells a node who the members are.
    fn introduce(&mut self, at: usize) {
        let others = (0..self.lab.members.len()).filter(|other| *other != at);
        self.lab.step(at, Input::Members(Members::everywhere(node_id(at), others.map(node_id))));
    }

    fn alone(&mut self, what: &str, at: usize) -> Lines {
        match what {
            "unsynced" => self.lab.unsynced = Some(at),
            "restart" => {
                let origin = self.lab.fresh_origin();
                self.lab.restart(at, origin).map_err(|error| error.to_string())?;
                self.introduce(at);
            }
            "wipe" => {
                self.lab.wipe(at);
                self.introduce(at);
            }
            "full" => drop(self.lab.step(at, Input::Room(Room::Low))),
            "room" => drop(self.lab.step(at, Input::Room(Room::Enough))),
            "damage" => self.lab.damage_cell(at),
            "rebuild" => {
                let origin = self.lab.fresh_origin();
                self.lab.step(at, Input::Rebuild { shard: SHARD, origin });
            }
            "log" => return Ok(vec![format!("{} deltas", self.lab.rows(at, Space::Log).len())]),
            _ => return Err("it is not understood".into()),
        }
        Ok(Vec::new())
    }

    fn between(&mut self, what: &str, one: usize, other: usize) -> Lines {
        let of_one = |lab: &mut Lab| {
            let (these, rest): (Vec<_>, Vec<_>) =
                lab.take_messages(other).into_iter().partition(|(from, _)| *from == one);
            lab.put_messages(other, rest);
            these
        };
        match what {
            "carry" => self.lab.carry(one, other),
            "lose" => drop(of_one(&mut self.lab)),
            "double" => {
                let these = of_one(&mut self.lab);
                self.lab.put_messages(other, [these.clone(), these].concat());
            }
            "next" => {
                let mut these = of_one(&mut self.lab);
                let first = if these.is_empty() {
                    return Err("nothing is on its way".into());
                } else {
                    these.remove(0)
                };
                self.lab.put_messages(other, these);
                let message = Message::from_bytes(&first.1).map_err(|error| error.to_string())?;
                self.lab.deliver(other, vec![first]);
                let name = format!("{message:?}");
                return Ok(name.split([' ', '(']).next().map(String::from).into_iter().collect());
            }
            "reconnect" => self.lab.reconnect(one, other),
            "clone" => {
                self.lab.members[other].disk = self.lab.members[one].disk.clone();
                return self.alone("restart", other);
            }
            _ => return Err("it is not understood".into()),
        }
        Ok(Vec::new())
    }

    /// Runs a client's command on a node.
    fn tell(&mut self, at: usize, words: &[&str]) -> Lines {
        let option = |name: &str| words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        let named = option("as").map(type_of).transpose()?;
        let context = match option("seen") {
            Some(name) => Some(self.kept.get(name).cloned().ok_or("no such context was kept")?),
            None => None,
        };
        let words: Vec<&str> = words
            .iter()
            .copied()
            .filter(|word| !word.starts_with("seen=") && !word.starts_with("as="))
            .collect();
        match words[..] {
            ["read", key] => Ok(vec![self.lab.read(at, key, named)]),
            ["keep", name, key] => {
                let context = self.lab.context(at, key);
                self.kept.insert(name.into(), context);
                Ok(Vec::new())
            }
            ["field", key, path, ..] => {
                let write = field(path, write_of(&words[3..])?);
                self.write(at, key, WriteRequest { named, context, ..WriteRequest::of(write) })
            }
            [what, key, ..] => {
                let write = write_of(&[&[what], &words[2..]].concat())?;
                self.write(at, key, WriteRequest { named, context, ..WriteRequest::of(write) })
            }
            _ => Err("it is not understood".into()),
        }
    }

    fn write(&mut self, at: usize, key: &str, request: WriteRequest) -> Lines {
        let is_silent = self.lab.unsynced == Some(at);
        if is_silent {
            let request = meridian_core::node::Request {
                bucket: crate::lab::bucket(),
                key: crate::lab::key(key),
                operation: Operation::Write(request),
            };
            self.lab.step(at, Input::Request { id: meridian_core::base::id::RequestId(1), request });
            return Ok(vec!["no answer".into()]);
        }
        Ok(match self.lab.ask(at, key, Operation::Write(request)) {
            Reply::Refused(refusal) => vec![format!("refused: {refusal}")],
            Reply::Written { written, .. } => said(written).into_iter().collect(),
            other => return Err(format!("a write was answered by {other:?}")),
        })
    }

    fn vectors(&self) -> Vec<String> {
        let nodes = 0..self.lab.members.len();
        let mut lines: Vec<String> = Vec::new();
        for at in nodes.clone() {
            let mut line =
                format!("n{} has applied {} deltas", at + 1, self.lab.replica(at).vector().deltas());
            let alike =
                nodes.clone().filter(|other| *other != at && self.lab.vector(*other) == self.lab.vector(at));
            for other in alike {
                let holds = if self.lab.content(other) == self.lab.content(at) {
                    "and holds"
                } else {
                    "but does not hold"
                };
                write!(line, ", as n{} {holds} the same", other + 1).expect("writing into a string");
            }
            lines.push(line);
        }
        lines
    }

    fn node(&self, name: &str) -> Result<usize, String> {
        let number: Option<usize> = name.strip_prefix('n').and_then(|number| number.parse().ok());
        number
            .filter(|number| (1..=self.lab.members.len()).contains(number))
            .map(|number| number - 1)
            .ok_or(format!("there is no node {name:?}"))
    }
}

fn write_of(words: &[&str]) -> Result<Write, String> {
    Ok(match words {
        ["put", text @ ..] => put(&text.join(" ")),
        ["increment", by] => increment(number(by)?),
        ["reset"] => reset(),
        ["add", members @ ..] => add(members),
        ["remove", members @ ..] => remove(members),
        ["clear"] => clear(),
        ["enable"] => enable(),
        ["disable"] => disable(),
        ["observe", value] => observe(number(value)?),
        ["delete"] => Write::Delete,
        _ => return Err("no such operation".into()),
    })
}

/// Returns the output of a write.
fn said(written: Written) -> Option<String> {
    match written {
        Written::Done | Written::Put(_) => None,
        Written::Counter(sum) => Some(sum.to_string()),
        Written::Set(change) | Written::Sorted(SortedChange { change, .. }) => {
            Some(format!("added {}, removed {}", change.added, change.removed))
        }
        Written::Flag(enabled) => Some(if enabled { "on" } else { "off" }.into()),
        Written::Extremum(_, number) => Some(number.to_string()),
        Written::Map(fields) => Some(format!("changed {fields}")),
        Written::List(_)
        | Written::Stream(_)
        | Written::Distinct(_)
        | Written::Bounded(_)
        | Written::Json(_) => {
            unreachable!("scripts lack this type")
        }
    }
}

fn settings(words: &[&str]) -> Result<Config, String> {
    let mut config = config();
    for word in words {
        let (name, value) = word.split_once('=').ok_or("a setting is NAME=NUMBER")?;
        let value = number(value)? as u64;
        match name {
            "log_bytes_max" => config.log_bytes_max = value,
            "log_keep_bytes" => config.log_keep_bytes = value,
            "repair_empty_min" => config.repair_empty_min = value,
            _ => return Err(format!("no such setting: {name}")),
        }
    }
    Ok(config)
}

fn type_of(name: &str) -> Result<Type, String> {
    Type::ALL.into_iter().find(|known| known.as_str() == name).ok_or(format!("no such type: {name}"))
}

fn number(text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| format!("{text:?} is no number"))
}
