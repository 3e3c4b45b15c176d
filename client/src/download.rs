//! An answer that is read piece by piece.

use crate::dispatch::Dispatcher;
use crate::error::{Attempt, Error, Kind};
use crate::request::{Answer, Request};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use meridian_api::error::Outcome;
use std::time::Duration;
use tokio::time::timeout;

/// The body of an answer of any length. See [`Client::download`](crate::Client::download).
#[derive(Debug)]
pub struct Download {
    answer: Answer<Incoming>,
    request: String,
    silence_max: Duration,
}

impl Download {
    pub(crate) async fn begin(dispatcher: &Dispatcher, request: &Request) -> Result<Download, Error> {
        let silence_max = dispatcher.settings().timeout;
        Ok(Download {
            answer: dispatcher.send(request, silence_max).await?,
            request: request.name(),
            silence_max,
        })
    }

    /// Returns the next bytes; `None` at the end.
    ///
    /// # Errors
    /// The connection has failed, or was silent for the client's timeout.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let reason = loop {
            match timeout(self.silence_max, self.answer.body.frame()).await {
                Ok(None) => return Ok(None),
                Ok(Some(Ok(frame))) if !frame.is_data() => {}
                Ok(Some(Ok(frame))) => return Ok(frame.into_data().ok()),
                Ok(Some(Err(error))) => break format!("incomplete answer: {error}"),
                Err(_) => break "incomplete answer: no more in time".into(),
            }
        };
        let attempts = vec![Attempt::new(self.answer.endpoint.clone(), reason)];
        Err(Error::new(self.request.clone(), Kind::Unanswered, Outcome::NotApplied, attempts))
    }
}
