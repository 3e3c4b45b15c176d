//! Clusters and checks that several files use.

use meridian_harness::resp::{Connection, Frame};
use meridian_harness::{Cluster, ClusterBuilder, NodeProcess, Scratch, wait_until};

/// Starts the nodes n1, n2, … with `--faults`, `--redis` and the options of each, separated by
/// spaces. Waits until none answers `LOADING`.
pub(crate) fn start(scratch: &Scratch, options: &[&str]) -> Cluster {
    let node = |builder: ClusterBuilder, (options, number): (&&str, usize)| {
        builder.node(&format!("n{number}"), &options.split_whitespace().collect::<Vec<_>>())
    };
    let builder = options.iter().zip(1..).fold(Cluster::build(scratch.path()).faults().redis(), node);
    let cluster = builder.start().expect("the nodes start");
    connect_all(&cluster);
    cluster
}

/// Starts four nodes, of which two hold each of 16 shards.
pub(crate) fn spread(scratch: &Scratch) -> Cluster {
    let cluster = start(scratch, &["--shards=16"; 4]);
    cluster.spread(2).expect("the shards move");
    cluster
}

/// Connects to each node.
pub(crate) fn connect_all(cluster: &Cluster) -> Vec<Connection> {
    cluster.nodes.iter().map(NodeProcess::redis_client).collect()
}

/// Returns the position of a node's home.
pub(crate) fn home(connection: &mut Connection) -> usize {
    let info = connection.say("INFO server");
    let (_, name) = info.split_once("meridian_home:n").expect("INFO names the home");
    name[..1].parse::<usize>().expect("a digit") - 1
}

/// Sends commands of the form `COMMAND -> REPLY`, separated by `;`. Sets and keys are compared in
/// sorted order. A reply that ends with `…` is a prefix. Without a reply, any but an error is fine.
#[track_caller]
pub(crate) fn expect(connection: &mut Connection, steps: &str) {
    for step in steps.split(';').map(str::trim).filter(|step| !step.is_empty()) {
        let (command, expected) = step.split_once(" -> ").unwrap_or((step, ""));
        let mut reply = connection.ask(command);
        if let (Frame::Array(items), Some(("SMEMBERS" | "KEYS" | "HKEYS", _))) =
            (&mut reply, command.split_once(' '))
        {
            items.sort();
        }
        let reply = reply.to_string();
        let is_right = match expected.strip_suffix('…') {
            Some(prefix) => reply.starts_with(prefix),
            None if expected.is_empty() => !matches!(reply.as_bytes(), [b'-', b'A'..=b'Z', ..]),
            None => reply == expected,
        };
        assert!(is_right, "{step:.200}, but the reply is {reply:.500}\nin: {steps:.1000}");
    }
}

/// Repeats a command until its reply begins with a text.
#[track_caller]
pub(crate) fn repeat_until(connection: &mut Connection, command: &str, prefix: &str) {
    wait_until(|| connection.say(command).starts_with(prefix), || format!("{command} -> {prefix}"));
}

/// Returns the sorted items of a whole iteration. `CURSOR` in the command stands for the cursor,
/// and each page comes from the next connection.
pub(crate) fn scan(connections: &mut [Connection], command: &str) -> Vec<String> {
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    for at in (0..connections.len()).cycle().take(10_000) {
        let reply = connections[at].ask(&command.replace("CURSOR", &cursor));
        found.extend(reply.items()[1].items().iter().map(Frame::text));
        cursor = reply.items()[0].text();
        assert!(cursor.parse::<u64>().is_ok_and(|cursor| cursor < 1 << 53), "JavaScript rounds {cursor}");
        if cursor == "0" {
            found.sort();
            found.dedup();
            return found;
        }
    }
    panic!("{command} does not end");
}

/// Returns words for the numbers below `count`, separated by spaces. `#` stands for the number.
pub(crate) fn numbered(form: &str, count: usize) -> String {
    (0..count).map(|number| form.replace('#', &number.to_string())).collect::<Vec<_>>().join(" ")
}
