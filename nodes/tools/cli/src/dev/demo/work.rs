//! Writes and compares many files concurrently.

use super::tree::{BIG_BYTES, Entry, Tree, big_bytes};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use hadal_client::{Client, StageOptions};
use hadal_client_core::{CreateOptions, Dfs};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::AsyncReadExt;

/// Number of files to process concurrently.
const MAX_CONCURRENT_FILES: usize = 16;
/// Number of bytes to read from a local file at a time.
const CHUNK_BYTES: usize = 1 << 20;
/// Path of the generated file.
const BIG_PATH: &str = "/demo/large";

/// Runs `work` on every file in the tree, several at a time.
async fn for_each_file<F>(tree: &Arc<Tree>, work: impl Fn(Arc<Tree>, usize) -> F) -> Result<()>
where
    F: Future<Output = Result<()>>,
{
    let files = 0..tree.files.len();
    stream::iter(files)
        .map(|at| work(Arc::clone(tree), at))
        .buffer_unordered(MAX_CONCURRENT_FILES)
        .try_collect()
        .await
}

pub(super) async fn write_tree(dfs: Dfs, tree: Arc<Tree>, progress: Arc<AtomicU64>) -> Result<()> {
    stream::iter(0..tree.directories.len())
        .map(|at| dfs.mkdirs(&tree.directories[at], 0o755, true))
        .buffer_unordered(MAX_CONCURRENT_FILES)
        .try_for_each(async |_| Ok(()))
        .await?;
    write_small_files(&dfs, &tree, &progress).await?;
    for_each_file(&tree, |tree, at| {
        let (dfs, progress) = (dfs.clone(), Arc::clone(&progress));
        async move {
            let entry = &tree.files[at];
            if entry.length <= CHUNK_BYTES as u64 {
                return Ok(());
            }
            write_file(&dfs, entry, &progress)
                .await
                .with_context(|| entry.remote.clone())
        }
    })
    .await
}

/// Writes the files that fit in one chunk.
async fn write_small_files(dfs: &Dfs, tree: &Arc<Tree>, progress: &AtomicU64) -> Result<()> {
    let (tx, mut rx) = tokio::sync::mpsc::channel(MAX_CONCURRENT_FILES);
    let tree = Arc::clone(tree);
    let reader = tokio::task::spawn_blocking(move || {
        for entry in tree
            .files
            .iter()
            .filter(|it| it.length <= CHUNK_BYTES as u64)
        {
            let data = std::fs::read(&entry.local).with_context(|| entry.remote.clone())?;
            tx.blocking_send((entry.remote.clone(), Bytes::from(data)))?;
        }
        Ok(())
    });
    let files = stream::poll_fn(move |cx| rx.poll_recv(cx));
    let mut results = Client::from(dfs.clone()).write_many(files, &StageOptions::new());
    while let Some((path, result)) = results.next_file().await {
        progress.fetch_add(result.context(path)?.len(), Ordering::Relaxed);
    }
    reader.await?
}

async fn write_file(dfs: &Dfs, entry: &Entry, progress: &AtomicU64) -> Result<()> {
    let mut local = tokio::fs::File::open(&entry.local).await?;
    let mut file = dfs.create(&entry.remote, &CreateOptions::default()).await?;
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES.min(usize::try_from(entry.length)? + 1));
        (&mut local)
            .take(CHUNK_BYTES as u64)
            .read_to_end(&mut chunk)
            .await?;
        if chunk.is_empty() {
            break;
        }
        let length = chunk.len() as u64;
        file.write_bytes(Bytes::from(chunk)).await?;
        progress.fetch_add(length, Ordering::Relaxed);
    }
    file.close().await?;
    Ok(())
}

pub(super) async fn write_big(dfs: Dfs, progress: Arc<AtomicU64>) -> Result<()> {
    let mut file = dfs.create(BIG_PATH, &CreateOptions::default()).await?;
    let mut offset = 0;
    while offset < BIG_BYTES {
        let length = usize::try_from((BIG_BYTES - offset).min(CHUNK_BYTES as u64))?;
        file.write_bytes(big_bytes(offset, length)).await?;
        offset += length as u64;
        progress.store(offset, Ordering::Relaxed);
    }
    file.close().await?;
    Ok(())
}

pub(super) async fn compare_all(dfs: Dfs, tree: Arc<Tree>, progress: Arc<AtomicU64>) -> Result<()> {
    for_each_file(&tree, |tree, at| {
        let (dfs, progress) = (dfs.clone(), Arc::clone(&progress));
        async move {
            let entry = &tree.files[at];
            compare_file(&dfs, entry, &progress)
                .await
                .with_context(|| entry.remote.clone())
        }
    })
    .await?;
    compare_big(&dfs, &progress).await.context(BIG_PATH)
}

async fn compare_file(dfs: &Dfs, entry: &Entry, progress: &AtomicU64) -> Result<()> {
    let mut local = tokio::fs::File::open(&entry.local).await?;
    let mut file = dfs.open(&entry.remote).await?;
    ensure!(
        file.length() == entry.length,
        "length is {} bytes in the cluster but {} locally",
        file.length(),
        entry.length
    );
    let mut expected = Vec::new();
    while let Some(bytes) = file.read_chunk().await? {
        expected.resize(bytes.len(), 0);
        local.read_exact(&mut expected).await?;
        if bytes != expected.as_slice() {
            bail!("contents differ before byte {}", file.position());
        }
        progress.fetch_add(bytes.len() as u64, Ordering::Relaxed);
    }
    ensure!(
        file.position() == entry.length,
        "unexpected end of file at byte {}",
        file.position()
    );
    Ok(())
}

async fn compare_big(dfs: &Dfs, progress: &AtomicU64) -> Result<()> {
    let mut file = dfs.open(BIG_PATH).await?;
    ensure!(
        file.length() == BIG_BYTES,
        "length is {} bytes, but {BIG_BYTES} were written",
        file.length()
    );
    let mut at = 0;
    while let Some(bytes) = file.read_chunk().await? {
        if bytes != big_bytes(at, bytes.len()) {
            bail!("contents differ between bytes {at} and {}", file.position());
        }
        at += bytes.len() as u64;
        progress.fetch_add(bytes.len() as u64, Ordering::Relaxed);
    }
    ensure!(at == BIG_BYTES, "unexpected end of file at byte {at}");
    Ok(())
}
