//! Reading a sorted set: whole, in pages, or one member.

use super::Scored;
use super::member::{members_from, score};
use super::ranking::Ranking;
use crate::store::storage::StorageError;
use crate::types::View;
use crate::types::ordered::{PAGE_BYTES_MAX, PageOrder, RankQuery, RankWindow};
use crate::value::score::Place;
use alloc::vec::Vec;

/// Members of a sorted set that follow each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortedPage {
    /// The members, in the order that was asked for.
    pub members: Vec<Scored>,
    /// Number of members of the whole set that precede the first one in the order of scores.
    pub rank: Option<u64>,
    /// Number of members between the scores that were asked for.
    pub count: u64,
}

/// Reads a page. Returns the position for the next one too, if more members follow.
pub(crate) fn page(view: View<'_>, query: &RankQuery) -> Result<(SortedPage, Option<Vec<u8>>), StorageError> {
    let ranking = Ranking::open(view)?;
    if query.order != PageOrder::ByName {
        return read(&ranking, query, PAGE_BYTES_MAX);
    }
    let (members, next) = members_from(view, query.after.as_deref().unwrap_or_default(), query.limit)?;
    Ok((SortedPage { members, rank: None, count: ranking.count() }, next))
}

/// Reads all members; `None` if there are more than `limit`, or more bytes than `bytes_max`.
pub(crate) fn whole(
    view: View<'_>,
    limit: usize,
    bytes_max: usize,
) -> Result<Option<SortedPage>, StorageError> {
    let ranking = Ranking::open(view)?;
    if ranking.count() > limit as u64 {
        return Ok(None);
    }
    let (page, next) = read(&ranking, &RankQuery { limit, ..RankQuery::default() }, bytes_max)?;
    Ok(next.is_none().then_some(page))
}

/// Reads one member. The page is empty if the set lacks it.
pub(crate) fn rank(view: View<'_>, member: &[u8], is_descending: bool) -> Result<SortedPage, StorageError> {
    let Some(score) = score(view, member)? else { return Ok(SortedPage::default()) };
    let ranking = Ranking::open(view)?;
    let (rank, count) = (ranking.rank(&Place::of(score, member))?, ranking.count());
    let rank = if is_descending { count.saturating_sub(rank + 1) } else { rank };
    Ok(SortedPage {
        members: alloc::vec![Scored { member: member.to_vec(), score }],
        rank: Some(rank),
        count,
    })
}

fn read(
    ranking: &Ranking<'_>,
    query: &RankQuery,
    bytes_max: usize,
) -> Result<(SortedPage, Option<Vec<u8>>), StorageError> {
    let member = |place: &Place| ranking.member(place);
    let RankWindow { elements: members, rank, count, next } =
        ranking.window(query, bytes_max, member, |it| it.member.len())?;
    Ok((SortedPage { members, rank: Some(rank), count }, next))
}
