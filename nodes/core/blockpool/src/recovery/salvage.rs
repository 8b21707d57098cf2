//! Recovers a block from replicas that are damaged or incomplete.
//!
//! All replicas got their bytes from the same writer, so a chunk that matches its checksum on any of
//! them is right. The block keeps the longest prefix of such chunks, even if no single replica has
//! them all.
//!
//! The exception is bit rot that no replica escaped, which is common if there is only one, or
//! that hit a FINALIZED replica. Cutting the block there would destroy the intact bytes that follow,
//! and hide the loss. As in HDFS, the block keeps those bytes and is reported as corrupt.

use super::{Participant, Patch, Replica, participant};
use alloc::vec::Vec;
use core::ops::Range;
use hadal_proto::transfer::{DamagedRange, ReplicaInfo};
use hadal_types::ReplicaState;

/// Longer damage is split, so that each patch finishes well within the timeout of a call.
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

/// Returns how many bytes the block can keep.
pub(super) fn length(replicas: &[Replica<'_>]) -> u64 {
    let keeps_rot = replicas.iter().all(|it| it.1.damage.is_some())
        || replicas
            .iter()
            .any(|it| it.1.state == ReplicaState::Finalized);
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
            // Rot at the very end is kept only to make the loss visible. That must not cost the
            // bytes of a shorter replica that ends inside the damaged chunk.
            let is_aligned = verified.is_multiple_of(chunk_size(replicas));
            return if is_aligned { offset } else { verified };
        }
    }
}

/// Returns the chunk size, which matters only if some replica is damaged.
fn chunk_size(replicas: &[Replica<'_>]) -> u64 {
    let damage = replicas.iter().find_map(|it| it.1.damage.as_ref());
    damage.map_or(1, |it| u64::from(it.bytes_per_checksum).max(1))
}

/// Returns the replicas whose first `length` bytes are intact. If there are none, returns those that
/// can be repaired from the others.
pub(super) fn participants(length: u64, replicas: &[Replica<'_>]) -> Vec<Participant> {
    let Some(last) = length.checked_sub(1) else {
        return Vec::new();
    };
    let intact: Vec<_> = replicas
        .iter()
        .filter(|it| intact_end(it.1, 0) >= Some(length))
        .map(|it| participant(it, length))
        .collect();
    if !intact.is_empty() {
        return intact;
    }
    let chunk = chunk_size(replicas);
    // A partial last chunk cannot be patched, and cannot get a new checksum unless it is intact.
    let can_end = |info: &ReplicaInfo| {
        length.is_multiple_of(chunk)
            || intact_end(info, last).is_some()
            || (info.block.length == length && best_source(replicas, last).is_none())
    };
    let repaired = |replica: &Replica<'_>| Participant {
        patches: damage(replica.1)
            .iter()
            .flat_map(|it| patches(it.start..it.end.min(length), chunk, replicas))
            .collect(),
        ..participant(replica, length)
    };
    replicas
        .iter()
        .filter(|it| it.1.block.length >= length && can_end(it.1))
        .map(repaired)
        .collect()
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
