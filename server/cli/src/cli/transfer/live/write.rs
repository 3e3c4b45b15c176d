//! Writing of keys to the target. Every write can be repeated, but for later parts of a stream.

use super::link::{Link, encode, first_error, is_temporary};
use super::read::Shape;
use super::streams;
use meridian_core::sketch::Sketch;
use std::time::Instant;

/// The commands that change one key in one step.
pub(super) struct KeyWrite {
    pub(super) key: Vec<u8>,
    /// The type that is written, or `None` for a deletion.
    pub(super) shape: Option<Shape>,
    pub(super) commands: Vec<u8>,
    command_count: usize,
}

impl KeyWrite {
    pub(super) fn delete(key: &[u8]) -> KeyWrite {
        KeyWrite::of(key, None, &[&[b"DEL", key]])
    }

    /// Adds items to the `written` ones before them. The first ones replace the key.
    pub(super) fn put(
        key: &[u8],
        shape: Shape,
        items: &[Vec<u8>],
        written: usize,
        expires_at_ms: Option<i64>,
    ) -> KeyWrite {
        let name: &[u8] = match shape {
            Shape::String => b"SET",
            Shape::Document => b"JSON.SET",
            Shape::Hash => b"HSET",
            Shape::Set => b"SADD",
            Shape::Sorted => b"ZADD",
            Shape::List | Shape::Stream => b"RPUSH",
        };
        let mut add = vec![name, key];
        add.extend((shape == Shape::Document).then_some(&b"$"[..]));
        add.extend(items.iter().map(Vec::as_slice));
        if shape == Shape::Sorted {
            add[2..].chunks_mut(2).for_each(<[_]>::reverse);
        }
        let time = expires_at_ms.map(|time| time.to_string().into_bytes());
        let is_sketch = shape == Shape::String && Sketch::from_string_form(&items[0]).is_some();
        if shape == Shape::String && !is_sketch {
            if let Some(time) = &time {
                add.extend_from_slice(&[b"PXAT", time]);
            }
            return KeyWrite::of(key, Some(shape), &[&add]);
        }
        let delete = [b"DEL", key];
        // HTTP clients can use a HyperLogLog only after this.
        let convert = [b"PFMERGE", key];
        let expire = [b"PEXPIREAT", key, time.as_deref().unwrap_or_default()];
        // An earlier attempt may have pushed these items.
        let last = written.saturating_sub(1).to_string();
        let undo = [b"LTRIM", key, b"0", last.as_bytes()];
        let entries: Vec<_> =
            items.iter().filter(|_| shape == Shape::Stream).map(|it| streams::command(it, key)).collect();
        let appends: Vec<Vec<_>> =
            entries.iter().map(|words| words.iter().map(Vec::as_slice).collect()).collect();
        let mut commands: Vec<&[&[u8]]> = vec![&[b"MULTI"]];
        commands.extend((written == 0).then_some(&delete[..]));
        commands.extend((written > 0 && shape == Shape::List).then_some(&undo[..]));
        commands.extend((!items.is_empty() && shape != Shape::Stream).then_some(&add[..]));
        commands.extend(appends.iter().map(Vec::as_slice));
        commands.extend(is_sketch.then_some(&convert[..]));
        commands.extend(time.is_some().then_some(&expire[..]));
        commands.push(&[b"EXEC"]);
        KeyWrite::of(key, Some(shape), &commands)
    }

    fn of(key: &[u8], shape: Option<Shape>, list: &[&[&[u8]]]) -> KeyWrite {
        let mut commands = Vec::new();
        list.iter().for_each(|words| encode(words, &mut commands));
        KeyWrite { key: key.to_vec(), shape, commands, command_count: list.len() }
    }
}

/// Sends writes in one pipeline, and repeats those with temporary errors until the timeout. Returns
/// for each write the error with which the target has refused its contents, if it has.
pub(super) fn send(target: &mut Link<'_>, writes: &[KeyWrite]) -> Result<Vec<Option<String>>, String> {
    let mut errors: Vec<Option<String>> = vec![None; writes.len()];
    let mut open: Vec<usize> = (0..writes.len()).collect();
    let mut began = Instant::now();
    loop {
        open.iter().for_each(|place| target.unsent.extend_from_slice(&writes[*place].commands));
        for &place in &open {
            errors[place] = None;
            for _ in 0..writes[place].command_count {
                let reply = target.receive()?;
                errors[place] = errors[place].take().or_else(|| first_error(&reply).map(cause));
            }
        }
        let sent = open.len();
        open.retain(|place| errors[*place].as_deref().is_some_and(is_temporary));
        if open.len() < sent {
            began = Instant::now();
        }
        if open.is_empty() || !target.settings.may_retry(began) {
            break;
        }
    }
    // Other codes, like OOM and NOPERM, are no fault of the key.
    match errors.iter().flatten().find(|error| !error.starts_with("ERR ")) {
        Some(error) => Err(target.failed(error)),
        None => Ok(errors),
    }
}

/// Returns an error, or for a MULTI that was undone, the error of its command.
fn cause(error: &str) -> String {
    error.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(error).into()
}
