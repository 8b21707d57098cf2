//! The record of a replica that is kept in the trash during a rolling upgrade.

use super::extent::Extent;
use super::lower::bytes_of;
use crate::layout::geometry::SlotClass;
use hadal_env::Disk;
use hadal_types::{Block, BlockId, TxId};

/// A replica in the trash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trashed {
    /// The upgrade that the replica is kept for.
    pub(crate) upgrade: TxId,
    pub(crate) id: BlockId,
    /// Size on disk, in bytes.
    pub(crate) bytes: u64,
    pub(crate) place: TrashPlace,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum TrashPlace {
    File {
        sequence: u64,
        data_length: u64,
    },
    Slot {
        /// The extent's class and number, as passed to [`Volume::extent`].
        extent: (SlotClass, u32),
        slot: u32,
    },
    /// Still in HDFS's files, hidden by a tombstone.
    Adopted(Block),
}

impl Trashed {
    pub(crate) fn adopted(upgrade: TxId, block: Block) -> Self {
        Self {
            upgrade,
            id: block.id,
            bytes: bytes_of(block),
            place: TrashPlace::Adopted(block),
        }
    }

    pub(crate) fn slot<D: Disk>(upgrade: TxId, id: BlockId, extent: &Extent<D>, slot: u32) -> Self {
        Self {
            upgrade,
            id,
            bytes: extent.class.slot(),
            place: TrashPlace::Slot {
                extent: (extent.class, extent.number),
                slot,
            },
        }
    }

    /// Builds an entry from a data file's name, if the file is in the trash.
    pub(crate) fn in_file(name: &str, data_length: u64, meta_length: u64) -> Option<Self> {
        let mut numbers = name.strip_prefix("trash_")?.split('_');
        let upgrade = TxId(numbers.next()?.parse().ok()?);
        let id = BlockId::from_signed(numbers.next()?.parse().ok()?);
        let sequence = numbers.next()?.parse().ok()?;
        let trashed = Self::file(upgrade, id, sequence, data_length, meta_length);
        (file_name(upgrade, id, sequence) == name).then_some(trashed)
    }

    pub(crate) fn file(
        upgrade: TxId,
        id: BlockId,
        sequence: u64,
        data_length: u64,
        meta_length: u64,
    ) -> Self {
        Self {
            upgrade,
            id,
            bytes: data_length + meta_length,
            place: TrashPlace::File {
                sequence,
                data_length,
            },
        }
    }
}

pub(crate) fn file_name(upgrade: TxId, id: BlockId, sequence: u64) -> String {
    format!("trash_{}_{}_{sequence}", upgrade.0, id.signed())
}
