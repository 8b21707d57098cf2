//! Encryption zones.

use crate::client::Client;
use crate::error::Result;

/// A directory whose files are encrypted by the clients that write them.
///
/// Reading and writing work as usual, but opening a file also asks the cluster's key management
/// server (KMS) for its key. That fails with `PermissionDenied` if the KMS refuses the user, and
/// with `TimedOut` if it is unavailable. Files cannot be renamed into or out of a zone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncryptionZone(pub(crate) hadal_proto::encryption::EncryptionZone);

impl EncryptionZone {
    /// The absolute path of the zone's root.
    pub fn path(&self) -> &str {
        &self.0.path
    }

    /// The key in the KMS that wraps the keys of the zone's files.
    pub fn key_name(&self) -> &str {
        &self.0.key_name
    }
}

/// # Encryption zones
impl Client {
    /// Returns the innermost zone that contains `path`, which does not have to exist.
    pub async fn encryption_zone(&self, path: &str) -> Result<Option<EncryptionZone>> {
        Ok(self.core().encryption_zone(path).await?.map(EncryptionZone))
    }
}
