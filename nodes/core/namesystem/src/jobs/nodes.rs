//! Records new DataNodes, and the end of a DataNode's decommissioning or maintenance.

use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::edit::EditOp;
use hadal_proto::nodes::{NODES_PER_CHANGE_MAX, NodeRecord};
use hadal_types::{FormatVersion, Tick};

const CHECK_INTERVAL_MS: u64 = 1_000;

fn unlisted(ns: Reader<'_>) -> impl Iterator<Item = &String> {
    let has_records = ns.state.format().version >= FormatVersion::V7;
    ns.blocks
        .unlisted_datanodes()
        .take_while(move |_| has_records)
}

#[derive(Default)]
pub(crate) struct NodeCheck {
    next_check: Tick,
}

impl NodeCheck {
    pub(crate) fn deadline(&self, ns: Reader<'_>) -> Option<Tick> {
        let has_work = ns.blocks.node_record_count() > 0 || unlisted(ns).next().is_some();
        (has_work && ns.may_edit()).then_some(self.next_check)
    }

    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        self.next_check = tx.now.after_ms(CHECK_INTERVAL_MS);
        let mut finished = Vec::new();
        let mut in_service: Vec<_> = unlisted(tx.reader()).cloned().collect();
        for (name, record) in tx.tree().node_records().iter() {
            if record == NodeRecord::Decommissioning && tx.blocks.is_decommissioned(name) {
                finished.push(name.clone());
            } else if record.until_ms().is_some_and(|it| it <= tx.wall_ms) {
                in_service.push(name.clone());
            }
        }
        for (mut names, record) in [
            (finished, NodeRecord::Decommissioned),
            (in_service, NodeRecord::InService),
        ] {
            names.truncate(NODES_PER_CHANGE_MAX);
            if !names.is_empty() {
                tx.internal_edit(EditOp::SetNodeState { names, record });
            }
        }
    }
}
