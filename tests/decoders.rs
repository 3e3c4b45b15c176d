//! The decoders of core, run on seeds and on mutations of them; and a check that every decoder has
//! a target.
//!
//! `make fuzz` runs the same targets for longer, guided by coverage. The decoders of the server are
//! tested beside their code (`server/src/decoders.rs`).

#![cfg_attr(debug_assertions, allow(dead_code, reason = "only `make check` runs the `heavy_` tests"))]

use meridian_core::causal::cell::Type;
use meridian_core::causal::delta::Effect;
use meridian_core::cluster::coordinator::{BallotContent, ClusterCommand, CoordinatorMessage};
use meridian_core::message::Message;
use meridian_core::message::promise::PromiseContent;
use meridian_core::message::publication::ChannelMessage;
use meridian_core::message::queue_round::VotePurpose;
use meridian_core::query::inspect::{FieldEntry, Finding, Inspection, Piece};
use meridian_core::repair::{Leaves, RepairRefusal, RepairRequest, RepairResponse};
use meridian_core::replica::delta_log::Rest;
use meridian_core::store::storage::Space;
use meridian_core::strong::StrongContent;
use meridian_redis::table::{self, Action};
use meridian_tests::decoders::{self, commands, samples};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Mutations per target.
const MUTATIONS: u64 = 50_000;
/// The same for Redis commands, which take far longer.
const COMMAND_MUTATIONS: u64 = 3_000;

/// For each encoded type, a target that decodes it. A type that is only a part of others has the
/// target of one of these.
const TYPES: [(&str, &str); 91] = [
    ("PlacementName", "row-residence"),
    ("RepairResponse", "answer"),
    ("RepairRequest", "ask"),
    ("Cell<P>", "head-cell"),
    ("KeyContent", "inspection"),
    ("AnchorRecord", "row-anchor"),
    ("Ballot", "message-coordinator"),
    ("ClusterCommand", "message-coordinator"),
    ("ClusterMap", "voter-state"),
    ("ClusterMember", "voter-state"),
    ("CoordinatorMessage", "message-coordinator"),
    ("Copies", "voter-state"),
    ("LeaderEntry", "message-coordinator"),
    ("Lineage", "voter-state"),
    ("MapStamp", "message-coordinator"),
    ("VoterId", "voter-state"),
    ("VoterState", "voter-state"),
    ("ContentType", "content-type"),
    ("Context", "context"),
    ("KeyCounts", "row-counts"),
    ("Forest", "row-counts"),
    ("Page", "row-counts"),
    ("Placed", "row-counts"),
    ("KeyMark", "key-mark"),
    ("Delta", "delta"),
    ("Dot", "small-values"),
    ("Double", "double"),
    ("FieldEntry", "inspection"),
    ("IdempotencyKey", "small-values"),
    ("KeyTimes", "small-values"),
    ("KeyedRequest", "small-values"),
    ("Pin", "small-values"),
    ("Receipt", "receipt-cell"),
    ("Sibling", "head"),
    ("Inspection", "inspection"),
    ("RunningTotal", "small-values"),
    ("MemberEntry", "inspection"),
    ("Message", "message-fresh"),
    ("Path", "path"),
    ("PollId", "message-poll"),
    ("PollScope", "message-poll"),
    ("Report", "message-report"),
    ("ReplicaReport", "message-report"),
    ("RowKey", "row-sent"),
    ("RepairRequestId", "small-values"),
    ("Rest", "small-values"),
    ("CanonicalRow", "row-sent"),
    ("Seen", "seen"),
    ("ShardId", "small-values"),
    ("SiblingEntry", "inspection"),
    ("Slot", "slot"),
    ("SlotSeen", "slot-seen"),
    ("SlotEntry", "inspection"),
    ("Spared", "row-wipe"),
    ("Type", "small-values"),
    ("Version", "row-version"),
    ("VersionNotice", "message-version"),
    ("VersionVector", "version-vector"),
    ("Round", "message-strong"),
    ("RowChange", "message-strong"),
    ("StrongCall", "message-strong"),
    ("StrongRequest", "message-strong"),
    ("KeyOperation", "message-strong"),
    ("StrongValue", "message-strong"),
    ("StrongEntry", "message-strong"),
    ("StrongAnswer", "message-strong"),
    ("StrongError", "message-strong"),
    ("StrongReply", "message-strong"),
    ("KeyOutcome", "message-strong"),
    ("StrongPage", "message-strong"),
    ("ListedEntry", "message-strong"),
    ("StrongMessage", "message-strong"),
    ("CopyStatus", "message-strong"),
    ("ForwardedCalls", "message-strong"),
    ("ForwardedCall", "message-strong"),
    ("(CallAttempt, Verdict)", "message-strong"),
    ("ChannelMessage", "message-channel"),
    ("PromiseMessage", "message-promise"),
    ("Proposal", "message-coordinator"),
    ("RightsRequest", "message-rights"),
    ("VoteMessage", "message-vote"),
    ("VoteCluster", "message-vote"),
    ("QueueRound", "message-vote"),
    ("QueueRoundId", "message-vote"),
    ("HomeTerm", "message-vote"),
    ("StoredVote", "row-vote"),
    ("QueueRegion", "message-coordinator"),
    ("Header", "row-strong-header"),
    ("StoredAnswer", "row-strong"),
    ("LeaseRow", "row-strong"),
    ("Totals", "row-strong"),
];

/// For each kind of row, the constant in the row's key and the target.
const KINDS_OF_ROWS: [(&str, &str); 48] = [
    ("DOUBLE_KIND", "row-double"),
    ("ENTRY_KIND", "row-ranked"),
    ("FIELD_DOUBLE_KIND", "row-field-double"),
    ("FIELD_HEAD_KIND", "row-field-head"),
    ("FIELD_MEMBER_KIND", "row-field-member"),
    ("FIELD_SLOT_KIND", "row-field-slot"),
    ("FORMER", "row-slot"),
    ("GROUP_KIND", "row-ranked"),
    ("RANKED_DOUBLE_KIND", "row-ranked"),
    ("RANKED_HEAD_KIND", "row-ranked"),
    ("ITEM_KIND", "row-ranked"),
    ("RIGHTS_KIND", "row-ranked"),
    ("JSON_HEAD_KIND", "row-ranked"),
    ("JSON_SLOT_KIND", "row-ranked"),
    ("JSON_DOUBLE_KIND", "row-ranked"),
    ("META_SETTLED", "row-settled"),
    ("META_VOTE", "row-vote"),
    ("META_OPEN_EPOCH", "row-open-epoch"),
    ("META_TIME", "row-time"),
    ("META_SEGMENT", "row-segment"),
    ("META_RESIDENCE", "row-residence"),
    ("SKETCH_KIND", "row-ranked"),
    ("RANKED_SLOT_KIND", "row-ranked"),
    ("RETAINED", "row-retained"),
    ("MEMBER_KIND", "row-member"),
    ("META_ANCHOR", "row-anchor"),
    ("META_ANCHORED", "row-anchored"),
    ("META_APPLIED", "row-applied"),
    ("META_COORDINATOR", "row-coordinator"),
    ("META_COUNTS", "row-counts"),
    ("META_WIPE", "row-wipe"),
    ("META_STRANGERS", "row-strangers"),
    ("META_EXPIRY", "row-expiry"),
    ("META_FLOOR", "row-key-floor"),
    ("META_FORMAT", "row-format"),
    ("META_INDEXED", "row-indexed"),
    ("META_LEFTOVER", "row-leftover"),
    ("META_RANGE_TOMBSTONE", "row-tombstone"),
    ("META_ORIGIN", "row-origin"),
    ("META_ROUND", "row-round"),
    ("META_STRONG", "row-strong"),
    ("META_STRONG_HEADER", "row-strong-header"),
    ("META_STATUS", "row-status"),
    ("META_LOG_RANGE", "row-log-range"),
    ("META_TREE", "row-tree"),
    ("META_VERSION", "row-version"),
    ("SLOT_KIND", "row-slot"),
    ("STAGED", "row-staged"),
];

fn measure(run: &mut dyn FnMut()) -> u64 {
    allocation_counter::measure(run).bytes_max
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_no_bytes_break_a_decoder() {
    for target in decoders::all() {
        decoders::short_run(&target, &decoders::found(target.name), MUTATIONS, &measure);
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_no_extreme_number_and_no_mutation_of_a_redis_command_breaks_a_node() {
    for target in commands::TARGETS {
        let mut inputs = decoders::found(target.name);
        for seed in (target.seeds)() {
            for end in
                (1..seed.len()).filter(|at| seed[at - 1].is_ascii_digit() && !seed[*at].is_ascii_digit())
            {
                let with = |extreme| [&seed[..end], &[!(extreme as u8)], &seed[end..]].concat();
                inputs.extend((0..commands::EXTREMES.len()).map(with));
            }
        }
        decoders::short_run(&target, &inputs, COMMAND_MUTATIONS, &measure);
    }
}

#[test]
fn every_redis_command_that_runs_beside_the_data_has_a_seed() {
    let seeds = commands::TARGETS.map(|target| (target.seeds)().concat()).concat();
    let seeds = String::from_utf8(seeds).expect("text").to_lowercase();
    for spec in table::all().filter(|spec| !matches!(spec.action, Action::Connection)) {
        assert!(seeds.lines().any(|line| line.split(' ').next() == Some(spec.name)), "{}", spec.name);
    }
}

#[test]
fn every_decoder_has_a_target() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/core/src");
    let texts: Vec<String> = rust_files(&core).iter().map(|path| read(path)).collect();
    let types = texts.iter().flat_map(|text| text.lines()).filter_map(encoded_type).collect();
    assert_eq!(keys(&TYPES), types, "types with `Encode`, and types with a target");
    let kinds = read(&core.join("store/rows/keys.rs"));
    let kinds = kinds.lines().filter_map(kind_of_row).collect();
    assert_eq!(keys(&KINDS_OF_ROWS), kinds, "kinds of rows, and kinds with a target");
    let names: BTreeSet<&str> = decoders::all().iter().map(|target| target.name).collect();
    assert_eq!(names.len(), decoders::all().len(), "the names are unique");
    let named = TYPES.iter().chain(&KINDS_OF_ROWS).map(|(_, target)| *target);
    let of_messages = samples::messages();
    let of_messages = of_messages.iter().map(decoders::target_of_message);
    let of_spaces = Space::ALL.into_iter().flat_map(decoders::targets_of_space).copied();
    for target in named.chain(of_messages).chain(of_spaces) {
        assert!(names.contains(target), "unknown target {target}");
    }
}

/// After a target is renamed, nothing would run the inputs under its old name.
#[test]
fn every_input_that_was_found_has_a_target() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    // The targets of the server and its command line cannot be linked here.
    let shell = rust_files(&tests.join("../server"));
    let shell = shell.iter().filter(|path| path.to_string_lossy().ends_with("decoders.rs"));
    let shell: String = shell.map(|path| read(path)).collect();
    let linked = [decoders::all(), commands::TARGETS.into()].concat();
    for folder in fs::read_dir(tests.join("fuzz/found")).unwrap() {
        let name = folder.unwrap().file_name().into_string().unwrap();
        let is_linked = linked.iter().any(|target| target.name == name);
        assert!(is_linked || shell.contains(&format!("\"{name}\", ")), "unknown target {name}");
    }
}

/// Checks that the samples contain every kind from 0 to `count`. `number` is an exhaustive match,
/// so a new variant needs a sample.
fn check_all<T>(samples: &[T], number: impl Fn(&T) -> usize, count: usize) {
    let found: BTreeSet<usize> = samples.iter().map(number).collect();
    assert_eq!(found, (0..count).collect(), "samples of each kind of {}", std::any::type_name::<T>());
}

#[test]
fn the_samples_have_every_message_of_the_coordinator() {
    let of_coordinator = |message: &CoordinatorMessage| match message {
        CoordinatorMessage::Map { .. } => 0,
        CoordinatorMessage::Propose { command: ClusterCommand::Admit { .. }, .. } => 1,
        CoordinatorMessage::Propose { command: ClusterCommand::Remove { .. }, .. } => 2,
        CoordinatorMessage::Propose { command: ClusterCommand::Allow { .. }, .. } => 3,
        CoordinatorMessage::Propose { command: ClusterCommand::Place { .. }, .. } => 4,
        CoordinatorMessage::Propose { command: ClusterCommand::Cancel, .. } => 5,
        CoordinatorMessage::Propose { command: ClusterCommand::Filled { .. }, .. } => 6,
        CoordinatorMessage::Propose { command: ClusterCommand::Leave { .. }, .. } => 12,
        CoordinatorMessage::Propose { command: ClusterCommand::EnableStrong, .. } => 13,
        CoordinatorMessage::Propose { command: ClusterCommand::Leaders(_), .. } => 17,
        CoordinatorMessage::Propose { command: ClusterCommand::Queues { .. }, .. } => 18,
        CoordinatorMessage::Propose { command: ClusterCommand::QueuesCopied { .. }, .. } => 19,
        CoordinatorMessage::Propose { command: ClusterCommand::PlaceNamed { .. }, .. } => 20,
        CoordinatorMessage::Propose { command: ClusterCommand::CancelNamed(_), .. } => 21,
        CoordinatorMessage::Propose { command: ClusterCommand::DeleteNamed(_), .. } => 22,
        CoordinatorMessage::Propose { command: ClusterCommand::RemoveAll { .. }, .. } => 23,
        CoordinatorMessage::Propose { command: ClusterCommand::QueueAliases(_), .. } => 24,
        CoordinatorMessage::Ballot(ballot) => match &ballot.content {
            BallotContent::AskVote { .. } => 7,
            BallotContent::Vote { .. } => 8,
            BallotContent::Lead { proposal: Some(_), .. } => 14,
            BallotContent::Accepted { number: 1.., .. } => 15,
            BallotContent::Lead { map: None, .. } => 9,
            BallotContent::Lead { map: Some(_), .. } => 10,
            BallotContent::Accepted { .. } => 11,
            BallotContent::TakeOver { .. } => 16,
        },
    };
    check_all(&samples::coordinator_messages(), of_coordinator, 25);
}

#[test]
fn the_samples_have_every_message() {
    let message = |message: &Message| match message {
        Message::Fresh { .. } => 0,
        Message::Pull { .. } => 1,
        Message::Missing { rest: Rest::None, .. } => 2,
        Message::Missing { rest: Rest::More, .. } => 3,
        Message::Missing { rest: Rest::Truncated, .. } => 4,
        Message::Poll { .. } => 5,
        Message::Report(_) => 6,
        Message::Ask { .. } => 7,
        Message::Answer { .. } => 8,
        Message::Coordinator(_) => 9,
        Message::Strong(message) => match message.content {
            StrongContent::Status(_) => 11,
            StrongContent::Rounds(_) => 12,
            StrongContent::Fetch { .. } => 13,
            StrongContent::Part(_) => 14,
            StrongContent::Calls(_) => 15,
            StrongContent::Verdicts { .. } => 16,
            StrongContent::Heartbeat { .. } => 21,
            StrongContent::Committed { .. } => 22,
            StrongContent::Places { .. } => 23,
        },
        Message::Version(_) => 10,
        Message::Relay { .. } => 17,
        Message::Channel(message) => match **message {
            ChannelMessage::Publish { .. } => 18,
            ChannelMessage::Await { .. } => 19,
            ChannelMessage::Applied { .. } => 20,
        },
        Message::Promise(message) => match message.content {
            PromiseContent::Ask => 24,
            PromiseContent::Promise { .. } => 25,
            PromiseContent::Redirect(_) => 26,
            PromiseContent::Release { .. } => 27,
            PromiseContent::Want => 28,
        },
        Message::Rights(_) => 29,
        Message::Vote(message) => match message.purpose {
            VotePurpose::Ask { .. } => 30,
            VotePurpose::Answer { .. } => 31,
            VotePurpose::Applied => 32,
        },
    };
    check_all(&samples::messages(), message, 33);
}

#[test]
fn the_samples_have_every_variant() {
    let ask = |ask: &RepairRequest| match ask {
        RepairRequest::Open { .. } => 0,
        RepairRequest::Walk { .. } => 1,
        RepairRequest::Rows(Leaves::All) => 2,
        RepairRequest::Rows(Leaves::These(_)) => 3,
        RepairRequest::More { .. } => 4,
        RepairRequest::Close => 5,
    };
    check_all(&samples::asks(), ask, 6);
    let answer = |answer: &RepairResponse| match answer {
        RepairResponse::Opened { .. } => 0,
        RepairResponse::Sums(_) => 1,
        RepairResponse::Rows { next: None, .. } => 2,
        RepairResponse::Rows { next: Some(_), .. } => 3,
        RepairResponse::Refused(RepairRefusal::Busy) => 4,
        RepairResponse::Refused(RepairRefusal::NotReady) => 5,
        RepairResponse::Refused(RepairRefusal::Gone) => 6,
    };
    check_all(&samples::answers(), answer, 7);
    let effect = |effect: &Effect| match effect {
        Effect::Remove { seen: None } => 0,
        Effect::Remove { seen: Some(_) } => 1,
        Effect::Clear { seen: None } => 2,
        Effect::Clear { seen: Some(seen) } if seen.dots().is_empty() => 3,
        Effect::Clear { seen: Some(_) } => 4,
        Effect::Member { put: false, .. } => 5,
        Effect::Member { put: true, .. } => 6,
        Effect::Reset { .. } => 7,
        Effect::Increment { .. } => 8,
        Effect::Head { put: None, .. } => 9,
        Effect::Purge { .. } => 10,
        Effect::TakeTime { .. } => 11,
        Effect::Drop { .. } => 12,
        Effect::Disable { .. } => 13,
        Effect::Wipe { .. } => 14,
        Effect::Head { put: Some(sibling), .. } => 15 + sibling.key_type().map_or(0, |is| is as usize),
    };
    let effects = [samples::effects(), samples::effects_of_lives(), samples::effects_of_format_10()].concat();
    check_all(&effects, effect, 16 + Type::ALL.len());
    let finding = |inspection: &Inspection| match inspection.finding {
        Finding::Content(_) => 0,
        Finding::Quarantined => 1,
        Finding::Damaged(_) => 2,
        Finding::Purging => 3,
        Finding::Expired => 4,
    };
    check_all(&samples::inspections(), finding, 5);
    let contents = samples::inspections().into_iter().filter_map(|inspection| match inspection.finding {
        Finding::Content(content) => Some(content.fields),
        _ => None,
    });
    let pieces: Vec<_> = contents.flatten().collect();
    let piece = |field: &FieldEntry| match field.piece {
        Piece::Sibling(_) => 0,
        Piece::Slot(_) => 1,
        Piece::Member(_) => 2,
    };
    check_all(&pieces, piece, 3);
}

#[test]
fn encoded_types_and_kinds_of_rows_are_found_in_the_sources() {
    assert_eq!(encoded_type("impl Encode for Slot {"), Some("Slot".into()));
    assert_eq!(encoded_type("impl<P: Encode> Encode for Cell<P> {"), Some("Cell<P>".into()));
    assert_eq!(encoded_type("impl<P: Encode> Cell<P> {"), None);
    assert_eq!(kind_of_row("pub(super) const META_TREE: u8 = 6;"), Some("META_TREE".into()));
    assert_eq!(kind_of_row("pub(super) const PATH_END: u8 = 1;"), None, "a byte within a path");
    assert_eq!(kind_of_row("pub(super) const LOG_ROW_BYTES: usize = 18;"), None);
}

fn encoded_type(line: &str) -> Option<String> {
    let (_, named) = line.strip_prefix("impl")?.split_once("Encode for ")?;
    Some(named.trim_end_matches(" {").to_owned())
}

fn kind_of_row(line: &str) -> Option<String> {
    let (name, _) = line
        .trim_start_matches("pub(super) ")
        .trim_start_matches("pub(crate) ")
        .strip_prefix("const ")?
        .split_once(": u8 = ")?;
    Some(name.to_owned()).filter(|name| !name.starts_with("PATH_"))
}

fn keys(table: &[(&str, &str)]) -> BTreeSet<String> {
    table.iter().map(|(key, _)| (*key).to_owned()).collect()
}

fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the repository can be read");
    let paths = entries.map(|entry| entry.expect("the repository can be read").path());
    let files = paths.flat_map(|path| if path.is_dir() { rust_files(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("the repository can be read")
}
