//! The parameter `wait`: a pop, or a read of a stream, is repeated until it finds something.

use crate::http::answer::ApiError;
use crate::http::exchange::Exchange;
use crate::http::parameters::{Parameters, invalid};
use crate::service::error::ServiceError;
use crate::service::reply::Served;
use crate::service::waiter::{WaitAt, Waiter};
use meridian_api::strong::WAIT_MAX;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::query::awaited::Awaited;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The name of the parameter.
pub(in crate::http) const WAIT: &str = "wait";

/// Takes the parameter. Returns `None` for no wait.
pub(in crate::http) fn take(parameters: &mut Parameters) -> Result<Option<Duration>, ApiError> {
    let wait = parameters.duration(WAIT, Some(Duration::from_secs(1)))?.filter(|wait| !wait.is_zero());
    if wait > Some(WAIT_MAX) {
        return Err(invalid("`wait` must be at most 60s; a number without a unit is seconds"));
    }
    Ok(wait)
}

/// Returns the error for a request that has nothing to wait for.
pub(super) fn unfit() -> ApiError {
    invalid("`wait` is only for `pop`, and for reading a stream in ascending order with `after`")
}

/// Makes a call, and makes it again while `is_empty` and the time is not up. A node that stops
/// sends the client to another one.
pub(super) async fn repeat<T, F: Future<Output = Result<Served<T>, ServiceError>>>(
    Exchange { service, caller, .. }: &Exchange<'_>,
    (bucket, key, awaited): (&Bucket, &Key, Awaited),
    wait: Duration,
    call: impl Fn() -> F,
    is_empty: fn(&T) -> bool,
) -> Result<Served<T>, ServiceError> {
    let deadline = Instant::now() + wait;
    let mut waiter = Waiter::new(service, WaitAt::Holder, bucket.clone(), vec![(key.clone(), awaited)]);
    loop {
        let served = call().await?;
        if !served.result.as_ref().is_ok_and(is_empty) {
            return Ok(served);
        }
        let _permits = service.admit_watcher()?;
        tokio::select! {
            biased;
            () = sleep_until(deadline) => return Ok(served),
            () = service.state.stopped() => return Err(ServiceError::stopping()),
            denial = service.access.ended(caller) => return Err(denial.into()),
            () = waiter.released() => service.access.recheck(caller)?,
        }
    }
}
