//! Rolling upgrades. In a quarter of all seeds, an operator upgrades the nodes to the next version,
//! one at a time and in random order, while the workload and the faults continue. The operator then
//! finalizes the upgrade and uses the new version's features.

use super::images::send_command;
use super::nodes::{Cluster, Dfs};
use crate::node::{Crash, NodeId};
use crate::rng::Rng;
use crate::world::Handle;
use hadal_proto::admin::{Request, Response};
use hadal_proto::upgrade::UpgradeAction;
use hadal_types::{FormatRange, FormatVersion};
use std::time::Duration;

/// The format versions that the next release supports.
const NEXT: FormatRange = FormatRange {
    oldest: FormatVersion::OLDEST,
    newest: FormatVersion::NEXT,
};
/// The maximum delay between steps, in milliseconds.
const STEP_MS: u64 = 4_000;

/// Starts an upgrade in some runs. No new step begins after `end`.
pub(super) fn start(world: &Handle, cluster: &Cluster, mut rng: Rng, end: Duration) {
    if !rng.chance(1, 4) {
        return;
    }
    world.set_formats(cluster.admin, NEXT);
    let operator = Operator {
        handle: world.clone(),
        dfs: cluster.admin_dfs(world),
        namenodes: cluster.namenodes.len(),
        rng,
        end,
    };
    let task = operator.run(cluster.daemons());
    world.spawn_on(cluster.admin, "upgrade", task);
}

struct Operator {
    handle: Handle,
    dfs: Dfs,
    namenodes: usize,
    rng: Rng,
    end: Duration,
}

impl Operator {
    async fn run(mut self, mut nodes: Vec<NodeId>) {
        let action = UpgradeAction::Prepare;
        if !self.send_command(Request::RollingUpgrade { action }).await {
            return;
        }
        self.handle.count("upgrades started", 1);
        self.rng.shuffle(&mut nodes);
        for node in nodes {
            self.pause().await;
            // A node that is down picks up the new version when it next starts.
            let was_up = self.handle.is_up(node);
            if was_up {
                self.handle.crash(node, Crash::Process);
            }
            self.handle.set_formats(node, NEXT);
            if was_up {
                self.handle.restart(node);
            }
        }
        let action = UpgradeAction::Finalize;
        if !self.send_command(Request::RollingUpgrade { action }).await {
            return;
        }
        self.handle.count("upgrades finalized", 1);
        for number in 0.. {
            self.pause().await;
            let text = format!("note {number}");
            if !self.send_command(Request::SetNote { text }).await {
                return;
            }
            self.handle.count("edits in the new format", 1);
        }
    }

    async fn pause(&mut self) {
        let wait = self.rng.below(STEP_MS);
        self.handle.sleep(Duration::from_millis(wait)).await;
    }

    /// Sends a request to each NameNode in turn until one executes it. Returns `false` if the run
    /// ends first.
    async fn send_command(&mut self, request: Request) -> bool {
        for index in (0..self.namenodes).cycle() {
            if self.handle.now() >= self.end {
                return false;
            }
            let response = send_command(&self.handle, &self.dfs, index, &request).await;
            if matches!(
                response,
                Some(Ok(Response::RollingUpgrade { .. } | Response::Done))
            ) {
                return true;
            }
            self.pause().await;
        }
        false
    }
}
