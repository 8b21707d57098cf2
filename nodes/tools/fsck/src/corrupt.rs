//! `fsck -list-corruptfileblocks`: lists the files that have lost blocks.

use crate::check::{ClusterState, FileCheck};
use crate::session::{Event, Fsck};
use crate::walk::{Entry, LocatedFile, Walk, locate_file, out_of_reach};
use anyhow::{Result, bail};
use futures_util::future::try_join_all;
use hadal_proto::client::{Request, Response};
use hadal_types::BlockId;
use std::collections::HashSet;

/// The bytes of paths that are remembered to suppress duplicates. A longer list may repeat a file.
const SEEN_BYTES_MAX: usize = 16 << 20;
/// Each file's locations are fetched in full, and can take megabytes.
const CONCURRENT_FILES: usize = 4;

#[derive(Default)]
struct Seen {
    paths: HashSet<String>,
    bytes: usize,
}

impl Seen {
    /// Returns whether `path` is new.
    fn insert(&mut self, path: &str) -> bool {
        if self.bytes > SEEN_BYTES_MAX {
            *self = Self::default();
        }
        let is_new = self.paths.insert(path.to_owned());
        self.bytes += if is_new { path.len() } else { 0 };
        is_new
    }
}

/// Emits an [`Event::Corrupt`] for each file, and returns whether there were any.
pub(crate) async fn list(fsck: &Fsck) -> Result<bool> {
    let (mut seen, mut cookie) = (Seen::default(), 0);
    loop {
        let path = fsck.path.clone();
        let request = Request::ListCorruptFileBlocks { path, cookie };
        let (mut paths, next) = match fsck.dfs.call(request).await? {
            Response::CorruptFiles { paths, cookie } => (paths, cookie),
            other => bail!("unexpected response {}", other.name()),
        };
        // The NameNode names a file once for each lost block, but does not name the blocks.
        paths.retain(|path| seen.insert(path));
        for batch in paths.chunks(CONCURRENT_FILES) {
            let files = batch.iter().map(|it| lost_blocks_at(fsck, it.clone()));
            for (path, blocks) in batch.iter().zip(try_join_all(files).await?) {
                fsck.emit(Event::Corrupt(path.clone(), blocks)).await?;
            }
        }
        // Do not stop at an empty page. A page can be empty because all of its files were outside
        // the path.
        if next == cookie {
            break;
        }
        cookie = next;
    }
    // The NameNode's list has at most one path per file, however many snapshots contain it.
    if fsck.args.include_snapshots
        && let Some(mut walk) = Walk::start(fsck).await?
    {
        while let Some(entry) = walk.next().await? {
            if let Entry::OutOfReach(path) = &entry {
                fsck.emit(out_of_reach(path)).await?;
            }
            let Entry::File(file) = entry else { continue };
            let (path, blocks) = (file.path.clone(), lost_blocks(*file));
            if !blocks.is_empty() && seen.insert(&path) {
                fsck.emit(Event::Corrupt(path, blocks)).await?;
            }
        }
    }
    Ok(!seen.paths.is_empty())
}

async fn lost_blocks_at(fsck: &Fsck, path: String) -> Result<Vec<BlockId>> {
    match locate_file(fsck, path).await {
        // The file is still listed, though without its blocks.
        Err(error) if error.is_path_too_long() => Ok(Vec::new()),
        file => Ok(file?.map_or_else(Vec::new, lost_blocks)),
    }
}

fn lost_blocks(file: LocatedFile) -> Vec<BlockId> {
    let file = FileCheck::new(
        file.path,
        &file.status,
        file.located,
        &ClusterState::default(),
    );
    let lost = file.blocks.iter().filter(|it| it.is_lost());
    lost.map(|it| it.located.block.id).collect()
}
