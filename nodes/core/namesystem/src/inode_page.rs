//! Inodes in memory: pages of [`PAGE_IDS`] consecutive ids, 32 bytes per inode. There are hundreds of millions of
//! files, so every byte counts.
//!
//! What the inodes of a directory usually share (parent, owner, permission, replication, block size) is stored once per
//! page. What does not fit 32 bytes is stored beside the records: the entries of directories, and the blocks of files
//! with more than one. Names are stored one after the other in slot order, so their lengths tell where each begins.

mod change;

pub(crate) use change::{FileMut, InodeMut};

use crate::children::Children;
use crate::inode::{BlockList, BlocksRef, Body, FileBody, FileRef, Inode, REPLICATION_MAX};
use crate::packed::PackedBlock;
use crate::radix::{PAGE_IDS, Page, rank};
use alloc::vec::Vec;
use core::hint::black_box;
use hadal_types::{Block, BlockId, GenerationStamp, U48};

const SLOTS: usize = PAGE_IDS as usize;

/// One inode.
#[derive(Clone, Copy)]
struct Record {
    modified: U48,
    accessed: U48,
    /// The block of a file that has one. Otherwise its id is an index into [`InodePage::overflow`], or 0.
    content: PackedBlock,
    kind: Kind,
    /// Index into [`InodePage::common`].
    common: u8,
}

const _: () = assert!(size_of::<Record>() == 32);

/// What an inode is, and where its content is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    EmptyDirectory,
    /// Its entries are in [`InodePage::overflow`].
    Directory,
    EmptyFile,
    /// A file with one block.
    File,
    /// A file with several blocks, which are in [`InodePage::overflow`].
    LongFile,
}

/// Attributes that many inodes of a page share.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Common {
    parent: U48,
    block_size: U48,
    owner: u32,
    permission: u16,
    /// Replication and [`OPEN`]; 0 for a directory.
    flags: u16,
}

const _: () = assert!(size_of::<Common>() == 20);

/// Set if the file is open for write.
const OPEN: u16 = 1 << 15;

/// Content that does not fit a record.
#[derive(Clone)]
enum Overflow {
    Children(Children),
    Blocks(Vec<Block>),
}

/// The inodes of a page with their names.
#[derive(Clone)]
pub(crate) struct InodePage {
    present: u64,
    /// Length of each slot's name.
    name_lens: [u8; SLOTS],
    /// One per inode, in slot order.
    records: Vec<Record>,
    names: Vec<u8>,
    /// No duplicates, and none that no record uses.
    common: Vec<Common>,
    /// Each belongs to one record.
    overflow: Vec<Overflow>,
}

impl Default for InodePage {
    fn default() -> Self {
        Self {
            present: 0,
            name_lens: [0; SLOTS],
            records: Vec::new(),
            names: Vec::new(),
            common: Vec::new(),
            overflow: Vec::new(),
        }
    }
}

impl Page for InodePage {
    fn is_empty(&self) -> bool {
        self.present == 0
    }
}

/// Converts an index within a page, which has at most 64 inodes.
fn place(at: usize) -> u8 {
    u8::try_from(at).expect("a page has 64 inodes")
}

/// The content field of a record whose content is at that index of [`InodePage::overflow`].
const fn overflow_at(at: usize) -> PackedBlock {
    PackedBlock::new(Block {
        id: BlockId(at as u64),
        generation_stamp: GenerationStamp(0),
        length: 0,
    })
}

/// The content field of an empty file or directory.
const NOTHING: PackedBlock = overflow_at(0);

impl Record {
    /// Its index into [`InodePage::overflow`], if it has any content there.
    fn overflow(&self) -> Option<usize> {
        matches!(self.kind, Kind::Directory | Kind::LongFile)
            .then(|| self.content.get().id.0 as usize)
    }
}

impl Common {
    fn of(inode: &Inode) -> Self {
        let mut common = Self {
            parent: U48::new(inode.parent),
            block_size: U48::new(0),
            owner: inode.owner,
            permission: inode.permission,
            flags: 0,
        };
        if let Body::File(file) = &inode.body {
            common.block_size = U48::new(file.block_size);
            common.flags = flags(file.replication, file.is_open);
        }
        common
    }

    fn replication(&self) -> u16 {
        self.flags & REPLICATION_MAX
    }

    fn is_open(&self) -> bool {
        self.flags & OPEN != 0
    }
}

fn flags(replication: u16, is_open: bool) -> u16 {
    assert!(replication <= REPLICATION_MAX, "replication {replication}");
    replication | if is_open { OPEN } else { 0 }
}

/// An inode, to read.
#[derive(Clone, Copy)]
pub(crate) struct InodeRef<'a> {
    page: &'a InodePage,
    record: &'a Record,
}

impl<'a> InodeRef<'a> {
    fn common(self) -> &'a Common {
        &self.page.common[usize::from(self.record.common)]
    }

    /// The id of the directory it is in.
    pub(crate) fn parent(self) -> u64 {
        self.common().parent.get()
    }

    /// Modification time.
    pub(crate) fn modified_ms(self) -> u64 {
        self.record.modified.get()
    }

    /// Access time.
    pub(crate) fn accessed_ms(self) -> u64 {
        self.record.accessed.get()
    }

    /// Permission bits.
    pub(crate) fn permission(self) -> u16 {
        self.common().permission
    }

    /// Index of (owner, group) in the owner table.
    pub(crate) fn owner(self) -> u32 {
        self.common().owner
    }

    /// Every stored attribute except the name, the owner and the content, for the digest.
    pub(crate) fn attributes(self) -> [u64; 6] {
        // The patterns have no `..`, so a new field cannot stay out of the digest unnoticed.
        let Record {
            modified,
            accessed,
            content: _,
            kind: _,
            common: _,
        } = *self.record;
        let Common {
            parent,
            block_size,
            owner: _,
            permission,
            flags,
        } = *self.common();
        let [parent, modified, accessed, block_size] =
            [parent, modified, accessed, block_size].map(U48::get);
        [
            parent,
            modified,
            accessed,
            block_size,
            permission.into(),
            flags.into(),
        ]
    }

    /// Whether it is a directory.
    pub(crate) fn is_dir(self) -> bool {
        matches!(self.record.kind, Kind::EmptyDirectory | Kind::Directory)
    }

    fn overflow(self) -> Option<&'a Overflow> {
        Some(&self.page.overflow[self.record.overflow()?])
    }

    /// The file's fields, `None` for a directory.
    pub(crate) fn file(self) -> Option<FileRef<'a>> {
        if self.is_dir() {
            return None;
        }
        let blocks = match self.record.kind {
            Kind::File => BlocksRef::One(self.record.content),
            _ => self.overflow_blocks(),
        };
        let common = self.common();
        Some(FileRef {
            block_size: common.block_size.get(),
            replication: common.replication(),
            is_open: common.is_open(),
            blocks,
        })
    }

    fn overflow_blocks(self) -> BlocksRef<'a> {
        match self.overflow() {
            Some(Overflow::Blocks(blocks)) => BlocksRef::Many(blocks),
            _ => BlocksRef::Empty,
        }
    }

    /// The directory's children, `None` for a file and for an empty directory.
    pub(crate) fn children(self) -> Option<&'a Children> {
        match self.overflow() {
            Some(Overflow::Children(children)) => Some(children),
            _ => None,
        }
    }

    /// How many entries a directory has.
    pub(crate) fn child_count(self) -> usize {
        self.children().map_or(0, Children::len)
    }
}

impl InodePage {
    fn at(&self, slot: u32) -> Option<usize> {
        (self.present >> slot & 1 == 1).then(|| rank(self.present, slot))
    }

    fn inode(&self, at: usize) -> InodeRef<'_> {
        InodeRef {
            page: self,
            record: &self.records[at],
        }
    }

    /// Where the name of a slot begins: after the names of all slots before it.
    fn name_at(&self, slot: u32) -> usize {
        // Sums eight lengths at a time in lanes of 16 bits. 64 names of 255 bytes fit one lane.
        const LANES: u64 = 0x00ff_00ff_00ff_00ff;
        let lanes = |word: u64| (word & LANES) + (word >> 8 & LANES);
        let (words, _) = self.name_lens.as_chunks::<8>();
        let (whole, rest) = (slot as usize / 8, slot % 8);
        let mut sum = lanes(u64::from_le_bytes(words[whole]) & ((1 << (8 * rest)) - 1));
        for word in &words[..whole] {
            sum += lanes(u64::from_le_bytes(*word));
        }
        (sum.wrapping_mul(0x0001_0001_0001_0001) >> 48) as usize
    }

    fn name_of(&self, slot: u32) -> &[u8] {
        let at = self.name_at(slot);
        &self.names[at..at + usize::from(self.name_lens[slot as usize])]
    }

    /// An inode without its name.
    pub(crate) fn inode_at(&self, slot: u32) -> Option<InodeRef<'_>> {
        Some(self.inode(self.at(slot)?))
    }

    /// An inode and its name, not checked to be UTF-8.
    pub(crate) fn raw(&self, slot: u32) -> Option<(InodeRef<'_>, &[u8])> {
        Some((self.inode(self.at(slot)?), self.name_of(slot)))
    }

    /// The bytes of an inode's name alone.
    pub(crate) fn name(&self, slot: u32) -> Option<&[u8]> {
        (self.present >> slot & 1 == 1).then(|| self.name_of(slot))
    }

    /// As [`Self::name`], for a caller who will most likely read the inode next. Its parts lie apart, and each is found through the
    /// one before. Reading them all now lets the processor wait for memory once instead of three times.
    pub(crate) fn name_before_inode(&self, slot: u32) -> Option<&[u8]> {
        let at = self.at(slot)?;
        // A guess: mostly a page has one entry of common attributes, or one for each inode.
        let common = &self.common[at.min(self.common.len() - 1)];
        black_box((self.records[at].common, common.owner));
        Some(self.name_of(slot))
    }

    /// An inode, to change.
    pub(crate) fn get_mut(&mut self, slot: u32) -> Option<InodeMut<'_>> {
        let at = self.at(slot)?;
        Some(InodeMut { page: self, at })
    }

    /// Adds an inode. Its slot must be free.
    pub(crate) fn insert(&mut self, slot: u32, inode: Inode, name: &str) {
        assert!(self.at(slot).is_none(), "inode slot is taken");
        let record = self.new_record(inode);
        self.present |= 1 << slot;
        self.records.insert(rank(self.present, slot), record);
        self.write_name(slot, name.as_bytes());
        if self.records.len() == SLOTS {
            self.shrink();
        }
    }

    /// Adds the inodes of another page, whose slots all come after these (image load).
    pub(crate) fn append(&mut self, behind: &Self) {
        assert!(
            behind.present.trailing_zeros() >= 64 - self.present.leading_zeros(),
            "inodes come in order"
        );
        for record in &behind.records {
            let mut record = *record;
            record.common = self.intern(behind.common[usize::from(record.common)]);
            if let Some(at) = record.overflow() {
                record.content = self.add_overflow(behind.overflow[at].clone());
            }
            self.records.push(record);
        }
        self.names.extend_from_slice(&behind.names);
        for (len, behind) in self.name_lens.iter_mut().zip(behind.name_lens) {
            *len = (*len).max(behind);
        }
        self.present |= behind.present;
    }

    /// Makes a record, and stores its shared attributes and its overflow.
    fn new_record(&mut self, inode: Inode) -> Record {
        let common = self.intern(Common::of(&inode));
        let (kind, content) = match inode.body {
            Body::Directory => (Kind::EmptyDirectory, NOTHING),
            Body::File(FileBody { blocks, .. }) => match blocks {
                BlockList::Empty => (Kind::EmptyFile, NOTHING),
                BlockList::One(block) => (Kind::File, PackedBlock::new(block)),
                BlockList::Many(blocks) => {
                    (Kind::LongFile, self.add_overflow(Overflow::Blocks(blocks)))
                }
            },
        };
        Record {
            modified: U48::new(inode.modified_ms),
            accessed: U48::new(inode.accessed_ms),
            content,
            kind,
            common,
        }
    }

    /// The index of these attributes. Adds them if they are new.
    fn intern(&mut self, common: Common) -> u8 {
        let known = self.common.iter().rposition(|other| *other == common);
        place(known.unwrap_or_else(|| {
            if self.common.len() == self.common.capacity() {
                self.common.reserve_exact(self.common.len().max(2));
            }
            self.common.push(common);
            self.common.len() - 1
        }))
    }

    /// Drops shared attributes if no inode uses them any more.
    fn release(&mut self, common: u8) {
        if self.records.iter().any(|record| record.common == common) {
            return;
        }
        self.common.swap_remove(usize::from(common));
        let moved = place(self.common.len());
        for record in &mut self.records {
            if record.common == moved {
                record.common = common;
            }
        }
    }

    fn add_overflow(&mut self, overflow: Overflow) -> PackedBlock {
        if self.overflow.len() == self.overflow.capacity() {
            self.overflow
                .reserve_exact((self.overflow.len() / 2).max(1));
        }
        self.overflow.push(overflow);
        overflow_at(self.overflow.len() - 1)
    }

    /// Removes the overflow of a record and gives the record another kind and content.
    fn take_overflow(&mut self, at: usize, kind: Kind, content: PackedBlock) -> Option<Overflow> {
        let from = self.records[at].overflow();
        let record = &mut self.records[at];
        (record.kind, record.content) = (kind, content);
        let from = from?;
        let overflow = self.overflow.swap_remove(from);
        let moved = self.overflow.len();
        let mut records = self.records.iter_mut();
        if let Some(record) = records.find(|record| record.overflow() == Some(moved)) {
            record.content = overflow_at(from);
        }
        Some(overflow)
    }

    /// Removes an inode. Returns whether there was one.
    pub(crate) fn remove(&mut self, slot: u32) -> bool {
        let Some(at) = self.at(slot) else {
            return false;
        };
        self.drop_name(slot);
        self.take_overflow(at, Kind::EmptyFile, NOTHING);
        self.present &= !(1 << slot);
        let record = self.records.remove(at);
        self.release(record.common);
        // Ids are never used again, so a page that has lost most of its inodes will not fill up. Free its memory.
        let room = self.records.capacity();
        if room > 8 && self.records.len() * 4 <= room {
            self.shrink();
        }
        true
    }

    /// Renames an inode.
    pub(crate) fn rename(&mut self, slot: u32, name: &str) {
        assert!(self.at(slot).is_some(), "renaming an inode that is there");
        self.drop_name(slot);
        self.write_name(slot, name.as_bytes());
    }

    fn write_name(&mut self, slot: u32, name: &[u8]) {
        let at = self.name_at(slot);
        let len = self.names.len();
        if self.names.capacity() < len + name.len() {
            // Little slack instead of doubling, since names are a quarter of the tree's memory.
            self.names.reserve_exact(name.len() + (len / 4).max(256));
        }
        if at == len {
            // The usual case, a new inode, is much faster this way.
            self.names.extend_from_slice(name);
        } else {
            self.names.splice(at..at, name.iter().copied());
        }
        self.name_lens[slot as usize] =
            u8::try_from(name.len()).expect("names are at most 255 bytes");
    }

    fn drop_name(&mut self, slot: u32) {
        let at = self.name_at(slot);
        let len = core::mem::take(&mut self.name_lens[slot as usize]);
        self.names.drain(at..at + usize::from(len));
    }

    /// Frees unused capacity: a full page never grows again. Copies the buffers, because many allocators free nothing
    /// when a buffer shrinks in place.
    fn shrink(&mut self) {
        if self.records.capacity() > self.records.len() {
            self.records = self.records.as_slice().into();
        }
        if self.names.capacity() > self.names.len() {
            self.names = self.names.as_slice().into();
        }
        if self.common.capacity() > self.common.len() + 1 {
            self.common = self.common.as_slice().into();
        }
    }

    /// All inodes with their slots and names.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, InodeRef<'_>, &str)> {
        let mut from = 0;
        self.inodes().map(move |(slot, inode)| {
            let to = from + usize::from(self.name_lens[slot as usize]);
            let name = text(&self.names[from..to]);
            from = to;
            (slot, inode, name)
        })
    }

    /// All inodes with their slots.
    pub(crate) fn inodes(&self) -> impl Iterator<Item = (u32, InodeRef<'_>)> {
        (0..PAGE_IDS as u32)
            .filter(|slot| self.present >> slot & 1 == 1)
            .zip(&self.records)
            .map(|(slot, record)| (slot, InodeRef { page: self, record }))
    }

    /// Heap bytes of the page, including blocks of files. The entries of directories are counted by
    /// [`Children::heap_bytes`].
    pub(crate) fn heap_bytes(&self) -> usize {
        let blocks = self.overflow.iter().map(|overflow| match overflow {
            Overflow::Blocks(blocks) => blocks.capacity() * size_of::<Block>(),
            Overflow::Children(_) => 0,
        });
        // Plus the two counters of its `Arc`.
        let page = size_of::<Self>() + 2 * size_of::<usize>();
        page + self.records.capacity() * size_of::<Record>()
            + self.names.capacity()
            + self.common.capacity() * size_of::<Common>()
            + self.overflow.capacity() * size_of::<Overflow>()
            + blocks.sum::<usize>()
    }
}

/// A stored name as text.
pub(crate) fn text(name: &[u8]) -> &str {
    core::str::from_utf8(name).expect("names are stored as UTF-8")
}

/// Builds pages from inodes in the order of their ids (image load). Its buffers are used again for each page, and each
/// page gets exactly the memory it needs.
#[derive(Default)]
pub(crate) struct PageBuilder {
    page: InodePage,
}

impl PageBuilder {
    /// Adds the next inode. Names have at most 255 bytes.
    pub(crate) fn push(&mut self, slot: u32, inode: Inode, name: &[u8]) {
        let page = &mut self.page;
        assert!(page.present >> slot == 0, "inodes come in order");
        let record = page.new_record(inode);
        page.present |= 1 << slot;
        page.name_lens[slot as usize] =
            u8::try_from(name.len()).expect("names are at most 255 bytes");
        page.names.extend_from_slice(name);
        page.records.push(record);
    }

    /// Takes the finished page and leaves the builder empty. `None` if nothing was added.
    pub(crate) fn take(&mut self) -> Option<InodePage> {
        let page = &mut self.page;
        let present = core::mem::take(&mut page.present);
        if present == 0 {
            return None;
        }
        let taken = InodePage {
            present,
            name_lens: core::mem::replace(&mut page.name_lens, [0; SLOTS]),
            records: page.records.as_slice().into(),
            names: page.names.as_slice().into(),
            common: page.common.as_slice().into(),
            overflow: page.overflow.drain(..).collect(),
        };
        page.records.clear();
        page.names.clear();
        page.common.clear();
        Some(taken)
    }
}

#[cfg(test)]
mod tests;
