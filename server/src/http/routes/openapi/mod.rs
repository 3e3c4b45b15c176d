//! `/openapi.json`: the OpenAPI document of the API.
//!
//! The file is committed, so that a node needs no generator. The other modules are compiled for the
//! tests only: they generate it, and `make openapi` writes it.

#[cfg(test)]
pub(super) mod shapes;
#[cfg(test)]
mod schemas;
#[cfg(test)]
mod fields;
#[cfg(test)]
mod operation;
#[cfg(test)]
mod key_routes;
#[cfg(test)]
mod cluster_routes;
#[cfg(test)]
mod descriptions;
#[cfg(test)]
mod layout;
#[cfg(test)]
mod document;

use crate::http::answer::{Answer, ApiError, JSON, with_body};
use crate::http::exchange::Exchange;
use hyper::StatusCode;

/// Answers with the document.
pub(in crate::http) fn respond(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    exchange.check_plain_get()?;
    Ok(with_body(StatusCode::OK, JSON, include_str!("openapi.json")))
}
