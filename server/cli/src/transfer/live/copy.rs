//! Copying of named keys: small ones in pipelines, and large ones page by page.

use super::link::Link;
use super::read::{CURSOR_START, KeyReader, PAGE_LENGTH, Portion, Reread, Shape, Sight, is_valid_key};
use super::streams;
use super::write::{KeyWrite, send};
use crate::terminal::{escape_bytes, escape_line};
use indicatif::ProgressBar;
use meridian_core::base::name::DATABASES;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;
use std::{mem, slice};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Size at which a pipeline of reads or writes is sent.
const PIPELINE_BYTES: usize = 2 << 20;
/// Maximum size of one MULTI, and its maximum number of fields or members. A larger key is written
/// in parts. Both leave room below the limits of the target.
const PART_BYTES_MAX: usize = 15 << 20;
const PART_LENGTH_MAX: usize = 20_000;
/// Number of items in a page of a long list. One page is consistent even while the list changes.
const LIST_PAGE_LENGTH: usize = 100_000;
/// Allowance for the bytes that frame or hold an item.
const ITEM_OVERHEAD_BYTES: usize = 48;
/// Number of times that a key is read while it changes. Then it is skipped.
const ATTEMPTS_MAX: usize = 5;
/// Number of skipped keys that are remembered. After that a key may be named again.
const NAMED_MAX: usize = 1 << 20;
/// Number of bytes of a key that a message shows.
const SHOWN_BYTES_MAX: usize = 200;
const NEEDS_QUEUE: &str =
    "it has consumer groups, which need a queue database: use --to redis://HOST:PORT/16";

/// The numbers of keys. `updated` and `deleted` count the changes that were followed.
#[derive(Default, Serialize)]
pub(super) struct CopySummary {
    pub(super) imported: u64,
    pub(super) skipped: u64,
    pub(super) skipped_expired: u64,
    pub(super) updated: u64,
    pub(super) deleted: u64,
}

pub(super) struct Copier<'a> {
    pub(super) source: KeyReader<'a>,
    pub(super) summary: CopySummary,
    pub(super) bar: ProgressBar,
    target: Link<'a>,
    /// The database of the target, unless it has the number of the source's.
    target_database: Option<u32>,
    /// The database of the current keys, in the source.
    database: u32,
    /// True if notifications have named the current keys, so that the target's copies are outdated.
    is_change: bool,
    unsent: Vec<KeyWrite>,
    unsent_bytes: usize,
    /// Hashes of the keys that were named as skipped.
    named: BTreeSet<u64>,
    /// Databases and names of the streams that were copied with consumer groups.
    with_groups: BTreeSet<(u32, Vec<u8>)>,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        source: KeyReader<'a>,
        target: Link<'a>,
        target_database: Option<u32>,
        bar: ProgressBar,
    ) -> Copier<'a> {
        Copier {
            source,
            summary: CopySummary::default(),
            bar,
            target,
            target_database,
            database: 0,
            is_change: false,
            unsent: Vec::new(),
            unsent_bytes: 0,
            named: BTreeSet::new(),
            with_groups: BTreeSet::new(),
        }
    }

    /// Selects a database of the source, and its counterpart.
    pub(super) fn select(&mut self, database: u32) -> Result<(), String> {
        self.database = database;
        self.source.link.select(database)?;
        self.target.select(self.target_database.unwrap_or(database))
    }

    /// Copies keys of the selected database. Deletes those that it cannot copy, and with
    /// `is_change` those that are gone.
    pub(super) fn copy(&mut self, keys: &[Vec<u8>], is_change: bool) -> Result<(), String> {
        self.is_change = is_change;
        let mut requested = Vec::new();
        let mut bytes = 0;
        for (key, sight) in keys.iter().zip(self.source.inspect(keys)?) {
            match sight {
                Sight::Present((shape, size)) => {
                    self.source.request(key, shape, CURSOR_START, PAGE_LENGTH);
                    requested.push((&key[..], shape));
                    bytes += size;
                }
                Sight::Gone => self.leave_out(key, None, false)?,
                Sight::Unfit(reason) => self.leave_out(key, Some(&reason), false)?,
            }
            if bytes >= PIPELINE_BYTES {
                self.copy_requested(&mem::take(&mut requested))?;
                bytes = 0;
            }
        }
        self.copy_requested(&requested)?;
        while !self.unsent.is_empty() {
            self.flush()?;
        }
        Ok(())
    }

    /// Copies the streams with consumer groups again. Redis does not announce their deliveries.
    pub(super) fn copy_groups(&mut self) -> Result<(), String> {
        mem::take(&mut self.with_groups).into_iter().try_for_each(|(database, key)| {
            self.select(database)?;
            self.copy(&[key], true)
        })
    }

    fn copy_requested(&mut self, requested: &[(&[u8], Shape)]) -> Result<(), String> {
        let mut others = Vec::new();
        for &(key, shape) in requested {
            match self.source.receive()? {
                Ok(Sight::Present(portion)) if is_whole(&portion) => {
                    self.queue(KeyWrite::put(key, shape, &portion.items, 0, portion.expires_at_ms))?;
                }
                Ok(Sight::Gone) => self.leave_out(key, None, false)?,
                _ => others.push(key),
            }
        }
        for key in others {
            let mut has_parts = false;
            self.copy_alone(key, &mut has_parts).map_err(|error| {
                if has_parts { format!("{error}; {} is only partly copied", self.name(key)) } else { error }
            })?;
        }
        Ok(())
    }

    /// Copies a key of any size. Sets `has_parts` before the target gets a part of it.
    fn copy_alone(&mut self, key: &[u8], has_parts: &mut bool) -> Result<(), String> {
        for _ in 0..ATTEMPTS_MAX {
            let sight = match self.source.inspect(&[key.to_vec()])?.remove(0) {
                Sight::Present((shape, _)) => self.copy_pages(key, shape, has_parts)?,
                Sight::Gone => Some(Sight::Gone),
                Sight::Unfit(reason) => Some(Sight::Unfit(reason)),
            };
            match sight {
                Some(Sight::Present(last)) => self.queue(last)?,
                Some(Sight::Gone) => self.leave_out(key, None, *has_parts)?,
                Some(Sight::Unfit(reason)) => self.leave_out(key, Some(&reason), *has_parts)?,
                None => continue,
            }
            return if *has_parts { self.flush() } else { Ok(()) };
        }
        self.leave_out(key, Some("it keeps changing while it is read"), *has_parts)?;
        self.flush()
    }

    /// Writes all parts of a key but the last one, which it returns. Returns `None` if the type has
    /// changed, or if the items of a list have moved between two pages.
    fn copy_pages(
        &mut self,
        key: &[u8],
        shape: Shape,
        has_parts: &mut bool,
    ) -> Result<Option<Sight<KeyWrite>>, String> {
        let width = shape.width();
        let mut cursor = CURSOR_START.to_vec();
        let mut length = if shape == Shape::List { LIST_PAGE_LENGTH } else { PAGE_LENGTH };
        let length_max = if shape == Shape::Stream { PAGE_LENGTH } else { width * PART_LENGTH_MAX };
        let mut part = Vec::new();
        let mut bytes = 0;
        let (mut written, mut overlap) = (0, None);
        loop {
            if !self.is_change && self.target.settings.stops_within(Duration::ZERO) {
                return Err("interrupted".into());
            }
            self.source.request(key, shape, &cursor, length);
            let mut portion = match self.source.receive()? {
                Ok(Sight::Present(portion)) => portion,
                Ok(Sight::Gone) => return Ok(Some(Sight::Gone)),
                Ok(Sight::Unfit(reason)) => return Ok(Some(Sight::Unfit(reason))),
                Err(Reread::TypeChanged) => return Ok(None),
                Err(Reread::PageTooLarge) if length > 1 => {
                    length /= 10;
                    continue;
                }
                Err(Reread::PageTooLarge) => return Ok(Some(Sight::Unfit("a value is too large".into()))),
            };
            if portion.has_groups && self.target_database.unwrap_or(self.database) < DATABASES.into() {
                return Ok(Some(Sight::Unfit(NEEDS_QUEUE.into())));
            } else if portion.has_groups && portion.cursor == CURSOR_START {
                let Some(groups) = streams::groups(&mut self.source.link, key)? else { return Ok(None) };
                portion.items.extend(groups);
                self.with_groups.insert((self.database, key.into()));
            }
            if overlap.is_some() && portion.items.first() != overlap.as_ref() {
                return Ok(None);
            }
            let repeated = usize::from(overlap.is_some());
            overlap = portion.items.last().filter(|_| shape == Shape::List).cloned();
            for entry in portion.items[repeated..].chunks(width) {
                if bytes + size(entry) > PART_BYTES_MAX || part.len() == length_max {
                    *has_parts = true;
                    let write = KeyWrite::put(key, shape, &part, written, None);
                    if let Some(error) = send(&mut self.target, slice::from_ref(&write))?.remove(0) {
                        return Ok(Some(Sight::Unfit(refused(&error))));
                    }
                    written += mem::take(&mut part).len();
                    bytes = 0;
                }
                bytes += size(entry);
                part.extend_from_slice(entry);
            }
            cursor = portion.cursor;
            if cursor == CURSOR_START {
                let last = KeyWrite::put(key, shape, &part, written, portion.expires_at_ms);
                return Ok(Some(Sight::Present(last)));
            }
        }
    }

    fn queue(&mut self, write: KeyWrite) -> Result<(), String> {
        self.unsent_bytes += write.commands.len();
        self.unsent.push(write);
        if self.unsent_bytes >= PIPELINE_BYTES { self.flush() } else { Ok(()) }
    }

    /// Sends the queued writes. A refused one may queue a deletion.
    fn flush(&mut self) -> Result<(), String> {
        let writes = mem::take(&mut self.unsent);
        self.unsent_bytes = 0;
        for (write, error) in writes.iter().zip(send(&mut self.target, &writes)?) {
            match (write.shape, error) {
                (None, None) => {}
                (None, Some(error)) => {
                    let name = self.name(&write.key);
                    return Err(self.target.failed(&format_args!("cannot delete {name}: {error}")));
                }
                (Some(_), None) if self.is_change => self.summary.updated += 1,
                (Some(_), None) => self.summary.imported += 1,
                // A MULTI goes on after an error.
                (Some(shape), Some(error)) => {
                    self.leave_out(&write.key, Some(&refused(&error)), shape != Shape::String)?;
                }
            }
        }
        Ok(())
    }

    /// Counts a key that is gone, or names one that is skipped for a reason. Deletes the target's
    /// copy if that is outdated or incomplete.
    fn leave_out(&mut self, key: &[u8], reason: Option<&str>, has_parts: bool) -> Result<(), String> {
        if self.named.len() == NAMED_MAX {
            self.named.clear();
        }
        match reason {
            Some(reason) if self.named.insert(xxh3_64_with_seed(key, self.database.into())) => {
                self.summary.skipped += 1;
                let line = format!("meridian: skipped {}: {}", self.name(key), escape_line(reason));
                self.bar.suspend(|| eprintln!("{line}"));
            }
            Some(_) => {}
            None if self.is_change => self.summary.deleted += 1,
            None => self.summary.skipped_expired += 1,
        }
        let deletes = (self.is_change || has_parts || reason.is_some()) && is_valid_key(key);
        if deletes { self.queue(KeyWrite::delete(key)) } else { Ok(()) }
    }

    fn name(&self, key: &[u8]) -> String {
        let shown = escape_bytes(&key[..key.len().min(SHOWN_BYTES_MAX)]);
        let rest = if key.len() > SHOWN_BYTES_MAX { "…" } else { "" };
        format!("`{shown}{rest}` of database {}", self.database)
    }
}

/// True if a first page is the whole key, and fits into one MULTI.
fn is_whole(portion: &Portion) -> bool {
    let Portion { items, cursor, .. } = portion;
    cursor == CURSOR_START
        && !portion.has_groups
        && items.len() <= PART_LENGTH_MAX
        && size(items) <= PART_BYTES_MAX
}

fn size(items: &[Vec<u8>]) -> usize {
    items.iter().map(|item| item.len() + ITEM_OVERHEAD_BYTES).sum()
}

fn refused(error: &str) -> String {
    format!("the target refuses it: {error}")
}
