//! Decides whether DataNodes can be stopped without cutting off a reader or a writer.
//!
//! The caller keeps the cursor and the age of the check, so a check needs no state on the NameNode.
//! It visits only the blocks of the DataNodes in question, a bounded number per step.

use crate::api::StoredBlock;
use crate::datanodes::{AdminState, Datanode, NodeSet};
use crate::group_table::{Group, Indices};
use crate::reader::Reader;
use crate::schedule::Budget;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::admin::{StopCursor, StopStep};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{BlockId, Planted, ReplicaState, Tick, mix, unmix};

/// Maximum number of files that a refusal names.
const EXAMPLES_MAX: usize = 5;
/// How long to wait for a DataNode, in addition to two heartbeat intervals.
const HEARTBEAT_SLACK_MS: u64 = 2_000;

/// One step of `hadal ok-to-stop`.
pub struct StopCheck<'a> {
    reader: Reader<'a>,
    now: Tick,
    elapsed_ms: u64,
    /// How long a running DataNode can be silent.
    silence_max_ms: u64,
    stopping: NodeSet,
}

impl<'a> StopCheck<'a> {
    pub(crate) fn new(reader: Reader<'a>, now: Tick, elapsed_ms: u64) -> Self {
        let interval_ms = reader.status.config().heartbeat_interval_ms;
        Self {
            reader,
            now,
            elapsed_ms,
            silence_max_ms: interval_ms
                .saturating_mul(2)
                .saturating_add(HEARTBEAT_SLACK_MS),
            stopping: NodeSet::default(),
        }
    }

    /// Examines the next blocks of `datanodes`. `describe` names a block that is at risk.
    ///
    /// # Errors
    /// Fails if one of `datanodes` has not registered, or has not reported its blocks.
    pub fn step(
        mut self,
        datanodes: &[String],
        mut from: StopCursor,
        describe: impl Fn(StoredBlock) -> String,
    ) -> Result<StopStep, Fault> {
        let Reader { nodes, map, .. } = self.reader;
        let find = |name: &String| {
            nodes.find_name(name).ok_or_else(|| {
                Fault::new(FaultClass::NotFound, format!("{name} has not registered"))
            })
        };
        let stopping: Vec<u32> = datanodes.iter().map(find).collect::<Result<_, _>>()?;
        self.stopping = stopping.iter().copied().collect();
        if self.elapsed_ms < self.silence_max_ms && nodes.live().any(|it| self.is_awaited(it)) {
            return Ok(StopStep::Wait);
        }
        let (mut budget, mut at_risk) = (Budget::for_step(), BTreeMap::new());
        while !budget.is_spent()
            && let Some(&node) = stopping.get(from.datanode as usize)
        {
            let (keys, next) = if self.is_down(nodes.node(node)) {
                (Vec::new(), None)
            } else if nodes.has_reported(node) {
                map.scan_node(nodes, node, from.key, &mut budget)
            } else {
                let message = format!("{} has not reported its blocks yet", nodes.node(node).name);
                return Err(Fault::new(FaultClass::Retry, message));
            };
            let lost = keys
                .into_iter()
                .map(unmix)
                .filter(|it| !self.survives(*it, &mut budget));
            at_risk.extend(
                lost.filter_map(|it| self.reader.stored(it))
                    .map(|it| (it.inode, it)),
            );
            from.datanode += u32::from(next.is_none());
            from.key = next.unwrap_or(0);
        }
        Ok(if !at_risk.is_empty() {
            let examples = at_risk
                .into_values()
                .take(EXAMPLES_MAX)
                .map(describe)
                .collect();
            StopStep::Unsafe { examples }
        } else if (from.datanode as usize) < stopping.len() {
            StopStep::Continue { from }
        } else {
            StopStep::Safe
        })
    }

    /// Returns whether a DataNode has proved to be running since the check began. Its state does
    /// not show that, because a node that has died counts as live for minutes.
    fn is_running(&self, node: &Datanode) -> bool {
        let limit_ms = self.elapsed_ms.min(self.silence_max_ms);
        let is_recent = self.now.ms_since(node.last_heartbeat) < limit_ms;
        !node.disconnected
            && !node.restart.is_announced
            && (is_recent || Planted::TrustSilentHolder.is_on())
    }

    /// Returns whether a DataNode has stopped already, so that stopping it changes nothing.
    fn is_down(&self, node: &Datanode) -> bool {
        let is_overdue = self.now.ms_since(node.last_heartbeat) >= self.silence_max_ms;
        !node.alive || (is_overdue && (node.disconnected || node.is_stale()))
    }

    /// Returns whether a heartbeat or report from a DataNode could soon change the result.
    fn is_awaited(&self, node: &Datanode) -> bool {
        let is_settled =
            self.is_running(node) && node.storages.iter().all(|it| self.is_current(*it));
        !is_settled && !self.is_down(node)
    }

    /// Returns whether the map reflects what a storage holds.
    fn is_current(&self, storage: u32) -> bool {
        let storage = self.reader.nodes.storage(storage);
        // In safe mode, the NameNode does not ask for the report that clears `content_stale`.
        let is_stale = storage.content_stale
            && self.reader.status.is_active()
            && !self.reader.status.in_safe_mode();
        storage.lost || (storage.reported && !is_stale)
    }

    /// Returns whether a storage will keep serving its replicas.
    fn remains(&self, storage: u32) -> bool {
        let nodes = self.reader.nodes;
        let owner = nodes.owner(storage);
        // The operator has been told that these nodes can be turned off at any time.
        let is_released = matches!(
            owner.admin_state,
            AdminState::Decommissioned | AdminState::InMaintenance { .. }
        );
        !self.stopping.contains(nodes.node_of(storage))
            && !is_released
            && self.is_running(owner)
            && self.is_current(storage)
            && nodes.is_usable(storage)
            && nodes.can_be_source(storage)
    }

    fn survives(&self, block: BlockId, budget: &mut Budget) -> bool {
        let Some(entry) = self.reader.map.entry(block) else {
            return true;
        };
        if entry.is_final() && entry.is_empty() {
            return true;
        }
        match self
            .reader
            .groups
            .containing(block)
            .filter(|_| entry.is_member())
        {
            None => self.keeps_replica(block),
            // No file depends on the parity of an unfinished conversion.
            Some(group) if group.is_complete() && !group.relies_on_parity() => true,
            Some(group) => {
                budget.spend(group.layout.policy.width().into());
                self.group_survives(group, entry.is_final())
            }
        }
    }

    fn group_survives(&self, group: &Group, has_final_length: bool) -> bool {
        let layout = &group.layout;
        let remaining: Indices = (0..layout.policy.width())
            .filter(|index| {
                let member = layout.member(*index);
                (member.length > 0 || !has_final_length) && self.keeps_replica(member.id)
            })
            .collect();
        let needed = match has_final_length {
            true => layout.needed(),
            // A writer fails unless its group could survive one more loss.
            false => usize::from(layout.policy.data()) + 1,
        };
        (remaining.len() >= needed && group.contradicting.is_none())
            || (!layout.is_striped() && group.owned().is_within(remaining))
    }

    /// Returns whether a block, or one member of a group, keeps a replica that is up to date.
    fn keeps_replica(&self, block: BlockId) -> bool {
        let Reader { nodes, map, .. } = self.reader;
        let Some(entry) = map.entry(block) else {
            return false;
        };
        let is_kept = |storage: u32| {
            let mut corrupt = map.corrupt(block).iter();
            self.remains(storage)
                && nodes.owner(storage).deletions.get(mix(block)).is_none()
                && corrupt.all(|it| nodes.node_of(it.storage) != nodes.node_of(storage))
        };
        if entry.is_final() && map.live_replicas(block).into_iter().any(is_kept) {
            return true;
        }
        let Some(open) = map.open(block) else {
            return false;
        };
        if open.pipeline.is_empty() {
            return open.reported.iter().any(|it| is_kept(it.storage));
        }
        open.expected(nodes).any(|expected| {
            // The DataNode chooses the volume, so match its report by node.
            let node = nodes.node_of(expected);
            let mut reported = open.replicas(entry.stamp());
            let reported = reported.find(|it| nodes.node_of(it.storage) == node);
            // An idle writer has not noticed a restart, so its pipeline still lists the node.
            let stamp = entry.block().generation_stamp;
            let may_have_restarted = nodes.node(node).registered_stamp >= stamp;
            match reported {
                // A striped writer never resumes a broken stream.
                _ if may_have_restarted && entry.is_member() => false,
                // This counts a restarted node too. A writer that is cut off from the NameNode
                // looks like an idle one, which must not hold up a rollout.
                Some(replica) => replica.state != ReplicaState::Rwr && is_kept(replica.storage),
                // The first report of a new replica may still be on its way.
                None => !may_have_restarted && is_kept(expected),
            }
        })
    }
}
