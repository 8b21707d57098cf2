//! The namespace as bytes, as checkpoints store it. `engine/store/fsimage` has the container: files, checksums,
//! publication. Here an image is a sequence of chunks, and each chunk belongs to a [`Section`].
//!
//! Every chunk can be read by itself: no record crosses a chunk, and differences start anew in each. So several cores
//! can write sections and decode chunks. Numbers are LEB128 varints unless stated otherwise. Text is a varint length
//! and UTF-8.

mod loader;
mod locations;
pub(crate) mod records;
mod work;

pub use loader::{ImageLoader, Loaded};
pub use locations::LocationSource;
pub use work::{ChunkDone, ChunkWork};

use crate::children::Children;
use crate::inode_page::{InodePage, InodeRef};
use crate::radix::PAGE_IDS;
use crate::state::View;
use alloc::vec::Vec;
use bytes::Bytes;
#[cfg(debug_assertions)]
use hadal_types::FormatVersion;
use hadal_types::{FormatRange, InodeId};
use thiserror::Error;

/// A chunk ends once it is this long. It can be longer by one record.
const CHUNK_BYTES: usize = 256 << 10;
/// Most entries per record, so that a huge directory can span several chunks.
const ENTRIES_PER_RECORD: usize = 16_384;
/// Most inodes and entries visited for one chunk of directories, even if it stays short, so that a chunk is never much
/// work.
const CHUNK_VISITS: usize = 16_384;

/// The parts of an image, in the order in which they are read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Section {
    /// One chunk of numbers:
    ///
    /// * format version, txid, last inode id, last block id, last generation stamp;
    /// * the counts that the other sections must add up to: directories, files, blocks, owners, open files, retry
    ///   entries;
    /// * the retry cache's clock: its time, then 1 and the last edit's timestamp, or just 0 if there is none;
    /// * the highest epoch known; then 1 and the fields of [`hadal_proto::datanode::Newest`] if DataNodes know a newer
    ///   history, else 0; then the count and the fields of each [`hadal_blocks::GivenUpMetadata`], 0 for no
    ///   upgrade;
    /// * 1 and the fields of [`hadal_proto::upgrade::OpenUpgrade`] if a rolling upgrade is open, else 0;
    /// * the ids of detached directories, up to the end of the chunk.
    Header = 1,
    /// (owner, group) pairs in the order of their numbers.
    Owners = 2,
    /// Inodes in the order of their ids: id (as the difference to the one before in the chunk), kind (0 directory, 1
    /// file, 3 open file), parent, name, permission, owner number, modification time, access time (zigzag difference to
    /// the modification time). A file also has replication, block size, number of blocks, and id, stamp and length of
    /// each block.
    Inodes = 3,
    /// Entries of directories in name order, so that loading need not sort: directory id, count, then the inode id of
    /// each entry (zigzag difference to the one before, the first to the directory's id). A directory may go on in the
    /// next record. Directories come in the order of their ids.
    Directories = 4,
    /// Open files: inode id, holder (16 bytes, little-endian), the generation stamp that the holder
    /// kept (0: none), and the number of pipeline members. Each member is its storage, as in
    /// [`Self::Storages`], and its name.
    OpenFiles = 5,
    /// Retry cache, oldest first: client (16 bytes, little-endian), call, txid, time, time of the cache's clock,
    /// outcome.
    RetryCache = 6,
    /// Optional side section: the storages to which [`Self::Locations`] refers by their index here, from 0. Each is the
    /// DataNode's uuid and the storage's uuid (16 bytes each, little-endian).
    Storages = 7,
    /// Optional side section: where blocks were last known to be. After a restart a location counts only once its
    /// DataNode has confirmed it.
    ///
    /// Files come in the order of their ids, without those that have no known replica: id (as the difference to the one
    /// before in the chunk), then for each of its blocks the count of storages and their indices. This section is
    /// written while the namespace changes, so it may be a little newer than the image's txid.
    Locations = 8,
}

impl Section {
    /// All sections in order.
    pub const ALL: [Self; 8] = [
        Self::Header,
        Self::Owners,
        Self::Inodes,
        Self::Directories,
        Self::OpenFiles,
        Self::RetryCache,
        Self::Storages,
        Self::Locations,
    ];

    /// Whether it is outside the content that two NameNodes compare at equal txid. Each knows replicas in its own way.
    #[must_use]
    pub fn is_side(self) -> bool {
        matches!(self, Self::Storages | Self::Locations)
    }

    /// The section with that number.
    #[must_use]
    pub fn from_u8(number: u8) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|section| *section as u8 == number)
    }
}

/// Why these bytes are no image of a namespace. The container has already verified checksums, so this is a bug or a
/// newer version, not a torn write.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ImageError {
    /// A chunk ends inside a record, or holds a value out of range.
    #[error("malformed {what} in section {section:?} of the image")]
    Malformed {
        /// The section.
        section: Section,
        /// The value.
        what: &'static str,
    },
    /// It was written by software that is too new, or too old.
    #[error(
        "the image is stored in format version {found}, and this software reads {readable}: start the newer software"
    )]
    Version {
        /// The version found.
        found: u64,
        /// What can be read.
        readable: FormatRange,
    },
    /// A section came before one that it needs.
    #[error("section {section:?} of the image comes after {after:?}")]
    Order {
        /// The section.
        section: Section,
        /// The one before it.
        after: Section,
    },
    /// There is no header.
    #[error("the image has no header section")]
    NoHeader,
    /// The sections do not match the counts in the header.
    #[error("the image's header says {expected} {what}, its sections hold {found}")]
    Count {
        /// What is counted.
        what: &'static str,
        /// The count in the header.
        expected: u64,
        /// The count found.
        found: u64,
    },
    /// An entry of a directory contradicts its inode.
    #[error("inode {inode} is not a valid entry of directory {directory}")]
    Entry {
        /// The directory.
        directory: InodeId,
        /// The entry.
        inode: InodeId,
    },
}

/// Range of inode ids or entry numbers in one [`ImagePiece`]: whole pages of inodes.
const PIECE: u64 = 256 * PAGE_IDS;

/// Yields the image of a view chunk by chunk, in section order. It can run on another thread while the namespace
/// changes. [`LocationSource`] yields the side sections.
///
/// Where chunks end depends on the view alone. So NameNodes write the same image, whether one core does it
/// ([`Iterator`]) or several do ([`Self::next_piece`]).
pub struct ImageSource {
    view: View,
    section: Option<Section>,
    last: Section,
    /// Where the next piece begins.
    from: u64,
    /// The piece whose chunks the iterator is yielding.
    piece: Option<ImagePiece>,
}

impl ImageSource {
    /// The whole image.
    #[must_use]
    pub fn new(view: View) -> Self {
        Self {
            view,
            section: Some(Section::Header),
            last: Section::RetryCache,
            from: 0,
            piece: None,
        }
    }

    /// One section only.
    #[must_use]
    pub fn section(view: View, section: Section) -> Self {
        Self {
            section: Some(section),
            last: section,
            ..Self::new(view)
        }
    }

    /// The next piece of the image. Any core may write it. The chunks of all pieces, in order, are the image.
    pub fn next_piece(&mut self) -> Option<ImagePiece> {
        loop {
            let section = self.section?;
            if let Some(used) = self.used(section) {
                let next = (used / PIECE * PIECE).max(self.from);
                self.from = (next / PIECE + 1) * PIECE;
                return Some(ImagePiece {
                    view: self.view.clone(),
                    section,
                    next,
                    end: self.from,
                    within: 0,
                });
            }
            self.section = Section::ALL
                .into_iter()
                .find(|next| *next > section && section < self.last);
            self.from = 0;
        }
    }

    /// The first used inode id or entry number from `from` on, or an earlier one on the same page.
    fn used(&self, section: Section) -> Option<u64> {
        let (view, from) = (&self.view, self.from);
        let number = usize::try_from(from).expect("counts entries");
        let is_used = match section {
            Section::Header => from == 0,
            Section::Owners => number < view.tree.owners().pairs().len(),
            Section::Inodes | Section::Directories => {
                return view.tree.next_page(from).map(|(base, _)| base);
            }
            Section::OpenFiles => return view.open.range(from).next().map(|(inode, _)| inode),
            Section::RetryCache => view.retry.from(number).next().is_some(),
            Section::Storages | Section::Locations => false,
        };
        is_used.then_some(from)
    }
}

impl Iterator for ImageSource {
    type Item = (Section, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(chunk) = self.piece.as_mut().and_then(Iterator::next) {
                return Some(chunk);
            }
            self.piece = Some(self.next_piece()?);
        }
    }
}

/// Part of one section, chunk by chunk. A chunk of directories can be empty and need not be written then.
pub struct ImagePiece {
    view: View,
    section: Section,
    /// Next inode id (Inodes, OpenFiles, Directories) or entry number (Owners, RetryCache).
    next: u64,
    /// Where the next piece begins.
    end: u64,
    /// Number of entries of the directory `next` that are already written.
    within: usize,
}

impl ImagePiece {
    /// Number of entries left to write.
    fn left(&self) -> usize {
        usize::try_from(self.end.saturating_sub(self.next)).unwrap_or(usize::MAX)
    }

    /// Fills one chunk. The piece has ended if the chunk stays empty and this returns `false`.
    fn fill(&mut self, out: &mut Vec<u8>) -> bool {
        match self.section {
            Section::Header if self.next == 0 => {
                self.next = 1;
                self.header(out);
            }
            Section::Header => {}
            Section::Owners => {
                let pairs = self.view.tree.owners().pairs().iter();
                let from = usize::try_from(self.next).expect("counts owners");
                for (owner, group) in pairs.skip(from).take(self.left()) {
                    records::put_text(out, owner);
                    records::put_text(out, group);
                    self.next += 1;
                    if out.len() >= CHUNK_BYTES {
                        break;
                    }
                }
            }
            Section::Inodes => {
                let mut before = 0;
                while let Some((base, page)) = page_before(&self.view, self.next, self.end) {
                    for (slot, inode, name) in page.iter() {
                        let id = base + u64::from(slot);
                        records::put_inode(out, id - before, inode, name);
                        before = id;
                    }
                    self.next = base + PAGE_IDS;
                    if out.len() >= CHUNK_BYTES {
                        break;
                    }
                }
            }
            Section::Directories => return self.directories(out),
            Section::OpenFiles => {
                let end = self.end;
                let open = self.view.open.range(self.next);
                for (inode, lease) in open.take_while(|(inode, _)| *inode < end) {
                    records::put(out, inode);
                    records::put_lease(out, lease);
                    self.next = inode + 1;
                    if out.len() >= CHUNK_BYTES {
                        break;
                    }
                }
            }
            Section::Storages | Section::Locations => {}
            Section::RetryCache => {
                let from = usize::try_from(self.next).expect("counts entries");
                for entry in self.view.retry.from(from).take(self.left()) {
                    records::put_retry(out, entry);
                    self.next += 1;
                    if out.len() >= CHUNK_BYTES {
                        break;
                    }
                }
            }
        }
        false
    }

    fn header(&self, out: &mut Vec<u8>) {
        let View {
            tree,
            open,
            retry,
            counters,
            format,
            history,
        } = &self.view;
        for value in [
            u64::from(format.version.0),
            counters.txid.0,
            counters.inode.0,
            counters.block.0,
            counters.generation_stamp.0,
            tree.counts.directories,
            tree.counts.files,
            tree.counts.blocks,
            tree.owners().pairs().len() as u64,
            open.range(0).count() as u64,
            retry.iter().count() as u64,
            retry.clock.now_ms,
        ] {
            records::put(out, value);
        }
        match retry.clock.last_edit_ms {
            None => records::put(out, 0),
            Some(last) => {
                records::put(out, 1);
                records::put(out, last);
            }
        }
        records::put_history(out, history);
        records::put_upgrade(out, format.upgrade);
        #[cfg(debug_assertions)]
        if format.version >= FormatVersion::NEXT {
            records::put_text(out, &format.note);
        }
        for directory in tree.detached() {
            records::put(out, *directory);
        }
    }

    /// Fills a chunk of directories. Returns whether the piece goes on although the chunk may be empty.
    fn directories(&mut self, out: &mut Vec<u8>) -> bool {
        let mut budget = CHUNK_VISITS;
        while let Some((base, page)) = page_before(&self.view, self.next, self.end) {
            for (slot, inode, _) in page.iter() {
                let id = base + u64::from(slot);
                if id < self.next {
                    continue;
                }
                self.next = id;
                if budget == 0 {
                    return true;
                }
                budget -= 1;
                let count = inode.child_count();
                while self.within < count {
                    let entries = inode.children().map(Children::iter).into_iter().flatten();
                    let part = entries.skip(self.within).take(ENTRIES_PER_RECORD);
                    let length = (count - self.within).min(ENTRIES_PER_RECORD);
                    records::put(out, id);
                    records::put(out, length as u64);
                    let mut before = id;
                    for child in part {
                        records::put_difference(out, before, child);
                        before = child;
                    }
                    self.within += length;
                    budget = budget.saturating_sub(length);
                    if budget == 0 {
                        return true;
                    }
                }
                self.within = 0;
                self.next = id + 1;
            }
            self.next = base + PAGE_IDS;
        }
        false
    }
}

impl Iterator for ImagePiece {
    type Item = (Section, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        let mut out = Vec::with_capacity(CHUNK_BYTES + (16 << 10));
        let goes_on = self.fill(&mut out);
        (goes_on || !out.is_empty()).then(|| (self.section, Bytes::from(out)))
    }
}

/// The first page of inodes from `next` on, if it begins before `end`.
fn page_before(view: &View, next: u64, end: u64) -> Option<(u64, &InodePage)> {
    let page = view.tree.next_page(next);
    page.filter(|(base, _)| *base < end)
}

/// The kind of an inode in its record: see [`Section::Inodes`].
pub(crate) fn kind_of(inode: InodeRef<'_>) -> u64 {
    match inode.file() {
        None => 0,
        Some(file) => 1 | u64::from(file.is_open) << 1,
    }
}
