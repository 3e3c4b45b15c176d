//! The history of the columns: each request with its end, and the entries that exist at the end.

use crate::columns::Column;
use crate::sites::{REGIONS, region_of};
use serde::Serialize;
use std::collections::BTreeSet;
use std::io::{self, Write};

/// Age in µs up to which a beat is one of the last.
const RECENT_US: u64 = 1_000_000;

/// All requests of the columns. Times are in µs.
#[derive(Clone, Debug, Default)]
pub struct ProbeLog {
    /// Number of nodes in each region.
    pub nodes_per_region: usize,
    /// The requests in the order of their start. The number of each is its index.
    pub probes: Vec<ProbeCall>,
    /// The times when a node lost its disk or got an older one, each with the node.
    pub replaced: Vec<(u64, usize)>,
    /// The entries at the end.
    pub lists: Vec<FinalList>,
}

/// A request of a column.
#[derive(Clone, Debug, Serialize)]
pub struct ProbeCall {
    /// The number of the request. It is the value of a beat, and the key of an entry.
    pub number: usize,
    /// The column.
    pub column: Column,
    /// The region of the client.
    pub region: usize,
    /// The node that is asked.
    pub node: usize,
    /// Number of sessions that the client has lost before.
    pub session: u32,
    /// The operation.
    pub action: Action,
    /// The time when the request was due.
    pub due: u64,
    /// The time when it was sent.
    pub began: u64,
    /// The time of its end.
    pub ended: u64,
    /// The result.
    pub end: ProbeEnd,
}

/// The operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Writes the beat of the client's region.
    Beat,
    /// Creates a key.
    Entry,
    /// Reads the beat of this region.
    Read(usize),
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeEnd {
    /// The request has not ended.
    Open,
    /// The write was acknowledged at its level.
    Wrote,
    /// The read returned the beat with this number, or found none.
    Found(Option<usize>),
    /// The request was not applied, with this error code.
    Refused(String),
    /// The outcome is unknown, or the write did not reach its level.
    Unknown(String),
    /// The answer is not one that the request can have.
    Invalid(String),
}

/// The entries of a column that a node has at the end.
#[derive(Clone, Debug, Serialize)]
pub struct FinalList {
    /// The column.
    pub column: Column,
    /// The node.
    pub node: usize,
    /// The numbers of the entries.
    pub entries: BTreeSet<usize>,
}

impl ProbeLog {
    /// Returns the requests of a column.
    pub fn of(&self, column: Column) -> impl DoubleEndedIterator<Item = &ProbeCall> {
        self.probes.iter().filter(move |probe| probe.column == column)
    }

    /// Returns true if the column works since a time: in each region a write was acknowledged, and
    /// each beat was read with a value from about that time or later.
    pub fn works(&self, column: Column, since: u64) -> bool {
        let is_new = |beat: &ProbeCall| beat.began + RECENT_US >= since;
        let success = |probe: &ProbeCall| match probe.end {
            ProbeEnd::Wrote => Some((probe.region, None)),
            ProbeEnd::Found(Some(number)) if !probe.is_abroad() => {
                Some((probe.region, Some(self.probes.get(number).filter(|beat| is_new(beat))?.region)))
            }
            _ => None,
        };
        let recent = self.of(column).rev().take_while(|probe| probe.began >= since);
        recent.filter_map(success).collect::<BTreeSet<_>>().len() == REGIONS.len() * (1 + REGIONS.len())
    }

    /// Writes one line of JSON for each request, each replaced disk and each list.
    ///
    /// # Errors
    /// If the output fails.
    pub fn write(&self, output: &mut impl Write) -> io::Result<()> {
        let replaced = |(at, node): &(u64, usize)| serde_json::json!({ "replaced": node, "at": at });
        let lines = self.probes.iter().map(serde_json::to_string);
        let lines = lines.chain(self.replaced.iter().map(|fact| Ok(replaced(fact).to_string())));
        let mut lines = lines.chain(self.lists.iter().map(serde_json::to_string));
        lines.try_for_each(|line| writeln!(output, "{}", line?))
    }
}

impl ProbeCall {
    /// Returns a request that has not begun.
    pub fn new(column: Column, region: usize, node: usize, action: Action) -> ProbeCall {
        let end = ProbeEnd::Open;
        ProbeCall { number: 0, column, region, node, session: 0, action, due: 0, began: 0, ended: 0, end }
    }

    /// Returns the request of a client for an interval. Its region has this many nodes.
    pub(super) fn scheduled(column: Column, region: usize, nodes: u64, tick: u64) -> ProbeCall {
        let regions = REGIONS.len() as u64;
        let (action, turn) = match tick % 4 {
            0 => (Action::Beat, 0),
            2 => (Action::Entry, tick / 4),
            _ => (Action::Read((tick / 2 % regions) as usize), tick / 2 / regions),
        };
        ProbeCall::new(column, region, region + (turn % nodes * regions) as usize, action)
    }

    /// Returns true for a write.
    pub fn is_write(&self) -> bool {
        !matches!(self.action, Action::Read(_))
    }

    /// Returns true if the request succeeded.
    pub fn is_answered(&self) -> bool {
        matches!(self.end, ProbeEnd::Wrote | ProbeEnd::Found(_))
    }

    /// Returns true if the client asks a node of another region.
    pub fn is_abroad(&self) -> bool {
        region_of(self.node) != self.region
    }
}
