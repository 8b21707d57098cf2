//! Permissions, ACLs, extended attributes and policies.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::metadata::Permissions;
use hadal_client_core::{AclEntry, ClientError, FaultClass, XAttr, unexpected};
use hadal_proto::client::{Request, Response};
use std::fmt;
use std::ops::BitOr;
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

/// Kinds of access to a path. Combine them with `|`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Access(u8);

impl Access {
    /// Reading a file, or listing a directory.
    pub const READ: Self = Self(4);
    /// Appending to a file, or changing a directory's entries.
    pub const WRITE: Self = Self(2);
    /// Looking up names in a directory.
    pub const EXECUTE: Self = Self(1);

    /// Converts one octal digit of a Unix mode.
    pub const fn from_bits(bits: u8) -> Self {
        Self(bits & 7)
    }
}

impl BitOr for Access {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// A list of access control entries. It is parsed from and displayed in the syntax of `setfacl`,
/// such as `user:ann:rw-,default:group::r-x`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acl(Vec<AclEntry>);

crate::unwraps_to!(Acl => Vec<AclEntry>);

#[doc(hidden)]
impl From<Vec<AclEntry>> for Acl {
    fn from(entries: Vec<AclEntry>) -> Self {
        Self(entries)
    }
}

impl FromStr for Acl {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Ok(Self(AclEntry::parse_spec(text).map_err(ClientError::from)?))
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<String> = self.0.iter().map(AclEntry::to_string).collect();
        f.write_str(&entries.join(","))
    }
}

/// Whether [`Client::set_xattr`] expects the attribute to exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum XAttrMode {
    /// Fail if the attribute already exists.
    Create,
    /// Fail if the attribute does not exist.
    Replace,
    /// Set the attribute whether or not it exists.
    #[default]
    CreateOrReplace,
}

/// # Attributes
impl Client {
    /// Fails with `PermissionDenied` unless the user has all of `access` to a path.
    pub async fn check_access(&self, path: &str, access: Access) -> Result<()> {
        let (path, access) = (path.into(), access.0);
        self.execute(Request::CheckAccess { path, access }).await
    }

    /// Sets the permission bits of a file or directory.
    pub async fn set_permissions(&self, path: &str, permissions: Permissions) -> Result<()> {
        Ok(self.core().set_permission(path, permissions.mode()).await?)
    }

    /// Sets the owner and the group. `None` leaves a value unchanged.
    pub async fn chown(&self, path: &str, owner: Option<&str>, group: Option<&str>) -> Result<()> {
        Ok(self.core().set_owner(path, owner, group).await?)
    }

    /// Sets the modification and access times, which cannot precede 1970. `None` leaves a value
    /// unchanged.
    pub async fn set_times(
        &self,
        path: &str,
        modified: Option<SystemTime>,
        accessed: Option<SystemTime>,
    ) -> Result<()> {
        let [modified, accessed] = [modified, accessed].map(|time| time.map(to_ms).transpose());
        Ok(self.core().set_times(path, modified?, accessed?).await?)
    }

    /// Sets a file's number of replicas, which the cluster then adds or removes in the background.
    /// Fails with `InvalidInput` unless the path is a replicated file.
    pub async fn set_replication(&self, path: &str, replicas: u16) -> Result<()> {
        if self.core().set_replication(path, replicas).await? {
            return Ok(());
        }
        let message = format!("`{path}': Is not a replicated file");
        Err(Error::new(FaultClass::InvalidArgument, message))
    }

    /// Sets a storage policy, such as `COLD`, or inherits the parent's if `policy` is `None`.
    /// Existing blocks move in the background.
    pub async fn set_storage_policy(&self, path: &str, policy: Option<&str>) -> Result<()> {
        let path = path.into();
        let request = match policy.map(String::from) {
            Some(policy) => Request::SetStoragePolicy { path, policy },
            None => Request::UnsetStoragePolicy { path },
        };
        self.execute(request).await
    }

    /// Sets the erasure coding policy for new files under a directory, such as `RS-6-3-1024k`, or
    /// inherits the parent's if `policy` is `None`.
    pub async fn set_ec_policy(&self, path: &str, policy: Option<&str>) -> Result<()> {
        match policy {
            Some(policy) => Ok(self.core().set_ec_policy(path, policy).await?),
            None => Ok(self.core().unset_ec_policy(path).await?),
        }
    }

    /// Returns a path's ACL, including the entries that its permission bits represent.
    pub async fn acl(&self, path: &str) -> Result<Acl> {
        Ok(Acl(self.core().acl_status(path).await?.full_acl()))
    }

    /// Replaces the access ACL, the default ACL or both, depending on which of them `acl` contains.
    /// An access ACL must have entries for the owner, the owning group and others.
    pub async fn set_acl(&self, path: &str, acl: &Acl) -> Result<()> {
        Ok(self.core().set_acl(path, &acl.0).await?)
    }

    /// Adds entries to an ACL or changes existing ones. The mask is recomputed unless `entries`
    /// contains one.
    pub async fn modify_acl_entries(&self, path: &str, entries: &Acl) -> Result<()> {
        let (path, entries) = (path.into(), entries.0.clone());
        self.execute(Request::ModifyAclEntries { path, entries })
            .await
    }

    /// Removes entries from an ACL, regardless of the access that they grant.
    pub async fn remove_acl_entries(&self, path: &str, entries: &Acl) -> Result<()> {
        let (path, entries) = (path.into(), entries.0.clone());
        self.execute(Request::RemoveAclEntries { path, entries })
            .await
    }

    /// Removes a directory's default ACL.
    pub async fn remove_default_acl(&self, path: &str) -> Result<()> {
        Ok(self.core().remove_default_acl(path).await?)
    }

    /// Removes all entries except those for the owner, the owning group and others.
    pub async fn remove_acl(&self, path: &str) -> Result<()> {
        self.execute(Request::RemoveAcl { path: path.into() }).await
    }

    /// Returns the names and values of the given extended attributes, or of all that the user may
    /// see if `names` is empty. Fails with `InvalidInput` if a named attribute does not exist.
    pub async fn xattrs(&self, path: &str, names: &[&str]) -> Result<Vec<(String, Vec<u8>)>> {
        let (path, names) = (path.into(), names.iter().map(|&it| it.into()).collect());
        let xattrs = self
            .fetch_xattrs(Request::GetXAttrs { path, names })
            .await?;
        Ok(xattrs.into_iter().map(|it| (it.name, it.value)).collect())
    }

    /// Returns the names of the extended attributes that the user may see.
    pub async fn list_xattrs(&self, path: &str) -> Result<Vec<String>> {
        let request = Request::ListXAttrs { path: path.into() };
        let xattrs = self.fetch_xattrs(request).await?;
        Ok(xattrs.into_iter().map(|xattr| xattr.name).collect())
    }

    /// Sets an extended attribute. The name includes the namespace, as in `user.color`.
    pub async fn set_xattr(
        &self,
        path: &str,
        name: &str,
        value: &[u8],
        mode: XAttrMode,
    ) -> Result<()> {
        let (name, value) = (name.into(), value.into());
        let request = Request::SetXAttr {
            path: path.into(),
            xattr: XAttr { name, value },
            create: mode != XAttrMode::Replace,
            replace: mode != XAttrMode::Create,
        };
        self.execute(request).await
    }

    /// Removes an extended attribute. Fails with `InvalidInput` if it does not exist.
    pub async fn remove_xattr(&self, path: &str, name: &str) -> Result<()> {
        let (path, name) = (path.into(), name.into());
        self.execute(Request::RemoveXAttr { path, name }).await
    }

    async fn fetch_xattrs(&self, request: Request) -> Result<Vec<XAttr>> {
        match self.core().call(request).await? {
            Response::XAttrs { xattrs } => Ok(xattrs),
            other => Err(unexpected(&other).into()),
        }
    }

    async fn execute(&self, request: Request) -> Result<()> {
        match self.core().call(request).await? {
            Response::Done => Ok(()),
            other => Err(unexpected(&other).into()),
        }
    }
}

pub(crate) fn to_ms(time: SystemTime) -> Result<u64> {
    let since = time.duration_since(UNIX_EPOCH).ok();
    let ms = since.and_then(|since| since.as_millis().try_into().ok());
    ms.ok_or_else(|| Error::new(FaultClass::InvalidArgument, "time out of range".into()))
}
