//! On-disk layout of a replica. This module only computes offsets and does no I/O.

use crate::StoreError;
use hadal_types::WriterCrc;

/// Page size for direct I/O, in bytes.
pub(crate) const PAGE: usize = hadal_env::ALIGN;
/// Number of tail slots in a replica file: one for the durable tail, one for the last flushed tail,
/// and one for the tail being written.
pub(crate) const TAIL_SLOTS: usize = 3;
const UNIT_MAX: usize = 128 << 10;
const CHUNKS_PER_UNIT_MAX: usize = 512;

pub(crate) const fn round_up(value: u64, multiple: u64) -> u64 {
    value.div_ceil(multiple) * multiple
}

/// Layout of a replica that has its own files. Byte `n` of the block is byte `n` of the data file.
/// The meta file holds everything else:
///
/// ```text
/// header A | header B | tail 0 | tail 1 | tail 2 | head of group 0 | head of group 1 | ...
/// page       page       page + unit each           `head` bytes each
/// ```
///
/// * A **unit** is the smallest size that is a multiple of both the chunk size and the page size.
///   With 512 or 4096 bytes per checksum, a unit is 4096 bytes. A unit in the data file is valid
///   only once it is complete. Acknowledged bytes in the data file are never overwritten with
///   different content.
/// * A **group** is about 1 MiB of data, transferred in a single read or write. Each group has a
///   **head** in the meta file, which holds the checksums of the group's chunks.
/// * The incomplete last unit is stored in a **tail record**, which holds both data and checksums.
///   A new record never overwrites the slot that holds the durable tail or the last flushed tail,
///   so a torn write never loses acknowledged bytes. The tail stays in its slot when the replica is
///   finalized, so appends and truncations never have to rewrite data. The data file of a FINALIZED
///   replica ends with a copy of the tail for other programs to read, but the store never relies on
///   that copy.
/// * A stored checksum is the CRC32C of its chunk, XORed with a salt derived from the block ID and
///   the chunk index. If a misdirected write puts data and checksums in the wrong block or at the
///   wrong offset, they fail verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Geometry {
    /// Bytes per checksum.
    pub bytes_per_checksum: usize,
    /// Size of a unit, in bytes.
    pub unit: usize,
    /// Bytes of data per group.
    pub group: usize,
    /// Size of a group's head, in bytes.
    pub head: usize,
    /// See [`crate::CreateSpec::writer_crc`]. Does not affect the layout.
    pub writer_crc: Option<WriterCrc>,
}

impl Geometry {
    /// Computes the layout for the given chunk size, with about `group_bytes` bytes of data per
    /// group and no writer CRC.
    pub fn new(bytes_per_checksum: u32, group_bytes: u32) -> Result<Self, StoreError> {
        let chunk = bytes_per_checksum as usize;
        if !(64..=65536).contains(&chunk) {
            return Err(StoreError::BadChunkSize(bytes_per_checksum));
        }
        let unit = chunk / gcd(chunk, PAGE) * PAGE;
        if unit > UNIT_MAX || unit / chunk > CHUNKS_PER_UNIT_MAX {
            return Err(StoreError::BadChunkSize(bytes_per_checksum));
        }
        let group = (group_bytes as usize / unit).max(1) * unit;
        let head = (group / chunk * 4).next_multiple_of(PAGE);
        Ok(Self {
            bytes_per_checksum: chunk,
            unit,
            group,
            head,
            writer_crc: None,
        })
    }

    /// Chooses the chunk size for data that Hadoop checksummed in chunks of `chunk` bytes: the same
    /// size if it aligns well with pages, and HDFS's default otherwise.
    #[must_use]
    pub fn stored_chunk(chunk: u32) -> u32 {
        if chunk.is_power_of_two() && (64..=65536).contains(&chunk) {
            chunk
        } else {
            512
        }
    }

    pub(crate) fn with_writer_crc(self, writer_crc: Option<WriterCrc>) -> Self {
        Self { writer_crc, ..self }
    }

    /// Offset of a tail slot in the meta file.
    #[must_use]
    pub fn tail_offset(&self, slot: u8) -> u64 {
        (2 * PAGE + usize::from(slot) * (PAGE + self.unit)) as u64
    }

    /// Offset of a group's head in the meta file.
    #[must_use]
    pub fn head_offset(&self, group: u64) -> u64 {
        (2 * PAGE + TAIL_SLOTS * (PAGE + self.unit)) as u64 + group * self.head as u64
    }

    /// Offset in the meta file of the checksum that covers byte `position` of a complete unit.
    pub(crate) fn checksum_offset(&self, position: u64) -> u64 {
        let (chunk, group) = (self.bytes_per_checksum as u64, self.group as u64);
        self.head_offset(position / group) + position % group / chunk * 4
    }

    /// Rounds `length` down to a whole number of units.
    #[must_use]
    pub fn whole(&self, length: u64) -> u64 {
        length / self.unit as u64 * self.unit as u64
    }

    /// Returns the size of the meta file for a replica of `length` bytes.
    #[must_use]
    pub fn meta_end(&self, length: u64) -> u64 {
        self.head_offset(self.whole(length).div_ceil(self.group as u64))
    }

    /// Returns the offset just past the last checksum in the meta file, for a replica of `length`
    /// bytes. After a crash during a write, a valid meta file can end anywhere between this offset
    /// and [`Self::meta_end`].
    pub(crate) fn checksums_end(&self, length: u64) -> u64 {
        let Some(last) = self.whole(length).checked_sub(1) else {
            return self.head_offset(0);
        };
        let group = self.group as u64;
        self.head_offset(last / group) + 4 * self.chunks((last % group) as usize + 1) as u64
    }

    /// Returns the number of chunks needed to hold `bytes` bytes.
    #[must_use]
    pub fn chunks(&self, bytes: usize) -> usize {
        bytes.div_ceil(self.bytes_per_checksum)
    }
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// Data capacity of each slot class, in bytes. The largest slot, including its header, fits in a 1
/// MiB buffer.
const CLASS_BYTES: [usize; 5] = [4 << 10, 16 << 10, 64 << 10, 256 << 10, 1008 << 10];
/// Size of the fixed part of a slot header, which precedes the checksums.
pub(crate) const SLOT_FIXED: usize = 128;

/// A slot size class. Each slot takes `header + data` bytes, and each class has its own extent
/// files.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct SlotClass(pub(crate) u8);

impl SlotClass {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..CLASS_BYTES.len() as u8).map(Self)
    }

    /// Data capacity of a slot, in bytes.
    pub(crate) fn data(self) -> usize {
        CLASS_BYTES[usize::from(self.0)]
    }

    /// Header size in bytes, with room for one checksum per 512 bytes of data.
    pub(crate) fn header(self) -> usize {
        (SLOT_FIXED + self.data() / 512 * 4).next_multiple_of(PAGE)
    }

    /// Total size of a slot, in bytes.
    pub(crate) fn slot(self) -> u64 {
        (self.header() + self.data()) as u64
    }

    /// Returns whether a replica with the given length and chunk size fits in a slot.
    pub(crate) fn fits(self, length: u64, bytes_per_checksum: usize) -> bool {
        length <= self.data() as u64
            && SLOT_FIXED + (length as usize).div_ceil(bytes_per_checksum) * 4 <= self.header()
    }

    /// Returns the smallest class that can hold a replica of `length` bytes, or `None` if that
    /// class would be larger than `small_bytes`.
    pub(crate) fn for_length(
        length: u64,
        bytes_per_checksum: usize,
        small_bytes: usize,
    ) -> Option<Self> {
        Self::all()
            .filter(|class| class.data() <= small_bytes)
            .find(|class| class.fits(length, bytes_per_checksum))
    }

    /// Returns the number of bytes to reserve at the front of a gather buffer. A slot header, or a
    /// tail record and a group's head, are built in this space, so they need no second buffer.
    pub(crate) fn front(geometry: &Geometry, small_bytes: usize) -> usize {
        let header = Self::all()
            .filter(|class| class.data() <= small_bytes)
            .map(Self::header)
            .max()
            .unwrap_or(PAGE);
        header.max(PAGE + geometry.unit + geometry.head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layouts_are_aligned_and_do_not_overlap() {
        for (chunk, unit) in [
            (512, 4096),
            (4096, 4096),
            (400, 102_400),
            (65536, 65536),
            (64, 4096),
        ] {
            let g = Geometry::new(chunk, 1 << 20).unwrap();
            assert_eq!(g.unit, unit);
            assert_eq!(g.group % g.unit, 0);
            assert!(g.group <= 1 << 20 && g.head >= g.group / g.bytes_per_checksum * 4);
            assert!(g.tail_offset(2) + (PAGE + g.unit) as u64 <= g.head_offset(0));
            assert_eq!(g.meta_end(5), g.head_offset(0));
            assert_eq!(g.meta_end(g.unit as u64 * 3 + 5), g.head_offset(1));
            assert_eq!(g.meta_end(g.group as u64 + 5), g.head_offset(1));
        }
        for invalid in [0, 63, 68, 513, 65537, 1 << 30] {
            assert!(
                matches!(
                    Geometry::new(invalid, 1 << 20),
                    Err(StoreError::BadChunkSize(_))
                ),
                "{invalid}"
            );
        }
    }

    #[test]
    fn slot_class_must_fit_both_data_and_checksums() {
        assert_eq!(
            SlotClass::for_length(65536, 4096, 1 << 20),
            Some(SlotClass(2))
        );
        assert_eq!(
            SlotClass::for_length(65537, 4096, 1 << 20),
            Some(SlotClass(3))
        );
        assert_eq!(
            SlotClass::for_length(1008 << 10, 512, 1 << 20),
            Some(SlotClass(4))
        );
        assert_eq!(SlotClass::for_length(1008 << 10, 64, 1 << 20), None);
        assert_eq!(SlotClass::for_length(65537, 4096, 65536), None);
        assert_eq!(SlotClass::for_length(0, 4096, 4096), Some(SlotClass(0)));
    }

    #[test]
    fn default_buffers_fit_in_1_mib_size_class() {
        let options = crate::StoreOptions::default();
        // The front holds a whole unit, so unusually large chunks need the next size class.
        for (chunk, mib) in [(512, 1), (4096, 1), (8192, 1), (65536, 2)] {
            let geometry = Geometry::new(chunk, options.group_bytes).unwrap();
            let front = SlotClass::front(&geometry, options.small_bytes as usize);
            assert!(
                front + geometry.group <= mib << 20,
                "{chunk}: {front} + {}",
                geometry.group
            );
        }
    }
}
