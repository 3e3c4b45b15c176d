//! Warnings of limits that a cluster approaches or has reached, and at which it refuses work.

use crate::disk::data_dir::DAMAGED_DBS_MAX;
use crate::peers::StatusDetails;
use meridian_core::causal::version_vector::ORIGINS_MAX;
use meridian_core::cluster::coordinator::MEMBERS_MAX;

/// Time for which the status warns of a Redis command that was undone, in seconds.
const LIMITED_WARNING_S: u64 = 3_600;

/// Returns a warning from three quarters of the members on.
pub(super) fn of_members(members: usize) -> Option<String> {
    (4 * members >= 3 * MEMBERS_MAX).then(|| {
        format!(
            "the cluster has {members} of at most {MEMBERS_MAX} members, gateways included: let applications \
             share gateways"
        )
    })
}

/// Returns the warnings about one node. While all holders answer, a shard lists at most about half
/// of the origins that it may have.
pub(super) fn of_node(name: &str, details: &StatusDetails) -> impl Iterator<Item = String> + use<> {
    let StatusDetails { origins, damaged_dbs, limited_s_ago, .. } = *details;
    let of_origins = (4 * origins >= 3 * ORIGINS_MAX).then(|| {
        format!(
            "a shard at {name} remembers {origins} starts of nodes, and takes no writes of further ones from \
             {ORIGINS_MAX} on: start or remove the nodes that are away"
        )
    });
    let of_damage = (damaged_dbs > 0).then(|| {
        format!(
            "{name} keeps {damaged_dbs} of at most {DAMAGED_DBS_MAX} damaged databases, and does not start with \
             more: check its disk, and delete each `db.damaged-*` that contains the file RECOVERED"
        )
    });
    let of_commands = limited_s_ago.filter(|ago_s| *ago_s < LIMITED_WARNING_S).map(|_| {
        format!(
            "{name} has undone a Redis command or script at a limit in the last hour, which can stop a job \
             queue: its log names the command and the limit; a higher `redis-script-timeout-ms` gives scripts \
             more time"
        )
    });
    of_origins.into_iter().chain(of_damage).chain(of_commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_comes_at_three_quarters_of_a_limit() {
        assert_eq!([95, 96].map(|members| of_members(members).is_some()), [false, true]);
        let warnings =
            |origins| of_node("n1", &StatusDetails { origins, ..StatusDetails::default() }).count();
        assert_eq!([767, 768].map(warnings), [0, 1]);
    }
}
