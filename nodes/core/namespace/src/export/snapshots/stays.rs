//! Works out where each inode was in each snapshot, and which directories must be copied.
//!
//! References break HDFS's snapshot deletion in two cases:
//!
//! * Two directories have each been below the other. The deletion then returns to a directory whose
//!   diffs it has only half merged.
//! * A snapshottable directory was moved out of another one. The deletion then mistakes the other
//!   directory's snapshots for older snapshots of this one.
//!
//! The directories involved are exported as if each move had created a new directory, moved the
//! entries there, and deleted the old one. Only the newest of them keeps the inode ID.

use crate::tree::snapshot::{Snapshot, SnapshotId};
use crate::tree::{Entry, Tree};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use hadal_types::InodeId;

/// Stands for the current state, which is newer than every snapshot.
pub(super) const LIVE: SnapshotId = SnapshotId::MAX;

/// The time that an inode spent under one name in one directory.
#[derive(Clone, Copy)]
pub(super) struct Stay<'a> {
    /// The directory's ID in the tree, even if the stay is in a copy.
    pub(super) parent: InodeId,
    pub(super) name: &'a str,
    /// A lower bound for the snapshots that show the stay.
    from: SnapshotId,
    /// The newest snapshot that shows the stay, or [`LIVE`].
    pub(super) until: SnapshotId,
    /// Whether the directory, which may itself have been deleted, still lists the inode.
    pub(super) is_linked: bool,
}

/// The snapshots in which a directory has the ID `id`.
#[derive(Clone, Copy)]
struct Period {
    id: InodeId,
    from: SnapshotId,
    until: SnapshotId,
}

pub(super) struct Timeline<'a> {
    tree: &'a Tree,
    /// Oldest first.
    snapshots: Vec<&'a Snapshot>,
    /// The periods of the directories that have copies, oldest first.
    periods: BTreeMap<InodeId, Vec<Period>>,
}

impl<'a> Timeline<'a> {
    /// # Errors
    /// Returns a directory that was moved while it had snapshots, which only an old HDFS allowed.
    pub(super) fn new(tree: &'a Tree, mut last_inode: InodeId) -> Result<Self, InodeId> {
        let mut timeline = Self {
            tree,
            snapshots: tree.snapshots.all().collect(),
            periods: BTreeMap::new(),
        };
        let mut pinned = directories_in_cycles(tree);
        let tops = tree
            .snapshots
            .directories()
            .filter(|it| !tree.is_detached(*it));
        pinned.extend(tops.flat_map(|it| tree.self_and_ancestors(it)));
        pinned.remove(&InodeId::ROOT);
        for &id in &pinned {
            let mut periods = periods_of(tree, id, &pinned).ok_or(id)?;
            if periods.len() > 1 {
                for period in &mut periods[1..] {
                    last_inode.0 += 1;
                    period.id = last_inode;
                }
                periods.reverse();
                timeline.periods.insert(id, periods);
            }
        }
        for snapshot in tree.snapshots.all() {
            if timeline.id_in(snapshot.directory, snapshot.id) != snapshot.directory {
                return Err(snapshot.directory);
            }
        }
        Ok(timeline)
    }

    pub(super) fn is_copied(&self, directory: InodeId) -> bool {
        self.periods.contains_key(&directory)
    }

    /// Returns the ID that an inode is exported with in a snapshot that shows it.
    pub(super) fn id_in(&self, id: InodeId, snapshot: SnapshotId) -> InodeId {
        self.period(id, snapshot).map_or(id, |it| it.id)
    }

    fn period(&self, id: InodeId, snapshot: SnapshotId) -> Option<&Period> {
        let periods = self.periods.get(&id)?;
        periods.get(periods.partition_point(|it| it.until < snapshot))
    }

    /// Returns `false` if every snapshot that shows an inode's directory shows the inode as it is.
    pub(super) fn may_have_changed(&self, entry: Entry<'_>) -> bool {
        let (snapshots, parent) = (&self.tree.snapshots, InodeId(entry.inode.parent()));
        // A new inode has no record, but adding it saved a version of its directory.
        snapshots.past(entry.id).is_some()
            || snapshots.past(parent).is_some()
            || self.is_copied(parent)
    }

    /// Returns whether a directory has been deleted, and snapshots show it through references.
    pub(super) fn died_after_moving(&self, id: InodeId) -> bool {
        self.tree.is_detached(id) && !self.is_copied(id) && self.stays(id).len() > 1
    }

    /// Returns an inode's stays, oldest first, with a separate stay for each copy of a directory.
    pub(super) fn stays(&self, id: InodeId) -> Vec<Stay<'a>> {
        let mut stays = Vec::new();
        for stay in recorded_stays(self.tree, id) {
            let Some(periods) = self.periods.get(&stay.parent) else {
                stays.push(stay);
                continue;
            };
            stays.extend(periods.iter().filter_map(|period| {
                let from = stay.from.max(period.from);
                let until = match stay.until.min(period.until) {
                    LIVE => LIVE,
                    until => self.tree.newest_snapshot(stay.parent, id, from..=until)?,
                };
                Some(Stay {
                    from,
                    until,
                    is_linked: stay.is_linked && period.id == stay.parent,
                    ..stay
                })
            }));
        }
        stays
    }

    /// Returns the oldest snapshot that shows a stay, or else the ID of the next snapshot.
    pub(super) fn first_showing(&self, id: InodeId, stay: &Stay<'_>) -> SnapshotId {
        let newest = |until| {
            self.tree
                .newest_snapshot(stay.parent, id, stay.from..=until)
        };
        let at = self.snapshots.partition_point(|it| newest(it.id).is_none());
        self.snapshots
            .get(at)
            .map_or(self.tree.snapshots.next_id, |it| it.id)
    }

    /// Returns the newest snapshot that shows the directory of a stay before the stay began.
    pub(super) fn last_before(&self, id: InodeId, stay: &Stay<'_>) -> Option<SnapshotId> {
        let older = self
            .snapshots
            .partition_point(|it| it.id < stay.from || it.last_inode < id);
        let until = self.snapshots[..older].last()?.id;
        let from = self.period(stay.parent, stay.until).map_or(0, |it| it.from);
        self.tree
            .newest_snapshot(stay.parent, stay.parent, from..=until)
    }
}

/// Iterates over the stays that the tree records for an inode, oldest first. The root has none.
fn recorded_stays(tree: &Tree, id: InodeId) -> impl Iterator<Item = Stay<'_>> {
    let former = tree
        .snapshots
        .past(id)
        .into_iter()
        .flat_map(|it| &it.entries);
    let former = former.map(|entry| Stay {
        parent: entry.parent,
        name: &entry.name,
        from: entry.from,
        until: entry.holder,
        is_linked: false,
    });
    let until = if id == InodeId::ROOT || tree.snapshots.is_retained(id) {
        None
    } else if tree.is_detached(id) {
        tree.holder_of_location(id)
    } else {
        Some(LIVE)
    };
    let entry = tree.expect(id);
    former.chain(until.map(|until| Stay {
        parent: InodeId(entry.inode.parent()),
        name: entry.name(),
        from: tree.linked_from(id),
        until,
        is_linked: true,
    }))
}

/// Divides a directory's history at its own moves and those of the `pinned` directories directly
/// above it, so that it needs no references. Returns the newest period first, or `None` if the
/// locations contradict each other.
fn periods_of(tree: &Tree, id: InodeId, pinned: &BTreeSet<InodeId>) -> Option<Vec<Period>> {
    let mut periods = Vec::new();
    let mut next = recorded_stays(tree, id).last().map(|it| it.until);
    while let Some(until) = next {
        let (mut at, mut from) = (id, 0);
        let mut visited = BTreeSet::new();
        while pinned.contains(&at) && visited.insert(at) {
            let stay = recorded_stays(tree, at).find(|it| (it.from..=it.until).contains(&until))?;
            (at, from) = (stay.parent, stay.from.max(from));
        }
        periods.push(Period { id, from, until });
        next = from
            .checked_sub(1)
            .and_then(|it| tree.newest_snapshot(id, id, 0..=it));
    }
    Some(periods)
}

/// Returns the directories that lead back to themselves through their current and former parents,
/// along with any that connect two such cycles.
fn directories_in_cycles(tree: &Tree) -> BTreeSet<InodeId> {
    let ids = tree.snapshots.pasts().map(|(id, _)| id);
    let moved = ids.filter(|id| tree.has_former_entries(*id) && tree.expect_inode(*id).is_dir());
    let mut todo: Vec<InodeId> = moved.collect();
    let (mut visited, mut edges) = (BTreeSet::new(), BTreeSet::new());
    while let Some(id) = todo.pop() {
        if visited.insert(id) {
            for stay in recorded_stays(tree, id) {
                edges.insert((id, stay.parent));
                todo.push(stay.parent);
            }
        }
    }
    let reversed = reachable_from_cycles(edges)
        .into_iter()
        .map(|(a, b)| (b, a));
    reachable_from_cycles(reversed.collect())
        .into_iter()
        .map(|it| it.0)
        .collect()
}

/// Removes the edges that a topological sort would visit.
fn reachable_from_cycles(mut edges: BTreeSet<(InodeId, InodeId)>) -> BTreeSet<(InodeId, InodeId)> {
    let mut incoming: BTreeMap<InodeId, usize> = BTreeMap::new();
    for (_, to) in &edges {
        *incoming.entry(*to).or_default() += 1;
    }
    let sources = edges
        .iter()
        .map(|it| it.0)
        .filter(|it| !incoming.contains_key(it));
    let mut sources: Vec<InodeId> = sources.collect();
    while let Some(from) = sources.pop() {
        while let Some(&(_, to)) = edges
            .range((from, InodeId(0))..=(from, InodeId(u64::MAX)))
            .next()
        {
            edges.remove(&(from, to));
            let count = incoming.get_mut(&to).expect("counted above");
            *count -= 1;
            if *count == 0 {
                sources.push(to);
            }
        }
    }
    edges
}
