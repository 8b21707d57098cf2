//! The contents of the restart index (see `volume::index`), and a reader for its predecessor.
//!
//! An entry's payload is two records. The first has the volume's sequence number as its key, and the
//! slot watermark as its only field. The second is the replica.
//!
//! Hadal 0.3.0 writes `replicas/del_index_<sequence>` when it shuts down. The first startup after an
//! upgrade reads and removes these files. They consist of independent frames of [`FRAME`] bytes,
//! with little-endian integers:
//!
//! ```text
//! CRC32C of the rest (4) | size of the records (4) | header record | replica records | zeros
//! ```
//!
//! See [`packed::encode`] for records, and [`IdleReplica::encode`] for a replica's fields. The
//! header has the key [`MAGIC`], and holds the storage UUID (high half first), the number in the
//! file's name, the volume's sequence number, and its slot watermark.

use crate::layout::packed;
use crate::replica::idle::IdleReplica;
use crate::volume::Volume;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::mix;
use std::path::PathBuf;
use store_record::checksum::crc32c;

const NAME_PREFIX: &str = "del_index_";
const MAGIC: u64 = u64::from_le_bytes(*b"HADALRX1");
const FRAME: usize = if cfg!(test) { 512 } else { 64 << 10 };

/// Returns the payload of a replica's entry. Startup skips the replica's headers, so the entry must
/// supply the sequence number and the watermark that they would have shown.
pub(crate) fn encode_entry(replica: &IdleReplica, sequence: u64, watermark: u64) -> Vec<u8> {
    let replica = IdleReplica {
        volume: 0,
        instance: 0,
        index_entry: None,
        ..*replica
    };
    let mut payload = Vec::new();
    packed::encode(&mut payload, sequence, [watermark]);
    packed::encode(&mut payload, mix(replica.block.id), replica.encode());
    payload
}

/// The inverse of [`encode_entry`].
pub(crate) fn decode_entry(payload: &[u8]) -> Option<(IdleReplica, u64, u64)> {
    let mut records = packed::records(payload);
    let (sequence, mut watermark) = records.next()?;
    let (key, fields) = records.next()?;
    Some((
        IdleReplica::decode(key, fields)?,
        sequence,
        watermark.read()?,
    ))
}

/// Returns the number in the name of an index file from 0.3.0.
pub(crate) fn parse_name(name: &str) -> Option<u64> {
    name.strip_prefix(NAME_PREFIX)?.parse().ok()
}

fn path<D: Disk>(volume: &Volume<D>, number: u64) -> PathBuf {
    volume.replicas_dir().join(format!("{NAME_PREFIX}{number}"))
}

fn identity<D: Disk>(volume: &Volume<D>, number: u64) -> [u64; 3] {
    [
        (volume.storage.0 >> 64) as u64,
        volume.storage.0 as u64,
        number,
    ]
}

/// Visits the replicas in a valid frame, and returns its sequence number and watermark.
fn decode_frame(
    frame: &[u8],
    identity: [u64; 3],
    visit: &mut impl FnMut(IdleReplica),
) -> Option<(u64, u64)> {
    let (crc, covered) = frame.split_first_chunk::<4>()?;
    let (size, rest) = covered.split_first_chunk::<4>()?;
    let mut records = packed::records(rest.get(..u32::from_le_bytes(*size) as usize)?);
    let (magic, mut header) = records.next()?;
    let found: [u64; 3] = [header.read()?, header.read()?, header.read()?];
    if (u32::from_le_bytes(*crc), magic, found) != (crc32c(covered), MAGIC, identity) {
        return None;
    }
    let marks = (header.read()?, header.read()?);
    records
        .filter_map(|(key, fields)| IdleReplica::decode(key, fields))
        .for_each(visit);
    Some(marks)
}

/// Visits the replicas in an index file, up to the first frame that is damaged or unreadable.
/// Raises the volume's sequence number, and returns the slot watermark.
pub(crate) async fn read<D: Disk>(
    volume: &Volume<D>,
    number: u64,
    mut visit: impl FnMut(IdleReplica),
) -> u64 {
    let Ok(file) = volume
        .disk
        .open(&path(volume, number), OpenOptions::read())
        .await
    else {
        return 0;
    };
    let (mut watermark, mut offset) = (0, 0);
    loop {
        let buf = volume.disk.buf(FRAME).await;
        let (count, buf) = file.read_at(buf, 0..FRAME, offset).await;
        let frame = &buf.as_ref()[..count.unwrap_or(0)];
        let Some((sequence, synced)) = decode_frame(frame, identity(volume, number), &mut visit)
        else {
            return watermark;
        };
        volume.shared.raise_sequence(sequence);
        watermark = synced;
        offset += FRAME as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::geometry::{Geometry, SlotClass};
    use crate::replica::file::{FileSnapshot, TailRef};
    use crate::replica::idle::IdleLocation;
    use hadal_types::{Block, BlockId, GenerationStamp};

    /// During an upgrade, one release reads another's index. These bytes were derived from the
    /// format description, and may change only along with the magic number.
    #[test]
    fn restart_index_encoding_is_stable() {
        let hex = "7f4220fb51000000484144414c52583105010203040595765dbb3a7b9d551301e9078827\
                   020000800480804000000103040095765dbb3a7b9d551e01e90788270200018004808040\
                   0000730080a00188078040060209018807";
        let mut frame = data_encoding::HEXLOWER.decode(hex.as_bytes()).unwrap();
        frame.resize(FRAME, 0);
        let mut found = Vec::new();
        let marks = decode_frame(&frame, [1, 2, 3], &mut |replica| found.push(replica));
        assert_eq!(marks, Some((4, 5)));

        let geometry = Geometry::new(512, 1 << 20).unwrap();
        let slot = IdleLocation::Slot {
            geometry,
            extent: (SlotClass(1), 3),
            slot: 4,
            overstated: None,
        };
        let file = FileSnapshot {
            data_length: 5000,
            meta_length: 20480,
            in_place: 4096,
            tail: Some(TailRef {
                slot: 2,
                sequence: 9,
                unit: 1,
                bytes: 904,
            }),
            durable_tail: Some(2),
            next_page: 1,
            name_durable: true,
            tail_floor: 6,
            direct_end: 8192,
            was_scanned: true,
            ..FileSnapshot::default()
        };
        let expected = [slot, IdleLocation::File(geometry, file)].map(|location| IdleReplica {
            volume: 1,
            block: Block {
                id: BlockId(7),
                generation_stamp: GenerationStamp(1001),
                length: 5000,
            },
            instance: 2,
            durable: 5000,
            index_entry: None,
            location,
        });
        assert_eq!(found, expected);

        let entry = data_encoding::HEXLOWER.encode(&encode_entry(&expected[0], 4, 5));
        assert_eq!(
            entry,
            "0400000000000000010595765dbb3a7b9d551300e90788270000008004808040000001030400"
        );
    }
}
