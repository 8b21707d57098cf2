//! Declares silent DataNodes dead, and incrementally removes the replicas of lost DataNodes and
//! storages.

use crate::api::BlockEvent;
use crate::datanodes::{AdminState, Contact, Registry};
use crate::editor::Editor;
use crate::map::partition_at;
use crate::reports::Reports;
use crate::schedule::{Budget, NODES_PER_STEP};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use hadal_types::Planted;

/// The kind of loss that requires replicas to be removed from the block map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DepartureKind {
    /// A DataNode that died or is no longer allowed in the cluster.
    Datanode,
    /// A DataNode whose name or identity was taken over by another node, or that was forgotten.
    Replaced,
    /// Some of a DataNode's storages.
    Storages,
}

/// A dead DataNode or failed storages whose replicas are being removed.
#[derive(Debug)]
struct Departure {
    node: u32,
    kind: DepartureKind,
    storages: Vec<u32>,
    /// Blocks below this key have been processed.
    next: u64,
    /// The number of replicas removed so far.
    replicas: u64,
}

/// Dead DataNodes and storages whose replicas are being removed.
#[derive(Debug, Default)]
pub(crate) struct Departures {
    queue: VecDeque<Departure>,
}

impl Departures {
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Marks DataNodes that have stopped sending heartbeats as stale, and later as dead. Returns
    /// `false` if that needs another step.
    pub(crate) fn check_heartbeats(
        &mut self,
        editor: &mut Editor<'_>,
        reports: &mut Reports,
    ) -> bool {
        let queued = self.queue.iter();
        let mut departing: usize = queued.map(|it| replicas_on(editor, &it.storages)).sum();
        let mut changed = 0;
        for node in editor.nodes.alive().to_vec() {
            if changed == NODES_PER_STEP {
                return false;
            }
            let entry = editor.nodes.node(node);
            if !editor.view().is_overdue(node) {
                let silent_ms = editor.now().ms_since(entry.last_heartbeat);
                if silent_ms >= editor.config().stale_interval_ms {
                    changed += usize::from(editor.nodes.lose_contact(node, Contact::Stale));
                }
            } else if matches!(entry.admin_state, AdminState::InMaintenance { .. }) {
                // The node is in maintenance, so it is expected to return with its replicas.
                mark_dead_in_maintenance(editor, reports, node);
                changed += 1;
                let entry = editor.nodes.node(node);
                let event = BlockEvent::Dead {
                    datanode: entry.uuid,
                    name: entry.name.clone(),
                    replicas: 0,
                };
                editor.events.push(event);
            } else if departing > editor.config().departing_replicas_max
                && !Planted::UnlimitedDepartures.is_on()
            {
                // Its replicas would have to wait their turn anyway. While it is only stale,
                // one heartbeat brings it back, without a report or a single copy.
                changed += usize::from(editor.nodes.lose_contact(node, Contact::Overdue));
            } else {
                departing += replicas_on(editor, &entry.storages);
                self.begin(editor, reports, node, DepartureKind::Datanode);
                changed += 1;
            }
        }
        true
    }

    /// Marks a DataNode as dead. Each of its replicas still counts until
    /// [`Self::step`] removes it, but readers are no longer sent to the node.
    pub(crate) fn begin(
        &mut self,
        editor: &mut Editor<'_>,
        reports: &mut Reports,
        node: u32,
        kind: DepartureKind,
    ) {
        let storages = mark_dead(editor, reports, node);
        let is_same_departure =
            |it: &Departure| it.node == node && it.kind != DepartureKind::Storages;
        if self.queue.iter().any(is_same_departure) {
            return;
        }
        for storage in &storages {
            reports.reset(*storage);
            editor.nodes.mark_storage_lost(*storage);
        }
        self.queue.push_back(Departure {
            node,
            kind,
            storages,
            next: 0,
            replicas: 0,
        });
    }

    /// Starts removing the replicas of a storage that has failed or is no longer in use.
    pub(crate) fn remove_storage(
        &mut self,
        nodes: &mut Registry,
        reports: &mut Reports,
        storage: u32,
    ) {
        reports.reset(storage);
        nodes.mark_storage_lost(storage);
        let node = nodes.node_of(storage);
        // If the storage returns, its excess replicas count as live again. Repeating an old
        // deletion could then remove the last replica of a block.
        nodes.deletions_mut(node).forget_storage(storage);
        // Storages that fail together are removed in one pass.
        if let Some(last) = self.queue.back_mut()
            && (last.node, last.kind, last.next) == (node, DepartureKind::Storages, 0)
        {
            last.storages.push(storage);
            return;
        }
        self.queue.push_back(Departure {
            node,
            kind: DepartureKind::Storages,
            storages: alloc::vec![storage],
            next: 0,
            replicas: 0,
        });
    }

    /// Removes the next batch of replicas.
    pub(crate) fn step(&mut self, editor: &mut Editor<'_>, budget: &mut Budget) {
        while !budget.is_spent()
            && let Some(mut departure) = self.queue.pop_front()
        {
            match remove_batch(editor, &mut departure, budget) {
                Some(next) => {
                    departure.next = next;
                    self.queue.push_front(departure);
                }
                None => end_departure(editor, &departure),
            }
        }
    }
}

fn replicas_on(editor: &Editor<'_>, storages: &[u32]) -> usize {
    let map = editor.map();
    storages.iter().map(|it| map.replica_count(*it)).sum()
}

/// Removes a DataNode from the live list and returns its storages.
fn mark_dead(editor: &mut Editor<'_>, reports: &mut Reports, node: u32) -> Vec<u32> {
    editor.nodes.interrupt_transfers(editor.now(), node);
    reports.stop_recording(node);
    let had_multiple_racks = editor.nodes.has_multiple_racks();
    editor.nodes.set_dead(node, &mut editor.schedule.garbage);
    if had_multiple_racks && !editor.nodes.has_multiple_racks() {
        // No group counts as badly distributed anymore.
        editor.groups.review_all();
    }
    editor.nodes.node(node).storages.clone()
}

/// Marks a DataNode in maintenance as dead. Its replicas stay in the map because the node is
/// expected to return with them.
fn mark_dead_in_maintenance(editor: &mut Editor<'_>, reports: &mut Reports, node: u32) {
    for storage in mark_dead(editor, reports, node) {
        reports.reset(storage);
        editor.nodes.await_report(storage, true);
    }
}

/// Removes replicas from one partition and returns the key at which to resume.
fn remove_batch(
    editor: &mut Editor<'_>,
    departure: &mut Departure,
    budget: &mut Budget,
) -> Option<u64> {
    let at = partition_at(departure.next);
    let storages = &departure.storages;
    let (keys, next) = editor.map().scan_storages(storages, departure.next, budget);
    editor.with_partition(at, |partition, cx| {
        for key in keys {
            departure.replicas += partition.remove_replicas_on(key, storages, cx);
        }
    });
    next
}

fn end_departure(editor: &mut Editor<'_>, departure: &Departure) {
    for storage in &departure.storages {
        editor.drop_remembered_storage(*storage);
        editor.nodes.note_departed(*storage);
    }
    if departure.kind == DepartureKind::Storages {
        return;
    }
    editor.nodes.note_replicas_removed(departure.node);
    let entry = editor.nodes.node(departure.node);
    let event = BlockEvent::Dead {
        datanode: entry.uuid,
        name: entry.name.clone(),
        replicas: departure.replicas,
    };
    if departure.kind == DepartureKind::Datanode {
        editor.events.push(event);
    }
}
