//! Directory listings and walks.

use crate::error::{Error, Result};
use crate::metadata::Metadata;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use hadal_client_core::{Dfs, FileStatus};
use std::io::ErrorKind;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::{fmt, vec};

/// An entry of a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    path: String,
    metadata: Metadata,
}

impl DirEntry {
    /// The absolute path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The last component of the path.
    pub fn file_name(&self) -> &str {
        &self.metadata.0.name
    }

    /// The attributes, which arrive with the listing.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Takes the attributes without copying them.
    pub fn into_metadata(self) -> Metadata {
        self.metadata
    }
}

/// A stream of directory entries, which holds one page per level of the tree.
///
/// Entries that are added or removed in the meantime may or may not appear. After an error, the
/// stream skips the rest of the directory that failed.
#[must_use = "streams do nothing unless polled"]
pub struct ReadDir(BoxStream<'static, Result<DirEntry>>);

impl ReadDir {
    pub(crate) async fn open(dfs: &Dfs, path: &str, recursive: bool) -> Result<Self> {
        let mut top = Level::new(path);
        top.fetch(dfs, "").await?;
        Ok(Self::new(Walk {
            dfs: dfs.clone(),
            recursive,
            levels: vec![top],
        }))
    }

    fn new(walk: Walk) -> Self {
        let next = |mut walk: Walk| async { Some((walk.next().await?, walk)) };
        Self(stream::unfold(walk, next).fuse().boxed())
    }

    /// Returns the next entry, or `None` at the end. This method is cancel safe.
    pub async fn next_entry(&mut self) -> Result<Option<DirEntry>> {
        self.next().await.transpose()
    }
}

impl Stream for ReadDir {
    type Item = Result<DirEntry>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for ReadDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadDir").finish_non_exhaustive()
    }
}

struct Walk {
    dfs: Dfs,
    recursive: bool,
    /// The directories from the top down to the current one.
    levels: Vec<Level>,
}

impl Walk {
    async fn next(&mut self) -> Option<Result<DirEntry>> {
        loop {
            let level = self.levels.last_mut()?;
            if let Some(status) = level.page.next() {
                let path = format!("{}/{}", level.path.trim_end_matches('/'), status.name);
                if self.recursive && status.is_dir && status.children > 0 {
                    self.levels.push(Level::new(&path));
                }
                let metadata = Metadata(status);
                return Some(Ok(DirEntry { path, metadata }));
            }
            let Some(after) = level.next_after.take() else {
                self.levels.pop();
                continue;
            };
            if let Err(error) = level.fetch(&self.dfs, &after).await {
                // Another client may remove or replace a subdirectory after its parent was listed.
                let is_gone =
                    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
                if !is_gone || self.levels.len() == 1 {
                    return Some(Err(error));
                }
            }
        }
    }
}

struct Level {
    path: String,
    page: vec::IntoIter<FileStatus>,
    /// The name after which the next page starts, unless this page is the last.
    next_after: Option<String>,
}

impl Level {
    fn new(path: &str) -> Self {
        Self {
            path: path.into(),
            page: vec::IntoIter::default(),
            next_after: Some(String::new()),
        }
    }

    async fn fetch(&mut self, dfs: &Dfs, after: &str) -> Result<()> {
        let page = dfs.list_page(&self.path, after).await?;
        if page.is_file {
            return Err(Error::not_a_directory(&self.path));
        }
        let last = page.entries.last().filter(|_| page.remaining > 0);
        self.next_after = last.map(|last| last.name.clone());
        self.page = page.entries.into_iter();
        Ok(())
    }
}
