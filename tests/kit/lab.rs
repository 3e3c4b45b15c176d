//! A few nodes that a test controls step by step: every delivery, crash and clock.
//!
//! Values are compared as text: the text of a register, the number of a counter, the members of a
//! set in braces, `on` or `off` for a flag, the values of a multi-value register separated by bars,
//! the fields of a map in braces, `none` for a missing key, or the refusal. Messages are encoded,
//! and delivered only when the test says so.

use meridian_core::base::codec::Encode;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{NodeId, OriginId, RequestId, ShardId};
use meridian_core::base::name::{Bucket, Key, ShardCount};
use meridian_core::causal::cell::{Cell, Head, Sibling, Type};
use meridian_core::causal::context::Context;
use meridian_core::message::Message;
use meridian_core::node::{
    AtomicBatch, Config, Input, Members, Node, Now, OpenError, Operation, Output, Reply, Request,
};
use meridian_core::replica::Replica;
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, Written};
use meridian_core::store::merkle::Tree;
use meridian_core::store::storage::{MemStorage, Space, Storage};
use meridian_core::types::Refusal;
use meridian_redis::store::Audience;

pub use crate::words::in_words;
pub use crate::writes::{
    add, clear, disable, enable, field, fields, increment, keyed, named, observe, path, persist, put, remove,
    reset, write_for, write_of,
};

/// The only shard.
pub const SHARD: ShardId = ShardId(0);

/// Nodes with their disks, clocks and undelivered messages. A clone is independent.
#[derive(Clone)]
pub struct Lab {
    /// The nodes.
    pub members: Vec<Participant>,
    /// The true time.
    pub now_ms: u64,
    /// Milliseconds that pass with each step.
    pub step_ms: u64,
    /// True if nodes do background work at once. Otherwise the test calls [`Lab::work`].
    pub works: bool,
    /// A node whose disk does not sync: its turns are written, and its outputs are dropped until
    /// [`Lab::crash`].
    pub unsynced: Option<usize>,
    /// Outputs of nodes other than replies, messages and the freshness.
    pub news: Vec<(usize, Output)>,
    /// The configuration with which nodes start.
    pub config: Config,
    /// The last origin that [`Lab::fresh_origin`] has returned.
    origins: u64,
}

/// A node with its disk, clock and undelivered messages.
#[derive(Clone)]
pub struct Participant {
    /// The node.
    pub node: Node,
    /// Its disk.
    pub disk: MemStorage,
    /// Milliseconds that its wall clock is ahead.
    ahead_ms: u64,
    /// Undelivered messages: the index of the sender, and the bytes.
    inbox: Vec<(usize, Vec<u8>)>,
}

impl Lab {
    /// Returns connected, empty nodes.
    pub fn new(count: usize) -> Lab {
        Lab::with(count, config())
    }

    /// Like [`Lab::new`], with another configuration.
    pub fn with(count: usize, config: Config) -> Lab {
        let member = |at: usize| {
            let disk = MemStorage::default();
            let node = Node::open(config.clone(), &disk, OriginId(0x101 + at as u64)).expect("an empty disk");
            Participant { node, disk, ahead_ms: 0, inbox: Vec::new() }
        };
        let members = (0..count).map(member).collect();
        let mut lab = Lab {
            members,
            now_ms: 1_000,
            step_ms: 1,
            works: true,
            unsynced: None,
            news: Vec::new(),
            config,
            origins: 0,
        };
        for at in 0..count {
            lab.meet(at);
        }
        lab.exchange();
        lab
    }

    /// Tells a node that all others are reachable.
    pub fn meet(&mut self, at: usize) {
        for peer in (0..self.members.len()).filter(|peer| *peer != at) {
            self.step(at, Input::PeerUp(node_id(peer)));
        }
    }

    /// Tells all nodes who the members are. They purge only then.
    pub fn name_members(&mut self) {
        for at in 0..self.members.len() {
            let others = (0..self.members.len()).filter(|peer| *peer != at).map(node_id);
            self.step(at, Input::Members(Members::everywhere(node_id(at), others)));
        }
    }

    /// Lets enough time pass for the connected nodes to purge what has expired or was deleted.
    pub fn purge(&mut self) {
        for _ in 0..6 {
            self.tick_all(1_000);
            self.exchange();
        }
    }

    /// Replaces the connection between two nodes.
    pub fn reconnect(&mut self, one: usize, other: usize) {
        self.step(one, Input::PeerUp(node_id(other)));
        self.step(other, Input::PeerUp(node_id(one)));
    }

    /// Restarts a node on its disk, and reconnects it.
    ///
    /// # Errors
    /// Those of [`Node::open`].
    pub fn restart(&mut self, at: usize, origin: OriginId) -> Result<(), OpenError> {
        let member = &mut self.members[at];
        member.node = Node::open(self.config.clone(), &member.disk, origin)?;
        member.inbox.clear();
        self.meet(at);
        for peer in (0..self.members.len()).filter(|peer| *peer != at) {
            self.step(peer, Input::PeerUp(node_id(at)));
        }
        Ok(())
    }

    /// Returns an unused origin.
    pub fn fresh_origin(&mut self) -> OriginId {
        self.origins += 1;
        OriginId(self.origins << 32)
    }

    /// Simulates a power failure: keeps `kept` of the unsynced turns, and restarts the node.
    pub fn crash(&mut self, at: usize, kept: usize) {
        self.members[at].disk.crash(kept);
        self.unsynced = None;
        let origin = self.fresh_origin();
        self.restart(at, origin).expect("whatever a crash leaves can be opened");
    }

    /// Stops a node properly, so that it stores its Merkle trees, and restarts it.
    pub fn stop_and_start(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.node.keep_trees();
        let turn = member.node.end_turn();
        member.disk.write(&turn.batch).and_then(|()| member.disk.sync()).expect("the disk works");
        let origin = self.fresh_origin();
        self.restart(at, origin).expect("what was stopped in order can be opened");
    }

    /// Restarts a node on an empty disk.
    pub fn wipe(&mut self, at: usize) {
        self.members[at].disk = MemStorage::default();
        let origin = self.fresh_origin();
        self.restart(at, origin).expect("an empty disk");
    }

    /// Flips a bit in the first member or slot on a node's disk.
    pub fn damage_cell(&mut self, at: usize) {
        let disk = &mut self.members[at].disk;
        let row = disk.rows(Space::Cell).next().expect("a cell").0.to_vec();
        disk.damage(Space::Cell, &row, |value| value[0] ^= 1);
    }

    /// Sets a node's wall clock ahead.
    pub fn set_ahead(&mut self, at: usize, ms: u64) {
        self.members[at].ahead_ms = ms;
    }

    /// Runs one turn with one input, and background work after it. Returns the reply, if there is
    /// one.
    pub fn step(&mut self, at: usize, input: Input) -> Option<Reply> {
        let answer = self.one_turn(at, input);
        if self.works {
            self.work(at);
        }
        answer
    }

    /// Runs the background work of a node, one portion in each turn, until none is left.
    pub fn work(&mut self, at: usize) {
        while self.members[at].node.has_work() {
            self.one_turn(at, Input::Work);
        }
    }

    /// Runs one portion of the background work of a node.
    pub fn work_once(&mut self, at: usize) {
        if self.members[at].node.has_work() {
            self.one_turn(at, Input::Work);
        }
    }

    /// Runs one turn with one input.
    pub fn one_turn(&mut self, at: usize, input: Input) -> Option<Reply> {
        self.now_ms += self.step_ms;
        let member = &mut self.members[at];
        let now = Now { mono_ms: self.now_ms, wall_ms: self.now_ms + member.ahead_ms };
        member.node.step(now, &member.disk, input).expect("the disk works");
        let turn = member.node.end_turn();
        member.disk.write(&turn.batch).expect("the disk works");
        let mut answer = None;
        if self.unsynced == Some(at) {
            return answer;
        }
        member.disk.sync().expect("the disk works");
        for output in turn.outputs {
            match output {
                Output::Reply { reply, .. } => answer = Some(reply),
                Output::Send { to, message } => {
                    self.members[to.0 as usize - 1].inbox.push((at, message.to_bytes()));
                }
                Output::Freshness(_) => {}
                news => self.news.push((at, news)),
            }
        }
        answer
    }

    /// Lets time pass, and ticks every node.
    pub fn tick_all(&mut self, ms: u64) {
        self.now_ms += ms;
        for at in 0..self.members.len() {
            self.step(at, Input::Tick);
        }
    }

    /// Delivers the messages from one node to another.
    pub fn carry(&mut self, from: usize, to: usize) {
        let (now, later) = self.take_messages(to).into_iter().partition(|(sender, _)| *sender == from);
        self.put_messages(to, later);
        self.deliver(to, now);
    }

    /// Takes the undelivered messages to a node.
    pub fn take_messages(&mut self, to: usize) -> Vec<(usize, Vec<u8>)> {
        std::mem::take(&mut self.members[to].inbox)
    }

    /// Puts messages back.
    pub fn put_messages(&mut self, to: usize, messages: Vec<(usize, Vec<u8>)>) {
        self.members[to].inbox.extend(messages);
    }

    /// Delivers messages to a node, in order.
    pub fn deliver(&mut self, to: usize, messages: Vec<(usize, Vec<u8>)>) {
        for (from, bytes) in messages {
            let message = Message::from_bytes(&bytes).expect("what a node says can be read");
            self.step(to, Input::Message { from: node_id(from), message });
        }
    }

    /// Delivers messages until there are none left, however long it takes.
    pub fn exchange_all(&mut self) {
        while self.members.iter().any(|member| !member.inbox.is_empty()) {
            for to in 0..self.members.len() {
                let messages = self.take_messages(to);
                self.deliver(to, messages);
            }
        }
    }

    /// Delivers messages until there are none left, and compares the replicas.
    pub fn exchange(&mut self) {
        for _ in 0..100 {
            for to in 0..self.members.len() {
                let messages = self.take_messages(to);
                self.deliver(to, messages);
            }
        }
        assert!(self.members.iter().all(|member| member.inbox.is_empty()), "the nodes talk without end");
        for at in 1..self.members.len() {
            if self.vector(at) == self.vector(0) {
                assert_eq!(self.content(at), self.content(0), "equal version vectors mean equal cells");
            }
        }
    }

    /// Returns the encoded version vector of a replica.
    pub fn vector(&self, at: usize) -> Vec<u8> {
        self.replica(at).vector().to_bytes()
    }

    /// Returns the rows of a replica in canonical form.
    pub fn content(&self, at: usize) -> Vec<(Space, Vec<u8>, Vec<u8>)> {
        let Participant { node, disk, .. } = &self.members[at];
        let mut rows = Vec::new();
        let replica = node.replica(SHARD).expect("the only shard");
        let visit = &mut |space, row: &[u8], content| rows.push((space, row.to_vec(), content));
        replica.scan_content(disk, node.origins(), visit).expect("no row is damaged");
        rows
    }

    /// Returns the siblings of the only key as text, ascending by dot.
    pub fn siblings(&self, at: usize) -> Vec<String> {
        let content = self.content(at);
        let (_, _, head) = content.first().expect("a head");
        let head = Cell::<Sibling>::from_bytes(head).expect("the canonical form of a head");
        let text = |head: &Head| match head {
            Head::Register(register) => String::from_utf8_lossy(&register.value).into_owned(),
            other => other.key_type().as_str().into(),
        };
        head.heads().map(|(_, head)| text(head)).collect()
    }

    /// Returns the only replica of a node.
    pub fn replica(&self, at: usize) -> &Replica {
        self.members[at].node.replica(SHARD).expect("the only shard")
    }

    /// Returns the root of a replica's Merkle tree; `None` until its rows are counted.
    pub fn root(&self, at: usize) -> Option<u128> {
        self.replica(at).tree().map(Tree::root)
    }

    /// Returns the rows of a space on a node's disk.
    pub fn rows(&self, at: usize, space: Space) -> Vec<(Vec<u8>, Vec<u8>)> {
        let rows = self.members[at].disk.rows(space);
        rows.map(|(row, value)| (row.to_vec(), value.to_vec())).collect()
    }

    /// Returns the highest timestamp that a node has given or accepted.
    pub fn clock(&self, at: usize) -> Hlc {
        self.members[at].node.clock().last()
    }
}

// -- what clients do -------------------------------------------------------------------------------------------------

impl Lab {
    /// Sends a client's request, and returns the reply.
    pub fn ask(&mut self, at: usize, name: &str, operation: Operation) -> Reply {
        let request = Request { bucket: bucket(), key: key(name), operation };
        self.step(at, Input::Request { id: RequestId(1), request }).expect("every request is answered")
    }

    /// Sends an atomic batch, and returns the reply.
    pub fn batch(
        &mut self,
        at: usize,
        operations: impl IntoIterator<Item = (&'static str, Operation)>,
    ) -> Reply {
        let request = |(name, operation)| Request { bucket: bucket(), key: key(name), operation };
        let batch = AtomicBatch::new(self.config.shards, operations.into_iter().map(request).collect());
        let input = Input::Batch { id: RequestId(1), batch: batch.expect("different keys of one shard") };
        self.step(at, input).expect("every batch is answered")
    }

    /// Writes to a key. Panics if the write is refused.
    pub fn write(&mut self, at: usize, name: &str, write: Write) -> Written {
        self.written(at, name, write_of(write, None, None))
    }

    /// Like [`Lab::write`], with a type.
    pub fn write_as(&mut self, at: usize, name: &str, named: Type, write: Write) -> Written {
        self.written(at, name, write_of(write, Some(named), None))
    }

    /// Like [`Lab::write`], with a context.
    pub fn write_seen(&mut self, at: usize, name: &str, write: Write, seen: &Context) -> Written {
        let seen = Context::from_bytes(&seen.to_bytes()).expect("a context comes back");
        self.written(at, name, write_of(write, None, Some(seen)))
    }

    /// Sends a request that must be answered as a write.
    pub fn written(&mut self, at: usize, name: &str, operation: Operation) -> Written {
        match self.ask(at, name, operation) {
            Reply::Written { written, .. } => written,
            other => panic!("{name} was to be written: {other:?}"),
        }
    }

    /// Writes to a key, and returns the context of the answer. `seen`: the client's earlier
    /// context.
    pub fn answered(&mut self, at: usize, name: &str, write: Write, seen: Option<&Context>) -> Context {
        match self.ask(at, name, write_of(write, None, seen.cloned())) {
            Reply::Written { context, .. } => context,
            other => panic!("{name} was to be written: {other:?}"),
        }
    }

    /// Sends a request that must be refused, and returns the refusal.
    pub fn refused(&mut self, at: usize, name: &str, operation: Operation) -> Refusal {
        match self.ask(at, name, operation) {
            Reply::Refused(refusal) => refusal,
            other => panic!("{name} was to be refused: {other:?}"),
        }
    }

    /// Reads a key, and returns the context of the answer.
    pub fn context(&mut self, at: usize, name: &str) -> Context {
        match self.ask(at, name, Operation::Read(ReadRequest::default())) {
            Reply::Read(found) => found.context,
            other => panic!("{name} was to be read: {other:?}"),
        }
    }

    /// Checks the value of a key on every node.
    pub fn reads<const COUNT: usize>(&mut self, name: &str, expected: [&str; COUNT]) {
        assert_eq!(COUNT, self.members.len());
        let read: Vec<String> = (0..COUNT).map(|at| self.read(at, name, None)).collect();
        assert_eq!(read, expected, "{name}");
    }

    /// Reads one type of a key.
    pub fn read_as(&mut self, at: usize, name: &str, named: Type) -> String {
        self.read(at, name, Some(named))
    }

    /// Reads a field of a map, and returns the other types at the same path too.
    pub fn read_field(
        &mut self,
        at: usize,
        name: &str,
        field: &str,
        named: Option<Type>,
    ) -> (String, Vec<Type>) {
        let read = ReadRequest { path: path(field), ..ReadRequest::whole(named) };
        match self.ask(at, name, Operation::Read(read)) {
            Reply::Read(found) => (found.value.as_ref().map_or("none".into(), in_words), found.hidden),
            other => panic!("{field} of {name} was to be read: {other:?}"),
        }
    }

    /// Reads a key as text.
    pub fn read(&mut self, at: usize, name: &str, named: Option<Type>) -> String {
        match self.ask(at, name, Operation::Read(ReadRequest::whole(named))) {
            Reply::Read(found) => found.value.as_ref().map_or("none".into(), in_words),
            Reply::Refused(Refusal::TypeConflict { types }) => {
                let types: Vec<&str> = types.iter().map(|t| t.as_str()).collect();
                format!("conflict: {}", types.join(", "))
            }
            Reply::Refused(refusal) => refusal.to_string(),
            other => panic!("{name} was to be read: {other:?}"),
        }
    }
}

/// The audience of a node without subscribers.
pub struct Nobody;

impl Audience for Nobody {
    fn receivers(&self, _: &[u8]) -> usize {
        0
    }

    fn audience(&self, _: &[u8]) -> Vec<NodeId> {
        Vec::new()
    }

    fn subscribers(&self, _: &[u8]) -> usize {
        0
    }

    fn names(&self) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn patterns(&self) -> usize {
        0
    }
}

/// Returns the default configuration with one shard.
pub fn config() -> Config {
    Config { shards: ShardCount::new(1).expect("a power of two"), ..Config::default() }
}

/// Returns the id of the node with this index.
pub fn node_id(at: usize) -> NodeId {
    NodeId(at as u128 + 1)
}

/// Returns the only bucket.
pub fn bucket() -> Bucket {
    Bucket::new("b").expect("a good name")
}

/// Returns a key.
pub fn key(name: &str) -> Key {
    Key::new(name.as_bytes()).expect("a good key")
}
