//! Translates snapshots into HDFS's diffs and references.
//!
//! HDFS reads an inode in snapshot `s` by undoing all of its diffs with an ID of at least `s`. An
//! inode that has had several locations is listed through *references*. Many sets of diffs read the
//! same, but HDFS deletes snapshots correctly, in any order, only if they follow these rules:
//!
//! 1. A diff has the ID of a snapshot that shows its inode. HDFS never finds any other diff again.
//! 2. A moved inode has a diff for the last snapshot at each location. That is how HDFS learns
//!    which older snapshot, possibly of another directory, still needs the inode.
//! 3. A directory that was moved and then deleted has no current entries. HDFS would keep those
//!    that only a deleted snapshot showed, or cut their blocks too short.
//! 4. A deleted file that has diffs has one for its last snapshot. HDFS frees the blocks beyond
//!    the newest diff.
//! 5. No directory has ever been below one of its descendants, and no snapshot shows another
//!    snapshottable directory or its ancestors. The `stays` module copies directories to ensure this.

mod files;
mod stays;

use crate::inode::children::name_order;
use crate::inode::page::InodeRef;
use crate::tree::snapshot::SnapshotId;
use crate::tree::{Entry, Tree};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
pub use files::FileDiff;
use hadal_types::InodeId;
use stays::{LIVE, Stay, Timeline};

/// A tree's snapshots in HDFS's terms. Its size is proportional to the changes that they record.
#[derive(Default)]
pub struct SnapshotPlan<'a> {
    /// Additional directories that only snapshots show, by their new IDs. Each value is the
    /// original as of the copy's last snapshot. Copies have no current entries.
    pub copies: BTreeMap<InodeId, Entry<'a>>,
    /// The references that [`Child::Reference`] indexes.
    pub references: Vec<Reference<'a>>,
    /// The diffs of each directory, including copies.
    pub directories: BTreeMap<InodeId, BTreeMap<SnapshotId, DirectoryDiff<'a>>>,
    /// The diffs of each file, newest first.
    pub files: BTreeMap<InodeId, Vec<FileDiff<'a>>>,
    /// The deleted files that must be written without blocks, because their diffs list them all.
    pub blockless: BTreeSet<InodeId>,
    /// The inodes whose history HDFS cannot represent. If there are any, HDFS must not run on the
    /// plan.
    pub unrepresentable: BTreeSet<InodeId>,
    /// The inodes that only diffs list, with their last names.
    unlisted: BTreeMap<InodeId, &'a str>,
    /// The current entries that are references.
    moved: BTreeMap<InodeId, Child>,
}

/// An entry of a directory.
#[derive(Clone, Copy)]
pub enum Child {
    /// An inode that has only this location.
    Inode(InodeId),
    /// An index into [`SnapshotPlan::references`].
    Reference(u32),
}

/// One location of an inode that has several.
#[allow(missing_docs)]
pub enum Reference<'a> {
    /// HDFS's `WithName`: a location that the inode left after the snapshot `last`.
    Source {
        inode: InodeId,
        name: &'a str,
        last: SnapshotId,
    },
    /// HDFS's `DstReference`: the final location, which no snapshot up to `after` shows.
    Destination { inode: InodeId, after: SnapshotId },
}

/// The changes to a directory between a snapshot and the directory's next diff.
pub struct DirectoryDiff<'a> {
    /// The attributes in the snapshot.
    pub inode: InodeRef<'a>,
    /// The number of entries in the snapshot.
    pub child_count: usize,
    /// Whether the snapshot was taken of this very directory.
    pub is_top: bool,
    /// The names that were created or moved in, in name order.
    pub created: Vec<&'a str>,
    /// The entries that were deleted or moved out.
    pub deleted: Vec<Child>,
}

impl<'a> SnapshotPlan<'a> {
    /// Translates the snapshots of `tree`. Copies get the IDs after `last_inode`.
    ///
    /// Set `loads_blocks_late` if HDFS may load a deleted file's diffs before the file's own blocks.
    /// It then finds no replicas for a block that both list.
    ///
    /// # Panics
    /// Panics if the tree has garbage, because the records of deleted snapshots would be exported.
    pub fn new(tree: &'a Tree, last_inode: InodeId, loads_blocks_late: bool) -> Self {
        assert!(!tree.has_garbage(), "the tree has garbage");
        let mut plan = Self::default();
        if tree.snapshots.all().len() == 0 {
            return plan;
        }
        let timeline = match Timeline::new(tree, last_inode) {
            Ok(timeline) => timeline,
            Err(id) => {
                plan.unrepresentable.insert(id);
                return plan;
            }
        };
        let emptied = tree.entries().filter(|it| {
            it.inode.is_dir() && timeline.may_have_changed(*it) && timeline.died_after_moving(it.id)
        });
        let emptied = emptied.map(|it| it.id).collect();
        let planner = Planner {
            tree,
            timeline,
            emptied,
            loads_blocks_late,
            plan,
        };
        planner.run()
    }

    /// Returns how the directory that contains an inode in the tree lists it, if it does.
    pub fn child(&self, id: InodeId) -> Option<Child> {
        let child = self.moved.get(&id).copied().unwrap_or(Child::Inode(id));
        (!self.unlisted.contains_key(&id)).then_some(child)
    }

    /// Returns an inode's name in its last snapshot, provided that only diffs list the inode.
    pub fn deleted_name(&self, id: InodeId) -> Option<&'a str> {
        self.unlisted.get(&id).copied()
    }
}

struct Planner<'a> {
    tree: &'a Tree,
    timeline: Timeline<'a>,
    /// The directories to which rule 3 applies.
    emptied: BTreeSet<InodeId>,
    loads_blocks_late: bool,
    plan: SnapshotPlan<'a>,
}

impl<'a> Planner<'a> {
    fn run(mut self) -> SnapshotPlan<'a> {
        let tree = self.tree;
        for snapshot in tree.snapshots.all() {
            self.diff(snapshot.directory, snapshot.id).is_top = true;
        }
        for entry in tree.entries() {
            let parent = InodeId(entry.inode.parent());
            if entry.id != InodeId::ROOT
                && (self.timeline.may_have_changed(entry)
                    || self.emptied.contains(&parent)
                    || entry.inode.file().is_some_and(|it| it.is_open))
            {
                self.add_inode(entry);
            }
        }
        self.finish_directories();
        self.plan
    }

    fn add_inode(&mut self, entry: Entry<'a>) {
        let (tree, id) = (self.tree, entry.id);
        let stays = self.timeline.stays(id);
        let Some((last, earlier)) = stays.split_last() else {
            self.plan.unrepresentable.insert(id);
            return;
        };
        for stay in earlier {
            let child = self.earlier_child(id, stay);
            self.add_arrival(id, stay);
            self.diff(stay.parent, stay.until).deleted.push(child);
        }

        let has_references = !earlier.is_empty() && !self.timeline.is_copied(id);
        let child = if has_references {
            let after = self.timeline.first_showing(id, last) - 1;
            self.add_reference(Reference::Destination { inode: id, after })
        } else {
            Child::Inode(id)
        };
        self.add_arrival(id, last);
        if !last.is_linked || self.emptied.contains(&last.parent) {
            self.diff(last.parent, last.until).deleted.push(child);
            self.plan.unlisted.insert(id, last.name);
        } else if has_references {
            self.plan.moved.insert(id, child);
        }

        let versions = tree.snapshots.past(id).map_or(&[][..], |it| &it.versions);
        let mut snapshots: BTreeSet<SnapshotId> = versions.iter().map(|it| it.holder).collect();
        if has_references {
            snapshots.extend(stays.iter().map(|it| it.until).filter(|it| *it != LIVE));
        }
        if entry.inode.is_dir() {
            for snapshot in snapshots {
                self.diff(id, snapshot);
            }
        } else {
            // Where blocks load late, protecting them from a truncate would endanger them after a
            // delete, which is far more common.
            let left = earlier
                .last()
                .filter(|_| last.until == LIVE && !self.loads_blocks_late);
            self.add_file(id, snapshots, left.map(|it| it.until));
        }
    }

    /// See [`files::diffs`] for the arguments.
    fn add_file(
        &mut self,
        id: InodeId,
        mut snapshots: BTreeSet<SnapshotId>,
        left: Option<SnapshotId>,
    ) {
        let (tree, file) = (self.tree, self.tree.expect_file(id));
        let is_blockless = self.loads_blocks_late
            && tree.retained_blocks(id).next().is_some()
            && tree.is_detached(id);
        // Without a diff, HDFS's lease recovery would lengthen an open file in its snapshots too.
        // For deleted files, see rule 4.
        if file.is_open || (!snapshots.is_empty() && tree.is_detached(id)) {
            snapshots.extend(tree.holder_of_state(id));
        }
        if snapshots.is_empty() {
            return;
        }
        let current = if is_blockless {
            self.plan.blockless.insert(id);
            Vec::new()
        } else {
            file.blocks.iter().collect()
        };
        if let Some(diffs) = files::diffs(tree, id, current, &snapshots, left) {
            self.plan.files.insert(id, diffs);
        } else {
            self.plan.unrepresentable.insert(id);
        }
    }

    /// Adds the copy or the reference that stands for an inode at a location that it has left.
    fn earlier_child(&mut self, id: InodeId, stay: &Stay<'a>) -> Child {
        let exported = self.timeline.id_in(id, stay.until);
        if exported == id {
            return self.add_reference(Reference::Source {
                inode: id,
                name: stay.name,
                last: stay.until,
            });
        }
        let inode = self.tree.inode_in(id, self.tree.snapshots.get(stay.until));
        self.plan
            .copies
            .insert(exported, Entry::new(id, inode, stay.name));
        Child::Inode(exported)
    }

    fn add_reference(&mut self, reference: Reference<'a>) -> Child {
        let index = u32::try_from(self.plan.references.len()).expect("fewer than 2^32 moves");
        self.plan.references.push(reference);
        Child::Reference(index)
    }

    fn add_arrival(&mut self, id: InodeId, stay: &Stay<'a>) {
        if let Some(snapshot) = self.timeline.last_before(id, stay) {
            self.diff(stay.parent, snapshot).created.push(stay.name);
        }
    }

    /// Returns the diff of a directory, or of the copy that `snapshot` shows, adding it if needed.
    fn diff(&mut self, directory: InodeId, snapshot: SnapshotId) -> &mut DirectoryDiff<'a> {
        let (tree, exported) = (self.tree, self.timeline.id_in(directory, snapshot));
        let diffs = self.plan.directories.entry(exported).or_default();
        diffs.entry(snapshot).or_insert_with(|| {
            let snapshot = tree
                .snapshots
                .get(snapshot)
                .expect("the tree has no garbage");
            DirectoryDiff {
                inode: tree.inode_in(directory, Some(snapshot)),
                child_count: 0,
                is_top: false,
                created: Vec::new(),
                deleted: Vec::new(),
            }
        })
    }

    /// Sorts the created names and counts the entries. HDFS trusts both.
    fn finish_directories(&mut self) {
        for (id, diffs) in &mut self.plan.directories {
            let current = self.tree.inode(id.0).into_iter();
            let current = current.flat_map(|it| self.tree.child_ids_after(it, ""));
            let mut count = current
                .filter(|it| !self.plan.unlisted.contains_key(it))
                .count();
            for diff in diffs.values_mut().rev() {
                diff.created
                    .sort_unstable_by(|a, b| name_order(a.as_bytes(), b.as_bytes()));
                let kept = count.checked_sub(diff.created.len());
                count = kept.expect("created entries exist afterward") + diff.deleted.len();
                debug_assert_eq!(count, diff.inode.child_count(), "entries of inode {id}");
                diff.child_count = count;
            }
        }
    }
}
