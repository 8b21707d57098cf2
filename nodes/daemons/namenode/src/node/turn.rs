//! One iteration of the NameNode's event loop. Each iteration executes all pending outputs of the
//! namesystem, the failover controller, and the journal writer.

use super::{Node, dispatch, election};
use hadal_blocks::BlockEvent;
use hadal_env::Env;
use hadal_namesystem::{Event as NamesystemEvent, Namesystem, Output as NamesystemOutput, View};
use hadal_proto::qjournal::LogDigest;
use hadal_types::{LogLimit, Tick};
use std::rc::Rc;

impl<E: Env> Node<E> {
    /// Executes the outputs of the namesystem, the controller, and the journal writer until none
    /// are left.
    pub(crate) fn turn(self: &Rc<Self>) {
        self.activity
            .observe(&self.env, self.namesystem.borrow().as_ref());
        self.observe_shares();
        // Outside the loop, which would otherwise run until no call is left waiting.
        dispatch::release_waiting_calls(self);
        loop {
            let mut is_idle = !self.execute_outputs();
            self.begin_walks();
            self.queue_returned_reads();
            self.supply_keys();
            self.roll_and_purge_segments();
            is_idle &= !election::turn(self);
            is_idle &= !self.note_commits();
            if is_idle {
                if let Some(namesystem) = self.namesystem.borrow().as_ref() {
                    self.calls.publish(namesystem);
                }
                return self.calls.flush();
            }
        }
    }

    /// Executes the namesystem's outputs. Returns whether there were any.
    pub(crate) fn execute_outputs(self: &Rc<Self>) -> bool {
        let mut any = false;
        loop {
            let output = self
                .namesystem
                .borrow_mut()
                .as_mut()
                .and_then(Namesystem::poll_output);
            let Some(output) = output else { return any };
            any = true;
            self.namesystem_output(output);
        }
    }

    fn namesystem_output(self: &Rc<Self>, output: NamesystemOutput) {
        match output {
            NamesystemOutput::Edits { first, records } => {
                self.activity.counters().edits.count += records.len() as u64;
                self.edit_log.append(first, records);
            }
            NamesystemOutput::RollSegment { .. } => {
                if let Err(error) = self.edit_log.writer.roll(self.env.now()) {
                    tracing::warn!("cannot roll the edit log: {error}");
                }
            }
            NamesystemOutput::Reply {
                ticket,
                answer,
                after,
            } => self.answer(ticket, answer, after),
            NamesystemOutput::Policies { ticket, policies } => {
                self.calls.note_policies(ticket, policies);
            }
            NamesystemOutput::Event(event) => {
                match &event {
                    NamesystemEvent::LeaseRecovered { .. } => {
                        self.env.count_event("lease recoveries");
                        self.calls.note_lease_recovered();
                    }
                    NamesystemEvent::BytesLost { bytes, .. } => self.calls.note_lost_bytes(*bytes),
                    NamesystemEvent::SingleReplica { .. } => {
                        self.calls.single_replica_pipelines.update(|it| it + 1);
                    }
                    NamesystemEvent::LimitReached { limit, count } => {
                        self.calls.limits.reached(self.env.now(), *limit, *count);
                    }
                    NamesystemEvent::Block(BlockEvent::LeftSafeMode { .. }) => {
                        self.env.count_event("safe-mode exits");
                    }
                    _ => {}
                }
                log_event(&event, &self.event_limit, self.env.now());
            }
        }
    }

    /// Starts the namespace walks that calls are waiting for. The walks run on other cores.
    fn begin_walks(self: &Rc<Self>) {
        loop {
            let walk = self
                .namesystem
                .borrow_mut()
                .as_mut()
                .and_then(Namesystem::poll_walk);
            let Some(mut walk) = walk else { return };
            let walked = self.env.compute_low_priority(move || walk.step());
            let node = Rc::clone(self);
            self.env.spawn("namenode walk", async move {
                let walked = walked.await;
                if let Some(namesystem) = node.namesystem.borrow_mut().as_mut() {
                    namesystem.handle_walked(walked);
                }
                node.kick();
            });
        }
    }

    /// Returns a view of all applied edits and the journal's running digest at its last txid.
    /// Returns `None` while edits are unconfirmed or waiting for the writer, since no digest covers
    /// them yet.
    pub(crate) fn view_with_digest(self: &Rc<Self>) -> Option<(View, LogDigest)> {
        self.execute_outputs();
        self.kick();
        let (slot, journal) = (self.namesystem.borrow(), &self.edit_log.writer);
        let namesystem = slot.as_ref()?;
        if namesystem.committed() == namesystem.applied() {
            return Some((namesystem.view(), journal.committed_digest()));
        }
        journal.digest_after_submitted(self.env.now())?;
        let end = journal.read(|writer| writer.appended().filter(|_| writer.is_writing()))?;
        (end.txid == namesystem.applied()).then(|| (namesystem.view(), end.digest))
    }
}

/// Logs an event. `limit` applies to events that clients can trigger repeatedly.
fn log_event(event: &NamesystemEvent, limit: &LogLimit, now: Tick) {
    match event {
        NamesystemEvent::DatanodeError { name, message } => {
            tracing::error!("DataNode {name} reports: {message}");
        }
        NamesystemEvent::RepliesFailed { count } => {
            tracing::warn!("{count} calls failed because this NameNode lost the active role")
        }
        NamesystemEvent::AccessKeysRevoked { count } => {
            tracing::warn!(
                "revoked all {count} access keys, because discarded edits may have revoked any of them (see security.keep_restored_access_keys); create new keys with `hadal keys create`"
            )
        }
        NamesystemEvent::UnallocatedReplicas {
            block,
            generation_stamp,
        } => {
            if let Some(suppressed) = limit.admit(now) {
                tracing::warn!(
                    "DataNodes have replicas that no NameNode allocated, up to {block} and generation stamp {generation_stamp}: a client was able to create them because cluster.block_tokens is off. They are kept for a week{suppressed}"
                );
            }
        }
        NamesystemEvent::LeaseRecoveryStarted {
            inode,
            holder,
            block,
        } => {
            if let Some(suppressed) = limit.admit(now) {
                let block = block.map_or_else(String::new, |(id, recovery)| {
                    format!(" and its last block {id} (recovery ID {recovery})")
                });
                tracing::info!(
                    "recovering the lease of {holder} on inode {inode}{block}{suppressed}"
                );
            }
        }
        NamesystemEvent::LeaseRecovered { inode } => {
            if let Some(suppressed) = limit.admit(now) {
                tracing::info!("lease recovery closed inode {inode}{suppressed}");
            }
        }
        NamesystemEvent::BytesLost { path, block, bytes } => tracing::error!(
            "{path:?} has lost its last {bytes} bytes: no DataNode has an intact copy of the end of \
             {block}; restore the file from its source"
        ),
        NamesystemEvent::SingleReplica { path } => {
            if let Some(suppressed) = limit.admit(now) {
                tracing::warn!(
                    "{path:?} is being written with a single replica; check the other DataNodes \
                     and the network between them{suppressed}"
                );
            }
        }
        NamesystemEvent::TrashDeleted { path } => {
            tracing::info!("deleted trash checkpoint {path:?}")
        }
        NamesystemEvent::TrashSkipped { path, reason } => {
            if let Some(suppressed) = limit.admit(now) {
                tracing::warn!("the trash emptier skipped {path:?}: {reason:?}{suppressed}");
            }
        }
        // Each limit has its own rate of log lines.
        NamesystemEvent::LimitReached { .. } => {}
        NamesystemEvent::Block(event) => log_block_event(event),
    }
}

fn log_block_event(event: &BlockEvent) {
    match event {
        // There are millions of these at startup, and logging each one would take longer than
        // processing the reports.
        BlockEvent::Completed { block, inode } => {
            tracing::trace!("{block} of inode {inode} is complete")
        }
        BlockEvent::Corrupt { name, block } => {
            tracing::warn!("the replica of {block} on DataNode {name} is corrupt");
        }
        BlockEvent::Inconsistent { group } => tracing::error!(
            "cannot rebuild a data block of {group}, because its parity is wrong; run fsck to find the file"
        ),
        BlockEvent::StaleMetadata { message } => tracing::error!("{message}"),
        BlockEvent::Refused { name, reason } => {
            tracing::warn!("rejected DataNode {name}: {reason}")
        }
        BlockEvent::Registered {
            datanode,
            name,
            again,
        } => {
            let again = if *again { " again" } else { "" };
            tracing::info!("DataNode {name} ({datanode}) registered{again}");
        }
        BlockEvent::DuplicateAddress {
            name,
            other,
            address,
        } => {
            tracing::warn!(
                "DataNode {name} registered {address}, which is also the address of DataNode \
                 {other}; unless {other} has stopped or moved, give each its own address"
            );
        }
        BlockEvent::HealthChanged { name, health } => {
            tracing::info!("the health of DataNode {name} is now {}", health.label());
        }
        BlockEvent::Dead {
            datanode,
            name,
            replicas,
        } => {
            tracing::warn!("DataNode {name} ({datanode}) is dead; replicas lost: {replicas}");
        }
        BlockEvent::Decommissioned { datanode, name } => {
            tracing::info!("DataNode {name} ({datanode}) is decommissioned and can be stopped");
        }
        BlockEvent::InMaintenance { datanode, name } => {
            tracing::info!("DataNode {name} ({datanode}) is in maintenance and can be stopped");
        }
        BlockEvent::Reported {
            name,
            replicas,
            added,
            removed,
            unknown,
        } => {
            tracing::info!(
                replicas,
                added,
                removed,
                unknown,
                "processed a block report from DataNode {name}"
            );
        }
        BlockEvent::LeftSafeMode { safe, total } => {
            tracing::info!("left safe mode with {safe} of {total} blocks reported");
        }
        BlockEvent::ReportsDropped { name } => {
            tracing::info!(
                "dropped reports from DataNode {name} because namenode.max_queued_reports was reached; it will register and report again"
            );
        }
    }
}
