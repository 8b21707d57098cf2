//! A listing that needs no allocation per entry.
//!
//! Neighbors in a directory usually differ only in their names and a few numbers. In a *run* of
//! such entries, only the first (the *head*) has a full status. The others are its *tail*.

use super::{FileStatus, Listing};
use crate::codec::{DecodeError, Input, Output, Wire};
use crate::object::FileVersion;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use hadal_types::InodeId;

/// A [`Listing`] as a NameNode builds it. It is encoded, compared and printed like that listing.
#[derive(Clone, Default)]
pub struct PackedListing {
    /// The page with only the head of each run. These include all entries that have locations.
    pub heads: Listing,
    /// The other entries.
    pub tails: Tails,
}

/// The fields of a [`FileStatus`] that can differ within a run, apart from the name.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub struct OwnFields {
    pub inode: InodeId,
    pub length: u64,
    pub modified_ms: u64,
    pub accessed_ms: u64,
    pub children: u64,
    pub version: Option<FileVersion>,
}

impl OwnFields {
    /// Turns the status of another entry in the same run into this entry's.
    ///
    /// # Panics
    /// Panics if the name is not UTF-8.
    pub fn apply(&self, name: &[u8], status: &mut FileStatus) {
        status.name.clear();
        status
            .name
            .push_str(str::from_utf8(name).expect("names are stored as UTF-8"));
        Self {
            inode: status.inode,
            length: status.length,
            modified_ms: status.modified_ms,
            accessed_ms: status.accessed_ms,
            children: status.children,
            version: status.version,
        } = *self;
    }
}

/// The tails of all runs in a page.
#[derive(Clone, Default)]
pub struct Tails {
    entries: Vec<TailEntry>,
    /// Not a `String`, because Hadoop's protocol needs no validation.
    names: Vec<u8>,
}

#[derive(Clone)]
struct TailEntry {
    head: usize,
    name: Range<usize>,
    own: OwnFields,
}

impl Tails {
    /// Makes room for this many entries.
    pub fn reserve(&mut self, entries: usize) {
        self.entries.reserve(entries);
    }

    /// The total length of the names.
    #[must_use]
    pub fn name_bytes(&self) -> usize {
        self.names.len()
    }

    /// Iterates over the names and fields of the entries that follow the head with this index.
    #[inline]
    pub fn of(&self, head: usize) -> impl ExactSizeIterator<Item = (&[u8], &OwnFields)> {
        let rest = &self.entries[self.entries.partition_point(|it| it.head < head)..];
        let tail = &rest[..rest.partition_point(|it| it.head == head)];
        tail.iter()
            .map(|it| (&self.names[it.name.clone()], &it.own))
    }
}

impl PackedListing {
    /// The number of entries in the page.
    #[must_use]
    pub fn count(&self) -> usize {
        self.heads.entries.len() + self.tails.entries.len()
    }

    /// Adds an entry to the last run, which must exist.
    #[inline]
    pub fn extend_run(&mut self, name: &[u8], own: OwnFields) {
        let Tails { entries, names } = &mut self.tails;
        let (head, start) = (self.heads.entries.len() - 1, names.len());
        debug_assert!(self.heads.entries[head].locations.is_none());
        names.extend_from_slice(name);
        let name = start..names.len();
        entries.push(TailEntry { head, name, own });
    }

    /// Gives every entry a full status. This is free for a listing that was decoded.
    #[must_use]
    pub fn unpack(self) -> Listing {
        if self.tails.entries.is_empty() {
            return self.heads;
        }
        let mut entries = Vec::with_capacity(self.count());
        self.for_each(|status| entries.push(status.clone()));
        Listing {
            entries,
            ..self.heads
        }
    }

    fn for_each(&self, mut visit: impl FnMut(&FileStatus)) {
        for (index, head) in self.heads.entries.iter().enumerate() {
            visit(head);
            let mut status = None;
            for (name, own) in self.tails.of(index) {
                let status = status.get_or_insert_with(|| head.clone());
                own.apply(name, status);
                visit(status);
            }
        }
    }
}

impl From<Listing> for PackedListing {
    fn from(heads: Listing) -> Self {
        let tails = Tails::default();
        Self { heads, tails }
    }
}

impl Wire for PackedListing {
    const MIN_LEN: usize = Listing::MIN_LEN;

    fn encode(&self, out: &mut Output<'_>) {
        // Destructure without `..`, so that a new field cannot be left out.
        let Listing {
            entries: _,
            remaining,
            is_file,
        } = &self.heads;
        let count = u32::try_from(self.count()).expect("pages are capped far below 2^32");
        count.encode(out);
        self.for_each(|status| status.encode(out));
        remaining.encode(out);
        is_file.encode(out);
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        Listing::decode(input).map(Self::from)
    }
}

impl PartialEq for PackedListing {
    fn eq(&self, other: &Self) -> bool {
        self.clone().unpack() == other.clone().unpack()
    }
}

impl Eq for PackedListing {}

impl fmt::Debug for PackedListing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.clone().unpack(), f)
    }
}
