//! One command: its checks, and its run.

use crate::call::{self, Call, Name};
use crate::codec::Words;
use crate::commands::arguments::{integer, timeout_ms};
use crate::commands::streams::info;
use crate::commands::{sort, streams};
use crate::error::Error;
use crate::lua::{self, Script};
use crate::reply::Reply;
use crate::room;
use crate::table::{self, Action, Flag, Keys, Runner, Spec};
use crate::terms::Terms;
use crate::unsupported;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::{DATABASES_ALL, Key, MEMBER_BYTES_MAX, ShardCount};
use smallvec::SmallVec;
use std::borrow::Cow;

pub use crate::commands::arguments::database;

/// The keys of a command. Most have one.
type Names = SmallVec<Name, 1>;

/// A known command with a valid number of words.
#[derive(Clone, Debug)]
pub struct Command {
    spec: &'static Spec,
    database: u8,
    words: Words,
}

impl Command {
    /// Looks a command up.
    ///
    /// # Errors
    /// The command is unknown or unsupported, or has a wrong number of words.
    pub fn new(database: u8, words: Words) -> Result<Command, Error> {
        let Some(name) = words.first().filter(|_| database < DATABASES_ALL) else {
            return Err(Error::SYNTAX);
        };
        let unknown = || unsupported::refusal(name).unwrap_or_else(|| unsupported::unknown(&words));
        let mut spec = table::find(name).ok_or_else(unknown)?;
        if !spec.takes(words.len()) {
            return Err(Error::arity(spec.name));
        }
        info::check_arity(spec.name, &words)?;
        // Without STORE it need not hold up the writes, and a token that only reads may send it.
        if spec.keys == Keys::Sorted && sort::target(&words).is_none() {
            spec = table::find(b"sort_ro").expect("the table has it");
        }
        Ok(Command { spec, database, words })
    }

    /// Like [`Command::new`], for a command that a node sends.
    ///
    /// # Errors
    /// Those of [`Command::new`].
    pub fn of_node(database: u8, words: Words) -> Result<Command, Error> {
        let is_named = |spec: &&Spec| spec.takes(words.len()) && words[0] == spec.name.as_bytes();
        match table::OF_NODES.iter().find(is_named).filter(|_| database < DATABASES_ALL) {
            Some(spec) => Ok(Command { spec, database, words }),
            None => Command::new(database, words),
        }
    }

    /// Returns the entry in the table.
    pub fn spec(&self) -> &'static Spec {
        self.spec
    }

    /// Returns the number of the database.
    pub fn database(&self) -> u8 {
        self.database
    }

    /// Returns the queue database whose home must run the command. FLUSHALL leaves these databases
    /// alone, and any holder has their figures for INFO.
    pub fn queue(&self) -> Option<u8> {
        call::queue(self.database).filter(|_| !matches!(self.spec.name, "flushall" | table::KEYSPACE))
    }

    /// Returns the name and the arguments.
    pub fn words(&self) -> &[Vec<u8>] {
        &self.words
    }

    /// Returns the name and the arguments.
    pub fn into_words(self) -> Words {
        self.words
    }

    /// Returns the keys among the arguments.
    pub fn keys(&self) -> impl Iterator<Item = &Vec<u8>> + Clone {
        let (keys, step) = match self.spec.keys {
            Keys::None | Keys::Database | Keys::Cursor => (&[][..], 1),
            Keys::One | Keys::Sorted => (&self.words[1..2], 1),
            Keys::Second => (self.words.get(2..3).unwrap_or_default(), 1),
            Keys::Two => (&self.words[1..3], 1),
            Keys::All => (&self.words[1..], 1),
            Keys::Pairs => (&self.words[1..], 2),
            Keys::Counted => (self.script_keys().unwrap_or_default(), 1),
            Keys::Numbered => (self.numbered(1), 1),
            Keys::Stored | Keys::Timed => (self.numbered(2), 1),
            Keys::AllButFirst => (&self.words[2..], 1),
            Keys::AllButLast => (&self.words[1..self.words.len() - 1], 1),
            Keys::Streams => (streams::reads::keys(&self.words), 1),
        };
        let target = match self.spec.keys {
            Keys::Stored => Some(&self.words[1]),
            Keys::Sorted => sort::target(&self.words),
            _ => None,
        };
        target.into_iter().chain(keys.iter().step_by(step))
    }

    /// Returns as many words as the one at an index says; none if it says no such number.
    fn numbered(&self, at: usize) -> &[Vec<u8>] {
        let count = integer(&self.words[at]).ok().and_then(|count| usize::try_from(count).ok());
        count.and_then(|count| self.words[at + 1..].get(..count)).unwrap_or_default()
    }

    /// Returns the keys that EVAL or EVALSHA declares.
    ///
    /// # Errors
    /// Their number is invalid.
    pub fn script_keys(&self) -> Result<&[Vec<u8>], Error> {
        let count = usize::try_from(integer(&self.words[2])?);
        let count = count.map_err(|_| Error::of("ERR Number of keys can't be negative"))?;
        self.words[3..]
            .get(..count)
            .ok_or(Error::of("ERR Number of keys can't be greater than number of args"))
    }

    /// Returns an EVAL without its script, which the EVAL at a `position` of its MULTI has too.
    pub fn without_script(mut self, position: usize) -> Command {
        assert_eq!(self.spec.name, "eval", "only an EVAL shares its script");
        self.words.splice(..2, [table::EVAL_AGAIN.into(), position.to_string().into()]);
        Command::of_node(self.database, self.words).expect("it has the words of an EVAL")
    }

    /// Undoes [`Command::without_script`], among the `commands` of its MULTI.
    pub(crate) fn with_script(&self, commands: &[Command]) -> Result<Cow<'_, Command>, Error> {
        if self.spec.name != table::EVAL_AGAIN {
            return Ok(Cow::Borrowed(self));
        }
        let earlier = usize::try_from(integer(&self.words[1])?).ok().and_then(|at| commands.get(at));
        let earlier = earlier.filter(|it| it.spec.name == "eval").ok_or(Error::SYNTAX)?;
        Command::new(self.database, [&earlier.words[..2], &self.words[2..]].concat()).map(Cow::Owned)
    }

    /// Checks rights and limits as far as the words show them. A MULTI with a command that fails
    /// this check does nothing.
    ///
    /// # Errors
    /// The reason why the command would fail.
    pub fn check(&self, terms: &Terms, shards: ShardCount) -> Result<(), Error> {
        if let Action::Write(_) = self.spec.action {
            let longest = self.words.iter().map(Vec::len).max().filter(|bytes| *bytes > MEMBER_BYTES_MAX);
            terms.check_value(longest.unwrap_or(0))?;
        }
        self.names(terms, shards).map(drop)
    }

    /// Returns the keys, if they are valid and the client may use them. The accesses of a script
    /// are checked when it makes them.
    pub(crate) fn names(&self, terms: &Terms, shards: ShardCount) -> Result<Names, Error> {
        let is_script = self.spec.keys == Keys::Counted;
        let mut names = Names::new();
        // A script may declare the empty key without using it.
        for word in self.keys().filter(|word| !is_script || !word.is_empty()) {
            let key = Key::new(word)?;
            if !is_script {
                terms.check(self.database, word, self.spec.writes())?;
            }
            names.push(Name { shard: shards.shard_of(call::bucket(self.database), &key), key });
        }
        Ok(names)
    }

    /// Returns the keys, if their shards are served and the disk has room for the command.
    pub(crate) fn admit(&self, call: &mut Call<'_>) -> Result<Names, Error> {
        if self.spec.keys != Keys::None {
            call.check_queue(self.queue())?;
        }
        let names = self.names(call.terms, call.store.shards())?;
        names.iter().try_for_each(|name| call.store.check(name.shard))?;
        if let Action::Write(_) | Action::Remove(_) = self.spec.action {
            let is_removal = room::admit(self.spec, self.database, call)?;
            call.writer().set_removal(is_removal);
        }
        Ok(names)
    }

    /// Returns the name for a log: that of the command, and the hash of a script.
    pub(crate) fn describe(&self) -> String {
        match self.spec.action {
            Action::Script => format!("script {}", Script::new(&self.words[1]).sha()),
            _ => self.spec.name.to_uppercase(),
        }
    }

    /// Runs the command.
    pub(crate) fn run(&self, call: &mut Call<'_>) -> Result<Reply, Error> {
        let written = call.written.len();
        match self.act(call) {
            // Half of a command must not stay, and only a whole unit can be undone.
            Err(Error::Size(text)) if call.written.len() > written => Err(Error::Limit(text)),
            outcome => outcome,
        }
    }

    fn act(&self, call: &mut Call<'_>) -> Result<Reply, Error> {
        let names = self.admit(call)?;
        call.database = self.database;
        match self.spec.action {
            Action::Remove(Runner(run)) if self.spec.has(Flag::Blocks) => {
                let reply = run(call, &names, &self.words)?;
                if call.has_taken
                    && let Some(workers) = call.writer().workers(self.database)
                {
                    workers.note_task();
                }
                Ok(reply)
            }
            Action::Read(Runner(run))
            | Action::Write(Runner(run))
            | Action::Remove(Runner(run))
            | Action::Publish(Runner(run)) => run(call, &names, &self.words),
            Action::Script => self.run_script(call, names.first().map(|name| name.shard)),
            Action::Connection => Err(format!("ERR '{}' needs a client's connection", self.spec.name).into()),
        }
    }

    fn run_script(&self, call: &mut Call<'_>, shard: Option<ShardId>) -> Result<Reply, Error> {
        let keys = self.script_keys()?;
        let script = Script::new(&self.words[1]);
        let (mut database, mut time, mut stop) = (self.database, call.script_time, None);
        let is_read_only = script.is_read_only() || self.spec.name == "eval_ro";
        let mut run = |words| match from_script(call, is_read_only, &mut database, shard, words) {
            Err(error) if error.undoes() => {
                stop = Some(error);
                None
            }
            outcome => Some(outcome.unwrap_or_else(Reply::from)),
        };
        let ran = lua::run(&script, keys, &self.words[3 + keys.len()..], &mut time, &mut run);
        call.script_time = time;
        // Only a command of the script can have stopped it for another reason than a limit.
        call.budget.is_exceeded |= ran.is_err() && (stop.is_none() || time.taken >= time.max);
        let reply = ran.map_err(|limit| stop.unwrap_or(Error::Limit(limit.into())))?;
        call.budget.expect_reply(reply.footprint())?;
        Ok(reply)
    }
}

/// Parses the arguments of WAIT: the number of nodes, and the timeout in milliseconds.
///
/// # Errors
/// One of them is no number, or the timeout is negative.
pub fn wait_arguments(words: &[Vec<u8>]) -> Result<(usize, u64), Error> {
    let wanted = integer(&words[1])?.try_into().unwrap_or(0);
    Ok((wanted, timeout_ms(&words[2])?))
}

/// Runs a command of a script. With spread data, the script has only the shard of its keys.
fn from_script(
    call: &mut Call<'_>,
    is_read_only: bool,
    database: &mut u8,
    shard: Option<ShardId>,
    words: Words,
) -> Result<Reply, Error> {
    let name = words.first().map(Vec::as_slice).unwrap_or_default();
    let unknown =
        || unsupported::refusal(name).unwrap_or(Error::of("ERR Unknown Redis command called from script"));
    let spec = table::find(name).ok_or_else(unknown)?;
    if !spec.takes(words.len()) || info::check_arity(spec.name, &words).is_err() {
        return Err(Error::of("ERR Wrong number of args calling Redis command from script"));
    } else if !spec.has(Flag::InScript) {
        return Err(Error::of("ERR This Redis command is not allowed from script"));
    } else if spec.name == "select" {
        *database = call.aliases.resolve(self::database(&words[1])?);
        return Ok(Reply::OK);
    } else if spec.name == "wait" {
        return wait_arguments(&words).map(|_| Reply::Integer(0));
    } else if matches!(spec.action, Action::Write(_) | Action::Remove(_)) && is_read_only {
        return Err(Error::of("ERR Write commands are not allowed from read-only scripts."));
    }
    call.check_within_unit(spec.name)?;
    let command = Command { spec, database: *database, words };
    if call.shards.is_some() {
        let names = command.names(call.terms, call.store.shards())?;
        if matches!(spec.keys, Keys::Database | Keys::Cursor)
            || names.iter().any(|name| Some(name.shard) != shard)
        {
            return Err(Error::CROSS_SLOT);
        }
    }
    if !matches!(spec.action, Action::Read(_)) || !call.budget.is_of_write {
        return command.run(call);
    }
    // The time and the memory of the script bound what it only reads, so each read counts alone.
    let (rows, bytes) = call.budget.refill();
    let outcome = command.run(call);
    (call.budget.rows, call.budget.bytes) = (rows, bytes);
    outcome
}
