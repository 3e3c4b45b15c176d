//! The content of an engine's replica, read from its rows and converted for the comparison with the
//! model.
//!
//! This code reads the documented layout of rows itself (`server/core/src/rows`), so it notices a
//! misplaced row.

use crate::model::Model;
use anyhow::{Context as _, Result, bail, ensure};
use meridian_core::base::codec::Encode;
use meridian_core::base::expiry::Generation;
use meridian_core::base::id::{Dot, OriginId, Seq, ShardId};
use meridian_core::base::name::{Key, Member};
use meridian_core::base::path::{Field, Path};
use meridian_core::causal::cell::{Cell, Sibling, Slot};
use meridian_core::node::Node;
use meridian_core::store::storage::{Read, Space, StorageError};
use std::collections::BTreeMap;

/// The visible content of a replica, by key and path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    /// The heads' siblings.
    pub heads: BTreeMap<(Key, Path), BTreeMap<Dot, Sibling>>,
    /// The members' dots.
    pub members: BTreeMap<(Key, Path, Member), BTreeMap<Dot, Generation>>,
    /// The counters' slots.
    pub slots: BTreeMap<(Key, Path, Dot), SlotContent>,
}

/// The generation of a slot, its last increment unless it is spent, and its value.
pub type SlotContent = (Generation, Option<Seq>, i128);

impl Content {
    /// Returns the visible content of a model.
    pub fn of_model(model: &Model) -> Content {
        let mut content = Content::default();
        for (key, entry) in &model.keys {
            for (path, state) in &entry.paths {
                for (dot, expiry) in &state.times {
                    let sibling = Sibling {
                        head: state.head.get(dot).cloned(),
                        expiry: *expiry,
                        generation: entry.generations[dot],
                    };
                    content.heads.entry((key.clone(), path.clone())).or_default().insert(*dot, sibling);
                }
                for (member, dots) in &state.members {
                    let dots = dots.iter().map(|dot| (*dot, entry.generations[dot])).collect();
                    content.members.insert((key.clone(), path.clone(), member.clone()), dots);
                }
                for slot in &state.slots {
                    let alive = || state.increments.iter().filter(|(_, (of, _))| of == slot);
                    let last = alive().next_back().map(|(dot, _)| dot.seq);
                    let value = alive().map(|(_, (_, amount))| amount).sum();
                    content
                        .slots
                        .insert((key.clone(), path.clone(), *slot), (entry.generations[slot], last, value));
                }
            }
        }
        content
    }

    /// Returns the visible content of an engine's replica, and its canonical bytes.
    ///
    /// # Errors
    /// A disk error, or a row that does not follow the layout.
    pub fn of_node(node: &Node, disk: &dyn Read) -> Result<(Content, Vec<u8>), ContentError> {
        let replica = node.replica(ShardId(0)).expect("the only shard");
        let (mut rows, mut bytes) = (Vec::new(), Vec::new());
        let scanned = replica.scan_content(disk, node.origins(), &mut |space, row, content| {
            bytes.push(space as u8);
            bytes.extend_from_slice(row);
            bytes.extend_from_slice(&content);
            rows.push((space, row.to_vec(), content));
        });
        scanned.map_err(ContentError::Damaged)?;
        let mut content = Content::default();
        for (space, row, value) in rows {
            content.add(space, &row, &value).map_err(ContentError::Misplaced)?;
        }
        Ok((content, bytes))
    }

    fn add(&mut self, space: Space, row: &[u8], value: &[u8]) -> Result<()> {
        let rest = row.strip_prefix(&[0, 0]).context("the only shard")?;
        let rest = rest.strip_prefix(b"b\0").context("the only bucket")?;
        if space == Space::Head {
            let cell = Cell::<Sibling>::from_bytes(value)?;
            let siblings = cell.siblings().iter().cloned().collect();
            self.heads.insert((Key::new(rest)?, Path::default()), siblings);
            return Ok(());
        }
        let (key, rest) = unescape(rest)?;
        let key = Key::new(&key)?;
        let (kind, rest) = rest.split_first().context("a kind")?;
        let (path, rest) = if *kind > 2 { path(rest)? } else { (Path::default(), rest) };
        match kind {
            3 => {
                let cell = Cell::<Sibling>::from_bytes(value)?;
                self.heads.insert((key, path), cell.siblings().iter().cloned().collect());
                ensure!(rest.is_empty(), "nothing follows the path of a head");
            }
            1 | 4 => {
                let (origin, birth) = rest.split_first_chunk::<8>().context("an origin")?;
                let birth = Seq::from_be_bytes(birth.try_into()?);
                let slot = Slot::from_bytes(value)?;
                let id = (key, path, Dot::new(OriginId(u64::from_be_bytes(*origin)), birth));
                self.slots
                    .insert(id, (slot.generation, (!slot.is_spent()).then_some(slot.last.seq), slot.value()));
            }
            2 | 5 => {
                let cell = Cell::<Generation>::from_bytes(value)?;
                let member = Member::from_bytes(rest)?;
                self.members.insert((key, path, member), cell.siblings().iter().copied().collect());
            }
            kind => bail!("unknown kind of row {kind}"),
        }
        Ok(())
    }
}

/// An error while reading a replica's content.
#[derive(Debug)]
pub enum ContentError {
    /// A row is damaged.
    Damaged(StorageError),
    /// A row does not follow the layout.
    Misplaced(anyhow::Error),
}

/// Reads a path: escaped names, each followed by `02` if there is another one, and by `01` if it is
/// the last.
fn path(mut row: &[u8]) -> Result<(Path, &[u8])> {
    let mut fields = Vec::new();
    loop {
        let (name, rest) = unescape(row)?;
        fields.push(Field::from_bytes(&name)?);
        let (mark, rest) = rest.split_first().context("a mark behind a field")?;
        match mark {
            1 => return Ok((Path::new(fields)?, rest)),
            2 => row = rest,
            mark => bail!("unknown mark behind a field {mark}"),
        }
    }
}

/// Reads an escaped name: `00 FF` is a zero byte, `00` before any other byte is the end.
fn unescape(mut row: &[u8]) -> Result<(Vec<u8>, &[u8])> {
    let mut name = Vec::new();
    loop {
        match row {
            [0, 0xff, rest @ ..] => {
                name.push(0);
                row = rest;
            }
            [0, rest @ ..] => return Ok((name, rest)),
            [byte, rest @ ..] => {
                name.push(*byte);
                row = rest;
            }
            [] => bail!("a name without an end"),
        }
    }
}
