//! The commands that wait. Each runs like any other, and answers nothing if it finds nothing, as in
//! a MULTI or a script. Outside of these, its connection then waits, and runs it again.

use crate::command::Command;
use crate::commands::arguments::{is, timeout};
use crate::commands::streams::reads::{ReadOptions, Since};
use crate::reply::Reply;
use crate::table::{Flag, Keys, LAST_IDS};
use meridian_core::base::name::Key;
use meridian_core::query::awaited::Awaited;
use meridian_core::value::group_record::GroupName;
use std::time::Duration;

/// The wait of a command that has found nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// The longest wait; `None` for one without an end.
    pub timeout: Option<Duration>,
    /// The keys, of which one must get something.
    pub keys: Vec<(Key, Awaited)>,
}

impl Command {
    /// True if the command waits when it finds nothing.
    pub fn may_block(&self) -> bool {
        let has_timeout = || ReadOptions::parse(self.words()).is_ok_and(|options| options.block.is_some());
        self.spec().has(Flag::Blocks) && (self.spec().keys != Keys::Streams || has_timeout())
    }

    /// Returns the wait that follows a reply; `None` if the client gets the reply.
    pub fn blocked(&self, reply: &Reply) -> Option<Blocked> {
        let (words, name) = (self.words(), self.spec().name);
        let mut keys = self
            .keys()
            .filter(|_| matches!(reply, Reply::Null | Reply::NullArray))
            .map(|key| Key::new(key).ok());
        if self.spec().keys == Keys::Streams {
            let ReadOptions { block, ids, member, .. } = ReadOptions::parse(words).ok()?;
            let awaited = |id| match (member, Since::parse(id)) {
                (Some([group, _]), _) => GroupName::new(group).map(Awaited::Undelivered),
                (None, Ok(Since::After(id))) => Some(Awaited::EntryAfter(id)),
                (None, _) => None,
            };
            let keys = ids.iter().map(|id| Some((keys.next()??, awaited(id)?)));
            return Some(Blocked { timeout: block?, keys: keys.collect::<Option<_>>()? });
        }
        let awaited = if name.starts_with("bz") { Awaited::Member } else { Awaited::Item };
        let sources = if self.spec().keys == Keys::Two { 1 } else { usize::MAX };
        let keys: Vec<_> =
            keys.take(sources).map(|key| Some((key?, awaited.clone()))).collect::<Option<_>>()?;
        let word = if self.spec().keys == Keys::Timed { &words[1] } else { words.last()? };
        Some(Blocked { timeout: timeout(word).ok()?, keys }).filter(|blocked| !blocked.keys.is_empty())
    }

    /// Returns the command that reads the ids for which `$` stands in an XREAD, if it has one.
    pub fn last_ids(&self) -> Option<Command> {
        let options = ReadOptions::parse(self.words()).ok().filter(|_| self.spec().name == "xread")?;
        let words = [LAST_IDS.into()].into_iter().chain(self.keys().cloned()).collect();
        Command::of_node(self.database(), words).ok().filter(|_| options.ids.iter().any(|id| is(id, "$")))
    }

    /// Replaces each `$` by its id in the reply to [`Command::last_ids`].
    pub fn with_last_ids(&self, ids: Vec<Reply>) -> Command {
        let mut words = self.words().to_vec();
        for (word, id) in words.iter_mut().rev().zip(ids.into_iter().rev()).filter(|(word, _)| is(word, "$"))
        {
            if let Reply::Bulk(id) = id {
                *word = id;
            }
        }
        Command::new(self.database(), words).expect("the command has as many words as before")
    }
}
