//! Front end settings.

use hadal_hadoop::access::Access;
use hadal_namenode::GroupLookup;
use std::sync::Arc;

/// Settings for a [`Server`](crate::Server).
#[derive(Clone)]
pub struct Options {
    /// The NameNode's host name, which is appended to safe mode errors.
    pub host_name: String,
    /// Controls which clients may connect.
    pub access: Access,
    /// Looks up a user's groups. The results must match the NameNode's own lookup.
    pub groups: GroupLookup,
    /// Whether block tokens have identifiers, which clients need for any SASL handshake with a
    /// DataNode.
    pub block_token_identifiers: bool,
    /// Whether clients are told to encrypt block transfers. Requires `block_token_identifiers`.
    pub encrypt_data_transfer: bool,
    /// Maximum number of connections. Additional connections wait to be accepted.
    pub connections_max: usize,
    /// The timeout, in ms, for a client that stops reading responses or stalls in the middle of a
    /// request.
    pub client_timeout_ms: u64,
    /// Memory budget for partial requests and unsent responses across all clients, in bytes. When
    /// the budget is exceeded, clients that keep holding this memory are dropped after a second or
    /// two.
    pub buffered_max: usize,
}

impl Default for Options {
    /// By default, users belong to no groups.
    fn default() -> Self {
        Self {
            host_name: "localhost".into(),
            access: Access::default(),
            groups: Arc::new(|_| Vec::new()),
            block_token_identifiers: false,
            encrypt_data_transfer: false,
            connections_max: 10_000,
            client_timeout_ms: 60_000,
            buffered_max: 256 << 20,
        }
    }
}
