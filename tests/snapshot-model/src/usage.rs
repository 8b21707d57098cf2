//! Recounts usage, and predicts which calls exceed a quota.

use crate::check::{compare, query};
use crate::tree::{Attributes, is_within, lineage, parent, subtree};
use crate::{BLOCK_BYTES, Checked, Driver, File, FileState, Model};
use hadal_proto::client::{ContentSummary, Request, Response};
use hadal_proto::quota::SnapshotUsage;
use std::collections::{BTreeMap, BTreeSet};

async fn summary(driver: &mut impl Driver, path: &str) -> Checked<ContentSummary> {
    let request = Request::GetContentSummary { path: path.into() };
    Ok(query!(driver, request, Response::ContentSummary { summary } => summary))
}

fn check_bounds(path: &str, what: &str, found: u64, (min, max): (u64, u64)) -> Checked {
    if (min..=max).contains(&found) {
        return Ok(());
    }
    Err(format!(
        "{path} has {what} {found}, but a recount gives {min} to {max}"
    ))
}

fn add_bounds(a: (u64, u64), b: (u64, u64)) -> (u64, u64) {
    (a.0 + b.0, a.1.saturating_add(b.1))
}

impl Model {
    pub(crate) fn names(&self, top: &str) -> u64 {
        subtree(&self.live, top).count() as u64
    }

    /// Returns the space that the live files under `top` use at the very least.
    pub(crate) fn min_space(&self, top: &str) -> u64 {
        let files = subtree(&self.live, top).filter_map(|(_, it)| it.file.as_ref());
        files
            .map(|it| it.length_bounds().0 * u64::from(it.replication))
            .sum()
    }

    /// Returns the bounds on a live file's space, provided that there is no garbage. They are equal
    /// if the file is closed and snapshots need no other blocks.
    fn space_bounds(&self, id: u64, live: &File) -> (u64, u64) {
        let versions = || self.versions().filter(move |it| it.id == id);
        if versions().any(|it| it.is_uncertain()) {
            return (0, u64::MAX);
        }
        let (mut blocks, mut replication) = (BTreeMap::new(), u64::from(live.replication));
        for file in versions().filter_map(|it| it.file.as_ref()) {
            replication = u64::from(file.replication).max(replication);
            // A block may have grown after its last snapshot.
            blocks.extend(file.blocks.iter().map(|it| (it.0, (it.1, BLOCK_BYTES))));
        }
        blocks.extend(live.blocks.iter().map(|it| (it.0, (it.1, it.1))));
        // The last block of an open file counts as full, and a truncate may keep its source.
        let reserved = 2 * BLOCK_BYTES * u64::from(live.state == FileState::Open);
        let (min, max) = blocks.into_values().fold((0, reserved), add_bounds);
        (min * replication, max * replication)
    }

    /// Returns the most names and space that snapshots may add to any usage. As in HDFS, a deleted
    /// inode counts once, and a vacated location counts as its newest snapshot shows it.
    fn max_retained(&self) -> (u64, u64) {
        let mut counted: BTreeSet<u64> = self.live.values().map(|it| it.id).collect();
        let (mut vacated, mut max) = (self.vacated.clone(), (0, 0));
        for snapshot in self.snapshots.iter().rev() {
            for (path, inode) in &snapshot.tree {
                if vacated.remove(&(inode.id, inode.moves)) {
                    counted.insert(inode.id);
                    for (_, shown) in subtree(&snapshot.tree, path) {
                        let space = |it: &File| it.length_bounds().1 * u64::from(it.replication);
                        max = add_bounds(max, (1, shown.file.as_ref().map_or(0, space)));
                    }
                } else if counted.insert(inode.id) {
                    // A deleted file may still be waiting for lease recovery, and keeps all of its
                    // blocks and replicas until then.
                    let open = self.removed_open.get(&inode.id).cloned();
                    let deleted = File {
                        state: FileState::Open,
                        ..open.unwrap_or_default()
                    };
                    max = add_bounds(max, (1, self.space_bounds(inode.id, &deleted).1));
                }
            }
        }
        max
    }

    /// Returns by how much each quota is exceeded, keyed by inode ID and kind. The result is empty
    /// if `request` sets a quota, or if a writer may change the usage at any time.
    pub(crate) async fn overdrafts(
        &self,
        driver: &mut impl Driver,
        request: &Request,
    ) -> Checked<BTreeMap<(u64, &'static str), u64>> {
        let mut overdrafts = BTreeMap::new();
        if matches!(
            request,
            Request::SetQuota { .. } | Request::SetTypeQuota { .. }
        ) || self.live.values().any(|it| it.is_uncertain())
        {
            return Ok(overdrafts);
        }
        for (path, inode) in self.live.iter().filter(|(_, it)| it.attributes.has_quota()) {
            let usage = Request::GetQuotaUsage { path: path.clone() };
            let total = query!(driver, usage, Response::ContentSummary { summary } => summary);
            let types = total
                .types
                .iter()
                .map(|it| (it.storage_type.hdfs_name(), it.consumed, it.quota));
            for (kind, used, quota) in types.chain([
                ("names", total.directories + total.files, total.quota),
                ("space", total.space_consumed, total.space_quota),
            ]) {
                overdrafts.extend(quota.map(|it| ((inode.id, kind), used.saturating_sub(it))));
            }
        }
        Ok(overdrafts)
    }

    /// Returns whether a call may change the storage policy of files that an SSD quota applies to.
    fn may_affect_ssd_quota(&self, request: &Request) -> bool {
        let (Request::SetStoragePolicy { path, .. }
        | Request::UnsetStoragePolicy { path }
        | Request::Rename { from: path, .. }) = request
        else {
            return false;
        };
        let limited = self.paths(|it| it.attributes.ssd_quota.is_some());
        limited
            .iter()
            .any(|it| is_within(it, path) || is_within(path, it))
    }

    /// Compares a directory's content summary with a recount.
    pub(crate) async fn check_usage(&self, driver: &mut impl Driver, top: &str) -> Checked {
        let may_have_garbage = driver.may_have_garbage();
        let total = summary(driver, top).await?;
        let (retained, attributes) = (total.in_snapshots, self.live[top].attributes);
        let ssd_quota = total.types.iter().find_map(|it| it.quota);
        let expected = (
            attributes.name_quota,
            attributes.space_quota,
            attributes.ssd_quota,
        );
        compare(
            top,
            "quotas",
            (total.quota, total.space_quota, ssd_quota),
            expected,
        )?;

        let (mut files, mut length, mut space) = (0, (0, 0), (0, 0));
        for (_, inode) in subtree(&self.live, top) {
            let Some(file) = &inode.file else { continue };
            files += 1;
            length = add_bounds(length, file.length_bounds());
            space = add_bounds(space, self.space_bounds(inode.id, file));
        }
        if may_have_garbage {
            space = (self.min_space(top), u64::MAX);
        } else if self.snapshots.is_empty() {
            compare(
                top,
                "usage in snapshots",
                retained,
                SnapshotUsage::default(),
            )?;
        } else {
            let (names, space) = self.max_retained();
            check_bounds(
                top,
                "names in snapshots",
                retained.directories + retained.files,
                (0, names),
            )?;
            check_bounds(
                top,
                "space in snapshots",
                retained.space_consumed,
                (0, space),
            )?;
        }
        let found = (
            total.directories.wrapping_sub(retained.directories),
            total.files.wrapping_sub(retained.files),
        );
        compare(
            top,
            "directory and file counts",
            found,
            (self.names(top) - files, files),
        )?;
        check_bounds(
            top,
            "length",
            total.length.wrapping_sub(retained.length),
            length,
        )?;
        check_bounds(
            top,
            "space",
            total.space_consumed.wrapping_sub(retained.space_consumed),
            space,
        )?;
        driver.count("usage recounts");
        Ok(())
    }

    /// Returns the ancestors of `path` that have a quota.
    fn quotas_above<'a>(&self, path: &'a str) -> Vec<(&'a str, Attributes)> {
        lineage(parent(path))
            .filter_map(|it| Some((it, self.live.get(it)?.attributes)))
            .filter(|(_, it)| it.has_quota())
            .collect()
    }

    /// Returns whether any quota applies to `path`.
    #[must_use]
    pub fn is_under_quota(&self, path: &str) -> bool {
        !self.quotas_above(path).is_empty()
    }

    /// Checks the space quotas above a file for which the NameNode has just reserved space.
    pub fn check_space_quotas(&self, path: &str) -> Checked {
        for (directory, attributes) in self.quotas_above(path) {
            let space = self.min_space(directory);
            if let Some(quota) = attributes.space_quota.filter(|quota| space > *quota) {
                return Err(format!(
                    "writing {path} took {directory} to {space} bytes, but its quota is {quota}"
                ));
            }
        }
        Ok(())
    }

    /// Returns whether a valid mutation exceeds a quota, or `None` if either outcome is acceptable.
    pub(crate) async fn exceeds_quota(
        &self,
        driver: &mut impl Driver,
        request: &Request,
    ) -> Checked<Option<bool>> {
        // If such a call is accepted, `overdrafts` checks the result.
        let otherwise = (!self.may_affect_ssd_quota(request)).then_some(false);
        let (path, from) = match request {
            Request::Mkdirs { path, .. }
            | Request::Create { path, .. }
            | Request::SetReplication { path, .. }
            | Request::Concat { target: path, .. } => (path, None),
            Request::Rename { from, to, .. } => (to, Some(from)),
            _ => return Ok(otherwise),
        };
        let mut quotas = self.quotas_above(path);
        // A rename adds to the usage of common ancestors only if a snapshot keeps the old entry.
        let moved = from.and_then(|from| self.live.get(from));
        let may_count_twice = !quotas.is_empty()
            && moved.is_some_and(|moved| self.captured().any(|it| it.id == moved.id));
        quotas.retain(|(directory, _)| from.is_none_or(|from| !is_within(from, directory)));
        if quotas.is_empty() && !may_count_twice {
            return Ok(otherwise);
        }
        if self.live.contains_key(path) {
            return Ok(None);
        }
        let added = from.map_or((1, 0), |from| (self.names(from), self.min_space(from)));
        let may_have_garbage = driver.may_have_garbage();
        for (directory, attributes) in quotas {
            let (names, space) = if may_have_garbage {
                (self.names(directory), self.min_space(directory))
            } else {
                let total = summary(driver, directory).await?;
                (total.directories + total.files, total.space_consumed)
            };
            if attributes.name_quota.is_some_and(|it| names + added.0 > it)
                || attributes
                    .space_quota
                    .is_some_and(|it| added.1 > 0 && space + added.1 > it)
            {
                return Ok(Some(true));
            }
        }
        Ok((from.is_none() && !may_have_garbage).then_some(false))
    }
}
