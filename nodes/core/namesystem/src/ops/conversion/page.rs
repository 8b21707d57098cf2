//! Visits the files of a subtree in pages of bounded cost.

use crate::path::names;
use crate::tree::{Entry, Tree};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::{PATH_DEPTH_MAX, PATH_LEN_MAX};
use hadal_types::InodeId;

/// Some of the files under a directory, in depth-first order.
#[derive(Default)]
pub(super) struct FilePage {
    pub(super) files: Vec<InodeId>,
    /// The relative path of the last inode visited, unless the subtree is finished. Unlike a
    /// position, a path remains valid however the tree changes.
    pub(super) next: Option<String>,
}

impl FilePage {
    /// Visits about `budget` inodes and blocks after the cursor `start_after`. Skips every file and
    /// subtree for which `include` returns `false`.
    pub(super) fn read<'a, E>(
        tree: &'a Tree,
        top: Entry<'a>,
        start_after: &'a str,
        mut budget: u64,
        include: impl Fn(Entry<'a>) -> Result<bool, E>,
    ) -> Result<Self, E> {
        let mut page = Self::default();
        if !top.inode.is_dir() {
            page.files.extend(include(top)?.then_some(top.id));
            return Ok(page);
        }
        // For each directory on the current path: the last name visited, and the remaining entries.
        let mut levels = Vec::new();
        let (mut cursor, mut directory) = (names(start_after), Some(top));
        loop {
            while let Some(entry) = directory.take()
                && can_descend(&levels)
                && include(entry)?
            {
                let name = cursor.next();
                let after = name.unwrap_or("");
                levels.push((after, tree.child_ids_after(entry.inode, after)));
                let child = name.and_then(|name| tree.child(entry.inode, name));
                directory = child.filter(|it| it.inode.is_dir());
            }
            // If the cursor led into a directory that is gone, ignore its remaining components.
            cursor = names("");
            let Some((last_name, entries)) = levels.last_mut() else {
                return Ok(page);
            };
            let Some(entry) = entries.next().map(|id| tree.expect(id)) else {
                levels.pop();
                continue;
            };
            *last_name = entry.name();
            budget = budget.saturating_sub(tree.cost_with_ancestors(entry.id));
            if let Some(file) = entry.inode.file() {
                budget = budget.saturating_sub(file.blocks.len() as u64);
                page.files.extend(include(entry)?.then_some(entry.id));
            } else {
                directory = Some(entry);
            }
            if budget == 0 {
                let path: Vec<&str> = levels.iter().map(|(name, _)| *name).collect();
                page.next = Some(path.join("/"));
                return Ok(page);
            }
        }
    }
}

/// Renames can put files beyond the reach of any valid path. Leaving them out bounds the cursor.
fn can_descend<T>(levels: &[(&str, T)]) -> bool {
    let lengths = levels
        .iter()
        .map(|(name, _)| 1 + name.encode_utf16().count());
    levels.len() < PATH_DEPTH_MAX && lengths.sum::<usize>() < PATH_LEN_MAX
}
