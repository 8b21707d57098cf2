//! Identities of peers and namespaces.

use alloc::format;
use alloc::string::String;
use core::fmt;

/// A cluster ID (`CID-...`), chosen when the cluster is formatted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ClusterId(pub String);

/// The ID of a namespace's block pool (`BP-...`), chosen when the namespace is formatted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BlockPoolId(pub String);

/// The identity of a namespace. Nodes compare identities before doing anything else, so that they
/// never accept commands or data from another cluster.
///
/// The identity changes only when a rolling upgrade is rolled back. A rollback abandons everything
/// written since the upgrade began, and starts a new *history* of the namespace. The new identity
/// keeps a node that was down during the rollback from reintroducing the abandoned data.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct NamespaceInfo {
    /// A random number chosen when the namespace is formatted or imported from HDFS.
    pub namespace_id: u64,
    /// The cluster that the namespace belongs to.
    pub cluster_id: ClusterId,
    /// The namespace's block pool.
    pub block_pool_id: BlockPoolId,
    /// When the current history began, in milliseconds since the Unix epoch. This is the time of
    /// formatting or of the most recent rollback.
    pub created_ms: u64,
}

impl NamespaceInfo {
    /// The namespace ID of a volume that was imported from HDFS, until its DataNode first reaches a
    /// NameNode. Volumes are imported offline, possibly before the ID has been chosen.
    pub const UNBOUND: u64 = 0;

    /// Generates the identity of a new namespace, in a new cluster unless `cluster_id` is given.
    #[must_use]
    pub fn generate(
        cluster_id: Option<ClusterId>,
        wall_ms: u64,
        mut random: impl FnMut() -> u64,
    ) -> Self {
        Self {
            namespace_id: random().max(1),
            cluster_id: cluster_id
                .unwrap_or_else(|| ClusterId(format!("CID-{:016x}{:016x}", random(), random()))),
            block_pool_id: BlockPoolId(format!("BP-{:016x}-{wall_ms}", random())),
            created_ms: wall_ms,
        }
    }

    /// Returns whether the two came from different imports of the same HDFS namespace. An import
    /// keeps HDFS's cluster ID and block pool ID, but gets its own namespace ID.
    #[must_use]
    pub fn is_other_import(&self, other: &Self) -> bool {
        self.cluster_id == other.cluster_id
            && self.block_pool_id == other.block_pool_id
            && self.namespace_id != other.namespace_id
    }

    /// Returns whether this is the identity of an unbound volume that may join `namespace`.
    #[must_use]
    pub fn can_bind_to(&self, namespace: &Self) -> bool {
        self.namespace_id == Self::UNBOUND && self.is_other_import(namespace)
    }

    /// Returns whether this is the same namespace as `older`, and has been rolled back since.
    #[must_use]
    pub fn replaces(&self, older: &Self) -> bool {
        let same_namespace = self.namespace_id == older.namespace_id
            && self.cluster_id == older.cluster_id
            && self.block_pool_id == older.block_pool_id;
        same_namespace && self.created_ms > older.created_ms
    }

    /// Returns a number that identifies both the namespace and its current history. Unlike
    /// `namespace_id`, it changes with every rollback.
    #[must_use]
    pub const fn history(&self) -> u64 {
        self.namespace_id ^ self.created_ms
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for BlockPoolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The role in a certificate, which determines the calls that its holder may make.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role {
    /// A NameNode.
    Namenode,
    /// A JournalNode.
    Journalnode,
    /// A DataNode.
    Datanode,
    /// A user. The certificate's common name is the user name.
    Client,
    /// An operator: a client that may also call the admin protocol.
    Admin,
    /// An S3 gateway, which can act only for the holders of access keys.
    Gateway,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 6] = [
        Self::Namenode,
        Self::Journalnode,
        Self::Datanode,
        Self::Client,
        Self::Admin,
        Self::Gateway,
    ];

    /// Returns the name used in certificates and on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Namenode => "namenode",
            Self::Journalnode => "journalnode",
            Self::Datanode => "datanode",
            Self::Client => "client",
            Self::Admin => "admin",
            Self::Gateway => "gateway",
        }
    }

    /// Parses a role name.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == word)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An authenticated peer, identified by the role and common name in its certificate.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Principal {
    /// The role, which determines what the peer may do.
    pub role: Role,
    /// A node ID, such as `nn1`, or a user name.
    pub name: String,
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.role, self.name)
    }
}
