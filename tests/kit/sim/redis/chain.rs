//! The judge of a queue database as one Redis. Each write of the clients also swaps a key for its
//! own number, and raises a counter. So it names the write before it, and a read shows the last
//! write and the number of all.
//!
//! - All answers show one chain, and nothing beside it.
//! - An answer shows what was answered before its request.
//! - Once a later home has answered, a write of an earlier one has happened or never will.

/// The node, its run, and the id of a tenure.
pub(super) type HomeName = (usize, u32, u64);

/// The writes that homes have run, and the last one that a client knows.
#[derive(Default)]
pub(super) struct Chain {
    links: Vec<Link>,
    /// The last write that an answer has shown.
    tip: Option<usize>,
    /// The home whose answer has the latest request, and the number of writes that had run by then.
    last_home: Option<(HomeName, usize)>,
}

struct Link {
    before: Option<usize>,
    /// Number of writes in its chain, itself included.
    length: i64,
    home: HomeName,
    /// The last key that a write of its chain has made permanent.
    permanent: Option<u64>,
}

/// The state of the chain that a request has seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sight {
    last: Option<usize>,
    /// The counter.
    count: i64,
    /// The tip, and the number of writes that had run, when the request began.
    tip: Option<usize>,
    writes: usize,
}

impl Sight {
    /// Returns the last write.
    pub(super) fn last(&self) -> Option<usize> {
        self.last
    }
}

impl Chain {
    /// Returns the number of the next write.
    pub(super) fn next(&self) -> usize {
        self.links.len()
    }

    /// Returns the sight of a read.
    pub(super) fn see(&self, last: Option<usize>, count: i64) -> Sight {
        Sight { last, count, tip: self.tip, writes: self.links.len() }
    }

    /// Adds a write that has followed `before`, and returns its sight.
    pub(super) fn write(
        &mut self,
        home: HomeName,
        before: Option<usize>,
        count: i64,
        permanent: Option<u64>,
    ) -> Sight {
        let permanent = permanent.or(self.permanent(before));
        self.links.push(Link { before, length: self.length(before) + 1, home, permanent });
        self.see(Some(self.links.len() - 1), count)
    }

    /// Returns a key that must exist after a write.
    pub(super) fn permanent(&self, last: Option<usize>) -> Option<u64> {
        self.links[last?].permanent
    }

    /// Returns the last write that has run, if it follows `seen` and makes a key permanent, and
    /// that key.
    pub(super) fn next_permanent(&self, seen: Option<usize>) -> Option<(usize, u64)> {
        let link = self.links.last().filter(|link| link.before == seen)?;
        let key = link.permanent.filter(|key| Some(*key) != self.permanent(seen))?;
        Some((self.links.len() - 1, key))
    }

    /// True if a sight shows the last write of another one.
    pub(super) fn shows(&self, sight: Sight, earlier: Sight) -> bool {
        self.follows(sight.last, earlier.last)
    }

    /// Judges an answer. `home` is `None` if a holder has handed out a kept reply. Returns the
    /// writes that no earlier answer has shown.
    pub(super) fn answer(&mut self, sight: Sight, home: Option<HomeName>) -> Result<Vec<usize>, String> {
        let Sight { last, count, tip, writes } = sight;
        if count != self.length(last) {
            return Err(format!("shows {count} writes, but the last one is number {}", self.length(last)));
        } else if !self.follows(last, tip) {
            return Err(format!("shows the write {last:?}, which lacks the answered write {tip:?}"));
        }
        let mut news = Vec::new();
        if !self.follows(self.tip, last) {
            if !self.follows(last, self.tip) {
                return Err(format!("shows the write {last:?}, and another answer {:?} instead", self.tip));
            }
            news.extend(self.back_from(last).take_while(|link| Some(*link) != self.tip));
            self.tip = last;
        }
        if let Some((answered, writes)) = self.last_home
            && let Some(late) =
                news.iter().find(|link| **link < writes && self.links[**link].home != answered)
        {
            return Err(format!("shows the write {late} late: the next home has answered without it"));
        }
        if let Some(home) = home.filter(|_| self.last_home.is_none_or(|(_, known)| known <= writes)) {
            self.last_home = Some((home, writes));
        }
        Ok(news)
    }

    fn length(&self, last: Option<usize>) -> i64 {
        last.map_or(0, |last| self.links[last].length)
    }

    /// True if the chain of `last` has `earlier`.
    fn follows(&self, last: Option<usize>, earlier: Option<usize>) -> bool {
        earlier.is_none() || self.back_from(last).find(|link| Some(*link) <= earlier) == earlier
    }

    fn back_from(&self, last: Option<usize>) -> impl Iterator<Item = usize> {
        std::iter::successors(last, |link| self.links[*link].before)
    }
}
