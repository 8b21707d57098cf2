//! Works out where each inode was in each snapshot.
//!
//! A directory's diffs give each entry a range of snapshot IDs. Those ranges are too wide, because
//! HDFS records no changes to a directory that is not in a snapshot yet. One pass over each
//! snapshottable directory, for all of its snapshots at once, narrows them down.

use super::{DirectoryDiff, Problems, SnapshotProblem};
use crate::import::{BuildError, require};
use crate::tree::Tree;
use crate::tree::snapshot::{FormerEntry, Snapshot, SnapshotId};
use crate::tree::usage::Amount;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_types::InodeId;

/// Consecutive snapshots of one snapshottable directory, as positions in the list of their IDs.
type Span = Range<usize>;

/// The time that an inode spent under one name in one directory.
#[derive(Default)]
struct Stay {
    /// The ID of the diff that created the entry.
    after: Option<SnapshotId>,
    /// The ID of the diff that deleted the entry.
    until: Option<SnapshotId>,
    /// The oldest and the newest snapshot that show the entry.
    shown: Option<(SnapshotId, SnapshotId)>,
    /// The newest snapshot that shows the directory before the entry was created.
    missed: Option<SnapshotId>,
}

impl Stay {
    /// Takes the snapshots that show the directory, and returns those that show the entry.
    fn narrow(&mut self, ids: &[SnapshotId], spans: &[Span]) -> Vec<Span> {
        let position_after = |id: SnapshotId| ids.partition_point(|it| *it <= id);
        let start = self.after.map_or(0, position_after);
        let end = self.until.map_or(ids.len(), position_after);
        let mut narrowed = Vec::new();
        for span in spans {
            if span.start < start {
                self.missed = self.missed.max(Some(ids[span.end.min(start) - 1]));
            }
            let span = span.start.max(start)..span.end.min(end);
            if !span.is_empty() {
                let (first, last) = (ids[span.start], ids[span.end - 1]);
                let (oldest, newest) = self.shown.unwrap_or((first, last));
                self.shown = Some((oldest.min(first), newest.max(last)));
                narrowed.push(span);
            }
        }
        narrowed
    }
}

struct Departure {
    inode: InodeId,
    name: String,
    stay: Stay,
}

/// The entries that diffs mention. All others are in every snapshot that shows their directory.
#[derive(Default)]
pub(super) struct Locations {
    /// Current entries, by inode.
    current: BTreeMap<InodeId, Stay>,
    /// Former entries, by directory.
    former: BTreeMap<InodeId, Vec<Departure>>,
}

impl Locations {
    /// Undoes a directory's diffs, newest first, and returns its number of entries after each.
    pub(super) fn undo(
        &mut self,
        tree: &Tree,
        directory: InodeId,
        diffs: &[DirectoryDiff],
    ) -> Result<Vec<u64>, BuildError> {
        let inode = tree.expect_inode(directory);
        let former = self.former.entry(directory).or_default();
        // For each name seen so far, its position in `former`, or `None` while the name is unused.
        let mut names: BTreeMap<&str, Option<usize>> = BTreeMap::new();
        let (mut count, mut counts) = (inode.child_count() as u64, Vec::new());
        for diff in diffs {
            let mut changes: Vec<_> = diff.created.iter().map(|it| (it.as_str(), None)).collect();
            for (id, name) in &diff.deleted {
                let exists = *id != InodeId::ROOT && tree.get(*id).is_some();
                require(
                    exists,
                    *id,
                    "is listed as deleted in a snapshot, but is missing or the root",
                )?;
                let name = name.as_deref().unwrap_or_else(|| tree.expect(*id).name());
                changes.push((name, Some(former.len())));
                let stay = Stay {
                    until: Some(diff.snapshot),
                    ..Stay::default()
                };
                former.push(Departure {
                    inode: *id,
                    name: name.into(),
                    stay,
                });
                // The current location must be checked against the former ones.
                self.current.entry(*id).or_default();
                count += 1;
            }
            for (name, older) in changes {
                let newer = match names.insert(name, older) {
                    Some(at) => at.map(|at| &mut former[at].stay),
                    None => tree
                        .child(inode, name)
                        .map(|it| self.current.entry(it.id).or_default()),
                };
                // A created name has no entry if its inode was omitted.
                if let Some(stay) = newer {
                    stay.after = Some(diff.snapshot);
                    count -= 1;
                }
            }
            counts.push(count);
        }
        Ok(counts)
    }

    /// Visits what the snapshots `ids` of the directory `top` contain. For each snapshot, returns
    /// an inode ID that covers the inodes that appear in it first.
    ///
    /// # Errors
    /// Returns a snapshot that is too deep. That includes cycles in a damaged image.
    fn visit(
        &mut self,
        tree: &Tree,
        top: InodeId,
        ids: &[SnapshotId],
    ) -> Result<Vec<InodeId>, SnapshotId> {
        let mut last_inodes = alloc::vec![top; ids.len()];
        // Going level by level merges the visits to a directory that has had several names.
        let mut level: BTreeMap<InodeId, Vec<Span>> = BTreeMap::new();
        level.entry(top).or_default().push(0..ids.len());
        let mut depth = 0;
        while !level.is_empty() {
            depth += 1;
            for (directory, spans) in core::mem::take(&mut level) {
                let spans = merged(spans);
                let mut reach = |id: InodeId, spans: &[Span]| {
                    let Some(oldest) = spans.first().map(|it| it.start) else {
                        return Ok(());
                    };
                    if depth > PATH_DEPTH_MAX {
                        return Err(ids[oldest]);
                    }
                    last_inodes[oldest] = id.max(last_inodes[oldest]);
                    if tree.expect_inode(id).is_dir() {
                        level.entry(id).or_default().extend_from_slice(spans);
                    }
                    Ok(())
                };
                for id in tree.child_ids_after(tree.expect_inode(directory), "") {
                    match self.current.get_mut(&id) {
                        Some(stay) => reach(id, &stay.narrow(ids, &spans))?,
                        None => reach(id, &spans)?,
                    }
                }
                for departure in self.former.get_mut(&directory).into_iter().flatten() {
                    reach(departure.inode, &departure.stay.narrow(ids, &spans))?;
                }
            }
        }
        Ok(last_inodes)
    }

    /// HDFS does not record a snapshot's last inode ID. The lowest value that is valid spares
    /// inodes that were created later from needing a record.
    fn set_last_inodes(&mut self, tree: &mut Tree) -> Result<(), SnapshotId> {
        let mut by_directory: BTreeMap<InodeId, Vec<SnapshotId>> = BTreeMap::new();
        for snapshot in tree.snapshots.all() {
            by_directory
                .entry(snapshot.directory)
                .or_default()
                .push(snapshot.id);
        }
        let mut found: BTreeMap<SnapshotId, InodeId> = BTreeMap::new();
        for (top, ids) in by_directory {
            let last_inodes = self.visit(tree, top, &ids)?;
            found.extend(ids.into_iter().zip(last_inodes));
        }
        let mut last_inode = InodeId::ROOT;
        for (id, highest) in found {
            // Lookups rely on the value never decreasing, even across directories.
            last_inode = last_inode.max(highest);
            let old = snapshot(tree, id).clone();
            tree.snapshots.remove(old.directory, &old.name);
            tree.snapshots.insert(Snapshot { last_inode, ..old });
        }
        Ok(())
    }

    /// Writes the former entries and arrivals. Writes neither if there are problems.
    pub(super) fn record(mut self, tree: &mut Tree) -> Result<(), Problems> {
        if let Err(id) = self.set_last_inodes(tree) {
            return Err(alloc::vec![(path_of(tree, id), SnapshotProblem::TooDeep)]);
        }
        let mut entries: Vec<(InodeId, FormerEntry)> = Vec::new();
        for (parent, departures) in self.former {
            for Departure { inode, name, stay } in departures {
                if let Some((from, holder)) = stay.shown {
                    entries.push((
                        inode,
                        FormerEntry {
                            from,
                            holder,
                            parent,
                            name,
                            charge: Amount::default(),
                        },
                    ));
                }
            }
        }
        entries.sort_unstable_by_key(|(id, entry)| (*id, entry.from));

        let mut problems = Problems::new();
        for (at, (id, entry)) in entries.iter().enumerate() {
            let next_from = match entries.get(at + 1) {
                Some((other, next)) if other == id => Some(next.from),
                _ => self.current[id].shown.map(|(oldest, _)| oldest),
            };
            if let Some(conflict) = next_from.filter(|from| *from <= entry.holder) {
                let problem =
                    SnapshotProblem::ConflictingLocations(*id, tree.expect(*id).name().into());
                problems.push((path_of(tree, conflict), problem));
            }
        }
        if !problems.is_empty() {
            return Err(problems);
        }

        for (id, entry) in entries {
            tree.snapshots.add_entry(id, entry);
        }
        for (id, stay) in self.current {
            let holder = stay
                .missed
                .filter(|it| id <= snapshot(tree, *it).last_inode);
            tree.snapshots.set_arrived_after(id, holder);
        }
        Ok(())
    }
}

/// Sorts spans, and joins those that touch.
fn merged(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_unstable_by_key(|it| it.start);
    spans.dedup_by(|next, previous| {
        let touches = next.start <= previous.end;
        if touches {
            previous.end = previous.end.max(next.end);
        }
        touches
    });
    spans
}

fn snapshot(tree: &Tree, id: SnapshotId) -> &Snapshot {
    tree.snapshots.get(id).expect("the ID came from the tree")
}

fn path_of(tree: &Tree, id: SnapshotId) -> String {
    let snapshot = snapshot(tree, id);
    tree.path_in(snapshot.directory, Some(snapshot))
}
