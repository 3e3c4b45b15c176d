//! The health of a cluster: its problems, each in one sentence that says what to do.
//!
//! A cluster without problems is healthy. So a member that does not answer, or has not confirmed
//! the newest writes of another one, is a problem.

use meridian_api::cluster::{Link, Member, NodeStatus, ShardHolders};
use std::collections::BTreeSet;

/// Time within which a node must have confirmed that it has the writes of the others, in
/// milliseconds.
const BEHIND_MS_MAX: u64 = 5_000;

/// Returns the problems of a cluster, from the states of its members.
pub(super) fn problems(members: &[Member], has_coordinator: bool) -> Vec<String> {
    let members: Vec<&Member> = members.iter().filter(|member| member.state != "removed").collect();
    let mut problems = Vec::new();
    for member in &members {
        let name = &member.name;
        if member.state == "other_cluster" {
            problems.push(format!(
                "{name} belongs to another cluster, and members were removed from both: run `meridian cluster \
                 recover` on a node of the one whose members shall stay"
            ));
            continue;
        }
        let Some(status) = &member.status else {
            problems.push(unreachable(member));
            continue;
        };
        let NodeStatus { copying, out_of_service, disk_full, .. } = status;
        if *copying {
            problems.push(format!(
                "{name} answers no requests for keys until it has copied its data from other nodes: use other \
                 nodes meanwhile"
            ));
            continue;
        }
        if *out_of_service > 0 {
            problems.push(format!(
                "{out_of_service} shards of {name} are damaged and out of service: they are rebuilt from \
                 other nodes; check the disk"
            ));
        }
        if *disk_full {
            problems
                .push(format!("the disk of {name} is nearly full, and {name} refuses writes: make space"));
        }
        let is_reachable =
            |link: &&Link| members.iter().any(|other| other.name == link.to && other.status.is_some());
        problems
            .extend(status.links.iter().filter(is_reachable).filter_map(|link| behind(name, status, link)));
    }
    if !has_coordinator {
        problems.push(
            "no coordinator answers, so the members cannot be changed: if most voters are lost for good, run \
             `meridian cluster recover` on one node"
                .into(),
        );
    }
    problems
}

/// Returns the problems of data that is spread over the nodes: shards that no running node holds,
/// and shards with fewer copies than an operator `wanted`.
pub(super) fn missing_copies(members: &[Member], shards: &[ShardHolders], wanted: usize) -> Vec<String> {
    let mut problems = Vec::new();
    let runs = |name: &String| members.iter().any(|member| member.name == *name && member.status.is_some());
    let unread: Vec<&ShardHolders> = shards.iter().filter(|shard| !shard.nodes.iter().any(runs)).collect();
    if !unread.is_empty() {
        let names: BTreeSet<&str> =
            unread.iter().flat_map(|shard| &shard.nodes).map(String::as_str).collect();
        let names: Vec<&str> = names.into_iter().collect();
        problems.push(format!(
            "{} of {} shards cannot be read, because no node that holds them answers: start {} again",
            unread.len(),
            shards.len(),
            names.join(", ")
        ));
    }
    let fewest = shards.iter().map(|shard| shard.nodes.len()).min().unwrap_or(wanted);
    if fewest < wanted && shards.iter().all(|shard| shard.next.is_none()) {
        problems.push(format!(
            "some shards have {fewest} copies instead of {wanted}: run `meridian cluster commit`, and start another \
             data node first if there are too few"
        ));
    }
    problems
}

/// Returns the problem of a node whose clock is `ahead_ms` ahead of that of the node `own`.
pub(super) fn wrong_clock(name: &str, own: &str, ahead_ms: i64) -> String {
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let seconds = ahead_ms.unsigned_abs() as f64 / 1_000.0;
    format!(
        "the clock of {name} is {seconds:.1} s {side} that of {own}, so keys may expire at the wrong time: \
         synchronize the clocks with NTP"
    )
}

fn unreachable(member: &Member) -> String {
    let name = &member.name;
    let since = member.unreachable_ms.map(|ms| format!(" for {} s", ms / 1_000)).unwrap_or_default();
    format!(
        "{name} does not answer{since}: start it again, or run `meridian cluster remove {name}` if it is gone for \
         good"
    )
}

/// Returns the problem of a node that may lack writes of another one; `None` if it has confirmed
/// them.
fn behind(name: &str, status: &NodeStatus, link: &Link) -> Option<String> {
    let to = &link.to;
    let since = match link.behind_ms {
        Some(ms) if ms <= BEHIND_MS_MAX => return None,
        Some(ms) => format!("of the last {} s", ms / 1_000),
        None => "that it has not heard of yet".into(),
    };
    if link.round_trip_ms.is_none() {
        return Some(format!("{name} and {to} cannot reach each other: check the network between them"));
    }
    let left = status.catch_up_s.map(|seconds| format!(", for about {seconds} s more")).unwrap_or_default();
    Some(format!("{name} may lack writes of {to} {since}: it is catching up{left}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_api::cluster::Role;

    fn member(name: &str, links: &[(&str, Option<f64>, Option<u64>)]) -> Member {
        let links = links.iter().map(|(to, round_trip_ms, behind_ms)| Link {
            to: (*to).into(),
            round_trip_ms: *round_trip_ms,
            behind_ms: *behind_ms,
            missing: 0,
        });
        Member {
            name: name.into(),
            id: String::new(),
            region: String::new(),
            role: Role::Data,
            address: String::new(),
            state: "connected".into(),
            voter: true,
            silent_ms: None,
            round_trip_ms: None,
            queued_bytes: None,
            unreachable_ms: None,
            shards: 0,
            status: Some(NodeStatus { links: links.collect(), ..NodeStatus::default() }),
        }
    }

    #[test]
    fn missing_copies_are_problems() {
        let mut members = [member("n1", &[]), member("n2", &[])];
        let shard = |nodes: &[&str]| ShardHolders {
            nodes: nodes.iter().map(|name| (*name).into()).collect(),
            next: None,
        };
        let shards = [shard(&["n1", "n2"]), shard(&["n2", "n3"])];
        assert_eq!(missing_copies(&members, &shards, 2), [""; 0]);
        let few = missing_copies(&members, &shards, 3);
        assert!(few.len() == 1 && few[0].contains("2 copies instead of 3"), "{few:?}");
        members[1].status = None;
        let unread = missing_copies(&members, &shards, 2);
        assert!(unread.len() == 1 && unread[0].contains("1 of 2 shards"), "{unread:?}");
    }

    #[test]
    fn each_problem_is_named_and_a_healthy_cluster_has_none() {
        let near = Some(0.5);
        let healthy = [member("n1", &[("n2", near, Some(600))]), member("n2", &[("n1", near, Some(0))])];
        assert_eq!(problems(&healthy, true), [""; 0]);
        let problem = |change: &dyn Fn(&mut [Member; 2]), has_coordinator| {
            let mut members = healthy.clone();
            change(&mut members);
            let problems = problems(&members, has_coordinator);
            assert_eq!(problems.len(), 1, "{problems:?}");
            problems[0].clone()
        };
        let link = |behind_ms, round_trip_ms| {
            move |members: &mut [Member; 2]| {
                let link = &mut members[0].status.as_mut().expect("a state").links[0];
                (link.behind_ms, link.round_trip_ms) = (behind_ms, round_trip_ms);
            }
        };
        assert!(problem(&link(Some(5_001), near), true).contains("n1 may lack writes of n2 of the last 5 s"));
        assert!(problem(&link(None, near), true).contains("that it has not heard of yet"));
        assert!(problem(&link(Some(9_000), None), true).contains("cannot reach each other"));
        assert!(problem(&|_| {}, false).contains("meridian cluster recover"));
        assert!(problem(&|members| members[1].status = None, true).contains("cluster remove n2"));
        let copying = |members: &mut [Member; 2]| members[0].status.as_mut().expect("a state").copying = true;
        assert!(problem(&copying, true).contains("n1 answers no requests for keys until"));
        let damaged =
            |members: &mut [Member; 2]| members[1].status.as_mut().expect("a state").out_of_service = 2;
        assert!(problem(&damaged, true).contains("2 shards of n2"));
        let removed =
            |members: &mut [Member; 2]| (members[1].status, members[1].state) = (None, "removed".into());
        let mut members = healthy.clone();
        removed(&mut members);
        assert_eq!(problems(&members, true), [""; 0], "a removed node is no problem");
    }
}
