//! Random mutations. They draw on only a few names, so that different inodes keep reusing a path.

use crate::tree::{is_within, lineage, parent};
use crate::{BASE, BLOCK_BYTES, Checked, Driver, FileState, Model, Snapshot};
use hadal_proto::client::{AclEntry, AclKind, QuotaChange, Request, XAttr};
use hadal_proto::storage::StorageType;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const XATTR: &str = "user.tag";
/// The policies that fall back to DISK, which is the only storage type that the drivers have.
const POLICIES: [&str; 4] = ["HOT", "WARM", "ONE_SSD", "ALL_SSD"];
/// These limits keep the tree small, so that calls often affect the same inodes.
const INODES_MAX: usize = 20;
const SNAPSHOTS_MAX: usize = 6;

fn mkdir(path: String) -> Request {
    Request::Mkdirs {
        path,
        permission: 0o755,
        create_parent: false,
        unmasked: None,
    }
}

fn create(driver: &mut impl Driver, path: String, overwrite: bool) -> Request {
    Request::Create {
        path,
        permission: 0o644,
        overwrite,
        must_exist: false,
        create_parent: false,
        replication: replication(driver),
        block_size: BLOCK_BYTES,
        first_block: false,
        writer_host: None,
        unmasked: None,
        storage_policy: None,
        ec_policy: None,
    }
}

/// Returns at least 2, so that every file survives the loss of a DataNode.
fn replication(driver: &mut impl Driver) -> u16 {
    2 + driver.below(2) as u16
}

fn rename(from: &str, to: &str, overwrite: bool) -> Request {
    Request::Rename {
        from: from.into(),
        to: to.into(),
        overwrite,
        to_trash: false,
    }
}

fn delete_snapshot(snapshot: &Snapshot) -> Request {
    Request::DeleteSnapshot {
        path: snapshot.directory.clone(),
        name: snapshot.name.clone(),
    }
}

/// Builds an ACL that grants `access` to one user, and full access to everyone else.
fn acl(access: u8) -> Vec<AclEntry> {
    let entry = |kind, name: &str, access| AclEntry {
        is_default: false,
        kind,
        name: name.into(),
        access,
    };
    let mut entries = vec![entry(AclKind::User, "alice", access)];
    let kinds = [AclKind::User, AclKind::Group, AclKind::Mask, AclKind::Other];
    entries.extend(kinds.map(|kind| entry(kind, "", 7)));
    entries
}

impl Model {
    /// Creates [`BASE`], with two snapshottable directories in it.
    pub async fn set_up(&mut self, driver: &mut impl Driver) -> Checked {
        for path in ["", "/a", "/a/a", "/a/a/a", "/b", "/b/a"] {
            self.execute(driver, mkdir(format!("{BASE}{path}"))).await?;
        }
        for name in ["a", "b"] {
            let path = format!("{BASE}/{name}");
            self.execute(driver, Request::AllowSnapshot { path })
                .await?;
        }
        Ok(())
    }

    /// Makes a random change. If that creates an empty file, returns its path for the driver to fill.
    pub async fn mutate(&mut self, driver: &mut impl Driver) -> Checked<Option<String>> {
        for request in self.plan(driver).unwrap_or_default() {
            if !self.execute(driver, request.clone()).await? {
                break;
            }
            if let Request::Create { path, .. } = request {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Deletes a random snapshot. Returns `false` if there are none.
    pub async fn delete_random_snapshot(&mut self, driver: &mut impl Driver) -> Checked<bool> {
        let Some(request) = driver.pick(&self.snapshots).map(delete_snapshot) else {
            return Ok(false);
        };
        self.execute(driver, request).await
    }

    /// Returns the paths of the live directories.
    #[must_use]
    pub fn directories(&self) -> Vec<String> {
        self.paths(|it| it.file.is_none())
    }

    /// Picks any inode other than the base.
    fn any_inode(&self, driver: &mut impl Driver) -> Option<String> {
        driver.pick(self.live.keys().skip(1)).cloned()
    }

    /// Picks any directory other than the base.
    fn any_directory(&self, driver: &mut impl Driver) -> Option<String> {
        driver.pick(self.directories().into_iter().skip(1))
    }

    /// Picks a path whose parent exists.
    fn any_path(&self, driver: &mut impl Driver) -> Option<String> {
        let directory = driver.pick(self.directories())?;
        Some(format!("{directory}/{}", driver.pick(NAMES)?))
    }

    fn plan(&self, driver: &mut impl Driver) -> Option<Vec<Request>> {
        let has_room = self.live.len() < INODES_MAX;
        let request = match driver.below(100) {
            0..12 if has_room => mkdir(self.any_path(driver)?),
            12..26 if has_room => {
                let path = self.any_path(driver)?;
                // If the file exists and is being recovered, the client would keep retrying.
                let is_uncertain = self.live.get(&path).is_some_and(|it| it.is_uncertain());
                (!is_uncertain).then(|| create(driver, path, false))?
            }
            0..32 => Request::Delete {
                path: self.any_inode(driver)?,
                recursive: true,
            },
            32..34 => {
                let path = driver.pick(self.files(FileState::Closed))?;
                create(driver, path, true)
            }
            34..48 => rename(&self.any_inode(driver)?, &self.any_path(driver)?, false),
            48..52 => rename(&self.any_inode(driver)?, &self.any_inode(driver)?, true),
            52..57 => return self.swap_with_ancestor(driver),
            57..59 => {
                let (from, to) = (self.any_inode(driver)?, self.any_path(driver)?);
                return Some(vec![rename(&from, &to, false), rename(&to, &from, false)]);
            }
            59..61 => {
                let mut files = self.files(FileState::Closed);
                let target = driver.pick(&files)?.clone();
                files.retain(|it| *it != target && parent(it) == parent(&target));
                Request::Concat {
                    target,
                    sources: vec![driver.pick(files)?],
                }
            }
            61..82 => self.snapshot_call(driver)?,
            82..87 => self.quota_call(driver)?,
            _ => self.attribute_call(driver)?,
        };
        Some(vec![request])
    }

    /// Moves a directory out of one of its ancestors, and then moves that ancestor into it. Snapshots
    /// then disagree about which of the two contains the other.
    fn swap_with_ancestor(&self, driver: &mut impl Driver) -> Option<Vec<Request>> {
        let is_movable =
            |it: &&str| *it != BASE && self.live.get(*it).is_some_and(|it| !it.is_snapshottable);
        let directories = self.directories();
        let inner = driver.pick(directories.iter().filter(|it| is_movable(&parent(it))))?;
        let outer = driver.pick(lineage(parent(inner)).take_while(is_movable))?;
        let outside = driver.pick(directories.iter().filter(|it| !is_within(it, outer)))?;
        let moved = format!("{outside}/{}", driver.pick(NAMES)?);
        let nested = format!("{moved}/{}", driver.pick(NAMES)?);
        Some(vec![
            rename(inner, &moved, false),
            rename(outer, &nested, false),
        ])
    }

    fn snapshot_call(&self, driver: &mut impl Driver) -> Option<Request> {
        let name = format!("s{}", driver.below(8));
        let snapshottable = driver.pick(self.paths(|it| it.is_snapshottable));
        Some(match (driver.below(20), snapshottable) {
            (0..2, _) | (_, None) => {
                let shallow = self
                    .directories()
                    .into_iter()
                    .skip(1)
                    .filter(|it| it.matches('/').count() <= 3);
                Request::AllowSnapshot {
                    path: driver.pick(shallow)?,
                }
            }
            (2, Some(path)) => Request::DisallowSnapshot { path },
            (3, _) => {
                let snapshot = driver.pick(&self.snapshots)?;
                Request::RenameSnapshot {
                    path: snapshot.directory.clone(),
                    from: snapshot.name.clone(),
                    to: name,
                }
            }
            (4..15, Some(path)) if self.snapshots.len() < SNAPSHOTS_MAX => {
                Request::CreateSnapshot { path, name }
            }
            _ => delete_snapshot(driver.pick(&self.snapshots)?),
        })
    }

    /// Sets a quota close to the current usage, or clears quotas so that the tree can grow again.
    fn quota_call(&self, driver: &mut impl Driver) -> Option<Request> {
        use QuotaChange::{Clear, Keep, Set};
        let path = self.any_directory(driver)?;
        let names = Set {
            limit: self.names(&path) + driver.below(4),
        };
        let space = Set {
            limit: self.min_space(&path) + 1 + driver.below(12 * BLOCK_BYTES),
        };
        Some(match driver.below(8) {
            0..2 => Request::SetQuota {
                path,
                names,
                space: Keep,
            },
            2..4 => Request::SetQuota {
                path,
                names: Keep,
                space,
            },
            4 => Request::SetTypeQuota {
                path,
                storage_type: StorageType::Ssd,
                space: driver.pick([space, Clear])?,
            },
            _ => {
                let limited = self.paths(|it| {
                    it.attributes
                        .name_quota
                        .or(it.attributes.space_quota)
                        .is_some()
                });
                Request::SetQuota {
                    path: driver.pick(limited)?,
                    names: Clear,
                    space: Clear,
                }
            }
        })
    }

    fn attribute_call(&self, driver: &mut impl Driver) -> Option<Request> {
        let (path, value) = (self.any_inode(driver)?, driver.below(8) as u8);
        Some(match driver.below(12) {
            0 => Request::SetPermission {
                path,
                permission: 0o750 | u16::from(value),
            },
            1 => Request::SetTimes {
                path,
                modified_ms: Some(value.into()),
                accessed_ms: None,
            },
            2 => Request::SetAcl {
                path,
                entries: acl(value),
            },
            3 => Request::RemoveAcl {
                path: driver.pick(self.paths(|it| it.attributes.acl.is_some()))?,
            },
            4 => Request::SetXAttr {
                path,
                xattr: XAttr {
                    name: XATTR.into(),
                    value: vec![value],
                },
                create: true,
                replace: true,
            },
            5 => Request::RemoveXAttr {
                path: driver.pick(self.paths(|it| self.tagged.contains(&it.id)))?,
                name: XATTR.into(),
            },
            6 => Request::SetStoragePolicy {
                path,
                policy: driver.pick(POLICIES)?.into(),
            },
            7 => Request::UnsetStoragePolicy {
                path: driver.pick(self.paths(|it| it.attributes.policy.is_some()))?,
            },
            8 => Request::SatisfyStoragePolicy { path },
            _ => Request::SetReplication {
                path: driver.pick(self.paths(|it| it.file.is_some()))?,
                replication: replication(driver),
            },
        })
    }
}
