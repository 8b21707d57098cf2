//! The log of the adopted replicas that have been deleted.

use hadal_types::{BlockId, TxId};
use std::collections::BTreeMap;
use store_record::checksum::crc32c;

pub(crate) const RECORD_BYTES: usize = 32;

/// What became of a replica in the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// Never deleted, or restored from the trash. See also [`Tombstones::may_be_missing`].
    Live,
    /// Kept for the rollback of this rolling upgrade.
    Trashed(TxId),
    /// Deleted, but its files may still exist.
    Deleted,
    /// Nothing is left to unlink. The files are gone, or are kept for an operator to salvage.
    Unlinked,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Record {
    Replica(BlockId, Fate),
    LeftoversUnlinked,
}

impl Record {
    pub(crate) fn encode(self) -> [u8; RECORD_BYTES] {
        let words = match self {
            Self::Replica(id, Fate::Live) => [1, id.0, 0],
            Self::Replica(id, Fate::Trashed(upgrade)) => [2, id.0, upgrade.0],
            Self::Replica(id, Fate::Deleted) => [3, id.0, 0],
            Self::Replica(id, Fate::Unlinked) => [4, id.0, 0],
            Self::LeftoversUnlinked => [5, 0, 0],
        };
        let mut bytes = [0; RECORD_BYTES];
        let (body, crc) = bytes.split_at_mut(24);
        body.copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
        crc.copy_from_slice(&u64::from(crc32c(body)).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; RECORD_BYTES]) -> Option<Self> {
        let word = |index: usize| u64::from_le_bytes(bytes.as_chunks::<8>().0[index]);
        let id = BlockId(word(1));
        let record = match word(0) {
            1 => Self::Replica(id, Fate::Live),
            2 => Self::Replica(id, Fate::Trashed(TxId(word(2)))),
            3 => Self::Replica(id, Fate::Deleted),
            4 => Self::Replica(id, Fate::Unlinked),
            5 => Self::LeftoversUnlinked,
            _ => return None,
        };
        (record.encode() == *bytes).then_some(record)
    }
}

/// The replicas in the index that the store no longer serves.
///
/// Each record in the file is four little-endian `u64`s: kind, block ID, upgrade, and the CRC32C of
/// the first three. The kinds are 1 (live), 2 (in the trash), 3 (deleted), 4 (unlinked) and 5
/// (all leftovers unlinked). The last record for a block wins. Shards append concurrently, so a
/// crash can leave gaps of zeros. The file also ends in zeros, which reserve space for more.
#[derive(Clone, Debug, Default)]
pub struct Tombstones {
    fates: BTreeMap<BlockId, Fate>,
    pub(crate) are_leftovers_unlinked: bool,
    /// The number of corrupt records. Their replicas reappear, and the NameNode deletes them again.
    pub(crate) damaged: usize,
    /// The offset just past the last record.
    pub(crate) end: usize,
}

impl Tombstones {
    /// Parses the contents of [`super::TOMBSTONES_FILE`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Self {
        let mut found = Self::default();
        for (at, record) in bytes.as_chunks::<RECORD_BYTES>().0.iter().enumerate() {
            if *record == [0; RECORD_BYTES] {
                continue;
            }
            found.end = (at + 1) * RECORD_BYTES;
            match Record::decode(record) {
                Some(Record::Replica(id, fate)) => {
                    found.fates.insert(id, fate);
                }
                Some(Record::LeftoversUnlinked) => found.are_leftovers_unlinked = true,
                None => found.damaged += 1,
            }
        }
        found
    }

    /// Returns whether the block's replica was deleted, or replaced by a copy in Hadal's format.
    #[must_use]
    pub fn contains(&self, id: BlockId) -> bool {
        self.fate(id) != Fate::Live
    }

    /// Returns whether a live replica has been out of the map, because it was in the trash or its
    /// file was missing. Startup looks for such a file instead of trusting the index.
    pub(crate) fn may_be_missing(&self, id: BlockId) -> bool {
        self.fates.get(&id) == Some(&Fate::Live)
    }

    pub(crate) fn fate(&self, id: BlockId) -> Fate {
        self.fates.get(&id).copied().unwrap_or(Fate::Live)
    }
}
