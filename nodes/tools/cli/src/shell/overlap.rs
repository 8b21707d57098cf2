//! Overlaps the round trips for many paths, while the results keep their order.

use super::fs::path::PathData;
use crate::common::paths::parent_of;
use futures_util::{Stream, StreamExt, stream};
use std::collections::HashSet;

/// The most paths that a command works on at once.
pub(crate) const WIDTH: usize = 32;

/// Runs `work` on up to [`WIDTH`] items at once, and yields the results in the items' order.
pub(crate) fn ordered<T, F: Future>(
    items: impl IntoIterator<Item = T>,
    work: impl FnMut(T) -> F,
) -> impl Stream<Item = F::Output> {
    stream::iter(items).map(work).buffered(WIDTH)
}

/// Returns whether no path is, or contains, another. Local symbolic links are not resolved.
pub(crate) fn are_disjoint<'a>(paths: impl IntoIterator<Item = &'a PathData>) -> bool {
    let mut seen = HashSet::new();
    for path in paths {
        // A reserved path is another name for an ordinary one.
        let is_alias = path.path.starts_with("/.reserved");
        if is_alias || !seen.insert((path.fs.is_local(), path.path.as_str())) {
            return false;
        }
    }
    seen.iter().all(|&(is_local, path)| {
        std::iter::successors(parent_of(path), |it| parent_of(it))
            .all(|ancestor| !seen.contains(&(is_local, ancestor)))
    })
}

/// Returns whether changes to these paths have the same effect in any order.
pub(crate) fn are_independent(paths: &[PathData]) -> bool {
    paths.iter().all(|it| !it.fs.is_local()) && are_disjoint(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_nested_and_reserved_paths_overlap() {
        for (paths, expected) in [
            (["/a", "/ab"], true),
            (["/a/b", "/a/c"], true),
            (["/a", "/a"], false),
            (["/a/b/c", "/a"], false),
            (["/", "/a"], false),
            (["/a", "/.reserved/raw/a"], false),
        ] {
            let found = paths.map(|it| PathData::local(it, it).unwrap());
            assert_eq!(are_disjoint(&found), expected, "{paths:?}");
        }
    }

    #[tokio::test]
    async fn work_overlaps_and_results_keep_their_order() {
        let barrier = &tokio::sync::Barrier::new(WIDTH);
        let results = ordered(0..WIDTH, |item| async move {
            barrier.wait().await;
            item
        });
        assert_eq!(results.collect::<Vec<_>>().await, Vec::from_iter(0..WIDTH));
    }
}
