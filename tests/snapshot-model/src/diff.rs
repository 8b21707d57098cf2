//! Checks diff reports by comparing two copies of a tree.

use crate::check::{compare, query};
use crate::tree::{children, copy, lineage, parent};
use crate::{Checked, Driver, Inode, Model, Tree};
use hadal_proto::client::{Request, Response};
use hadal_proto::snapshot::DiffChange;
use std::collections::BTreeMap;

/// A report with more pages than this is assumed to be endless.
const PAGES_MAX: usize = 1_000;

fn line(path: &str, change: &DiffChange) -> String {
    format!("{} {change:?}", path.trim_start_matches('/'))
}

fn paths_by_id(tree: &Tree) -> BTreeMap<u64, &str> {
    tree.iter()
        .map(|(path, it)| (it.id, path.as_str()))
        .collect()
}

/// Returns an inode's parent and the last component of its path.
fn location<'a>(tree: &Tree, path: &'a str) -> (u64, &'a str) {
    (tree[parent(path)].id, &path[parent(path).len()..])
}

/// Returns the lines that a report must have, and those that it may have.
fn differences(old: &Tree, new: &Tree) -> (Vec<String>, Vec<String>) {
    let (mut old_paths, new_paths) = (paths_by_id(old), paths_by_id(new));
    // HDFS does not look inside deleted directories, so what was moved out of them counts as new.
    old_paths.retain(|_, path| lineage(parent(path)).all(|it| new_paths.contains_key(&old[it].id)));
    let (mut required, mut optional) = (Vec::new(), Vec::new());
    for (id, &path) in &old_paths {
        let Some(&new_path) = new_paths.get(id) else {
            required.push(line(path, &DiffChange::Deleted));
            continue;
        };
        if location(old, path) != location(new, new_path) {
            let to = new_path[1..].to_owned();
            required.push(line(path, &DiffChange::Renamed { to }));
        }
        let (before, after, entries) = (&old[path], &new[new_path], children(new, new_path));
        let data = |inode: &Inode| {
            inode
                .file
                .as_ref()
                .map(|it| (it.replication, it.nonempty_blocks()))
        };
        if before.is_uncertain() || after.is_uncertain() {
            optional.push(line(path, &DiffChange::Modified));
        } else if before.attributes != after.attributes
            || data(before) != data(after)
            || children(old, path) != entries
        {
            required.push(line(path, &DiffChange::Modified));
        }
        for (name, child) in entries {
            if !old_paths.contains_key(&child) {
                required.push(line(&format!("{path}/{name}"), &DiffChange::Created));
            }
        }
    }
    (required, optional)
}

impl Model {
    /// Checks the report between a snapshot and a random later state, in a random direction.
    pub(crate) async fn check_diff(&self, driver: &mut impl Driver, index: usize) -> Checked {
        let earlier = &self.snapshots[index];
        let path = &earlier.directory;
        let current = copy(&self.live, path);
        let later = self.snapshots[index + 1..]
            .iter()
            .filter(|it| it.directory == *path);
        let later = later
            .map(|it| (it.name.as_str(), &it.tree))
            .chain([("", &current)]);
        let (mut to, tree) = driver
            .pick(later)
            .expect("the current state is a candidate");
        let (mut from, is_forward) = (earlier.name.as_str(), driver.below(2) == 0);
        if !is_forward {
            std::mem::swap(&mut from, &mut to);
        }
        let subject = format!("the diff of {path} from {from:?} to {to:?}");
        let (mut found, mut next) = (Vec::new(), Some(String::new()));
        for _ in 0..PAGES_MAX {
            let Some(start_after) = next.take() else {
                break;
            };
            let request = Request::GetSnapshotDiff {
                path: path.clone(),
                from: from.into(),
                to: to.into(),
                start_after,
            };
            let page = query!(driver, request, Response::SnapshotDiff { page } => page);
            compare(&subject, "is_forward", page.is_forward, is_forward)?;
            found.extend(page.entries.iter().map(|it| line(&it.path, &it.change)));
            next = page.next;
        }
        compare(&subject, "a next page", next, None)?;
        let (mut expected, optional) = differences(&earlier.tree, tree);
        found.retain(|it| !optional.contains(it));
        found.sort();
        expected.sort();
        driver.count("snapshot diffs checked");
        compare(&subject, "entries", found, expected)
    }
}
