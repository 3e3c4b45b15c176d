//! Jobs: the commands that a client has sent together. A job travels whole to the node that runs
//! it, so every decision is made beside the data.
//!
//! A job runs in steps. Reads take a snapshot. From a write on, commands share a transaction and
//! its sync. A read of many rows ends the step, and runs again on a snapshot, on another thread.
//! In a queue database, reads begin in a transaction too, so that they follow the open round.
//! A unit that reaches a limit or is refused leaves nothing.

use crate::call::{self, BYTES_MAX, Budget, Call, ROWS_MAX};
use crate::codec;
use crate::command::Command;
use crate::commands::streams::groups;
use crate::error::Error;
use crate::heavy::{HeavyUnit, UnitTime};
use crate::lua::{self, ScriptTime};
use crate::rehearsal::Rehearsal;
use crate::reply::Reply;
use crate::store::{Audience, Store};
use crate::table::{Action, Keys};
use crate::terms::Terms;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::name::Key;
use meridian_core::cluster::coordinator::QueueAliases;
use meridian_core::node::QueueDraft;
use meridian_core::query::plain_key::{KeyMark, PlainKey};
use meridian_core::types::Refusal;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Number of rows after which a step ends, and beyond which a read counts as long.
const STEP_ROWS_MAX: usize = 1_000;
/// Number of rows beyond which a read waits for one of the few threads of listings.
const LONG_READ_ROWS_MAX: usize = 100_000;
/// Number of bytes of requests after which a step ends.
const STEP_BYTES_MAX: usize = 1 << 20;
/// Time of scripts after which a step ends.
const STEP_SCRIPT_TIME_MAX: Duration = Duration::from_millis(2);
/// Time of the scripts of a write that may still have to run again with more memory. Their reads
/// count for no limit, so only this bounds the work that is repeated.
const TRIAL_TIME_MAX: Duration = Duration::from_millis(250);
/// Time of all scripts of a rehearsal. A loop may not end there, because no write takes effect.
const REHEARSAL_TIME_MAX: Duration = Duration::from_millis(25);
/// Number of bytes of replies after which a run ends. The client gets them before the job goes on.
const REPLY_BYTES_MAX: usize = 4 << 20;

/// Value of [`Run::bytes_max`] with which every unit can run.
pub const UNIT_BYTES_MAX: usize = BYTES_MAX;
/// Highest value of [`Run::rows_max`].
pub const UNIT_ROWS_MAX: usize = ROWS_MAX;

/// Number of noted deltas beyond which only the last one of each shard is kept.
const WRITTEN_MAX: usize = 1_024;

/// Commands of one client, in their order.
#[derive(Clone, Debug)]
pub struct Job {
    /// The commands that have not run.
    pub units: VecDeque<Unit>,
    /// The client's rights.
    pub terms: Arc<Terms>,
    /// The shards for which the node answers if the data is spread; otherwise `None`.
    pub shards: Option<BTreeSet<ShardId>>,
}

/// Commands that are isolated and durable together, and have one reply.
#[derive(Clone, Debug)]
pub enum Unit {
    /// One command.
    Command(Command),
    /// The commands of a MULTI. None runs if one of the watched keys has changed.
    Multi(Vec<Command>, Vec<Watched>),
}

/// A key that WATCH has named.
#[derive(Clone, Debug)]
pub struct Watched {
    /// The number of the database.
    pub database: u8,
    /// The key.
    pub key: Key,
    /// The state of the key at that time.
    pub mark: KeyMark,
}

impl Unit {
    /// Returns the commands.
    pub fn commands(&self) -> &[Command] {
        match self {
            Unit::Command(command) => std::slice::from_ref(command),
            Unit::Multi(commands, _) => commands,
        }
    }

    /// True if the unit runs only in a transaction.
    pub fn writes(&self) -> bool {
        self.commands().iter().any(|command| command.spec().writes())
    }

    /// Returns the queue database whose home must run the unit.
    pub fn queue(&self) -> Option<u8> {
        let first = self.commands().iter().find(|command| command.spec().keys != Keys::None);
        match (first, self) {
            (Some(command), _) => command.queue(),
            (None, Unit::Multi(_, watched)) => call::queue(watched.first()?.database),
            (None, Unit::Command(_)) => None,
        }
    }

    /// Returns the size of the requests.
    pub fn size(&self) -> usize {
        self.commands().iter().map(|command| codec::size(command.words())).sum()
    }

    fn run(&self, call: &mut Call<'_>) -> Result<Reply, Error> {
        let (commands, watched) = match self {
            Unit::Command(command) => return command.run(call),
            Unit::Multi(commands, watched) => (commands, watched),
        };
        commands.iter().try_for_each(|command| call.check_within_unit(command.spec().name))?;
        commands.iter().try_for_each(|command| command.admit(call).map(drop))?;
        for Watched { database, key, mark } in watched {
            call.check_queue(call::queue(*database))?;
            let bucket = call::bucket(*database);
            let shard = call.store.shards().shard_of(bucket, key);
            if call.read_shard(shard, |source, _| {
                Ok(PlainKey::open(source, bucket, key)?.has_changed(source, mark)?)
            })? {
                return Ok(Reply::NullArray);
            }
        }
        let writes = self.writes();
        let run = |command: &Command| match command.with_script(commands)?.run(call) {
            Err(error) if error.passing_refusal().is_some() => Err(error),
            Err(error) if error.undoes() && writes => Err(discarded(error)),
            outcome => Ok(outcome.unwrap_or_else(Reply::from)),
        };
        commands.iter().map(run).collect::<Result<_, _>>().map(Reply::Array)
    }
}

/// Returns the error for a MULTI that is undone.
fn discarded(cause: Error) -> Error {
    let Reply::Error(cause) = cause.into() else { unreachable!("the reply for an error is one") };
    Error::Limit(format!("EXECABORT Transaction discarded because of: {cause}").into())
}

/// The next step of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// A step on a snapshot.
    Read,
    /// A step on a snapshot that may read many rows.
    LongRead,
    /// A step on a snapshot that may read all rows.
    LongestRead,
    /// A step in a transaction.
    Write,
    /// The job is done, or the client must take the replies first.
    End,
    /// The node cannot run the next unit now. Nothing of the unit is applied.
    Refused(Refusal),
}

/// A function that encodes the replies of a run.
pub type EncodeReplies = fn(&Run) -> Vec<u8>;

/// A job at the node that runs it.
pub struct Run {
    /// The rest of the job.
    pub job: Job,
    /// The replies to the units that have run.
    pub replies: Vec<Reply>,
    /// The deltas that they have made, in their order.
    pub written: Vec<(ShardId, Dot)>,
    /// Maximum time of the scripts of one unit.
    pub script_time_max: Duration,
    /// Maximum number of rows of a unit that writes.
    pub rows_max: usize,
    /// The units of the last step of which an operator may have to know.
    pub heavy: Vec<HeavyUnit>,
    /// The numbers that stand for queue databases in scripts, COPY and MOVE.
    pub aliases: QueueAliases,
    /// One bit for each database that a script has flushed.
    pub flushed_by_scripts: u32,
    /// Maximum bytes of the replies, together with the data that the next unit reads and writes.
    pub bytes_max: usize,
    /// True if the last step has ended at [`Run::bytes_max`]. Nothing of the next unit is applied.
    pub lacks_memory: bool,
    /// True if that unit needs [`UNIT_BYTES_MAX`], because it takes too long to be tried with less.
    pub lacks_all_memory: bool,
    /// True if the job runs in the rounds of a queue database.
    pub is_in_rounds: bool,
    /// The time of the last such round. A long read takes it, because at a later time it could see
    /// a key expire that the next round keeps.
    pub round_time: Option<ClusterTime>,
    /// The name under which the holders keep the replies, and the function that encodes them.
    pub kept_as: Option<(u64, EncodeReplies)>,
    /// For a job that is sent again: a time before its first attempt, in monotonic milliseconds.
    pub first_sent_ms: Option<u64>,
    /// The channel and the payload of each message that is published when its round is committed.
    pub messages: Vec<(Vec<u8>, Vec<u8>)>,
    /// The writes that have run. Memory is freed faster by the thread that has allocated it.
    spent: Vec<Unit>,
    reply_bytes: usize,
    /// True if its writes to a queue database have done more than remove.
    has_added: bool,
    /// Number of records that the first unit has removed, if it is an XGROUP that goes in steps.
    shed: usize,
    /// The next step, if the last one has decided it.
    decided: Option<Next>,
}

impl Run {
    /// Begins a job.
    pub fn new(job: Job) -> Run {
        let writes = job.units.iter().filter(|unit| unit.writes()).count();
        let (written, spent) = (Vec::with_capacity(writes), Vec::with_capacity(writes));
        Run {
            replies: Vec::with_capacity(job.units.len()),
            job,
            written,
            script_time_max: lua::TIME_USUAL,
            rows_max: ROWS_MAX,
            heavy: Vec::new(),
            aliases: QueueAliases::default(),
            flushed_by_scripts: 0,
            bytes_max: UNIT_BYTES_MAX,
            lacks_memory: false,
            lacks_all_memory: false,
            is_in_rounds: false,
            round_time: None,
            kept_as: None,
            first_sent_ms: None,
            messages: Vec::new(),
            spent,
            reply_bytes: 0,
            has_added: false,
            shed: 0,
            decided: None,
        }
    }

    /// Returns the next step.
    pub fn next(&self) -> Next {
        match self.job.units.front().filter(|_| self.reply_bytes < REPLY_BYTES_MAX) {
            None => Next::End,
            Some(unit) => {
                let usual = if self.is_in_rounds || unit.writes() { Next::Write } else { Next::Read };
                self.decided.clone().unwrap_or(usual)
            }
        }
    }

    /// Does the next step, on the kind of store that [`Run::next`] names. Returns the size of the
    /// requests that it has run.
    pub fn step(&mut self, store: &mut dyn Store, audience: &dyn Audience) -> usize {
        let mut length = self.decided.take();
        let is_transaction = store.writer().is_some();
        if is_transaction && self.is_in_rounds {
            self.round_time = Some(store.now());
        }
        let mut rows = 0;
        let mut bytes = 0;
        let mut script_time = Duration::ZERO;
        let mut unit_began = Instant::now();
        while rows < STEP_ROWS_MAX && bytes < STEP_BYTES_MAX && self.reply_bytes < REPLY_BYTES_MAX {
            let free = self.free_bytes();
            let Run { job: Job { units, terms, shards }, written, shed, script_time_max, .. } = self;
            let Some(unit) = units.front().filter(|unit| is_transaction || !unit.writes()) else { break };
            // A read that exceeds its rows runs again with more.
            let chosen = length.take();
            let (rows_max, longer) = match chosen {
                _ if unit.writes() => (self.rows_max, None),
                Some(Next::LongestRead) => (usize::MAX, None),
                Some(Next::LongRead) => (LONG_READ_ROWS_MAX, Some(Next::LongestRead)),
                _ => (STEP_ROWS_MAX, Some(Next::LongRead)),
            };
            let size = unit.size();
            let bytes_max = unit_bytes_max(free, size);
            let mut budget = Budget::new(rows_max, bytes_max);
            budget.is_of_write = unit.writes();
            let reader_time_max = if terms.writes == 0 { lua::READER_TIME_MAX } else { Duration::MAX };
            let time_max = reader_time_max.min(*script_time_max);
            let is_trial = budget.is_of_write && bytes_max < BYTES_MAX && time_max > TRIAL_TIME_MAX;
            let time = ScriptTime::new(if is_trial { TRIAL_TIME_MAX } else { time_max });
            let mut call = Call::new(store, audience, terms, shards.as_ref(), budget, time, written);
            (call.shed, call.aliases) = (*shed, self.aliases);
            let outcome = run_unit(unit, &mut call);
            self.lacks_all_memory =
                is_trial && call.script_time.taken >= time.max && outcome.as_ref().is_err_and(Error::undoes);
            if self.lacks_all_memory || call.budget.lacks_bytes && bytes_max < BYTES_MAX {
                assert!(!call.has_written, "a unit that reaches a limit is undone");
                (self.decided, self.lacks_memory) = (chosen, true);
                break;
            }
            *shed = call.shed;
            self.messages.append(&mut call.messages);
            if call.flushed != 0
                && !outcome.as_ref().is_err_and(Error::undoes)
                && unit.commands().iter().any(|command| matches!(command.spec().action, Action::Script))
            {
                self.flushed_by_scripts |= call.flushed;
            }
            let unit_rows = rows_max - call.budget.rows;
            // A write costs about as much as a few reads.
            rows += unit_rows.saturating_add(if call.has_written { 3 } else { 1 });
            bytes += size;
            script_time += call.script_time.taken;
            if unit.writes() {
                let ended = Instant::now();
                // A round also waits for other nodes, which holds up no other database.
                let is_large = (unit_rows >= STEP_ROWS_MAX || size >= STEP_BYTES_MAX) && !self.is_in_rounds;
                let time = UnitTime { began: mem::replace(&mut unit_began, ended), ended, is_large };
                self.heavy.extend(HeavyUnit::of(unit.commands(), &call.budget, outcome.as_ref().err(), time));
            }
            match outcome {
                _ if longer.is_some() && call.budget.is_exceeded => self.decided = longer,
                Err(error) if error.passing_refusal().is_some() && !call.has_written => {
                    self.decided = error.passing_refusal().cloned().map(Next::Refused);
                }
                Ok(None) => break,
                Ok(Some(reply)) => self.finish(reply),
                Err(error) => self.finish(error.into()),
            }
            let is_full = store.writer().is_some_and(|it| it.round().is_some_and(QueueDraft::is_full));
            if self.decided.is_some() || script_time > STEP_SCRIPT_TIME_MAX || is_full {
                break;
            }
        }
        self.has_added |= store.writer().is_some_and(|writer| writer.has_added());
        if self.written.len() > WRITTEN_MAX {
            self.written = Vec::from_iter(self.written.drain(..).collect::<BTreeMap<_, _>>());
        }
        bytes
    }

    /// True if a unit has run, or has written a part.
    pub fn has_begun(&self) -> bool {
        !self.replies.is_empty() || !self.written.is_empty()
    }

    /// Returns the approximate memory of the replies.
    pub fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// True if the replies from a queue database without rounds must wait until a majority has what
    /// they show. Those of a run that only removes do not: a lost pop repeats a task, a lost reply
    /// loses it.
    pub fn needs_copies(&self) -> bool {
        self.has_added || self.written.is_empty()
    }

    /// Refuses the next unit.
    pub fn refuse(&mut self, refusal: Refusal) {
        self.decided = Some(Next::Refused(refusal));
    }

    /// Takes back [`Next::Refused`], because its cause has gone.
    pub fn forget_refusal(&mut self) {
        self.decided.take_if(|next| matches!(next, Next::Refused(_)));
    }

    /// Reads the rows that the next step in a transaction is likely to read. Nothing is written,
    /// published or logged. If it `is_brief`, it returns false instead of running a script or
    /// reading many rows.
    pub fn rehearse(&self, snapshot: &mut dyn Store, audience: &dyn Audience, is_brief: bool) -> bool {
        let Job { units, terms, shards } = &self.job;
        let (store, written) = (&mut Rehearsal(snapshot), &mut Vec::new());
        let (mut rows, mut bytes) = (0, 0);
        let mut script_time = ScriptTime::new(REHEARSAL_TIME_MAX);
        for unit in units {
            if is_brief
                && unit.commands().iter().any(|command| matches!(command.spec().action, Action::Script))
            {
                return false;
            }
            let rows_max = if unit.writes() && !is_brief { self.rows_max } else { STEP_ROWS_MAX };
            let budget = Budget::new(rows_max, unit_bytes_max(self.free_bytes(), unit.size()));
            let mut call = Call::new(store, audience, terms, shards.as_ref(), budget, script_time, written);
            let outcome = lua::rehearse(|| step_unit(unit, &mut call));
            if call.budget.is_exceeded {
                return false;
            }
            rows += rows_max - call.budget.rows + 1;
            bytes += unit.size();
            script_time = call.script_time;
            let is_refused = outcome.is_err_and(|error| error.passing_refusal().is_some());
            if is_refused || rows >= STEP_ROWS_MAX || bytes >= STEP_BYTES_MAX {
                break;
            }
        }
        true
    }

    fn free_bytes(&self) -> usize {
        if self.bytes_max < UNIT_BYTES_MAX {
            self.bytes_max.saturating_sub(self.reply_bytes)
        } else {
            BYTES_MAX
        }
    }

    fn finish(&mut self, reply: Reply) {
        self.spent.extend(self.job.units.pop_front().filter(Unit::writes));
        self.shed = 0;
        self.reply_bytes += reply.footprint();
        self.replies.push(reply);
    }
}

/// Returns the bytes that a unit may read and write. A request of ordinary `size` needs no further
/// memory to store what it brings.
fn unit_bytes_max(free: usize, size: usize) -> usize {
    BYTES_MAX.min(free + size.min(STEP_BYTES_MAX))
}

/// Runs a unit, and keeps or undoes its writes. Returns `None` after a step of a command that has
/// more to delete.
fn run_unit(unit: &Unit, call: &mut Call<'_>) -> Result<Option<Reply>, Error> {
    let written = call.written.len();
    let is_limited = call.budget.bytes < BYTES_MAX;
    let outcome = step_unit(unit, call);
    if is_limited && call.budget.lacks_bytes || outcome.as_ref().is_err_and(Error::undoes) {
        call.undo(written);
    } else {
        call.keep();
    }
    outcome
}

fn step_unit(unit: &Unit, call: &mut Call<'_>) -> Result<Option<Reply>, Error> {
    call.queue = unit.queue();
    match unit {
        Unit::Command(command) if command.spec().name == "xgroup" => {
            let key = &command.admit(call)?[0];
            call.database = command.database();
            if groups::shed(call, key, command.words())? { Ok(None) } else { unit.run(call).map(Some) }
        }
        unit => unit.run(call).map(Some),
    }
}
