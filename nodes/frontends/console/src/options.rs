//! The settings of a node's console.

use hadal_client::{ClientOptions, Identity};
use hadal_hadoop::access::Access;
use hadal_webhdfs::Hosts;
use serde_json::Value;
use std::net::SocketAddr;

/// Settings that all nodes have in common.
#[derive(Clone, Debug)]
pub struct Options {
    /// How the cluster is reached from this host.
    pub client: ClientOptions,
    /// The node's own certificate.
    pub identity: Identity,
    /// Who may see the pages. The same rules as for WebHDFS.
    pub access: Access,
    /// By which names browsers may call this host.
    pub hosts: Hosts,
    /// The configuration in force, to be shown. Everybody with access sees all of it.
    pub configuration: Vec<Setting>,
    /// WebHDFS is on the same port, so the page can show files.
    pub has_webhdfs: bool,
}

/// One key of the configuration.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Setting {
    /// `section.key`.
    pub key: String,
    /// The value as text.
    pub value: String,
    /// It was not set explicitly.
    pub is_default: bool,
}

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Node id, the name in its certificate.
    pub name: String,
    /// Its QUIC address.
    pub address: SocketAddr,
    /// The address of its own web page, if it has one.
    pub http: Option<SocketAddr>,
}

impl Member {
    /// The URL of its own web page.
    pub(crate) fn page(&self) -> Option<String> {
        Some(format!("http://{}", self.http?))
    }

    /// The URLs of the pages of these nodes, by name.
    pub(crate) fn pages(members: &[Self]) -> Value {
        let pages = members.iter();
        let pages = pages.map(|member| (member.name.clone(), member.page().into()));
        Value::Object(pages.collect())
    }
}

/// The nodes that a NameNode's console watches, besides the DataNodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cluster {
    /// All NameNodes, including this one.
    pub namenodes: Vec<Member>,
    /// All JournalNodes.
    pub journalnodes: Vec<Member>,
}
