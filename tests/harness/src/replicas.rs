//! Checks a file's replicas on the DataNodes.

use crate::{TestClient, TestCluster, eventually_within};
use hadal_client_core::Dfs;
use std::path::PathBuf;
use std::time::Duration;

/// A replica as reported by its DataNode.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Replica {
    /// The ID of the block that this replica belongs to.
    pub block: u64,
    /// The replica's generation stamp.
    pub stamp: u64,
    /// The length in bytes.
    pub length: u64,
    /// The replica state, such as `FINALIZED`.
    pub state: String,
    /// The ID of the DataNode that stores the replica.
    pub datanode: String,
    /// The file that holds the data, possibly along with other replicas.
    pub file: PathBuf,
    /// Where the data starts in that file, in bytes.
    pub offset: u64,
}

impl TestCluster {
    /// Returns a DataNode's replicas in the order of their block IDs, or why it did not respond.
    pub fn replicas(&self, id: &str) -> Result<Vec<Replica>, String> {
        let response = self.debug(&["dn-replicas", "--id", id])?;
        let parse = |replica: &serde_json::Value| {
            Some(Replica {
                block: replica["block"].as_i64()?.cast_unsigned(),
                stamp: replica["generation_stamp"].as_u64()?,
                length: replica["length"].as_u64()?,
                state: replica["state"].as_str()?.into(),
                datanode: id.into(),
                file: replica["file"].as_str()?.into(),
                offset: replica["file_offset"].as_u64()?,
            })
        };
        let listed = response["replicas"].as_array().into_iter().flatten();
        let replicas: Option<Vec<_>> = listed.map(parse).collect();
        let mut replicas = replicas.expect("every replica has all fields");
        replicas.sort();
        Ok(replicas)
    }

    /// Waits until every block of a closed file has exactly `count` replicas, all FINALIZED and
    /// with the same length and generation stamp. Returns the replicas.
    ///
    /// # Panics
    ///
    /// Panics if this does not happen within `limit`.
    pub fn await_equal_replicas(
        &self,
        client: &TestClient,
        dfs: &Dfs,
        path: &str,
        count: usize,
        limit: Duration,
    ) -> Vec<Replica> {
        eventually_within("all replicas match", limit, || {
            let located = client.block_on(dfs.locations(path, 0, u64::MAX));
            let located = located.map_err(|error| error.to_string())?;
            let mut found = Vec::new();
            for id in self.datanode_ids() {
                found.extend(self.replicas(&id)?);
            }
            found.retain(|replica| located.blocks.iter().any(|b| b.block.id.0 == replica.block));
            found.sort();
            for block in located.blocks.iter().map(|located| located.block) {
                let block_replicas: Vec<_> =
                    found.iter().filter(|r| r.block == block.id.0).collect();
                let matches_block = |replica: &&Replica| {
                    replica.stamp == block.generation_stamp.0
                        && replica.length == block.length
                        && replica.state.eq_ignore_ascii_case("FINALIZED")
                };
                if block_replicas.len() != count || !block_replicas.iter().all(matches_block) {
                    return Err(format!(
                        "the NameNode has {block}, but the DataNodes have {block_replicas:?}"
                    ));
                }
            }
            Ok(found)
        })
    }
}
