//! The JournalNode daemon, which connects the logic in `hadal-qjournal` to the disk and the
//! network.
//!
//! [`Acceptor`](hadal_qjournal::acceptor::Acceptor) makes the decisions, and this crate executes
//! them. A single task performs the writes in order and reports each result back to the acceptor.
//! Queued appends share a sync. Replies are sent when the acceptor releases them.
//!
//! The data directory contains:
//!
//! | Name | Contents |
//! |---|---|
//! | `in_use.lock` | locked while a process is using the directory |
//! | `promises` | a [`store_record::Record`] containing the [`hadal_qjournal::acceptor::AcceptorRecord`] |
//! | `ballast` | a [`hadal_env::Ballast`], so that files can be deleted after the disk has filled up |
//! | `edits/` | the segments (see [`store_journal`]) |
#![forbid(unsafe_code)]

mod admin;
mod config;
mod directory;
mod election;
mod fetch;
mod load;
mod node;
mod peers;
mod read;
mod readiness;
mod records;
mod serve;
mod store;
mod version;
mod witness;

pub use admin::journal_reserve;
pub use config::{DiskStatus, JournalnodeConfig, ProbeTarget, RunError};
pub use directory::{Directory, store_record};
pub use load::{Opened, Promises, edits_dir, loaded, open_directory, promises, promises_path};
pub use records::{edits, first_version, journal_fault, log_digest};
pub use witness::Prober;

use hadal_env::Env;
use node::Node;
use std::rc::Rc;

/// Exit code when the process stops because its disk failed. After a failed write, the durable
/// state is unknown, so the node must stop responding.
pub const EXIT_DISK_FAILED: i32 = 75;

/// Opens the data directory and serves it until the endpoint closes. An unformatted directory is
/// served too, so that a NameNode can format it.
///
/// # Errors
/// Returns a [`RunError`] if the directory cannot be opened. Later disk failures stop the process
/// with [`EXIT_DISK_FAILED`].
pub async fn run<E: Env>(env: E, config: JournalnodeConfig) -> Result<(), RunError> {
    let prober = witness::endpoint_prober(env.net().clone());
    run_with(env, config, prober).await
}

/// Like [`run`], which can only probe QUIC ports, but probes the NameNodes with `prober`.
///
/// # Errors
/// Fails for the same reasons as [`run`].
pub async fn run_with<E: Env>(
    env: E,
    config: JournalnodeConfig,
    prober: Prober,
) -> Result<(), RunError> {
    let lock = load::lock(&env, &config).await?;
    config.ballast(env.disk()).release_if_full().await?;
    let opened = load::open(&env, &config).await?;
    let lease_ttl_ms = config.lease_ttl_ms;
    let node = Rc::new(Node::new(env.clone(), config, opened, prober));
    env.spawn("journalnode store", store::run(Rc::clone(&node)));
    env.spawn("journalnode timers", node::run_timers(Rc::clone(&node)));
    env.spawn(
        "journalnode notices",
        election::send_notices(Rc::clone(&node)),
    );
    env.spawn("journalnode disk watch", node::watch_disk(Rc::clone(&node)));
    if node.config.ballast_bytes > 0 {
        env.spawn("journalnode ballast", node::keep_ballast(Rc::clone(&node)));
    }
    for peer in 0..node.peers.len() {
        env.spawn("journalnode peer", peers::run(Rc::clone(&node), peer));
    }
    node.pump();
    // The node grants no leases before `grants_at`, so do not report readiness earlier. If a
    // rolling restart moved on to the next JournalNode too soon, the active NameNode would lose its
    // lease.
    let grants_at = env.now().after_ms(lease_ttl_ms.into());
    let task_env = env.clone();
    env.spawn("journalnode readiness", async move {
        task_env.sleep_until(grants_at).await;
        task_env.notify_ready();
    });
    serve::accept_connections(node).await;
    drop(lock);
    Ok(())
}
