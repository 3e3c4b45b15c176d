//! The keyspace events of changes that arrive from other nodes.

use crate::commands::say;
use meridian_core::node::{Input, Output};
use meridian_core::query::key_news::KeyFact;
use meridian_tests::lab::Lab;

/// Takes the names of the events so far.
fn take_events(lab: &mut Lab) -> Vec<String> {
    let mut names = Vec::new();
    for (_, output) in lab.news.drain(..) {
        let Output::KeyNews(news) = output else { continue };
        for news in news {
            if let KeyFact::Event { name, .. } = news.fact {
                names.push(name.to_string());
            }
        }
    }
    names
}

#[test]
fn a_late_time_to_live_that_hides_members_of_a_deleted_set_has_an_event() {
    let mut lab = Lab::new(2);
    say(&mut lab, 0, "SADD s a");
    lab.exchange();
    lab.now_ms += 1_000;
    say(&mut lab, 1, "DEL s");
    say(&mut lab, 1, "SADD s c");
    say(&mut lab, 0, "SADD s b");
    lab.carry(0, 1);
    say(&mut lab, 0, "PEXPIRE s 100");
    lab.now_ms += 1_000;
    lab.step(1, Input::WantKeyNews(true));
    assert_eq!(say(&mut lab, 1, "SMEMBERS s"), "b c");

    lab.carry(0, 1);
    assert_eq!(say(&mut lab, 1, "SMEMBERS s"), "c");
    assert_eq!(take_events(&mut lab), ["srem"]);
}
