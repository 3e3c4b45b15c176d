//! The commands on a range of ranks, scores or names.

use super::{replies, writes};
use crate::call::{Budget, Call, Name, Outcome};
use crate::commands::arguments::{self, integer, is};
use crate::commands::values;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::query::plain_key::PlainType;
use meridian_core::types::sorted::{Ranking, Scored};
use meridian_core::value::score::{Place, Score};
use std::ops::Range;

/// The kind of the ends of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

/// A range as a command gives it.
enum Span<'a> {
    /// The first and the last rank. Negative ones count from the end.
    Ranks(i64, i64),
    Places(Place, Place),
    Names(NameBound<'a>, NameBound<'a>),
}

enum NameBound<'a> {
    Start,
    Before(&'a [u8]),
    After(&'a [u8]),
    End,
}

impl By {
    /// Returns the kind that the name of a command implies.
    fn of_command(name: &str) -> By {
        match name {
            _ if name.contains("lex") => By::Name,
            _ if name.ends_with("score") || name == "zcount" => By::Score,
            _ => By::Rank,
        }
    }

    fn parse<'a>(self, min: &'a [u8], max: &'a [u8]) -> Result<Span<'a>, Error> {
        Ok(match self {
            By::Rank => Span::Ranks(integer(min)?, integer(max)?),
            By::Score => Span::Places(score_bound(min, false)?, score_bound(max, true)?),
            By::Name => Span::Names(name_bound(min, false)?, name_bound(max, true)?),
        })
    }
}

fn score_bound(word: &[u8], is_max: bool) -> Result<Place, Error> {
    let number = word.strip_prefix(b"(").unwrap_or(word);
    let is_excluded = number.len() < word.len();
    let text = str::from_utf8(number).ok().map(|text| if text.is_empty() { "0" } else { text.trim_start() });
    let score = text.and_then(|text| Score::new(text.parse().ok()?));
    let score = score.ok_or(Error::of("ERR min or max is not a float"))?;
    Ok(if is_excluded == is_max { Place::before(score) } else { Place::after(score) })
}

fn name_bound(word: &[u8], is_max: bool) -> Result<NameBound<'_>, Error> {
    match word {
        b"-" => Ok(NameBound::Start),
        b"+" => Ok(NameBound::End),
        [first @ (b'(' | b'['), name @ ..] if (*first == b'(') == is_max => Ok(NameBound::Before(name)),
        [b'(' | b'[', name @ ..] => Ok(NameBound::After(name)),
        _ => Err(Error::of("ERR min or max not valid string range item")),
    }
}

impl Span<'_> {
    /// Returns the ranks of the members in the range, counted from the lowest score.
    fn ranks(
        &self,
        ranking: &Ranking<'_>,
        is_reversed: bool,
        budget: &mut Budget,
    ) -> Result<Range<u64>, Error> {
        let all = ranking.count();
        let (start, end) = match self {
            Span::Ranks(first, last) => {
                let Range { start, end } = arguments::ranks(*first, *last, all);
                if is_reversed { (all - end, all - start) } else { (start, end) }
            }
            Span::Places(min, max) => (ranking.rank(min)?, ranking.rank(max)?),
            Span::Names(min, max) => {
                let Some(first) = ranking.places(0..1)?.pop() else { return Ok(0..0) };
                let score = ranking.member(&first)?.score;
                if ranking.rank(&Place::after(score))? < all {
                    return Ok(walk(&values::ranked(ranking, 0..all, budget)?, min, max, is_reversed));
                }
                let rank = |bound: &NameBound<'_>| match bound {
                    NameBound::Start => Ok(0),
                    NameBound::Before(name) => ranking.rank(&Place::of(score, name)),
                    NameBound::After(name) => ranking.rank(&Place::of(score, name).next()),
                    NameBound::End => Ok(all),
                };
                (rank(min)?, rank(max)?)
            }
        };
        Ok(start..end.max(start))
    }
}

/// Returns the ranks of a range of names in a set with several scores, whose names have no order.
/// As Redis does in a small set, it takes the first run of members that lie in the range.
fn walk(members: &[Scored], min: &NameBound<'_>, max: &NameBound<'_>, is_reversed: bool) -> Range<u64> {
    let is_low = |scored: &Scored| !min.precedes(&scored.member);
    let is_high = |scored: &Scored| max.precedes(&scored.member);
    if members.last().is_none_or(is_low) || members.first().is_none_or(is_high) {
        return 0..0;
    }
    if is_reversed {
        let end = members.len() - members.iter().rev().take_while(|it| is_high(it)).count();
        let count = members[..end].iter().rev().take_while(|it| !is_low(it)).count();
        (end - count) as u64..end as u64
    } else {
        let start = members.iter().take_while(|it| is_low(it)).count();
        let count = members[start..].iter().take_while(|it| !is_high(it)).count();
        start as u64..(start + count) as u64
    }
}

impl NameBound<'_> {
    /// True if the bound lies before a name.
    fn precedes(&self, name: &[u8]) -> bool {
        match self {
            NameBound::Start => true,
            NameBound::Before(bound) => *bound <= name,
            NameBound::After(bound) => *bound < name,
            NameBound::End => false,
        }
    }
}

/// Runs ZCOUNT and ZLEXCOUNT.
pub(crate) fn zcount(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let span = By::of_command(&arguments::name(words)).parse(&words[2], &words[3])?;
    let ranks =
        call.read_as(&keys[0], PlainType::Sorted, |key, budget| span.ranks(&key.ranking()?, false, budget))?;
    Ok(Reply::Integer(ranks.map_or(0, |ranks| ranks.end - ranks.start).cast_signed()))
}

/// Runs ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX.
pub(crate) fn zremrange(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let span = By::of_command(&arguments::name(words)).parse(&words[2], &words[3])?;
    let name = &keys[0];
    let found = call.prepare(name, PlainType::Sorted, |key, budget| {
        let ranking = key.ranking()?;
        Ok((ranking.count(), span.ranks(&ranking, false, budget)?))
    })?;
    let Some((all, ranks)) = found.filter(|(_, ranks)| !ranks.is_empty()) else { return Ok(Reply::count(0)) };
    let removed = ranks.end - ranks.start;
    if removed == all {
        values::delete(call, name)?;
    } else if !wipe(call, name, all, &ranks)? {
        let members = call.read(name, |key, budget| {
            budget.spend_on_trim(removed)?;
            let uncounted = &mut Budget::new(usize::MAX, budget.bytes);
            let ranked = values::ranked(&key.ranking()?, ranks, uncounted);
            budget.lacks_bytes |= uncounted.lacks_bytes;
            ranked.inspect(|_| budget.bytes = uncounted.bytes)
        })?;
        writes::remove(call, name, members.iter().map(|it| &it.member))?;
    }
    let event = arguments::among(words, &["zremrangebylex", "zremrangebyrank", "zremrangebyscore"]);
    call.notify_removal(name, event, removed as usize)?;
    Ok(Reply::count(removed as usize))
}

/// Tries to remove most of `all` members with one write, which costs what it keeps.
fn wipe(call: &mut Call<'_>, name: &Name, all: u64, ranks: &Range<u64>) -> Result<bool, Error> {
    let (kept, rows) = (all - (ranks.end - ranks.start), call.budget.rows);
    if 2 * kept > all {
        return Ok(false);
    }
    call.budget.spend_on_trim(kept)?;
    let is_done = writes::wipe_ranks(call, name, ranks)?;
    if !is_done {
        call.budget.rows = rows;
    }
    Ok(is_done)
}

/// The options of ZRANGE.
struct RangeOptions {
    by: By,
    is_reversed: bool,
    with_scores: bool,
    offset: i64,
    /// The number of members; a negative one for all.
    limit: i64,
}

impl RangeOptions {
    fn parse(name: &str, mut words: &[Vec<u8>]) -> Result<RangeOptions, Error> {
        let is_general = matches!(name, "zrange" | "zrangestore");
        let (by, is_reversed) = (By::of_command(name), name.starts_with("zrev"));
        let mut options = RangeOptions { by, is_reversed, with_scores: false, offset: 0, limit: -1 };
        while let Some(word) = words.split_off_first() {
            match words {
                _ if is(word, "withscores") && name != "zrangestore" => options.with_scores = true,
                [offset, limit, rest @ ..] if is(word, "limit") => {
                    (options.offset, options.limit, words) = (integer(offset)?, integer(limit)?, rest);
                }
                _ if is(word, "rev") && is_general && !options.is_reversed => options.is_reversed = true,
                _ if is(word, "bylex") && is_general && options.by == By::Rank => options.by = By::Name,
                _ if is(word, "byscore") && is_general && options.by == By::Rank => options.by = By::Score,
                _ => return Err(Error::SYNTAX),
            }
        }
        match options.by {
            By::Rank if options.limit != -1 => Err(Error::of(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            )),
            By::Rank => Ok(RangeOptions { offset: 0, ..options }),
            By::Name if options.with_scores => {
                Err(Error::of("ERR syntax error, WITHSCORES not supported in combination with BYLEX"))
            }
            By::Name | By::Score => Ok(options),
        }
    }

    /// Returns the part of a range that LIMIT leaves.
    fn cut(&self, Range { start, end }: Range<u64>) -> Range<u64> {
        let skipped = self.offset.cast_unsigned().min(end - start);
        let taken = self.limit.cast_unsigned().min(end - start - skipped);
        if self.is_reversed {
            end - skipped - taken..end - skipped
        } else {
            start + skipped..start + skipped + taken
        }
    }
}

/// Runs ZRANGE, its older forms, and ZRANGESTORE.
pub(crate) fn zrange(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (source, [from, to, options @ ..]) = (&keys[keys.len() - 1], &words[1 + keys.len()..]) else {
        unreachable!("the table asks for a range")
    };
    let options = RangeOptions::parse(&arguments::name(words), options)?;
    let (min, max) = if options.is_reversed && options.by != By::Rank { (to, from) } else { (from, to) };
    let span = options.by.parse(min, max)?;
    call.may_read(source)?;
    let members = call.read_as(source, PlainType::Sorted, |key, budget| {
        let ranking = key.ranking()?;
        values::ranked(&ranking, options.cut(span.ranks(&ranking, options.is_reversed, budget)?), budget)
    })?;
    let mut members = members.unwrap_or_default();
    if let [target, _] = keys {
        return values::store(call, target, (members.len(), "zrangestore"), |call| {
            values::set_sorted(call, target, members, Lifetime::Usual)
        });
    } else if options.is_reversed {
        members.reverse();
    }
    Ok(replies::members(members, options.with_scores))
}
