//! `status` and `ok-to-stop`, and the client with which they and `doctor` survey the cluster.

pub(crate) mod ok_to_stop;
pub(crate) mod status;
#[cfg(test)]
mod tests;

use crate::common::session;
use anyhow::Result;
use hadal_client_core::login::{self, LoginError};
use hadal_client_core::{ClientOptions, Dfs, Identity};
use hadal_config::Config;

/// How long to wait for a node to respond.
const RESPONSE_TIMEOUT_MS: u64 = 5_000;

/// Returns the user's identity, without waiting long for a cluster that is down.
pub(crate) fn identity(config: &Config) -> Result<Identity, LoginError> {
    let mut config = config.clone();
    config.client.retry_window.0 = RESPONSE_TIMEOUT_MS;
    login::identity(&config)
}

/// Runs `work` with a client that soon gives up on a node that does not respond.
pub(crate) fn with_client<T>(
    config: &Config,
    identity: &Identity,
    work: impl AsyncFnOnce(&Dfs) -> Result<T>,
) -> Result<T> {
    let mut options = ClientOptions::from_config(config)?;
    options.failover.window_ms = RESPONSE_TIMEOUT_MS;
    let runtime = session::runtime()?;
    let outcome = runtime.block_on(async {
        let dfs = hadal_client_core::connect(options, identity)?;
        let outcome = work(&dfs).await;
        dfs.close().await;
        outcome
    });
    runtime.shutdown_background();
    outcome
}

/// Like [`with_client`], as the configured user.
fn with_login<T>(config: &Config, work: impl AsyncFnOnce(&Dfs) -> Result<T>) -> Result<T> {
    // A host without a configuration has no certificate either, so report the cause first.
    ClientOptions::from_config(config)?;
    with_client(config, &identity(config)?, work)
}
