//! The requests of the columns over HTTP: Meridian's API, and the JSON API of etcd.

use super::{Action, ProbeCall, ProbeEnd};
use crate::columns::Column;
use anyhow::{Context as _, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use meridian_api::header;
use meridian_api::session::Session;
use meridian_client::{Client, Code, Method, Request};
use meridian_harness::history::End;
use meridian_harness::workload::http::failure;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// Prefix of the keys of entries, and the first key after them.
const ENTRIES: [&str; 2] = ["entry/", "entry0"];
/// Length of each value. It is the number of its request, with leading zeros.
const VALUE_BYTES: usize = 100;
/// Time that a node may wait for others: nearly as long as its client waits.
const WAIT: &str = "1900ms";

/// Sends a request. Returns its end, and the session token of the answer.
pub(super) async fn send(
    client: &Client,
    probe: &ProbeCall,
    sent: Option<&Session>,
) -> (ProbeEnd, Option<Session>) {
    let mut request = request(probe);
    if let Some(session) = sent.filter(|session| **session != Session::default()) {
        request = request.header(header::SESSION, session.to_string());
    }
    let answer = match client.send(request).await {
        Ok(answer) => answer,
        Err(error) if !probe.is_write() && error.code() == Some(Code::KeyNotFound) => {
            return (ProbeEnd::Found(None), None);
        }
        Err(error) => {
            return match failure(&error) {
                End::Fail { code } if probe.column != Column::Etcd || code == "unreachable" => {
                    (ProbeEnd::Refused(code), None)
                }
                // etcd does not say whether it has applied a request that failed.
                End::Fail { code } | End::Info { code } => (ProbeEnd::Unknown(code), None),
                End::Ok { .. } => unreachable!("an error is no success"),
            };
        }
    };
    let end = if answer.status == 202 {
        ProbeEnd::Unknown("unconfirmed".into())
    } else if probe.is_write() {
        ProbeEnd::Wrote
    } else {
        let found = found(probe.column, &answer.body);
        found.map_or_else(|error| ProbeEnd::Invalid(format!("{error}: {:?}", answer.body)), ProbeEnd::Found)
    };
    let token = sent.and_then(|_| answer.header(header::SESSION)?.parse().ok());
    (end, token)
}

fn request(probe: &ProbeCall) -> Request {
    let key = match probe.action {
        Action::Beat => format!("beat/{}", probe.region),
        Action::Read(region) => format!("beat/{region}"),
        Action::Entry => format!("{}{}", ENTRIES[0], probe.number),
    };
    let value = format!("{:0VALUE_BYTES$}", probe.number);
    match probe.column {
        Column::Etcd if probe.is_write() => {
            etcd("put", &json!({ "key": encode(&key), "value": encode(&value) }))
        }
        Column::Etcd => etcd("range", &json!({ "key": encode(&key) })),
        column if probe.is_write() => Request::new(Method::PUT, path(column, &key)).body(value),
        column => Request::new(Method::GET, path(column, &key)),
    }
}

/// Returns the path of a key of a column, with the level.
pub(super) fn path(column: Column, key: &str) -> String {
    let path = format!("{}/{key}?timeout={WAIT}", bucket(column));
    match column {
        Column::RegionQuorum | Column::Quorum | Column::All => {
            format!("{path}&consistency={}", column.name())
        }
        _ => path,
    }
}

fn bucket(column: Column) -> String {
    format!("/v1/kv/{}.levels", column.name())
}

fn etcd(call: &str, body: &Json) -> Request {
    Request::new(Method::POST, format!("/v3/kv/{call}")).body(body.to_string())
}

fn encode(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

fn decode(json: &Json) -> Result<String> {
    Ok(String::from_utf8(BASE64_STANDARD.decode(json.as_str().context("not a string")?)?)?)
}

/// Returns the number in the answer to a read of a beat.
fn found(column: Column, body: &[u8]) -> Result<Option<usize>> {
    if column != Column::Etcd {
        return Ok(Some(str::from_utf8(body)?.parse()?));
    }
    let json: Json = serde_json::from_slice(body)?;
    json["kvs"].get(0).map(|pair| Ok(decode(&pair["value"])?.parse()?)).transpose()
}

/// Lists the entries of a column at one node.
pub(super) async fn entries(column: Column, client: &Client) -> Result<BTreeSet<usize>> {
    let [first, end] = ENTRIES;
    let keys = if column == Column::Etcd {
        let range = json!({ "key": encode(first), "range_end": encode(end), "keys_only": true });
        let json: Json = serde_json::from_slice(&client.send(etcd("range", &range)).await?.body)?;
        json["kvs"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|pair| decode(&pair["key"]))
            .collect::<Result<_>>()?
    } else {
        list(client, &format!("{}?prefix={first}&limit=1000", bucket(column))).await?
    };
    let number = |key: &String| key.strip_prefix(first)?.parse().ok();
    keys.iter().map(|key| number(key).with_context(|| format!("{key:?} is no entry"))).collect()
}

/// Returns the keys of all pages of a listing.
async fn list(client: &Client, path: &str) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    let mut next = Some(path.to_owned());
    while let Some(page) = next {
        let page: Json = serde_json::from_slice(&client.send(Request::new(Method::GET, page)).await?.body)?;
        for entry in page["keys"].as_array().context("a page has no keys")? {
            keys.push(entry["key"].as_str().context("an entry has no key")?.into());
        }
        next = page["next"].as_str().map(|cursor| format!("{path}&cursor={cursor}"));
    }
    Ok(keys)
}
