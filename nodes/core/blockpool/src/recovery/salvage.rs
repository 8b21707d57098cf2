//! Recovers a block from replicas that are damaged or incomplete.
//!
//! All replicas got their bytes from the same writer, so a chunk that matches its checksum on any of
//! them is right. The block keeps the longest prefix of such chunks, even if no single replica has
//! them all.
//!
//! The exception is bit rot that no replica escaped, which is common if there is only one, or
//! that hit a FINALIZED replica. Cutting the block there would destroy the intact bytes that follow.
//! As in HDFS, the block keeps those bytes and is reported as corrupt. If none follow, an open block
//! ends before the rot, and its file is marked as having lost bytes.

use super::{Participant, Patch, Replica, participant};
use alloc::vec::Vec;
use core::ops::Range;
use hadal_proto::transfer::{DamagedRange, ReplicaInfo};
use hadal_types::{Planted, ReplicaState};

/// Longer ranges are split, so that each patch finishes well within the timeout of a call.
const PATCH_BYTES_MAX: u64 = 8 << 20;

fn damage(info: &ReplicaInfo) -> &[DamagedRange] {
    info.damage.as_ref().map_or(&[], |it| &it.ranges)
}

/// Returns the first damaged range that ends after `offset`.
fn next_damage(info: &ReplicaInfo, offset: u64) -> Option<&DamagedRange> {
    let ranges = damage(info);
    ranges.get(ranges.partition_point(|it| it.end <= offset))
}

/// Returns where the intact bytes that start at `offset` end, or `None` if there are none.
fn intact_end(info: &ReplicaInfo, offset: u64) -> Option<u64> {
    let end = next_damage(info, offset).map_or(info.block.length, |it| it.start);
    (end > offset).then_some(end)
}

/// Returns the farthest [`intact_end`], and the location of that replica.
fn best_source(replicas: &[Replica<'_>], offset: u64) -> Option<(u64, usize)> {
    let ends = replicas.iter();
    ends.filter_map(|(location, info)| Some((intact_end(info, offset)?, *location)))
        .max()
}

/// Returns the length of the prefix in which each chunk is intact on some replica.
pub(super) fn intact_length(replicas: &[Replica<'_>]) -> u64 {
    let mut offset = 0;
    while let Some((end, _)) = best_source(replicas, offset) {
        offset = end;
    }
    offset
}

/// Returns how many bytes the block keeps, and how many rotted bytes it loses after those.
/// `can_report_rot` means that the NameNode would record that loss.
pub(super) fn length(replicas: &[Replica<'_>], can_report_rot: bool) -> (u64, u64) {
    let with_bytes = || {
        replicas
            .iter()
            .map(|it| it.1)
            .filter(|it| it.block.length > 0)
    };
    let was_closed = with_bytes().any(|it| it.state == ReplicaState::Finalized);
    let keeps_rot = was_closed || with_bytes().all(|it| it.damage.is_some());
    let rot_end = |offset: u64| {
        let ranges = replicas.iter().filter_map(|it| next_damage(it.1, offset));
        let rot = ranges.filter(|it| keeps_rot && it.is_rot && it.start <= offset);
        rot.map(|it| it.end).min()
    };
    let (mut offset, mut verified) = (0, 0);
    loop {
        if let Some((end, _)) = best_source(replicas, offset) {
            (offset, verified) = (end, end);
        } else if let Some(end) = rot_end(offset) {
            offset = end;
        } else {
            break;
        }
    }
    // Rot at the very end stays only as evidence, which must not cost the bytes of a shorter replica
    // that ends inside the damaged chunk.
    let is_evidence = was_closed || !can_report_rot || Planted::KeepLostTail.is_on();
    match is_evidence && verified.is_multiple_of(chunk_size(replicas)) {
        true => (offset, 0),
        false => (verified, offset - verified),
    }
}

/// Returns the chunk size, which matters only if some replica is damaged.
fn chunk_size(replicas: &[Replica<'_>]) -> u64 {
    let damage = replicas.iter().find_map(|it| it.1.damage.as_ref());
    damage.map_or(1, |it| u64::from(it.bytes_per_checksum).max(1))
}

/// Returns the replicas that can be brought to `length` bytes, and how.
pub(super) fn participants(length: u64, replicas: &[Replica<'_>]) -> Vec<Participant> {
    if length == 0 {
        return Vec::new();
    }
    let prepared = replicas
        .iter()
        .filter_map(|it| prepare(it, length, replicas));
    prepared
        .filter(|it| it.extensions.is_empty() || !Planted::DropShorterReplicas.is_on())
        .collect()
}

/// Returns `None` if the replica ends before a chunk that no replica has intact.
fn prepare(replica: &Replica<'_>, length: u64, replicas: &[Replica<'_>]) -> Option<Participant> {
    let (info, chunk) = (replica.1, chunk_size(replicas));
    let mut kept = info.block.length.min(length);
    // A partial last chunk cannot be patched, and cannot get a new checksum unless it is intact.
    if !kept.is_multiple_of(chunk) && intact_end(info, kept - 1).is_none() {
        let is_beyond_repair =
            info.block.length == length && best_source(replicas, length - 1).is_none();
        if !is_beyond_repair {
            kept -= kept % chunk;
        }
    }
    let mut prepared = Participant {
        patches: damage(info)
            .iter()
            .flat_map(|it| patches(it.start..it.end.min(kept), chunk, replicas))
            .collect(),
        ..participant(replica, length)
    };
    while kept < length {
        let (end, source) = best_source(replicas, kept)?;
        let end = end.min(length).min(kept.saturating_add(PATCH_BYTES_MAX));
        prepared.extensions.push(Patch {
            source,
            range: kept..end,
        });
        (kept, prepared.old_length) = (end, end);
    }
    Some(prepared)
}

/// Covers as many whole chunks of `damaged` as the replicas have intact.
fn patches(damaged: Range<u64>, chunk: u64, replicas: &[Replica<'_>]) -> Vec<Patch> {
    let (mut patches, mut start) = (Vec::new(), damaged.start);
    while start < damaged.end {
        let limit = damaged.end.min(start.saturating_add(PATCH_BYTES_MAX));
        match best_source(replicas, start).map(|(end, it)| (end.min(limit) / chunk * chunk, it)) {
            Some((end, source)) if end > start => {
                patches.push(Patch {
                    source,
                    range: start..end,
                });
                start = end;
            }
            _ => {
                let ranges = replicas.iter().filter_map(|it| next_damage(it.1, start));
                start = ranges.map(|it| it.end).min().unwrap_or(damaged.end);
            }
        }
    }
    patches
}
