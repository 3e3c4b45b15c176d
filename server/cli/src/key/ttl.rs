//! `meridian ttl`: prints the time until a key expires.

use super::answer;
use super::request::{KeyOptions, ResultKind};
use crate::{CliError, Environment, connect};
use clap::ArgMatches;
use meridian_api::kv::with_parameter;
use meridian_client::{Code, Method, Request};

/// Runs the command.
pub(crate) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let client = connect::client(matches, &environment)?;
    let options = KeyOptions::of(matches);
    // HEAD would save the value's bytes, but its errors have no code and no advice.
    let mut path = options.path();
    let mut result = client.send(Request::new(Method::GET, path.clone())).await;
    // The smallest page of a large collection has the time too. Only a map needs the second step.
    for (name, value) in [("limit", "1"), ("skip_large", "true")] {
        if result.as_ref().is_err_and(|error| error.code() == Some(Code::PageRequired)) {
            path = with_parameter(&path, name, value);
            result = client.send(Request::new(Method::GET, path.clone())).await;
        }
    }
    let output = answer::format(ResultKind::Ttl, &options.key, &result?, environment.format(matches))?;
    environment.write(output).map(drop)
}
