//! Server settings.

use crate::limits::Limits;
use hadal_admission::ServiceAcls;
use hadal_client_core::{ClientOptions, Identity};
use hadal_hadoop::access::Access;
use hadal_http::{Authenticator, Hosts};
use std::sync::Arc;

/// Settings common to NameNodes and DataNodes.
#[derive(Clone, Debug)]
pub struct Options {
    /// The NameNode addresses and other client settings that this host uses to reach the cluster.
    /// [`ClientOptions::proxied`] is set per request.
    pub client: ClientOptions,
    /// The node's certificate, which allows it to make calls on behalf of users.
    pub identity: Identity,
    /// The cluster's name in URIs, as in `hdfs://NAME/path`.
    pub authority: String,
    /// Controls which clients may connect.
    pub access: Access,
    /// The same for all of a node's nameservices.
    pub limits: Arc<Limits>,
    /// The node's service ACLs.
    pub service_acls: ServiceAcls,
    /// The host names that can be used to reach this server.
    pub hosts: Hosts,
    /// Whether the cluster's nodes serve HTTPS.
    pub https: bool,
    /// Whether Hadoop clients must encrypt their block transfers. WebHDFS only reports this.
    pub encrypt_data_transfer: bool,
    /// With Kerberos on, the server's authenticator.
    pub authenticator: Option<Arc<Authenticator>>,
}

/// How file data flows to and from a client that contacts a NameNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DataPath {
    /// Clients are redirected to DataNodes, as in HDFS.
    #[default]
    Datanodes,
    /// Data is proxied through the NameNode's HTTP server, as in HDFS's HttpFS. Use this for
    /// clients that cannot reach DataNodes.
    Namenode,
}
