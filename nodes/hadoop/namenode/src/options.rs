//! The settings of the server.

use hadal_hadoop::access::Access;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// Returns the groups of a user. It is called on a separate thread, so it may block.
pub type GroupLookup = Arc<dyn Fn(&str) -> Vec<String> + Send + Sync>;

/// Settings of the server beside one NameNode.
#[derive(Clone)]
pub struct Options {
    /// The TCP address to listen on.
    pub listen: SocketAddr,
    /// The node id of the NameNode (`nn1`), which is also the name in its certificate.
    pub name: String,
    /// The NameNode's own (UDP) address.
    pub namenode: SocketAddr,
    /// The name of the NameNode's host, with which safe mode errors end.
    pub host_name: String,
    /// Who may connect.
    pub access: Access,
    /// The groups of users. They must be the same as the NameNode's.
    pub groups: GroupLookup,
    /// The most connections. Others wait to be accepted.
    pub connections_max: usize,
    /// A client that reads no answer, or pauses within a call, for this long is dropped, in ms.
    pub client_timeout_ms: u64,
}

impl Options {
    /// Settings for the NameNode with this node id and UDP address. The server uses the TCP port with the same number.
    /// Users have no groups unless [`Options::groups`] is set.
    #[must_use]
    pub fn new(name: impl Into<String>, namenode: SocketAddr) -> Self {
        Self {
            listen: namenode,
            name: name.into(),
            namenode,
            host_name: namenode.ip().to_string(),
            access: Access::default(),
            groups: Arc::new(|_| Vec::new()),
            connections_max: 10_000,
            client_timeout_ms: 60_000,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("listen", &self.listen)
            .field("name", &self.name)
            .field("namenode", &self.namenode)
            .field("access", &self.access)
            .field("connections_max", &self.connections_max)
            .field("client_timeout_ms", &self.client_timeout_ms)
            .finish_non_exhaustive()
    }
}
