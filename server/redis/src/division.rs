//! The division of a job among the nodes that hold spread data, and the merging of their replies.
//!
//! MGET, MSET, DEL, EXISTS, scans and MULTI are divided, and each part is isolated. Scripts, a
//! MULTI after WATCH, and other commands on several keys need one shard.

use crate::call;
use crate::command::Command;
use crate::commands::scans::cursor_shard;
use crate::error::Error;
use crate::job::Unit;
use crate::reply::Reply;
use crate::table::{Flag, Keys};
use crate::terms::Terms;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::ShardCount;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The nodes among which jobs are divided. Each has a number, from 0.
pub struct Divider<'a> {
    /// The number of shards.
    pub shards: ShardCount,
    /// The node of each shard, without the system shard.
    pub nodes: &'a [usize],
    /// The client's rights.
    pub terms: &'a Terms,
}

/// The way from the replies of the nodes to those of a job.
pub struct Merger(Vec<UnitMerger>);

enum UnitMerger {
    Failed(Error),
    Command(CommandMerger),
    Multi(Vec<Result<CommandMerger, Error>>, BTreeSet<usize>),
}

struct CommandMerger {
    /// The nodes that have a part, ascending.
    nodes: Vec<usize>,
    /// The node of each key, if the command was divided by keys.
    key_nodes: Vec<usize>,
    writes: bool,
}

/// The parts of a command, by node.
type Parts = BTreeMap<usize, Command>;

impl Divider<'_> {
    /// Returns the units of each node.
    pub fn divide(&self, units: VecDeque<Unit>) -> (BTreeMap<usize, VecDeque<Unit>>, Merger) {
        let mut divided: BTreeMap<usize, VecDeque<Unit>> = BTreeMap::new();
        let mut mergers = Vec::new();
        for unit in units {
            let (parts, merger) =
                self.divide_unit(unit).unwrap_or_else(|error| (Vec::new(), UnitMerger::Failed(error)));
            parts.into_iter().for_each(|(node, part)| divided.entry(node).or_default().push_back(part));
            mergers.push(merger);
        }
        (divided, Merger(mergers))
    }

    fn divide_unit(&self, unit: Unit) -> Result<(Vec<(usize, Unit)>, UnitMerger), Error> {
        match unit {
            Unit::Command(command) => {
                let (parts, merger) = self.divide_command(command)?;
                let units = parts.into_iter().map(|(node, part)| (node, Unit::Command(part)));
                Ok((units.collect(), UnitMerger::Command(merger)))
            }
            Unit::Multi(commands, watched) if watched.is_empty() => {
                let mut divided: BTreeMap<usize, Vec<Command>> = BTreeMap::new();
                let mut mergers = Vec::new();
                for command in commands {
                    match self.divide_command(command) {
                        Ok((parts, merger)) => {
                            parts
                                .into_iter()
                                .for_each(|(node, part)| divided.entry(node).or_default().push(part));
                            mergers.push(Ok(merger));
                        }
                        Err(error) if error == Error::CROSS_SLOT => return Err(error),
                        Err(error) => mergers.push(Err(error)),
                    }
                }
                let merger = UnitMerger::Multi(mergers, divided.keys().copied().collect());
                Ok((
                    divided.into_iter().map(|(node, parts)| (node, Unit::Multi(parts, Vec::new()))).collect(),
                    merger,
                ))
            }
            Unit::Multi(commands, watched) => {
                let mut shards: Vec<ShardId> = watched
                    .iter()
                    .map(|it| self.shards.shard_of(call::bucket(it.database), &it.key))
                    .collect();
                for command in &commands {
                    if matches!(command.spec().keys, Keys::Database | Keys::Cursor) {
                        return Err(Error::CROSS_SLOT);
                    }
                    shards.extend(self.shards_of(command)?);
                }
                let node = self.only_node(&shards)?;
                let merger = CommandMerger { nodes: vec![node], key_nodes: Vec::new(), writes: true };
                Ok((vec![(node, Unit::Multi(commands, watched))], UnitMerger::Command(merger)))
            }
        }
    }

    fn divide_command(&self, command: Command) -> Result<(Parts, CommandMerger), Error> {
        let spec = command.spec();
        let words = command.words();
        let shards = self.shards_of(&command)?;
        let mut key_nodes = Vec::new();
        let parts: Parts = match spec.keys {
            Keys::Database => {
                BTreeSet::from_iter(self.nodes).into_iter().map(|node| (*node, command.clone())).collect()
            }
            Keys::Cursor => [(self.node_of(cursor_shard(&words[1])), command)].into(),
            Keys::Pairs if words.len().is_multiple_of(2) => return Err(Error::arity(spec.name)),
            keys if spec.has(Flag::Divisible) => {
                command.check(self.terms, self.shards)?;
                key_nodes = shards.iter().map(|shard| self.node_of(Some(*shard))).collect();
                let mut divided = BTreeMap::new();
                for (node, own) in
                    key_nodes.iter().zip(words[1..].chunks(if keys == Keys::Pairs { 2 } else { 1 }))
                {
                    divided.entry(*node).or_insert_with(|| words[..1].to_vec()).extend_from_slice(own);
                }
                if keys == Keys::AllButLast {
                    divided.values_mut().for_each(|part| part.extend(words.last().cloned()));
                }
                let part = |(node, words)| Ok((node, Command::new(command.database(), words)?));
                divided.into_iter().map(part).collect::<Result<_, Error>>()?
            }
            _ => [(self.only_node(&shards)?, command)].into(),
        };
        let nodes = parts.keys().copied().collect();
        Ok((parts, CommandMerger { nodes, key_nodes, writes: spec.writes() }))
    }

    fn shards_of(&self, command: &Command) -> Result<Vec<ShardId>, Error> {
        Ok(command.names(self.terms, self.shards)?.iter().map(|name| name.shard).collect())
    }

    fn only_node(&self, shards: &[ShardId]) -> Result<usize, Error> {
        let is_one = shards.iter().all(|shard| *shard == shards[0]);
        if is_one { Ok(self.node_of(shards.first().copied())) } else { Err(Error::CROSS_SLOT) }
    }

    /// Returns the node of a shard. That of the first shard takes commands without one.
    fn node_of(&self, shard: Option<ShardId>) -> usize {
        *shard.and_then(|shard| self.nodes.get(usize::from(shard.0))).unwrap_or(&self.nodes[0])
    }
}

/// The replies of each node that are not merged yet.
type NodeReplies = BTreeMap<usize, VecDeque<Reply>>;

impl Merger {
    /// Returns the replies to the job, from one reply for each unit of each node.
    pub fn merge(self, mut replies: NodeReplies) -> Vec<Reply> {
        let merge = |unit| match unit {
            UnitMerger::Failed(error) => error.into(),
            UnitMerger::Command(command) => command.merge(&mut replies),
            UnitMerger::Multi(commands, nodes) => {
                let parts: Vec<Reply> = nodes.iter().map(|node| take(&mut replies, *node)).collect();
                if let Some(error) = failure(&parts, commands.iter().flatten().any(|command| command.writes))
                {
                    return error;
                }
                let mut replies = nodes.into_iter().zip(parts.into_iter().map(items)).collect();
                let merge = |command: Result<CommandMerger, Error>| {
                    command.map_or_else(Reply::from, |it| it.merge(&mut replies))
                };
                Reply::Array(commands.into_iter().map(merge).collect())
            }
        };
        self.0.into_iter().map(merge).collect()
    }
}

impl CommandMerger {
    fn merge(self, replies: &mut NodeReplies) -> Reply {
        let mut parts: Vec<Reply> = self.nodes.iter().map(|node| take(replies, *node)).collect();
        match (failure(&parts, self.writes), &parts[..]) {
            (Some(error), _) => error,
            (None, [Reply::Integer(_), _, ..]) => Reply::Integer(
                parts.iter().map(|part| if let Reply::Integer(count) = part { *count } else { 0 }).sum(),
            ),
            (None, [Reply::Array(_), _, ..]) if self.key_nodes.is_empty() => {
                Reply::Array(parts.into_iter().flat_map(items).collect())
            }
            (None, [Reply::Array(_), _, ..]) => {
                let mut values = self.nodes.into_iter().zip(parts.into_iter().map(items)).collect();
                Reply::Array(self.key_nodes.iter().map(|node| take(&mut values, *node)).collect())
            }
            // RANDOMKEY has a key of each node that has one.
            (None, [Reply::Bulk(_) | Reply::Null, _, ..]) => {
                static TURNS: AtomicUsize = AtomicUsize::new(0);
                parts.retain(|part| *part != Reply::Null);
                let turn = TURNS.fetch_add(1, Ordering::Relaxed) % parts.len().max(1);
                parts.into_iter().nth(turn).unwrap_or(Reply::Null)
            }
            (None, _) => parts.swap_remove(0),
        }
    }
}

/// Returns the error for parts of which one has failed. It says so if another one was applied.
fn failure(parts: &[Reply], writes: bool) -> Option<Reply> {
    let text = parts.iter().find_map(|part| if let Reply::Error(text) = part { Some(text) } else { None })?;
    let is_partial = writes && parts.iter().any(|part| !matches!(part, Reply::Error(_)));
    Some(Reply::Error(if is_partial {
        format!("ERR applied to the keys of some nodes only: {text}")
    } else {
        text.clone()
    }))
}

fn take(replies: &mut NodeReplies, node: usize) -> Reply {
    let reply = replies.get_mut(&node).and_then(VecDeque::pop_front);
    reply.unwrap_or_else(|| Reply::error("ERR another node has sent too few replies"))
}

fn items(reply: Reply) -> VecDeque<Reply> {
    if let Reply::Array(items) = reply { items.into() } else { VecDeque::new() }
}
