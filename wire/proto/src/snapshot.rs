//! Snapshot listings and diff reports.

use crate::client::FileStatus;
use crate::{wire_enum, wire_struct};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::InodeId;

/// The name of the virtual directory that lists a directory's snapshots.
pub const SNAPSHOT_DIR: &str = ".snapshot";

/// The maximum number of snapshots, both per directory and in the whole namespace, as in HDFS.
pub const SNAPSHOTS_MAX: u32 = 1 << 16;

wire_struct! {
    /// A directory that allows snapshots.
    pub struct SnapshottableDirectory {
        /// The directory's absolute path.
        pub path: String,
        /// The directory's current status.
        pub status: FileStatus,
        /// The number of snapshots.
        pub snapshots: u32,
    }
}

wire_struct! {
    /// One snapshot of a directory.
    pub struct SnapshotStatus {
        /// Snapshots are numbered from 0 in order of creation, across the whole namespace.
        pub id: u32,
        /// The status of the snapshot's top directory, which has the snapshot's name.
        pub status: FileStatus,
    }
}

wire_struct! {
    /// One page of the differences between two states of a directory. The entries always describe
    /// how the earlier state became the later one, whichever direction the caller asked for.
    pub struct DiffPage {
        /// Whether the request's `from` is the earlier state.
        pub is_forward: bool,
        /// The differences, in depth-first name order. May be empty even if more pages follow.
        pub entries: Vec<DiffEntry>,
        /// The `start_after` for the next page, which is never empty. `None` on the last page.
        pub next: Option<String>,
    }
}

wire_struct! {
    /// One difference between two states of a directory.
    pub struct DiffEntry {
        /// What happened to the inode.
        pub change: DiffChange,
        /// The path relative to the compared directory, or empty for that directory itself. As in
        /// HDFS, the path uses the names that the inode's ancestors had in the earlier state.
        pub path: String,
        /// The inode that changed.
        pub inode: InodeId,
        /// The directory that contains `path`.
        pub parent: InodeId,
        /// Whether the inode is a directory.
        pub is_dir: bool,
    }
}

wire_enum! {
    /// The kind of a [`DiffEntry`].
    pub enum DiffChange {
        /// The inode's attributes, data or entries changed. A directory is reported as modified
        /// before any of its entries is reported as created, deleted or renamed.
        0 => Modified,
        /// The inode is new or was moved in from outside. Its descendants are not reported.
        1 => Created,
        /// The inode was deleted or moved out. Its descendants are not reported.
        2 => Deleted,
        /// The inode was moved to the relative path `to` in the later state.
        3 => Renamed { to: String },
    }
}

/// Turns the entries of all pages into a report, in the order that Hadoop's client prints it:
/// modified paths are sorted, and each directory is followed by the entries that it gained and then
/// by those that it lost. Unless `is_forward` is set, each change is replaced by its inverse.
#[must_use]
pub fn diff_report(mut entries: Vec<DiffEntry>, is_forward: bool) -> Vec<DiffEntry> {
    entries.sort_by(|left, right| {
        let ((left, left_rank), (right, right_rank)) = (left.position(), right.position());
        let by_path = path_key(left).cmp(path_key(right));
        by_path.then(left_rank.cmp(&right_rank))
    });
    directed(entries, is_forward)
}

/// Like [`diff_report`], but in the order of a report that HDFS's NameNode builds itself: level by
/// level, with each modified inode at the position that it was renamed to.
#[must_use]
pub fn unpaged_diff_report(mut entries: Vec<DiffEntry>, is_forward: bool) -> Vec<DiffEntry> {
    let renames: BTreeMap<String, String> = entries
        .iter()
        .filter_map(|it| Some((it.path.clone(), String::from(it.change.target()?))))
        .collect();
    let key = |entry: &DiffEntry| {
        let (path, rank) = entry.position();
        let ancestors = path.rmatch_indices('/').map(|(end, _)| end);
        let (target, rest) = core::iter::once(path.len())
            .chain(ancestors)
            .find_map(|end| Some((renames.get(&path[..end])?.as_str(), &path[end..])))
            .unwrap_or(("", path));
        let later: Vec<_> = path_key(target).chain(path_key(rest)).collect();
        (later.iter().filter(|it| it.is_none()).count(), later, rank)
    };
    entries.sort_by_cached_key(key);
    directed(entries, is_forward)
}

/// Java compares paths name by name, and its bytes are signed.
fn path_key(path: &str) -> impl Iterator<Item = Option<i8>> {
    path.bytes()
        .map(|byte| (byte != b'/').then_some(byte.cast_signed()))
}

fn directed(mut entries: Vec<DiffEntry>, is_forward: bool) -> Vec<DiffEntry> {
    if !is_forward {
        entries.iter_mut().for_each(DiffEntry::invert);
    }
    entries
}

impl DiffEntry {
    /// Returns the modified path that a report lists this entry under, and the entry's rank there.
    fn position(&self) -> (&str, u8) {
        let parent = self.path.rsplit_once('/').map_or("", |(parent, _)| parent);
        match self.change {
            DiffChange::Modified => (self.path.as_str(), 0),
            DiffChange::Created => (parent, 1),
            DiffChange::Deleted | DiffChange::Renamed { .. } => (parent, 2),
        }
    }

    fn invert(&mut self) {
        match &mut self.change {
            DiffChange::Modified => {}
            DiffChange::Created => self.change = DiffChange::Deleted,
            DiffChange::Deleted => self.change = DiffChange::Created,
            DiffChange::Renamed { to } => core::mem::swap(to, &mut self.path),
        }
    }
}

impl DiffChange {
    /// Returns the symbol that marks this kind of change in HDFS's reports.
    #[must_use]
    pub fn symbol(&self) -> &'static str {
        match self {
            Self::Modified => "M",
            Self::Created => "+",
            Self::Deleted => "-",
            Self::Renamed { .. } => "R",
        }
    }

    /// Returns the new path if this is a rename.
    #[must_use]
    pub fn target(&self) -> Option<&str> {
        match self {
            Self::Renamed { to } => Some(to.as_str()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    fn report(
        sort: impl Fn(Vec<DiffEntry>, bool) -> Vec<DiffEntry>,
        is_forward: bool,
    ) -> Vec<String> {
        let changes = [
            (DiffChange::Modified, ""),
            (DiffChange::Renamed { to: "z".into() }, "a"),
            (DiffChange::Modified, "a"),
            (DiffChange::Deleted, "a/b"),
            (DiffChange::Modified, "a/c"),
            (DiffChange::Created, "a/d"),
            (DiffChange::Modified, "a.txt"),
            (DiffChange::Created, "b"),
        ];
        let entries = changes.map(|(change, path)| DiffEntry {
            change,
            path: path.into(),
            inode: InodeId(2),
            parent: InodeId(1),
            is_dir: false,
        });
        let line = |entry: &DiffEntry| match entry.change.target() {
            Some(to) => format!("{}>{to}", entry.path),
            None => format!("{}{}", entry.change.symbol(), entry.path),
        };
        sort(entries.into(), is_forward).iter().map(line).collect()
    }

    #[test]
    fn report_groups_changes_by_directory() {
        assert_eq!(
            report(diff_report, true).join(" "),
            "M +b a>z Ma +a/d -a/b Ma/c Ma.txt"
        );
    }

    #[test]
    fn unpaged_report_follows_the_later_tree() {
        assert_eq!(
            report(unpaged_diff_report, true).join(" "),
            "M +b a>z Ma.txt Ma +a/d -a/b Ma/c"
        );
    }

    #[test]
    fn backward_report_undoes_each_change() {
        assert_eq!(
            report(diff_report, false).join(" "),
            "M -b z>a Ma -a/d +a/b Ma/c Ma.txt"
        );
    }
}
