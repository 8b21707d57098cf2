//! Loads an image.

use super::records::Reader;
use super::work::{
    ChunkDone, ChunkWork, Directories, Done, FileRange, Inodes, Work, invalid_entry,
};
use super::{ImageError, Section, features, locations};
use crate::inode::children::{self, Children};
use crate::lease::{IMPORT_HOLDER, Leases, TRUNCATE_HOLDER};
use crate::state::history::History;
use crate::state::retry::{EditClock, RetryCache};
use crate::state::verify::check_snapshot_records;
use crate::state::{Counters, Format, State};
use crate::tree::{Counts, NO_PARENT, Tree, staging};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_blocks::{BlockManager, Staged};
use hadal_types::{
    BlockId, DatanodeUuid, FormatRange, FormatVersion, GenerationStamp, InodeId, StorageUuid, TxId,
};

/// Minimum number of location bytes per work item.
const RANGE_BYTES: usize = 128 << 10;
/// Minimum number of inode chunks per work item, if the image has no locations.
const RANGE_CHUNKS: usize = 4;
/// The approximate number of work items that stage a large image's blocks. Each allocates a buffer
/// per partition, and the memory of small buffers is hard to reuse until all have been sorted.
const RANGES: usize = 64;
/// The typical size of one block's locations.
const LOCATION_BYTES: usize = 8;

/// A namespace decoded from an image, ready for [`Loaded::install`].
pub struct Loaded {
    pub(crate) state: State,
    pub(crate) blocks: Vec<Staged>,
    /// The storages that the indices in `blocks` refer to.
    pub(crate) storages: Vec<(DatanodeUuid, StorageUuid)>,
}

impl Loaded {
    /// Returns the last txid included in the image. Replay starts at the next one.
    #[must_use]
    pub fn txid(&self) -> TxId {
        self.state.counters.txid
    }

    /// Adds the image's blocks to a new block manager, unsorted, and returns the namespace.
    pub fn install(self, blocks: &mut BlockManager) -> State {
        self.state.announce_format(blocks);
        blocks.remember_storages(self.storages);
        for staged in self.blocks {
            blocks.stage(staged);
        }
        // No file lists the orphans.
        for converted in self.state.tree.groups.all() {
            for orphan in converted.orphans() {
                blocks.load(orphan, converted.inode, 1, false);
            }
        }
        self.state.announce_loaded(blocks);
        self.state
    }
}

/// The decoded header section.
struct Header {
    counters: Counters,
    counts: Counts,
    owners: u64,
    open: u64,
    retry: u64,
    clock: EditClock,
    history: History,
    format: Format,
    detached: BTreeSet<u64>,
}

/// Builds a namespace from an image's chunks, in section order.
///
/// There are two ways to use the loader. Either feed it each chunk, or offload most of the work to
/// other cores: [`Self::begin`] returns a work item, [`ChunkWork::run`] executes it, and
/// [`Self::take`] merges the result. Work items from the same section may run concurrently. Their
/// results must be merged in the order the items were issued, and before the next section begins.
/// Both approaches produce the same namespace. If an image contains several errors, the error that
/// is reported may differ between them.
pub struct ImageLoader {
    readable: FormatRange,
    header: Option<Header>,
    after: Section,
    /// Number of work items issued whose results have not been merged yet.
    outstanding: usize,
    tree: Tree,
    last_inode: u64,
    /// Number of inodes that are marked as open files.
    marked_open: u64,
    /// The directory currently being read, and the entries read so far.
    directory: u64,
    entries: Vec<u64>,
    /// Directories whose entries have all been read. The entries are not attached to the tree until
    /// the section ends, because the tree is shared with the threads that validate entries, and
    /// modifying it would copy its pages.
    children: Vec<(u64, Children)>,
    /// Total number of entries across all directories.
    linked: u64,
    /// (directory, subdirectory) pairs, sorted by directory.
    subdirectories: Vec<(u64, u64)>,
    leases: Leases,
    open: u64,
    retry: RetryCache,
    retry_entries: u64,
    storages: Vec<(DatanodeUuid, StorageUuid)>,
    /// The first ID of each inode chunk, and the number of blocks that precede the chunk.
    chunk_starts: Vec<(u64, u64)>,
    /// The first file ID that has not been processed. Files with lower IDs have had their blocks
    /// staged for the block map, or are covered by a work item in progress.
    next_file: u64,
    /// Location chunks for the remaining files, and their total size in bytes.
    pending: Vec<Bytes>,
    pending_bytes: usize,
    blocks: Vec<Staged>,
    ended: bool,
}

impl ImageLoader {
    /// Creates a loader that accepts the `readable` versions, and fills the empty cache `retry`.
    #[must_use]
    pub fn new(readable: FormatRange, retry: RetryCache) -> Self {
        Self {
            readable,
            header: None,
            after: Section::Header,
            outstanding: 0,
            tree: Tree::default(),
            last_inode: 0,
            marked_open: 0,
            directory: 0,
            entries: Vec::new(),
            children: Vec::new(),
            linked: 0,
            subdirectories: Vec::new(),
            leases: Leases::default(),
            open: 0,
            retry,
            retry_entries: 0,
            storages: Vec::new(),
            chunk_starts: Vec::new(),
            next_file: 0,
            pending: Vec::new(),
            pending_bytes: 0,
            blocks: Vec::new(),
            ended: false,
        }
    }

    /// Processes the next chunk on the current thread.
    ///
    /// # Errors
    /// Returns an [`ImageError`] if the chunk is invalid. The loader is unusable afterward.
    pub fn feed(&mut self, section: Section, chunk: &Bytes) -> Result<(), ImageError> {
        match self.begin(section, chunk.clone())? {
            Some(work) => self.take(work.run()),
            None => Ok(()),
        }
    }

    /// Accepts the next chunk, and may return a work item that can run on another core. Location
    /// chunks are buffered, so the work item may cover earlier chunks instead of this one.
    pub fn begin(
        &mut self,
        section: Section,
        chunk: Bytes,
    ) -> Result<Option<ChunkWork>, ImageError> {
        if section < self.after {
            return Err(ImageError::Order {
                section,
                after: self.after,
            });
        }
        self.end_sections_before(section)?;
        self.after = section;
        let mut input = Reader::new(section, &chunk);
        if section == Section::Header {
            self.header = Some(read_header(&mut input, self.readable)?);
            return Ok(None);
        }
        let Some(header) = &self.header else {
            return Err(ImageError::NoHeader);
        };
        let last_inode = header.counters.inode.0;
        if section > Section::Inodes && self.last_inode == 0 {
            // Every image has at least the root directory.
            return Err(ImageError::Order {
                section: Section::Inodes,
                after: section,
            });
        }
        match section {
            Section::Inodes => {
                let owners = self.tree.owners().pairs().len();
                Ok(Some(self.work(Work::Inodes {
                    chunk,
                    owners,
                    last_inode,
                })))
            }
            Section::Directories => {
                let tree = self.tree.clone();
                Ok(Some(self.work(Work::Directories { chunk, tree })))
            }
            Section::Features => {
                features::load(&mut self.tree, chunk, header.format.version).map(|()| None)
            }
            Section::Locations => self.locations(chunk),
            _ => {
                let version = header.format.version;
                while !input.is_empty() {
                    self.read_inline_record(section, version, &mut input)?;
                }
                Ok(None)
            }
        }
    }

    fn work(&mut self, work: Work) -> ChunkWork {
        self.outstanding += 1;
        ChunkWork(work)
    }

    /// Merges the result of the oldest outstanding work item.
    ///
    /// # Errors
    /// Same as [`Self::feed`].
    ///
    /// # Panics
    /// Panics if no work item is outstanding.
    pub fn take(&mut self, output: ChunkDone) -> Result<(), ImageError> {
        self.outstanding = self
            .outstanding
            .checked_sub(1)
            .expect("a work item is outstanding");
        match output.0? {
            Done::Inodes(output) => self.merge_inodes(output),
            Done::Directories(output) => self.merge_directories(output),
            Done::Blocks(staged) => {
                self.blocks.push(staged);
                Ok(())
            }
        }
    }

    /// Reads one record from a section that is usually small enough to decode on the current
    /// thread.
    fn read_inline_record(
        &mut self,
        section: Section,
        version: FormatVersion,
        input: &mut Reader<'_>,
    ) -> Result<(), ImageError> {
        match section {
            Section::Header
            | Section::Inodes
            | Section::Directories
            | Section::Features
            | Section::Locations => {
                unreachable!("not a short section")
            }
            Section::Owners => {
                let (owner, group) = (input.text()?, input.text()?);
                let pairs = self.tree.owners().pairs().len();
                if self.tree.intern(owner, group) as usize != pairs {
                    return Err(input.malformed("owner (duplicate)"));
                }
            }
            Section::OpenFiles => {
                let inode = InodeId(input.number()?);
                let lease = input.lease(version)?;
                let file = self
                    .tree
                    .get(inode)
                    .and_then(|entry| entry.inode.file().map(|file| file.is_open));
                if file != Some(true) || self.leases.holder(inode).is_some() {
                    return Err(input.malformed("open file"));
                }
                let is_writing = !lease.pipeline.is_empty()
                    || matches!(lease.holder, TRUNCATE_HOLDER | IMPORT_HOLDER);
                self.tree.counters.set_between_blocks(inode, !is_writing);
                self.leases.insert(inode, lease);
                self.open += 1;
            }
            Section::RetryCache => {
                let (user, entry) = input.retry()?;
                self.retry.restore(user, entry);
                self.retry.make_room(&self.tree);
                self.retry_entries += 1;
            }
            Section::Storages => {
                let storage = locations::read_storage(input)?;
                if self.storages.len() >= locations::STORAGES_MAX {
                    return Err(input.malformed("storage count"));
                }
                self.storages.push(storage);
            }
        }
        Ok(())
    }

    /// Finishes all sections that precede `section`.
    fn end_sections_before(&mut self, section: Section) -> Result<(), ImageError> {
        assert!(
            self.outstanding == 0 || section == self.after,
            "all results for a section must be merged before the next section begins"
        );
        if section > Section::Directories {
            self.end_directory();
            for (directory, children) in core::mem::take(&mut self.children) {
                self.tree.set_children(InodeId(directory), children);
            }
        }
        Ok(())
    }

    fn merge_inodes(&mut self, output: Inodes) -> Result<(), ImageError> {
        if output.pages.is_empty() {
            return Ok(());
        }
        if output.first <= self.last_inode {
            return Err(ImageError::Malformed {
                section: Section::Inodes,
                what: "inode ID",
            });
        }
        self.last_inode = output.last;
        self.marked_open += output.marked_open;
        self.chunk_starts
            .push((output.first, self.tree.counts.blocks));
        for (id, page) in output.pages {
            self.tree.insert_page(id, page);
        }
        self.tree.counts.add(output.counts);
        for charge in output.charges {
            self.tree.ledger.add(charge);
        }
        Ok(())
    }

    fn merge_directories(&mut self, output: Directories) -> Result<(), ImageError> {
        for run in output.runs {
            if run.directory == self.directory {
                self.continue_directory(&run.entries)?;
                continue;
            }
            if run.directory < self.directory {
                return Err(ImageError::Malformed {
                    section: Section::Directories,
                    what: "directory order",
                });
            }
            self.end_directory();
            (self.directory, self.entries) = (run.directory, run.entries);
        }
        self.subdirectories.extend(output.subdirectories);
        Ok(())
    }

    /// Appends entries to a directory that began in an earlier chunk.
    fn continue_directory(&mut self, entries: &[u64]) -> Result<(), ImageError> {
        if let (Some(last), Some(first)) = (self.entries.last(), entries.first()) {
            let name = |entry: u64| {
                let page = self.tree.page(children::id_of(entry));
                page.and_then(|page| page.name(crate::radix::slot(children::id_of(entry))))
            };
            let names = name(*last).zip(name(*first));
            if names.is_none_or(|(last, first)| children::name_order(last, first).is_ge()) {
                return Err(invalid_entry(self.directory, children::id_of(*first)));
            }
        }
        self.entries.extend_from_slice(entries);
        Ok(())
    }

    fn end_directory(&mut self) {
        if self.entries.is_empty() {
            return;
        }
        self.linked += self.entries.len() as u64;
        let mut entries = core::mem::take(&mut self.entries);
        entries.shrink_to_fit();
        let children = Children::from_sorted(entries);
        self.children.push((self.directory, children));
    }

    /// Buffers a location chunk. Once enough data is buffered, returns a work item for the files
    /// that precede this chunk.
    fn locations(&mut self, chunk: Bytes) -> Result<Option<ChunkWork>, ImageError> {
        if chunk.is_empty() {
            return Ok(None);
        }
        let first = locations::first_file(&chunk)?;
        let mut work = None;
        let share = self.tree.counts.blocks as usize / RANGES * LOCATION_BYTES;
        if self.pending_bytes >= share.max(RANGE_BYTES) {
            if first <= self.next_file {
                return Err(ImageError::Malformed {
                    section: Section::Locations,
                    what: "file",
                });
            }
            work = Some(self.stage_files_below(first));
        }
        self.pending_bytes += chunk.len();
        self.pending.push(chunk);
        Ok(work)
    }

    /// Returns a work item that stages the blocks of all remaining files with IDs below `to`.
    fn stage_files_below(&mut self, to: u64) -> ChunkWork {
        let from = core::mem::replace(&mut self.next_file, to);
        let blocks_before = |id: u64| {
            let index = self.chunk_starts.partition_point(|(first, _)| *first < id);
            let blocks = self.chunk_starts.get(index).map(|(_, blocks)| *blocks);
            blocks.unwrap_or(self.tree.counts.blocks)
        };
        // Include the whole chunk that `from` is in, because a buffer that is too small doubles.
        let after = self
            .chunk_starts
            .partition_point(|(first, _)| *first <= from);
        let skipped = self.chunk_starts[..after].last().map_or(0, |it| it.1);
        let estimated_blocks = blocks_before(to).saturating_sub(skipped);
        self.pending_bytes = 0;
        let range = FileRange {
            tree: self.tree.clone(),
            from,
            to,
            chunks: core::mem::take(&mut self.pending),
            storages: self.storages.len(),
            // `finish` rejects an image without a header.
            version: self
                .header
                .as_ref()
                .map_or(FormatVersion::V6, |it| it.format.version),
            estimated_blocks: usize::try_from(estimated_blocks).unwrap_or(0),
        };
        self.work(Work::Blocks(range))
    }

    /// Returns the remaining work items. Call this after the last chunk, and merge all the results
    /// in order.
    ///
    /// # Errors
    /// Same as [`Self::feed`].
    pub fn end(&mut self) -> Result<Vec<ChunkWork>, ImageError> {
        self.end_sections_before(Section::Locations)?;
        self.after = Section::Locations;
        self.ended = true;
        let mut work = Vec::new();
        if self.pending.is_empty() {
            let chunk_starts = self.chunk_starts.iter().map(|(first, _)| *first);
            let chunk_starts: Vec<u64> = chunk_starts
                .filter(|first| *first > self.next_file)
                .step_by(RANGE_CHUNKS.max(self.chunk_starts.len() / RANGES))
                .collect();
            work.extend(
                chunk_starts
                    .into_iter()
                    .map(|first| self.stage_files_below(first)),
            );
        }
        work.push(self.stage_files_below(u64::MAX));
        Ok(work)
    }

    /// Checks the image for consistency and returns the namespace.
    ///
    /// # Errors
    /// Returns an [`ImageError`] if the sections contradict the header or each other.
    pub fn finish(mut self) -> Result<Loaded, ImageError> {
        if !self.ended {
            for work in self.end()? {
                self.take(work.run())?;
            }
        }
        assert!(
            self.outstanding == 0,
            "all results must be merged before finishing"
        );
        let header = self.header.take().ok_or(ImageError::NoHeader)?;
        let counts = self.tree.counts;
        let root = self.tree.get(InodeId::ROOT);
        check_snapshot_records(&self.tree).map_err(|(_, what)| features::malformed(what))?;
        if !self.tree.groups_match_files() {
            return Err(features::malformed("converted group"));
        }
        if !staging::is_consistent(&self.tree) {
            return Err(features::malformed("staged file"));
        }
        // The root, staged files and the tops of deleted subtrees are not listed in any directory.
        let mut detached_count = (header.detached.len() + self.tree.staging.file_count()) as u64;
        for (parent, id) in self.tree.snapshots.retained() {
            detached_count += 1;
            if self.tree.expect_inode(id).is_dir() {
                let parent = if parent == NO_PARENT {
                    InodeId::ROOT
                } else {
                    parent
                };
                self.subdirectories.push((parent.0, id.0));
            }
        }
        for id in self.tree.only_retired() {
            let inode = self.tree.expect_inode(id);
            if inode.parent() != NO_PARENT.0 || header.detached.contains(&id.0) {
                return Err(features::malformed("retired inode"));
            }
            detached_count += 1;
            if inode.is_dir() {
                self.subdirectories.push((InodeId::ROOT.0, id.0));
            }
        }
        self.subdirectories.sort_by_key(|(parent, _)| *parent);
        let linked =
            self.linked + u64::from(root.is_some_and(|root| root.inode.is_dir())) + detached_count;
        let reachable = reachable(&self.subdirectories, &header.detached);
        let open = self.marked_open;
        for (what, expected, found) in [
            ("directories", header.counts.directories, counts.directories),
            (
                "directories below the root",
                header.counts.directories,
                reachable,
            ),
            ("files", header.counts.files, counts.files),
            ("blocks", header.counts.blocks, counts.blocks),
            (
                "owners",
                header.owners,
                self.tree.owners().pairs().len() as u64,
            ),
            ("open files", header.open, self.open),
            ("leases", open, self.open),
            ("retry entries", header.retry, self.retry_entries),
            (
                "directory entries and the root",
                counts.directories + counts.files,
                linked,
            ),
        ] {
            if expected != found {
                return Err(ImageError::Count {
                    what,
                    expected,
                    found,
                });
            }
        }
        let detached = self.tree.set_detached(header.detached);
        detached.map_err(|inode| invalid_entry(0, inode.0))?;
        self.tree.rebuild_usage();
        self.retry.set_clock(header.clock);
        Ok(Loaded {
            state: State {
                tree: self.tree,
                leases: self.leases,
                retry: self.retry,
                counters: header.counters,
                format: header.format,
                history: header.history,
            },
            blocks: self.blocks,
            storages: self.storages,
        })
    }
}

/// Counts the directories reachable from the root and from detached directories, including those
/// starting points. Directories that form a cycle are unreachable, so a cycle makes this count
/// lower than the total. The traversal needs no visited set, because [`Directories`] has already
/// verified that each directory is listed only once, by its parent.
fn reachable(subdirectories: &[(u64, u64)], detached: &BTreeSet<u64>) -> u64 {
    let mut count = 0;
    let mut pending = alloc::vec![InodeId::ROOT.0];
    pending.extend(detached);
    while let Some(directory) = pending.pop() {
        count += 1;
        let from = subdirectories.partition_point(|(parent, _)| *parent < directory);
        let children = subdirectories[from..].iter();
        pending.extend(
            children
                .take_while(|(parent, _)| *parent == directory)
                .map(|(_, child)| child),
        );
    }
    count
}

fn read_header(input: &mut Reader<'_>, readable: FormatRange) -> Result<Header, ImageError> {
    let found = input.number()?;
    let version = u16::try_from(found).ok().map(FormatVersion);
    let version = version.filter(|version| readable.contains(*version));
    let version = version.ok_or(ImageError::Version { found, readable })?;
    let mut header = Header {
        counters: Counters {
            txid: TxId(input.number()?),
            inode: InodeId(input.number48()?),
            block: BlockId(input.number48()?),
            generation_stamp: GenerationStamp(input.number48()?),
        },
        counts: Counts {
            directories: input.number()?,
            files: input.number()?,
            blocks: input.number()?,
        },
        owners: input.number()?,
        open: input.number()?,
        retry: input.number()?,
        clock: EditClock {
            now_ms: input.number()?,
            last_edit_ms: match input.number()? {
                0 => None,
                1 => Some(input.number()?),
                _ => return Err(input.malformed("clock")),
            },
        },
        history: input.history(version)?,
        format: Format {
            upgrade: input.upgrade(version)?,
            is_trash_opt_in: input.number48()? != 0,
            ..Format::new(version)
        },
        detached: BTreeSet::new(),
    };
    #[cfg(debug_assertions)]
    if version >= FormatVersion::NEXT {
        header.format.note = input.text()?.into();
    }
    while !input.is_empty() {
        header.detached.insert(input.number48()?);
    }
    Ok(header)
}
