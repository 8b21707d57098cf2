//! The summary that `fsck -storagepolicies` prints.

use hadal_client_core::LocatedBlock;
use hadal_proto::storage::{PolicyFit, StoragePolicy, StorageType};
use std::cmp::Reverse;
use std::collections::BTreeMap;

const SATISFYING: &str = "\nBlocks satisfying the specified storage policy:\n\
    Storage Policy                  # of blocks       % of blocks\n";
const VIOLATING: &str = "\nBlocks NOT satisfying the specified storage policy:\n\
    Storage Policy                  Specified Storage Policy      # of blocks       % of blocks\n";

/// The number of blocks for each combination of policy and sorted replica types.
#[derive(Default)]
pub(crate) struct PolicySummary(BTreeMap<(StoragePolicy, Vec<StorageType>), u64>);

fn satisfies(policy: StoragePolicy, types: &[StorageType]) -> bool {
    !types.is_empty() && !PolicyFit::new(policy, types.len(), types.iter().copied()).needs_move()
}

/// Formats replica types and the policy that they satisfy, as in `DISK:1,ARCHIVE:2(WARM)`.
fn describe(specified: StoragePolicy, types: &[StorageType]) -> String {
    let counts: Vec<String> = types
        .chunk_by(|a, b| a == b)
        .map(|same| format!("{}:{}", same[0].hdfs_name(), same.len()))
        .collect();
    let mut policies = [specified, StoragePolicy::default()]
        .into_iter()
        .chain(StoragePolicy::ALL);
    match policies.find(|policy| satisfies(*policy, types)) {
        Some(policy) => format!("{}({})", counts.join(","), policy.hdfs_name()),
        None => counts.join(","),
    }
}

impl PolicySummary {
    pub(crate) fn add(&mut self, policy: StoragePolicy, block: &LocatedBlock) {
        let mut types: Vec<_> = block.locations.iter().map(|it| it.storage_type).collect();
        types.sort();
        *self.0.entry((policy, types)).or_default() += 1;
    }

    pub(crate) fn misplaced(&self) -> u64 {
        let rows = self
            .0
            .iter()
            .filter(|((policy, types), _)| !satisfies(*policy, types));
        rows.map(|(_, count)| count).sum()
    }

    pub(crate) fn report(&self) -> String {
        let total: u64 = self.0.values().sum();
        let mut rows: Vec<_> = self.0.iter().collect();
        rows.sort_by_key(|(_, count)| Reverse(**count));
        let (mut good, mut bad) = (String::new(), String::new());
        for ((policy, types), count) in rows {
            let (actual, specified) = (describe(*policy, types), policy.hdfs_name());
            let percent = *count as f64 * 100.0 / total as f64;
            if satisfies(*policy, types) {
                good += &format!("{actual:<25} {count:>10}  {percent:>19.4}%\n");
            } else {
                bad += &format!("{actual:<35} {specified:<20} {count:>10}  {percent:>19.4}%\n");
            }
        }
        if bad.is_empty() {
            format!("{SATISFYING}{good}\nAll blocks satisfy specified storage policy.")
        } else {
            format!("{SATISFYING}{good}{VIOLATING}{bad}")
        }
    }
}
