//! Sequencing and admission for full and incremental block reports, and the bookkeeping around
//! merging them into the map.

mod digest;
mod session;

use crate::api::BlockEvent;
use crate::datanodes::NODE_STORAGES_MAX;
use crate::editor::Editor;
use crate::map::{MergeTally, Reported, View, entries_below, key_at, partition_at, partition_keys};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::datanode::{
    BlockReport, ChangeKind, Heartbeat, IncrementalReport, OpenReplica, REPORT_PART_MAX,
    ReportEntries, Response,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{BlockId, PARTITION_COUNT, StorageUuid, TxId, mix};
use session::{Admission, DigestSession, RecentChanges, ReportSession, Summary};

/// The incremental reports of one DataNode.
#[derive(Debug, Default)]
struct Sender {
    /// Sequence number of the last incremental report applied.
    incremental: u64,
    recent_changes: RecentChanges,
}

/// The full and digest reports of one storage.
#[derive(Debug, Default)]
struct Sessions {
    session: Option<ReportSession>,
    digest: Option<DigestSession>,
    /// The ID of the last report processed. If that report is resent, it is acknowledged but not
    /// processed again.
    last_report: Option<u64>,
}

/// The state of the report protocols.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    admission: Admission,
    /// Indexed by DataNode.
    senders: Vec<Sender>,
    /// Indexed by storage, and extended on demand.
    sessions: Vec<Sessions>,
}

impl Reports {
    /// Restarts the sequence of a DataNode's incremental reports.
    pub(crate) fn registered(&mut self, node: u32) {
        *slot(&mut self.senders, node) = Sender::default();
        self.sender_mut(node).recent_changes.start(0);
    }

    /// Drops a DataNode's log of recent changes, because no report is in flight.
    pub(crate) fn stop_recording(&mut self, node: u32) {
        self.sender_mut(node).recent_changes.stop();
    }

    /// Forgets a storage's reports, and frees its slot.
    pub(crate) fn reset(&mut self, storage: u32) {
        self.admission.release(storage);
        *self.sessions_mut(storage) = Sessions::default();
    }

    fn sender(&self, node: u32) -> &Sender {
        &self.senders[node as usize]
    }

    fn sender_mut(&mut self, node: u32) -> &mut Sender {
        &mut self.senders[node as usize]
    }

    fn sessions_mut(&mut self, storage: u32) -> &mut Sessions {
        slot(&mut self.sessions, storage)
    }

    pub(crate) fn offer_slot(
        &mut self,
        editor: &Editor<'_>,
        node: u32,
        heartbeat: &Heartbeat,
    ) -> Option<StorageUuid> {
        let nodes = &*editor.nodes;
        for wanted in heartbeat.wants_report.iter().take(NODE_STORAGES_MAX) {
            let Some(storage) = nodes.find_storage(node, *wanted) else {
                continue;
            };
            // The DataNode keeps requesting a report slot, so the storage will be reported as soon
            // as it is usable again.
            if nodes.storage(storage).lost {
                continue;
            }
            // A DataNode that requests a slot is not sending a report, so any report it had started
            // was aborted.
            let entry = self.sessions_mut(storage);
            entry.session = None;
            entry.digest = None;
            if self.grant_slot(editor, storage) {
                let entry = self.sender_mut(node);
                entry.recent_changes.start(entry.incremental);
                return Some(*wanted);
            }
        }
        None
    }

    fn grant_slot(&mut self, editor: &Editor<'_>, storage: u32) -> bool {
        let (config, claimed) = (editor.config(), editor.nodes.storage(storage).report.blocks);
        let replicas = editor
            .map()
            .expected_count(editor.nodes, storage)
            .max(claimed as usize);
        self.admission.grant(
            editor.now(),
            storage,
            replicas,
            config.report_slots,
            config.report_slot_ms,
        )
    }

    /// Applies the next incremental report. A duplicate is acknowledged but not applied. A gap in
    /// the sequence means that a change was lost, so the DataNode must re-register.
    pub(crate) fn incremental_report(
        &mut self,
        editor: &mut Editor<'_>,
        from: &str,
        report: &IncrementalReport,
        committed: TxId,
    ) -> Result<Response, Fault> {
        let node = editor.nodes.caller(from, report.uuid)?;
        let claim = editor.status().claim(committed);
        let applied = self.sender(node).incremental;
        let mut commands = Vec::new();
        if editor.nodes.node(node).must_reregister || report.sequence > applied + 1 {
            commands.push(editor.status().register_command());
        } else if report.sequence == applied + 1 {
            for change in &report.changes {
                let storage = editor.nodes.storage_for(node, change.storage)?;
                if editor.nodes.storage(storage).lost {
                    // This change was in flight when the volume failed.
                    continue;
                }
                let key = mix(change.block.id);
                let hint = editor.nodes.find(change.delete_hint);
                let recent_changes = &mut self.sender_mut(node).recent_changes;
                recent_changes.record(report.sequence, storage, key);
                let deletions = &editor.nodes.node(node).deletions;
                // A replica that moved to another volume is also reported as deleted from the old
                // one, which does not confirm a deletion.
                let listed = deletions
                    .get(key)
                    .filter(|it| change.kind != ChangeKind::Deleted || it.storage == storage)
                    .map(|deletion| deletion.block.generation_stamp);
                let same = listed == Some(change.block.generation_stamp);
                if listed.is_some() && same == (change.kind == ChangeKind::Deleted) {
                    // Either the replica is gone, or the DataNode now has a different version that
                    // must not be deleted.
                    editor.nodes.deletions_mut(node).done(key);
                }
                if change.kind == ChangeKind::Received {
                    editor.nodes.note_received(storage);
                }
                editor.forget_remembered(storage, key);
                editor.with(change.block.id, |partition, cx| {
                    partition.changed(storage, change, hint, cx);
                });
            }
            self.sender_mut(node).incremental = report.sequence;
            editor.check_safe_mode();
        }
        Ok(Response::Reported {
            sequence: self.sender(node).incremental,
            claim,
            commands,
        })
    }

    /// Handles one part of a full report.
    ///
    /// A rejection is always returned as an error, because a DataNode that mistook it for success
    /// would not report again for hours. A duplicate part is acknowledged but not processed again.
    /// If an aborted report is resent, it is processed from the start.
    pub(crate) fn block_report(
        &mut self,
        editor: &mut Editor<'_>,
        from: &str,
        report: BlockReport,
        committed: TxId,
    ) -> Result<Response, Fault> {
        let node = editor.nodes.caller(from, report.uuid)?;
        let storage = editor.nodes.storage_for(node, report.storage)?;
        let (sequence, claim) = (
            self.sender(node).incremental,
            editor.status().claim(committed),
        );
        let respond = |commands| Response::Reported {
            sequence,
            claim,
            commands,
        };
        if editor.nodes.node(node).must_reregister {
            return Ok(respond(alloc::vec![editor.status().register_command()]));
        }
        check_part(&report)?;
        if self.sessions_mut(storage).last_report == Some(report.report_id) {
            return Ok(respond(Vec::new()));
        }
        let session = self.sessions_mut(storage).session.take();
        let mut session =
            match session.filter(|session| session.summary.report_id == report.report_id) {
                Some(session) if report.part < session.next_part => {
                    self.sessions_mut(storage).session = Some(session);
                    return Ok(respond(Vec::new()));
                }
                Some(session) => session,
                None => self.open_session(editor, node, storage, &report)?,
            };
        self.check_session(&editor.view(), node, storage, &session, &report)?;
        session.summary.acknowledged = session.summary.acknowledged.min(report.acknowledged);
        session.next_part += 1;
        let last = session.next_part == session.parts;
        let recent_changes = &self.sender(node).recent_changes;
        let newer = recent_changes.keys(storage, session.includes);
        if let Err(block) = merge_part(editor, storage, &mut session, &report, &newer, last) {
            self.admission.release(storage);
            return Err(Fault::new(
                FaultClass::BadRequest,
                format!(
                    "{block} is out of order in the block report of storage {}: entries must be sorted by key",
                    report.storage
                ),
            ));
        }
        if last {
            apply_open_replicas(editor, storage, &report.open, &newer);
            self.conclude_report(editor, storage, session.summary);
        } else {
            self.sessions_mut(storage).session = Some(session);
        }
        editor.check_safe_mode();
        Ok(respond(Vec::new()))
    }

    /// Checks that a part is the next one in its report, and that the log of recent changes still
    /// holds every change made since the report was generated.
    fn check_session(
        &self,
        view: &View<'_>,
        node: u32,
        storage: u32,
        session: &ReportSession,
        report: &BlockReport,
    ) -> Result<(), Fault> {
        if report.part != session.next_part || report.parts != session.parts {
            let reason = format!(
                "received part {} of {}, but expected part {} of {}",
                report.part, report.parts, session.next_part, session.parts
            );
            return Err(retry_fault(view, storage, reason));
        }
        let entry = self.sender(node);
        if !entry
            .recent_changes
            .covers(session.includes, entry.incremental)
        {
            let reason = format!(
                "too many changes have arrived since incremental report {}",
                session.includes
            );
            return Err(retry_fault(view, storage, reason));
        }
        Ok(())
    }

    /// Starts a session for the first part of a report. This requires a free report slot. In
    /// addition, the log of recent changes must hold every change made since the report was
    /// generated.
    fn open_session(
        &mut self,
        editor: &mut Editor<'_>,
        node: u32,
        storage: u32,
        report: &BlockReport,
    ) -> Result<ReportSession, Fault> {
        let (sender, includes) = (self.sender(node), report.includes);
        if report.part != 0 {
            let reason = format!(
                "part {} belongs to an unknown report, which must start with part 0",
                report.part
            );
            return Err(retry_fault(&editor.view(), storage, reason));
        }
        if !sender.recent_changes.covers(includes, sender.incremental) {
            let applied = sender.incremental;
            return Err(sequence_fault(&editor.view(), storage, includes, applied));
        }
        self.admit_report(editor, storage)?;
        editor.nodes.set_has_unknown(storage, false);
        self.sessions_mut(storage).digest = None;
        Ok(ReportSession {
            summary: Summary {
                report_id: report.report_id,
                acknowledged: report.acknowledged,
                tally: MergeTally::default(),
            },
            parts: report.parts,
            next_part: 0,
            includes,
            partition: 0,
            carry: Vec::new(),
        })
    }

    /// Acquires a report slot for this storage and starts recording incremental changes.
    fn admit_report(&mut self, editor: &Editor<'_>, storage: u32) -> Result<(), Fault> {
        let view = &editor.view();
        check_storage(view, storage)?;
        if !self.grant_slot(editor, storage) {
            let slots = view.config.report_slots;
            return Err(Fault::new(
                FaultClass::Busy,
                format!(
                    "all {slots} block report slots (namenode.report_slots) are in use; request a slot again later"
                ),
            )
            .with_value(view.config.heartbeat_interval_ms));
        }
        let node = view.nodes.node_of(storage);
        let entry = self.sender_mut(node);
        entry.recent_changes.start(entry.incremental);
        Ok(())
    }

    /// Finishes processing a storage's full or digest report.
    fn conclude_report(&mut self, editor: &mut Editor<'_>, storage: u32, summary: Summary) {
        self.admission.release(storage);
        let node = editor.nodes.node_of(storage);
        let is_current_epoch =
            editor.status().is_active() && summary.acknowledged == editor.status().epoch();
        editor.drop_remembered_storage(storage);
        let entry = self.sessions_mut(storage);
        entry.last_report = Some(summary.report_id);
        entry.digest = None;
        // A DataNode that keeps restarting adds no replicas, so it cannot prolong safe mode.
        if !editor.nodes.storage(storage).reported && summary.tally.added > 0 {
            editor.note_first_report();
        }
        let now = editor.now();
        if editor.nodes.note_reported(now, storage, is_current_epoch) {
            editor.schedule.request_recheck(storage, 0);
        }
        let storages = &editor.nodes.node(node).storages;
        let busy = storages.iter().any(|storage| {
            let entry = editor.nodes.storage(*storage);
            let sessions = self.sessions_mut(*storage);
            sessions.session.is_some()
                || sessions.digest.is_some()
                || self.admission.has(*storage)
                || (!entry.reported && !entry.lost)
        });
        if !busy {
            self.stop_recording(node);
        }
        let event = BlockEvent::Reported {
            name: editor.nodes.node(node).name.clone(),
            replicas: summary.tally.replicas,
            added: summary.tally.added,
            removed: summary.tally.removed,
            unknown: summary.tally.unknown,
        };
        editor.events.push(event);
    }
}

/// Checks that a storage is in a state to report.
fn check_storage(view: &View<'_>, storage: u32) -> Result<(), Fault> {
    if view.nodes.is_departing(storage) {
        let reason = "its previous replicas are still being removed";
        return Err(retry_fault(view, storage, reason.into()));
    }
    if view.nodes.storage(storage).lost && view.nodes.is_unreadable(storage) {
        return Err(retry_fault(view, storage, "its disk is hung".into()));
    }
    Ok(())
}

/// Applies the report's non-FINALIZED replicas, except those that changed after the report was
/// generated.
fn apply_open_replicas(editor: &mut Editor<'_>, storage: u32, open: &[OpenReplica], newer: &[u64]) {
    for open in open {
        if newer.binary_search(&mix(open.block.id)).is_err() {
            editor.with(open.block.id, |partition, cx| {
                partition.reported(storage, open.block, open.state, cx);
            });
        }
    }
}

/// Returns the fault that tells a DataNode to regenerate its report, because changes were lost
/// or arrived while the report was in flight.
fn sequence_fault(view: &View<'_>, storage: u32, includes: u64, applied: u64) -> Fault {
    let description =
        format!("it includes incremental report {includes}, but the last one applied is {applied}");
    retry_fault(view, storage, description)
}

/// Returns a fault that requests a new report. The storage keeps its slot for the retry.
fn retry_fault(view: &View<'_>, storage: u32, reason: String) -> Fault {
    Fault::new(
        FaultClass::Retry,
        format!(
            "block report of storage {}: {reason}; send a new one",
            view.nodes.storage(storage).uuid
        ),
    )
    .with_value(view.config.heartbeat_interval_ms)
}

/// Merges each partition for which all entries have now arrived. The entries of the last,
/// incomplete partition are carried over to the next part.
fn merge_part(
    editor: &mut Editor<'_>,

    storage: u32,
    session: &mut ReportSession,
    report: &BlockReport,
    newer: &[u64],
    last: bool,
) -> Result<(), BlockId> {
    let mut rest: &[u8] = &report.finalized;
    let end = match rest.len() / ReportEntries::ENTRY_LEN {
        _ if last => PARTITION_COUNT,
        0 => session.partition,
        entries => partition_at(key_at(rest, entries - 1)),
    };
    // Takes the entries of the partitions before `end`.
    let mut take = |end: usize| {
        let at = match end {
            PARTITION_COUNT => rest.len(),
            _ => entries_below(rest, partition_keys(end).0) * ReportEntries::ENTRY_LEN,
        };
        let (taken, after) = rest.split_at(at);
        rest = after;
        taken
    };
    if session.partition < end {
        let (mut reports, mut from) = (Vec::new(), session.partition);
        if !session.carry.is_empty() {
            session.carry.extend_from_slice(take(from + 1));
            reports.push(Reported {
                storage,
                entries: &session.carry,
                keys: partition_keys(from),
                newer,
            });
            from += 1;
        }
        if from < end {
            let keys = (partition_keys(from).0, partition_keys(end - 1).1);
            reports.push(Reported {
                storage,
                entries: take(end),
                keys,
                newer,
            });
        }
        let tally = editor.merge_partitions(&reports)?;
        session.summary.tally.add(tally);
        session.partition = end;
        session.carry.clear();
    }
    session.carry.extend_from_slice(rest);
    Ok(())
}

/// Rejects a malformed part before it is processed.
fn check_part(report: &BlockReport) -> Result<(), Fault> {
    let bytes = report.finalized.len();
    if report.part < report.parts
        && bytes.is_multiple_of(ReportEntries::ENTRY_LEN)
        && bytes / ReportEntries::ENTRY_LEN <= REPORT_PART_MAX
    {
        return Ok(());
    }
    Err(Fault::new(
        FaultClass::BadRequest,
        format!(
            "malformed block report: part {} of {} with {bytes} bytes",
            report.part, report.parts
        ),
    ))
}

/// Returns an element of `list`, extending the list if necessary.
fn slot<T: Default>(list: &mut Vec<T>, index: u32) -> &mut T {
    let index = index as usize;
    list.resize_with(list.len().max(index + 1), T::default);
    &mut list[index]
}
