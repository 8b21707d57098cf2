//! Fetches a small directory before the walk reaches it, so that siblings share their round trips.

use crate::session::Fsck;
use crate::walk::join;
use futures_util::future::join_all;
use hadal_client_core::FileStatus;

/// The most entries that one level of the walk fetches ahead.
pub(crate) const ENTRIES_MAX: u64 = 128;
/// What was fetched ahead is out of date once the walk has passed this many other entries.
pub(crate) const AGE_MAX: usize = 4096;

/// Returns a directory's entries, with the locations of its single-block files. Returns `None` if it
/// has more than `children` entries or cannot be listed. The walk repeats whatever fails here.
pub(crate) async fn fetch(fsck: &Fsck, path: &str, children: u64) -> Option<Vec<FileStatus>> {
    let mut page = fsck.dfs.list_page(path, "").await.ok()?;
    if page.remaining > 0 || page.entries.len() as u64 > children {
        return None;
    }
    let mut calls = Vec::new();
    for entry in &mut page.entries {
        if !entry.is_dir && entry.length <= entry.block_size {
            calls.push(locate(fsck, join(path, &entry.name), entry));
        }
    }
    join_all(calls).await;
    Some(page.entries)
}

async fn locate(fsck: &Fsck, path: String, file: &mut FileStatus) {
    if let Ok((located, None)) = fsck
        .dfs
        .locations_page(&path, 0..u64::MAX, None, None)
        .await
    {
        file.locations = Some(Box::new(located));
    }
}
