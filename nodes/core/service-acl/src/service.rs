//! The protocols that have an ACL, and the ones that Hadal's own requests count as.

use hadal_proto::{admin, client};
use hadal_types::Role;

/// A Hadoop protocol that users call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Service {
    /// The file system, and most of `dfsadmin`.
    Client,
    /// The lengths of open blocks, and the `dfsadmin` commands for a DataNode.
    ClientDatanode,
    /// `hdfs groups`.
    GetUserMappings,
    /// `haadmin`.
    Ha,
    /// The balancer's `getBlocks`, and the `versionRequest` of Hadoop's Router.
    Namenode,
    /// `dfsadmin -reconfig`.
    Reconfiguration,
    /// `dfsadmin -refreshServiceAcl`.
    RefreshPolicy,
    /// The commands that reload groups and proxy user rules.
    RefreshUserMappings,
    /// `haadmin -failover`.
    Zkfc,
}

/// Each service, the prefix of its properties, and its Java interface.
#[rustfmt::skip]
pub(crate) const SERVICES: &[(Service, &str, &str)] = &[
    (Service::Client, "security.client.protocol",
     "org.apache.hadoop.hdfs.protocol.ClientProtocol"),
    (Service::ClientDatanode, "security.client.datanode.protocol",
     "org.apache.hadoop.hdfs.protocol.ClientDatanodeProtocol"),
    (Service::GetUserMappings, "security.get.user.mappings.protocol",
     "org.apache.hadoop.tools.GetUserMappingsProtocol"),
    (Service::Ha, "security.ha.service.protocol",
     "org.apache.hadoop.ha.HAServiceProtocol"),
    (Service::Namenode, "security.namenode.protocol",
     "org.apache.hadoop.hdfs.server.protocol.NamenodeProtocol"),
    (Service::Reconfiguration, "security.reconfiguration.protocol",
     "org.apache.hadoop.hdfs.protocol.ReconfigurationProtocol"),
    (Service::RefreshPolicy, "security.refresh.policy.protocol",
     "org.apache.hadoop.security.authorize.RefreshAuthorizationPolicyProtocol"),
    (Service::RefreshUserMappings, "security.refresh.user.mappings.protocol",
     "org.apache.hadoop.security.RefreshUserMappingsProtocol"),
    (Service::Zkfc, "security.zkfc.protocol",
     "org.apache.hadoop.ha.ZKFCProtocol"),
];

impl Service {
    /// Looks up the protocol that a Hadoop RPC call names.
    #[must_use]
    pub fn named(interface: &str) -> Option<Self> {
        SERVICES.iter().find(|it| it.2 == interface).map(|it| it.0)
    }

    /// Returns the service that a native call counts as, or `None` if no ACL applies.
    #[must_use]
    pub fn of_call(request: &client::Request) -> Option<Self> {
        match request {
            // Nodes and clients find the active NameNode with the first, and users cannot send the
            // others.
            client::Request::GetServiceState
            | client::Request::GatewayHeartbeat { .. }
            | client::Request::LookUpAccessKey { .. }
            | client::Request::VerifyDelegationToken { .. } => None,
            _ => Some(Self::Client),
        }
    }

    /// Returns the services that Hadoop's tools would use for an operator's request to a `node`.
    #[must_use]
    pub fn of_command(node: Role, request: &admin::Request) -> &'static [Self] {
        use admin::Request;
        match request {
            // The commands of every service use these to find a node that is ready.
            Request::GetStatus | Request::Diagnose | Request::NamenodeStats => &[],
            Request::CheckHealth | Request::Transition { .. } => &[Self::Ha],
            Request::Failover { .. } => &[Self::Ha, Self::Zkfc],
            Request::GetBlocks { .. } => &[Self::Namenode],
            Request::StartReconfiguration | Request::GetReconfiguration => &[Self::Reconfiguration],
            Request::RefreshServiceAcl => &[Self::RefreshPolicy],
            Request::RefreshUserToGroupsMappings | Request::RefreshProxyUsers => {
                &[Self::RefreshUserMappings]
            }
            _ if node == Role::Datanode => &[Self::ClientDatanode],
            _ => &[Self::Client],
        }
    }
}
