//! Decides where a copy goes when the arguments alone do not tell.

use crate::common::paths::name_of;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::path::PathData;
use hadal_types::BlockPoolId;
use std::collections::HashSet;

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

/// Returns whether `-update` takes `destination` for the copy of `source`, rather than for its
/// parent. `typed` has both as the user wrote them, because a display path is normalized.
///
/// A copy to a new name creates the destination, so by `cp`'s rule, repeating it would start a second
/// copy inside the first. The contents cannot tell an earlier copy from an unrelated directory, whose
/// files must not be overwritten. So only the arguments decide, and a doubtful case is an error.
pub(super) async fn is_the_copy(
    typed: (&str, &str),
    source: &PathData,
    destination: &PathData,
) -> Result<bool, Failure> {
    if !(source.is_dir() && destination.is_dir()) {
        return Ok(false);
    }
    // Tab completion adds a slash. A pattern has no name, however many entries it matches.
    let [from, to] = [typed.0, typed.1].map(|it| name_of(it.trim_end_matches('/')));
    if from == "." || (from == to && from == source.name()) {
        return Ok(true);
    }
    if matches!(name_of(typed.1), "" | "." | "..") {
        return Ok(false);
    }
    // A destination that cannot be listed may still accept a new entry.
    let Ok((ours, theirs)) = tokio::try_join!(source.list(), destination.list()) else {
        return Ok(false);
    };
    let existing: HashSet<&str> = theirs.entries.iter().map(PathData::name).collect();
    let shares = |name: &str| existing.contains(name);
    let (mut entries, name) = (ours.entries.iter(), source.name());
    // An entry with the source's name is the copy, unless the source has such an entry itself.
    let is_doubtful = entries.any(|it| shares(it.name()) && (!shares(name) || it.name() == name));
    if is_doubtful {
        let (from, to) = (
            source.display_path.trim_end_matches('/'),
            &destination.display_path,
        );
        let problem = format!(
            "may be an earlier copy; to update it, give `{from}/.' as the source, or to copy to \
             `{}', give `{to}/' as the destination",
            destination.child(name).display_path
        );
        return Err(Failure::path(to, &problem));
    }
    Ok(false)
}
