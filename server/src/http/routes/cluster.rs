//! `/v1/cluster` and the paths below it, and `/v1/dev/links`.

use crate::http::answer::{Answer, ApiError, json, no_content};
use crate::http::exchange::{Entrance, Exchange};
use crate::http::parameters::{Parameters, invalid};
use crate::http::route::PlanAction;
use crate::http::{body, names};
use crate::identity::label;
use crate::service::admin::{MemberAction, PlanRequest};
use hyper::Method;
use hyper::body::Incoming;
use meridian_api::error::Code;
use meridian_api::leaders::{AUTO, REGION};
use meridian_api::{input, strong};
use meridian_core::cluster::coordinator::{Copies, LEADERS_MAX, MEMBERS_MAX, QueueAliases, QueueRegion};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum bytes of the body of a change. Only an empty one is accepted.
const BODY_BYTES_MAX: usize = 1 << 10;
/// Maximum bytes of the body of a PUT to `/v1/dev/links`. A longer one is refused.
const LINKS_BYTES_MAX: usize = 64 << 10;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct Links {
    /// The names of the members whose links are cut. All other links are restored.
    cut: Vec<String>,
}

/// The links that a node has cut, and the nodes at which the dashboard can cut others.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct CutLinks {
    /// The names of the members to which this node has cut its links.
    cut: Vec<String>,
    /// The HTTP ports of the nodes in `--fault-nodes`, by name.
    ports: BTreeMap<String, u16>,
}

/// Answers with the members, their states, and the problems of the cluster.
pub(in crate::http) async fn status(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    exchange.check_plain_get()?;
    let mut reply = exchange.service.status(&exchange.caller).await?;
    reply.cluster.data_dir = reply.cluster.data_dir.filter(|_| exchange.entrance.is_local());
    reply.url = matches!(exchange.entrance, Entrance::AdminSocket).then(|| exchange.app.local_url());
    Ok(json(&reply))
}

/// Answers with the placements.
pub(in crate::http) async fn placements(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    exchange.check_plain_get()?;
    Ok(json(&exchange.service.placements(&exchange.caller).await?))
}

/// Answers with the shards that differ, or with all of them (`?all=true`).
pub(in crate::http) async fn convergence(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    exchange.check_get()?;
    let all = exchange.parameters(&["all"])?.flag("all")?;
    Ok(json(&exchange.service.convergence(&exchange.caller, all).await?))
}

/// Answers with the load of all members in the last hour, or after the time `since_ms`.
pub(in crate::http) async fn load(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    exchange.check_get()?;
    let since_ms = exchange.parameters(&["since_ms"])?.text("since_ms")?.map_or(Ok(0), |text| text.parse());
    let since_ms = since_ms.map_err(|_| invalid("`since_ms` must be a time in milliseconds since 1970"))?;
    Ok(json(&exchange.service.cluster_load(&exchange.caller, since_ms).await?))
}

/// Removes some members, or lets a removed node join again.
pub(in crate::http) async fn change_member(
    exchange: &Exchange<'_>,
    name: &str,
    action: MemberAction,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { service, caller, .. } = exchange;
    if action == MemberAction::Add {
        let is_dry_run = check_change(exchange, body, &["dry_run"]).await?.flag("dry_run")?;
        return Ok(json(&service.add_member(caller, name, is_dry_run).await?));
    }
    let mut parameters = check_change(exchange, body, &["dry_run", "accept_loss"]).await?;
    let (accepts_loss, is_dry_run) = (parameters.flag("accept_loss")?, parameters.flag("dry_run")?);
    // Many HTTP libraries escape the commas between the names.
    let names = name.replace("%2C", ",").replace("%2c", ",");
    Ok(json(&Box::pin(service.remove_members(caller, &names, accepts_loss, is_dry_run)).await?))
}

/// Deletes an empty placement.
pub(in crate::http) async fn delete_placement(
    exchange: &Exchange<'_>,
    name: &str,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let is_dry_run = check_change(exchange, body, &["dry_run"]).await?.flag("dry_run")?;
    Ok(json(&exchange.service.delete_placement(&exchange.caller, names::placement(name)?, is_dry_run).await?))
}

/// Starts the coordinator anew on this node.
pub(in crate::http) async fn recover(
    exchange: &Exchange<'_>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let mut parameters = check_change(exchange, body, &["dry_run", strong::ACCEPT_LOSS]).await?;
    let accepts_strong_loss = parameters.flag(strong::ACCEPT_LOSS)?;
    let is_dry_run = parameters.flag("dry_run")?;
    Ok(json(&exchange.service.recover(&exchange.caller, accepts_strong_loss, is_dry_run).await?))
}

/// Enables strong keys.
pub(in crate::http) async fn enable_strong(
    exchange: &Exchange<'_>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let is_dry_run = check_change(exchange, body, &["dry_run"]).await?.flag("dry_run")?;
    Ok(json(&exchange.service.enable_strong(&exchange.caller, is_dry_run).await?))
}

/// Answers with the order of leaders. A POST sets it.
pub(in crate::http) async fn leaders(
    exchange: &Exchange<'_>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { service, caller, .. } = exchange;
    match exchange.parts.method {
        Method::GET | Method::HEAD => {
            exchange.parameters(&[])?;
            Ok(json(&service.leaders(caller).await?))
        }
        Method::POST => {
            let mut parameters = check_change(exchange, body, &["order", "dry_run"]).await?;
            let order = parse_order(&parameters.text("order")?.unwrap_or_default())?;
            Ok(json(&service.name_leaders(caller, &order, parameters.flag("dry_run")?).await?))
        }
        _ => Err(ApiError::method("GET, HEAD, POST")),
    }
}

/// Shows or sets the region and the level of the queue databases.
pub(in crate::http) async fn queues(
    exchange: &Exchange<'_>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { service, caller, .. } = exchange;
    match exchange.parts.method {
        Method::GET | Method::HEAD => {
            exchange.parameters(&[])?;
            Ok(json(&service.queues(caller).await?))
        }
        Method::POST => {
            let mut parameters =
                check_change(exchange, body, &["region", "level", "force", "databases", "dry_run"]).await?;
            let (wanted, aliases) = (queue_region(&mut parameters)?, queue_aliases(&mut parameters)?);
            let (is_forced, is_dry_run) = (parameters.flag("force")?, parameters.flag("dry_run")?);
            Ok(json(&match aliases {
                None => service.place_queues(caller, wanted, is_forced, is_dry_run).await?,
                Some(_) if wanted.is_some() || is_forced => {
                    return Err(invalid("`databases` goes without `region` and `force`: send two requests"));
                }
                Some(aliases) => service.alias_queues(caller, aliases, is_dry_run).await?,
            }))
        }
        _ => Err(ApiError::method("GET, HEAD, POST")),
    }
}

/// Takes the parameters `region` and `level`.
pub(in crate::http) fn queue_region(parameters: &mut Parameters) -> Result<Option<QueueRegion>, ApiError> {
    let level = parameters.text("level")?.map(|level| level.trim().to_ascii_lowercase().replace('-', "_"));
    let counts_alone = match level.as_deref() {
        None | Some("quorum") => false,
        Some("region_quorum") => true,
        Some(_) => return Err(invalid("`level` must be quorum or region_quorum")),
    };
    match parameters.text("region")?.map(|name| label(&name)) {
        None if counts_alone => Err(invalid("the level region_quorum needs a `region`")),
        None => Ok(None),
        Some(None) => Err(invalid("`region` must be the name of a region, like eu")),
        Some(Some(name)) => Ok(Some(QueueRegion { name, counts_alone })),
    }
}

/// Takes the parameter `databases`.
pub(in crate::http) fn queue_aliases(parameters: &mut Parameters) -> Result<Option<QueueAliases>, ApiError> {
    let Some(list) = parameters.text("databases")? else { return Ok(None) };
    let mut aliases = QueueAliases::default();
    for word in list.split(',').filter(|_| !list.trim().eq_ignore_ascii_case("none")) {
        let bit = word.trim().parse().ok().and_then(|number| 1_u16.checked_shl(number));
        aliases.0 |=
            bit.ok_or_else(|| invalid("`databases` must be numbers from 0 to 15, like 0 or 0,1, or `none`"))?;
    }
    Ok(Some(aliases))
}

/// Lets this node serve without the data for which it waits.
pub(in crate::http) async fn accept_loss(
    exchange: &Exchange<'_>,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let is_dry_run = check_change(exchange, body, &["dry_run"]).await?.flag("dry_run")?;
    Ok(json(&exchange.service.accept_loss(&exchange.caller, is_dry_run).await?))
}

/// Answers a request about the placement of shards.
pub(in crate::http) async fn plan(
    exchange: &Exchange<'_>,
    action: PlanAction,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { service, caller, .. } = exchange;
    let known: &[&str] = match action {
        PlanAction::Show => &["placement", "copies", "weights", "dry_run"],
        PlanAction::Commit => &["placement", "copies", "weights", "dry_run", "if_epoch"],
        PlanAction::Cancel => &["placement", "dry_run"],
    };
    let mut parameters = check_change(exchange, body, known).await?;
    let is_dry_run = parameters.flag("dry_run")? || action == PlanAction::Show;
    let placement = parameters.text("placement")?.as_deref().map(names::placement).transpose()?;
    if action == PlanAction::Cancel {
        return Ok(json(&service.cancel_moves(caller, placement, is_dry_run).await?));
    }
    let epoch = |text: String| text.parse().map_err(|_| invalid("`if_epoch` must be the `epoch` of a plan"));
    let request = PlanRequest {
        placement,
        copies: parameters.text("copies")?.as_deref().map(parse_copies).transpose()?,
        weights: numbers(&parameters.text("weights")?.unwrap_or_default())?,
        if_epoch: parameters.text("if_epoch")?.map(epoch).transpose()?,
    };
    Ok(json(&service.place(caller, request, is_dry_run).await?))
}

/// Answers with the links that this node has cut. A PUT cuts those that its body names, and
/// restores all others.
pub(in crate::http) async fn links(exchange: &Exchange<'_>, body: &mut Incoming) -> Result<Answer, ApiError> {
    if !matches!(exchange.parts.method, Method::GET | Method::HEAD | Method::PUT) {
        return Err(ApiError::method("GET, HEAD, PUT"));
    }
    exchange.parameters(&[])?;
    if exchange.parts.method != Method::PUT {
        let cut = exchange.service.cut_names(&exchange.caller)?;
        let ports = exchange.app.limits.fault_nodes.clone().unwrap_or_default();
        return Ok(json(&CutLinks { cut, ports }));
    }
    let (bytes, _share) = body::read(exchange.app, body, LINKS_BYTES_MAX, Code::RequestTooLarge).await?;
    let links: Links = serde_json::from_slice(&bytes).map_err(|error| {
        let detail = format!("invalid body: {error} (example: {{\"cut\":[\"n2\"]}})");
        ApiError::new(Code::BodyInvalid, detail)
    })?;
    exchange.service.cut_links(&exchange.caller, &links.cut)?;
    Ok(no_content())
}

/// Checks the method of a change, and that it has no body. Returns the parameters, which may be
/// those that are `known`.
async fn check_change(
    exchange: &Exchange<'_>,
    body: &mut Incoming,
    known: &[&'static str],
) -> Result<Parameters, ApiError> {
    if exchange.parts.method != Method::POST {
        return Err(ApiError::method("POST"));
    }
    let (bytes, _share) = body::read(exchange.app, body, BODY_BYTES_MAX, Code::RequestTooLarge).await?;
    if !matches!(bytes.trim_ascii(), b"" | b"{}") {
        let detail = "this request takes no body: put parameters into the query, like `?dry_run=true`";
        return Err(ApiError::new(Code::BodyInvalid, detail));
    }
    exchange.parameters(known)
}

/// Parses an order of leaders, like `n1,n2,region=us`. That of `auto` is empty.
pub(in crate::http) fn parse_order(text: &str) -> Result<Vec<String>, ApiError> {
    let entry = |item: &str| match item.split_once('=') {
        None => label(item),
        Some((word, region)) => {
            label(region).filter(|_| input::word(word) == "region").map(|it| REGION.to_owned() + &it)
        }
    };
    let is_valid = |order: &Vec<String>| {
        (1..=LEADERS_MAX).contains(&order.len()) && BTreeSet::from_iter(order).len() == order.len()
    };
    match input::list(text).map(entry).collect::<Option<_>>().filter(is_valid) {
        Some(order) if order == [AUTO] => Ok(Vec::new()),
        Some(order) => Ok(order),
        None => Err(invalid(format!(
            "`order` must be `auto`, or 1 to {LEADERS_MAX} different nodes and regions, like n1,n2,region=us"
        ))),
    }
}

/// Parses a number of copies, or one for each region, like `eu=3,us=2`.
pub(in crate::http) fn parse_copies(text: &str) -> Result<Copies, ApiError> {
    let regions: BTreeMap<String, u8> =
        if text.contains('=') { numbers(text)?.into_iter().collect() } else { BTreeMap::new() };
    let count = if regions.is_empty() {
        text.trim().parse().ok()
    } else {
        regions.values().try_fold(0_u8, |sum, count| sum.checked_add(*count))
    };
    let count = count.filter(|count| (1..=MEMBERS_MAX as u8).contains(count)).ok_or_else(|| {
        invalid(format!(
            "`copies` must be a number from 1 to {MEMBERS_MAX}, or numbers of regions like eu=3,us=2"
        ))
    })?;
    Ok(Copies { count, regions, ..Copies::default() })
}

/// Parses names with numbers, like `eu=3,us=2`.
fn numbers(text: &str) -> Result<Vec<(String, u8)>, ApiError> {
    let parse = |pair: &str| {
        let parsed = pair
            .rsplit_once('=')
            .and_then(|(name, number)| Some((input::word(name), number.trim().parse().ok()?)));
        parsed
            .ok_or_else(|| invalid(format!("`{pair}` is not a name with a number from 0 to 255, like eu=3")))
    };
    input::list(text).map(parse).collect()
}
