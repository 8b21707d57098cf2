//! Settings for a node's console.

use hadal_admission::ServiceAcls;
use hadal_client_core::{Address, ClientOptions, Identity};
use hadal_hadoop::access::Access;
use hadal_http::Hosts;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;

/// Returns whether a user is a superuser, or an error message if the lookup fails. May block.
pub type SuperuserCheck = Arc<dyn Fn(&str) -> Result<bool, String> + Send + Sync>;

/// Console settings that are common to all node types.
#[derive(Clone)]
pub struct Options {
    /// Options for connecting to the cluster from this host.
    pub client: ClientOptions,
    /// The node's own certificate.
    pub identity: Identity,
    /// Controls who may access the web UI, using the same rules as WebHDFS.
    pub access: Access,
    /// Further restricts the web UI to the clients of the file system.
    pub service_acls: ServiceAcls,
    /// The host names that browsers may use to reach this host.
    pub hosts: Hosts,
    /// The effective configuration to display.
    pub configuration: Vec<Setting>,
    /// The same under Hadoop's names, for `/conf`.
    pub properties: Vec<Setting>,
    /// Whether WebHDFS is served on the same port, which lets the web UI browse files.
    pub has_webhdfs: bool,
    /// The memory that this process may use, in bytes.
    pub memory_limit: usize,
    /// Decides which logged-in users see the log and the configuration. If `None`, all of them do.
    pub is_superuser: Option<SuperuserCheck>,
}

/// A single configuration setting.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Setting {
    /// The key, in the form `section.key`.
    pub key: String,
    /// The value as text.
    pub value: String,
    /// Whether the value is a default rather than explicitly set.
    pub is_default: bool,
}

/// A node in the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The node ID, which is also the name in the node's certificate.
    pub name: String,
    /// The node's QUIC address.
    pub address: Address,
    /// The address of the node's web UI, if it has one.
    pub http: Option<Address>,
    /// Whether the web UI uses HTTPS.
    pub https: bool,
}

impl Member {
    /// Returns the URL of the node's web UI.
    pub(crate) fn page(&self) -> Option<String> {
        let scheme = if self.https { "https" } else { "http" };
        Some(format!("{scheme}://{}", self.http.as_ref()?))
    }

    /// Returns the web UI URLs of these nodes, keyed by name.
    pub(crate) fn pages(members: &[Self]) -> Value {
        let pages = members.iter();
        let pages = pages.map(|member| (member.name.clone(), member.page().into()));
        Value::Object(pages.collect())
    }
}

/// What a NameNode's console knows about its cluster from the configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cluster {
    /// All NameNodes, including this one.
    pub namenodes: Vec<Member>,
    /// All JournalNodes.
    pub journalnodes: Vec<Member>,
    /// The settings that the overview shows.
    pub profile: Profile,
    /// The settings that the verdict on health depends on.
    pub health: hadal_health::checks::Context,
    /// The file that keeps the charts' samples across restarts.
    pub history_file: PathBuf,
}

/// The settings that identify a cluster and its security mode.
#[derive(Clone, PartialEq, Eq, Debug, Default, serde::Serialize)]
pub struct Profile {
    /// The cluster's name in URIs. Empty if the nameservice is unnamed.
    pub nameservice: String,
    /// Whether users need a Kerberos ticket, a token or a certificate.
    pub kerberos: bool,
    /// The superuser's name. `None` with Kerberos, where the UI cannot switch users.
    pub superuser: Option<String>,
}
