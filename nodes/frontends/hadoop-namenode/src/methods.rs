//! All RPC methods that the server handles, grouped by protocol.

use crate::answer::{CallResult, Failure, response};
use crate::default_state;
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::FlagProto;
use hadal_hadoop::meta_info::{self, Protocol};
use hadal_proto::admin;
use hadal_proto::client::Request;
use hadal_proto::erasure::PolicyState;
use hadal_types::HaState;

/// Declares the protocols. Generates [`PROTOCOLS`] for ProtocolMetaInfo and [`answer`] for
/// dispatching calls. Methods are grouped by the Java class that contains their messages.
macro_rules! protocols {
    ($call:ident; $(
        $name:literal as $interface:literal {
            $($class:literal { $($($method:literal)|+ => $answer:expr,)+ })+
        }
        unsupported [$($missing:literal),* $(,)?]
    )+) => {
        const PROTOCOLS: &[&Protocol] = &[$(&Protocol {
            name: $name,
            interface: $interface,
            methods: &[$(($class, &[$($($method),+),+])),+],
        }),+];

        /// Dispatches a call to its handler.
        pub(crate) async fn answer<E: Sockets>($call: &RpcCall<'_, E>) -> CallResult {
            let header = &$call.call.method;
            let (protocol, method) = (&*header.declaring_class_protocol_name, &*header.method_name);
            let unknown = || Failure::no_such_method(method, protocol);
            match protocol {
                $($name => match method {
                    $($($($method)|+ => $answer,)+)+
                    $($missing => Err(Failure::unsupported(method)),)*
                    _ => Err(unknown()),
                },)+
                meta_info::NAME => meta_info::answer($call.call, PROTOCOLS)?.ok_or_else(unknown),
                _ => Err(Failure::no_such_protocol(protocol)),
            }
        }
    };
}

protocols! {
    call;

    "org.apache.hadoop.hdfs.protocol.ClientProtocol"
    as "org.apache.hadoop.hdfs.protocolPB.ClientNamenodeProtocolPB" {
        "org.apache.hadoop.hdfs.protocol.proto.ClientNamenodeProtocolProtos" {
            "getFileInfo" | "getFileLinkInfo" => call.get_file_info().await,
            "getLocatedFileInfo" => call.get_located_file_info().await,
            "getLinkTarget" => call.get_link_target().await,
            "isFileClosed" => call.is_file_closed().await,
            "getListing" => call.get_listing().await,
            "getBatchedListing" => call.get_batched_listing().await,
            "getBlockLocations" => call.get_block_locations().await,
            "getContentSummary" => call.get_content_summary().await,
            "getQuotaUsage" => call.get_quota_usage().await,
            "getPreferredBlockSize" => call.get_preferred_block_size().await,
            "checkAccess" => call.check_access().await,
            "mkdirs" => call.mkdirs().await,
            "rename" => call.rename().await,
            "rename2" => call.rename2().await,
            "delete" => call.delete().await,
            "concat" => call.concat().await,
            "truncate" => call.truncate().await,
            "setReplication" => call.set_replication().await,
            "setPermission" => call.set_permission().await,
            "setOwner" => call.set_owner().await,
            "setTimes" => call.set_times().await,

            "create" => call.create().await,
            "append" => call.append().await,
            "addBlock" => call.add_block().await,
            "abandonBlock" => call.abandon_block().await,
            "complete" => call.complete().await,
            "fsync" => call.fsync().await,
            "updateBlockForPipeline" => call.update_block_for_pipeline().await,
            "updatePipeline" => call.update_pipeline().await,
            "getAdditionalDatanode" => call.get_additional_datanode().await,
            "renewLease" => call.renew_lease().await,
            "recoverLease" => call.recover_lease().await,
            "reportBadBlocks" => call.report_bad_blocks().await,

            "getEnclosingRoot" => call.get_enclosing_root().await,
            "setQuota" => call.set_quota().await,
            "getStoragePolicy" => call.get_storage_policy().await,
            "getStoragePolicies" => crate::attributes::storage_policies(),
            "setStoragePolicy" => call.set_storage_policy().await,
            "unsetStoragePolicy" => call.on_path(|path| Request::UnsetStoragePolicy { path }).await,
            "satisfyStoragePolicy" => call.on_path(|path| Request::SatisfyStoragePolicy { path }).await,
            "listCachePools" => default_state::empty_batch(),
            "listCacheDirectives" => default_state::list_directives(call.request()?),
            "modifyCacheDirective" => default_state::modify_directive(call.request()?),
            "removeCacheDirective" => default_state::unknown_directive(call.request()?),
            "getDataEncryptionKey" => call.get_data_encryption_key().await,

            "allowSnapshot" => call.on_path(|path| Request::AllowSnapshot { path }).await,
            "disallowSnapshot" => call.on_path(|path| Request::DisallowSnapshot { path }).await,
            "createSnapshot" => call.create_snapshot().await,
            "renameSnapshot" => call.rename_snapshot().await,
            "deleteSnapshot" => call.delete_snapshot().await,
            "getSnapshottableDirListing" => call.get_snapshottable_dir_listing().await,
            "getSnapshotListing" => call.get_snapshot_listing().await,
            // Boxed so that its state does not enlarge the future of every other call.
            "getSnapshotDiffReport" => Box::pin(call.get_snapshot_diff_report()).await,
            "getSnapshotDiffReportListing" => call.get_snapshot_diff_report_listing().await,

            "getServerDefaults" => call.get_server_defaults().await,
            "getFsStats" => call.get_fs_stats().await,
            "getFsReplicatedBlockStats" => call.get_fs_replicated_block_stats().await,
            "getFsECBlockGroupStats" => call.get_fs_ec_block_group_stats().await,
            "getHAServiceState" => call.get_ha_service_state().await,
            "msync" => call.forward_unit(Request::Msync).await,
            "getCurrentEditLogTxid" => call.get_current_edit_log_txid().await,
            "getEditsFromTxid" => call.get_edits_from_txid().await,
            "listCorruptFileBlocks" => call.list_corrupt_file_blocks().await,
            "listOpenFiles" => call.list_open_files().await,
            "getDatanodeReport" => call.get_datanode_report().await,
            "getDatanodeStorageReport" => call.get_datanode_storage_report().await,
            "getSlowDatanodeReport" => call.get_slow_datanode_report().await,
            "setSafeMode" => call.set_safe_mode().await,
            "saveNamespace" => call.save_namespace().await,
            "rollEdits" => call.roll_edits().await,
            "refreshNodes" => call.admin_command(admin::Request::RefreshNodes).await,
            "setBalancerBandwidth" => call.set_balancer_bandwidth().await,
            "metaSave" => call.meta_save().await,
            "rollingUpgrade" => call.rolling_upgrade().await,
            // These two calls apply to HDFS's non-rolling upgrades, which are never in progress in
            // Hadal.
            "upgradeStatus" => response(&FlagProto { result: true }),
            "finalizeUpgrade" => call.finalize_upgrade().await,
        }
        "org.apache.hadoop.hdfs.protocol.proto.AclProtos" {
            "getAclStatus" => call.get_acl_status().await,
            "setAcl" => call.on_acl(|path, entries| Request::SetAcl { path, entries }).await,
            "modifyAclEntries" =>
                call.on_acl(|path, entries| Request::ModifyAclEntries { path, entries }).await,
            "removeAclEntries" =>
                call.on_acl(|path, entries| Request::RemoveAclEntries { path, entries }).await,
            "removeDefaultAcl" => call.on_path(|path| Request::RemoveDefaultAcl { path }).await,
            "removeAcl" => call.on_path(|path| Request::RemoveAcl { path }).await,
        }
        "org.apache.hadoop.hdfs.protocol.proto.XAttrProtos" {
            "getXAttrs" => call.get_xattrs().await,
            "listXAttrs" => call.list_xattrs().await,
            "setXAttr" => call.set_xattr().await,
            "removeXAttr" => call.remove_xattr().await,
        }
        "org.apache.hadoop.hdfs.protocol.proto.ErasureCodingProtos" {
            "getErasureCodingPolicy" => call.get_ec_policy().await,
            "setErasureCodingPolicy" => call.set_ec_policy().await,
            "unsetErasureCodingPolicy" =>
                call.on_path(|path| Request::UnsetErasureCodingPolicy { path }).await,
            "getErasureCodingPolicies" => call.get_ec_policies().await,
            "addErasureCodingPolicies" => call.add_ec_policies().await,
            "enableErasureCodingPolicy" => call.set_ec_policy_state(PolicyState::Enabled).await,
            "disableErasureCodingPolicy" => call.set_ec_policy_state(PolicyState::Disabled).await,
            "removeErasureCodingPolicy" => call.set_ec_policy_state(PolicyState::Removed).await,
            "getErasureCodingCodecs" => crate::erasure::codecs(),
            "getECTopologyResultForPolicies" => call.check_ec_topology().await,
        }
        "org.apache.hadoop.hdfs.protocol.proto.EncryptionZonesProtos" {
            "createEncryptionZone" => call.create_encryption_zone().await,
            "getEZForPath" => call.get_encryption_zone().await,
            "listEncryptionZones" => call.list_encryption_zones().await,
            "listReencryptionStatus" => call.list_reencryption_status().await,
        }
        "org.apache.hadoop.security.proto.SecurityProtos" {
            "getDelegationToken" => call.get_delegation_token().await,
            "renewDelegationToken" => call.renew_delegation_token().await,
            "cancelDelegationToken" => call.cancel_delegation_token().await,
        }
    }
    unsupported [
        "addCacheDirective", "addCachePool",
        "createSymlink",
        "modifyCachePool", "reencryptEncryptionZone",
        "removeCachePool",
        "restoreFailedStorage",
    ]

    "org.apache.hadoop.hdfs.server.protocol.NamenodeProtocol"
    as "org.apache.hadoop.hdfs.protocolPB.NamenodeProtocolPB" {
        "org.apache.hadoop.hdfs.protocol.proto.HdfsServerProtos" {
            "versionRequest" => call.version_request().await,
        }
    }
    unsupported [
        "endCheckpoint", "errorReport", "getBlockKeys", "getBlocks", "getEditLogManifest",
        "getMostRecentCheckpointTxId", "getNextSPSPath", "getTransactionId", "isRollingUpgrade",
        "isUpgradeFinalized", "registerSubordinateNamenode", "rollEditLog", "startCheckpoint",
    ]

    "org.apache.hadoop.ha.HAServiceProtocol"
    as "org.apache.hadoop.ha.protocolPB.HAServiceProtocolPB" {
        "org.apache.hadoop.ha.proto.HAServiceProtocolProtos" {
            "getServiceStatus" => call.get_service_status().await,
            "monitorHealth" => call.monitor_health().await,
            "transitionToActive" => call.transition(HaState::Active).await,
            "transitionToStandby" => call.transition(HaState::Standby).await,
            "transitionToObserver" => call.transition(HaState::Observer).await,
        }
    }
    unsupported []

    "org.apache.hadoop.ha.ZKFCProtocol"
    as "org.apache.hadoop.ha.protocolPB.ZKFCProtocolPB" {
        "org.apache.hadoop.ha.proto.ZKFCProtocolProtos" {
            "gracefulFailover" => call.graceful_failover().await,
        }
    }
    unsupported ["cedeActive"]

    "org.apache.hadoop.tools.GetUserMappingsProtocol"
    as "org.apache.hadoop.tools.protocolPB.GetUserMappingsProtocolPB" {
        "org.apache.hadoop.tools.proto.GetUserMappingsProtocolProtos" {
            "getGroupsForUser" => call.get_groups_for_user().await,
        }
    }
    unsupported []

    "org.apache.hadoop.security.RefreshUserMappingsProtocol"
    as "org.apache.hadoop.security.protocolPB.RefreshUserMappingsProtocolPB" {
        "org.apache.hadoop.security.proto.RefreshUserMappingsProtocolProtos" {
            "refreshUserToGroupsMappings" =>
                call.admin_command(admin::Request::RefreshUserToGroupsMappings).await,
            "refreshSuperUserGroupsConfiguration" =>
                call.admin_command(admin::Request::RefreshProxyUsers).await,
        }
    }
    unsupported []

    "org.apache.hadoop.security.authorize.RefreshAuthorizationPolicyProtocol"
    as "org.apache.hadoop.security.protocolPB.RefreshAuthorizationPolicyProtocolPB" {
        "org.apache.hadoop.security.proto.RefreshAuthorizationPolicyProtocolProtos" {
            "refreshServiceAcl" => call.admin_command(admin::Request::RefreshServiceAcl).await,
        }
    }
    unsupported []
}

#[cfg(test)]
mod tests {
    use super::PROTOCOLS;
    use hadal_admission::Service;

    #[test]
    fn every_protocol_has_a_service_acl() {
        for protocol in PROTOCOLS {
            assert!(Service::named(protocol.name).is_some(), "{}", protocol.name);
        }
    }
}
