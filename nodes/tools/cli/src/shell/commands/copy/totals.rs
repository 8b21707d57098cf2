//! Counts what a copy has to do, for the progress bar.

use crate::shell::fs::path::PathData;
use crate::shell::walk::Walk;

#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) files: u64,
    pub(super) bytes: u64,
}

impl Totals {
    /// Counts the files in and under `sources`. The copy reports what cannot be listed.
    pub(super) async fn of(sources: Vec<PathData>) -> Self {
        let (mut totals, mut walk) = (Self::default(), Walk::default());
        walk.push(sources);
        while let Some((visit, mut entries)) = walk.next().await {
            let path = visit.path;
            // Unlike a walk, a copy follows links.
            if path.is_link() && path.is_dir() && !path.is_below(&path) {
                entries = path.list().await.unwrap_or_default().entries;
            }
            totals.add(&path);
            walk.push(entries);
        }
        totals
    }

    /// Counts `path` if it is a file.
    pub(super) fn add(&mut self, path: &PathData) {
        if let Some(status) = path.status.as_ref().filter(|it| !it.is_dir) {
            self.files += 1;
            self.bytes += status.length;
        }
    }
}
