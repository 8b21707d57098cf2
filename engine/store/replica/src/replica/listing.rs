//! A listing of a volume's `replicas` directory that stays small with millions of files.

use super::names::META_SUFFIX;
use crate::StoreError;
use crate::layout::packed::{Fields, PackedTable};
use crate::volume::Volume;
use hadal_env::{DirEntry, Disk};
use hadal_types::{BlockId, mix, unmix};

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
    /// and `None` for any other entry.
    pub(crate) async fn read<D: Disk>(
        volume: &Volume<D>,
        wanted: impl Fn(Option<BlockId>) -> bool,
    ) -> Result<Self, StoreError> {
        let mut listing = Self::default();
        let add = |entry: DirEntry| {
            let data_name = entry.name.strip_suffix(META_SUFFIX);
            let is_meta = data_name.is_some();
            match parse_block_id(data_name.unwrap_or(&entry.name)).filter(|_| !entry.is_dir) {
                id if !wanted(id) => {}
                None => listing.others.push(entry),
                Some(id) => {
                    let mut lengths = listing.lengths(id);
                    if is_meta {
                        lengths.meta = Some(entry.length);
                    } else {
                        lengths.data = Some(entry.length);
                    }
                    listing.blocks.insert(mix(id), lengths.encode());
                }
            }
        };
        volume.check(volume.disk.visit_dir(&volume.replicas_dir(), add).await)?;
        listing.others.sort();
        Ok(listing)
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

/// Parses the block ID from the name of a data file.
fn parse_block_id(name: &str) -> Option<BlockId> {
    let id = BlockId::from_signed(name.strip_prefix("blk_")?.parse().ok()?);
    (name == id.to_string()).then_some(id)
}
