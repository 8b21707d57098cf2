//! Gives each of a superuser's calls a known outcome.
//!
//! An exact model cannot tolerate a delayed attempt that takes effect later. A link uses its
//! control over the simulated network to discard such attempts, and then repeats the call.

use super::nodes::{ARCHIVIST, Cluster, Dfs};
use crate::node::{NodeId, Status};
use crate::rng::Rng;
use crate::world::Handle;
use hadal_client_core::ClientError;
use hadal_proto::client::{Request, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_types::Role;
use snapshot_model::Driver;
use std::time::Duration;

/// A call that takes longer than this may have left an attempt with another NameNode.
const SLOW_CALL: Duration = Duration::from_millis(100);
/// The time allowed for a running NameNode to process the calls that it has received.
const DRAIN_TIME: Duration = Duration::from_millis(500);

/// A superuser's connection to the cluster.
pub(super) struct Link {
    pub(super) world: Handle,
    pub(super) dfs: Dfs,
    pub(super) node: NodeId,
    pub(super) namenodes: Vec<NodeId>,
    pub(super) rng: Rng,
    pub(super) was_repeated: bool,
    /// Cleared for the final checks, which are retried until the garbage is gone.
    pub(super) may_have_garbage: bool,
}

impl Link {
    /// Connects from a new machine.
    pub(super) fn new(world: &Handle, cluster: &Cluster, rng: Rng) -> Self {
        let node = world.add_caller(ARCHIVIST, Role::Admin);
        Self {
            world: world.clone(),
            dfs: cluster.dfs(world, node),
            node,
            namenodes: cluster.namenodes.clone(),
            rng,
            was_repeated: false,
            may_have_garbage: true,
        }
    }

    /// Ensures that no earlier attempt can take effect after the next call.
    pub(super) async fn fence(&self) {
        for namenode in &self.namenodes {
            self.world.reset_connections(self.node, *namenode);
        }
        loop {
            let was_paused = self
                .namenodes
                .iter()
                .any(|it| self.world.status(*it) == Status::Paused);
            self.world.sleep(DRAIN_TIME).await;
            if !was_paused {
                return;
            }
        }
    }

    /// Fences if a mutation that began at `start` may have been sent more than once. The retry cache
    /// does not stop a delayed attempt of a call that was rejected or changed nothing.
    async fn fence_if_slow(&self, start: Duration) {
        if self.world.now() - start > SLOW_CALL {
            self.fence().await;
        }
    }
}

impl Driver for Link {
    async fn call(&mut self, request: Request) -> Result<Response, Fault> {
        self.was_repeated = false;
        loop {
            let start = self.world.now();
            let outcome = match self.dfs.call(request.clone()).await {
                Ok(response) => Ok(response),
                Err(ClientError::Fault(fault))
                    if !fault.is_retriable() && fault.class != FaultClass::SafeMode =>
                {
                    Err(fault)
                }
                Err(error) => {
                    tracing::info!("repeating {request:?}: {error}");
                    self.was_repeated = true;
                    self.fence().await;
                    continue;
                }
            };
            if request.is_mutation() {
                tracing::info!("{request:?} returned {outcome:?}");
                self.fence_if_slow(start).await;
            }
            return outcome;
        }
    }

    fn was_repeated(&self) -> bool {
        self.was_repeated
    }

    fn may_have_garbage(&self) -> bool {
        self.may_have_garbage
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.rng.below(bound)
    }

    fn count(&mut self, event: &'static str) {
        self.world.count(event, 1);
    }
}
