//! The restart index, which saves the next startup from reading the headers of idle replicas.
//!
//! The index is only a shortcut. It lists durable replicas that can no longer change, and startup
//! inspects every slot and file that it does not list. Any part of it may therefore be lost.
//!
//! Each shard writes one file per volume, `replicas/del_index_<sequence>`. Every release durably
//! removes `del_` files before it serves requests, so an index cannot go stale, even if the next
//! process is a release that knows nothing about it.
//!
//! A file consists of independent frames of [`FRAME`] bytes. Integers are little-endian:
//!
//! ```text
//! CRC32C of the rest (4) | size of the records (4) | header record | replica records | zeros
//! ```
//!
//! See [`packed::encode`] for records, and [`IdleReplica::encode`] for a replica's fields. The
//! header has the key [`MAGIC`], and holds the storage UUID (high half first), the number in the
//! file's name, the volume's sequence number, and its slot watermark.

use crate::StoreError;
use crate::layout::packed::{self, RECORD_MAX};
use crate::replica::idle::{IdleLocation, IdleReplica};
use crate::volume::Volume;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::mix;
use std::path::PathBuf;
use store_record::checksum::crc32c;

const NAME_PREFIX: &str = "del_index_";
/// Change this whenever the records change. Other releases then ignore the index.
const MAGIC: u64 = u64::from_le_bytes(*b"HADALRX1");
const FRAME: usize = if cfg!(test) { 512 } else { 64 << 10 };
const FRAME_PREFIX: usize = 8;

/// Returns the number in the name of an index file.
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

/// Returns whether a replica's description stays true if the power fails after the shutdown.
fn can_list(replica: &IdleReplica) -> bool {
    // For an empty replica, the durable length does not show whether it was ever synced.
    let is_durable = replica.durable == replica.block.length && replica.durable > 0;
    match replica.location {
        IdleLocation::Slot { overstated, .. } => is_durable && overstated.is_none(),
        IdleLocation::File(_, file) => is_durable && !file.dirty,
        IdleLocation::Adopted { .. } => false,
    }
}

/// Adds replicas to a frame until it is full. Returns the key of the first one that did not fit.
pub(crate) fn fill(
    records: &mut Vec<u8>,
    replicas: impl Iterator<Item = IdleReplica>,
) -> Option<u64> {
    for replica in replicas.filter(can_list) {
        let key = mix(replica.block.id);
        if FRAME_PREFIX + records.len() + RECORD_MAX > FRAME {
            return Some(key);
        }
        packed::encode(records, key, replica.encode());
    }
    None
}

/// Writes an index file. `fill_from` calls [`fill`] with the volume's replicas from a key onward.
pub(crate) async fn write<D: Disk>(
    volume: &Volume<D>,
    fill_from: impl Fn(&mut Vec<u8>, u64) -> Option<u64>,
) -> Result<(), StoreError> {
    let number = volume.next_sequence();
    let file = volume
        .disk
        .open(&path(volume, number), OpenOptions::create())
        .await?;
    let (mut next, mut offset) = (Some(0), 0);
    while let Some(from) = next {
        let mut buf = volume.disk.buf(FRAME).await;
        volume.alive()?;
        let mut records = Vec::with_capacity(FRAME);
        let marks = [volume.next_sequence(), volume.shared.slot_watermark()];
        packed::encode(
            &mut records,
            MAGIC,
            identity(volume, number).into_iter().chain(marks),
        );
        next = fill_from(&mut records, from);
        encode_frame(&records, &mut buf.as_mut()[..FRAME]);
        file.write_at(buf, 0..FRAME, offset).await.0?;
        offset += FRAME as u64;
    }
    file.sync_data().await?;
    volume.sync_replicas_dir().await
}

fn encode_frame(records: &[u8], frame: &mut [u8]) {
    frame.fill(0);
    frame[4..FRAME_PREFIX].copy_from_slice(&(records.len() as u32).to_le_bytes());
    frame[FRAME_PREFIX..FRAME_PREFIX + records.len()].copy_from_slice(records);
    let crc = crc32c(&frame[4..]);
    frame[..4].copy_from_slice(&crc.to_le_bytes());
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
    use hadal_types::{Block, BlockId, GenerationStamp};

    /// During an upgrade, one release reads another's index. These bytes were derived from the
    /// format description, and may change only along with [`MAGIC`].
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
            location,
        });
        assert_eq!(found, expected);
    }
}
