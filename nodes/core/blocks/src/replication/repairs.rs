//! Has DataNodes repair their damaged or stale replicas in place, from the intact chunks of the others.
//! Unlike a transfer, this needs neither a good replica nor a spare DataNode.

use crate::editor::Editor;
use crate::map::partition_at;
use crate::schedule::Wait;
use crate::transfers::{Attempt, free_sources, reserve_windows};
use alloc::vec;
use hadal_proto::datanode::{Action, TransferWork};

/// How often the pause between attempts doubles. It starts at one replication interval.
const DOUBLINGS_MAX: usize = 10;

/// Schedules the repair of one replica. Returns `false` if that is not currently possible.
pub(super) fn schedule_repair(editor: &mut Editor<'_>, attempt: &mut Attempt, key: u64) -> bool {
    let (partition, view) = (editor.map().partition(partition_at(key)), editor.view());
    let Some(entry) = partition
        .table()
        .get(key)
        .filter(|it| it.is_complete() && it.has_corrupt())
    else {
        return false;
    };
    let (block, mut damaged) = (entry.block(), partition.repairable(key, &view));
    let workers = free_sources(view.nodes, &damaged, attempt);
    if workers.is_empty() {
        return false;
    }
    // Even a stale replica may have the chunk that the current ones lack.
    let mut sources = partition.live_replicas(key);
    sources.extend(editor.map().corrupt(block.id).iter().map(|it| it.storage));
    sources.retain(|it| {
        view.nodes.is_usable(*it)
            && !view.nodes.owner(*it).is_silent()
            && !view.is_deleting(key, *it)
    });

    // A chunk may be lost for good, so back off for as long as the replicas stay the same.
    let involved = [&damaged[..], &sources].concat();
    let earlier = partition
        .failed()
        .get(&key)
        .and_then(|it| it.repairs(&involved));
    let (count, retry_at) = earlier.unwrap_or((0, view.now));
    if view.now < retry_at {
        attempt.waits.extend([Wait::until(retry_at), Wait::Change]);
        return false;
    }
    let retry_at = view
        .now
        .after_ms(view.config.replication_interval_ms << count.min(DOUBLINGS_MAX));

    let worker = workers[count % workers.len()];
    damaged.retain(|it| view.nodes.node_of(*it) == worker);
    let own = &damaged[..1];
    let Some(pending) = reserve_windows(editor, attempt, block.length, worker, own) else {
        return false;
    };
    let targets = editor.nodes.targets(&[own, &sources].concat());
    editor.send(
        worker,
        Action::Transfer {
            work: vec![TransferWork { block, targets }],
        },
    );
    editor.with_partition(partition_at(key), |partition, _| {
        partition.note_repair(key, involved, retry_at);
        partition.add_pending(key, pending);
    });
    true
}
