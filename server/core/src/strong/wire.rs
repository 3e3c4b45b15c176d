//! The messages about the store, beside the proposals of the coordinator.

use super::request::{LeaseId, Revision, StrongAnswer, StrongCall};
use super::rows::{number, put_numbers};
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::{OriginId, RequestId};
use crate::cluster::coordinator::Lineage;
use crate::cluster::room::Room;
use crate::cluster::round::{Round, RowChange};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// A message about the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrongMessage {
    /// The lineage of the sender's map. A node in another one ignores the message.
    pub lineage: Lineage,
    /// The content.
    pub content: StrongContent,
}

/// The content of a message about the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StrongContent {
    /// The state of the sender. It follows the rounds that were sent before it.
    Status(CopyStatus),
    /// Says that the sender leads. It overtakes the rounds.
    Heartbeat {
        /// The run of the sender.
        run: OriginId,
        /// Its term.
        term: u64,
    },
    /// Says that a round which the receiver has accepted is committed.
    Committed {
        /// The term in which the sender has proposed the round.
        term: u64,
        /// The last revision of the round.
        revision: Revision,
    },
    /// The order of the waiters at a leader that hands over to the receiver.
    Places {
        /// The term of the sender.
        term: u64,
        /// The lease of each waiter, and a hash of the key or queue for which it waits.
        order: Vec<(LeaseId, u64)>,
    },
    /// Consecutive committed rounds.
    Rounds(Vec<Arc<Round>>),
    /// Asks for what the sender's copy lacks. The answer is `Rounds` or `Part`.
    Fetch {
        /// The revision of the sender's copy, if it has one that counts.
        has: Option<Revision>,
        /// The revision of the whole copy that the sender is staging, and its last row so far.
        staged: Option<(Revision, Vec<u8>)>,
    },
    /// A part of a whole copy.
    Part(CopyPart),
    /// Calls for the leader.
    Calls(ForwardedCalls),
    /// The leader's answers to calls.
    Verdicts {
        /// The run that has made the calls.
        run: OriginId,
        /// The answers.
        verdicts: Vec<(CallAttempt, Verdict)>,
    },
}

/// The state of a node's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyStatus {
    /// The run of the node.
    pub run: OriginId,
    /// The term in which the node leads, if a majority has answered it lately.
    pub leads: Option<u64>,
    /// The revision of its copy, if it has one that counts.
    pub has: Option<Revision>,
    /// The revision with which a recovery on this node would begin.
    pub newest: Revision,
    /// True if the copy had all revisions a moment ago.
    pub is_current: bool,
    /// The free space of the disk.
    pub room: Room,
    /// The time that syncs of the disk take, in milliseconds; 0 unless they stay slow.
    pub slow_sync_ms: u64,
}

/// Some rows of a whole copy, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyPart {
    /// The revision of the copy.
    pub revision: Revision,
    /// The row before the first one; empty at the beginning.
    pub after: Vec<u8>,
    /// The rows.
    pub rows: Vec<RowChange>,
    /// True if the copy has no further rows.
    pub is_last: bool,
}

/// The calls that a node passes on in one turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedCalls {
    /// The run of the sender.
    pub run: OriginId,
    /// The run of the leader. Only this run knows whether it has had the message before.
    pub leader_run: OriginId,
    /// The number of the message among those of the sender's run.
    pub number: u64,
    /// The calls.
    pub calls: Vec<ForwardedCall>,
    /// Earlier calls for which nobody waits any more.
    pub cancelled: Vec<RequestId>,
}

/// A call for the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedCall {
    /// The attempt.
    pub attempt: CallAttempt,
    /// The rest of the call's time for waiting, in milliseconds.
    pub wait_ms: u64,
    /// The call.
    pub call: Arc<StrongCall>,
}

/// One attempt to have a leader answer a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallAttempt {
    /// The id of the call in its node's run.
    pub id: RequestId,
    /// The number of the attempt.
    pub number: u64,
}

/// The end of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The leader has answered.
    Answered(StrongAnswer),
    /// The node does not lead, and has not proposed the call.
    Returned,
    /// The node has proposed the call, and does not lead any more.
    Interrupted,
}

impl StrongMessage {
    /// Returns the approximate memory of the message beside its own size, in bytes.
    pub fn footprint(&self) -> usize {
        self.content.footprint()
    }

    /// True if the message may wait behind other data. The others, but for the
    /// heartbeat, must keep their order among the proposals of the coordinator.
    pub fn is_bulk(&self) -> bool {
        matches!(self.content, StrongContent::Part(_))
    }
}

impl StrongContent {
    pub(super) fn footprint(&self) -> usize {
        match self {
            StrongContent::Status(_)
            | StrongContent::Heartbeat { .. }
            | StrongContent::Committed { .. }
            | StrongContent::Fetch { .. } => 0,
            StrongContent::Places { order, .. } => size_of_val(order.as_slice()),
            StrongContent::Rounds(rounds) => rounds.iter().map(|round| round.footprint()).sum(),
            StrongContent::Part(part) => part.rows.iter().map(RowChange::footprint).sum(),
            StrongContent::Calls(calls) => calls.calls.iter().map(ForwardedCall::footprint).sum(),
            StrongContent::Verdicts { verdicts, .. } => {
                verdicts.iter().map(|(_, verdict)| verdict.footprint()).sum()
            }
        }
    }
}

impl ForwardedCall {
    pub(super) fn footprint(&self) -> usize {
        self.call.request.footprint()
    }
}

impl Verdict {
    pub(super) fn footprint(&self) -> usize {
        if let Verdict::Answered(answer) = self { answer.footprint() } else { size_of::<Verdict>() }
    }
}

/// Size at which a message takes no further call or answer, in bytes.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Divides calls or answers among messages.
pub(super) fn in_messages<T>(items: Vec<T>, footprint: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut messages = alloc::vec![Vec::new()];
    let mut bytes = 0;
    for item in items {
        if bytes >= MESSAGE_BYTES_MAX {
            messages.push(Vec::new());
            bytes = 0;
        }
        bytes += footprint(&item);
        messages.last_mut().expect("there is a message").push(item);
    }
    messages
}

const STATUS: u8 = 1;
const ROUNDS: u8 = 2;
const FETCH: u8 = 3;
const PART: u8 = 4;
const CALLS: u8 = 5;
const VERDICTS: u8 = 6;
const HEARTBEAT: u8 = 7;
const COMMITTED: u8 = 8;
const PLACES: u8 = 9;

impl Encode for StrongMessage {
    fn encode(&self, out: &mut Vec<u8>) {
        self.lineage.encode(out);
        match &self.content {
            StrongContent::Status(status) => {
                out.push(STATUS);
                status.encode(out);
            }
            StrongContent::Heartbeat { run, term } => {
                out.push(HEARTBEAT);
                out.extend(run.0.to_be_bytes());
                codec::put_varint(out, *term);
            }
            StrongContent::Committed { term, revision } => {
                out.push(COMMITTED);
                put_numbers(out, [*term, *revision]);
            }
            StrongContent::Places { term, order } => {
                out.push(PLACES);
                put_numbers(out, [*term, order.len() as u64]);
                for (lease, line) in order {
                    codec::put_varint(out, lease.0);
                    out.extend(line.to_be_bytes());
                }
            }
            StrongContent::Rounds(rounds) => {
                out.push(ROUNDS);
                codec::put_varint(out, rounds.len() as u64);
                rounds.iter().for_each(|round| round.encode(out));
            }
            StrongContent::Fetch { has, staged } => {
                out.push(FETCH);
                codec::put_option(out, *has, codec::put_varint);
                codec::put_option(out, staged.as_ref(), |out, (revision, row)| {
                    codec::put_varint(out, *revision);
                    codec::put_bytes(out, row);
                });
            }
            StrongContent::Part(CopyPart { revision, after, rows, is_last }) => {
                out.extend([PART, u8::from(*is_last)]);
                codec::put_varint(out, *revision);
                codec::put_bytes(out, after);
                codec::put_list(out, rows);
            }
            StrongContent::Calls(calls) => {
                out.push(CALLS);
                calls.encode(out);
            }
            StrongContent::Verdicts { run, verdicts } => {
                out.push(VERDICTS);
                out.extend(run.0.to_be_bytes());
                codec::put_list(out, verdicts);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let lineage = Lineage::decode(input)?;
        let content = match input.u8()? {
            STATUS => StrongContent::Status(CopyStatus::decode(input)?),
            HEARTBEAT => StrongContent::Heartbeat { run: OriginId(input.u64()?), term: number(input)? },
            COMMITTED => StrongContent::Committed { term: number(input)?, revision: number(input)? },
            PLACES => {
                let (term, count) = (number(input)?, input.count(9)?);
                let order = (0..count).map(|_| Ok((LeaseId(number(input)?), input.u64()?)));
                StrongContent::Places { term, order: order.collect::<Result<_, DecodeError>>()? }
            }
            ROUNDS => StrongContent::Rounds(input.list::<Round>(5)?.into_iter().map(Arc::new).collect()),
            FETCH => StrongContent::Fetch {
                has: input.option(number)?,
                staged: input.option(|input| Ok((number(input)?, input.bytes()?.to_vec())))?,
            },
            PART => StrongContent::Part(CopyPart {
                is_last: input.flag()?,
                revision: number(input)?,
                after: input.bytes()?.to_vec(),
                rows: input.list(2)?,
            }),
            CALLS => StrongContent::Calls(ForwardedCalls::decode(input)?),
            VERDICTS => StrongContent::Verdicts { run: OriginId(input.u64()?), verdicts: input.list(3)? },
            tag => return Err(DecodeError::Tag { what: "strong message", tag }),
        };
        Ok(StrongMessage { lineage, content })
    }
}

impl Encode for CopyStatus {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.run.0.to_be_bytes());
        codec::put_option(out, self.leads, codec::put_varint);
        codec::put_option(out, self.has, codec::put_varint);
        codec::put_varint(out, self.newest);
        out.extend([u8::from(self.is_current), self.room as u8]);
        codec::put_marked(out, self.slow_sync_ms);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(CopyStatus {
            run: OriginId(input.u64()?),
            leads: input.option(number)?,
            has: input.option(number)?,
            newest: number(input)?,
            is_current: input.flag()?,
            room: *Room::ALL.get(usize::from(input.u8()?)).ok_or(DecodeError::Invalid("room"))?,
            slow_sync_ms: input.marked(number)?,
        })
    }
}

impl Encode for ForwardedCalls {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.run.0.to_be_bytes());
        out.extend(self.leader_run.0.to_be_bytes());
        put_numbers(out, [self.number, self.cancelled.len() as u64]);
        self.cancelled.iter().for_each(|id| codec::put_varint(out, id.0));
        codec::put_list(out, &self.calls);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(ForwardedCalls {
            run: OriginId(input.u64()?),
            leader_run: OriginId(input.u64()?),
            number: number(input)?,
            cancelled: (0..input.count(1)?)
                .map(|_| input.varint().map(RequestId))
                .collect::<Result<_, _>>()?,
            calls: input.list(9)?,
        })
    }
}

impl Encode for ForwardedCall {
    fn encode(&self, out: &mut Vec<u8>) {
        put_numbers(out, [self.attempt.id.0, self.attempt.number, self.wait_ms]);
        self.call.encode(out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (attempt, wait_ms) = (attempt(input)?, number(input)?);
        Ok(ForwardedCall { attempt, wait_ms, call: Arc::new(StrongCall::decode(input)?) })
    }
}

impl Encode for (CallAttempt, Verdict) {
    fn encode(&self, out: &mut Vec<u8>) {
        put_numbers(out, [self.0.id.0, self.0.number]);
        match &self.1 {
            Verdict::Answered(answer) => {
                out.push(1);
                answer.encode(out);
            }
            Verdict::Returned => out.push(2),
            Verdict::Interrupted => out.push(3),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let attempt = attempt(input)?;
        match input.u8()? {
            1 => Ok((attempt, Verdict::Answered(StrongAnswer::decode(input)?))),
            2 => Ok((attempt, Verdict::Returned)),
            3 => Ok((attempt, Verdict::Interrupted)),
            tag => Err(DecodeError::Tag { what: "verdict", tag }),
        }
    }
}

fn attempt(input: &mut Reader<'_>) -> Result<CallAttempt, DecodeError> {
    Ok(CallAttempt { id: RequestId(input.varint()?), number: input.varint()? })
}
