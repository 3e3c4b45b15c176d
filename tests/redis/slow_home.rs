//! A home that is connected, and does not answer for a while.

use meridian_harness::{Cluster, Scratch};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// Twice the time after which a gateway sends an HTTP request to another node, and a third of the
/// silence after which it ends the connection.
const DELAY: Duration = Duration::from_secs(1);

#[test]
fn a_slow_home_is_not_passed_over() {
    let scratch = Scratch::new("redis-home-slow");
    let cluster = Cluster::build(scratch.path()).nodes(2).gateway("gateway").redis().start().unwrap();
    cluster.wait_healthy().unwrap();
    let [mut reader, mut writer] = [(); 2].map(|()| cluster.nodes[2].redis_client());
    assert_eq!(writer.say("SET k 1"), "OK");
    let info = reader.say("INFO server");
    let home = cluster.nodes.iter().find(|node| info.contains(&format!("meridian_home:{}", node.name())));
    let home = home.expect("INFO names the home");

    home.freeze().unwrap();
    let (replied, replies) = mpsc::channel();
    thread::scope(|scope| {
        for (connection, command) in [(&mut reader, "GET k"), (&mut writer, "SET lock mine NX")] {
            let replied = replied.clone();
            scope.spawn(move || replied.send(connection.say(command)).unwrap());
        }
        let early = replies.recv_timeout(DELAY).ok();
        home.go_on().unwrap();
        assert_eq!(early, None, "another node has answered");
    });
    let mut replies = Vec::from_iter(replies.try_iter());
    replies.sort();
    assert_eq!(replies, [r#""1""#, "OK"]);
}
