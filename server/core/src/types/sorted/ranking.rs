//! The members of a sorted set in their order.

use super::Scored;
use super::member::{members_from, whole_member};
use crate::base::path::{Field, Path, PathKind};
use crate::store::storage::StorageError;
use crate::types::View;
use crate::types::ordered::{Ordered, SORTED_MAX};
use crate::value::score::{NAMED_BYTES_MAX, Place};
use alloc::vec::Vec;
use core::ops::Deref;

/// Number of members that are read at once while the stored order cannot be used.
const READ_AT_ONCE: usize = 1_000;

/// A sorted set at one moment.
pub struct Ranking<'a>(Ordered<'a>);

impl<'a> Ranking<'a> {
    pub(crate) fn open(view: View<'a>) -> Result<Ranking<'a>, StorageError> {
        let of_rows = || {
            let (mut places, mut next) = (Vec::new(), Some(Vec::new()));
            while let Some(from) = next.filter(|_| places.len() <= SORTED_MAX) {
                let members;
                (members, next) = members_from(view, &from, READ_AT_ONCE)?;
                places.extend(members.iter().map(|it| Place::of(it.score, &it.member)));
            }
            Ok(places)
        };
        Ordered::open(view, PathKind::Sorted, of_rows).map(Ranking)
    }

    /// Returns the member at a place that [`Ordered::places`] has returned.
    ///
    /// # Errors
    /// Returns errors of the storage.
    pub fn member(&self, place: &Place) -> Result<Scored, StorageError> {
        let (score, name) = place.split().ok_or_else(|| self.wrong())?;
        if name.len() <= NAMED_BYTES_MAX {
            return Ok(Scored { member: name.to_vec(), score });
        }
        let path = Path::ranked(Field::from_bytes(name).map_err(|_| self.wrong())?);
        Ok(Scored { member: whole_member(name, &self.view.at(&path).head()?), score })
    }
}

impl<'a> Deref for Ranking<'a> {
    type Target = Ordered<'a>;

    fn deref(&self) -> &Ordered<'a> {
        &self.0
    }
}
