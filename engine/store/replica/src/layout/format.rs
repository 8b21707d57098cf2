//! The store's three on-disk record types. All are little-endian and end in a CRC32C. Each record
//! also includes its block ID, so that misdirected writes are detected.

use super::geometry::{Geometry, PAGE, SLOT_FIXED};
use hadal_types::{
    Block, BlockId, CrcType, GenerationStamp, StorageUuid, TxId, WriterCrc, chunk_salt,
};
use store_record::checksum::{crc32c, crc32c_append};
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout};

const VERSION: u32 = 1;
const FILE_MAGIC: [u8; 8] = *b"HADALREP";
const TAIL_MAGIC: [u8; 8] = *b"HADALTAI";
const SLOT_MAGIC: [u8; 8] = *b"HADALSLT";
/// The size of a file header. It is one sector, so it is written atomically.
pub(crate) const FILE_HEADER: usize = 512;
/// The offset of the checksums in a tail record.
const TAIL_FIXED: usize = size_of::<TailLayout>();
const _: () =
    assert!(size_of::<FileLayout>() == FILE_HEADER && size_of::<SlotLayout>() == SLOT_FIXED);

/// A replica's state as stored on disk. An RBW replica becomes RWR after a restart. RUR is never
/// stored. As in HDFS, if a restart interrupts a recovery, the primary DataNode starts the recovery
/// again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StoredState {
    Rbw,
    Temporary,
    Finalized,
}

impl StoredState {
    const fn code(self) -> u8 {
        match self {
            Self::Rbw => 1,
            Self::Temporary => 2,
            Self::Finalized => 3,
        }
    }

    const fn parse(code: u8) -> Option<Self> {
        match code {
            1 => Some(Self::Rbw),
            2 => Some(Self::Temporary),
            3 => Some(Self::Finalized),
            _ => None,
        }
    }
}

/// The on-disk layout of a [`FileHeader`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct FileLayout {
    magic: [u8; 8],
    version: U32,
    state: u8,
    settled: u8,
    writer_crc_type: u8,
    reserved_0: u8,
    id: U64,
    stamp: U64,
    length: U64,
    synced_length: U64,
    sequence: U64,
    tail_sequence: U64,
    bytes_per_checksum: U32,
    group_bytes: U32,
    storage: U128,
    tail_floor: U64,
    reserved_1: [u8; 16],
    writer_crc_chunk: U32,
    reserved_2: [u8; 392],
    crc: U32,
}

/// The on-disk layout of a [`TailRecord`], excluding its checksums.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct TailLayout {
    magic: [u8; 8],
    version: U32,
    bytes: U32,
    id: U64,
    unit: U64,
    sequence: U64,
    synced_length: U64,
    checksums_crc: U32,
    reserved: [u8; 8],
    crc: U32,
}

/// The on-disk layout of a [`SlotHeader`], excluding its checksums.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct SlotLayout {
    magic: [u8; 8],
    version: U32,
    state: u8,
    reserved_0: u8,
    writer_crc_type: u8,
    reserved_1: u8,
    id: U64,
    stamp: U64,
    length: U64,
    synced_length: U64,
    sequence: U64,
    synced_sequence: U64,
    bytes_per_checksum: U32,
    reserved_2: U32,
    checksums_crc: U32,
    extent: U32,
    class: U32,
    slot: U32,
    storage: U128,
    upgrade: U64,
    writer_crc_chunk: U32,
    reserved_3: [u8; 8],
    crc: U32,
}

/// Computes the value of `crc`, the last field of each layout.
fn layout_crc(layout: &(impl IntoBytes + Immutable)) -> U32 {
    let (fields, _) = layout
        .as_bytes()
        .split_last_chunk::<4>()
        .expect("every layout ends with its CRC");
    crc32c(fields).into()
}

/// Encodes the checksum type and chunk size, or zeros if the writer did not choose any.
pub(crate) fn encode_writer_crc(settings: Option<WriterCrc>) -> (u8, U32) {
    let Some(settings) = settings else {
        return (0, U32::ZERO);
    };
    let crc_type = match settings.crc_type {
        CrcType::Crc32 => 1,
        CrcType::Crc32c => 2,
        CrcType::Null => 3,
    };
    (crc_type, settings.bytes_per_crc.into())
}

/// Decodes the writer's checksum settings. An unknown type is treated as if the writer had not
/// chosen one, which affects only the file checksum and not the data.
pub(crate) fn decode_writer_crc(crc_type: u8, chunk: U32) -> Option<WriterCrc> {
    let crc_type = match crc_type {
        1 => CrcType::Crc32,
        2 => CrcType::Crc32c,
        3 => CrcType::Null,
        _ => return None,
    };
    Some(WriterCrc {
        crc_type,
        bytes_per_crc: chunk.get(),
    })
}

/// The result of reading a location that may hold a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Found<T> {
    /// All zeros, so nothing was written here.
    Empty,
    /// Not a valid record. Holds the block and sequence number if those fields are intact.
    Damaged(Option<(Block, u64)>),
    /// A valid record.
    Valid(T),
}

/// The header of a replica's meta file. It is one 512-byte sector, and successive versions
/// alternate between two pages. The valid copy with the higher sequence number wins.
///
/// * `length` is exact for a FINALIZED replica and 0 otherwise.
/// * `synced_length` is the length that was known to be durable when the header was written.
/// * `tail_sequence` identifies a FINALIZED replica's tail record, or is 0 if there is none.
/// * `tail_floor` is the lowest sequence number that a valid tail record can have. It invalidates
///   tail records that were written before a truncation.
/// * `settled` is written only after the flush that makes a FINALIZED replica's data durable. If
///   the flag is not set, the data is verified at the next startup. This lets finalization use a
///   single flush instead of one for the data and another for the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FileHeader {
    pub(crate) state: StoredState,
    pub(crate) settled: bool,
    pub(crate) id: BlockId,
    pub(crate) stamp: GenerationStamp,
    pub(crate) length: u64,
    pub(crate) synced_length: u64,
    pub(crate) sequence: u64,
    pub(crate) tail_sequence: u64,
    pub(crate) tail_floor: u64,
    pub(crate) bytes_per_checksum: u32,
    pub(crate) writer_crc: Option<WriterCrc>,
    pub(crate) group_bytes: u32,
    pub(crate) storage: StorageUuid,
}

/// Returns the newest valid header in the header pages of a meta file.
pub(crate) fn newest_header(pages: &[u8]) -> Option<FileHeader> {
    pages
        .chunks(PAGE)
        .filter_map(|page| match FileHeader::decode(page.get(..FILE_HEADER)?) {
            Found::Valid(header) => Some(header),
            Found::Empty | Found::Damaged(_) => None,
        })
        .max_by_key(|header| header.sequence)
}

impl FileHeader {
    pub(crate) fn encode(&self, sector: &mut [u8]) {
        let (writer_crc_type, writer_crc_chunk) = encode_writer_crc(self.writer_crc);
        let mut layout = FileLayout {
            magic: FILE_MAGIC,
            version: VERSION.into(),
            state: self.state.code(),
            settled: self.settled.into(),
            writer_crc_type,
            id: self.id.0.into(),
            stamp: self.stamp.0.into(),
            length: self.length.into(),
            synced_length: self.synced_length.into(),
            sequence: self.sequence.into(),
            tail_sequence: self.tail_sequence.into(),
            bytes_per_checksum: self.bytes_per_checksum.into(),
            group_bytes: self.group_bytes.into(),
            storage: self.storage.0.into(),
            tail_floor: self.tail_floor.into(),
            writer_crc_chunk,
            ..FileLayout::new_zeroed()
        };
        layout.crc = layout_crc(&layout);
        layout
            .write_to_prefix(sector)
            .expect("the buffer holds a whole sector");
    }

    pub(crate) fn decode(sector: &[u8]) -> Found<Self> {
        let (layout, _) =
            FileLayout::ref_from_prefix(sector).expect("the buffer holds a whole sector");
        if layout.as_bytes() == [0; FILE_HEADER] {
            return Found::Empty;
        }
        let is_valid = layout.crc == layout_crc(layout)
            && layout.magic == FILE_MAGIC
            && layout.version == VERSION;
        let (Some(state), true) = (StoredState::parse(layout.state), is_valid) else {
            return Found::Damaged(None);
        };
        Found::Valid(Self {
            state,
            settled: layout.settled == 1,
            id: BlockId(layout.id.get()),
            stamp: GenerationStamp(layout.stamp.get()),
            length: layout.length.get(),
            synced_length: layout.synced_length.get(),
            sequence: layout.sequence.get(),
            tail_sequence: layout.tail_sequence.get(),
            tail_floor: layout.tail_floor.get(),
            bytes_per_checksum: layout.bytes_per_checksum.get(),
            writer_crc: decode_writer_crc(layout.writer_crc_type, layout.writer_crc_chunk),
            group_bytes: layout.group_bytes.get(),
            storage: StorageUuid(layout.storage.get()),
        })
    }
}

/// A replica's incomplete last unit and its checksums, stored as one page followed by the unit's
/// data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TailRecord {
    pub(crate) id: BlockId,
    /// Index of the unit in the block.
    pub(crate) unit: u64,
    /// The number of bytes in the unit.
    pub(crate) bytes: u32,
    pub(crate) sequence: u64,
    /// The length that was known to be durable when this record was written.
    pub(crate) synced_length: u64,
    /// CRC32C per chunk, without the salt.
    pub(crate) checksums: Vec<u32>,
}

impl TailRecord {
    pub(crate) fn encode(&self, geometry: &Geometry, page: &mut [u8]) {
        page.fill(0);
        let (fixed, checksums) = page.split_at_mut(TAIL_FIXED);
        let first = self.unit * geometry.chunks(geometry.unit) as u64;
        encode_checksums(self.id, first, &self.checksums, checksums);
        let mut layout = TailLayout {
            magic: TAIL_MAGIC,
            version: VERSION.into(),
            bytes: self.bytes.into(),
            id: self.id.0.into(),
            unit: self.unit.into(),
            sequence: self.sequence.into(),
            synced_length: self.synced_length.into(),
            checksums_crc: crc32c(&checksums[..self.checksums.len() * 4]).into(),
            ..TailLayout::new_zeroed()
        };
        layout.crc = layout_crc(&layout);
        fixed.copy_from_slice(layout.as_bytes());
    }

    /// Decodes the page. The caller must verify the data that follows it.
    pub(crate) fn decode(geometry: &Geometry, page: &[u8]) -> Option<Self> {
        let (layout, checksums) = TailLayout::ref_from_prefix(page).ok()?;
        if layout.crc != layout_crc(layout)
            || layout.magic != TAIL_MAGIC
            || layout.version != VERSION
        {
            return None;
        }
        let (bytes, id, unit) = (
            layout.bytes.get(),
            BlockId(layout.id.get()),
            layout.unit.get(),
        );
        if bytes == 0 || bytes as usize >= geometry.unit {
            return None;
        }
        let count = geometry.chunks(bytes as usize);
        if layout.checksums_crc != crc32c(&checksums[..count * 4]) {
            return None;
        }
        let first = unit.checked_mul(geometry.chunks(geometry.unit) as u64)?;
        Some(Self {
            id,
            unit,
            bytes,
            sequence: layout.sequence.get(),
            synced_length: layout.synced_length.get(),
            checksums: decode_checksums(id, first, count, checksums),
        })
    }
}

/// A slot's header: 128 bytes, followed by the checksums (one salted u32 each). An all-zero header
/// marks a free slot.
///
/// A slot is written only once, with its header and data in a single write. Any change writes a new
/// slot and then frees the old one.
///
/// * `upgrade` identifies the upgrade during which a deleted replica was moved to the trash, or is
///   0 for a live replica (see `store::trash`). It is the only field that is ever changed in place.
/// * `sequence` increases with each write to the volume. If a block has two slots, the one with the
///   higher sequence number wins, provided that it is intact.
/// * `synced_sequence` records that every slot up to that sequence number was durable when this
///   slot was written. At startup, the store finds the highest `synced_sequence` on the volume.
///   Only slots written after that point can have been torn by a crash, so only their data is
///   verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SlotHeader {
    pub(crate) state: StoredState,
    pub(crate) id: BlockId,
    pub(crate) stamp: GenerationStamp,
    pub(crate) length: u64,
    pub(crate) synced_length: u64,
    pub(crate) sequence: u64,
    pub(crate) synced_sequence: u64,
    pub(crate) bytes_per_checksum: u32,
    pub(crate) writer_crc: Option<WriterCrc>,
    pub(crate) upgrade: Option<TxId>,
    pub(crate) slot_location: SlotLocation,
    /// CRC32C per chunk, without the salt.
    pub(crate) checksums: Vec<u32>,
}

/// A slot's location.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlotLocation {
    pub(crate) storage: StorageUuid,
    pub(crate) class: u8,
    pub(crate) extent: u32,
    pub(crate) slot: u32,
}

fn encode_upgrade(upgrade: Option<TxId>) -> U64 {
    upgrade.map_or(0, |upgrade| upgrade.0).into()
}

impl SlotHeader {
    pub(crate) fn encode(&self, out: &mut [u8]) {
        out.fill(0);
        let (fixed, checksums) = out.split_at_mut(SLOT_FIXED);
        encode_checksums(self.id, 0, &self.checksums, checksums);
        let (writer_crc_type, writer_crc_chunk) = encode_writer_crc(self.writer_crc);
        let mut layout = SlotLayout {
            magic: SLOT_MAGIC,
            version: VERSION.into(),
            state: self.state.code(),
            writer_crc_type,
            id: self.id.0.into(),
            stamp: self.stamp.0.into(),
            length: self.length.into(),
            synced_length: self.synced_length.into(),
            sequence: self.sequence.into(),
            synced_sequence: self.synced_sequence.into(),
            bytes_per_checksum: self.bytes_per_checksum.into(),
            checksums_crc: crc32c(&checksums[..self.checksums.len() * 4]).into(),
            extent: self.slot_location.extent.into(),
            class: u32::from(self.slot_location.class).into(),
            slot: self.slot_location.slot.into(),
            storage: self.slot_location.storage.0.into(),
            upgrade: encode_upgrade(self.upgrade),
            writer_crc_chunk,
            ..SlotLayout::new_zeroed()
        };
        layout.crc = layout_crc(&layout);
        fixed.copy_from_slice(layout.as_bytes());
    }

    pub(crate) fn block(&self) -> Block {
        Block {
            id: self.id,
            generation_stamp: self.stamp,
            length: self.length,
        }
    }

    /// Marks the slot as being in the trash for `upgrade`, or clears the mark if `upgrade` is
    /// `None`. If the header is corrupt, leaves it unchanged and returns `false`.
    pub(crate) fn set_upgrade(header: &mut [u8], upgrade: Option<TxId>) -> bool {
        Self::amend(header, |layout| layout.upgrade = encode_upgrade(upgrade))
    }

    /// Changes an encoded header to say that all of the slot's data is durable. Only its first sector
    /// changes. Returns `false` if the header is corrupt.
    pub(crate) fn set_synced(header: &mut [u8]) -> bool {
        Self::amend(header, |layout| layout.synced_length = layout.length)
    }

    /// Applies `change` to an encoded header and renews its CRC, unless the header is corrupt.
    fn amend(header: &mut [u8], change: impl FnOnce(&mut SlotLayout)) -> bool {
        let (layout, _) =
            SlotLayout::mut_from_prefix(header).expect("the buffer holds a whole slot header");
        let is_valid = layout.crc == layout_crc(layout);
        if is_valid {
            change(layout);
            layout.crc = layout_crc(layout);
        }
        is_valid
    }

    /// Decodes the header of the slot at `slot_location`. `header` must contain the entire header.
    pub(crate) fn decode(slot_location: SlotLocation, header: &[u8]) -> Found<Self> {
        let (layout, checksums) =
            SlotLayout::ref_from_prefix(header).expect("the buffer holds a whole slot header");
        if layout.as_bytes() == [0; SLOT_FIXED] {
            return Found::Empty;
        }
        let stored_location = SlotLocation {
            storage: StorageUuid(layout.storage.get()),
            class: u8::try_from(layout.class.get()).unwrap_or(u8::MAX),
            extent: layout.extent.get(),
            slot: layout.slot.get(),
        };
        let is_valid = layout.crc == layout_crc(layout)
            && layout.magic == SLOT_MAGIC
            && layout.version == VERSION
            && stored_location == slot_location;
        let (Some(state), true) = (StoredState::parse(layout.state), is_valid) else {
            return Found::Damaged(None);
        };
        let block = Block {
            id: BlockId(layout.id.get()),
            generation_stamp: GenerationStamp(layout.stamp.get()),
            length: layout.length.get(),
        };
        let damaged = Found::Damaged(Some((block, layout.sequence.get())));
        let chunk = layout.bytes_per_checksum.get();
        if chunk == 0 || block.length.div_ceil(chunk.into()) > checksums.len() as u64 / 4 {
            return damaged;
        }
        let count = block.length.div_ceil(chunk.into()) as usize;
        if layout.checksums_crc != crc32c(&checksums[..count * 4]) {
            return damaged;
        }
        Found::Valid(Self {
            state,
            id: block.id,
            stamp: block.generation_stamp,
            length: block.length,
            synced_length: layout.synced_length.get(),
            sequence: layout.sequence.get(),
            synced_sequence: layout.synced_sequence.get(),
            bytes_per_checksum: chunk,
            writer_crc: decode_writer_crc(layout.writer_crc_type, layout.writer_crc_chunk),
            upgrade: Some(TxId(layout.upgrade.get())).filter(|upgrade| upgrade.0 > 0),
            slot_location,
            checksums: decode_checksums(block.id, 0, count, checksums),
        })
    }
}

/// Salts and encodes the checksums of the chunks starting at `first`.
pub(crate) fn encode_checksums(id: BlockId, first: u64, checksums: &[u32], out: &mut [u8]) {
    let (stored, _) = <[U32]>::mut_from_prefix_with_elems(out, checksums.len())
        .expect("the buffer has room for the checksums");
    for ((stored, crc), chunk) in stored.iter_mut().zip(checksums).zip(first..) {
        stored.set(crc ^ chunk_salt(id, chunk));
    }
}

/// Encodes the heads of one block. Every flush encodes its group's head again, and most of that work
/// would go into the same salts.
#[derive(Default)]
pub(crate) struct HeadEncoder {
    /// The chunk that the first salt belongs to.
    first: u64,
    salts: Vec<u32>,
}

impl HeadEncoder {
    /// Like [`encode_checksums`], but also zeroes the rest of `head`.
    pub(crate) fn encode(&mut self, id: BlockId, first: u64, checksums: &[u32], head: &mut [u8]) {
        if std::mem::replace(&mut self.first, first) != first {
            self.salts.clear();
        }
        let missing = first + self.salts.len() as u64..first + checksums.len() as u64;
        self.salts
            .extend(missing.map(|chunk| chunk_salt(id, chunk)));
        debug_assert!(
            self.salts
                .first()
                .is_none_or(|it| *it == chunk_salt(id, first))
        );
        let (stored, rest) = head.split_at_mut(4 * checksums.len());
        let stored = stored.as_chunks_mut::<4>().0.iter_mut();
        for ((stored, crc), salt) in stored.zip(checksums).zip(&self.salts) {
            *stored = U32::new(crc ^ salt).to_bytes();
        }
        rest.fill(0);
    }
}

/// Decodes and unsalts `count` checksums, for the chunks starting at `first`.
pub(crate) fn decode_checksums(id: BlockId, first: u64, count: usize, bytes: &[u8]) -> Vec<u32> {
    let (stored, _) = <[U32]>::ref_from_prefix_with_elems(bytes, count)
        .expect("the buffer contains the checksums");
    let unsalted = |(stored, chunk): (&U32, u64)| stored.get() ^ chunk_salt(id, chunk);
    stored.iter().zip(first..).map(unsalted).collect()
}

/// Returns the length of the prefix of `data` that matches its checksums. The prefix consists of
/// whole chunks, except that the last chunk of `data` may be partial.
pub(crate) fn verified(chunk: usize, data: &[u8], checksums: &[u32]) -> usize {
    let mut done = 0;
    for (piece, crc) in data.chunks(chunk).zip(checksums) {
        if crc32c(piece) != *crc {
            break;
        }
        done += piece.len();
    }
    done
}

/// Returns a chunk's CRC32C after appending `appended`. `crc` is the checksum of the chunk's first
/// `prefix_len` bytes.
pub(crate) fn extend(crc: u32, prefix_len: usize, appended: &[u8]) -> u32 {
    if prefix_len == 0 {
        crc32c(appended)
    } else {
        crc32c_append(crc, appended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> FileHeader {
        FileHeader {
            state: StoredState::Finalized,
            settled: true,
            id: BlockId(7),
            stamp: GenerationStamp(1001),
            length: 1 << 33,
            synced_length: 5,
            sequence: 9,
            tail_sequence: 8,
            tail_floor: 2,
            bytes_per_checksum: 512,
            writer_crc: None,
            group_bytes: 1 << 20,
            storage: StorageUuid(3),
        }
    }

    const PLACE: SlotLocation = SlotLocation {
        storage: StorageUuid(1),
        class: 2,
        extent: 4,
        slot: 5,
    };

    /// Builds a slot header with the given checksums.
    fn slot(length: u64, bytes_per_checksum: u32, checksums: &[u32]) -> SlotHeader {
        SlotHeader {
            state: StoredState::Rbw,
            id: BlockId(1),
            stamp: GenerationStamp(2),
            length,
            synced_length: 0,
            sequence: 6,
            synced_sequence: 4,
            bytes_per_checksum,
            writer_crc: None,
            upgrade: None,
            slot_location: PLACE,
            checksums: checksums.to_vec(),
        }
    }

    fn tail() -> TailRecord {
        TailRecord {
            id: BlockId(9),
            unit: 3,
            bytes: 1500,
            sequence: 77,
            synced_length: 0,
            checksums: vec![1, 2, 3],
        }
    }

    /// This encoding must never change, because existing disks use it.
    #[test]
    fn file_header_encoding_is_stable() {
        let mut sector = [0xee; 512];
        header().encode(&mut sector);
        assert_eq!(FileHeader::decode(&sector), Found::Valid(header()));
        assert_eq!(&sector[..40], b"HADALREP\x01\0\0\0\x03\x01\0\0\x07\0\0\0\0\0\0\0\xe9\x03\0\0\0\0\0\0\0\0\0\0\x02\0\0\0");
        sector[8] = 2;
        assert_eq!(
            FileHeader::decode(&sector),
            Found::Damaged(None),
            "unknown version"
        );
        assert_eq!(FileHeader::decode(&[0; 512]), Found::Empty);
    }

    /// The encoding of tail records and slots must never change either. Their checksums are salted
    /// with the block ID and position.
    #[test]
    fn tail_and_slot_encodings_are_stable() {
        let hex =
            |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
        let mut page = vec![0xee; 4096];
        let geometry = Geometry::new(512, 1 << 20).unwrap();
        tail().encode(&geometry, &mut page);
        assert_eq!(
            hex(&page[..76]),
            "484144414c54414901000000dc050000090000000000000003000000000000004d0000000000000000000000\
             00000000d06d3f3f0000000000000000358d15ca3f4ee0c681f6a0874ebe931a"
        );
        let slot = SlotHeader {
            upgrade: Some(TxId(8)),
            ..slot(1000, 512, &[5, 6])
        };
        slot.encode(&mut page);
        assert_eq!(
            hex(&page[..136]),
            "484144414c534c54010000000100000001000000000000000200000000000000e80300000000000000000000\
             00000000060000000000000004000000000000000002000000000000d6f32e81040000000200000005000000\
             010000000000000000000000000000000800000000000000000000000000000000000000fe7d3c29bd9e16ab\
             0b50154b"
        );
    }

    /// Flipping any single bit of a header or tail page never yields a different valid record.
    #[test]
    fn every_flipped_header_bit_is_detected() {
        let mut sector = [0; 512];
        header().encode(&mut sector);
        for bit in 0..512 * 8 {
            sector[bit / 8] ^= 1 << (bit % 8);
            assert!(
                !matches!(FileHeader::decode(&sector), Found::Valid(_)),
                "flipping bit {bit} of the file header went undetected"
            );
            sector[bit / 8] ^= 1 << (bit % 8);
        }
        let geometry = Geometry::new(512, 1 << 20).unwrap();
        let record = tail();
        let mut page = vec![0; 4096];
        record.encode(&geometry, &mut page);
        assert_eq!(TailRecord::decode(&geometry, &page), Some(record.clone()));
        for bit in 0..4096 * 8 {
            page[bit / 8] ^= 1 << (bit % 8);
            let read = TailRecord::decode(&geometry, &page);
            assert!(
                read.is_none() || read == Some(record.clone()),
                "flipping bit {bit} produced a different valid tail record"
            );
            page[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn misplaced_slot_header_is_corrupt() {
        let slot = slot(9000, 4096, &[5, 6, 7]);
        let mut bytes = vec![1; 4096];
        slot.encode(&mut bytes);
        assert_eq!(SlotHeader::decode(PLACE, &bytes), Found::Valid(slot));
        assert_eq!(
            SlotHeader::decode(SlotLocation { slot: 6, ..PLACE }, &bytes),
            Found::Damaged(None)
        );
        bytes[SLOT_FIXED] ^= 1;
        let block = Block {
            id: BlockId(1),
            generation_stamp: GenerationStamp(2),
            length: 9000,
        };
        assert_eq!(
            SlotHeader::decode(PLACE, &bytes),
            Found::Damaged(Some((block, 6)))
        );
    }

    /// A sector written by buggy code can have valid checksums and still contain arbitrary values.
    /// Decoding it must not panic.
    #[test]
    fn random_fields_with_valid_checksums_do_not_panic() {
        let mut rng = test_support::Rng::new(1);
        let mut next = || rng.next_u64();
        let geometry = Geometry::new(512, 1 << 20).unwrap();
        let slot = slot(1000, 512, &[5, 6]);
        let tail = tail();
        let (mut valid, mut rejected) = (0, 0);
        for _ in 0..60_000 {
            let (mut sector, mut page, mut bytes) = ([0; 512], vec![0; 4096], vec![0; 4096]);
            header().encode(&mut sector);
            tail.encode(&geometry, &mut page);
            slot.encode(&mut bytes);
            for _ in 0..1 + next() % 3 {
                // Corrupt only the fixed fields between each record's magic number and its
                // checksum.
                let value = [0, 1, 0x7f, 0xff, next() as u8][(next() % 5) as usize];
                sector[12 + (next() % 90) as usize] = value;
                page[8 + (next() % 40) as usize] = value;
                bytes[12 + (next() % 60) as usize] = value;
            }
            let crc = crc32c(&sector[..508]);
            sector[508..][..4].copy_from_slice(&crc.to_le_bytes());
            let crc = crc32c(&page[..60]);
            page[60..][..4].copy_from_slice(&crc.to_le_bytes());
            let crc = crc32c(&bytes[..124]);
            bytes[124..][..4].copy_from_slice(&crc.to_le_bytes());
            for read in [
                matches!(FileHeader::decode(&sector), Found::Valid(_)),
                TailRecord::decode(&geometry, &page).is_some(),
                matches!(SlotHeader::decode(PLACE, &bytes), Found::Valid(_)),
            ] {
                valid += u32::from(read);
                rejected += u32::from(!read);
            }
        }
        assert!(valid > 1000 && rejected > 1000, "{valid} {rejected}");
    }
}
