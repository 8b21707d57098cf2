//! The background scans that fill the replication queues.

use crate::editor::Editor;
use hadal_types::PARTITION_COUNT;

/// Checks a batch of blocks for missing and excess replicas. Leaving safe mode and becoming
/// active do not wait for this scan.
pub(crate) fn scan_step(editor: &mut Editor<'_>) {
    let mut budget = editor.config().scan_batch.max(1);
    while let Some((at, after)) = editor.schedule.scan()
        && budget > 0
    {
        if at >= PARTITION_COUNT {
            editor.schedule.set_scan(None);
            return;
        }
        let next = editor.with_partition(at, |partition, cx| partition.scan(after, budget, cx));
        match next {
            Some((scanned, last)) => {
                budget -= scanned;
                editor.schedule.set_scan(Some((at, last)));
            }
            None => {
                editor.schedule.set_scan(Some((at + 1, 0)));
                budget -= 1;
            }
        }
    }
}

/// Reevaluates a batch of postponed blocks after a storage has reported to this active
/// NameNode or has become readable again.
pub(crate) fn recheck_postponed(editor: &mut Editor<'_>) {
    if !editor.schedule.take_recheck() {
        return;
    }
    let mut budget = editor.config().scan_batch.max(1);
    for at in 0..PARTITION_COUNT {
        if editor.map().partition(at).postponed().is_empty() {
            continue;
        }
        if budget == 0 {
            editor.schedule.request_recheck();
            return;
        }
        let evaluated = editor.with_partition(at, |partition, cx| partition.recheck(budget, cx));
        budget -= evaluated.min(budget);
    }
}
