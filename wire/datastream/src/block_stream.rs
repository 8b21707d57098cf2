//! One block on its way through a pipeline of DataNodes: what is in flight, what is acknowledged, and how to recover
//! when a node fails.

mod phase;
#[cfg(test)]
mod tests;

use crate::packet::Packet;
use crate::replacement::{ReplaceOptions, SlowNodes};
use crate::unacked::Unacked;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::transfer::WriteStage;
use hadal_types::{Block, DatanodeUuid, GenerationStamp, Tick};
use phase::{End, Phase, Restart};
use thiserror::Error;

/// More recoveries than this without a newly acknowledged byte fail the write (HDFS
/// `dfs.client.pipeline.recovery.max-retries`).
pub const RECOVERIES_MAX: u32 = 5;
/// Without a newly acknowledged byte, so many failures are put down to nodes that moved. After that the nodes are blamed.
const MOVES_MAX: u32 = 10;

/// Why a block stream is given up.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PipelineError {
    /// No node is left.
    #[error("All datanodes of {block} are bad. Aborting...")]
    AllBad {
        /// Which block.
        block: Block,
    },
    /// The same packet failed too often.
    #[error(
        "failing write: tried pipeline recovery of {block} {RECOVERIES_MAX} times without success at offset {offset}"
    )]
    TooManyRecoveries {
        /// Which block.
        block: Block,
        /// First byte not acknowledged.
        offset: u64,
    },
    /// A failed node could not be replaced, and the policy demands it.
    #[error(
        "failed to replace a bad datanode of {block}: {reason}; {left} of {replication} are left. Add DataNodes, or set client.replace_datanode_policy or client.replace_datanode_best_effort"
    )]
    NoReplacement {
        /// Which block.
        block: Block,
        /// Nodes left.
        left: usize,
        /// Copies wanted.
        replication: u16,
        /// Why there is no other.
        reason: String,
    },
}

/// An acknowledgement that does not fit what the writer sent. The stream has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ImpossibleAck {
    /// It goes beyond what was pushed.
    #[error("the pipeline acknowledged {offset} bytes of the block, more than it was sent")]
    NeverSent {
        /// Bytes acknowledged.
        offset: u64,
    },
    /// The block ends elsewhere, or nobody asked for its end yet.
    #[error("the pipeline ended the block after {offset} bytes, where the writer did not")]
    NotTheEnd {
        /// Bytes acknowledged.
        offset: u64,
    },
}

/// What the driver does after a failure.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recovery {
    /// Nothing was acknowledged, and the pipeline was never set up. Abandon the block, ask for another one without
    /// the failed nodes, and send everything again.
    Abandon,
    /// Ask for a new generation stamp, set up the remaining nodes at the acknowledged length, report the pipeline to
    /// the NameNode, and resend what was not acknowledged.
    Continue,
}

/// One block, as its writer sees it: the packets, the nodes, and how far it has come.
#[derive(Debug)]
pub struct BlockStream {
    /// Its length is the acknowledged one.
    block: Block,
    /// Generation stamp of the last pipeline that the NameNode has on record. Every replica has at least this one.
    recorded_stamp: GenerationStamp,
    phase: Phase,
    unacked: Unacked,
    nodes: Vec<ReplicaTarget>,
    failures: Failures,
    /// Readers may rely on its bytes: it was reopened for append, or flushed.
    relied_on: bool,
    slow: SlowNodes,
    options: ReplaceOptions,
}

/// What went wrong with the block so far.
#[derive(Debug, Default)]
struct Failures {
    nodes: Vec<DatanodeUuid>,
    /// So many of `nodes`, from the first, failed before the last progress.
    before_progress: usize,
    /// Recoveries since the last progress.
    recoveries: u32,
    /// Failures since the last progress that were put down to a node that moved.
    moves: u32,
    /// Acknowledged bytes at the last recovery. More than that is progress.
    acked: u64,
}

impl BlockStream {
    /// A new block and its pipeline.
    #[must_use]
    pub fn new(block: Block, nodes: Vec<ReplicaTarget>) -> Self {
        Self {
            block: Block { length: 0, ..block },
            recorded_stamp: block.generation_stamp,
            phase: Phase::SettingUp { end: None },
            unacked: Unacked::default(),
            nodes,
            failures: Failures::default(),
            relied_on: false,
            slow: SlowNodes::default(),
            options: ReplaceOptions::default(),
        }
    }

    /// Sets how failed nodes are replaced.
    #[must_use]
    pub fn with_options(self, options: ReplaceOptions) -> Self {
        Self { options, ..self }
    }

    /// A finalised block, reopened for append on the nodes that have it. The first thing to do with it is
    /// [`Recovery::Continue`].
    #[must_use]
    pub fn reopen(block: Block, nodes: Vec<ReplicaTarget>) -> Self {
        Self {
            block,
            phase: Phase::Reopening { tried: false },
            failures: Failures {
                acked: block.length,
                ..Failures::default()
            },
            relied_on: true,
            ..Self::new(block, nodes)
        }
    }

    /// The block with its present generation stamp. Its length is the acknowledged one.
    #[must_use]
    pub fn block(&self) -> Block {
        self.block
    }

    /// The block as of the last pipeline that the NameNode has on record.
    #[must_use]
    pub fn recorded_block(&self) -> Block {
        Block {
            generation_stamp: self.recorded_stamp,
            ..self.block
        }
    }

    /// The nodes still in the pipeline, in order.
    #[must_use]
    pub fn nodes(&self) -> &[ReplicaTarget] {
        &self.nodes
    }

    /// Nodes that failed on this block.
    #[must_use]
    pub fn bad_nodes(&self) -> &[DatanodeUuid] {
        &self.failures.nodes
    }

    /// Bytes acknowledged by every node of the pipeline.
    #[must_use]
    pub fn acked(&self) -> u64 {
        self.block.length
    }

    /// Bytes queued or sent and not acknowledged.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.unacked.bytes()
    }

    /// Takes a packet for sending.
    pub fn push(&mut self, packet: Packet) {
        assert!(!self.is_ending(), "no packet follows the end of a block");
        self.unacked.push(packet);
    }

    /// The next packet to put on the stream; it counts as sent.
    pub fn poll_send(&mut self) -> Option<&Packet> {
        self.unacked.poll_send()
    }

    /// The block ends at `length` bytes, all of which were pushed. Asking again changes nothing.
    pub fn finish(&mut self, length: u64) {
        let asked = End {
            length,
            sent: false,
        };
        match &mut self.phase {
            Phase::SettingUp { end } | Phase::Streaming { end, .. } => {
                end.get_or_insert(asked);
            }
            Phase::Reopening { .. } => panic!("a reopened block is set up before it ends"),
            Phase::Finished => {}
        }
    }

    /// The length of the block, when its end-of-block frame is due. The frame then counts as sent.
    pub fn poll_finish(&mut self) -> Option<u64> {
        let all_sent = self.unacked.all_sent();
        let end = self.phase.end_mut().filter(|end| all_sent && !end.sent)?;
        end.sent = true;
        Some(end.length)
    }

    /// Whether the end of the block was requested: no packet may follow.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.phase.end().is_some() || self.is_finished()
    }

    /// Every node has finalised its replica.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Finished)
    }

    /// Everything but the end of the block is acknowledged, so a failure now is a failed close. No replacement joins
    /// for it: the NameNode re-replicates finished blocks itself.
    fn is_closing(&self) -> bool {
        self.is_finished()
            || self
                .phase
                .end()
                .is_some_and(|end| end.length == self.acked())
    }

    /// The pipeline reported that it is set up.
    pub fn handle_established(&mut self) {
        if let Phase::SettingUp { end } = self.phase {
            self.phase = Phase::Streaming { end, restart: None };
        }
    }

    /// All nodes acknowledged the first `offset` bytes.
    ///
    /// # Errors
    /// [`ImpossibleAck::NeverSent`].
    pub fn handle_ack(&mut self, offset: u64) -> Result<(), ImpossibleAck> {
        if offset > self.acked() && self.unacked.end().is_none_or(|end| offset > end) {
            return Err(ImpossibleAck::NeverSent { offset });
        }
        self.handle_established();
        if offset > self.acked() {
            self.block.length = offset;
            self.failures.before_progress = self.failures.nodes.len();
            self.failures.moves = 0;
        }
        self.unacked.handle_acked(self.block.length);
        Ok(())
    }

    /// All nodes acknowledged the end-of-block frame: they have finalised the block with `length` bytes.
    ///
    /// # Errors
    /// [`ImpossibleAck`].
    pub fn handle_end_ack(&mut self, length: u64) -> Result<(), ImpossibleAck> {
        self.handle_ack(length)?;
        if !self.is_closing() {
            return Err(ImpossibleAck::NotTheEnd { offset: length });
        }
        self.phase = Phase::Finished;
        Ok(())
    }

    /// The bytes acknowledged so far were flushed: readers may see them.
    pub fn handle_flushed(&mut self) {
        self.relied_on |= self.acked() > 0;
    }

    /// Takes the nodes (a bit each) that reported themselves as slow in an acknowledgement. Returns the index of one
    /// that did so too often: the caller treats it as failed.
    pub fn handle_slow(&mut self, slow_nodes: u64) -> Option<usize> {
        let threshold = self.options.slow_acks_max?;
        let pipeline = self.nodes.iter().map(|node| node.datanode);
        self.slow.handle_ack(pipeline, slow_nodes, threshold)
    }

    /// The stream failed. `bad_node` is the pipeline index of the node at fault, if known. If not, the first node is
    /// blamed: it is the only one that this client talks to.
    ///
    /// # Errors
    /// [`PipelineError`] when the write cannot go on.
    pub fn handle_failure(&mut self, bad_node: Option<usize>) -> Result<Recovery, PipelineError> {
        let index = bad_node
            .filter(|index| *index < self.nodes.len())
            .unwrap_or(0);
        if index < self.nodes.len() {
            self.remove_node(index);
        }
        let acked = self.acked();
        if acked > self.failures.acked {
            self.failures.recoveries = 0;
        }
        self.failures.acked = acked;
        self.failures.recoveries += 1;
        if self.failures.recoveries > RECOVERIES_MAX {
            return Err(PipelineError::TooManyRecoveries {
                block: self.block,
                offset: acked,
            });
        }
        match self.handle_interrupted() {
            Recovery::Continue if self.nodes.is_empty() => {
                Err(PipelineError::AllBad { block: self.block })
            }
            recovery => Ok(recovery),
        }
    }

    /// The pipeline could not be set up again: one more node has failed. The NameNode has this block on record with a
    /// pipeline, so it is never abandoned.
    ///
    /// # Errors
    /// As [`BlockStream::handle_failure`].
    pub fn handle_recovery_failure(
        &mut self,
        bad_node: Option<usize>,
    ) -> Result<Recovery, PipelineError> {
        self.handle_established();
        self.handle_failure(bad_node)
    }

    /// Takes the NameNode's word on where the nodes are now. Returns whether one has the block at another address than before.
    /// That explains a failure whoever was blamed for it: a node that waits for a silent one looks silent itself.
    pub fn handle_locations(&mut self, current: &[ReplicaTarget]) -> bool {
        let (id, mut has_moved) = (self.block.id, false);
        for node in &mut self.nodes {
            if let Some(now) = current.iter().find(|now| now.datanode == node.datanode) {
                has_moved |= now.address_for(id) != node.address_for(id);
                node.clone_from(now);
            }
        }
        has_moved
    }

    /// The stream failed because a node was asked at an outdated address. All nodes stay, and this does not count as a
    /// recovery. `None`: that happened too often, and the node is to be treated as failed.
    pub fn handle_moved(&mut self) -> Option<Recovery> {
        if self.failures.moves == MOVES_MAX {
            return None;
        }
        self.failures.moves += 1;
        Some(self.handle_interrupted())
    }

    fn remove_node(&mut self, index: usize) {
        let node = self.nodes.remove(index);
        self.failures.nodes.push(node.datanode);
    }

    /// The stream is gone, and no node is to blame: the caller's future may have been dropped in the middle of an
    /// operation. The same nodes are set up again, and everything without an acknowledgement is sent again. This does
    /// not count as a recovery.
    pub fn handle_interrupted(&mut self) -> Recovery {
        self.unacked.handle_lost();
        if let Phase::Reopening { tried } = &mut self.phase {
            *tried = true;
        }
        if self.is_finished() {
            let end = End {
                length: self.acked(),
                sent: false,
            };
            self.phase = Phase::Streaming {
                end: Some(end),
                restart: None,
            };
        }
        if let Some(end) = self.phase.end_mut() {
            end.sent = false;
        }
        match self.phase {
            Phase::SettingUp { .. } => Recovery::Abandon,
            _ => Recovery::Continue,
        }
    }

    /// A node of the pipeline announced its restart. If it is the only one left, or runs on the writer's own `host`,
    /// it stays in the pipeline and the stream waits for it (HDFS's `shouldWaitForRestart`). Otherwise the others
    /// continue without it. Neither counts as a recovery. `None`: the node has nothing worth waiting for, and is to
    /// be treated as failed.
    pub fn handle_restarting(
        &mut self,
        bad_node: Option<usize>,
        host: Option<IpAddr>,
    ) -> Option<Recovery> {
        let index = bad_node.filter(|index| *index < self.nodes.len())?;
        let Phase::Streaming { restart, .. } = &mut self.phase else {
            return None;
        };
        let node = &self.nodes[index];
        if self.nodes.len() == 1 || host == Some(node.address.ip()) {
            *restart = Some(Restart {
                node: node.datanode,
                deadline: restart.and_then(|earlier| earlier.deadline),
            });
        } else {
            self.remove_node(index);
        }
        Some(self.handle_interrupted())
    }

    /// Whether the stream waits for a restarting node.
    #[must_use]
    pub fn awaits_restart(&self) -> bool {
        self.phase.restart().is_some()
    }

    /// Waits for the restarting node, if there is one, until `deadline`. A deadline that was set before stays.
    pub fn limit_restart(&mut self, deadline: Tick) {
        if let Phase::Streaming {
            restart: Some(restart),
            ..
        } = &mut self.phase
        {
            restart.deadline.get_or_insert(deadline);
        }
    }

    /// Whether the restarting node still has time to come back.
    #[must_use]
    pub fn may_still_restart(&self, now: Tick) -> bool {
        let deadline = self.phase.restart().and_then(|restart| restart.deadline);
        deadline.is_some_and(|deadline| now < deadline)
    }

    /// The restarting node did not come back in time. Returns its index, to be treated as failed.
    pub fn handle_restart_overdue(&mut self) -> Option<usize> {
        let Phase::Streaming { restart, .. } = &mut self.phase else {
            return None;
        };
        let awaited = restart.take()?.node;
        self.nodes.iter().position(|node| node.datanode == awaited)
    }

    /// Another block takes over everything queued (after [`Recovery::Abandon`]).
    pub fn handle_replaced(&mut self, block: Block, nodes: Vec<ReplicaTarget>) {
        assert_eq!(
            self.acked(),
            0,
            "only a block without acknowledged bytes is replaced"
        );
        self.block = Block { length: 0, ..block };
        self.recorded_stamp = block.generation_stamp;
        self.nodes = nodes;
        self.phase = Phase::SettingUp {
            end: self.phase.end(),
        };
    }

    /// Whether another node should join before the stream continues after a failure.
    #[must_use]
    pub fn wants_replacement(&self, replication: u16) -> bool {
        let begun = self.acked() > 0 || !self.failures.nodes.is_empty();
        begun
            && !self.is_closing()
            && !self.awaits_restart()
            && self
                .options
                .policy
                .wants(replication, self.nodes.len(), self.relied_on)
    }

    /// No other node is available. Nodes that failed before the last progress may have come back, and may be chosen
    /// again. Returns whether there were any.
    pub fn readmit_failed(&mut self) -> bool {
        let readmitted = core::mem::take(&mut self.failures.before_progress);
        self.failures.nodes.drain(..readmitted);
        readmitted > 0
    }

    /// A node that now holds the acknowledged bytes joins the end of the pipeline.
    pub fn handle_replacement(&mut self, node: ReplicaTarget) {
        self.nodes.push(node);
        if let Phase::Reopening { tried } = &mut self.phase {
            *tried = true;
        }
    }

    /// The block continues under a new generation stamp.
    pub fn handle_new_stamp(&mut self, stamp: GenerationStamp) {
        assert!(stamp > self.block.generation_stamp, "stamps only grow");
        self.block.generation_stamp = stamp;
    }

    /// The stage with which to set up a recovered pipeline. A recovery that failed half-way has already raised the
    /// generation stamp of some replicas: those lie between the recorded stamp and the new one.
    #[must_use]
    pub fn recovery_stage(&self) -> WriteStage {
        let (old, acked) = (self.recorded_stamp, self.acked());
        match self.phase {
            Phase::Reopening { tried: false } => WriteStage::Append { old },
            Phase::Reopening { tried: true } => WriteStage::AppendRecovery { old },
            _ if self.is_closing() => WriteStage::CloseRecovery { old, length: acked },
            _ => WriteStage::StreamingRecovery { old, acked },
        }
    }

    /// The recovered pipeline is set up, and the NameNode has it on record. A block that was closing is finished with
    /// that.
    pub fn handle_recovered(&mut self) {
        self.recorded_stamp = self.block.generation_stamp;
        self.phase = if self.is_closing() {
            Phase::Finished
        } else {
            Phase::Streaming {
                end: self.phase.end(),
                restart: None,
            }
        };
    }
}
