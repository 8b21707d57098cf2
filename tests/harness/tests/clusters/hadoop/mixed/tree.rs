//! The superuser's view of a tree. Paths start with a slash, except for the root's, which is empty.

use futures_util::future::try_join_all;
use hadal_client::{Client, Metadata, Result};
use std::collections::BTreeMap;

/// The attributes that must be equal in both trees.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) is_dir: bool,
    pub(super) owner: String,
    pub(super) group: String,
    pub(super) mode: u16,
    pub(super) acl: String,
    pub(super) name_quota: Option<u64>,
    pub(super) space_quota: Option<u64>,
    /// `None` for an open file, whose recorded length depends on the client.
    length: Option<u64>,
}

impl Entry {
    async fn load(admin: &Client, path: String, metadata: &Metadata) -> Result<Self> {
        let usage = match metadata.is_dir() {
            true => Some(admin.quota_usage(&path).await?),
            false => None,
        };
        Ok(Self {
            is_dir: metadata.is_dir(),
            owner: metadata.owner().into(),
            group: metadata.group().into(),
            mode: metadata.permissions().mode(),
            acl: admin.acl(&path).await?.to_string(),
            name_quota: usage.as_ref().and_then(|it| it.name_quota()),
            space_quota: usage.and_then(|it| it.space_quota()),
            length: (!metadata.is_being_written()).then(|| metadata.len()),
        })
    }

    pub(super) fn is_open(&self) -> bool {
        self.length.is_none()
    }

    pub(super) fn has_quota(&self) -> bool {
        self.name_quota.is_some() || self.space_quota.is_some()
    }
}

#[derive(Default)]
pub(super) struct Tree {
    pub(super) entries: BTreeMap<String, Entry>,
    pub(super) inodes: BTreeMap<String, u64>,
}

impl Tree {
    pub(super) async fn load(admin: &Client, root: &str) -> Result<Self> {
        let mut found = vec![(String::new(), admin.metadata(root).await?)];
        let mut walk = admin.walk_dir(root).await?;
        while let Some(entry) = walk.next_entry().await? {
            found.push((entry.path()[root.len()..].to_owned(), entry.into_metadata()));
        }
        let loads = found
            .iter()
            .map(|(path, it)| Entry::load(admin, format!("{root}{path}"), it));
        let entries = try_join_all(loads).await?;
        Ok(Self {
            entries: found.iter().map(|it| it.0.clone()).zip(entries).collect(),
            inodes: found
                .into_iter()
                .map(|(path, it)| (path, it.ino()))
                .collect(),
        })
    }

    pub(super) fn get(&self, path: &str) -> Option<&Entry> {
        self.entries.get(path)
    }

    pub(super) fn path_of(&self, inode: u64) -> Option<&str> {
        self.inodes
            .iter()
            .find(|it| *it.1 == inode)
            .map(|it| it.0.as_str())
    }

    /// Returns the deepest existing directory at or above `path`.
    pub(super) fn nearest_directory<'a>(&self, path: &'a str) -> &'a str {
        ancestors(path)
            .find(|it| self.get(it).is_some_and(|it| it.is_dir))
            .unwrap()
    }
}

/// Iterates from `path` itself up to the root.
pub(super) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::once(path).chain(path.rmatch_indices('/').map(move |(end, _)| &path[..end]))
}

pub(super) fn parent(path: &str) -> &str {
    ancestors(path).nth(1).expect("the path is not the root")
}
