//! The operations that need superuser privileges.

use crate::access_keys::{AccessKey, AccessKeyInfo, AccessKeyOptions};
use crate::changes::Changes;
use crate::encryption::EncryptionZone;
use crate::error::Result;
use hadal_client_core::{Dfs, PolicyState, QuotaChange, TxId};
use std::fmt;

/// The operations that need superuser privileges, returned by
/// [`Client::admin`](crate::Client::admin). For other users, they fail with `PermissionDenied`.
#[derive(Clone)]
pub struct Admin(Dfs);

impl Admin {
    pub(crate) fn new(dfs: Dfs) -> Self {
        Self(dfs)
    }

    /// Limits the files and directories in a tree, including `dir` itself. `None` removes the limit.
    pub async fn set_name_quota(&self, dir: &str, names: Option<u64>) -> Result<()> {
        let names = names.map_or(QuotaChange::Clear, |limit| QuotaChange::Set { limit });
        Ok(self.0.set_quota(dir, names, QuotaChange::Keep).await?)
    }

    /// Limits the bytes in a tree, counting every replica. `None` removes the limit.
    pub async fn set_space_quota(&self, dir: &str, bytes: Option<u64>) -> Result<()> {
        let space = bytes.map_or(QuotaChange::Clear, |limit| QuotaChange::Set { limit });
        Ok(self.0.set_quota(dir, QuotaChange::Keep, space).await?)
    }

    /// Like [`Client::create_access_key`](crate::Client::create_access_key), for any user.
    pub async fn create_access_key(&self, user: &str, comment: &str) -> Result<AccessKey> {
        self.create_access_key_with(user, comment, &AccessKeyOptions::new())
            .await
    }

    /// Like [`Client::create_access_key_with`](crate::Client::create_access_key_with), for any user.
    pub async fn create_access_key_with(
        &self,
        user: &str,
        comment: &str,
        options: &AccessKeyOptions,
    ) -> Result<AccessKey> {
        let key = self
            .0
            .create_access_key(user, comment, options.0.clone())
            .await?;
        Ok(AccessKey::new(key))
    }

    /// Lists the access keys of `user`, or else of all users, sorted by user and then oldest first.
    pub async fn access_keys(&self, user: Option<&str>) -> Result<Vec<AccessKeyInfo>> {
        let keys = self.0.access_keys(user).await?;
        Ok(keys.into_iter().map(AccessKeyInfo::new).collect())
    }

    /// Lets a directory's owner take snapshots of it.
    pub async fn allow_snapshots(&self, dir: &str) -> Result<()> {
        Ok(self.0.allow_snapshot(dir).await?)
    }

    /// Disallows snapshots of a directory, which must not have any.
    pub async fn disallow_snapshots(&self, dir: &str) -> Result<()> {
        Ok(self.0.disallow_snapshot(dir).await?)
    }

    /// Turns an empty directory into an encryption zone with a trash. The key must exist in the KMS.
    pub async fn create_encryption_zone(&self, dir: &str, key_name: &str) -> Result<()> {
        Ok(self.0.create_encryption_zone(dir, key_name).await?)
    }

    /// Lists all encryption zones.
    pub async fn encryption_zones(&self) -> Result<Vec<EncryptionZone>> {
        let zones = self.0.encryption_zones().await?;
        Ok(zones.into_iter().map(EncryptionZone).collect())
    }

    /// Sets whether users may choose an erasure coding policy, such as `RS-3-2-1024k`.
    pub async fn set_ec_policy_enabled(&self, policy: &str, enabled: bool) -> Result<()> {
        let state = if enabled {
            PolicyState::Enabled
        } else {
            PolicyState::Disabled
        };
        Ok(self.0.set_ec_policy_state(policy, state).await?)
    }

    /// Returns the paths of the files under `dir` that are open for writing.
    pub async fn open_files(&self, dir: &str) -> Result<Vec<String>> {
        let files = self.0.list_open_files(dir).await?;
        Ok(files.into_iter().map(|file| file.path).collect())
    }

    /// Returns the ID of the last committed transaction.
    pub async fn last_transaction(&self) -> Result<u64> {
        Ok(self.0.current_txid().await?.0)
    }

    /// Streams all changes after the transaction with the ID `after`. The stream never ends.
    ///
    /// ```no_run
    /// # async fn example(admin: hadal_client::Admin) -> hadal_client::Result<()> {
    /// use futures_util::TryStreamExt;
    ///
    /// let mut changes = admin.changes(admin.last_transaction().await?);
    /// while let Some(transaction) = changes.try_next().await? {
    ///     for event in transaction.events() {
    ///         println!("{} {:?} {}", transaction.id(), event.kind, event.path);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn changes(&self, after: u64) -> Changes {
        self.changes_until(after, u64::MAX)
    }

    /// Like [`changes`](Self::changes), but ends after the transaction `last`.
    pub fn changes_until(&self, after: u64, last: u64) -> Changes {
        Changes(self.0.events_until(TxId(after), TxId(last)))
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").finish_non_exhaustive()
    }
}
