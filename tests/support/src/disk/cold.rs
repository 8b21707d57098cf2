//! A model of what reads cost a spinning disk behind an initially empty page cache.

use hadal_env::ALIGN;
use std::collections::BTreeSet;
use std::ops::Range;

const PAGE: u64 = ALIGN as u64;

/// Files are contiguous and far apart, and the kernel does not read ahead on its own.
#[derive(Default)]
pub(super) struct ColdReads {
    /// Pages by inode and index.
    cached: BTreeSet<(usize, u64)>,
    head: Option<(usize, u64)>,
    pub(super) seeks: u64,
    pub(super) bytes: u64,
}

fn pages(range: Range<u64>) -> Range<u64> {
    range.start / PAGE..range.end.div_ceil(PAGE)
}

impl ColdReads {
    pub(super) fn read(&mut self, inode: usize, range: Range<u64>, is_direct: bool) {
        for page in pages(range) {
            if is_direct || self.cached.insert((inode, page)) {
                let head = self.head.replace((inode, page + 1));
                self.seeks += u64::from(head != Some((inode, page)));
                self.bytes += PAGE;
            }
        }
    }

    pub(super) fn holds(&self, inode: usize, range: Range<u64>) -> bool {
        pages(range).all(|page| self.cached.contains(&(inode, page)))
    }
}
