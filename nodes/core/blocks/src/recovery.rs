//! The NameNode's side of block recovery. The NameNode picks a primary DataNode and accepts only
//! the result of the latest attempt.

use crate::under_construction::{OpenReported, Recovery};
use crate::{BlockManager, RecoveryError};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::datanode::{Action, RecoveryWork};
use hadal_proto::edit::PipelineMember;
use hadal_proto::erasure::LocatedGroup;
use hadal_types::{
    Block, BlockId, BlockState, GenerationStamp, ReplicaState, Tick, TxId, mix, partition_of,
};
use smallvec::SmallVec;

/// Maximum number of DataNodes named in an error message.
const NAMED_MAX: usize = 8;

/// The information needed to start a recovery.
pub(crate) struct Plan {
    pub(crate) known: Block,
    /// Storages that may have a replica.
    pub(crate) candidates: Vec<u32>,
    /// See [`RecoveryWork::has_missing_member`].
    pub(crate) has_missing_member: bool,
    /// See [`RecoveryWork::source`].
    pub(crate) source: Option<Block>,
    /// DataNodes that have already been tried as the primary.
    pub(crate) tried: SmallVec<[u32; 3]>,
    /// See [`RecoveryWork::group`].
    pub(crate) group: Option<Box<LocatedGroup>>,
}

impl BlockManager {
    /// Checks whether [`Self::start_recovery`] would succeed now. Call this before allocating a
    /// generation stamp for the recovery.
    pub fn check_start(&mut self, now: Tick, block: BlockId) -> Result<(), RecoveryError> {
        self.advance(now);
        self.plan_recovery(block, None).map(|_| ())
    }

    /// Like [`Self::check_start`], but for [`Self::start_copy`].
    pub fn check_copy(
        &mut self,
        now: Tick,
        block: BlockId,
        source: BlockId,
    ) -> Result<(), RecoveryError> {
        self.advance(now);
        self.plan_recovery(block, Some(source)).map(|_| ())
    }

    /// Plans a recovery, or returns the reason that one cannot start now.
    fn plan_recovery(
        &self,
        block: BlockId,
        source: Option<BlockId>,
    ) -> Result<Plan, RecoveryError> {
        let key = mix(block);
        let partition = &self.partitions[partition_of(block)];
        let entry = partition
            .table
            .get(key)
            .ok_or(RecoveryError::UnknownBlock(block))?;
        if entry.is_complete() {
            return Err(RecoveryError::Complete(block));
        }
        let known = entry.block();
        let open = partition.open.get(&key);
        let running = open.and_then(|open| open.recovery.as_ref());
        if let Some(recovery) = running
            && self.now.ms_since(recovery.started) < self.config.recovery_timeout_ms
            // If the primary is dead, do not wait for its result.
            && recovery.tried.last().is_some_and(|primary| self.nodes.node(*primary).alive)
        {
            return Err(RecoveryError::Running {
                block,
                running: recovery.id,
            });
        }
        let pipeline = open.map_or(&[][..], |open| &open.pipeline);
        let reported = || {
            let open = open.into_iter();
            open.flat_map(|open| open.replicas(known.generation_stamp.0))
        };
        let finalized = partition.live_replicas(key);

        let tried = running.map_or_else(SmallVec::new, |recovery| recovery.tried.clone());
        if let Some(source) = source {
            let stored = self
                .stored(source)
                .ok_or(RecoveryError::UnknownBlock(source))?;
            return Ok(Plan {
                known,
                candidates: self.copy_candidates(source, self.reported_holders(block))?,
                // Any one replica of the source has all the data.
                has_missing_member: false,
                source: Some(stored.block),
                group: None,
                tried,
            });
        }
        if self.has_diverged(block) {
            return self.plan_salvage(known, tried);
        }
        if let Some(plan) = self.plan_group_recovery(block, &tried)? {
            return Ok(plan);
        }
        let (candidates, unavailable) = self.possible_holders(block);
        if candidates.is_empty() {
            return Err(self.no_candidate_error(block, pipeline, &unavailable));
        }
        let lacks_member = if pipeline.is_empty() {
            candidates.len() < self.presumed_pipeline_len(known, usize::from(entry.replication))
        } else {
            let mut members = pipeline.iter();
            members.any(|it| !self.nodes.is_member_alive(it) && !self.is_permanently_lost(it))
        };
        // A replica has all flushed data if its DataNode has not restarted, or if the replica has
        // the committed length. If no available replica meets either condition, wait for the
        // missing pipeline members. They may hold acknowledged data that recovery would otherwise
        // lose. HDFS does not wait.
        let has_all_data = |replica: &OpenReported| entry.is_final() && replica.block == known;
        let usable = || reported().filter(|replica| self.nodes.is_usable(replica.storage));
        // A hung disk still has its data, however long it has been hanging.
        let has_hung_member = pipeline
            .iter()
            .any(|it| self.nodes.has_written_off_storage(it));
        let has_missing_member = (has_hung_member || lacks_member && self.expects_datanodes())
            && !usable().any(has_all_data);
        if has_missing_member
            && usable().all(|replica| replica.state == ReplicaState::Rwr)
            && !finalized.iter().any(|it| self.nodes.is_usable(*it))
        {
            return Err(RecoveryError::AwaitsOthers(block));
        }
        Ok(Plan {
            known,
            candidates,
            has_missing_member,
            source: None,
            group: None,
            tried,
        })
    }

    /// Returns whether another history has replaced the replicas that a recovery needs. An ordinary
    /// recovery would conclude that nothing was written, and silently drop the block.
    fn has_diverged(&self, block: BlockId) -> bool {
        let is_unreported = |id: &BlockId| self.reported_holders(*id).is_empty();
        let unreported = || self.entries_of(block).filter(is_unreported);
        unreported().any(|id| !self.foreign_nodes(id).is_empty())
            && unreported().count() > self.parity_of(block)
    }

    /// Plans a recovery from the other history's replicas, if the operator has allowed that.
    fn plan_salvage(&self, block: Block, tried: SmallVec<[u32; 3]>) -> Result<Plan, RecoveryError> {
        let (generation_stamp, candidates) = self
            .newest_foreign_version(block.id)
            .filter(|_| self.config.salvage_open_files && !block.id.is_grouped())
            .ok_or(RecoveryError::Diverged(block.id))?;
        Ok(Plan {
            known: Block {
                generation_stamp,
                ..block
            },
            candidates,
            has_missing_member: false,
            source: None,
            group: None,
            tried,
        })
    }

    /// Returns the storages that have reported a current replica of an open block.
    fn reported_holders(&self, block: BlockId) -> Vec<u32> {
        let partition = &self.partitions[partition_of(block)];
        let open = partition.open.get(&mix(block)).zip(self.entry(block));
        let reported = open
            .into_iter()
            .flat_map(|(open, entry)| open.replicas(entry.stamp()));
        reported
            .map(|replica| replica.storage)
            .chain(partition.live_replicas(mix(block)))
            .collect()
    }

    /// Returns the usable and the unavailable storages that may have a replica of an open block.
    pub(crate) fn possible_holders(&self, block: BlockId) -> (Vec<u32>, Vec<u32>) {
        let open = self.partitions[partition_of(block)].open.get(&mix(block));
        let mut candidates = self.reported_holders(block);
        // Add each DataNode only once, even if it has several candidate storages. The DataNode
        // finds the right volume itself, and a second request to the same node would preempt the
        // recovery.
        for storage in open.into_iter().flat_map(|open| open.expected(&self.nodes)) {
            let is_same_node = |it: &u32| self.nodes.node_of(*it) == self.nodes.node_of(storage);
            let mut usable = candidates.iter().filter(|it| self.nodes.is_usable(**it));
            if !usable.any(is_same_node) {
                candidates.push(storage);
            }
        }
        let foreign = self.foreign_nodes(block);
        candidates.retain(|it| !foreign.contains(&self.nodes.node_of(*it)));
        candidates.sort_unstable();
        candidates.dedup();
        candidates
            .into_iter()
            .partition(|storage| self.nodes.is_usable(*storage))
    }

    /// Returns one usable storage for each DataNode that has either `source` or one of the `copies`
    /// that earlier attempts made.
    fn copy_candidates(
        &self,
        source: BlockId,
        copies: Vec<u32>,
    ) -> Result<Vec<u32>, RecoveryError> {
        let sources = self.partitions[partition_of(source)].live_replicas(mix(source));
        let mut nodes = BTreeSet::new();
        let candidates: Vec<u32> = copies
            .into_iter()
            .chain(sources)
            .filter(|it| self.nodes.is_usable(*it) && nodes.insert(self.nodes.node_of(*it)))
            .collect();
        if candidates.is_empty() {
            return Err(RecoveryError::NoReplica(source));
        }
        Ok(candidates)
    }

    /// Returns whether a missing DataNode might just be late. After this NameNode becomes active,
    /// DataNodes are given one dead interval to register. The interval restarts whenever a DataNode
    /// returns, because whatever delayed that node, such as a network partition, may be delaying
    /// others too.
    #[must_use]
    pub fn expects_datanodes(&self) -> bool {
        let since = self.active_since.max(self.nodes.last_joined_at);
        self.now.ms_since(since) < self.config.dead_interval_ms
    }

    /// Returns the error that explains why no DataNode can recover a block. `unavailable` lists the
    /// unavailable storages that may hold a replica.
    pub(crate) fn no_candidate_error(
        &self,
        block: BlockId,
        pipeline: &[PipelineMember],
        unavailable: &[u32],
    ) -> RecoveryError {
        if pipeline.is_empty() && unavailable.is_empty() {
            return RecoveryError::NoReplica(block);
        }
        let unavailable = unavailable
            .iter()
            .map(|storage| self.nodes.member(*storage));
        let members = pipeline.iter().cloned().chain(unavailable);
        let awaited: BTreeSet<String> = members
            .filter(|member| !self.is_permanently_lost(member))
            .map(|member| member.name)
            .collect();
        if awaited.is_empty() {
            // Members that appear to be permanently lost may still return. A DataNode that started
            // without its disks looks like a replacement node, but the operator may soon restart it
            // with the disks attached.
            return if self.expects_datanodes() {
                RecoveryError::AwaitsOthers(block)
            } else {
                RecoveryError::GivenUp(block)
            };
        }
        let names: Vec<String> = awaited.into_iter().take(NAMED_MAX).collect();
        let names = names.join(", ");
        RecoveryError::HoldersUnavailable { block, names }
    }

    /// Starts block recovery. `recovery_id` is the generation stamp that edit `txid` allocated for
    /// the recovery. Once `txid` is committed, a live DataNode is told to act as the primary. Nodes
    /// that have not been tried yet are preferred. For a truncation, `truncate_to` is the new
    /// length.
    ///
    /// # Errors
    /// See [`RecoveryError`]. In particular, this fails if another recovery is in progress and has
    /// not timed out.
    pub fn start_recovery(
        &mut self,
        now: Tick,
        txid: TxId,
        block: BlockId,
        recovery_id: GenerationStamp,
        truncate_to: Option<u64>,
    ) -> Result<(), RecoveryError> {
        self.advance(now);
        self.txid = self.txid.max(txid);
        let plan = self.plan_recovery(block, None)?;
        self.send_recovery(plan, recovery_id, truncate_to)
    }

    /// Starts a copy-on-truncate. This is a recovery of `block` in which every DataNode that has
    /// `source` first copies the beginning of it. `block` must already have its final length, and a
    /// generation stamp below `recovery_id`. `source` must not change until `block` is COMPLETE.
    ///
    /// # Errors
    /// Same as [`Self::start_recovery`], but never [`RecoveryError::GivenUp`].
    pub fn start_copy(
        &mut self,
        now: Tick,
        txid: TxId,
        block: BlockId,
        recovery_id: GenerationStamp,
        source: BlockId,
    ) -> Result<(), RecoveryError> {
        self.advance(now);
        self.txid = self.txid.max(txid);
        let plan = self.plan_recovery(block, Some(source))?;
        let length = plan.known.length;
        self.send_recovery(plan, recovery_id, Some(length))
    }

    /// Chooses the primary, queues its command and records the attempt.
    fn send_recovery(
        &mut self,
        plan: Plan,
        recovery_id: GenerationStamp,
        truncate_to: Option<u64>,
    ) -> Result<(), RecoveryError> {
        let Plan {
            known,
            candidates,
            has_missing_member,
            source,
            group,
            mut tried,
        } = plan;
        let (block, key) = (known.id, mix(known.id));
        let primary = candidates
            .iter()
            .map(|storage| self.nodes.node_of(*storage))
            .min_by_key(|node| {
                let entry = self.nodes.node(*node);
                (
                    tried.contains(node),
                    entry.stale || entry.is_isolated(),
                    core::cmp::Reverse(entry.last_heartbeat),
                    *node,
                )
            })
            .ok_or(RecoveryError::NoReplica(block))?;
        if tried.contains(&primary) {
            // Every candidate has been tried, so start over.
            tried.clear();
        }
        tried.push(primary);
        let work = RecoveryWork {
            block: known,
            recovery_id,
            locations: self.nodes.targets(&candidates),
            has_missing_member,
            truncate_to,
            upgrade: self
                .upgrades
                .open
                .filter(|upgrade| block.serial() <= upgrade.last_block)
                .map(|upgrade| upgrade.txid),
            source,
            group,
            foreign: self
                .newer
                .lineage
                .excluded_from_recovery(known.generation_stamp),
        };
        let (cause, started) = (self.txid, self.now);
        self.nodes.node_mut(primary).outbox.push(
            cause,
            Action::RecoverBlock {
                work: alloc::vec![work],
            },
        );
        self.with(block, |partition, _, _| {
            partition.open.entry(key).or_default().recovery = Some(Recovery {
                id: recovery_id,
                started,
                tried,
            });
            if let Some(entry) = partition.table.get_mut(key)
                && !entry.is_final()
            {
                entry.set_state(BlockState::UnderRecovery);
            }
        });
        Ok(())
    }

    /// Checks that a result (CommitBlockSynchronization) belongs to the most recently started
    /// recovery. After a failover, the new active has not started any recovery, so it rejects every
    /// result and starts its own.
    pub fn check_recovery(
        &self,
        block: BlockId,
        recovery_id: GenerationStamp,
    ) -> Result<(), RecoveryError> {
        let key = mix(block);
        let partition = &self.partitions[partition_of(block)];
        let entry = partition
            .table
            .get(key)
            .ok_or(RecoveryError::UnknownBlock(block))?;
        if entry.is_complete() {
            return Err(RecoveryError::Complete(block));
        }
        let expected = partition
            .open
            .get(&key)
            .and_then(|open| open.recovery.as_ref())
            .map_or(GenerationStamp(0), |recovery| recovery.id);
        if expected == recovery_id && expected != GenerationStamp(0) {
            Ok(())
        } else {
            Err(RecoveryError::OtherRecovery {
                block,
                expected,
                got: recovery_id,
            })
        }
    }
}
