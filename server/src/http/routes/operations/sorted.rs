//! The operations that name one member of a sorted set.

use meridian_api::input;
use meridian_api::name::from_text;
use meridian_api::sorted as json;
use meridian_core::types::sorted::SortedOp;
use meridian_core::value::score::{Keep, Score};
use serde_json::value::RawValue;

/// Converts `score`, `increment` or `remove`. `number` is the field `value` or `by`.
pub(super) fn operation(
    name: &str,
    member: Option<&str>,
    number: Option<&RawValue>,
    keep: Option<&str>,
) -> Result<SortedOp, String> {
    let member = member.filter(|text| !text.is_empty());
    let member =
        from_text(member.ok_or_else(|| format!("`{name}` requires `member`: a string that is not empty"))?)
            .into_owned();
    let score = |field: &str, text: &str| {
        let score = serde_json::from_str(text).ok().and_then(|json::Score(number)| Score::new(number));
        score.ok_or_else(|| format!(r#"`{field}` must be a number, "inf" or "-inf""#))
    };
    let keep = keep.map(|word| match &input::word(word)[..] {
        "highest" => Ok(Keep::Highest),
        "lowest" => Ok(Keep::Lowest),
        _ => Err(r#"`keep` must be "highest" or "lowest""#),
    });
    Ok(match name {
        "score" => SortedOp::Score(
            member,
            score("value", number.ok_or("`score` requires `value`")?.get())?,
            keep.transpose()?,
        ),
        "increment" => SortedOp::Increment(member, score("by", number.map_or("1", RawValue::get))?),
        _ => SortedOp::Remove(member),
    })
}
