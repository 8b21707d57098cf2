//! In-memory representations of file contents (sparse, shared pages) and of writes (lists of page
//! fragments).

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// The size of a page in bytes.
pub(crate) const PAGE: usize = 4096;

/// The number of bytes that the medium writes atomically.
pub(crate) const SECTOR: usize = 512;

/// The part of a write that falls within one page. Full pages are shared with the file contents
/// instead of being copied.
#[derive(Clone, Debug)]
struct Piece {
    page: u64,
    from: usize,
    data: Rc<[u8]>,
}

/// A single write to a file.
#[derive(Clone)]
pub(crate) struct WriteOp {
    pub(crate) offset: u64,
    pub(crate) length: u64,
    pieces: Vec<Piece>,
}

impl fmt::Debug for WriteOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.offset, self.length)
    }
}

impl WriteOp {
    pub(crate) fn new(offset: u64, data: &[u8]) -> Self {
        let mut pieces = Vec::with_capacity(data.len() / PAGE + 2);
        let (mut at, mut rest) = (offset, data);
        while !rest.is_empty() {
            let from = (at % PAGE as u64) as usize;
            let (head, remainder) = rest.split_at(rest.len().min(PAGE - from));
            pieces.push(Piece {
                page: at / PAGE as u64,
                from,
                data: shared(head),
            });
            at += head.len() as u64;
            rest = remainder;
        }
        Self {
            offset,
            length: data.len() as u64,
            pieces,
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.offset + self.length
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.offset < other.end() && other.offset < self.end()
    }

    /// Returns the same write, shifted by a whole number of pages.
    pub(crate) fn moved_by_pages(&self, pages: u64) -> Self {
        let mut moved = self.clone();
        moved.offset += pages * PAGE as u64;
        for piece in &mut moved.pieces {
            piece.page += pages;
        }
        moved
    }

    /// Returns the parts of a torn write that survive. Splits the write at multiples of `unit`
    /// bytes and keeps each part for which `keep` returns true.
    pub(crate) fn torn(&self, unit: usize, mut keep: impl FnMut() -> bool) -> Vec<Self> {
        let mut parts = Vec::new();
        for piece in &self.pieces {
            let mut from = piece.from;
            let end = piece.from + piece.data.len();
            while from < end {
                let to = ((from / unit + 1) * unit).min(end);
                if keep() {
                    let data = &piece.data[from - piece.from..to - piece.from];
                    parts.push(Self::new(piece.page * PAGE as u64 + from as u64, data));
                }
                from = to;
            }
        }
        parts
    }
}

/// A file's contents. Pages that were never written read as zeros.
#[derive(Clone, Default, Debug)]
pub(crate) struct Content {
    length: u64,
    pages: BTreeMap<u64, Rc<[u8]>>,
    version: u64,
}

/// Copies bytes into a shared allocation. Preallocation produces many all-zero pages, so those all
/// share one allocation.
fn shared(bytes: &[u8]) -> Rc<[u8]> {
    let is_zero = bytes.len() == PAGE
        && bytes
            .chunks(256)
            .all(|part| part.iter().fold(0, |all, byte| all | byte) == 0);
    if is_zero {
        zero_page()
    } else {
        Rc::from(bytes)
    }
}

fn zero_page() -> Rc<[u8]> {
    thread_local! {
        static ZERO: Rc<[u8]> = Rc::from(vec![0; PAGE]);
    }
    ZERO.with(Rc::clone)
}

impl Content {
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Returns the offset where the written data ends. Anything after it was allocated but never
    /// written.
    pub(crate) fn written_end(&self) -> u64 {
        let last = self.pages.keys().next_back();
        last.map_or(0, |last| ((last + 1) * PAGE as u64).min(self.length))
    }

    /// Returns a counter that increases whenever the content changes.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn apply(&mut self, write: &WriteOp) {
        self.version += 1;
        for piece in &write.pieces {
            if piece.data.len() == PAGE {
                self.pages.insert(piece.page, Rc::clone(&piece.data));
            } else {
                let page = self.pages.entry(piece.page).or_insert_with(zero_page);
                Rc::make_mut(page)[piece.from..piece.from + piece.data.len()]
                    .copy_from_slice(&piece.data);
            }
        }
        if write.length > 0 {
            self.length = self.length.max(write.end());
        }
    }

    pub(crate) fn set_length(&mut self, length: u64) {
        self.version += 1;
        if length < self.length {
            let keep = length.div_ceil(PAGE as u64);
            self.pages.split_off(&keep);
            let tail = (length % PAGE as u64) as usize;
            if tail > 0
                && let Some(page) = self.pages.get_mut(&(length / PAGE as u64))
            {
                Rc::make_mut(page)[tail..].fill(0);
            }
        }
        self.length = length;
    }

    pub(crate) fn extend_to(&mut self, length: u64) {
        self.version += 1;
        self.length = self.length.max(length);
    }

    /// Returns a copy of the entire content.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.length() as usize];
        self.read(0, &mut bytes);
        bytes
    }

    /// Reads into `out` starting at `offset`, and returns the number of bytes read.
    pub(crate) fn read(&self, offset: u64, out: &mut [u8]) -> usize {
        let count = self.length.saturating_sub(offset).min(out.len() as u64) as usize;
        let (mut at, mut rest) = (offset, &mut out[..count]);
        while !rest.is_empty() {
            let from = (at % PAGE as u64) as usize;
            let length = rest.len().min(PAGE - from);
            let (head, remainder) = rest.split_at_mut(length);
            match self.pages.get(&(at / PAGE as u64)) {
                Some(page) => head.copy_from_slice(&page[from..from + length]),
                None => head.fill(0),
            }
            at += length as u64;
            rest = remainder;
        }
        count
    }

    /// Flips one bit. Returns false if the bit is past the end of the file.
    pub(crate) fn flip(&mut self, bit: u64) -> bool {
        let byte = bit / 8;
        if byte >= self.length {
            return false;
        }
        self.version += 1;
        let page = self
            .pages
            .entry(byte / PAGE as u64)
            .or_insert_with(zero_page);
        Rc::make_mut(page)[(byte % PAGE as u64) as usize] ^= 1 << (bit % 8);
        true
    }
}
