//! Calls that set permissions, owners, times and replication.

use super::super::model::{Attributes, Expected};
use super::super::nodes::GROUPS;
use super::Client;
use crate::report::Invariant;
use hadal_client_core::ClientError;
use hadal_proto::client::{AclEntry, AclKind, Request};

/// Times are set to the year 2200 or later, which no simulated clock ever reaches.
const FUTURE_MS: u64 = 7_300_000_000_000;

impl Client {
    /// Changes one attribute of a random entry.
    pub(super) async fn set_attribute(&mut self) {
        let Some(id) = self.random_entry() else {
            return;
        };
        let path = self.tree().path(id);
        match self.rng.below(4) {
            0 => self.set_permission(id, &path).await,
            1 => self.set_owner(id, &path).await,
            2 => self.set_times(id, &path).await,
            _ => self.set_replication().await,
        }
    }

    /// Runs `work`, which sets an attribute to `value`, and updates the model.
    async fn set<T: Clone>(
        &self,
        description: String,
        id: usize,
        attribute: impl Fn(&mut Attributes) -> &mut Expected<T>,
        value: T,
        work: impl Future<Output = Result<(), ClientError>>,
    ) {
        if !attribute(&mut self.tree_mut().entry_mut(id).attributes).begin(value.clone()) {
            return;
        }
        if self.expect_success(description, work).await.is_some() {
            *attribute(&mut self.tree_mut().entry_mut(id).attributes) = Expected::Is(value);
            self.ctx.handle.count("attributes set", 1);
        }
    }

    async fn set_permission(&mut self, id: usize, path: &str) {
        // The owner keeps all permissions, so that later operations are not denied.
        let mode = 0o700 | self.rng.below(0o100) as u16;
        let entries = [(AclKind::User, 6), (AclKind::Group, 3), (AclKind::Other, 0)];
        let entries = Vec::from(entries.map(|(kind, shift)| AclEntry {
            is_default: false,
            kind,
            name: String::new(),
            access: ((mode >> shift) & 7) as u8,
        }));
        let path = path.to_owned();
        let request = match self.rng.below(4) {
            0 => Request::SetAcl { path, entries },
            1 => Request::ModifyAclEntries { path, entries },
            _ => Request::SetPermission {
                path,
                permission: mode,
            },
        };
        let description = format!("{request:?}");
        let work = async { self.dfs.call(request).await.map(drop) };
        self.set(description, id, |it| &mut it.permission, mode, work)
            .await;
    }

    async fn set_owner(&mut self, id: usize, path: &str) {
        if self.rng.chance(1, 8) {
            return self.try_change_owner(path).await;
        }
        let group = GROUPS[self.rng.below(GROUPS.len() as u64) as usize];
        let work = self.dfs.set_owner(path, None, Some(group));
        let description = format!("chgrp {group} {path}");
        self.set(description, id, |it| &mut it.group, group.to_owned(), work)
            .await;
    }

    /// Tries to change the owner, which only the superuser may do.
    async fn try_change_owner(&self, path: &str) {
        let work = self.dfs.set_owner(path, Some("mallory"), None);
        self.expect_denial(format!("chown {path}"), work).await;
    }

    async fn set_times(&mut self, id: usize, path: &str) {
        let time = FUTURE_MS + self.rng.below(1 << 32);
        // The model does not track the modification times of directories or open files.
        let is_closed = self.tree().entry(id).is_closed_file();
        if is_closed && self.rng.chance(1, 2) {
            let work = self.dfs.set_times(path, Some(time), None);
            let description = format!("set mtime {time} {path}");
            self.set(description, id, |it| &mut it.modified_ms, time, work)
                .await;
        } else {
            let work = self.dfs.set_times(path, None, Some(time));
            let description = format!("set atime {time} {path}");
            self.set(description, id, |it| &mut it.accessed_ms, time, work)
                .await;
        }
    }

    async fn set_replication(&mut self) {
        let Some(id) = self.random_closed_file() else {
            return;
        };
        let path = self.tree().path(id);
        // Use two or three replicas. A single replica would not survive the loss of a DataNode at
        // the end of the run, and more than three may not fit in the cluster.
        let replication = self.rng.range(2, 3) as u16;
        let description = format!("setrep {replication} {path}");
        let work = async {
            if !self.dfs.set_replication(&path, replication).await? {
                self.violate(Invariant::P1, &format!("setrep {path} returned false"));
            }
            Ok(())
        };
        self.set(description, id, |it| &mut it.replication, replication, work)
            .await;
    }
}
