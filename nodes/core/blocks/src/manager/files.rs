//! What the namesystem needs to write, read and recover the blocks of files.

use super::BlockManager;
use crate::api::{PlacementRequest, RecoveryError, StoredBlock};
use crate::datanodes::{PIPELINE_MAX, Topology};
use crate::locations::{add_group_locations, locate_entry, locate_group};
use crate::placement::NotEnoughTargets;
use crate::recovery::{check_recovery, plan_recovery, send_recovery};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::admin::AwaitedHolder;
use hadal_proto::client::{BlockToken, LocatedBlock, ReplicaTarget};
use hadal_proto::edit::PipelineMember;
use hadal_proto::erasure::{BlockGroup, EcPolicy, LocatedGroup, LocatedMember};
use hadal_types::{
    Block, BlockId, BlockState, DatanodeUuid, GenerationStamp, Planted, ReplicaState, StorageUuid,
    Tick, TxId, mix,
};

/// How long DataNodes may need to connect to a NameNode that became active right after it started.
/// This must be shorter than the time for which clients retry.
const SETTLING_MS: u64 = 10_000;

/// Placement and pipelines.
impl BlockManager {
    /// Chooses DataNodes for a new block, a pipeline replacement or a transfer. The targets are
    /// returned in pipeline order, each as close as possible to the previous one.
    ///
    /// The first replica goes on the writer's host if a DataNode runs there, the second on a
    /// different rack, and the third usually on the same rack as the second. The rest go anywhere,
    /// with at most two per rack where possible. With availability zones, the first replica stays
    /// in the writer's zone, and each further one goes to the least used zone and rack.
    ///
    /// Busy and slow DataNodes are avoided. Silent ones, and excluded ones that have restarted
    /// recently, are used only to give a new block two replicas or its minimum. Other excluded ones
    /// are used only if a required second replica has nowhere else to go.
    /// A DataNode that is restarting is never used.
    /// An isolated DataNode is used only in a single-node pipeline, and only if no other node can
    /// take a new block. The result may have fewer than `count` targets.
    ///
    /// # Errors
    /// Fails if no target is found, or if there are too few to reach minimum replication or
    /// [`Self::required_replicas`].
    pub fn choose_targets(
        &mut self,
        request: &PlacementRequest<'_>,
    ) -> Result<Vec<ReplicaTarget>, NotEnoughTargets> {
        self.placement.choose_targets(&mut self.nodes, request)
    }

    /// Returns how many DataNodes must have a file's bytes before they are acknowledged. This is
    /// `min_write_replicas`, unless `replication` or the number of DataNodes in service is lower.
    /// Dead DataNodes count, or an outage would lift the rule just when it matters.
    #[must_use]
    pub fn required_replicas(&self, replication: u16) -> usize {
        self.nodes.required_replicas(replication.into())
    }

    /// Returns whether exactly one DataNode is alive, in service and not restarting.
    #[must_use]
    pub fn has_lone_datanode(&self) -> bool {
        let live = self.nodes.live();
        let serving = live.filter(|it| !it.is_leaving() && !it.restart.is_announced);
        serving.take(2).count() == 1
    }

    /// Returns whether a DataNode is restarting or has yet to register, and is not overdue.
    #[must_use]
    pub fn expects_restart(&self) -> bool {
        let request = PlacementRequest::default();
        self.nodes.is_worth_waiting(&self.status, &request)
            || (self.is_settling() && self.nodes.absent_in_service().next().is_some())
    }

    /// Returns how long a writer waits for a DataNode that it cannot do without, in milliseconds.
    #[must_use]
    pub fn restart_timeout_ms(&self) -> u64 {
        self.status.config().restart_timeout_ms
    }

    fn is_settling(&self) -> bool {
        self.status.now().ms_since(self.status.active_since()) < SETTLING_MS
    }

    /// Chooses DataNodes to add to a pipeline, which may be none. Returns `None` if the writer
    /// should ask again, because a DataNode may return. `waited_ms` is as in
    /// [`hadal_proto::client::Request::GetAdditionalDatanode`].
    pub fn choose_replacements(
        &mut self,
        now: Tick,
        request: &PlacementRequest<'_>,
        waited_ms: Option<u64>,
    ) -> Option<Vec<ReplicaTarget>> {
        self.status.advance(now);
        // A DataNode that has not registered here lacks the key for the writer's token.
        let is_unknown = |node: &DatanodeUuid| self.nodes.find(*node).is_none();
        if waited_ms.is_some() && self.is_settling() && request.existing.iter().any(is_unknown) {
            return None;
        }
        let favored = self.placement.within_reach(&self.nodes, request.existing);
        let nearby = PlacementRequest {
            favored: &favored,
            ..request.clone()
        };
        if let Ok(targets) = self.choose_targets(&nearby) {
            return Some(targets);
        }
        let timeout_ms = self.status.config().restart_timeout_ms;
        let waited_ms = waited_ms.filter(|it| *it < timeout_ms && !Planted::IgnoreRestarts.is_on());
        let Some(waited_ms) = waited_ms else {
            return Some(Vec::new());
        };
        let mut exclude = request.exclude.to_vec();
        exclude.retain(|it| !self.nodes.has_recovered(now, *it, waited_ms));
        exclude.retain(|it| !self.nodes.can_rescue(now, request, *it, waited_ms));
        let relaxed = PlacementRequest {
            exclude: &exclude,
            ..request.clone()
        };
        match self.choose_targets(&relaxed) {
            Ok(targets) => Some(targets),
            Err(_) if self.nodes.is_worth_waiting(&self.status, &relaxed) => None,
            Err(_) if self.nodes.expects_rescue(now, request, waited_ms) => None,
            Err(_) => Some(Vec::new()),
        }
    }

    /// Tells DataNodes that a writer is about to set up a pipeline with their replicas of `block`,
    /// so that they wait for it before they restart.
    pub fn note_awaited(&mut self, block: Block, nodes: &[ReplicaTarget]) {
        for node in nodes {
            self.nodes.note_awaited(node.datanode, block);
        }
    }

    /// Like [`Self::note_awaited`], for an appender. It is not sent to nodes that are restarting.
    pub fn note_appender(&mut self, block: Block, pipeline: &[PipelineMember]) {
        for member in pipeline {
            if pipeline.len() == 1 || !self.nodes.is_restarting(member.datanode) {
                self.nodes.note_awaited(member.datanode, block);
            }
        }
    }

    /// Records that a writer has abandoned a block, probably because one of these nodes is down.
    pub fn note_abandoned(&mut self, pipeline: &[PipelineMember]) {
        for member in pipeline {
            self.nodes.doubt(member.datanode);
        }
    }

    /// Chooses the DataNodes for a new striped group, in the order of their indices. Only the
    /// block size, the storage policy and the excluded DataNodes of `request` are used.
    ///
    /// # Errors
    /// Fails unless there are DataNodes for all data blocks and at least one parity block.
    pub fn choose_group_targets(
        &mut self,
        policy: EcPolicy,
        request: &PlacementRequest<'_>,
    ) -> Result<Vec<LocatedMember>, NotEnoughTargets> {
        self.placement
            .choose_group_targets(&mut self.nodes, policy, request)
    }

    /// Like [`Self::pipeline_members`], but for a striped group. Keeps one DataNode per index.
    #[must_use]
    pub fn group_pipeline(
        &self,
        policy: EcPolicy,
        members: &[LocatedMember],
    ) -> Vec<PipelineMember> {
        let at = |index| {
            let member = members.iter().find(|it| it.index == index)?;
            Some(PipelineMember {
                index,
                ..self.nodes.pipeline_member(&member.target)
            })
        };
        (0..policy.width()).filter_map(at).collect()
    }

    /// Converts targets to the pipeline members to record in an edit. The targets may come from a
    /// client, so this drops duplicates and limits both the number of members and the length of
    /// their names.
    #[must_use]
    pub fn pipeline_members(&self, targets: &[ReplicaTarget]) -> Vec<PipelineMember> {
        let mut members: Vec<PipelineMember> = Vec::new();
        for target in targets.iter().take(PIPELINE_MAX) {
            if members.iter().any(|it| it.datanode == target.datanode) {
                continue;
            }
            members.push(self.nodes.pipeline_member(target));
        }
        members
    }

    /// Returns a pipeline member for each replica of an open block that has been reported with at
    /// least its generation stamp.
    pub fn reported_members(&self, block: Block) -> impl Iterator<Item = PipelineMember> {
        let open = self.map.open(block.id).into_iter();
        open.flat_map(move |open| open.replicas(block.generation_stamp.0))
            .map(|replica| self.nodes.member(replica.storage))
    }

    /// Returns the currently usable members of an open block's pipeline, in order.
    #[must_use]
    pub fn usable_pipeline(&self, block: BlockId) -> Vec<ReplicaTarget> {
        let open = self.map.open(block);
        let expected = open.into_iter().flat_map(|open| open.expected(&self.nodes));
        expected
            .filter(|storage| self.nodes.is_usable(*storage))
            .map(|storage| self.nodes.target(storage))
            .collect()
    }

    /// Returns whether a block is under construction and has no recorded length or reported
    /// replica.
    #[must_use]
    pub fn looks_unwritten(&self, block: BlockId) -> bool {
        let mut open = self
            .groups
            .entries_of(block)
            .filter_map(|id| self.map.open(id));
        let stored = self.reader().stored(block);
        stored.is_some_and(|it| it.state == BlockState::UnderConstruction && it.block.length == 0)
            && open.all(|open| open.replicas(0).next().is_none())
    }

    /// Returns whether a DataNode has finalized an open block under this generation stamp or a
    /// newer one, so that the writer cannot add to it.
    #[must_use]
    pub fn has_finalized_replica(&self, block: Block) -> bool {
        self.map.open(block.id).is_some_and(|open| {
            let mut replicas = open.replicas(block.generation_stamp.0);
            replicas.any(|it| it.state == ReplicaState::Finalized)
        })
    }

    /// Returns the DataNodes that were in a complete block's last pipeline and are still expected
    /// to report their replicas.
    #[must_use]
    pub fn unreported_replicas(&self, block: BlockId) -> Vec<ReplicaTarget> {
        self.nodes
            .targets(&self.reader().unreported_storages(block))
    }

    /// Returns the DataNodes that new groups can use.
    #[must_use]
    pub fn topology(&self) -> &Topology {
        self.nodes.topology()
    }

    /// Returns whether a conversion must be refused because its group, unlike replicas, could not
    /// survive the loss of a rack.
    #[must_use]
    pub fn lacks_racks_for(&self, group: &BlockGroup) -> bool {
        self.status.config().keep_rack_tolerance
            && self.nodes.has_multiple_racks()
            && self.topology().tolerant_width(group.policy.parity()) < group.members().count()
    }

    /// Returns whether any storage has had a type other than DISK.
    #[must_use]
    pub fn has_tiers(&self) -> bool {
        self.nodes.has_tiers()
    }
}

/// Lookups.
impl BlockManager {
    /// Returns the block map's record of a block.
    #[must_use]
    pub fn stored(&self, block: BlockId) -> Option<StoredBlock> {
        self.reader().stored(block)
    }

    /// Returns whether a block is COMPLETE.
    #[must_use]
    pub fn is_complete(&self, block: BlockId) -> bool {
        self.reader().is_complete(block)
    }

    /// Returns whether enough FINALIZED replicas with the block's final generation stamp and length
    /// have been reported for its file to be closed. This is always false until the block is
    /// COMMITTED.
    #[must_use]
    pub fn is_min_replicated(&self, block: BlockId) -> bool {
        self.reader()
            .stored(block)
            .is_some_and(|stored| stored.live >= self.status.config().min_replication)
    }

    /// Returns whether a writer may move on from a block. A striped group must be able to survive
    /// the loss of a DataNode, whereas HDFS requires only that it can be decoded.
    #[must_use]
    pub fn has_redundancy(&self, block: BlockId) -> bool {
        self.reader().has_redundancy(block)
    }

    /// Returns a block and its readable replicas. Replicas on `reader_host` come first, then those
    /// on the same rack, then those in the same availability zone,
    /// then the rest in random order. Stale and isolated DataNodes come next,
    /// followed by nodes that are leaving service. Storages whose reads hang and nodes that are
    /// restarting come last.
    ///
    /// For an open block, the locations are the nodes in its pipeline. If all replicas are corrupt,
    /// they are returned with `corrupt` set. The caller fills in `offset` and the token.
    #[must_use]
    pub fn locate(&self, block: BlockId, reader_host: Option<IpAddr>) -> Option<LocatedBlock> {
        let mut located = locate_entry(self.reader(), &self.placement, block, reader_host)?;
        add_group_locations(self.reader(), &self.placement, &mut located);
        Some(located)
    }

    /// Locates a block that was removed by an uncommitted edit. Returns the replicas awaiting
    /// deletion in no particular order, or `None` if there are none left.
    #[must_use]
    pub fn locate_removed(&self, block: BlockId) -> Option<LocatedBlock> {
        let pending: Vec<_> = self
            .nodes
            .uncommitted_deletions(mix(block))
            .filter(|deletion| self.nodes.is_usable(deletion.storage))
            .collect();
        let storages: Vec<u32> = pending.iter().map(|deletion| deletion.storage).collect();
        Some(LocatedBlock {
            block: pending.first()?.block,
            offset: 0,
            locations: self.nodes.targets(&storages),
            corrupt: false,
            under_construction: false,
            lacks_members: false,
            corrupt_replicas: 0,
            token: BlockToken::default(),
            group: None,
        })
    }

    /// Converts storages to targets with their current addresses, skipping unknown storages.
    #[must_use]
    pub fn targets_of(&self, nodes: &[(DatanodeUuid, StorageUuid)]) -> Vec<ReplicaTarget> {
        nodes
            .iter()
            .filter_map(|(datanode, storage)| self.nodes.storage_of(*datanode, *storage))
            .map(|storage| self.nodes.target(storage))
            .collect()
    }

    /// Returns the number of a block's good replicas on each rack, for `fsck`.
    #[must_use]
    pub fn racks_of(&self, block: BlockId) -> BTreeMap<String, usize> {
        let mut racks = BTreeMap::new();
        let replicas = |id| self.map.live_replicas(id);
        for storage in self.groups.entries_of(block).flat_map(replicas) {
            let rack = &self.nodes.racks()[self.nodes.rack_of(storage) as usize];
            *racks.entry(rack.clone()).or_default() += 1;
        }
        racks
    }

    /// Locates the group that has this ID or a member with this ID.
    #[must_use]
    pub fn locate_group(&self, block: BlockId) -> Option<LocatedGroup> {
        locate_group(self.reader(), &self.placement, block)
    }
}

/// Block recovery.
impl BlockManager {
    /// Checks whether [`Self::start_recovery`] would succeed now. Call this before allocating a
    /// generation stamp for the recovery.
    pub fn check_start(&mut self, now: Tick, block: BlockId) -> Result<(), RecoveryError> {
        self.status.advance(now);
        plan_recovery(self.reader(), block, None).map(|_| ())
    }

    /// Like [`Self::check_start`], but for [`Self::start_copy`].
    pub fn check_copy(
        &mut self,
        now: Tick,
        block: BlockId,
        source: BlockId,
    ) -> Result<(), RecoveryError> {
        self.status.advance(now);
        plan_recovery(self.reader(), block, Some(source)).map(|_| ())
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
        self.status.advance(now);
        self.status.note_edit(txid);
        let plan = plan_recovery(self.reader(), block, None)?;
        send_recovery(&mut self.editor(), plan, recovery_id, truncate_to)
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
        self.status.advance(now);
        self.status.note_edit(txid);
        let plan = plan_recovery(self.reader(), block, Some(source))?;
        let length = plan.length();
        send_recovery(&mut self.editor(), plan, recovery_id, Some(length))
    }

    /// Checks that a result (CommitBlockSynchronization) belongs to the most recently started
    /// recovery. After a failover, the new active has not started any recovery, so it rejects every
    /// result and starts its own.
    pub fn check_recovery(
        &self,
        block: BlockId,
        recovery_id: GenerationStamp,
    ) -> Result<(), RecoveryError> {
        check_recovery(&self.map, block, recovery_id)
    }

    /// Records that the latest recovery of a block has failed, and returns when to try again.
    /// `lost_disks` names the DataNodes whose replica is on a failed or removed disk.
    ///
    /// # Errors
    /// Same as [`Self::check_recovery`].
    pub fn recovery_failed(
        &mut self,
        now: Tick,
        block: BlockId,
        recovery_id: GenerationStamp,
        lost_disks: &[DatanodeUuid],
    ) -> Result<Tick, RecoveryError> {
        self.status.advance(now);
        crate::recovery::note_failure(&mut self.editor(), block, recovery_id, lost_disks)
    }

    /// Returns the DataNodes that the recovery of a block may have to wait for, and why.
    #[must_use]
    pub fn awaited_holders(&self, block: BlockId) -> Vec<AwaitedHolder> {
        let absent = crate::recovery::absent_holders(self.reader(), block);
        let awaited = absent.iter().filter(|it| it.until.is_some());
        let holders = awaited.map(|it| AwaitedHolder {
            datanode: it.member.name.clone(),
            absence: it.cause,
        });
        holders.collect()
    }

    /// Returns whether a missing DataNode might just be late. After this NameNode becomes active,
    /// DataNodes are given one dead interval to register. The interval restarts whenever a DataNode
    /// returns, because whatever delayed that node, such as a network partition, may be delaying
    /// others too.
    #[must_use]
    pub fn expects_datanodes(&self) -> bool {
        self.nodes.expects_datanodes(&self.status)
    }
}
