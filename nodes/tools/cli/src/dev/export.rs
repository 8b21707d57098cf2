//! What `hadal export` needs of a development cluster.

use super::cluster::stop_all;
use super::import::local_nodes;
use super::layout::Layout;
use super::process::{pid_of, signal_and_wait, spawn};
use crate::setup::takeover::LocalNode;
use anyhow::Result;
use hadal_types::Role;
use nix::sys::signal::Signal;
use std::path::Path;

/// A development cluster, which may or may not have been imported.
pub(crate) struct DevCluster(Layout);

impl DevCluster {
    /// Returns the cluster that has `config` as its client configuration, if there is one.
    pub(crate) fn of(config: &Path) -> Result<Option<Self>> {
        Ok(Layout::of_client_config(config)?.map(Self))
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.0.dir
    }

    pub(crate) fn nodes(&self) -> Result<Vec<LocalNode>> {
        local_nodes(&self.0)
    }

    pub(crate) fn stop(&self) -> Result<()> {
        stop_all(&self.0, Signal::SIGTERM)
    }

    /// Starts the JournalNodes that are down, and stops them again after `work`.
    pub(crate) fn with_journal<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let mut down = self.0.nodes();
        down.retain(|it| it.role == Role::Journalnode && pid_of(&self.0, &it.id).is_none());
        let started = down.iter().try_for_each(|it| spawn(&self.0, it).map(drop));
        let result = started.and_then(|()| work());
        for node in &down {
            signal_and_wait(&self.0, &node.id, Signal::SIGTERM)?;
        }
        result
    }
}
