//! Fills a namespace with files and directories as fast as a single client process can.

use crate::cluster::Cluster;
use crate::load::{run_closed_loop, split_evenly};
use crate::pacer::Pacer;
use anyhow::Result;
use bytes::Bytes;
use hadal_client_core::{CreateOptions, Dfs, Writer};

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
    let parents = from / FILES_PER_DIR..=(to - 1) / FILES_PER_DIR;
    let parents = parents.map(|at| format!("{base}/d{at}")).collect();
    directories(&clients, parents, CALLERS).await?;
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

/// Creates directories, along with their parents.
pub(crate) async fn directories(clients: &[Dfs], paths: Vec<String>, callers: usize) -> Result<()> {
    let client = |caller: usize| clients[caller % clients.len()].clone();
    let mkdirs = |dfs: Dfs, path: String| async move {
        dfs.mkdirs(&path, 0o755, true).await?;
        Ok(())
    };
    run_closed_loop(split_evenly(paths, callers), client, mkdirs).await?;
    Ok(())
}

/// Creates files that each have one block of `bytes` bytes.
pub(crate) async fn blocks(
    dfs: &Dfs,
    paths: Vec<String>,
    callers: usize,
    replication: u16,
    bytes: u64,
) -> Result<()> {
    let chunk = Bytes::from(vec![0x5A; 1 << 20]);
    let context = |_| (dfs.clone(), chunk.clone());
    let write = move |(dfs, chunk): (Dfs, Bytes), path: String| async move {
        let options = CreateOptions {
            replication: Some(replication),
            block_size: Some(bytes),
            ..CreateOptions::default()
        };
        write_repeated(
            dfs.create(&path, &options).await?,
            &chunk,
            bytes,
            &Pacer::default(),
        )
        .await
    };
    run_closed_loop(split_evenly(paths, callers), context, write).await?;
    Ok(())
}

/// Writes `chunk` until the file has `bytes` bytes, and closes the file.
pub(crate) async fn write_repeated(
    mut file: Writer,
    chunk: &Bytes,
    bytes: u64,
    pacer: &Pacer,
) -> Result<()> {
    for written in (0..bytes).step_by(chunk.len()) {
        let part = usize::try_from(bytes - written)?.min(chunk.len());
        pacer.admit(part).await;
        file.write_bytes(chunk.slice(..part)).await?;
    }
    Ok(file.close().await?)
}
