//! Snapshots and the differences between them.

use crate::client::Client;
use crate::error::Result;
use hadal_client_core::DiffChange;

/// A file or directory that differs between two snapshots.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Difference {
    /// The path relative to the compared directory, or empty for that directory itself.
    pub path: String,
    /// What happened to it.
    pub kind: DifferenceKind,
}

/// What happened to a path between two snapshots.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DifferenceKind {
    /// Its attributes, data or entries changed.
    Modified,
    /// It is new or was moved in. Its descendants are not reported.
    Created,
    /// It was removed or moved out. Its descendants are not reported.
    Removed,
    /// It was moved to this relative path.
    Renamed(String),
}

/// # Snapshots
///
/// A directory's snapshots are read and listed like any other path, under `DIRECTORY/.snapshot`.
impl Client {
    /// Takes a snapshot of a directory that [allows them](crate::Admin::allow_snapshots), and
    /// returns its path. The default name is the current time.
    pub async fn create_snapshot(&self, dir: &str, name: Option<&str>) -> Result<String> {
        Ok(self.core().create_snapshot(dir, name).await?)
    }

    /// Renames one of a directory's snapshots.
    pub async fn rename_snapshot(&self, dir: &str, from: &str, to: &str) -> Result<()> {
        Ok(self.core().rename_snapshot(dir, from, to).await?)
    }

    /// Removes a snapshot. The data that only it retained is freed in the background.
    pub async fn remove_snapshot(&self, dir: &str, name: &str) -> Result<()> {
        Ok(self.core().delete_snapshot(dir, name).await?)
    }

    /// Returns the changes that turn snapshot `from` into `to`. `None` stands for the current state.
    pub async fn snapshot_diff(
        &self,
        dir: &str,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<Vec<Difference>> {
        let entries = self.core().snapshot_diff(dir, from, to).await?;
        let differences = entries.into_iter().map(|entry| Difference {
            path: entry.path,
            kind: match entry.change {
                DiffChange::Modified => DifferenceKind::Modified,
                DiffChange::Created => DifferenceKind::Created,
                DiffChange::Deleted => DifferenceKind::Removed,
                DiffChange::Renamed { to } => DifferenceKind::Renamed(to),
            },
        });
        Ok(differences.collect())
    }
}
