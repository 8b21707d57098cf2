//! Decides where a copy goes when the arguments alone do not tell.

use crate::shell::failure::{At, Failure};
use crate::shell::fs::path::PathData;
use hadal_types::BlockPoolId;

/// Fails if a second cluster's configuration leads to a source's own namespace. Paths from two
/// configurations never compare equal, so a file could otherwise be copied over itself.
pub(super) async fn check_other_namespace(
    sources: &[PathData],
    destination: &PathData,
) -> Result<(), Failure> {
    let Some(target_pool) = pool_of(destination).await? else {
        let problem = "is a local path, but -targetConfig selects a cluster";
        return Err(Failure::path(&destination.display_path, problem));
    };
    for sources in sources.chunk_by(|a, b| a.fs == b.fs) {
        if pool_of(&sources[0]).await? == Some(target_pool.clone()) {
            let (from, to) = (&sources[0].display_path, &destination.display_path);
            let problem = "are in the same file system; omit -targetConfig";
            return Err(Failure::between(from, to, problem));
        }
    }
    Ok(())
}

async fn pool_of(path: &PathData) -> Result<Option<BlockPoolId>, Failure> {
    let Some(client) = path.fs.client() else {
        return Ok(None);
    };
    let defaults = client.dfs.core().server_defaults().await;
    Ok(Some(defaults.at(&path.display_path)?.pool))
}

/// Returns whether `destination` is itself an earlier copy of the directory `source`, rather than
/// the parent of one. A copy to a new name creates the destination, so without this, repeating it
/// would start a second copy inside the first.
pub(super) async fn is_earlier_copy(
    source: &PathData,
    destination: &PathData,
) -> Result<bool, Failure> {
    if !(source.is_dir() && destination.is_dir()) || destination.represents_directory() {
        return Ok(false);
    }
    let (mut source, mut destination) = (source.clone(), destination.clone());
    loop {
        let (ours, theirs) = tokio::try_join!(source.list(), destination.list())?;
        let counterpart = |entry: &PathData| {
            let found = (ours.entries).binary_search_by(|it| it.name().cmp(entry.name()));
            let found = found.ok().map(|index| &ours.entries[index]);
            found.filter(|it| it.is_dir() == entry.is_dir())
        };
        if !theirs.entries.iter().all(|it| counterpart(it).is_some()) {
            return Ok(false);
        }
        match &theirs.entries[..] {
            // With `a/a` in the source, this could be the copy of either. The next level tells.
            [only] if only.is_dir() && only.name() == source.name() => {
                source = counterpart(only).expect("checked above").clone();
                destination = only.clone();
            }
            entries => return Ok(!entries.is_empty()),
        }
    }
}
