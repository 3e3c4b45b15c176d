//! The commands of a client that wait for their replies: those of the next job, and those of a
//! MULTI before its EXEC.

use super::scripts::QueuedScripts;
use super::session::Session;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::name::Key;
use meridian_core::query::plain_key::KeyMark;
use meridian_redis::codec::{self, REQUEST_BYTES_MAX};
use meridian_redis::command::{Command, database};
use meridian_redis::error::Error;
use meridian_redis::job::{Unit, Watched};
use meridian_redis::reply::Reply;
use meridian_redis::table::Action;
use std::collections::VecDeque;
use std::mem;

/// Number of commands, and of their bytes, from which a job takes no more.
const JOB_COMMANDS_MAX: usize = 1_024;
const JOB_BYTES_MAX: usize = 1 << 20;
/// Bytes that a watched key counts for the limit of a MULTI, besides its name and mark.
const WATCHED_BYTES: usize = 256;
/// Maximum number of scripts that the EVALs of a MULTI share. Each EVAL is compared with them.
const SHARED_SCRIPTS_MAX: usize = 16;

/// The source of a reply.
enum Pending {
    /// The reply is known.
    Ready(Reply),
    /// The reply is that to the next unit.
    Unit,
    /// The next unit is a WATCH of these keys in a database.
    Watch(u8, Vec<Key>),
    /// The next unit is a MULTI. The connection answers these commands, at these positions.
    Exec(Vec<(usize, Command)>),
}

/// The commands since MULTI.
#[derive(Default)]
struct Queued {
    commands: Vec<Command>,
    /// The commands that the connection answers, with their positions among all.
    own: Vec<(usize, Command)>,
    /// The database after the commands so far.
    database: u8,
    scripts: QueuedScripts,
    /// The positions in `commands` of the first EVALs, whose scripts later ones may share.
    evals: Vec<usize>,
    size: usize,
    /// True if a command was refused. EXEC then runs none.
    has_failed: bool,
}

impl Queued {
    /// Returns the next EVAL without its script, if an earlier one has that. A flow of BullMQ calls
    /// one script of 26 KB for each child, and would soon reach the limit of a MULTI.
    fn share_script(&self, eval: Command) -> Command {
        match self.evals.iter().find(|at| self.commands[**at].words()[1] == eval.words()[1]) {
            Some(position) => eval.without_script(*position),
            None => eval,
        }
    }
}

/// The keys since WATCH.
#[derive(Default)]
struct Watches {
    keys: Vec<Watched>,
    size: usize,
    /// True if a WATCH has failed. EXEC then acts as if a key had changed.
    has_failed: bool,
}

/// The commands that wait.
#[derive(Default)]
pub(super) struct Pipeline {
    pending: VecDeque<Pending>,
    /// The units of the next job.
    pub(super) units: VecDeque<Unit>,
    /// Size of their requests.
    size: usize,
    multi: Option<Queued>,
    watches: Watches,
}

impl Pipeline {
    /// True if the replies must be known before the next command is looked at.
    pub(super) fn is_full(&self) -> bool {
        let changes_session = matches!(self.pending.back(), Some(Pending::Watch(..) | Pending::Exec(_)));
        changes_session || self.pending.len() >= JOB_COMMANDS_MAX || self.size >= JOB_BYTES_MAX
    }

    /// True if no reply is owed.
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// True between MULTI and EXEC.
    pub(super) fn is_in_multi(&self) -> bool {
        self.multi.is_some()
    }

    /// True in a MULTI whose commands are still to run. One that has failed keeps none.
    pub(super) fn has_queued(&self) -> bool {
        self.multi.as_ref().is_some_and(|multi| !multi.has_failed)
    }

    /// Returns the number of commands since MULTI.
    pub(super) fn queued(&self) -> Option<usize> {
        self.multi.as_ref().map(|multi| multi.commands.len() + multi.own.len())
    }

    /// True if the MULTI has a command on data.
    pub(super) fn has_queued_data(&self) -> bool {
        self.multi.as_ref().is_some_and(|multi| !multi.commands.is_empty())
    }

    /// Returns the database of the next command.
    pub(super) fn database(&self, session: &Session<'_>) -> u8 {
        self.multi.as_ref().map_or(session.database, |multi| session.aliases.resolve(multi.database))
    }

    /// Returns the scripts of the MULTI.
    pub(super) fn scripts(&self) -> Option<&QueuedScripts> {
        self.multi.as_ref().map(|multi| &multi.scripts)
    }

    /// Returns the bytes that are held between jobs.
    pub(super) fn held(&self) -> usize {
        self.watches.size + self.multi.as_ref().map_or(0, |multi| multi.size)
    }

    /// Returns those bytes together with the requests of the next job.
    pub(super) fn bytes(&self) -> usize {
        self.held() + self.size
    }

    /// Adds a reply that is known.
    pub(super) fn reply(&mut self, reply: impl Into<Reply>) {
        self.pending.push_back(Pending::Ready(reply.into()));
    }

    /// Adds the error of a command that was not taken. A MULTI fails with it.
    pub(super) fn refuse(&mut self, error: Error) {
        if let Some(multi) = &mut self.multi {
            *multi = Queued { has_failed: true, database: multi.database, ..Queued::default() };
        }
        self.reply(error);
    }

    /// Adds a command on data, outside of a MULTI.
    pub(super) fn push(&mut self, command: Command) {
        self.push_unit(Unit::Command(command), Pending::Unit);
    }

    fn push_unit(&mut self, unit: Unit, pending: Pending) {
        self.size += unit.size();
        self.units.push_back(unit);
        self.pending.push_back(pending);
    }

    /// Takes the next reply. `replies` has those to the units that have run. `answer` runs a
    /// command of a MULTI that the connection answers.
    pub(super) fn next_reply(
        &mut self,
        replies: &mut impl Iterator<Item = Reply>,
        mut answer: impl FnMut(&Command) -> Vec<Reply>,
    ) -> Option<Reply> {
        let of_unit =
            if let Pending::Ready(_) = self.pending.front()? { Reply::Null } else { replies.next()? };
        if self.units.is_empty() {
            self.size = 0;
        }
        Some(match (self.pending.pop_front()?, of_unit) {
            (Pending::Ready(reply), _) => reply,
            (Pending::Watch(database, keys), marks) => self.keep_marks(database, keys, marks),
            (Pending::Exec(own), Reply::Array(replies)) => {
                let mut all = Vec::new();
                let mut replies = replies.into_iter();
                let mut next = 0;
                for (position, command) in own {
                    all.extend(replies.by_ref().take(position - next));
                    all.extend(answer(&command));
                    next = position + 1;
                }
                Reply::Array(all.into_iter().chain(replies).collect())
            }
            (Pending::Unit | Pending::Exec(_), reply) => reply,
        })
    }

    // -- transactions -----------------------------------------------------------------------------

    /// Returns the INFO commands of an EXEC that waits for its reply. It is the last of a job.
    pub(super) fn infos_of_exec(&self) -> impl Iterator<Item = &Command> {
        let own = if let Some(Pending::Exec(own)) = self.pending.back() { &own[..] } else { &[] };
        own.iter().map(|(_, command)| command).filter(|command| command.spec().name == "info")
    }

    pub(super) fn multi(&mut self, database: u8) {
        if self.is_in_multi() {
            return self.reply(Error::of("ERR MULTI calls can not be nested"));
        }
        self.multi = Some(Queued { database, ..Queued::default() });
        self.reply(Reply::OK);
    }

    /// Adds a command to the MULTI. It `may_share` a script if all nodes understand that.
    pub(super) fn queue(&mut self, command: Command, may_share: bool) -> Result<(), Error> {
        let command = match &self.multi {
            Some(multi) if may_share && command.spec().name == "eval" => multi.share_script(command),
            _ => command,
        };
        let size = codec::size(command.words());
        if self.held() + size > REQUEST_BYTES_MAX {
            return Err(Error::of("ERR MULTI too large: the limit is 16 MiB"));
        }
        if let Some(multi) = self.multi.as_mut().filter(|_| command.spec().name == "script") {
            multi.scripts.note(command.words())?;
        }
        if let Some(multi) = self.multi.as_mut().filter(|_| command.spec().name == "select") {
            multi.database = database(&command.words()[1]).unwrap_or(multi.database);
        }
        if let Some(multi) = self.multi.as_mut().filter(|multi| !multi.has_failed) {
            multi.size += size;
            if let Action::Connection = command.spec().action {
                multi.own.push((multi.own.len() + multi.commands.len(), command));
            } else {
                if command.spec().name == "eval" && multi.evals.len() < SHARED_SCRIPTS_MAX {
                    multi.evals.push(multi.commands.len());
                }
                multi.commands.push(command);
            }
        }
        self.reply(Reply::status("QUEUED"));
        Ok(())
    }

    pub(super) fn exec(&mut self) {
        let Some(multi) = self.multi.take() else { return self.reply(Error::of("ERR EXEC without MULTI")) };
        let watches = mem::take(&mut self.watches);
        if multi.has_failed {
            self.reply(Error::of("EXECABORT Transaction discarded because of previous errors."));
        } else if watches.has_failed {
            self.reply(Reply::NullArray);
        } else {
            let pending = if multi.own.is_empty() { Pending::Unit } else { Pending::Exec(multi.own) };
            self.push_unit(Unit::Multi(multi.commands, watches.keys), pending);
        }
    }

    /// Forgets the MULTI and the watched keys.
    pub(super) fn discard(&mut self) {
        self.multi = None;
        self.watches = Watches::default();
    }

    /// Adds a WATCH, or the error with which it is refused.
    pub(super) fn watch(&mut self, command: Result<Command, Error>) {
        let parsed = command.and_then(|command| {
            let keys = command.keys().map(|key| Key::new(key)).collect::<Result<Vec<_>, _>>()?;
            if self.held() + codec::size(command.words()) + keys.len() * WATCHED_BYTES > REQUEST_BYTES_MAX {
                return Err(Error::of("ERR too many watched keys"));
            }
            Ok((Pending::Watch(command.database(), keys), command))
        });
        match parsed {
            Ok((pending, command)) => self.push_unit(Unit::Command(command), pending),
            Err(error) => {
                self.watches.has_failed = true;
                self.reply(error);
            }
        }
    }

    fn keep_marks(&mut self, database: u8, keys: Vec<Key>, reply: Reply) -> Reply {
        let Reply::Array(marks) = reply else {
            self.watches.has_failed = true;
            return reply;
        };
        let mut marks = marks.into_iter();
        for key in keys {
            if let Some(Reply::Bulk(bytes)) = marks.next()
                && let Ok(mark) = KeyMark::from_bytes(&bytes)
            {
                self.watches.size += WATCHED_BYTES + key.as_bytes().len() + bytes.len();
                self.watches.keys.push(Watched { database, key, mark });
            } else {
                self.watches.has_failed = true;
            }
        }
        Reply::OK
    }
}
