//! What `hadal nodes` has recorded about DataNodes.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use hadal_proto::nodes::NodeRecord;

/// The maximum number of records. Those that are not in effect are dropped to make room.
pub const NODE_RECORDS_MAX: usize = 16_384;

/// The latest record for each DataNode ID. Cloning is cheap.
#[derive(Clone, Default)]
pub struct NodeRecords(Arc<BTreeMap<String, NodeRecord>>);

impl NodeRecords {
    pub(crate) fn put(&mut self, names: &[String], record: NodeRecord) {
        let records = Arc::make_mut(&mut self.0);
        records.extend(names.iter().map(|name| (name.clone(), record)));
        if records.len() > NODE_RECORDS_MAX {
            records.retain(|_, it| it.is_in_effect());
        }
    }

    /// Returns the record for a DataNode, unless no command has named it.
    pub fn get(&self, name: &str) -> Option<NodeRecord> {
        self.0.get(name).copied()
    }

    /// Iterates over the records in order of their IDs.
    pub fn iter(&self) -> impl Iterator<Item = (&String, NodeRecord)> {
        self.0.iter().map(|(name, record)| (name, *record))
    }
}
