//! Sends listings and block locations one page at a time, as the client reads them.

use crate::datanodes::Datanode;
use crate::json::{self, Reply};
use crate::limits::{Account, PAGE_BYTES};
use crate::namespace::unexpected;
use crate::request::Admitted;
use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use futures_util::{StreamExt, stream};
use hadal_client_core::{Dfs, LocatedBlocks};
use hadal_http::Share;
use hadal_http::exception::{FILE_NOT_FOUND, RemoteException};
use hadal_proto::client::{Listing, Request, Response};
use serde::Serialize;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

/// HDFS's two formats for the locations of blocks.
pub(crate) enum BlockFormat {
    Locations,
    Located { nodes: Arc<[Datanode]>, https: bool },
}

/// Where the next page starts.
enum Cursor {
    Listing {
        after: String,
        is_batch: bool,
    },
    Blocks {
        range: Range<u64>,
        peer: Option<IpAddr>,
        previous: Option<Box<LocatedBlocks>>,
        format: BlockFormat,
    },
}

/// Responds with a whole directory or, if `is_batch` is set, with one page of it.
pub(crate) async fn list(dfs: &Dfs, admitted: Admitted, is_batch: bool) -> Reply {
    let after = admitted.parameters.text("startafter").filter(|_| is_batch);
    let after = after.unwrap_or_default().into();
    reply(dfs, admitted, Cursor::Listing { after, is_batch }).await
}

/// Responds with the blocks in the requested range. Replicas closest to the client come first.
pub(crate) async fn locate(dfs: &Dfs, admitted: Admitted, format: BlockFormat) -> Reply {
    let max = i64::MAX as u64;
    let offset = admitted.parameters.number("offset", max)?.unwrap_or(0);
    let length = admitted.parameters.number("length", max)?.unwrap_or(max);
    let cursor = Cursor::Blocks {
        range: offset..offset + length,
        peer: admitted.peer,
        previous: None,
        format,
    };
    reply(dfs, admitted, cursor).await
}

async fn reply(dfs: &Dfs, admitted: Admitted, cursor: Cursor) -> Reply {
    let pages = Pages {
        share: admitted.account.reserve(PAGE_BYTES).await?,
        dfs: dfs.clone(),
        account: admitted.account,
        path: admitted.path,
        cursor,
        document: Document::default(),
    };
    let body = match pages.next().await? {
        (only, None) => Body::from(only),
        (first, rest) => {
            // The status line has been sent by then, so an error can only truncate the body, which
            // the client detects.
            let rest = stream::try_unfold(rest, |pages| async move {
                match pages {
                    Some(pages) => pages.next().await.map(Some).map_err(|it| it.message),
                    None => Ok(None),
                }
            });
            Body::from_stream(stream::iter([Ok(first)]).chain(rest))
        }
    };
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

struct Pages {
    /// Kept between pages. If each page queued anew, a thousand responses would all end last.
    share: Share,
    dfs: Dfs,
    account: Account,
    path: String,
    cursor: Cursor,
    document: Document,
}

impl Pages {
    /// Returns the text of the next page, and the remaining pages if there are any.
    async fn next(mut self) -> Result<(Bytes, Option<Self>), RemoteException> {
        let (text, is_last) = match &mut self.cursor {
            Cursor::Listing { after, is_batch } => {
                let page = listing(&self.dfs, &self.path, after).await?;
                self.account.pace(page.entries.len()).await;
                let is_last = *is_batch || page.remaining == 0 || page.entries.is_empty();
                if let Some(last) = page.entries.last() {
                    after.clone_from(&last.name);
                }
                let envelope = || match *is_batch {
                    true => json::directory_listing(page.remaining),
                    false => json!({"FileStatuses": {"FileStatus": []}}),
                };
                // When the listed path is a file, its entry has an empty name.
                let entries = page.entries.iter();
                let entries = entries
                    .map(|it| json::file_status(it, if page.is_file { "" } else { &it.name }));
                (self.document.write(envelope, entries, is_last), is_last)
            }
            Cursor::Blocks {
                range,
                peer,
                previous,
                format,
            } => {
                let page =
                    self.dfs
                        .locations_page(&self.path, range.clone(), *peer, previous.as_deref());
                let (mut page, next) = page.await?;
                self.account.pace(page.blocks.len()).await;
                if previous.is_none() {
                    page.end_at_recorded_length(range.start);
                }
                let envelope = || match &*format {
                    BlockFormat::Locations => json!({"BlockLocations": {"BlockLocation": []}}),
                    BlockFormat::Located { nodes, https } => {
                        json::located_blocks(&page, nodes, *https)
                    }
                };
                let entries = page.blocks.iter().map(|it| match &*format {
                    BlockFormat::Locations => json::block_location(it),
                    BlockFormat::Located { nodes, https } => {
                        json::located_block(&page.pool.0, it, nodes, *https)
                    }
                });
                let text = self.document.write(envelope, entries, next.is_none());
                if let Some(next) = next {
                    page.blocks = Vec::new();
                    (range.start, *previous) = (next, Some(Box::new(page)));
                }
                (text, next.is_none())
            }
        };
        Ok(match is_last {
            true => (self.share.settle(text), None),
            false => (text, Some(self)),
        })
    }
}

/// Fetches one page of entries under `path`, starting after the name `after`.
async fn listing(dfs: &Dfs, path: &str, after: &str) -> Result<Listing, RemoteException> {
    let request = Request::GetListing {
        path: path.into(),
        start_after: after.into(),
        limit: 0,
        locations: false,
    };
    match dfs.call(request).await? {
        Response::Listing { listing } => listing.map(|it| it.unpack()).ok_or_else(|| {
            RemoteException::new(FILE_NOT_FOUND, format!("File {path} does not exist."))
        }),
        other => Err(unexpected(&other)),
    }
}

/// A JSON document with one long array. A tree of all its values would dwarf its text.
#[derive(Default)]
struct Document {
    /// The text after the array's entries, once the text before them has been written.
    ending: Option<String>,
    has_entries: bool,
}

impl Document {
    /// Returns the next piece of text. The entries go into the last empty array of `envelope`.
    fn write(
        &mut self,
        envelope: impl FnOnce() -> Value,
        entries: impl Iterator<Item = impl Serialize>,
        is_last: bool,
    ) -> Bytes {
        let mut text = Vec::new();
        let ending = self.ending.get_or_insert_with(|| {
            let mut start = envelope().to_string();
            let array = start.rfind("[]").expect("the envelope has an empty array");
            let ending = start.split_off(array + 1);
            text = start.into_bytes();
            ending
        });
        for entry in entries {
            if std::mem::replace(&mut self.has_entries, true) {
                text.extend_from_slice(b",\n");
            }
            serde_json::to_writer(&mut text, &entry).expect("writing to a vector cannot fail");
        }
        if is_last {
            text.extend_from_slice(ending.as_bytes());
        }
        text.into_boxed_slice().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_join_into_one_document() {
        let mut document = Document::default();
        let pieces = [(0..2, false), (2..3, false), (3..3, true)].map(|(entries, is_last)| {
            let envelope = || json!({"a": [], "b": [], "c": 7});
            document.write(envelope, entries.map(|it: u8| json!(it)), is_last)
        });
        let whole: Value = serde_json::from_slice(&pieces.concat()).unwrap();
        assert_eq!(whole, json!({"a": [], "b": [0, 1, 2], "c": 7}));
    }
}
