//! Consumer groups: what their commands cost, and how the writes of two homes merge.

use crate::commands::{self, measure};
use crate::queue_homes::{pass, run, with_home, with_old_home};
use meridian_harness::sized;
use meridian_redis::job::Next;
use meridian_tests::lab::Lab;

fn say(lab: &mut Lab, at: usize, lines: &str) -> String {
    commands::say(lab, at, &format!("SELECT 16; {lines}"))
}

/// Returns nodes whose stream has so many entries, all pending for `ada`.
fn delivered(mut lab: Lab, count: usize) -> Lab {
    say(&mut lab, 0, "XGROUP CREATE s g 0 MKSTREAM");
    for part in Vec::from_iter((1..=count).map(|n| format!("XADD s {n}-1 f v;"))).chunks(500) {
        say(&mut lab, 0, &(part.concat() + "XREADGROUP GROUP g ada STREAMS s >"));
    }
    lab.exchange_all();
    lab
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_commands_cost_little_more_with_many_pending_entries_and_a_large_trim_leaves_them() {
    let lines = [
        "XADD s 9000000-1 f v; XREADGROUP GROUP g bob STREAMS s >",
        "XREADGROUP GROUP g bob STREAMS s 0",
        "XPENDING s g",
        "XINFO GROUPS s",
        "XAUTOCLAIM s g bob 0 5 COUNT 1",
        "XACK s g 9-1",
    ];
    let size = sized(21_000, 1_000_000);
    let mut labs = [100, size].map(|count| delivered(with_home(1, None), count));
    for line in lines {
        let [few, many] = labs.each_mut().map(|lab| measure(lab, 0, &format!("SELECT 16; {line}")).1);
        assert!(few.iter().zip(many).all(|(few, many)| many <= 3 * few), "{line}: {few:?}, {many:?}");
    }
    let lab = &mut labs[1];
    let summary = say(lab, 0, "XPENDING s g");
    lab.works = false;
    let cost = measure(lab, 0, "SELECT 16; XTRIM s MAXLEN 0").1;
    assert!(cost.iter().all(|count| *count < 60), "{cost:?}");
    assert_eq!(say(lab, 0, "XPENDING s g"), summary);
    lab.work(0);
    assert_eq!(say(lab, 0, "XREADGROUP GROUP g bob COUNT 1 STREAMS s 0"), "s 5-1 NullArray");
    assert_eq!((say(lab, 0, "XPENDING s g"), say(lab, 0, "XLEN s")), (summary, "0".into()));
    assert_eq!(run(lab, 0, "XGROUP DESTROY s g").next(), Next::Write, "a large group goes in steps");
    assert!(say(lab, 0, "XPENDING s g").starts_with(&format!("{} ", size - 250)));
}

#[test]
fn before_the_switch_unanswered_writes_of_an_earlier_home_take_no_entry_from_its_consumer() {
    let lab = &mut delivered(with_old_home(3), 2);
    say(lab, 0, "XGROUP CREATE s gone 0");
    pass(lab, 500, &[]);
    say(lab, 0, "XCLAIM s g old 0 1-1 2-1; XCLAIM s gone old 0 1-1 FORCE");
    pass(lab, 4_000, &[0]);
    say(lab, 1, "XCLAIM s g new 0 1-1 2-1; XGROUP DESTROY s gone");
    pass(lab, 4_000, &[]);
    assert_eq!(lab.vector(0), lab.vector(1));
    let summary = say(lab, 1, "XPENDING s g");
    assert!(summary.starts_with("2 1-1 2-1 new 2"), "only the former consumer counts too much: {summary}");
    assert_eq!(say(lab, 1, "XREADGROUP GROUP g old STREAMS s 0"), "s");
    assert_eq!(say(lab, 1, "XACK s g 1-1; XGROUP DELCONSUMER s g old"), "0");
    assert_eq!(say(lab, 1, "XGROUP CREATECONSUMER s g old; XPENDING s g"), "1 2-1 2-1 new 1");
    assert_eq!(say(lab, 1, "XGROUP CREATE s gone 0; XPENDING s gone - + 9"), "");
}
