//! Records the end of a DataNode's decommissioning or maintenance.

use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use alloc::vec::Vec;
use hadal_proto::edit::EditOp;
use hadal_proto::nodes::{NODES_PER_CHANGE_MAX, NodeRecord};
use hadal_types::Tick;

const CHECK_INTERVAL_MS: u64 = 1_000;

#[derive(Default)]
pub(crate) struct NodeCheck {
    next_check: Tick,
}

impl NodeCheck {
    pub(crate) fn deadline(&self, ns: Reader<'_>) -> Option<Tick> {
        (ns.blocks.node_record_count() > 0 && ns.may_edit()).then_some(self.next_check)
    }

    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        self.next_check = tx.now.after_ms(CHECK_INTERVAL_MS);
        let (mut finished, mut expired) = (Vec::new(), Vec::new());
        for (name, record) in tx.tree().node_records().iter() {
            if record == NodeRecord::Decommissioning && tx.blocks.is_decommissioned(name) {
                finished.push(name.clone());
            } else if record.until_ms().is_some_and(|it| it <= tx.wall_ms) {
                expired.push(name.clone());
            }
        }
        for (mut names, record) in [
            (finished, NodeRecord::Decommissioned),
            (expired, NodeRecord::InService),
        ] {
            names.truncate(NODES_PER_CHANGE_MAX);
            if !names.is_empty() {
                tx.internal_edit(EditOp::SetNodeState { names, record });
            }
        }
    }
}
