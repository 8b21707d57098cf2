//! The way from an inode up to the root.
//!
//! A rename does not look at what it moves, so a tree can get deeper than any path: as deep as it has inodes. What serves
//! calls therefore climbs no more than [`PATH_DEPTH_MAX`] directories.

use crate::tree::Tree;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::{PATH_DEPTH_MAX, PATH_LEN_MAX};
use hadal_proto::inode_path;
use hadal_types::InodeId;

/// So many steps up count as one visited inode. Many inodes share their ancestors, so these are in the processor's cache.
const STEPS_PER_VISIT: usize = 16;

/// Where an inode is, seen from a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Whereabouts {
    /// It is that directory, or below it.
    Within,
    Outside,
    /// It has more ancestors than a path can name, and the directory is not among the nearest.
    TooDeep,
}

impl Tree {
    /// `id` and its ancestors. The last one is the root, or an id that does not exist.
    pub(crate) fn upwards(&self, id: InodeId) -> impl Iterator<Item = InodeId> + '_ {
        core::iter::successors(Some(id), |at| {
            let inode = self.inode(at.0).filter(|_| *at != InodeId::ROOT)?;
            Some(InodeId(inode.parent()))
        })
    }

    /// Whether `id` is `ancestor` or below it. This climbs all the way: it is for inodes that a path led to, and for tools.
    pub(crate) fn is_within(&self, id: InodeId, ancestor: InodeId) -> bool {
        self.upwards(id).any(|at| at == ancestor)
    }

    /// As [`Self::is_within`], for any inode.
    pub(crate) fn whereabouts(&self, id: InodeId, ancestor: InodeId) -> Whereabouts {
        for (steps, at) in self.upwards(id).enumerate() {
            if at == ancestor {
                return Whereabouts::Within;
            }
            if steps > PATH_DEPTH_MAX {
                return Whereabouts::TooDeep;
            }
        }
        Whereabouts::Outside
    }

    /// What it costs to visit an inode and its ancestors, for budgets that count inodes.
    pub(crate) fn cost_with_ancestors(&self, id: InodeId) -> u64 {
        let steps = self.upwards(id).take(PATH_DEPTH_MAX).count();
        1 + (steps / STEPS_PER_VISIT) as u64
    }

    /// Whether an inode is known to be deleted, and only waits for its removal. One that is too deep counts as there until
    /// it is removed. No path leads to it, so only the writer of an open file can notice.
    pub(crate) fn is_detached(&self, id: InodeId) -> bool {
        !self.detached().is_empty() && self.whereabouts(id, InodeId::ROOT) == Whereabouts::Outside
    }

    /// The absolute path of an inode; `None` if it is longer or deeper than a path may be.
    pub(crate) fn valid_path_of(&self, id: InodeId) -> Option<String> {
        self.path_up_to(id, PATH_DEPTH_MAX, PATH_LEN_MAX)
    }

    /// An inode's name in messages and lists: its path, or else its number (`/.reserved/.inodes/N`).
    pub(crate) fn path_of(&self, id: InodeId) -> String {
        self.valid_path_of(id).unwrap_or_else(|| inode_path(id))
    }

    /// The absolute path of an inode, however long it is. For tools.
    pub(crate) fn whole_path_of(&self, id: InodeId) -> String {
        let path = self.path_up_to(id, usize::MAX, usize::MAX);
        path.expect("there is no limit")
    }

    fn path_up_to(&self, id: InodeId, depth_max: usize, len_max: usize) -> Option<String> {
        let (mut names, mut len) = (Vec::new(), 0);
        for at in self.upwards(id).take_while(|at| *at != InodeId::ROOT) {
            let name = self.get(at).map_or("(deleted)", |entry| entry.name());
            len += 1 + name.len();
            if names.len() == depth_max || len > len_max {
                return None;
            }
            names.push(name);
        }
        if names.is_empty() {
            return Some(String::from("/"));
        }
        let mut path = String::with_capacity(len);
        for name in names.into_iter().rev() {
            path.push('/');
            path.push_str(name);
        }
        Some(path)
    }
}
