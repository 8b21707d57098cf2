//! Access keys, and the gateways that act for their holders.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::metadata::time;
use hadal_proto::FaultClass;
use hadal_proto::access_key::{self as wire, AccessKeyId};
use hadal_proto::sharing::{Shortage, UserShares};
use std::fmt;
use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

/// Restrictions for a new access key. They cannot be changed later.
#[derive(Clone, Default, Debug)]
#[must_use]
pub struct AccessKeyOptions(pub(crate) wire::KeyRestrictions);

impl AccessKeyOptions {
    /// Returns options that restrict nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the key stop working once the NameNode's clock reaches `time`.
    pub fn expires(mut self, time: SystemTime) -> Self {
        // The NameNode rejects both ends of the range.
        let ms = time
            .duration_since(UNIX_EPOCH)
            .map_or(0, |it| it.as_millis());
        self.0.expires_ms = Some(u64::try_from(ms).unwrap_or(u64::MAX));
        self
    }

    /// Sets whether the key can only read and list.
    pub fn read_only(mut self, is_read_only: bool) -> Self {
        self.0.is_read_only = is_read_only;
        self
    }

    /// Limits the key to the objects in an existing bucket.
    pub fn bucket(mut self, name: &str) -> Self {
        self.0.bucket = Some(name.into());
        self
    }
}

/// An access key without its secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccessKeyInfo {
    id: String,
    inner: wire::AccessKeyInfo,
}

impl AccessKeyInfo {
    pub(crate) fn new(inner: wire::AccessKeyInfo) -> Self {
        let id = inner.id.to_string();
        Self { id, inner }
    }

    /// The value for `AWS_ACCESS_KEY_ID`, which has 20 characters.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The user whose permissions apply to requests that are signed with the key.
    pub fn user(&self) -> &str {
        &self.inner.user
    }

    /// What the key is for, according to its creator. May be empty.
    pub fn comment(&self) -> &str {
        &self.inner.comment
    }

    /// When the key was created.
    pub fn created(&self) -> SystemTime {
        time(self.inner.created_ms)
    }

    /// When the key stops working, if ever.
    pub fn expires(&self) -> Option<SystemTime> {
        self.inner.restrictions.expires_ms.map(time)
    }

    /// Whether the key can only read and list.
    pub fn is_read_only(&self) -> bool {
        self.inner.restrictions.is_read_only
    }

    /// The bucket to which the key is limited, if any.
    pub fn bucket(&self) -> Option<&str> {
        self.inner.restrictions.bucket.as_deref()
    }
}

/// The credentials with which an S3 client signs its requests. `Debug` hides the secret.
#[derive(Clone)]
pub struct AccessKey {
    info: AccessKeyInfo,
    secret: String,
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AccessKey").field(&self.id()).finish()
    }
}

impl AccessKey {
    pub(crate) fn new(key: wire::AccessKey) -> Self {
        Self {
            secret: key.secret_text(),
            info: AccessKeyInfo::new(key.info),
        }
    }

    /// See [`AccessKeyInfo::id`].
    pub fn id(&self) -> &str {
        self.info.id()
    }

    /// The value for `AWS_SECRET_ACCESS_KEY`, which has 64 characters.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// See [`AccessKeyInfo::user`].
    pub fn user(&self) -> &str {
        self.info.user()
    }
}

/// # Access keys
///
/// Managing keys takes the user's own certificate or Kerberos ticket. For the keys of other users,
/// see [`Admin`](crate::Admin).
impl Client {
    /// Creates a key for this client's user, who cannot retrieve its secret again. The comment may
    /// have up to 128 bytes.
    ///
    /// # Errors
    /// Fails with `QuotaExceeded` if the user has too many keys, and with `InvalidInput` if the user
    /// is the cluster's superuser.
    pub async fn create_access_key(&self, comment: &str) -> Result<AccessKey> {
        self.admin().create_access_key(self.user(), comment).await
    }

    /// Like [`Self::create_access_key`], for a key with less access than its user.
    ///
    /// # Errors
    /// Also fails with `Unsupported` if the cluster's format version is older than 8.
    pub async fn create_access_key_with(
        &self,
        comment: &str,
        options: &AccessKeyOptions,
    ) -> Result<AccessKey> {
        self.admin()
            .create_access_key_with(self.user(), comment, options)
            .await
    }

    /// Lists the keys of this client's user, oldest first.
    pub async fn access_keys(&self) -> Result<Vec<AccessKeyInfo>> {
        self.admin().access_keys(Some(self.user())).await
    }

    /// Revokes one of the user's keys, with immediate effect. A superuser can revoke any key.
    ///
    /// # Errors
    /// Fails with `NotFound` if there is no such key, and with `InvalidInput` if `id` is malformed.
    pub async fn revoke_access_key(&self, id: &str) -> Result<()> {
        let id = AccessKeyId::parse(id).ok_or_else(|| {
            // The value is not quoted, because it may be the secret.
            let message = "an access key ID must consist of 20 uppercase hexadecimal digits";
            Error::new(FaultClass::InvalidArgument, message.into())
        })?;
        Ok(self.core().revoke_access_key(id).await?)
    }

    /// Returns the operations that need a certificate with the role `gateway`.
    pub fn gateway(&self) -> Gateway {
        Gateway(self.clone())
    }
}

/// Everything that a certificate with the role `gateway` can do, returned by [`Client::gateway`].
/// With a user's certificate, the calls fail with `PermissionDenied`.
#[derive(Clone, Debug)]
pub struct Gateway(Client);

impl Gateway {
    /// Asks the active NameNode for a key, so that the gateway can verify a signature. Returns
    /// `None` if the ID is malformed, unknown or revoked.
    pub async fn look_up(&self, id: &str) -> Result<Option<AccessKey>> {
        let Some(id) = AccessKeyId::parse(id) else {
            return Ok(None);
        };
        let key = self.0.core().look_up_access_key(id).await?;
        Ok(key.map(AccessKey::new))
    }

    /// Checks that a NameNode is active, supports access keys, and accepts this certificate.
    pub async fn check_health(&self) -> Result<()> {
        let any = AccessKeyId::default();
        self.0.core().look_up_access_key(any).await?;
        Ok(())
    }

    /// Reports the shortages of the gateway on `port`, and returns the users' shares unless they have
    /// the given digest. Hidden because its types are not a stable API.
    #[doc(hidden)]
    pub async fn heartbeat(
        &self,
        port: u16,
        shares_digest: u64,
        shortages: Vec<Shortage>,
    ) -> Result<Option<UserShares>> {
        let dfs = self.0.core();
        Ok(dfs
            .gateway_heartbeat(port, shares_digest, shortages)
            .await?)
    }

    /// Returns a client that acts for the key's holder, without superuser privileges. Call this for
    /// each request, after verifying its signature. Service ACLs and the audit log see `address` as
    /// the client's, and `request_id` becomes the caller context.
    ///
    /// Every call goes to the active NameNode, which checks the key again. See
    /// [`Error::is_invalid_access_key`].
    #[must_use]
    pub fn client(&self, key: &AccessKey, address: IpAddr, request_id: &str) -> Client {
        let dfs = self.0.core();
        self.0
            .with_core(dfs.as_key_holder(&key.info.inner, address, request_id))
    }
}
