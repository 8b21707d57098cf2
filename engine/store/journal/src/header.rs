//! The segment header, and the names of journal files.

use crate::Digest;
use hadal_env::{ALIGN, Disk, DiskError, File};
use hadal_types::{Epoch, FormatVersion, TxId};
use store_record::block;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// The size of the header block, which is also the offset of the first record.
pub(crate) const HEADER_LEN: usize = ALIGN;
const MAGIC: [u8; 8] = *b"HADALEDT";

/// The on-disk fields of a [`SegmentHeader`], stored in a [`block`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct HeaderLayout {
    namespace_id: U64,
    first: U64,
    writer_epoch: U64,
    digest_before: Digest,
    initial_length: U64,
}

/// The first block of a segment.
///
/// All fields fit in the first 512 bytes, so the header cannot be torn. A segment's file is renamed
/// into place only after the header is durable, so a bad header in an `edits_` file always means
/// corruption, never a crash during creation. The digest lets a node serve and check a segment
/// without having the preceding segments. The file grows in fixed steps, starting from the initial
/// length (see [`crate::Options`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentHeader {
    /// The format version that the segment was started with. Each edit also has its own version.
    pub version: FormatVersion,
    /// The namespace that the segment belongs to.
    pub namespace_id: u64,
    /// First txid of the segment.
    pub first: TxId,
    /// The epoch of the writer that started the segment. Recovered records in the segment may have
    /// older epochs.
    pub writer_epoch: Epoch,
    /// Running digest before the first record.
    pub digest_before: Digest,
    /// File length at creation, in bytes.
    pub initial_length: u64,
}

impl SegmentHeader {
    /// Writes the header to the start of `file`, and syncs the file.
    pub(crate) async fn write<D: Disk>(&self, disk: &D, file: &D::File) -> Result<(), DiskError> {
        let mut buf = disk.buf(HEADER_LEN).await;
        self.encode(buf.as_mut());
        file.write_at(buf, 0..HEADER_LEN, 0).await.0?;
        file.sync_data().await
    }

    pub(crate) fn encode(&self, out: &mut [u8]) {
        let fields = HeaderLayout {
            namespace_id: self.namespace_id.into(),
            first: self.first.0.into(),
            writer_epoch: self.writer_epoch.0.into(),
            digest_before: self.digest_before,
            initial_length: self.initial_length.into(),
        };
        block::write(out, MAGIC, self.version.0.into(), &fields, &[]);
    }

    /// Decodes a header, or returns `None` if the block is not a valid one.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, fields, _) = block::read::<HeaderLayout>(bytes, MAGIC)?;
        Some(Self {
            version: FormatVersion(version.try_into().ok()?),
            namespace_id: fields.namespace_id.get(),
            first: TxId(fields.first.get()),
            writer_epoch: Epoch(fields.writer_epoch.get()),
            digest_before: fields.digest_before,
            initial_length: fields.initial_length.get(),
        })
    }
}

/// The type of a file in the journal directory, as determined by its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Name {
    InProgress(TxId),
    Finalized(TxId, TxId),
    Copy(TxId),
    Retired,
    Temporary,
    Other,
}

impl Name {
    pub(crate) fn parse(name: &str) -> Self {
        let txid = |digits: &str| {
            let is_valid = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
            is_valid
                .then(|| digits.parse().ok().map(TxId))
                .flatten()
                .filter(|txid| txid.0 > 0)
        };
        if name.ends_with(".tmp") {
            // Other components may keep their own files in this directory.
            let is_journal_file = ["edits_", SPARE_NAME]
                .iter()
                .any(|prefix| name.starts_with(prefix));
            return if is_journal_file {
                Self::Temporary
            } else {
                Self::Other
            };
        }
        if let Some(number) = name.strip_prefix(RETIRED_PREFIX) {
            let is_journal_file = number.len() == 20 && number.bytes().all(|b| b.is_ascii_digit());
            return if is_journal_file {
                Self::Retired
            } else {
                Self::Other
            };
        }
        if let Some(first) = name.strip_prefix("edits_inprogress_") {
            return txid(first).map_or(Self::Other, Self::InProgress);
        }
        let Some(rest) = name.strip_prefix("edits_") else {
            return Self::Other;
        };
        if let Some(first) = rest.strip_suffix(".copy") {
            return txid(first).map_or(Self::Other, Self::Copy);
        }
        match rest
            .split_once('-')
            .map(|(first, last)| (txid(first), txid(last)))
        {
            Some((Some(first), Some(last))) if first <= last => Self::Finalized(first, last),
            _ => Self::Other,
        }
    }
}

pub(crate) fn in_progress_name(first: TxId) -> String {
    format!("edits_inprogress_{:020}", first.0)
}

pub(crate) fn finalized_name(first: TxId, last: TxId) -> String {
    format!("edits_{:020}-{:020}", first.0, last.0)
}

pub(crate) fn copy_name(first: TxId) -> String {
    format!("edits_{:020}.copy", first.0)
}

pub(crate) const SPARE_NAME: &str = "spare";

const RETIRED_PREFIX: &str = "retired_";

/// Returns the name for a file that is not part of the journal: either a purged segment or a spare
/// that is being prepared. `number` is a counter that restarts whenever the journal is opened.
pub(crate) fn retired_name(number: u64) -> String {
    format!("{RETIRED_PREFIX}{number:020}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guarantee: released on-disk formats never change, because existing disks use them. This is
    /// version 6.
    #[test]
    fn header_encoding_is_stable() {
        let header = SegmentHeader {
            version: FormatVersion::V6,
            namespace_id: 7,
            first: TxId(5),
            writer_epoch: Epoch(2),
            digest_before: [9; 16],
            initial_length: 8192,
        };
        let mut block = vec![0xee; HEADER_LEN];
        header.encode(&mut block);
        let hex: String = block[..64]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(
            hex,
            "484144414c454454060000005126980e07000000000000000500000000000000020000000000000009090909\
             0909090909090909090909090020000000000000"
        );
        assert!(block[64..].iter().all(|byte| *byte == 0));
        assert_eq!(SegmentHeader::decode(&block), Some(header));
    }

    #[test]
    fn file_names_round_trip() {
        let (a, b) = (TxId(3), TxId(u64::MAX));
        assert_eq!(Name::parse(&in_progress_name(b)), Name::InProgress(b));
        assert_eq!(Name::parse(&finalized_name(a, b)), Name::Finalized(a, b));
        assert_eq!(Name::parse(&copy_name(a)), Name::Copy(a));
        assert_eq!(
            Name::parse("edits_00000000000000000003.tmp"),
            Name::Temporary
        );
        assert_eq!(Name::parse(&retired_name(7)), Name::Retired);
        for unrecognized in [
            "promised.tmp",
            "retired_7",
            "edits_1-2",
            "edits_inprogress_",
            "spare",
            "edits_00000000000000000003-00000000000000000002",
            "edits_inprogress_+0000000000000000003",
        ] {
            assert_eq!(Name::parse(unrecognized), Name::Other, "{unrecognized}");
        }
    }
}
