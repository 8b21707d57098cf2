//! Sequencing and admission for full and incremental block reports, and the bookkeeping around
//! merging them into the map.

use crate::merge::{Reported, entries_below, key_at};
use crate::session::{MergeTally, ReportSession};
use crate::{BlockEvent, BlockManager};
use alloc::format;
use alloc::vec::Vec;
use hadal_proto::datanode::{
    BlockReport, ChangeKind, IncrementalReport, OpenReplica, REPORT_PART_MAX, ReportEntries,
    Response,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, PARTITION_COUNT, ReplicaState, TxId, mix};

impl BlockManager {
    /// Applies the next incremental report. A duplicate is acknowledged but not applied. A gap in
    /// the sequence means that a change was lost, so the DataNode must re-register.
    pub(crate) fn incremental_report(
        &mut self,
        from: &str,
        report: &IncrementalReport,
        committed: TxId,
    ) -> Result<Response, Fault> {
        let node = self.caller(from, report.uuid)?;
        let claim = self.claim(committed);
        let applied = self.nodes.node(node).incremental;
        if self.nodes.node(node).must_reregister || report.sequence > applied + 1 {
            return Ok(Response::Reported {
                sequence: applied,
                claim,
                commands: alloc::vec![self.register_command()],
            });
        }
        if report.sequence == applied + 1 {
            for change in &report.changes {
                let storage = self.storage_for(node, change.storage)?;
                if self.nodes.storage(storage).lost {
                    // This change was in flight when the volume failed.
                    continue;
                }
                let key = mix(change.block.id);
                let hint = self.nodes.find(change.delete_hint);
                let entry = self.nodes.node_mut(node);
                entry.recent_changes.record(report.sequence, storage, key);
                // A replica that moved to another volume is also reported as deleted from the old
                // one, which does not confirm a deletion.
                let listed = entry
                    .deletions
                    .get(key)
                    .filter(|it| change.kind != ChangeKind::Deleted || it.storage == storage)
                    .map(|deletion| deletion.block.generation_stamp);
                let same = listed == Some(change.block.generation_stamp);
                if listed.is_some() && same == (change.kind == ChangeKind::Deleted) {
                    // Either the replica is gone, or the DataNode now has a different version that
                    // must not be deleted.
                    entry.deletions.done(key);
                }
                if change.kind == ChangeKind::Received {
                    self.nodes.note_received(storage);
                }
                self.with(change.block.id, |partition, view, out| {
                    partition.hint = hint;
                    match change.kind {
                        ChangeKind::Receiving => {
                            let state = ReplicaState::Rbw;
                            partition.reported(storage, change.block, state, view, out);
                        }
                        ChangeKind::Received => {
                            let state = ReplicaState::Finalized;
                            partition.reported(storage, change.block, state, view, out);
                        }
                        ChangeKind::Deleted => partition.deleted(storage, change.block, view, out),
                    }
                    partition.hint = None;
                });
            }
            self.nodes.node_mut(node).incremental = report.sequence;
            self.check_safe_mode();
        }
        Ok(Response::Reported {
            sequence: self.nodes.node(node).incremental,
            claim,
            commands: Vec::new(),
        })
    }

    /// Handles one part of a full report.
    ///
    /// A rejection is always returned as an error, because a DataNode that mistook it for success
    /// would not report again for hours. A duplicate part is acknowledged but not processed again.
    /// If an aborted report is resent, it is processed from the start.
    pub(crate) fn block_report(
        &mut self,
        from: &str,
        report: BlockReport,
        committed: TxId,
    ) -> Result<Response, Fault> {
        let node = self.caller(from, report.uuid)?;
        let storage = self.storage_for(node, report.storage)?;
        let response = Response::Reported {
            sequence: self.nodes.node(node).incremental,
            claim: self.claim(committed),
            commands: Vec::new(),
        };
        if self.nodes.node(node).must_reregister {
            return Ok(Response::Reported {
                sequence: self.nodes.node(node).incremental,
                claim: self.claim(committed),
                commands: alloc::vec![self.register_command()],
            });
        }
        check_part(&report)?;
        if self.nodes.storage(storage).last_report == Some(report.report_id) {
            return Ok(response);
        }
        let session = self.nodes.storage_mut(storage).session.take();
        let mut session = match session.filter(|session| session.report_id == report.report_id) {
            Some(session) if report.part < session.next_part => {
                self.nodes.storage_mut(storage).session = Some(session);
                return Ok(response);
            }
            Some(session) => session,
            None => self.open_session(node, storage, &report)?,
        };
        self.check_session(node, storage, &session, &report)?;
        session.acknowledged = session.acknowledged.min(report.acknowledged);
        session.next_part += 1;
        let last = session.next_part == session.parts;
        let recent_changes = &self.nodes.node(node).recent_changes;
        let newer = recent_changes.keys(storage, session.includes);
        if let Err(block) = self.merge_part(node, storage, &mut session, &report, &newer, last) {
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
            self.apply_open_replicas(storage, &report.open, &newer);
            let ReportSession {
                report_id,
                acknowledged,
                tally,
                ..
            } = session;
            self.conclude_report(storage, report_id, acknowledged, tally);
        } else {
            self.nodes.storage_mut(storage).session = Some(session);
        }
        self.check_safe_mode();
        Ok(response)
    }

    /// Checks that a part is the next one in its report, and that the log of recent changes still
    /// holds every change made since the report was generated.
    fn check_session(
        &self,
        node: u32,
        storage: u32,
        session: &ReportSession,
        report: &BlockReport,
    ) -> Result<(), Fault> {
        if report.part != session.next_part || report.parts != session.parts {
            return Err(self.retry_fault(
                storage,
                format!(
                    "received part {} of {}, but expected part {} of {}",
                    report.part, report.parts, session.next_part, session.parts
                ),
            ));
        }
        let entry = self.nodes.node(node);
        if !entry
            .recent_changes
            .covers(session.includes, entry.incremental)
        {
            return Err(self.retry_fault(
                storage,
                format!(
                    "too many changes have arrived since incremental report {}",
                    session.includes
                ),
            ));
        }
        Ok(())
    }

    /// Applies the report's non-FINALIZED replicas, except those that changed after the report was
    /// generated.
    pub(crate) fn apply_open_replicas(
        &mut self,
        storage: u32,
        open: &[OpenReplica],
        newer: &[u64],
    ) {
        for open in open {
            if newer.binary_search(&mix(open.block.id)).is_err() {
                self.with(open.block.id, |partition, view, out| {
                    partition.reported(storage, open.block, open.state, view, out);
                });
            }
        }
    }

    /// Starts a session for the first part of a report. This requires a free report slot. In
    /// addition, the log of recent changes must hold every change made since the report was
    /// generated.
    fn open_session(
        &mut self,
        node: u32,
        storage: u32,
        report: &BlockReport,
    ) -> Result<ReportSession, Fault> {
        let entry = self.nodes.node(node);
        if report.part != 0 {
            return Err(self.retry_fault(
                storage,
                format!(
                    "part {} belongs to an unknown report, which must start with part 0",
                    report.part
                ),
            ));
        }
        if !entry
            .recent_changes
            .covers(report.includes, entry.incremental)
        {
            let applied = entry.incremental;
            return Err(self.sequence_fault(storage, report.includes, applied));
        }
        self.admit_report(storage)?;
        let entry = self.nodes.storage_mut(storage);
        entry.has_unknown = false;
        entry.digest = None;
        Ok(ReportSession {
            report_id: report.report_id,
            parts: report.parts,
            next_part: 0,
            includes: report.includes,
            acknowledged: report.acknowledged,
            partition: 0,
            carry: Vec::new(),
            tally: MergeTally::default(),
        })
    }

    /// Returns the fault that tells a DataNode to regenerate its report, because changes were lost
    /// or arrived while the report was in flight.
    pub(crate) fn sequence_fault(&self, storage: u32, includes: u64, applied: u64) -> Fault {
        let description = format!(
            "it includes incremental report {includes}, but the last one applied is {applied}"
        );
        self.retry_fault(storage, description)
    }

    /// Acquires a report slot for this storage and starts recording incremental changes.
    pub(crate) fn admit_report(&mut self, storage: u32) -> Result<(), Fault> {
        if self.is_departing(storage) {
            let reason = "its previous replicas are still being removed";
            return Err(self.retry_fault(storage, reason.into()));
        }
        if self.nodes.storage(storage).lost && self.nodes.is_unreadable(storage) {
            return Err(self.retry_fault(storage, "its disk is hung".into()));
        }
        let (slots, length) = (self.config.report_slots, self.config.report_slot_ms);
        if !self.admission.grant(self.now, storage, slots, length) {
            return Err(Fault::new(
                FaultClass::Busy,
                format!(
                    "{slots} block reports are already being processed; request a slot again later"
                ),
            )
            .with_value(self.config.heartbeat_interval_ms));
        }
        let node = self.nodes.node_of(storage);
        let entry = self.nodes.node_mut(node);
        entry.recent_changes.start(entry.incremental);
        Ok(())
    }

    /// Returns a fault that requests a new report. The storage keeps its slot for the retry.
    pub(crate) fn retry_fault(&self, storage: u32, reason: alloc::string::String) -> Fault {
        Fault::new(
            FaultClass::Retry,
            format!(
                "block report of storage {}: {reason}; send a new one",
                self.nodes.storage(storage).uuid
            ),
        )
        .with_value(self.config.heartbeat_interval_ms)
    }

    /// Merges each partition for which all entries have now arrived. The entries of the last,
    /// incomplete partition are carried over to the next part.
    fn merge_part(
        &mut self,
        node: u32,
        storage: u32,
        session: &mut ReportSession,
        report: &BlockReport,
        newer: &[u64],
        last: bool,
    ) -> Result<(), hadal_types::BlockId> {
        let bytes = &report.finalized;
        let entries = bytes.len() / ReportEntries::ENTRY_LEN;
        let slice = |from: usize, to: usize| {
            bytes.slice(from * ReportEntries::ENTRY_LEN..to * ReportEntries::ENTRY_LEN)
        };
        let end = match entries {
            _ if last => PARTITION_COUNT,
            0 => session.partition,
            _ => ((key_at(bytes, entries - 1) >> 56) as usize).max(session.partition),
        };
        let mut at = 0;
        let mut lists = Vec::with_capacity(end - session.partition);
        for index in session.partition..end {
            let to = if index + 1 == PARTITION_COUNT {
                entries
            } else {
                entries_below(bytes, (index as u64 + 1) << 56).max(at)
            };
            let mut chunks = core::mem::take(&mut session.carry);
            if to > at {
                chunks.push(slice(at, to));
            }
            at = to;
            lists.push(chunks);
        }
        let tally = self.merge_partitions((node, storage), session.partition, &lists, newer)?;
        session.tally.add(tally);
        session.partition = end;
        if at < entries {
            session.carry.push(slice(at, entries));
        }
        Ok(())
    }

    /// Marks pending deletions as done if the report no longer lists the replica, or lists it with
    /// a different generation stamp.
    pub(crate) fn confirm_deletions(&mut self, node: u32, report: Reported<'_>) {
        let deletions = &mut self.nodes.node_mut(node).deletions;
        if deletions.len() == 0 {
            return;
        }
        for key in deletions.between(report.keys, report.storage) {
            let listed = report.find(key).map(|block| block.generation_stamp);
            let scheduled = deletions.get(key).map(|it| it.block.generation_stamp);
            if !report.is_newer(key) && listed != scheduled {
                deletions.done(key);
            }
        }
    }

    /// Finishes processing a storage's full or digest report.
    pub(crate) fn conclude_report(
        &mut self,
        storage: u32,
        report_id: u64,
        acknowledged: Epoch,
        tally: MergeTally,
    ) {
        self.admission.release(storage);
        let node = self.nodes.node_of(storage);
        let is_current_epoch = self.is_active() && acknowledged == self.epoch;
        self.drop_remembered_storage(storage);
        let entry = self.nodes.storage_mut(storage);
        entry.reported = true;
        entry.last_report = Some(report_id);
        entry.digest = None;
        if is_current_epoch && entry.content_stale {
            // The entire report was generated after the DataNode acknowledged this epoch. The node
            // has ignored deletions from previous actives since then, so the reported replicas can
            // be relied on.
            entry.content_stale = false;
            self.recheck = true;
        }
        let storages = &self.nodes.node(node).storages;
        let busy = storages.iter().any(|storage| {
            let entry = self.nodes.storage(*storage);
            entry.session.is_some()
                || entry.digest.is_some()
                || self.admission.has(*storage)
                || (!entry.reported && !entry.lost)
        });
        if !busy {
            self.nodes.node_mut(node).recent_changes.stop();
        }
        let event = BlockEvent::Reported {
            name: self.nodes.node(node).name.clone(),
            replicas: tally.replicas,
            added: tally.added,
            removed: tally.removed,
            unknown: tally.unknown,
        };
        self.event(event);
    }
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
