//! The background scans that fill the replication queues.

use crate::editor::Editor;
use crate::map::partition_at;
use hadal_types::PARTITION_COUNT;

/// Checks a batch of flagged blocks for missing and excess replicas. Leaving safe mode and becoming
/// active do not wait for this scan.
///
/// The scan passes over the partitions twice, and its position counts both passes. The first pass
/// queues only repairs, so that they do not wait for millions of excess or misplaced replicas.
pub(crate) fn scan_step(editor: &mut Editor<'_>) {
    let mut budget = editor.config().scan_batch.max(1);
    while let Some((at, from)) = editor.schedule.scan()
        && budget > 0
    {
        let (scanned, next) = editor.with_partition(at % PARTITION_COUNT, |partition, cx| {
            partition.scan(from, budget, at < PARTITION_COUNT, cx)
        });
        // Skipping the buckets that have no flagged entry is not quite free.
        let skipping = editor.map().partition(at % PARTITION_COUNT).table().len() >> 15;
        budget = budget.saturating_sub(scanned.max(1) + skipping);
        let position = next.map_or((at + 1, 0), |key| (at, key));
        editor
            .schedule
            .set_scan((position.0 < 2 * PARTITION_COUNT).then_some(position));
    }
}

/// Reevaluates a batch of the postponed blocks whose storage has reported to this active NameNode
/// or has become readable again.
pub(crate) fn recheck_postponed(editor: &mut Editor<'_>) {
    for _ in 0..editor.config().scan_batch.max(1) {
        let Some((storage, from)) = editor.schedule.take_recheck() else {
            return;
        };
        let Some(key) = editor.take_waiting(storage, from) else {
            continue;
        };
        // Move past the block, because it may have to wait for the same storage again.
        if let Some(next) = key.checked_add(1) {
            editor.schedule.request_recheck(storage, next);
        }
        editor.with_partition(partition_at(key), |partition, cx| {
            if partition.postponed().contains(&key) {
                partition.reconsider(key, cx);
            }
        });
    }
}
