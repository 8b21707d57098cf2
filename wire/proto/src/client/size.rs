//! Estimates how much memory a response takes.

use super::{
    FileStatus, Listing, LocatedBlock, LocatedBlocks, PackedListing, PathListing, ReplicaTarget,
    Response,
};

/// The allocation for a name of ordinary length.
const NAME_BYTES: usize = 24;
/// Tokens are signed only when the response is sent.
const TOKEN_BYTES: usize = 128;
/// An item of a list whose strings are not worth adding up.
const ITEM_BYTES: usize = 512;
/// A page that has a fixed limit, in a rarely used call.
const PAGE_BYTES: usize = 256 << 10;

fn sum<T>(items: &[T], heap_bytes: impl Fn(&T) -> usize) -> usize {
    size_of_val(items) + items.iter().map(heap_bytes).sum::<usize>()
}

fn block_bytes(block: &LocatedBlock) -> usize {
    let members = block.group.as_ref().map_or(0, |it| it.members.len());
    TOKEN_BYTES + (block.locations.len() + members) * (size_of::<ReplicaTarget>() + 3 * NAME_BYTES)
}

fn file_bytes(file: &LocatedBlocks) -> usize {
    size_of::<LocatedBlocks>() + sum(&file.blocks, block_bytes)
}

fn status_bytes(status: &FileStatus) -> usize {
    status.name.len() + 2 * NAME_BYTES + status.locations.as_deref().map_or(0, file_bytes)
}

fn listing_bytes(listing: &Listing) -> usize {
    sum(&listing.entries, status_bytes)
}

/// Counts every entry in full, because encoding the page repeats what a run shares.
fn packed_bytes(listing: &PackedListing) -> usize {
    let in_tails = listing.count() - listing.heads.entries.len();
    listing_bytes(&listing.heads)
        + in_tails * (size_of::<FileStatus>() + 2 * NAME_BYTES)
        + listing.tails.name_bytes()
}

impl Response {
    /// Roughly how many bytes the response has allocated, or 0 for a kind that is always small.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        match self {
            Self::FileInfo { status } => status.as_ref().map_or(0, status_bytes),
            Self::Object { status, .. } => status_bytes(status),
            Self::Locations { locations } => file_bytes(locations),
            Self::Listing { listing } => listing.as_ref().map_or(0, packed_bytes),
            Self::BatchedListing { listings, .. } => sum(listings, |path| match path {
                PathListing::Listed { listing } => listing_bytes(listing),
                PathListing::Failed { fault } => fault.message.len(),
            }),
            Self::Keys { listing } => sum(&listing.entries, |it| {
                it.key.len() + it.status.as_ref().map_or(0, status_bytes)
            }),
            Self::XAttrs { xattrs } => sum(xattrs, |it| it.name.len() + it.value.len()),
            Self::SnapshotDiff { page } => sum(&page.entries, |it| it.path.len()),
            Self::OpenFiles { files, .. } => sum(files, |it| it.path.len()),
            Self::CorruptFiles { paths, .. } => sum(paths, |it| it.len()),
            Self::Snapshots { snapshots } => snapshots.len() * ITEM_BYTES,
            Self::SnapshottableDirectories { directories } => directories.len() * ITEM_BYTES,
            Self::Uploads { uploads, .. } => uploads.len() * ITEM_BYTES,
            Self::Buckets { buckets, .. } => buckets.len() * ITEM_BYTES,
            Self::AccessKeys { keys, .. } => keys.len() * ITEM_BYTES,
            Self::EncryptionZones { zones, .. } => zones.len() * ITEM_BYTES,
            Self::Parts { .. }
            | Self::Events { .. }
            | Self::SpaceUsage { .. }
            | Self::Conversion { .. }
            | Self::ImportStatus { .. }
            | Self::ImportedFiles { .. }
            | Self::RollbackLosses { .. } => PAGE_BYTES,
            _ => 0,
        }
    }
}
