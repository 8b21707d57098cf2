//! The identity of the user making a call.

use super::trail::Trail;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_types::ClientId;
use sha2::{Digest, Sha256};

/// A user whose identity the NameNode has resolved. The name comes from the certificate, and the
/// groups come from `cluster.groups` or the operating system.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// User name.
    pub user: String,
    /// Groups the user is a member of.
    pub groups: Vec<String>,
    /// Whether the user is `cluster.superuser` or is in the superuser group. The authorizer
    /// decides what that allows.
    pub superuser: bool,
}

/// A caller, and the other end of the connection that a call arrived on.
#[derive(Clone, Copy, Debug)]
pub struct Peer<'a> {
    /// The effective user, after any impersonation.
    pub caller: &'a Caller,
    /// `None` for a call from within the process.
    pub address: Option<IpAddr>,
    pub(super) trail: Option<&'a Trail>,
}

impl<'a> Peer<'a> {
    /// Makes the authorizer record its decisions in `trail`.
    #[must_use]
    #[inline]
    pub fn with_trail(self, trail: &'a Trail) -> Self {
        let trail = Some(trail);
        Self { trail, ..self }
    }
}

impl Caller {
    /// Pairs the user with the address that a call arrived from.
    #[must_use]
    pub fn at(&self, address: Option<IpAddr>) -> Peer<'_> {
        Peer {
            caller: self,
            address,
            trail: None,
        }
    }

    /// Creates a user, given the names of the cluster's superuser and superuser group.
    #[must_use]
    pub fn new(user: String, groups: Vec<String>, superuser: &str, supergroup: &str) -> Self {
        Self {
            superuser: user == superuser || groups.iter().any(|it| it == supergroup),
            user,
            groups,
        }
    }

    /// Creates a superuser with the given name.
    #[must_use]
    pub fn superuser(user: impl Into<String>) -> Self {
        Self {
            user: user.into(),
            groups: Vec::new(),
            superuser: true,
        }
    }

    /// Creates an ordinary user.
    #[must_use]
    pub fn user(user: impl Into<String>, groups: &[&str]) -> Self {
        Self {
            user: user.into(),
            groups: groups.iter().map(|group| String::from(*group)).collect(),
            superuser: false,
        }
    }

    /// Derives the holder ID that identifies one of this user's clients in leases and in the retry
    /// cache.
    ///
    /// Clients choose their own IDs, and those IDs are not secret, because lease holders appear in
    /// messages and logs. The holder ID therefore also depends on the user name. Knowing another
    /// user's client ID is not enough to write to their open files or to retrieve the results of
    /// their calls.
    pub fn holder(&self, client: ClientId) -> ClientId {
        if client == ClientId::default() {
            // The client sent no ID. Operations that need a client ID will reject the call.
            return client;
        }
        let digest = Sha256::new()
            .chain_update(client.0.to_le_bytes())
            .chain_update(&self.user)
            .finalize();
        let mut id_bytes = [0; 16];
        id_bytes.copy_from_slice(&digest[..16]);
        ClientId(u128::from_le_bytes(id_bytes))
    }

    /// Returns the hash (FNV-1a) that identifies the user in edits. It is part of the format.
    #[must_use]
    #[inline]
    pub fn user_hash(&self) -> u32 {
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        self.user.bytes().fold(0x811c_9dc5, step) & !hadal_proto::edit::Edit::PINNED
    }

    /// Returns whether the user is a member of `group`.
    #[must_use]
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|name| name == group)
    }
}
