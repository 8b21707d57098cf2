//! Writes out the write buffers that a crash or a failed volume has left behind.
//!
//! The bytes are appended as if their writer had sent them again. A buffer is discarded only once
//! they are durable, so an interrupted replay simply starts over.

use crate::layout::label::{BufferLabel, digest};
use crate::replica::history::{DataEnd, History, Remnant};
use crate::replica::location::Location;
use crate::replica::write::Body;
use crate::replica::{Meta, Replica};
use crate::volume::Volume;
use crate::volume::markers::{ACCOUNTED, Markers, still_claimed};
use crate::{ReplicaStore, StartupReport, StoreError};
use bytes::Bytes;
use hadal_env::{Disk, Leftover};
use hadal_types::{Block, BlockId, Planted, ReplicaState};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use store_record::checksum::crc32c;

/// The verified contents of a leftover buffer.
struct Piece {
    key: u64,
    label: BufferLabel,
    data: Bytes,
    checksums: Vec<u8>,
}

impl Piece {
    fn verify(leftover: &Leftover) -> Option<Self> {
        let label = BufferLabel::decode(leftover.label.content)?;
        let data = leftover
            .bytes
            .get(label.at as usize..)?
            .get(..label.length as usize)?;
        let chunks = data.chunks(label.geometry.bytes_per_checksum);
        let checksums: Vec<u32> = chunks.map(crc32c).collect();
        (digest(&checksums) == label.digest).then(|| Self {
            key: leftover.key,
            label,
            data: leftover.bytes.slice_ref(data),
            checksums: checksums.into_iter().flat_map(u32::to_le_bytes).collect(),
        })
    }
}

/// Replays the leftovers of a volume whose replicas have just been loaded into `store`.
pub(super) async fn replay<D: Disk>(
    store: &ReplicaStore<D>,
    volume: &Rc<Volume<D>>,
    report: &mut StartupReport,
) -> Result<(), StoreError> {
    let mut markers = Markers(volume).load().await?;
    let (owner, buffers) = (volume.storage, volume.disk.write_buffers());
    let claims = buffers.map_or(Vec::new(), |it| it.claims(owner.0));
    let leftovers = buffers.map_or(Vec::new(), |it| it.leftovers(owner.0));
    let claims = buffers.map_or(BTreeSet::new(), |it| still_claimed(it, owner, claims));
    let pieces: Vec<_> = leftovers.iter().map(Piece::verify).collect();

    // The record of a loss must precede the removal of its evidence. A drain keeps the markers whose
    // buffers it cannot see.
    let was_accounted = markers.remove(&ACCOUNTED);
    let is_damaged = pieces.iter().any(Option::is_none);
    let is_missing = !markers.is_subset(&claims);
    if was_accounted && (is_damaged || (is_missing && !volume.options.drains_only)) {
        Markers(volume).remove(ACCOUNTED).await?;
    }

    let mut needed = BTreeSet::new();
    if let Some(buffers) = buffers {
        let is_current = |it: &Piece| {
            (markers.contains(&it.label.nonce) || Planted::ReplayStaleBuffers.is_on())
                && !Planted::ForgetWriteBuffers.is_on()
        };
        let mut blocks = BTreeMap::<_, Vec<Piece>>::new();
        for (leftover, piece) in leftovers.iter().zip(pieces) {
            if let Some(piece) = piece.filter(is_current) {
                let version = (piece.label.id, std::cmp::Reverse(piece.label.stamp));
                blocks.entry(version).or_default().push(piece);
            } else {
                report.unusable_buffers += 1;
                buffers.discard(leftover.key);
            }
        }
        for ((id, _), mut pieces) in blocks {
            pieces.sort_by_key(|it| it.label.offset);
            if !is_postponed(report, id) {
                match replay_block(store, volume, &pieces).await {
                    Ok(has_grown) => report.replayed += usize::from(has_grown),
                    Err(error) => {
                        volume.alive()?;
                        // Block recovery must not mistake the part on disk for the whole replica.
                        if let Ok(replica) = store.find(id) {
                            store.inner.map.borrow_mut().remove(&replica);
                        }
                        report.postponed.push((id, error));
                    }
                }
            }
            if is_postponed(report, id) {
                volume.shared.unreplayed().insert(id);
                needed.extend(pieces.iter().map(|it| it.label.nonce));
            } else {
                pieces.iter().for_each(|it| buffers.discard(it.key));
            }
        }
    }
    for nonce in markers.difference(&needed) {
        if claims.contains(nonce) || !volume.options.drains_only {
            Markers(volume).remove(*nonce).await?;
        }
    }
    if let Some(buffers) = buffers {
        for nonce in claims.difference(&needed) {
            buffers.release(owner.0, *nonce);
        }
    }
    let has_lost = !was_accounted || is_damaged || is_missing || !needed.is_empty();
    volume.shared.has_lost_buffers.store(has_lost, Relaxed);
    if was_accounted && volume.has_lost_write_buffers() {
        report.lost_buffers.push(volume.dir.clone());
    }
    Ok(())
}

fn is_postponed(report: &StartupReport, id: BlockId) -> bool {
    report.postponed.iter().any(|(other, _)| *other == id)
}

/// Applies the pieces of one replica, which are sorted by offset. Returns whether it lacked any of
/// their bytes.
async fn replay_block<D: Disk>(
    store: &ReplicaStore<D>,
    volume: &Rc<Volume<D>>,
    pieces: &[Piece],
) -> Result<bool, StoreError> {
    let first = pieces[0].label;
    let replica = match store.find(first.id) {
        Ok(replica) => replica,
        // The replica had never been written.
        Err(_) if first.offset == 0 => {
            let block = Block {
                id: first.id,
                generation_stamp: first.stamp,
                length: 0,
            };
            let meta = Meta::at_rest(block, ReplicaState::Rwr, 0, Location::Memory);
            store.admit(volume, first.id, first.geometry, meta, None)
        }
        Err(_) => return Ok(false),
    };
    let (verified, history) = {
        let meta = replica.meta.borrow();
        (meta.on_disk, meta.history)
    };
    // There is a gap only if a buffer was damaged.
    let end = pieces.iter().fold(first.offset, |end, it| {
        if it.label.offset <= end {
            end.max(it.label.end())
        } else {
            end
        }
    });
    let reach = history.remnant.map_or(verified, |it| it.end.length);
    let file = match replica.location() {
        Location::File(file) => Some(file),
        _ => None,
    };
    let is_same_replica = (replica.state(), replica.stamp()) == (ReplicaState::Rwr, first.stamp)
        && replica.geometry.bytes_per_checksum == first.geometry.bytes_per_checksum;
    let is_contiguous = first.offset == 0 || (file.is_some() && first.offset <= reach);
    if !is_same_replica || !is_contiguous || end <= verified {
        return Ok(false);
    }

    let mut body = Box::new(if file.is_some() {
        replica.meta.borrow_mut().on_disk = first.offset;
        Body::load(&replica, first.offset).await?
    } else {
        Body::new(replica.geometry, volume.options.small_bytes as usize, end)
    });
    let contiguous = &pieces[..pieces.partition_point(|it| it.label.offset < end)];
    if let Err(error) = append(&replica, &mut body, contiguous).await {
        body.abandon(&replica).await;
        return Err(error);
    }

    let mut meta = replica.meta.borrow_mut();
    meta.history = History {
        unsynced_from: Some(end),
        ..History::default()
    };
    // If the replica is damaged before the pieces, only block recovery may see them.
    if let Some(file) = file.filter(|_| verified < first.offset) {
        let is_partial = replica.geometry.whole(end) < end;
        let tail = file.tail.take().filter(|_| is_partial);
        meta.history.remnant = Some(Remnant {
            end: DataEnd { length: end, tail },
            is_rot: true,
        });
        let prefix = replica.geometry.whole(verified);
        file.in_place.set(prefix);
        (meta.on_disk, meta.received, meta.durable) = (prefix, prefix, prefix);
    }
    meta.acked = meta.on_disk;
    Ok(true)
}

/// Durably adds `pieces` to an RWR replica.
async fn append<D: Disk>(
    replica: &Replica<D>,
    body: &mut Body<D>,
    pieces: &[Piece],
) -> Result<(), StoreError> {
    replica.meta.borrow_mut().state = ReplicaState::Rbw;
    body.begin_replay();
    for piece in pieces {
        let (offset, data) = (piece.label.offset, std::slice::from_ref(&piece.data));
        body.write(replica, 0, offset, data, &piece.checksums, false)
            .await?;
    }
    match body.flush(replica).await {
        // No slot is free. The space was reserved in empty files, which startup has just removed.
        Err(StoreError::OutOfSpace { .. }) => body.avoid_slots(),
        other => other?,
    }
    body.sync(replica).await?;
    body.record_sync(replica).await?;
    replica.meta.borrow_mut().state = ReplicaState::Rwr;
    Ok(())
}
