//! Evicts writers from a DataNode that stays, or is about to end.

use super::{Common, Shutdown};
use hadal_env::Notify;
use hadal_proto::{Fault, FaultClass};
use std::sync::Arc;

/// Asks the writers of one shard to continue without this DataNode.
pub(crate) struct Eviction {
    common: Arc<Common>,
    ordered: Notify,
}

impl Eviction {
    pub(crate) fn new(common: Arc<Common>) -> Self {
        Self {
            common,
            ordered: Notify::new(),
        }
    }

    /// Marks this moment, for [`Self::ordered_since`].
    pub(crate) fn mark(&self) -> u64 {
        self.ordered.mark()
    }

    /// Resolves once writers that were there at `mark` are evicted.
    pub(crate) async fn ordered_since(&self, mark: u64) {
        self.ordered.changed(mark).await;
    }

    /// Evicts everybody who writes through this shard now.
    pub(crate) fn evict(&self) {
        self.ordered.notify();
    }

    /// The fault that tells a writer why.
    pub(crate) fn fault(&self, name: &str) -> Fault {
        match self.common.shutdown.get() {
            None => Fault::new(FaultClass::Retry, format!("{name} evicts its writers")),
            Some(Shutdown::Restart) => Fault::new(
                FaultClass::Restarting,
                format!("{name} restarts and will be back soon"),
            ),
            Some(Shutdown::Final) => Fault::new(FaultClass::Retry, format!("{name} shuts down")),
        }
    }

    /// Whether the process is about to end. New streams are refused then.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.common.shutdown.get().is_some()
    }
}
