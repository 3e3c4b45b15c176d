//! The commands that store a key under another name, or in another database.

use super::arguments::{database, is};
use super::content::Content;
use super::values;
use crate::call::{self, Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use std::mem;

/// Runs RENAME and RENAMENX.
pub(crate) fn rename(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let [source, target] = keys else { unreachable!("RENAME has two keys") };
    let spares_target = is(&words[0], "renamenx");
    call.may_read(source)?;
    call.exists(source)?.then_some(()).ok_or(Error::NO_KEY)?;
    let is_renamed =
        source.key != target.key && copy_to(call, source, call.database, target, !spares_target)?.is_some();
    if is_renamed {
        values::delete(call, source)?;
        call.notify(source, "rename_from");
        call.notify(target, "rename_to");
    }
    Ok(if spares_target { is_renamed.into() } else { Reply::OK })
}

pub(crate) fn copy(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (mut to, mut replaces, mut options) = (call.database, false, words[3..].iter());
    while let Some(option) = options.next() {
        if is(option, "replace") {
            replaces = true;
        } else {
            to = database(options.next().filter(|_| is(option, "db")).ok_or(Error::SYNTAX)?)?;
        }
    }
    let Some((to, target)) = copy_to(call, &keys[0], to, &keys[1], replaces)? else {
        return Ok(false.into());
    };
    in_database(call, to, |call| call.notify(&target, "copy_to"));
    Ok(true.into())
}

pub(crate) fn move_key(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let Some((to, target)) = copy_to(call, &keys[0], database(&words[2])?, &keys[0], false)? else {
        return Ok(false.into());
    };
    values::delete(call, &keys[0])?;
    call.notify(&keys[0], "move_from");
    in_database(call, to, |call| call.notify(&target, "move_to"));
    Ok(true.into())
}

/// Copies a key with its expiry time. Returns the database and the name of the copy; `None` if the
/// key is absent, or if the target stays.
fn copy_to(
    call: &mut Call<'_>,
    source: &Name,
    to: u8,
    target: &Name,
    replaces: bool,
) -> Result<Option<(u8, Name)>, Error> {
    let to = call.aliases.resolve(to);
    if to == call.database && source.key == target.key {
        return Err(Error::of("ERR source and destination objects are the same"));
    }
    call.check_queue(call::queue(to))?;
    call.may_read(source)?;
    call.terms.check(to, target.key.as_bytes(), true)?;
    let target =
        &Name { shard: call.store.shards().shard_of(call::bucket(to), &target.key), ..target.clone() };
    if call.shards.is_some() && target.shard != source.shard {
        return Err(Error::CROSS_SLOT);
    }
    if !call.exists(source)? || !replaces && in_database(call, to, |call| call.exists(target))? {
        return Ok(None);
    }
    let (content, expiry) =
        call.read(source, |key, budget| Ok((Content::read(key, budget)?, key.expiry())))?;
    in_database(call, to, |call| content.store(call, target, expiry)).map(|()| Some((to, target.clone())))
}

fn in_database<T>(call: &mut Call<'_>, database: u8, run: impl FnOnce(&mut Call<'_>) -> T) -> T {
    let own = mem::replace(&mut call.database, database);
    let result = run(call);
    call.database = own;
    result
}
