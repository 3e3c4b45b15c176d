//! The parameters and the answers of reads of a sorted set.

use crate::http::answer::ApiError;
use crate::http::json_value::scored;
use crate::http::parameters::{Parameters, invalid};
use meridian_api::input;
use meridian_api::name::from_text;
use meridian_api::sorted::{self as json, MemberRank};
use meridian_core::replica::read::Part;
use meridian_core::types::ordered::{PageOrder, RankQuery};
use meridian_core::types::sorted::SortedPage;
use meridian_core::value::score::Score;
use serde::Serialize;

/// The answer to a read of a part.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum SortedPart {
    /// One member; `null` if the set lacks it.
    Member(Option<MemberRank>),
    Page(json::SortedPage),
}

/// Takes the parameters that only ordered types have. A page lacks its limit and its cursor.
pub(super) fn take(parameters: &mut Parameters) -> Result<Option<Part>, ApiError> {
    let order = parameters.text("order")?.map(|order| match &input::word(&order)[..] {
        "asc" => Ok(PageOrder::Ascending),
        "desc" => Ok(PageOrder::Descending),
        "member" => Ok(PageOrder::ByName),
        _ => Err(invalid("`order` must be `asc`, `desc` or `member`")),
    });
    let offset = parameters.text("offset")?.map(|text| text.trim().parse::<u64>());
    let offset = offset.transpose().map_err(|_| invalid("`offset` must be a whole number from 0"))?;
    let (min, max) = (bound(parameters, "min")?, bound(parameters, "max")?);
    let (has_order, order) = (order.is_some(), order.transpose()?.unwrap_or_default());
    let is_descending = order == PageOrder::Descending;
    let is_page = offset.is_some() || min.is_some() || max.is_some();
    Ok(match parameters.text("member")? {
        member if order == PageOrder::ByName && (is_page || member.is_some()) => {
            return Err(invalid(
                "`order=member` reads all members: it excludes `member`, `min`, `max` and `offset`",
            ));
        }
        Some(_) if is_page => {
            return Err(invalid("`member` asks for one member: it excludes `min`, `max` and `offset`"));
        }
        Some(text) if text.is_empty() => return Err(invalid("`member` must not be empty")),
        Some(text) => Some(Part::Rank { member: from_text(&text).into(), is_descending }),
        None => (is_page || has_order).then(|| {
            Part::Ranks(RankQuery { order, min, max, offset: offset.unwrap_or(0), ..RankQuery::default() })
        }),
    })
}

fn bound(parameters: &mut Parameters, name: &str) -> Result<Option<Score>, ApiError> {
    let parse = |text: String| json::Score::parse(&text).and_then(|score| Score::new(score.0));
    let bound = parameters.text(name)?.map(parse);
    bound
        .map(|score| score.ok_or_else(|| invalid(format!("`{name}` must be a number, `inf` or `-inf`"))))
        .transpose()
}

/// Returns the answer to a read of a part. `next` is the cursor of the next page.
pub(super) fn answer(part: &Part, page: &SortedPage, next: Option<String>) -> SortedPart {
    if let Part::Rank { .. } = part {
        return SortedPart::Member(
            page.members.first().zip(page.rank).map(|(it, rank)| MemberRank::new(it.score.get(), rank)),
        );
    }
    SortedPart::Page(json::SortedPage::new(
        page.members.iter().map(scored).collect(),
        page.rank,
        page.count,
        next,
    ))
}
