//! Common setup for client commands: configuration, certificate and connection.

use anyhow::{Context, Result};
use hadal_client_core::{ClientOptions, Dfs, login};
use hadal_config::{Config, Loaded, search};
use std::path::Path;

/// Maximum number of worker threads in a client's runtime. They handle QUIC, packets and
/// encryption.
const WORKERS_MAX: usize = 4;
/// Maximum number of threads for local file I/O.
pub(crate) const BLOCKING_THREADS_MAX: usize = 128;

/// Loads the configuration file and applies overrides from the environment.
pub(crate) fn load_config(explicit: Option<&Path>) -> Result<Loaded> {
    load_config_with(explicit, &[])
}

/// Like [`load_config`], but also applies `flags`, which are (`section.key`, value) pairs.
pub(crate) fn load_config_with(
    explicit: Option<&Path>,
    flags: &[(String, String)],
) -> Result<Loaded> {
    let loaded = search::load_for_client(explicit, flags)?;
    hadal_launcher::process::apply_disk_backend(&loaded.config);
    Ok(loaded)
}

/// Builds the runtime for client commands.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime> {
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(processors.clamp(2, WORKERS_MAX))
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .enable_all()
        .build()
        .context("cannot start the client's threads; check `ulimit -u' and `ulimit -n'")
}

/// Connects with the certificate in `config`, so that managing a development cluster does not
/// depend on the user's ticket. Must be called inside a [`runtime`].
pub(crate) fn connect(config: &Config) -> Result<Dfs> {
    let options = ClientOptions::from_config(config)?;
    Ok(hadal_client_core::connect(
        options,
        &login::certificate(config)?,
    )?)
}

/// Like [`connect`], but prefers the user's ticket and also returns the user name.
pub(crate) fn connect_as(config: &Config) -> Result<(Dfs, String)> {
    let dfs = hadal_client_core::connect_as_configured(config)?;
    let user = dfs.user().to_owned();
    Ok((dfs, user))
}
