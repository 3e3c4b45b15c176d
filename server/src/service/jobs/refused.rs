//! A job that is still refused when its time is up. A refusal that concerns one unit fails no
//! other, and the later units do not wait again.

use crate::service::error::ServiceError;
use meridian_api::error::Code;
use meridian_redis::job::Job;
use meridian_redis::reply::Reply;

/// Bytes of replies after which a job that goes on after a failed unit returns them.
const AFTER_FAILURE_BYTES_MAX: usize = 4 << 20;

/// Removes the units that a refusal concerns from a job. Returns an error for each.
pub(super) fn fail_units(job: &mut Job, refusal: &ServiceError) -> Vec<Reply> {
    // These refusals may be about the keys of the first unit. The others are about all.
    let is_of_keys =
        matches!(refusal.problem.code, Code::RightsUnreachable | Code::Quarantined | Code::Overloaded);
    let failed = if is_of_keys { job.units.len().min(1) } else { job.units.len() };
    // Libraries wait for a Redis that is loading. Some take any other error as final, and exit.
    let code = if refusal.problem.code == Code::NotReady { "LOADING" } else { "TRYAGAIN" };
    job.units.drain(..failed).map(|_| Reply::error(format!("{code} {}", refusal.problem.detail))).collect()
}

/// True if the replies since a failed unit must be returned before further units run.
pub(super) fn must_return(job: &Job, answered: &[Reply]) -> bool {
    job.units.is_empty() || answered.iter().map(Reply::footprint).sum::<usize>() > AFTER_FAILURE_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::types::Refusal;
    use meridian_redis::command::Command;
    use meridian_redis::job::Unit;
    use meridian_redis::terms::Terms;

    #[test]
    fn a_purge_fails_one_command_and_a_missing_home_all() {
        let command = Command::new(16, vec![b"del".into(), b"k".into()]).expect("a command");
        let units = (0..3).map(|_| Unit::Command(command.clone())).collect();
        let mut job = Job { units, terms: Terms::unlimited(0).into(), shards: None };
        for (refusal, expected) in [(Refusal::Purging, (1, false)), (Refusal::NoHome, (2, true))] {
            let failed = fail_units(&mut job, &ServiceError::from(refusal));
            assert_eq!((failed.len(), must_return(&job, &failed)), expected);
        }
    }
}
