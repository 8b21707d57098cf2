//! Compares the translation with a model that writes diffs as HDFS does, and that also keeps a full
//! copy of every snapshot.

use super::versions::attributes_of;
use super::*;
use crate::import::{DELETED_BLOCK_LEN, FileAttributes, Owner};
use crate::inode::extras::Extras;
use crate::state::verify::check_snapshot_records;
use crate::tree::effect::Effect;
use crate::tree::usage::Amount;
use alloc::collections::BTreeSet;
use alloc::format;
use hadal_types::{GenerationStamp, Random};
use test_support::effort;

const TOPS: [InodeId; 2] = [InodeId(InodeId::ROOT.0 + 1), InodeId(InodeId::ROOT.0 + 2)];

#[derive(Clone, PartialEq, Debug)]
struct Node {
    attributes: Attributes,
    children: BTreeMap<String, InodeId>,
}

type Nodes = BTreeMap<InodeId, Node>;

impl Node {
    fn blocks(&self) -> &[Block] {
        self.attributes
            .file
            .as_ref()
            .map_or(&[][..], |it| &it.blocks[..])
    }
}

#[derive(Default)]
struct Hdfs {
    /// Includes every deleted inode, as if HDFS had leaked it.
    nodes: Nodes,
    locations: BTreeMap<InodeId, (InodeId, String)>,
    history: SnapshotHistory,
    /// By snapshot ID.
    copies: Vec<Nodes>,
    last_block: u64,
}

impl Hdfs {
    fn new() -> Self {
        let mut hdfs = Self::default();
        hdfs.create(false);
        for name in ["a", "b"] {
            let top = hdfs.create(false);
            hdfs.link(top, InodeId::ROOT, name);
            hdfs.history.snapshottable.push(top);
        }
        hdfs
    }

    fn node(&mut self, id: InodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn create(&mut self, is_file: bool) -> InodeId {
        let id = InodeId(InodeId::ROOT.0 + self.nodes.len() as u64);
        let file = FileAttributes {
            replication: 3,
            block_size: 1024,
            is_open: false,
            blocks: Vec::new(),
            key: None,
        };
        let attributes = Attributes {
            owner: Owner(0),
            permission: 0o755,
            modified_ms: 0,
            accessed_ms: 0,
            extras: Extras::default(),
            file: is_file.then_some(file),
        };
        self.nodes.insert(
            id,
            Node {
                attributes,
                children: BTreeMap::new(),
            },
        );
        if is_file {
            self.add_block(id);
        }
        id
    }

    fn subtree(&self, top: InodeId) -> Nodes {
        let node = &self.nodes[&top];
        let below = node.children.values().flat_map(|id| self.subtree(*id));
        below.chain([(top, node.clone())]).collect()
    }

    fn snapshot(&mut self, directory: InodeId) {
        let id = self.history.next_id;
        self.history.next_id += 1;
        self.history.snapshots.push(ImportedSnapshot {
            id,
            directory,
            name: format!("s{id}"),
            modified_ms: 0,
        });
        self.copies.push(self.subtree(directory));
    }

    fn latest(&self, id: InodeId) -> Option<u32> {
        Some(self.copies.iter().rposition(|it| it.contains_key(&id))? as u32)
    }

    fn directory_diff(&mut self, id: InodeId) -> Option<&mut DirectoryDiff> {
        let snapshot = self.latest(id)?;
        let diffs = self.history.directories.entry(id).or_default();
        if diffs.first().is_none_or(|it| it.snapshot < snapshot) {
            diffs.insert(
                0,
                DirectoryDiff {
                    snapshot,
                    ..DirectoryDiff::default()
                },
            );
        }
        diffs.first_mut()
    }

    fn file_diff(&mut self, id: InodeId) -> Option<&mut FileDiff> {
        let snapshot = self.latest(id)?;
        let length = self.nodes[&id].blocks().iter().map(|it| it.length).sum();
        let diffs = self.history.files.entry(id).or_default();
        if diffs.first().is_none_or(|it| it.snapshot < snapshot) {
            diffs.insert(
                0,
                FileDiff {
                    snapshot,
                    length,
                    ..FileDiff::default()
                },
            );
        }
        diffs.first_mut()
    }

    fn link(&mut self, id: InodeId, parent: InodeId, name: &str) {
        if let Some(diff) = self.directory_diff(parent) {
            diff.created.push(name.into());
        }
        self.node(parent).children.insert(name.into(), id);
        self.locations.insert(id, (parent, name.into()));
    }

    fn unlink(&mut self, id: InodeId) {
        let (parent, name) = self.locations.remove(&id).unwrap();
        self.node(parent).children.remove(&name);
        match self.directory_diff(parent) {
            Some(diff) if diff.created.contains(&name) => diff.created.retain(|it| *it != name),
            Some(diff) => diff.deleted.push((id, Some(name))),
            None => {}
        }
    }

    fn chmod(&mut self, id: InodeId) {
        let old = self.nodes[&id].attributes.clone();
        let copy = match old.file {
            Some(_) => self.file_diff(id).map(|it| &mut it.attributes),
            None => self.directory_diff(id).map(|it| &mut it.attributes),
        };
        if let Some(copy) = copy.filter(|it| it.is_none()) {
            *copy = Some(old);
        }
        self.node(id).attributes.permission ^= 1;
    }

    fn blocks_mut(&mut self, id: InodeId) -> &mut Vec<Block> {
        self.file_diff(id);
        &mut self.node(id).attributes.file.as_mut().unwrap().blocks
    }

    fn add_block(&mut self, id: InodeId) {
        self.last_block += 1;
        let block = Block {
            id: BlockId(self.last_block),
            generation_stamp: GenerationStamp(1),
            length: 10,
        };
        self.blocks_mut(id).push(block);
    }

    /// Replaces the last block with a copy.
    fn truncate(&mut self, id: InodeId) {
        let old = self.nodes[&id].blocks().to_vec();
        if let Some(diff) = self.file_diff(id).filter(|it| it.blocks.is_empty()) {
            diff.blocks = old;
        }
        self.blocks_mut(id).pop();
        self.add_block(id);
    }

    fn step(&mut self, random: &mut Random) {
        let mut live: Vec<InodeId> = self.subtree(InodeId::ROOT).into_keys().collect();
        let id = live[random.below(live.len())];
        live.retain(|it| self.nodes[it].attributes.file.is_none());
        let (is_file, is_movable) = (!live.contains(&id), id > TOPS[1]);
        let (parent, name) = (
            live[random.below(live.len())],
            ["x", "y", "z"][random.below(3)],
        );
        let is_free = !self.nodes[&parent].children.contains_key(name);
        match random.below(16) {
            kind @ 0..=3 if is_free => {
                let new = self.create(kind < 2);
                self.link(new, parent, name);
            }
            4..=8 if is_free && is_movable && !self.subtree(id).contains_key(&parent) => {
                self.unlink(id);
                self.link(id, parent, name);
            }
            9 if is_movable => self.unlink(id),
            10 if is_file => self.add_block(id),
            11 if is_file => self.blocks_mut(id).last_mut().unwrap().length += 1,
            12 if is_file => self.truncate(id),
            13 | 14 => self.snapshot(TOPS[random.below(2)]),
            _ if id != InodeId::ROOT => self.chmod(id),
            _ => {}
        }
    }

    fn translate(&self) -> (Tree, Problems) {
        let mut tree = Tree::with_root("hdfs", "hdfs", 0o755, 0);
        let inode = |id: InodeId| self.nodes[&id].attributes.clone().into_inode(id).unwrap().0;
        let mut todo: Vec<InodeId> = self.nodes.keys().copied().collect();
        todo.retain(|id| !self.locations.contains_key(id));
        for &id in &todo[1..] {
            tree.place(id, "deleted", inode(id));
        }
        while let Some(parent) = todo.pop() {
            for (name, &id) in &self.nodes[&parent].children {
                tree.insert(parent, id, name, inode(id), None);
                todo.push(id);
            }
        }
        // The builder does not count usage.
        tree.counters = Default::default();
        let problems = translate(&mut tree, self.history.clone()).unwrap();
        (tree, problems)
    }

    /// Checks that the tree shows what it should, and keeps nothing else. Returns its blocks.
    fn check(&self, tree: &mut Tree, seed: u64) -> BTreeSet<BlockId> {
        assert_eq!(check_snapshot_records(tree), Ok(()), "seed {seed}");
        assert_eq!(tree.find_miscounted(), None, "seed {seed}");
        let live = self.subtree(InodeId::ROOT);
        let states = tree
            .snapshots
            .all()
            .map(|it| (Some(it), &self.copies[it.id as usize]));
        let (mut inodes, mut blocks) = (BTreeSet::new(), BTreeSet::new());
        for (snapshot, nodes) in states.chain([(None, &live)]) {
            for (&id, expected) in nodes {
                let (inode, names) = (tree.inode_in(id, snapshot), tree.names_in(id, "", snapshot));
                let children = names.filter_map(|(name, it)| Some((String::from(name), it?.id)));
                let found = Node {
                    attributes: attributes_of(inode),
                    children: children.collect(),
                };
                assert_eq!(found, *expected, "seed {seed}, inode {id}, {snapshot:?}");
                assert_eq!(inode.child_count(), found.children.len(), "seed {seed}");
                // `snapshotDiff` finds renames by climbing.
                let top = snapshot.map_or(InodeId::ROOT, |it| it.directory);
                assert!(tree.route_in(top, id, snapshot).is_some(), "seed {seed}");
                inodes.insert(id);
                blocks.extend(found.blocks().iter().map(|it| it.id));
            }
        }
        assert!(tree.entries().map(|it| it.id).eq(inodes), "seed {seed}");
        let owned = tree.entries().flat_map(|it| tree.owned_blocks(it.id));
        assert_eq!(
            owned.map(|it| it.id).collect::<BTreeSet<_>>(),
            blocks,
            "seed {seed}"
        );
        assert_eq!(tree.counts.blocks, blocks.len() as u64, "seed {seed}");
        blocks
    }
}

#[test]
fn imported_snapshots_match_full_copies_and_free_exactly_their_blocks() {
    for seed in 0..effort::count(10, 100) {
        let (mut hdfs, mut random) = (Hdfs::new(), Random::new(seed));
        (0..150).for_each(|_| hdfs.step(&mut random));
        // This leaves diffs whose IDs are not those of any snapshot.
        hdfs.history.snapshots.retain(|_| random.below(4) > 0);
        random.shuffle(&mut hdfs.history.snapshots);

        let (mut tree, problems) = hdfs.translate();
        assert!(problems.is_empty(), "seed {seed}: {problems:?}");
        let mut leases = Leases::default();
        reclaim_unlisted(&mut tree, &mut leases);
        let mut blocks = hdfs.check(&mut tree, seed);
        for snapshot in &hdfs.history.snapshots {
            tree.snapshots.remove(snapshot.directory, &snapshot.name);
            let mut effects = Vec::new();
            tree.reclaim(
                u64::MAX,
                &mut Cleanup {
                    keeps_charges: true,
                    leases: &mut leases,
                    effects: &mut effects,
                },
            );
            blocks.retain(|&block| !effects.contains(&Effect::Removed { block }));
            assert_eq!(hdfs.check(&mut tree, seed), blocks, "seed {seed}");
        }
        assert_eq!(tree.snapshots.pasts().count(), 0, "seed {seed}");
        assert_eq!(tree.usage(InodeId::ROOT).retained, Amount::default());
    }
}

fn with_file_in_snapshot() -> (Hdfs, InodeId) {
    let mut hdfs = Hdfs::new();
    let file = hdfs.create(true);
    hdfs.link(file, TOPS[0], "f");
    hdfs.snapshot(TOPS[0]);
    (hdfs, file)
}

#[test]
fn moved_file_is_charged_at_its_length_in_the_snapshot() {
    let (mut hdfs, file) = with_file_in_snapshot();
    hdfs.unlink(file);
    hdfs.link(file, TOPS[1], "g");
    hdfs.add_block(file);
    let (mut tree, _) = hdfs.translate();
    reclaim_unlisted(&mut tree, &mut Leases::default());
    assert_eq!(TOPS.map(|it| tree.usage(it).total().space()), [30, 60]);
}

#[test]
fn what_cannot_be_represented_is_reported_by_path() {
    let check = |damage: fn(&mut Hdfs, InodeId), path: &str, problem: SnapshotProblem| {
        let (mut hdfs, file) = with_file_in_snapshot();
        damage(&mut hdfs, file);
        assert_eq!(hdfs.translate().1[0], (String::from(path), problem));
    };
    check(
        |hdfs, _| hdfs.history.snapshottable.push(InodeId::ROOT),
        "/a",
        SnapshotProblem::Nested("/".into()),
    );
    check(
        |hdfs, file| hdfs.file_diff(file).unwrap().length = 11,
        "/a/.snapshot/s0/f",
        SnapshotProblem::MissingBytes(11, 10),
    );
    check(
        |hdfs, file| {
            let deleted = Block {
                id: BlockId(99),
                length: DELETED_BLOCK_LEN,
                ..hdfs.nodes[&file].blocks()[0]
            };
            hdfs.file_diff(file).unwrap().blocks.push(deleted);
        },
        "/a/.snapshot/s0/f",
        SnapshotProblem::MissingBytes(10, 0),
    );
    check(
        |hdfs, file| {
            let diff = hdfs.directory_diff(TOPS[0]).unwrap();
            diff.deleted.push((file, Some("twin".into())));
        },
        "/a/.snapshot/s0",
        SnapshotProblem::ConflictingLocations(InodeId(InodeId::ROOT.0 + 3), "f".into()),
    );
    check(
        |hdfs, _| {
            let diff = hdfs.directory_diff(TOPS[0]).unwrap();
            diff.deleted.push((TOPS[0], None));
        },
        "/a/.snapshot/s0",
        SnapshotProblem::TooDeep,
    );
}
