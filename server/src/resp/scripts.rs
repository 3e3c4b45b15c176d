//! The command SCRIPT, and the way from an EVALSHA to its text.

use super::subcommands::{bad_subcommand, subcommand};
use crate::auth::Caller;
use crate::auth::audit::Act;
use meridian_redis::command::Command;
use meridian_redis::error::Error;
use meridian_redis::lua::{Script, ScriptCache};
use meridian_redis::reply::Reply;

const SUBCOMMANDS: [&str; 3] = ["exists", "flush", "load"];

/// Keeps the script of an EVAL, and turns an EVALSHA with a known script into an EVAL.
pub(super) fn resolve(
    scripts: &ScriptCache,
    command: Command,
    queued: Option<&QueuedScripts>,
) -> Result<Command, Error> {
    let words = command.words();
    let find = |sha| match queued {
        Some(queued) if queued.is_flushed => queued.loaded.get(sha),
        _ => scripts.get(sha).or_else(|| queued?.loaded.get(sha)),
    };
    match command.spec().name {
        "eval" | "eval_ro" if command.script_keys().is_ok() => {
            scripts.insert(&Script::new(&words[1]));
        }
        name @ ("evalsha" | "evalsha_ro") if let Some(script) = find(&words[1]) => {
            let database = command.database();
            let mut words = command.into_words();
            words.splice(..2, [name.replace("sha", "").into(), script.text().to_vec()]);
            return Command::new(database, words);
        }
        _ => {}
    }
    Ok(command)
}

/// Answers SCRIPT.
pub(super) fn answer(scripts: &ScriptCache, caller: &Caller, words: &[Vec<u8>]) -> Result<Reply, Error> {
    let (name, arguments) = subcommand(words);
    match (name.as_str(), arguments) {
        ("load", [text]) => {
            let script = Script::new(text);
            Ok(script.check().map_or_else(
                |error| error,
                |()| {
                    scripts.insert(&script);
                    Reply::bulk(script.sha())
                },
            ))
        }
        ("exists", [_, ..]) => {
            Ok(Reply::Array(arguments.iter().map(|sha| scripts.get(sha).is_some().into()).collect()))
        }
        ("flush", modes) if is_flush_mode(modes) => {
            scripts.clear();
            Act::begin(caller, "flush scripts", "").end(None::<&str>);
            Ok(Reply::OK)
        }
        ("flush", _) => Err(Error::of("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
        _ => Err(bad_subcommand(words, &SUBCOMMANDS)),
    }
}

/// The scripts after the SCRIPT commands of a MULTI. These run at EXEC, but an EVALSHA among them
/// needs its text before.
#[derive(Default)]
pub(super) struct QueuedScripts {
    loaded: ScriptCache,
    is_flushed: bool,
}

impl QueuedScripts {
    /// Notes a SCRIPT command, unless it has a wrong number of arguments.
    pub(super) fn note(&mut self, words: &[Vec<u8>]) -> Result<(), Error> {
        let (name, arguments) = subcommand(words);
        match (name.as_str(), arguments) {
            ("load", [text]) => self.loaded.insert(&Script::new(text)),
            ("flush", modes) if is_flush_mode(modes) => {
                *self = QueuedScripts { loaded: ScriptCache::default(), is_flushed: true };
            }
            ("flush", _) | ("exists", [_, ..]) => {}
            _ => return Err(bad_subcommand(words, &SUBCOMMANDS)),
        }
        Ok(())
    }
}

fn is_flush_mode(words: &[Vec<u8>]) -> bool {
    let is_mode = |word: &Vec<u8>| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async");
    words.len() <= 1 && words.iter().all(is_mode)
}
