//! Writing of keys to the target. Every write can be repeated, but for later parts of a stream.

use super::link::{Link, encode, first_error, is_temporary};
use super::read::Shape;
use super::streams;
use meridian_core::value::sketch::Sketch;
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
        let mut write = KeyWrite::new(key, None);
        write.push(&[b"DEL", key]);
        write
    }

    /// Adds items to the `written` ones before them. The first ones replace the key.
    pub(super) fn put(
        key: &[u8],
        shape: Shape,
        items: &[Vec<u8>],
        written: usize,
        expires_at_ms: Option<i64>,
    ) -> KeyWrite {
        let mut write = KeyWrite::new(key, Some(shape));
        let time = expires_at_ms.map(|time| time.to_string());
        if shape == Shape::String && Sketch::from_string_form(&items[0]).is_none() {
            match &time {
                Some(time) => write.push(&[b"SET", key, &items[0], b"PXAT", time.as_bytes()]),
                None => write.push(&[b"SET", key, &items[0]]),
            }
            return write;
        }
        write.push(&[b"MULTI"]);
        if written == 0 {
            write.push(&[b"DEL", key]);
        } else if shape == Shape::List {
            // An earlier attempt may have pushed these items.
            write.push(&[b"LTRIM", key, b"0", (written - 1).to_string().as_bytes()]);
        }
        match shape {
            _ if items.is_empty() => {}
            Shape::String => {
                write.push_with(&[b"SET", key], items);
                // HTTP clients can use a HyperLogLog only after this.
                write.push(&[b"PFMERGE", key]);
            }
            Shape::Document => write.push_with(&[b"JSON.SET", key, b"$"], items),
            Shape::Hash => write.push_with(&[b"HSET", key], items),
            Shape::Set => write.push_with(&[b"SADD", key], items),
            Shape::Sorted => write.push_with(&[b"ZADD", key], items.chunks(2).flat_map(|it| it.iter().rev())),
            Shape::List => write.push_with(&[b"RPUSH", key], items),
            Shape::Stream => {
                items.iter().for_each(|it| write.push_with(&[], streams::command(it, key).iter()));
            }
        }
        if let Some(time) = &time {
            write.push(&[b"PEXPIREAT", key, time.as_bytes()]);
        }
        write.push(&[b"EXEC"]);
        write
    }

    fn new(key: &[u8], shape: Option<Shape>) -> KeyWrite {
        KeyWrite { key: key.to_vec(), shape, commands: Vec::new(), command_count: 0 }
    }

    fn push_with<'a>(&mut self, words: &[&'a [u8]], items: impl IntoIterator<Item = &'a Vec<u8>>) {
        self.push(&Vec::from_iter(words.iter().copied().chain(items.into_iter().map(Vec::as_slice))));
    }

    fn push(&mut self, words: &[&[u8]]) {
        encode(words, &mut self.commands);
        self.command_count += 1;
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
