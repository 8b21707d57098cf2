//! Keeps replaced and deleted files for a grace period, so that running reads can finish.
//!
//! A *retired* file is unlinked and counts toward no quota, but it keeps its inode and therefore
//! its blocks. Images, standbys and block reports need no special case for those blocks. Empty
//! directories that disappear along with it are retired too, because they decide who may read it.

use hadal_proto::{wire_enum, wire_struct};
use hadal_types::InodeId;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

/// The most space that a file takes if it is [`Size::Small`], in bytes.
const SMALL_SPACE_MAX: u64 = 4 << 20;

wire_struct! {
    /// What is recorded about a retired inode.
    #[derive(Copy)]
    pub struct Retirement {
        /// When it was unlinked, in milliseconds since the Unix epoch.
        pub time_ms: u64,
        /// The directory that listed it, which may be gone by now.
        pub parent: InodeId,
        /// The bytes that it took on DataNodes at the time.
        pub space: u64,
        /// Its number of blocks, or 1 for a directory.
        pub weight: u32,
        /// The queue that it waits in.
        pub size: Size,
    }
}

wire_enum! {
    /// Each size has its own queue, so that a flood of small files cannot cut a long read short.
    #[derive(Copy)]
    pub enum Size {
        /// A file that takes a moment to read.
        0 => Small,
        /// Any other file, or a directory above one.
        1 => Large,
        /// Any other directory.
        2 => Empty,
    }
}

/// The retired inodes of one [`Size`].
#[derive(Clone, Default)]
pub struct Queue {
    order: RedBlackTreeSetSync<(u64, InodeId)>,
    /// The sum of [`Retirement::space`].
    pub space: u128,
    /// The sum of [`Retirement::weight`].
    pub weight: u64,
}

/// All retired inodes.
#[derive(Clone, Default)]
pub struct Retired {
    records: RedBlackTreeMapSync<InodeId, Retirement>,
    queues: [Queue; 3],
    /// The former parent and the ID of each [`Size::Large`] inode.
    large: RedBlackTreeSetSync<(InodeId, InodeId)>,
}

impl Retired {
    pub(super) fn count(&self) -> usize {
        self.records.size()
    }

    /// Returns whether nothing is retired.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns an inode's record if it is retired.
    #[inline]
    pub fn get(&self, id: InodeId) -> Option<Retirement> {
        self.records.get(&id).copied()
    }

    /// Returns the bytes that all retired files take on DataNodes.
    pub fn space(&self) -> u64 {
        let total: u128 = self.queues.iter().map(|it| it.space).sum();
        u64::try_from(total).unwrap_or(u64::MAX)
    }

    /// Returns the totals for one size.
    pub fn queue(&self, size: Size) -> &Queue {
        &self.queues[size as usize]
    }

    /// Iterates over the inodes of one size, oldest first.
    pub fn by_age(&self, size: Size) -> impl DoubleEndedIterator<Item = (InodeId, Retirement)> {
        let order = self.queue(size).order.iter();
        order.map(|(_, id)| (*id, self.records[id]))
    }

    /// Chooses the queue for an inode that takes `space` bytes.
    pub(super) fn size_of(&self, id: InodeId, space: u64) -> Size {
        let entries = (id, InodeId(0))..=(id, InodeId(u64::MAX));
        match space {
            0 if self.large.range(entries).next().is_none() => Size::Empty,
            1..=SMALL_SPACE_MAX => Size::Small,
            _ => Size::Large,
        }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = InodeId> {
        self.records.keys().copied()
    }

    pub(crate) fn insert(&mut self, id: InodeId, record: Retirement) {
        debug_assert!(self.get(id).is_none(), "inode {id} is already retired");
        self.records.insert_mut(id, record);
        if record.size == Size::Large {
            self.large.insert_mut((record.parent, id));
        }
        let queue = &mut self.queues[record.size as usize];
        queue.order.insert_mut((record.time_ms, id));
        queue.space += u128::from(record.space);
        queue.weight += u64::from(record.weight);
    }

    pub(super) fn remove(&mut self, id: InodeId) {
        let record = self.get(id).expect("only a retired inode can be released");
        self.records.remove_mut(&id);
        if record.size == Size::Large {
            self.large.remove_mut(&(record.parent, id));
        }
        let queue = &mut self.queues[record.size as usize];
        queue.order.remove_mut(&(record.time_ms, id));
        queue.space -= u128::from(record.space);
        queue.weight -= u64::from(record.weight);
    }
}
