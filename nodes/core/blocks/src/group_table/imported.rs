//! Paces the parity checks of groups that were imported from HDFS.
//!
//! None of these groups has fingerprints. Queuing them all would read every striped byte after
//! the import, and would delay the checks of new groups. They are instead admitted to the queue a
//! few at a time, in ID order. Repairs never wait for this.

use super::Groups;
use crate::datanodes::Registry;
use crate::status::Status;
use hadal_types::BlockId;

/// Each round admits one group per this many DataNodes. With full RS-6-3 groups and the default
/// interval, each DataNode of a large cluster then reads about 13 MiB per second.
const DATANODES_PER_CHECK: usize = 30;
/// The maximum number of groups examined per round, most of which may already be verified.
const EXAMINED_MAX: usize = 4_096;

impl Groups {
    /// Returns whether this is an imported group whose turn for a parity check has not come yet.
    pub(crate) fn is_check_deferred(&self, status: &Status, id: BlockId) -> bool {
        id >= self.next_imported && status.import().is_some_and(|it| it.info.has_block(id))
    }

    /// Admits the next imported groups, unless DataNodes are still busy with other groups.
    pub(crate) fn admit_imported_groups(&mut self, status: &Status, nodes: &Registry) {
        let Some(import) = status.import() else {
            return;
        };
        let limit = nodes.alive().len().div_ceil(DATANODES_PER_CHECK);
        let mut room = limit.saturating_sub(self.jobs.len());
        for (id, group) in self.table.range(self.next_imported..).take(EXAMINED_MAX) {
            if room == 0 || !import.info.has_block(*id) {
                break;
            }
            self.next_imported = id.internal(1);
            if !group.is_verified() {
                self.changed.insert(*id);
                room -= 1;
            }
        }
    }
}
