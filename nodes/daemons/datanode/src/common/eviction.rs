//! Evicts writers from a DataNode, either while it keeps running or as it shuts down.

use super::{Common, Shutdown};
use hadal_env::Notify;
use hadal_proto::{Fault, FaultClass};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Signals the writers on one shard to continue without this DataNode.
pub(crate) struct Eviction {
    common: Arc<Common>,
    evicted: Notify,
}

impl Eviction {
    pub(crate) fn new(common: Arc<Common>) -> Self {
        Self {
            common,
            evicted: Notify::new(),
        }
    }

    /// Returns a mark for the current moment, to pass to [`Self::evicted_since`].
    pub(crate) fn mark(&self) -> u64 {
        self.evicted.mark()
    }

    /// Resolves when writers that were active at `mark` are evicted.
    pub(crate) async fn evicted_since(&self, mark: u64) {
        self.evicted.changed(mark).await;
    }

    /// Evicts all current writers on this shard.
    pub(crate) fn evict(&self) {
        self.evicted.notify();
    }

    /// Returns the fault that tells a writer why it was evicted.
    pub(crate) fn fault(&self, name: &str) -> Fault {
        match self.common.shutdown.get() {
            None => Fault::new(FaultClass::Retry, format!("{name} is evicting its writers")),
            Some(Shutdown::Restart) => Fault::new(
                FaultClass::Restarting,
                format!("{name} is restarting and will be back soon"),
            ),
            Some(Shutdown::Final) => {
                Fault::new(FaultClass::Retry, format!("{name} is shutting down"))
            }
        }
    }

    /// Returns whether new streams are rejected, because the process is about to exit.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.common.is_closed.load(Relaxed)
    }
}
