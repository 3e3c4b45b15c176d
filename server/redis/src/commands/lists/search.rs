//! The commands that look for a value. They read the list from an end until they have found it.

use crate::call::{Budget, Call, Name, Outcome};
use crate::commands::arguments::{count, is, signed_count};
use crate::commands::elements::{self, ReadElement};
use crate::commands::values::{self, ALL_RANKS};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::types::elements::Elements;
use meridian_core::types::list::{Item, ListChange, ListOp};
use meridian_core::value::item_id::{End, ItemId};
use meridian_core::value::score::Place;

/// A search for the items with a value.
struct Search<'a> {
    value: &'a [u8],
    from: End,
    /// Maximum number of matches, and of items that are compared. 0 is no limit.
    matches: u64,
    compared: u64,
}

impl Search<'_> {
    /// Returns the index and the id of each match.
    fn run(&self, key: &PlainKey<'_>, budget: &mut Budget) -> Result<Vec<(u64, ItemId)>, Error> {
        let (list, mut found, mut compared) = (key.list()?, Vec::new(), 0);
        // BullMQ searches its list of active jobs once for each stalled job, in one script.
        let is_timed = budget.is_timed();
        let read: ReadElement<Item> = if is_timed { uncounted } else { elements::item };
        if self.matches == 0 && self.compared == 0 && !is_timed {
            budget.expect(list.count())?;
        }
        elements::visit(&list, ALL_RANKS, self.from, budget, read, &mut |Item { id, blob }| {
            let index = if self.from == End::Front { compared } else { list.count() - 1 - compared };
            found.extend((blob.value == self.value).then_some((index, id)));
            compared += 1;
            Ok(compared != self.compared && (self.matches == 0 || (found.len() as u64) < self.matches))
        })?;
        if is_timed {
            budget.spend(found.len(), 0)?;
        }
        Ok(found)
    }
}

/// Reads an item, and checks only the time of the script.
fn uncounted(list: &Elements<'_>, place: &Place, budget: &mut Budget) -> Result<Item, Error> {
    budget.spend(0, 0)?;
    Ok(list.item(place)?)
}

fn end_of(signed: i64) -> End {
    if signed < 0 { End::Back } else { End::Front }
}

pub(crate) fn linsert(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let side = if is(&words[2], "before") {
        End::Front
    } else {
        is(&words[2], "after").then_some(End::Back).ok_or(Error::SYNTAX)?
    };
    call.terms.check_value(words[4].len())?;
    call.budget.spend(1, words[4].len())?;
    let search = Search { value: &words[3], from: End::Front, matches: 1, compared: 0 };
    let Some(found) = call.prepare(&keys[0], PlainType::List, |key, budget| search.run(key, budget))? else {
        return Ok(Reply::Integer(0));
    };
    let insert = found.into_iter().map(|(_, id)| ListOp::Insert(id, side, values::blob(&words[4])));
    Ok(match elements::change_list(call, &keys[0], insert, Lifetime::Usual)? {
        Some(ListChange::Stored { count, .. }) => {
            call.notify(&keys[0], "linsert");
            Reply::count(count as usize)
        }
        _ => Reply::Integer(-1),
    })
}

pub(crate) fn lrem(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let wanted = signed_count(&words[2])?;
    let search =
        Search { value: &words[3], from: end_of(wanted), matches: wanted.unsigned_abs(), compared: 0 };
    let found =
        call.prepare(&keys[0], PlainType::List, |key, budget| search.run(key, budget))?.unwrap_or_default();
    let removed = found.len();
    elements::change_list(
        call,
        &keys[0],
        found.into_iter().map(|(_, id)| ListOp::Remove(id)),
        Lifetime::Usual,
    )?;
    call.notify_removal(&keys[0], "lrem", removed)?;
    Ok(Reply::count(removed))
}

pub(crate) fn lpos(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (mut rank, mut wanted, mut compared) = (1, None, 0);
    for option in words[3..].chunks(2) {
        match option {
            [name, word] if is(name, "rank") => {
                rank = Some(signed_count(word)?).filter(|rank| *rank != 0).ok_or(Error::of(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                     negative to start from the end of the list",
                ))?;
            }
            [name, word] if is(name, "count") => {
                wanted = Some(count(word, 0, "ERR COUNT can't be negative")?);
            }
            [name, word] if is(name, "maxlen") => compared = count(word, 0, "ERR MAXLEN can't be negative")?,
            _ => return Err(Error::SYNTAX),
        }
    }
    let skipped = rank.unsigned_abs() - 1;
    let matches = if wanted == Some(0) { 0 } else { skipped + wanted.unwrap_or(1) };
    let search = Search { value: &words[2], from: end_of(rank), matches, compared };
    let found = call.read_as(&keys[0], PlainType::List, |key, budget| search.run(key, budget))?;
    let mut indexes =
        found.into_iter().flatten().skip(skipped as usize).map(|(index, _)| Reply::count(index as usize));
    Ok(if wanted.is_some() { Reply::Array(indexes.collect()) } else { indexes.next().unwrap_or(Reply::Null) })
}
