//! Fills a namespace with empty files as fast as a single client process can.

use crate::cluster::Cluster;
use crate::load::{run_closed_loop, split_evenly};
use anyhow::Result;
use hadal_client_core::CreateOptions;

/// The number of callers, and the number of connections they share.
const CALLERS: usize = 1_024;
const CONNECTIONS: usize = 4;
/// The number of files per directory.
const FILES_PER_DIR: usize = 1_000;

/// Creates and completes the files numbered `from..to` under `base`. Must be called from within a
/// runtime.
///
/// # Errors
/// Returns an error if a call fails.
pub async fn files(cluster: &Cluster, base: &str, from: usize, to: usize) -> Result<()> {
    if from >= to {
        return Ok(());
    }
    let clients = cluster.clients(CONNECTIONS, true)?;
    let directories = from / FILES_PER_DIR..=(to - 1) / FILES_PER_DIR;
    let directories: Vec<String> = directories.map(|at| format!("{base}/d{at}")).collect();
    run_closed_loop(
        split_evenly(directories, CALLERS),
        |caller| clients[caller % CONNECTIONS].clone(),
        |dfs, path: String| async move {
            dfs.mkdirs(&path, 0o755, true).await?;
            Ok(())
        },
    )
    .await?;
    let files: Vec<String> = (from..to)
        .map(|at| format!("{base}/d{}/f{at}", at / FILES_PER_DIR))
        .collect();
    run_closed_loop(
        split_evenly(files, CALLERS),
        |caller| clients[caller % CONNECTIONS].clone(),
        |dfs, path: String| async move {
            let mut out = dfs.create(&path, &CreateOptions::default()).await?;
            out.close().await?;
            Ok(())
        },
    )
    .await?;
    for client in clients {
        client.close().await;
    }
    Ok(())
}
