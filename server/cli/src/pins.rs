//! The operations that two nodes must not both apply: their requests need a pin, and patience.

use crate::args::one;
use clap::ArgMatches;
use meridian_api::input;
use meridian_client::{Answer, Client, Error, Request};
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Pause before a write with an unknown outcome is repeated.
const PAUSE: Duration = Duration::from_millis(200);

/// Sends a request. A command gives up soon if no node runs, but repeats a pinned write that may
/// have been applied until its timeout, because no later command can.
pub(super) async fn send(client: &Client, request: Request, matches: &ArgMatches) -> Result<Answer, Error> {
    let deadline = Instant::now() + one::<Duration>(matches, "timeout").unwrap_or_default();
    let mut result = client.send_paged(request).await;
    while let Some(error) = result.as_ref().err().filter(|it| it.pin().is_some() && it.is_temporary()) {
        let repeat = async {
            sleep(PAUSE).await;
            client.repeat(error).await
        };
        let Ok(next) = timeout_at(deadline, repeat).await else { break };
        result = next;
    }
    result
}

/// Adds the JSON of an operation or a batch to a request, and pins the request if it needs that.
/// `kind` is the type that the request names for its key.
pub(super) fn with_operations(request: Request, json: Vec<u8>, kind: Option<&str>) -> Request {
    // A node reads some JSON that this parser refuses. A needless pin does no harm.
    let is_pinned = serde_json::from_slice(&json).map_or(true, |operation| needs_pin(&operation, kind));
    let request = request.body(json);
    if is_pinned { request.at_one_endpoint() } else { request }
}

fn needs_pin(operation: &Value, kind: Option<&str>) -> bool {
    let kind = operation["type"].as_str().or(kind);
    if let Some(operations) = operation["ops"].as_array() {
        return operations.iter().any(|operation| needs_pin(operation, kind));
    }
    let may_be = |wanted: &str| kind.is_none_or(|kind| input::word(kind) == wanted);
    let Some(name) = operation["op"].as_str().map(input::word) else { return false };
    match (&*name, &operation["path"]) {
        ("push" | "insert" | "append" | "update", _) => true,
        ("increment", Value::Null) => operation["member"].is_null() && may_be("bounded"),
        (_, Value::Array(steps)) => may_be("json") && steps.iter().any(may_be_index),
        (_, path) => may_be("json") && path.as_str().is_some_and(|path| path.split('/').any(is_number)),
    }
}

fn may_be_index(step: &Value) -> bool {
    step.as_str().is_none_or(is_number)
}

fn is_number(text: &str) -> bool {
    text.parse::<isize>().is_ok()
}
