//! Repairs: what they cost, how fast they go, which rows they refuse, and how replicas with wrong
//! rows are found.
//!
//! The random schedules of `model.rs` and `simulation.rs` interrupt repairs at every step.

use meridian_core::base::codec::Encode;
use meridian_core::base::id::{Dot, NodeId, ShardId};
use meridian_core::base::name::ShardCount;
use meridian_core::causal::cell::{Cell, RunningTotal, Sibling, Slot};
use meridian_core::causal::frontier::Frontier;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::message::Message;
use meridian_core::node::{Config, Figures, Input, Members, Output};
use meridian_core::repair::{CanonicalRow, Leaves, RepairRequest, RepairResponse};
use meridian_core::replica::ReplicaStatus;
use meridian_core::store::storage::{Batch, Space, Storage};
use meridian_tests::lab::{Lab, SHARD, config, node_id, put};
use meridian_tests::stored_log;

const N1: usize = 0;
const N2: usize = 1;

// -- cost and pace -------------------------------------------------------------------------------

const ROWS: usize = 20_000;

/// Returns the bytes that finding `differing` of [`ROWS`] rows should take: the root, the sums of
/// the children of each node above these rows (three levels with a fan-out of 16), and the entries
/// of their leaves.
fn bytes_to_find(differing: f64) -> f64 {
    const SUM_BYTES: f64 = 8.0;
    const ENTRY_BYTES: f64 = 12.0;
    const LEAVES: f64 = 4096.0;
    let above = |nodes: f64| nodes * (1.0 - (1.0 - 1.0 / nodes).powf(differing));
    let levels: f64 = [1.0, 16.0, 256.0].map(|nodes| above(nodes) * (3.0 + 16.0 * SUM_BYTES)).iter().sum();
    16.0 + levels + above(LEAVES) * (3.0 + ROWS as f64 / LEAVES * ENTRY_BYTES)
}

#[test]
fn few_differing_rows_among_many_are_found_in_five_requests() {
    let mut lab = Lab::with(2, Config { log_keep_bytes: 0, ..config() });
    for n in 0..ROWS {
        lab.write(N1, &format!("key-{n:05}"), put("some value"));
        lab.carry(N1, N2);
    }
    lab.exchange_all();
    for differing in [1, 10, 100] {
        for n in 0..differing {
            let key = format!("key-{:05}", n * (ROWS / differing));
            lab.write(N1, &key, put(&format!("value {differing}")));
        }
        truncate_log(&mut lab, N1);
        lab.news.clear();
        lab.reconnect(N1, N2);
        let sent = deliver_all(&mut lab);
        let is_repair = |letter: &&Letter| letter.message().is_repair();
        let bytes: usize = sent.iter().filter(is_repair).map(|letter| letter.bytes.len()).sum();
        let figures = repaired(&lab)[0];
        assert_eq!((figures.rows, figures.absent), (differing as u64, 0), "only differing rows are sent");
        let asks = asks(&sent);
        let in_order = matches!(
            asks[..],
            [
                RepairRequest::Open { .. },
                RepairRequest::Walk { level: 1, .. },
                RepairRequest::Walk { level: 2, .. },
                RepairRequest::Rows(_),
                RepairRequest::Close
            ]
        );
        assert!(in_order, "{asks:?}");
        let found = bytes as f64 - figures.row_bytes as f64;
        let expected = bytes_to_find(differing as f64);
        println!("{differing} of {ROWS} rows differ: {found} bytes to find them, {expected:.0} expected");
        assert!(found <= 2.0 * expected, "{found} bytes, {expected:.0} expected");
    }
}

#[test]
fn an_empty_replica_receives_all_rows_in_full_answers() {
    let pull_bytes_max = 1_000;
    let config = Config { repair_empty_min: 100, pull_bytes_max, ..config() };
    let mut lab = Lab::with(2, config);
    for n in 0..100 {
        lab.write(N1, &format!("k{n}"), put("value"));
    }
    lab.exchange_all();
    lab.wipe(N2);
    let sent = deliver_all(&mut lab);
    let pulls = sent.iter().filter(|letter| matches!(letter.message(), Message::Pull { .. })).count();
    assert_eq!((pulls, lab.content(N1) == lab.content(N2)), (0, true));
    let (figures, asks) = (repaired(&lab)[0], asks(&sent));
    assert!(matches!(asks[..2], [RepairRequest::Open { .. }, RepairRequest::Rows(Leaves::All)]), "{asks:?}");
    let answers = figures.row_bytes.div_ceil(pull_bytes_max as u64) as usize;
    assert!(answers > 3 && asks.len() <= answers + 2, "{} requests for {answers} answers", asks.len());
}

/// Returns nodes of which n1 has written `keys` keys and truncated its log. The others are empty.
fn full_and_empty(shards: u16, keys: usize, config: Config) -> Lab {
    let shards = ShardCount::new(shards).expect("a power of two");
    let mut lab = Lab::with(2, Config { shards, log_keep_bytes: 0, repair_empty_min: 1, ..config });
    lab.step_ms = 0;
    for n in 0..keys {
        lab.write(N1, &format!("k{n}"), put("a value of some length"));
    }
    lose_all(&mut lab);
    lab
}

fn is_caught_up(lab: &Lab) -> bool {
    let vector = |at: usize, shard| Some(lab.members[at].node.replica(ShardId(shard))?.vector());
    (0..).map_while(|shard| Some((vector(N1, shard)?, vector(N2, shard)?))).all(|(one, other)| one == other)
}

#[test]
fn repairs_use_the_configured_rate_and_no_more() {
    const PER_S: u64 = 10_000;
    let config = Config { repair_bytes_per_s: PER_S, pull_bytes_max: 500, ..config() };
    let mut lab = full_and_empty(4, 1_000, config);
    lab.reconnect(N1, N2);
    let (mut fetched, begun_ms) = (0, lab.now_ms);
    while !is_caught_up(&lab) {
        fetched += deliver_all(&mut lab).iter().map(|letter| row_bytes(&letter.message())).sum::<u64>();
        let ms = lab.now_ms - begun_ms;
        // A burst of a quarter of a second, and one more answer for each of the four shards.
        assert!(fetched <= PER_S * (ms + 250) / 1_000 + 4 * 600, "{fetched} bytes in {ms} ms");
        assert!(ms < 60_000, "{fetched} bytes in {ms} ms");
        lab.tick_all(10);
    }
    let (ms, ideal_ms) = (lab.now_ms - begun_ms, fetched * 1_000 / PER_S);
    assert!(ideal_ms > 2_000 && ms <= ideal_ms * 12 / 10, "{ms} ms for {ideal_ms}");
}

#[test]
fn a_new_rate_limit_ends_the_waits_of_the_old_one() {
    let mut lab = full_and_empty(4, 1_000, Config { repair_bytes_per_s: 1, pull_bytes_max: 500, ..config() });
    lab.reconnect(N1, N2);
    let catches_up = |lab: &mut Lab| {
        for _ in 0..500 {
            deliver_all(lab);
            lab.tick_all(10);
        }
        is_caught_up(lab)
    };
    assert!(!catches_up(&mut lab));
    for at in [N1, N2] {
        lab.step(at, Input::RateLimits { repair_bytes_per_s: u64::MAX, move_bytes_per_s: u64::MAX });
    }
    assert!(catches_up(&mut lab));
}

/// Returns the bytes of the rows in a message.
fn row_bytes(message: &Message) -> u64 {
    match message {
        Message::Answer { answer: RepairResponse::Rows { rows, .. }, .. } => {
            rows.iter().map(|row| (row.at.row.len() + row.canonical.len()) as u64).sum()
        }
        _ => 0,
    }
}

#[test]
fn a_receiver_runs_no_more_repairs_at_once_than_configured() {
    for repairs_open_max in [1, 3] {
        let mut lab = full_and_empty(8, 200, Config { repairs_open_max, ..config() });
        lab.reconnect(N1, N2);
        let mut most = 0;
        for _ in 0..20 {
            while let Some(letter) = next_letter(&mut lab) {
                letter.deliver(&mut lab);
                let replica = |shard| lab.members[N2].node.replica(ShardId(shard)).expect("a shard");
                most = most.max((0..8).filter(|shard| replica(*shard).is_frozen()).count());
            }
            lab.tick_all(100);
        }
        assert_eq!((most, is_caught_up(&lab)), (repairs_open_max, true));
    }
}

// -- rows that no source can hold ----------------------------------------------------------------

/// A forged row: its description, and the change that makes it from a valid row.
type Forgery = (&'static str, fn(&mut CanonicalRow));

const FORGERIES: [Forgery; 9] = [
    ("a row of another shard", |sent| sent.at.row[1] ^= 1),
    ("a key of another shard", |sent| *sent.at.row.last_mut().expect("a key") ^= 0x55),
    ("a truncated value", |sent| sent.canonical.truncate(3)),
    ("a value with a byte too many", |sent| sent.canonical.push(0)),
    ("an empty head", |sent| sent.canonical = Cell::<Sibling>::default().to_bytes()),
    ("a dot beyond the source's version vector", |sent| {
        let cell = Cell::<Sibling>::from_bytes(&sent.canonical).expect("a head");
        let later =
            cell.siblings().iter().map(|(dot, head)| (Dot::new(dot.origin, dot.seq + 1_000), head.clone()));
        sent.canonical = later.collect::<Cell<Sibling>>().to_bytes();
    }),
    ("a head among the cells", |sent| sent.at.space = Space::Cell),
    ("a slot beyond the source's version vector", |sent| make_slot(sent, 0, 1_000)),
    ("a slot that was reset beyond its last increment", |sent| make_slot(sent, 5, 1)),
];

/// Replaces the head of a key with a slot of its counter.
fn make_slot(sent: &mut CanonicalRow, base: u64, last: u64) {
    sent.at.space = Space::Cell;
    sent.at.row.extend([0, 1]);
    sent.at.row.extend(0x101_u64.to_be_bytes());
    sent.at.row.extend(1_u64.to_be_bytes());
    let mark = |seq| RunningTotal { seq, total: 7 };
    sent.canonical = Slot { base: mark(base), last: mark(last), ..Slot::default() }.to_bytes();
}

#[test]
fn a_forged_row_aborts_the_repair_and_leaves_nothing() {
    for (what, forge) in FORGERIES {
        let mut lab = full_and_empty(64, 20, config());
        lab.reconnect(N1, N2);
        let is_rows =
            |said: &Message| matches!(said, Message::Answer { answer: RepairResponse::Rows { .. }, .. });
        let mut letter = deliver_until(&mut lab, is_rows);
        let mut message = letter.message();
        let Message::Answer { shard, answer: RepairResponse::Rows { rows, .. }, .. } = &mut message else {
            unreachable!("the answer has rows")
        };
        let of_shard = shard.0.to_be_bytes();
        let mut forged = rows[0].clone();
        forge(&mut forged);
        rows.push(forged);
        letter.bytes = message.to_bytes();
        letter.deliver(&mut lab);
        assert!(has_said(&lab, N2, |news| matches!(news, Output::RepairAborted { .. })), "{what}");
        for space in [Space::Stage, Space::Head, Space::Cell] {
            let rows = lab.rows(N2, space);
            assert!(!rows.iter().any(|(row, _)| row.starts_with(&of_shard)), "{what}: {rows:?}");
        }
        for _ in 0..10 {
            lab.tick_all(100);
            lab.exchange_all();
        }
        assert!(is_caught_up(&lab), "{what}: the next repair succeeds");
    }
}

#[test]
fn a_source_that_knows_a_later_dot_of_this_run_is_refused() {
    let mut lab = full_and_empty(1, 20, config());
    lab.reconnect(N1, N2);
    let is_opened =
        |said: &Message| matches!(said, Message::Answer { answer: RepairResponse::Opened { .. }, .. });
    let mut letter = deliver_until(&mut lab, is_opened);
    let mut message = letter.message();
    let Message::Answer { answer: RepairResponse::Opened { vector, frontier, .. }, .. } = &mut message else {
        unreachable!("the answer opens a repair")
    };
    let next = lab.replica(N2).next_dot();
    *vector = vector.iter().chain([next]).collect();
    *frontier = Frontier::new(vector, &VersionVector::default());
    letter.bytes = message.to_bytes();
    letter.deliver(&mut lab);
    assert!(has_said(&lab, N2, |news| matches!(news, Output::OriginShared { dot, .. } if *dot == next)));
    assert!(has_said(&lab, N2, |news| matches!(news, Output::RepairAborted { .. })));
}

// -- replicas with wrong rows --------------------------------------------------------------------

/// Returns nodes with equal rows, of which n1 then loses a write: its disk returns the older value
/// of a row, with a valid checksum.
fn with_a_lost_write(count: usize) -> Lab {
    let mut lab = Lab::with(count, Config { portion_rows: 4, ..config() });
    for n in 0..20 {
        lab.write(N1, &format!("r{n:02}"), put("text"));
    }
    lab.write(N1, "name", put("older"));
    (0..count).for_each(|at| introduce(&mut lab, at));
    lab.tick_all(1);
    lab.tick_all(config().scrub_interval_ms);
    assert!(lab.news.is_empty(), "a scrub finds nothing wrong: {:?}", lab.news);
    let row = |lab: &Lab| lab.rows(N1, Space::Head).into_iter().find(|(row, _)| row.ends_with(b"name"));
    let (row_of_name, older) = row(&lab).expect("it was written");
    lab.write(N1, "name", put("newer"));
    lab.exchange();
    let mut batch = Batch::default();
    batch.put(Space::Head, row_of_name, older);
    let disk = &mut lab.members[N1].disk;
    disk.write(&batch).and_then(|()| disk.sync()).expect("the disk works");
    assert_eq!(lab.read(N1, "name", None), "older", "a read notices nothing");
    lab
}

#[test]
fn a_scrub_finds_a_row_that_is_older_than_the_last_write() {
    for is_asked in [false, true] {
        let mut lab = with_a_lost_write(1);
        if is_asked {
            drop(lab.step(N1, Input::Check { shard: SHARD }));
        } else {
            lab.tick_all(config().scrub_interval_ms);
        }
        assert_eq!(*lab.replica(N1).status(), ReplicaStatus::Quarantined, "{:?}", lab.news);
    }
}

/// Restarts n1 after the lost write, so that its tree is counted from the wrong rows.
fn with_different_roots(count: usize) -> Lab {
    let mut lab = with_a_lost_write(count);
    lab.crash(N1, 0);
    introduce(&mut lab, N1);
    for _ in 0..30 {
        lab.tick_all(1_000);
        lab.exchange_all();
    }
    lab
}

#[test]
fn two_replicas_with_different_roots_report_it_and_stay_in_service() {
    let lab = with_different_roots(2);
    for (at, peer) in [(N1, N2), (N2, N1)] {
        let diverged = Output::Diverged { shard: SHARD, peer: node_id(peer) };
        assert!(has_said(&lab, at, |news| *news == diverged), "{:?}", lab.news);
        assert!(!lab.replica(at).is_out_of_service(), "{:?}", lab.news);
    }
}

#[test]
fn of_three_replicas_the_one_with_another_root_is_quarantined_and_rebuilt() {
    let mut lab = with_different_roots(3);
    assert_eq!([0, 1, 2].map(|at| lab.replica(at).is_out_of_service()), [true, false, false]);
    let (origin, pin) = (lab.fresh_origin(), lab.members[N1].node.pin());
    lab.step(N1, Input::Rebuild { shard: SHARD, origin });
    for _ in 0..30 {
        lab.tick_all(1_000);
        lab.exchange_all();
    }
    lab.reads("name", ["newer"; 3]);
    assert_ne!(lab.members[N1].node.pin(), pin, "the node may have lost receipts");
    assert!(has_said(&lab, N1, |news| matches!(news, Output::Rebuilt { lost: 0, .. })), "{:?}", lab.news);
}

// -- truncated logs ------------------------------------------------------------------------------

#[test]
fn a_log_that_is_too_large_loses_its_oldest_deltas_first() {
    const BYTES_MAX: u64 = 800;
    let mut lab = Lab::with(2, Config { log_keep_bytes: 0, log_bytes_max: BYTES_MAX, ..config() });
    let mut written = Vec::new();
    for n in 0..40 {
        let at = usize::from(n % 3 > 0);
        written.push(lab.replica(at).next_dot());
        lab.write(at, &format!("k{n}"), put("some text"));
        lab.exchange();
    }
    // n3 is a member that has never connected: nothing is truncated because all members have it.
    lab.step(N1, Input::Members(Members::everywhere(NodeId(1), [NodeId(2), NodeId(3)])));
    for _ in 0..30 {
        lab.tick_all(1_000);
        lab.exchange_all();
    }
    let log = stored_log::rows(&lab.members[N1].disk);
    let mut newest: Vec<u64> = written[40 - log.len()..].iter().map(|dot| dot.seq).collect();
    let mut logged: Vec<u64> = log.iter().map(|row| row.dot.seq).collect();
    newest.sort_unstable();
    logged.sort_unstable();
    assert_eq!(logged, newest);
    let bytes: u64 = log.iter().map(|row| row.bytes).sum();
    assert!((BYTES_MAX - 100..=BYTES_MAX).contains(&bytes), "{bytes} bytes");
}

// -- shared by the tests above -------------------------------------------------------------------

/// A message on its way from one node to another.
struct Letter {
    from: usize,
    to: usize,
    bytes: Vec<u8>,
}

impl Letter {
    fn message(&self) -> Message {
        Message::from_bytes(&self.bytes).expect("nodes send valid messages")
    }

    fn deliver(&self, lab: &mut Lab) {
        lab.deliver(self.to, vec![(self.from, self.bytes.clone())]);
    }
}

/// Takes the oldest message to the first node that has any.
fn next_letter(lab: &mut Lab) -> Option<Letter> {
    (0..lab.members.len()).find_map(|to| {
        let mut letters = lab.take_messages(to).into_iter();
        let first = letters.next();
        lab.put_messages(to, letters.collect());
        first.map(|(from, bytes)| Letter { from, to, bytes })
    })
}

/// Delivers messages until none is left, and returns them.
fn deliver_all(lab: &mut Lab) -> Vec<Letter> {
    let mut sent = Vec::new();
    while let Some(letter) = next_letter(lab) {
        letter.deliver(lab);
        sent.push(letter);
    }
    sent
}

/// Delivers messages until the next one is `wanted`, and returns that one.
fn deliver_until(lab: &mut Lab, wanted: impl Fn(&Message) -> bool) -> Letter {
    loop {
        let letter = next_letter(lab).expect("the message is sent");
        if wanted(&letter.message()) {
            return letter;
        }
        letter.deliver(lab);
    }
}

fn asks(sent: &[Letter]) -> Vec<RepairRequest> {
    let ask = |letter: &Letter| match letter.message() {
        Message::Ask { ask, .. } => Some(ask),
        _ => None,
    };
    sent.iter().filter_map(ask).collect()
}

/// Returns the figures of the completed repairs of n2.
fn repaired(lab: &Lab) -> Vec<Figures> {
    let figures = |news: &(usize, Output)| match news {
        (N2, Output::Repaired { figures, .. }) => Some(*figures),
        _ => None,
    };
    lab.news.iter().filter_map(figures).collect()
}

fn has_said(lab: &Lab, at: usize, wanted: impl Fn(&Output) -> bool) -> bool {
    lab.news.iter().any(|(of, news)| *of == at && wanted(news))
}

/// Tells a node who the other members are.
fn introduce(lab: &mut Lab, at: usize) {
    let others = (0..lab.members.len()).filter(|other| *other != at);
    lab.step(at, Input::Members(Members::everywhere(node_id(at), others.map(node_id))));
}

/// Truncates a node's log completely, by telling the node that it is the only member.
fn truncate_log(lab: &mut Lab, at: usize) {
    lab.step(at, Input::Members(Members::everywhere(node_id(at), [])));
    for _ in 0..3 {
        lab.now_ms += 10_000;
        lab.step(at, Input::Tick);
    }
    lose_all(lab);
    assert!(lab.rows(at, Space::Log).is_empty());
    introduce(lab, at);
}

fn lose_all(lab: &mut Lab) {
    (0..lab.members.len()).for_each(|at| drop(lab.take_messages(at)));
}
