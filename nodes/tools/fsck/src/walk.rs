//! Walks a tree depth-first. It holds one page of names for each level, however large the tree is.

use crate::ahead;
use crate::session::{CONCURRENT_CHECKS, Event, Fsck, if_found};
use anyhow::Result;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt};
use hadal_client_core::{ClientError, FileStatus, LocatedBlocks, inode_path, is_snapshot_path};
use hadal_proto::client::PATH_LEN_MAX;
use hadal_proto::snapshot::SNAPSHOT_DIR;
use hadal_types::InodeId;

/// Below this depth, a level remembers only a few subdirectories, and lists the others again.
const WIDE_LEVELS: usize = 8;
const DEEP_DIRECTORIES_MAX: usize = 32;

pub(crate) enum Entry {
    Directory(String),
    File(Box<LocatedFile>),
    /// A file or directory that the user can reach neither by its path nor by its inode ID.
    OutOfReach(String),
}

pub(crate) struct LocatedFile {
    pub(crate) path: String,
    pub(crate) status: FileStatus,
    pub(crate) located: LocatedBlocks,
}

struct Subdirectory {
    name: String,
    inode: InodeId,
    is_snapshottable: bool,
    /// The number of its entries, or `None` if it is not to be fetched ahead, or not again.
    children: Option<u64>,
    /// All of its entries, if they were fetched ahead.
    entries: Option<Vec<FileStatus>>,
}

/// A directory that the walk is inside of.
struct Level {
    /// The length of its path, which is a prefix of [`Walk::path`].
    path_len: usize,
    inode: InodeId,
    /// The name that the next page starts after, or `None` after the last page.
    after: Option<String>,
    /// The subdirectories left to visit, last first.
    directories: Vec<Subdirectory>,
    /// [`Walk::listed`] when its subdirectories were last fetched ahead.
    fetched_at: usize,
    /// All of its entries, if they were fetched ahead.
    entries: Option<Vec<FileStatus>>,
}

pub(crate) struct Walk<'a> {
    fsck: &'a Fsck,
    root: Option<FileStatus>,
    /// The path of the directory that was entered last.
    path: String,
    levels: Vec<Level>,
    /// The number of entries so far.
    listed: usize,
    /// The current page's files. A file that has been deleted since is `None`.
    files: BoxStream<'a, Result<Option<Entry>, ClientError>>,
}

impl<'a> Walk<'a> {
    /// Returns `None` if the path does not exist.
    pub(crate) async fn start(fsck: &'a Fsck) -> Result<Option<Self>> {
        let root = fsck.dfs.try_file_status(&fsck.path).await?;
        Ok(root.is_some().then(|| Self {
            fsck,
            root,
            path: fsck.path.clone(),
            levels: Vec::new(),
            listed: 0,
            files: stream::empty().boxed(),
        }))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Entry>> {
        if let Some(root) = self.root.take() {
            if root.is_dir {
                return Ok(Some(self.enter(root.inode, root.is_snapshottable, None)));
            }
            self.locate(vec![(self.path.clone(), root)]);
        }
        loop {
            while let Some(file) = self.files.next().await {
                if let Some(entry) = file? {
                    return Ok(Some(entry));
                }
            }
            let is_deep = self.levels.len() > WIDE_LEVELS;
            let Some(level) = self.levels.last_mut() else {
                return Ok(None);
            };
            self.path.truncate(level.path_len);
            // A repair changes the tree, and must not act on old locations.
            if !(is_deep || self.fsck.args.move_corrupt || self.fsck.args.delete) {
                level.fetch_ahead(self.fsck, &self.path, self.listed).await;
            }
            if let Some(directory) = level.directories.pop() {
                if !self.path.ends_with('/') {
                    self.path.push('/');
                }
                self.path.push_str(&directory.name);
                let is_fresh = self.listed - level.fetched_at <= ahead::AGE_MAX;
                return Ok(Some(self.enter(
                    directory.inode,
                    directory.is_snapshottable,
                    directory.entries.filter(|_| is_fresh),
                )));
            }
            let Some(after) = level.after.take() else {
                self.levels.pop();
                continue;
            };
            let (dfs, after) = (&self.fsck.dfs, &after);
            self.fsck.emit(Event::Progress(self.path.clone())).await?;
            if let Some(entries) = level.entries.take() {
                self.listed += entries.len();
                let files = level.add_page(&self.path, entries, false, is_deep);
                self.locate(files);
                continue;
            }
            let list = move |path: String| async move { dfs.list_page(&path, after).await };
            let page = match by_path_or_inode(&self.path, level.inode, list).await {
                Err(error) if error.is_path_too_long() => {
                    return Ok(Some(Entry::OutOfReach(self.path.clone())));
                }
                page => if_found(page)?,
            };
            if let Some(page) = page {
                self.listed += page.entries.len();
                let files = level.add_page(&self.path, page.entries, page.remaining > 0, is_deep);
                self.locate(files);
            }
        }
    }

    /// Enters the directory at `self.path`.
    fn enter(
        &mut self,
        inode: InodeId,
        is_snapshottable: bool,
        entries: Option<Vec<FileStatus>>,
    ) -> Entry {
        let mut directories = Vec::new();
        if self.fsck.args.include_snapshots && is_snapshottable && !is_snapshot_path(&self.path) {
            directories.push(Subdirectory {
                name: SNAPSHOT_DIR.to_owned(),
                inode,
                is_snapshottable: false,
                children: None,
                entries: None,
            });
        }
        self.levels.push(Level {
            path_len: self.path.len(),
            inode,
            after: Some(String::new()),
            directories,
            fetched_at: 0,
            entries,
        });
        Entry::Directory(self.path.clone())
    }

    fn locate(&mut self, files: Vec<(String, FileStatus)>) {
        let dfs = &self.fsck.dfs;
        let first_page = move |path: String| async move {
            dfs.locations_page(&path, 0..u64::MAX, None, None).await
        };
        let all_pages = move |path: String| async move { dfs.locations(&path, 0, u64::MAX).await };
        let locate = move |(path, mut status): (String, FileStatus)| async move {
            let page = match status.locations.take() {
                Some(located) => Ok((*located, None)),
                None => by_path_or_inode(&path, status.inode, first_page).await,
            };
            (path, status, page)
        };
        // Each batch finishes before any of it is reported. Calls left in flight would time out
        // while the report's reader pauses.
        let batches = stream::iter(files).map(locate).chunks(CONCURRENT_CHECKS);
        let first_pages = batches.then(join_all).flat_map(stream::iter);
        // Only one file at a time gets all of its locations, which can take megabytes.
        let files = first_pages.then(move |(path, status, page)| async move {
            let located = match page {
                Ok((_, Some(_))) => by_path_or_inode(&path, status.inode, all_pages).await,
                page => page.map(|it| it.0),
            };
            if located.as_ref().is_err_and(ClientError::is_path_too_long) {
                return Ok(Some(Entry::OutOfReach(path)));
            }
            Ok::<_, ClientError>(if_found(located)?.map(|located| {
                Entry::File(Box::new(LocatedFile {
                    path,
                    status,
                    located,
                }))
            }))
        });
        self.files = files.fuse().boxed();
    }
}

impl Level {
    /// Fetches a batch of small subdirectories, if the next one is small and was in no batch yet.
    async fn fetch_ahead(&mut self, fsck: &Fsck, path: &str, listed: usize) {
        if self
            .directories
            .last()
            .is_none_or(|it| it.children.is_none())
        {
            return;
        }
        let (mut batch, mut room) = (Vec::new(), ahead::ENTRIES_MAX);
        for directory in self.directories.iter_mut().rev().take(CONCURRENT_CHECKS) {
            let Some(children) = directory.children else {
                continue;
            };
            let Some(rest) = room.checked_sub(children) else {
                break;
            };
            (room, directory.children) = (rest, None);
            let path = join(path, &directory.name);
            batch
                .push(async move { directory.entries = ahead::fetch(fsck, &path, children).await });
        }
        join_all(batch).await;
        self.fetched_at = listed;
    }

    /// Queues a page's directories, and returns its files with their paths.
    fn add_page(
        &mut self,
        path: &str,
        entries: Vec<FileStatus>,
        has_more: bool,
        is_deep: bool,
    ) -> Vec<(String, FileStatus)> {
        self.after = entries
            .last()
            .filter(|_| has_more)
            .map(|it| it.name.clone());
        let mut files = Vec::new();
        for entry in entries {
            if entry.is_dir {
                self.directories.push(Subdirectory {
                    name: entry.name,
                    inode: entry.inode,
                    is_snapshottable: entry.is_snapshottable,
                    children: Some(entry.children).filter(|it| *it <= ahead::ENTRIES_MAX),
                    entries: None,
                });
                if is_deep && self.directories.len() == DEEP_DIRECTORIES_MAX {
                    self.after = self.directories.last().map(|it| it.name.clone());
                    break;
                }
            } else {
                files.push((join(path, &entry.name), entry));
            }
        }
        self.directories.reverse();
        files
    }
}

/// Makes a call with `path`, or with the inode's ID if renames have made the path too long.
async fn by_path_or_inode<T, F: Future<Output = Result<T, ClientError>>>(
    path: &str,
    inode: InodeId,
    call: impl Fn(String) -> F,
) -> Result<T, ClientError> {
    // An ID selects the live inode, not its state in a snapshot.
    if is_snapshot_path(path) {
        return call(path.to_owned()).await;
    }
    if path.len() <= PATH_LEN_MAX {
        match call(path.to_owned()).await {
            Err(error) if error.is_path_too_long() => {}
            outcome => return outcome,
        }
    }
    call(inode_path(inode)).await
}

/// Looks up a single file. Returns `None` if it no longer exists.
pub(crate) async fn locate_file(
    fsck: &Fsck,
    path: String,
) -> Result<Option<LocatedFile>, ClientError> {
    let status = fsck.dfs.try_file_status(&path).await?;
    let located = if_found(fsck.dfs.locations(&path, 0, u64::MAX).await)?;
    Ok(status.zip(located).map(|(status, located)| LocatedFile {
        path,
        status,
        located,
    }))
}

/// Returns the warning for an [`Entry::OutOfReach`].
pub(crate) fn out_of_reach(path: &str) -> Event {
    Event::Error(format!(
        "fsck: {path}: not checked, because the path is too long. A superuser can check it, unless it is in a snapshot"
    ))
}

pub(crate) fn join(directory: &str, name: &str) -> String {
    format!("{}/{name}", directory.trim_end_matches('/'))
}
