//! The parts of a backup as they come from a node. Their lines are checked on the way.

use super::contents::BackupContents;
use super::manifest::Manifest;
use super::part::{PartItem, PartParser};
use crate::transfer::format::RECORD_BYTES_MAX;
use bytes::Bytes;
use indicatif::ProgressBar;
use meridian_api::backup::{PART_ROOT, STRONG_PART, TOKENS_PART};
use meridian_client::{Client, Code, Download, Method, Request};
use meridian_server::saved::vector::{PREFER, PREFER_VECTOR, PartVector};
use std::time::Duration;

/// Number of times that a part is begun if it breaks off. Then the backup fails.
const ATTEMPTS_MAX: u32 = 5;

/// The source of the parts of one backup.
pub(super) struct PartSource<'a> {
    pub(super) client: Client,
    pub(super) manifest: &'a Manifest,
    /// The query with the level.
    pub(super) level: String,
    pub(super) bar: ProgressBar,
}

/// A part whose answer has begun.
pub(super) struct PartDownload<'a> {
    part: &'a str,
    file: String,
    download: Download,
    bar: &'a ProgressBar,
    parser: PartParser,
    /// The bytes that have arrived with the vector.
    first: Option<Bytes>,
    pub(super) fetched: FetchedPart,
}

/// The description of a part.
#[derive(Default)]
pub(super) struct FetchedPart {
    pub(super) vector: Option<PartVector>,
    pub(super) contents: BackupContents,
    pub(super) deleted: u64,
}

impl PartSource<'_> {
    /// Asks for a part, or for its changes since a position.
    pub(super) async fn begin<'a>(
        &'a self,
        part: &'a str,
        since: Option<&str>,
    ) -> Result<PartDownload<'a>, String> {
        let since = since.map(|position| format!("&since={position}")).unwrap_or_default();
        let request = Request::new(Method::GET, format!("{PART_ROOT}{part}{}{since}", self.level));
        let request =
            if self.manifest.series.is_some() { request.header(PREFER, PREFER_VECTOR) } else { request };
        let download = self.client.download(request).await.map_err(|error| match error.code() {
            Some(Code::Unauthorized | Code::Forbidden) if part == TOKENS_PART => format!(
                "{error}. The cluster has access tokens: give --data-dir, --token-file with that of an administrator, or --without-tokens"
            ),
            Some(Code::LevelUnreachable | Code::NoMajority) => {
                // The node's advice is for a read, which replaces nothing if it is stale.
                let error = error.to_string().replace(", or use the level `local`", "");
                error + &lower_level(&self.manifest.consistency, part)
            }
            _ => error.to_string(),
        })?;
        let (file, parser, fetched) =
            (self.manifest.file_of(part), PartParser::default(), FetchedPart::default());
        Ok(PartDownload { part, file, download, bar: &self.bar, parser, first: None, fetched })
    }
}

impl PartDownload<'_> {
    /// Reads the vector with which the part may begin.
    pub(super) async fn read_vector(&mut self) -> Result<(), String> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.download.next().await.map_err(|error| error.to_string())? {
            bytes.extend_from_slice(&piece);
            if piece.contains(&b'\n') || bytes.len() > RECORD_BYTES_MAX {
                break;
            }
        }
        let mut bytes = Bytes::from(bytes);
        if let Some(end) = bytes.iter().position(|byte| *byte == b'\n').filter(|_| PartVector::begins(&bytes))
        {
            let vector = serde_json::from_slice(&bytes.split_to(end + 1));
            self.fetched.vector = Some(vector.map_err(|error| format!("its vector is invalid: {error}"))?);
        }
        self.first = Some(bytes);
        Ok(())
    }

    /// Returns the next bytes after the vector; `None` once the part is complete.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let bytes = match self.first.take() {
            None => self.download.next().await.map_err(|error| error.to_string())?,
            first => first,
        };
        let Some(bytes) = bytes else { return self.parser.finish().map(|()| None) };
        self.parser.push(&bytes);
        while let Some((item, _)) = self.parser.next_item()? {
            self.bar.inc(u64::from(matches!(item, PartItem::Record(_))));
            self.fetched.deleted += u64::from(matches!(item, PartItem::Deleted(_)));
            self.fetched.contents.count(self.part, &self.file, item);
        }
        Ok(Some(bytes))
    }
}

/// Waits after an attempt at a part has broken off. Fails after the last attempt.
pub(super) async fn pause_after(attempt: &mut u32, part: &str, cause: &str) -> Result<(), String> {
    *attempt += 1;
    if *attempt == ATTEMPTS_MAX {
        return Err(format!("cannot read the part {part}: {cause}"));
    }
    tokio::time::sleep(Duration::from_millis(250 << *attempt)).await;
    Ok(())
}

/// Returns the advice for a backup whose level cannot be reached. It names the next lower level.
fn lower_level(level: &str, part: &str) -> String {
    let lower = match level {
        // Strong keys need their majority at every other level.
        _ if part == STRONG_PART => "only `local` works, and its strong keys can be stale",
        "all" => "`quorum` needs a majority, and `region_quorum` only that of this node's region",
        "quorum" => {
            "`region_quorum` needs only a majority of this node's region, for when another region is lost"
        }
        _ => "only `local` works",
    };
    format!(
        ". If this node is cut off, use another one. With a lower --consistency, the backup may lack \
         writes of the nodes that are away: {lower}"
    )
}
