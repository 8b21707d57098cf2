//! The JournalNode daemon: it connects the decisions of `hadal-qjournal` with the disk and the network.
//!
//! [`Acceptor`](hadal_qjournal::acceptor::Acceptor) decides, and this crate carries it out. One task performs the
//! writes in order (appends that wait share a sync) and reports each one back. Replies leave when the acceptor
//! releases them.
//!
//! Files below the data directory:
//!
//! | name | holds |
//! |---|---|
//! | `in_use.lock` | locked while a process serves the directory |
//! | `promises` | a [`store_record::Record`] with the [`hadal_qjournal::acceptor::AcceptorRecord`] |
//! | `edits/` | the segments, see [`store_journal`] |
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
mod records;
mod serve;
mod store;

pub use config::{JournalnodeConfig, RunError};
pub use directory::{Directory, store_record};
pub use load::{Opened, Promises, edits_dir, loaded, open_directory, promises, promises_path};
pub use records::{edits, journal_fault, log_digest};

use hadal_env::Env;
use node::Node;
use std::rc::Rc;

/// Exit code of a process that stopped because its disk failed. After a failed write nobody knows what is durable, so
/// the node stops answering.
pub const EXIT_DISK_FAILED: i32 = 75;

/// Opens the data directory and serves it until the endpoint closes. An unformatted directory is served, too, so that
/// a NameNode can format it.
///
/// # Errors
/// [`RunError`] when the directory cannot be opened. Later failures of the disk stop the process with
/// [`EXIT_DISK_FAILED`].
pub async fn run<E: Env>(env: E, config: JournalnodeConfig) -> Result<(), RunError> {
    let lock = load::lock(&env, &config).await?;
    let opened = load::open(&env, &config).await?;
    let lease_ttl_ms = config.lease_ttl_ms;
    let node = Rc::new(Node::new(env.clone(), config, opened));
    env.spawn("journalnode store", store::run(Rc::clone(&node)));
    env.spawn("journalnode timers", node::run_timers(Rc::clone(&node)));
    for peer in 0..node.peers.len() {
        env.spawn("journalnode peer", peers::run(Rc::clone(&node), peer));
    }
    node.pump();
    // Until then it grants no lease. Who restarts one JournalNode after the other must not go on earlier, or the active NameNode loses
    // its lease.
    let grants_at = env.now().after_ms(lease_ttl_ms.into());
    let later = env.clone();
    env.spawn("journalnode readiness", async move {
        later.sleep_until(grants_at).await;
        later.serves();
    });
    serve::accept_connections(node).await;
    drop(lock);
    Ok(())
}
