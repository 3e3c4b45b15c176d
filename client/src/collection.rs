//! Collections that are too large for one answer: their pages are read and joined.
//!
//! The result has the context of the first page. That covers no write which a later page lacks.

use crate::dispatch::Dispatcher;
use crate::error::{Error, Kind};
use crate::path::Path;
use crate::request::{Answer, Method, Request};
use futures_util::future::BoxFuture;
use hyper::header::CONTENT_LENGTH;
use meridian_api::elements::ListItem;
use meridian_api::error::{Code, Outcome};
use meridian_api::header;
use meridian_api::kv::{split_key_path, with_parameter};
use meridian_api::name::from_text;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The requests of one call, which share its limits of time and memory.
pub(crate) struct Reader<'a> {
    dispatcher: &'a Dispatcher,
    began: Instant,
    /// Maximum time for all requests. Without it, each has the client's timeout.
    time_max: Option<Duration>,
    bytes: usize,
}

/// A page of a collection.
#[derive(Deserialize)]
pub(crate) struct CollectionPage {
    #[serde(alias = "entries")]
    members: Option<Vec<Box<RawValue>>>,
    items: Option<Vec<ListItem>>,
    pub(crate) fields: Option<BTreeMap<String, Box<RawValue>>>,
    /// A field that the node has left out, because it needs pages of its own.
    skipped: Option<String>,
    pub(crate) next: Option<String>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(dispatcher: &'a Dispatcher, time_max: Option<Duration>) -> Self {
        Reader { dispatcher, began: Instant::now(), time_max, bytes: 0 }
    }

    /// Sends a request. If it reads a whole value that needs pages, answers with all of them.
    pub(crate) async fn send(mut self, request: &Request) -> Result<Answer, Error> {
        match self.dispatcher.send(request, self.time_left()).await {
            Err(error) if error.code() == Some(Code::PageRequired) && reads_whole_value(request) => {
                let (mut first, json) = self.join(request).await?;
                first.headers.remove(CONTENT_LENGTH);
                Ok(Answer { body: String::from(Box::<str>::from(json)).into(), ..first })
            }
            result => result,
        }
    }

    /// Reads a page of the collection that `whole` names, with a skipped field filled in.
    pub(crate) async fn page(
        &mut self,
        whole: &Request,
        cursor: Option<&str>,
    ) -> Result<(Answer, CollectionPage), Error> {
        let mut request = whole.clone().parameter("limit", "1000");
        if let Some(cursor) = cursor {
            request.path = with_parameter(&request.path, "cursor", cursor);
        }
        let answer: Answer = match self.dispatcher.send(&request, self.time_left()).await {
            // Earlier releases refuse the parameter, so it is sent only where it is needed.
            Err(error) if error.code() == Some(Code::PageRequired) => {
                self.dispatcher.send(&request.parameter("skip_large", "true"), self.time_left()).await?
            }
            result => result?,
        };
        self.bytes += answer.body.len();
        let bytes_max = self.dispatcher.settings().answer_bytes_max;
        if self.bytes > bytes_max {
            return Err(invalid(
                whole,
                format!("the value is longer than {bytes_max} bytes: read its pages"),
            ));
        }
        let mut page: CollectionPage =
            serde_json::from_slice(&answer.body).map_err(|error| invalid(whole, error.to_string()))?;
        if let Some(items) = page.items.take() {
            page.members = Some(items.into_iter().map(|item| item.value).collect());
        }
        if let Some(name) = page.skipped.take() {
            let request = field_request(whole, &name);
            // The names in a document are not encoded.
            let is_document = answer.header(header::TYPE) == Some("json");
            let name = if is_document { String::from_utf8_lossy(&from_text(&name)).into() } else { name };
            match self.join(&request).await {
                Ok((_, json)) => page.fields.get_or_insert_default().extend([(name, json)]),
                // The field was removed in the meantime.
                Err(error) if error.code() == Some(Code::FieldNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok((answer, page))
    }

    /// Reads all pages. Returns the first answer, and the JSON of the whole value.
    fn join<'b>(&'b mut self, whole: &'b Request) -> BoxFuture<'b, Result<(Answer, Box<RawValue>), Error>> {
        Box::pin(async move {
            let (first, mut all) = self.page(whole, None).await?;
            while let Some(cursor) = all.next.take() {
                let (_, page) = self.page(whole, Some(&cursor)).await?;
                if let Some(members) = page.members {
                    all.members.get_or_insert_default().extend(members);
                }
                if let Some(fields) = page.fields {
                    all.fields.get_or_insert_default().extend(fields);
                }
                all.next = page.next;
            }
            let json = match (all.members, all.fields) {
                (Some(members), None) => to_raw_value(&members),
                (None, Some(fields)) => to_raw_value(&fields),
                _ => return Err(invalid(whole, "the pages are not of one type: read the key again".into())),
            };
            Ok((first, json.expect("strings and checked JSON can be written")))
        })
    }

    fn time_left(&self) -> Duration {
        let left = self.time_max.map(|time| time.saturating_sub(self.began.elapsed()));
        left.unwrap_or(self.dispatcher.settings().timeout)
    }
}

fn reads_whole_value(request: &Request) -> bool {
    let is_page = request.parameters().any(|(name, _)| matches!(name, "limit" | "cursor" | "member_prefix"));
    request.method == Method::GET && request.names_key() && !is_page
}

/// Returns the request for a field of the map that `map` reads, at the same level.
fn field_request(map: &Request, field: &str) -> Request {
    let (_, decoded) = split_key_path(&map.path.replace('+', "%20")).unwrap_or_default();
    let (_, above) = decoded.into_iter().find(|(name, _)| name == "path").unwrap_or_default();
    let key = Request { path: map.path.split('?').next().unwrap_or_default().into(), ..map.clone() };
    let kept = map.parameters().filter(|(name, _)| !matches!(*name, "path" | "type" | "member_prefix"));
    let request = kept.fold(key, |request, (name, value)| request.parameter(name, value));
    Request {
        path: with_parameter(&request.path, "path", &(above + &Path::from(field).pointer())),
        ..request
    }
}

fn invalid(request: &Request, reason: String) -> Error {
    Error::new(request.name(), Kind::InvalidAnswer(reason), Outcome::NotApplied, Vec::new())
}
