//! The settings of the front end.

use hadal_hadoop::access::Access;
use hadal_namenode::GroupLookup;
use std::sync::Arc;

/// Settings of a [`Server`](crate::Server).
#[derive(Clone)]
pub struct Options {
    /// The name of the NameNode's host, with which safe mode errors end.
    pub host_name: String,
    /// Who may connect.
    pub access: Access,
    /// The groups of users. They must be the same as the NameNode's.
    pub groups: GroupLookup,
    /// The most connections. Others wait to be accepted.
    pub connections_max: usize,
    /// A client that reads no response, or pauses within a request, for this long is dropped, in ms.
    pub client_timeout_ms: u64,
    /// Memory for incomplete requests and unsent responses of all clients, in bytes. Above that,
    /// clients that hold on to such memory are dropped after a second or two.
    pub buffered_max: usize,
}

impl Default for Options {
    /// Users have no groups.
    fn default() -> Self {
        Self {
            host_name: "localhost".into(),
            access: Access::default(),
            groups: Arc::new(|_| Vec::new()),
            connections_max: 10_000,
            client_timeout_ms: 60_000,
            buffered_max: 256 << 20,
        }
    }
}
