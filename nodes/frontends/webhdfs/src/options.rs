//! The settings of the server.

use crate::hosts::Hosts;
use hadal_client::{ClientOptions, Identity};
use hadal_hadoop::access::Access;

/// Settings that NameNodes and DataNodes have in common.
#[derive(Clone, Debug)]
pub struct Options {
    /// How this host reaches the cluster: the NameNodes, and all other settings of clients. [`ClientOptions::proxied`]
    /// is set for each request.
    pub client: ClientOptions,
    /// The node's own certificate, which allows it to call for users.
    pub identity: Identity,
    /// The cluster's name in URIs, as in `hdfs://NAME/path`.
    pub authority: String,
    /// Who may connect.
    pub access: Access,
    /// By which names this server may be called.
    pub hosts: Hosts,
}

/// How the content of files reaches a client that contacted a NameNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DataPath {
    /// Clients are redirected to DataNodes, as in HDFS.
    #[default]
    Datanodes,
    /// Data passes through the NameNode's own server, for clients that cannot reach DataNodes (as in HDFS's HttpFS).
    Namenode,
}
