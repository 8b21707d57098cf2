//! A listing of a volume's `replicas` directory that stays small with millions of files.

use super::idle::{IdleLocation, IdleTable};
use super::names::META_SUFFIX;
use crate::StoreError;
use crate::layout::packed::{Fields, PackedTable};
use crate::layout::parse_block_name;
use crate::volume::Volume;
use hadal_env::{DirEntry, Disk};
use hadal_types::{BlockId, mix, unmix};
use std::cell::RefCell;

/// The lengths of a replica's files, with `None` for a missing file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lengths {
    pub(crate) data: Option<u64>,
    pub(crate) meta: Option<u64>,
}

impl Lengths {
    fn encode(self) -> [u64; 2] {
        [self.data, self.meta].map(|length| length.map_or(0, |length| length + 1))
    }

    fn decode(mut fields: Fields<'_>) -> Self {
        let mut next = || fields.read::<u64>()?.checked_sub(1);
        Self {
            data: next(),
            meta: next(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Listing {
    blocks: PackedTable,
    /// The entries that are not named after a live replica, sorted by name.
    pub(crate) others: Vec<DirEntry>,
}

impl Listing {
    /// Lists the entries that `wanted` accepts. It receives the block ID of a live replica's file,
    /// and `None` for any other entry. The lengths of the replicas in `known` are taken from there,
    /// because asking the file system can cost a seek per file.
    pub(crate) async fn read<D: Disk>(
        volume: &Volume<D>,
        wanted: impl Fn(Option<BlockId>) -> bool,
        known: &IdleTable,
    ) -> Result<Self, StoreError> {
        let listing = RefCell::new(Self::default());
        let needs_length = |name: &str| {
            let Some((id, is_meta)) = parse_name(name) else {
                return wanted(None);
            };
            let Some(IdleLocation::File(_, file)) = known.get(id).map(|it| it.location) else {
                return wanted(Some(id));
            };
            let length = if is_meta {
                file.meta_length
            } else {
                file.data_length
            };
            listing.borrow_mut().insert(id, is_meta, length);
            false
        };
        let add = |entry: DirEntry| match parse_name(&entry.name).filter(|_| !entry.is_dir) {
            Some((id, is_meta)) => listing.borrow_mut().insert(id, is_meta, entry.length),
            None => listing.borrow_mut().others.push(entry),
        };
        let dir = volume.replicas_dir();
        volume.check(volume.disk.visit_dir(&dir, needs_length, add).await)?;
        let mut listing = listing.into_inner();
        listing.others.sort();
        Ok(listing)
    }

    fn insert(&mut self, id: BlockId, is_meta: bool, length: u64) {
        let mut lengths = self.lengths(id);
        if is_meta {
            lengths.meta = Some(length);
        } else {
            lengths.data = Some(length);
        }
        self.blocks.insert(mix(id), lengths.encode());
    }

    pub(crate) fn lengths(&self, id: BlockId) -> Lengths {
        self.blocks
            .get(mix(id))
            .map(Lengths::decode)
            .unwrap_or_default()
    }

    pub(crate) fn remove(&mut self, id: BlockId) {
        self.blocks.remove(mix(id));
    }

    fn blocks(&self) -> impl Iterator<Item = (BlockId, Lengths)> {
        self.blocks
            .iter_from(0)
            .map(|(key, fields)| (unmix(key), Lengths::decode(fields)))
    }

    /// Iterates over the data files of live replicas, with their lengths.
    pub(crate) fn data_files(&self) -> impl Iterator<Item = (BlockId, u64)> {
        self.blocks()
            .filter_map(|(id, lengths)| Some((id, lengths.data?)))
    }

    /// Returns the names of live replicas' files whose partner is missing.
    pub(crate) fn unpaired(&self) -> Vec<String> {
        self.blocks()
            .filter_map(|(id, lengths)| match (lengths.data, lengths.meta) {
                (Some(_), None) => Some(id.to_string()),
                (None, Some(_)) => Some(format!("{id}{META_SUFFIX}")),
                _ => None,
            })
            .collect()
    }
}

/// Returns the block ID in the name of a live replica's file, and whether it is the meta file.
pub(crate) fn parse_name(name: &str) -> Option<(BlockId, bool)> {
    let data_name = name.strip_suffix(META_SUFFIX);
    let id = parse_block_name(data_name.unwrap_or(name))?;
    Some((id, data_name.is_some()))
}
