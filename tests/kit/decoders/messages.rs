//! Messages between nodes, one target for each kind. The input is the message without its tag.

use super::values::whole;
use super::{Target, samples, strong, votes};
use meridian_core::base::codec::Encode as _;
use meridian_core::causal::delta::FOOTPRINT_PER_BYTE_MAX;
use meridian_core::message::Message;
use meridian_core::message::report_stream::ReportStream;
use std::sync::LazyLock;

const FRESH: u8 = 1;
const PULL: u8 = 2;
const MISSING: u8 = 3;
const POLL: u8 = 4;
const REPORT: u8 = 5;
const ASK: u8 = 6;
const ANSWER: u8 = 7;
const COORDINATOR: u8 = 8;
const VERSION: u8 = 9;
const STRONG: u8 = 10;
const RELAY: u8 = 11;
const CHANNEL: u8 = 12;
const PROMISE: u8 = 13;
const RIGHTS: u8 = 14;
const VOTE: u8 = 15;

/// Memory for deltas, which are read, written and read again.
const DELTAS: u64 = 3 * FOOTPRINT_PER_BYTE_MAX as u64;
const LISTS: u64 = 64;

pub(super) const TARGETS: [Target; 17] = [
    Target { name: "message-vote", check: check::<VOTE>, seeds: seeds::<VOTE>, memory_per_byte: DELTAS },
    Target { name: "row-vote", check: votes::row, seeds: votes::rows, memory_per_byte: DELTAS },
    Target { name: "message-rights", check: check::<RIGHTS>, seeds: seeds::<RIGHTS>, memory_per_byte: LISTS },
    Target {
        name: "message-promise",
        check: check::<PROMISE>,
        seeds: seeds::<PROMISE>,
        memory_per_byte: LISTS,
    },
    Target {
        name: "message-channel",
        check: check::<CHANNEL>,
        seeds: seeds::<CHANNEL>,
        memory_per_byte: LISTS,
    },
    Target { name: "message-fresh", check: check::<FRESH>, seeds: seeds::<FRESH>, memory_per_byte: DELTAS },
    Target { name: "message-relay", check: check::<RELAY>, seeds: seeds::<RELAY>, memory_per_byte: DELTAS },
    Target { name: "report-stream", check: report_stream, seeds: short_reports, memory_per_byte: DELTAS },
    Target { name: "message-pull", check: check::<PULL>, seeds: seeds::<PULL>, memory_per_byte: LISTS },
    Target {
        name: "message-missing",
        check: check::<MISSING>,
        seeds: seeds::<MISSING>,
        memory_per_byte: DELTAS,
    },
    Target { name: "message-poll", check: check::<POLL>, seeds: seeds::<POLL>, memory_per_byte: LISTS },
    Target { name: "message-report", check: check::<REPORT>, seeds: seeds::<REPORT>, memory_per_byte: LISTS },
    Target { name: "message-ask", check: check::<ASK>, seeds: seeds::<ASK>, memory_per_byte: LISTS },
    Target { name: "message-answer", check: check::<ANSWER>, seeds: seeds::<ANSWER>, memory_per_byte: LISTS },
    Target {
        name: "message-coordinator",
        check: check::<COORDINATOR>,
        seeds: seeds::<COORDINATOR>,
        memory_per_byte: LISTS,
    },
    Target {
        name: "message-version",
        check: check::<VERSION>,
        seeds: seeds::<VERSION>,
        memory_per_byte: LISTS,
    },
    Target {
        name: "message-strong",
        check: check::<STRONG>,
        seeds: seeds::<STRONG>,
        memory_per_byte: strong::LISTS,
    },
];

/// Returns the target for a kind of message.
pub fn target_of(message: &Message) -> &'static str {
    match message {
        Message::Fresh { .. } => "message-fresh",
        Message::Relay { .. } => "message-relay",
        Message::Pull { .. } => "message-pull",
        Message::Missing { .. } => "message-missing",
        Message::Poll { .. } => "message-poll",
        Message::Report(_) => "message-report",
        Message::Ask { .. } => "message-ask",
        Message::Answer { .. } => "message-answer",
        Message::Coordinator(_) => "message-coordinator",
        Message::Version(_) => "message-version",
        Message::Strong(_) => "message-strong",
        Message::Channel(_) => "message-channel",
        Message::Promise(_) => "message-promise",
        Message::Rights(_) => "message-rights",
        Message::Vote(_) => "message-vote",
    }
}

fn check<const TAG: u8>(rest: &[u8]) -> bool {
    let bytes = [&[TAG], rest].concat();
    let Some(message) = whole::<Message>(&bytes) else { return false };
    let written = message.to_bytes();
    match &message {
        Message::Fresh { deltas, .. } | Message::Relay { deltas, .. } | Message::Missing { deltas, .. } => {
            let memory: usize = deltas.iter().map(|delta| delta.footprint()).sum();
            assert!(memory <= bytes.len() * FOOTPRINT_PER_BYTE_MAX + 512, "{memory} of {}", bytes.len());
            assert_eq!(Message::from_bytes(&written), Ok(message), "the message is read back");
        }
        _ => assert_eq!(written, bytes, "{message:?} has a second encoding"),
    }
    true
}

fn reports() -> impl Iterator<Item = Message> {
    static REPORTS: LazyLock<Vec<Message>> = LazyLock::new(|| {
        samples::messages().into_iter().filter(|message| matches!(message, Message::Report(_))).collect()
    });
    REPORTS.iter().cloned()
}

/// Returns one end of a stream that has carried the samples of reports.
fn used_stream() -> ReportStream {
    let mut stream = ReportStream::default();
    reports().for_each(|report| drop(stream.encode(report)));
    stream
}

/// A message that follows earlier reports is valid by itself too, and is sent on unchanged.
fn report_stream(bytes: &[u8]) -> bool {
    let Ok(message) = used_stream().decode(bytes) else { return false };
    assert_eq!(Message::from_bytes(&message.to_bytes()).as_ref(), Ok(&message));
    assert_eq!(used_stream().decode(&used_stream().encode(message.clone())), Ok(message));
    true
}

fn short_reports() -> Vec<Vec<u8>> {
    reports().map(|report| used_stream().encode(report)).collect()
}

fn seeds<const TAG: u8>() -> Vec<Vec<u8>> {
    let all = samples::messages().into_iter().map(|message| message.to_bytes());
    all.filter(|bytes| bytes[0] == TAG).map(|bytes| bytes[1..].to_vec()).collect()
}
