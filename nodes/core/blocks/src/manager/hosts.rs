//! Host lists, and the progress of DataNodes that are leaving service.

use super::BlockManager;
use crate::datanodes::HostLists;
use crate::decommission::{BlockingBlock, is_entry_blocking_decommission};
use crate::departures::DepartureKind;
use alloc::vec::Vec;
use hadal_types::{BlockId, DatanodeUuid, Tick};

impl BlockManager {
    /// Applies the operator's host lists. DataNodes that are no longer included are dropped and
    /// cannot register. DataNodes on the exclude or maintenance list start the corresponding
    /// transition, and those removed from either list return to service.
    pub fn set_hosts(&mut self, now: Tick, hosts: HostLists) {
        self.status.advance(now);
        self.nodes.load_hosts(now, hosts);
        self.with_first_step(|this| {
            for node in 0..this.nodes.all().len() as u32 {
                if !this.nodes.is_known(node) {
                    continue;
                }
                if this.nodes.node(node).alive && !this.nodes.is_admitted(node) {
                    this.depart(node, DepartureKind::Datanode);
                }
                let editor = &mut editor!(this);
                this.decommission.apply_exclusion(
                    editor,
                    &mut this.reports,
                    &mut this.departures,
                    node,
                );
            }
        });
        self.editor().check_safe_mode();
    }

    /// Returns examples of blocks that prevent a DataNode from leaving service, as of the last
    /// check.
    #[must_use]
    pub fn held_up(&self, datanode: DatanodeUuid) -> Vec<BlockingBlock> {
        let node = self.nodes.find(datanode).map(|node| self.nodes.node(node));
        let blockers = node.into_iter().flat_map(|node| &node.blockers);
        blockers
            .filter_map(|(block, in_service, needed)| {
                Some(BlockingBlock {
                    stored: self.reader().stored(*block)?,
                    in_service: *in_service,
                    needed: *needed,
                })
            })
            .collect()
    }

    /// Returns whether a block is holding up a decommission, meaning that it has a replica on a
    /// decommissioning DataNode and too few replicas elsewhere.
    #[must_use]
    pub fn is_blocking_decommission(&self, block: BlockId) -> bool {
        if self.nodes.leaving() == 0 {
            return false;
        }
        self.groups
            .entries_of(block)
            .any(|id| is_entry_blocking_decommission(self.reader(), id))
    }

    pub(super) fn depart(&mut self, node: u32, kind: DepartureKind) {
        let editor = &mut editor!(self);
        self.departures.begin(editor, &mut self.reports, node, kind);
    }
}
