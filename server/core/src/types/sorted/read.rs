//! Reading a sorted set: whole, in pages, or one member.

use super::Scored;
use super::member::{PAGE_BYTES_MAX, members_from, score};
use super::ranking::Ranking;
use crate::score::{Place, Score};
use crate::storage::StorageError;
use crate::types::View;
use alloc::vec::Vec;

/// The order of a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PageOrder {
    /// The lowest score comes first.
    #[default]
    Ascending,
    /// The highest score comes first.
    Descending,
    /// By name, without ranks, bounds and offset. The pages miss no member whose score changes.
    ByName,
}

/// A request for a page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RankQuery {
    /// The order of the members.
    pub order: PageOrder,
    /// The lowest score to return.
    pub min: Option<Score>,
    /// The highest score to return.
    pub max: Option<Score>,
    /// Number of members to skip, unless `after` is given.
    pub offset: u64,
    /// The position that the previous page has returned.
    pub after: Option<Vec<u8>>,
    /// Maximum number of members.
    pub limit: usize,
}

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
    let (all, is_descending) = (ranking.count(), query.order == PageOrder::Descending);
    let low = query.min.map_or(Ok(0), |min| ranking.rank(&Place::before(min)))?;
    let high = query.max.map_or(Ok(all), |max| ranking.rank(&Place::after(max)))?.max(low);
    // From here on, ranks count in the order of the query.
    let (first, end) = if is_descending { (all - high, all - low) } else { (low, high) };
    let first = match query.after.as_deref().map(Place::from_bytes) {
        None => first.saturating_add(query.offset),
        Some(after) if is_descending => first.max(all - ranking.rank(&after)?),
        Some(after) => first.max(ranking.rank(&after.next())?),
    };
    let ranks = first.min(end)..first.saturating_add(query.limit as u64).min(end);
    let mut page = SortedPage { members: Vec::new(), rank: Some(ranks.start), count: high - low };
    let mut places =
        ranking.places(if is_descending { all - ranks.end..all - ranks.start } else { ranks })?;
    if is_descending {
        places.reverse();
    }
    let mut bytes = 0;
    for place in &places {
        let scored = ranking.member(place)?;
        bytes += scored.member.len();
        page.members.push(scored);
        if bytes > bytes_max {
            break;
        }
    }
    let has_more = first.saturating_add(page.members.len() as u64) < end;
    let last = places[..page.members.len()].last().filter(|_| has_more);
    Ok((page, last.map(|last| last.as_bytes().to_vec())))
}
