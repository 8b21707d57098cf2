//! The user behind a call.

use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::ClientId;
use sha2::{Digest, Sha256};

/// A user as the driver resolved it: the name from the certificate, the groups from `cluster.groups` or the operating
/// system.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// User name.
    pub user: String,
    /// Groups the user is a member of.
    pub groups: Vec<String>,
    /// The user is `cluster.superuser` or in the superuser group: permissions do not apply.
    pub superuser: bool,
}

impl Caller {
    /// A superuser of that name.
    #[must_use]
    pub fn superuser(user: impl Into<String>) -> Self {
        Self {
            user: user.into(),
            groups: Vec::new(),
            superuser: true,
        }
    }

    /// An ordinary user.
    #[must_use]
    pub fn user(user: impl Into<String>, groups: &[&str]) -> Self {
        Self {
            user: user.into(),
            groups: groups.iter().map(|group| String::from(*group)).collect(),
            superuser: false,
        }
    }

    /// The id under which a client of this user holds leases and has its calls remembered.
    ///
    /// Clients choose their ids, and others come to know them: messages and logs name the holder of a lease. So the user is a
    /// part of what counts. With the id alone nobody can write to a file that another user has open, or have the outcome of
    /// another user's call.
    pub(crate) fn holder(&self, client: ClientId) -> ClientId {
        if client == ClientId::default() {
            // No id at all, which is refused where one is needed.
            return client;
        }
        let digest = Sha256::new()
            .chain_update(client.0.to_le_bytes())
            .chain_update(&self.user)
            .finalize();
        let mut half = [0; 16];
        half.copy_from_slice(&digest[..16]);
        ClientId(u128::from_le_bytes(half))
    }

    /// Whether the user is in that group.
    #[must_use]
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|own| own == group)
    }
}
