//! Cluster-wide queries, including those of `DFSInotifyEventInputStream`, and administration.

use crate::answer::{CallResult, Failure, parts, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    CorruptFileBlocksProto, DatanodeReportType, DatanodeStorageReportProto, FlagProto,
    GetDatanodeReportRequestProto, GetDatanodeReportResponseProto,
    GetDatanodeStorageReportResponseProto, GetEditsFromTxidResponseProto,
    GetFsEcBlockGroupStatsResponseProto, GetFsReplicatedBlockStatsResponseProto,
    GetFsStatsResponseProto, GetServerDefaultsResponseProto, HaServiceState,
    HaServiceStateResponseProto, ListCorruptFileBlocksRequestProto,
    ListCorruptFileBlocksResponseProto, ListOpenFilesRequestProto, ListOpenFilesResponseProto,
    NumberProto, OpenFileProto, OpenFilesType, RollingUpgradeAction, RollingUpgradeInfoProto,
    RollingUpgradeRequestProto, RollingUpgradeResponseProto, RollingUpgradeStatusProto,
    SafeModeAction, SetBalancerBandwidthRequestProto, SetSafeModeRequestProto, TextProto,
};
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::{
    AdminStateProto, DatanodeInfoProto, DatanodeStorageProto, FsServerDefaultsProto,
    StorageReportProto, StorageTypeProto,
};
use hadal_proto::Fault;
use hadal_proto::admin::{self, DatanodeState, DatanodeStatus};
use hadal_proto::client::{FsStats, ReplicaTarget, Request, Response};
use hadal_proto::datanode::StorageReport;
use hadal_proto::upgrade::UpgradeAction;
use hadal_types::{HaState, InodeId, StorageUuid, TxId};

pub(crate) fn ha_state(state: HaState) -> HaServiceState {
    match state {
        HaState::Initializing => HaServiceState::Initializing,
        HaState::Active => HaServiceState::Active,
        HaState::Standby => HaServiceState::Standby,
        HaState::Observer => HaServiceState::Observer,
    }
}

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn get_ha_service_state(&self) -> CallResult {
        let state = ha_state(self.service_state().await?).into();
        response(&HaServiceStateResponseProto { state })
    }

    pub(crate) async fn save_namespace(&self) -> CallResult {
        self.admin_call(admin::Request::SaveNamespace).await?;
        response(&FlagProto { result: true })
    }

    pub(crate) async fn roll_edits(&self) -> CallResult {
        let rolled = self.admin_call(admin::Request::RollEdits).await?;
        let value = parts!(rolled, admin::Response::AtTxid { txid } => txid.0);
        response(&NumberProto { value })
    }

    pub(crate) async fn meta_save(&self) -> CallResult {
        let TextProto { value: file } = self.request()?;
        self.admin_command(admin::Request::MetaSave { file }).await
    }

    pub(crate) async fn get_server_defaults(&self) -> CallResult {
        let defaults = self.forward(Request::GetServerDefaults).await?;
        let defaults = parts!(defaults, Response::Defaults { defaults } => defaults);
        response(&GetServerDefaultsResponseProto {
            server_defaults: FsServerDefaultsProto::new(
                &defaults,
                self.front_end.options().encrypt_data_transfer,
            ),
        })
    }

    async fn fs_stats(&self) -> Result<FsStats, Failure> {
        let stats = self.forward(Request::GetFsStats).await?;
        Ok(parts!(stats, Response::FsStats { stats } => stats))
    }

    pub(crate) async fn get_fs_stats(&self) -> CallResult {
        let stats = self.fs_stats().await?;
        response(&GetFsStatsResponseProto {
            capacity: stats.capacity,
            used: stats.used,
            remaining: stats.remaining,
            under_replicated: stats.under_replicated,
            corrupt_blocks: stats.corrupt_blocks,
            missing_blocks: stats.missing_blocks,
            blocks_in_future: Some(stats.future_replicas),
            pending_deletion_blocks: Some(stats.pending_deletion),
        })
    }

    pub(crate) async fn get_fs_replicated_block_stats(&self) -> CallResult {
        let stats = self.fs_stats().await?;
        let groups = stats.groups;
        response(&GetFsReplicatedBlockStatsResponseProto {
            low_redundancy: stats.under_replicated.saturating_sub(groups.low_redundancy),
            corrupt_blocks: stats.corrupt_blocks.saturating_sub(groups.corrupt),
            missing_blocks: stats.missing_blocks.saturating_sub(groups.missing),
            // Hadal does not count missing blocks with a replication factor of 1 separately.
            missing_repl_one_blocks: 0,
            blocks_in_future: stats.future_replicas,
            pending_deletion_blocks: stats
                .pending_deletion
                .saturating_sub(groups.pending_deletion),
            highest_prio_low_redundancy_blocks: Some(
                stats.endangered_blocks.saturating_sub(groups.endangered),
            ),
            badly_distributed_blocks: Some(
                stats
                    .badly_distributed_blocks
                    .saturating_sub(groups.badly_distributed),
            ),
        })
    }

    pub(crate) async fn get_fs_ec_block_group_stats(&self) -> CallResult {
        let groups = self.fs_stats().await?.groups;
        response(&GetFsEcBlockGroupStatsResponseProto {
            low_redundancy: groups.low_redundancy,
            corrupt_blocks: groups.corrupt,
            missing_blocks: groups.missing,
            // Hadal counts these along with the replicated blocks.
            blocks_in_future: 0,
            pending_deletion_blocks: groups.pending_deletion,
            highest_prio_low_redundancy_blocks: Some(groups.endangered),
            badly_distributed_blocks: Some(groups.badly_distributed),
        })
    }

    pub(crate) async fn rolling_upgrade(&self) -> CallResult {
        let args: RollingUpgradeRequestProto = self.request()?;
        let action = match RollingUpgradeAction::try_from(args.action) {
            Ok(RollingUpgradeAction::Query) => UpgradeAction::Query,
            Ok(RollingUpgradeAction::Start) => UpgradeAction::Prepare,
            Ok(RollingUpgradeAction::Finalize) => UpgradeAction::Finalize,
            Err(_) => return Err(Failure::unsupported("this rollingUpgrade action")),
        };
        let request = admin::Request::RollingUpgrade { action };
        let answer = self.admin_call(request).await?;
        let status = parts!(answer, admin::Response::RollingUpgrade { status } => status);
        let rolling_upgrade_info = match status.upgrade {
            None => None,
            Some(upgrade) => Some(RollingUpgradeInfoProto {
                status: RollingUpgradeStatusProto {
                    block_pool_id: self.pool().await?.to_string(),
                    finalized: Some(status.finalized_ms.is_some()),
                },
                start_time: upgrade.started_ms,
                finalize_time: status.finalized_ms.unwrap_or(0),
                created_rollback_images: status.has_image,
            }),
        };
        response(&RollingUpgradeResponseProto {
            rolling_upgrade_info,
        })
    }

    pub(crate) async fn service_state(&self) -> Result<HaState, Failure> {
        let state = self.forward(Request::GetServiceState).await?;
        Ok(parts!(state, Response::ServiceState { state, .. } => state))
    }

    pub(crate) async fn list_corrupt_file_blocks(&self) -> CallResult {
        let args: ListCorruptFileBlocksRequestProto = self.request()?;
        let cookie = args.cookie.unwrap_or_default();
        let page = self.forward(Request::ListCorruptFileBlocks {
            path: args.path,
            cookie: cookie.parse().unwrap_or(0),
        });
        let (files, cookie) =
            parts!(page.await?, Response::CorruptFiles { paths, cookie } => (paths, cookie));
        response(&ListCorruptFileBlocksResponseProto {
            corrupt: CorruptFileBlocksProto {
                files,
                cookie: cookie.to_string(),
            },
        })
    }

    pub(crate) async fn list_open_files(&self) -> CallResult {
        let args: ListOpenFilesRequestProto = self.request()?;
        let mut after = InodeId(u64::try_from(args.id).unwrap_or(0));
        let path = args.path.unwrap_or_default();
        let blocking = i32::from(OpenFilesType::BlockingDecommission);
        let is_blocking = args.types.contains(&blocking);
        // The NameNode can return an empty page even though more pages follow. Skip such pages,
        // because the Java client would stop at the first one.
        let (files, next) = loop {
            let path = path.clone();
            let page = self.forward(if is_blocking {
                Request::ListFilesBlockingDecommission { after, path }
            } else {
                Request::ListOpenFiles { after, path }
            });
            let (files, next) =
                parts!(page.await?, Response::OpenFiles { files, next } => (files, next));
            match next {
                Some(next) if files.is_empty() && next > after => after = next,
                next => break (files, next),
            }
        };
        let entries = files.into_iter().map(|file| OpenFileProto {
            id: i64::try_from(file.inode.0).unwrap_or(i64::MAX),
            path: file.path,
            client_name: file.holder.to_string(),
            client_machine: String::new(),
        });
        response(&ListOpenFilesResponseProto {
            entries: entries.collect(),
            has_more: next.is_some(),
            types: args.types,
        })
    }

    /// Reports DataNodes whose network or disks are much slower than those of their peers.
    pub(crate) async fn get_slow_datanode_report(&self) -> CallResult {
        let nodes = self.all_datanodes().await?;
        let slow = nodes.iter().filter(|node| !node.slow.is_empty());
        let di = slow.map(|node| self.datanode_info(node)).collect();
        response(&GetDatanodeReportResponseProto { di })
    }

    fn datanode_info(&self, node: &DatanodeStatus) -> DatanodeInfoProto {
        let front_end = self.front_end;
        datanode_info(node, front_end.env.wall_ms(), front_end.options().https)
    }

    async fn all_datanodes(&self) -> Result<Vec<DatanodeStatus>, Failure> {
        let report = self.admin_call(admin::Request::DatanodeReport).await?;
        Ok(parts!(report, admin::Response::Datanodes { nodes, .. } => nodes))
    }

    /// Returns the DataNodes in the requested state. Requires superuser privileges.
    async fn datanodes(&self) -> Result<Vec<DatanodeStatus>, Failure> {
        let args: GetDatanodeReportRequestProto = self.request()?;
        let nodes = self.all_datanodes().await?;
        let report_type = args.r#type();
        Ok(nodes
            .into_iter()
            .filter(|node| matches_report_type(report_type, node.state))
            .collect())
    }

    pub(crate) async fn get_datanode_report(&self) -> CallResult {
        let nodes = self.datanodes().await?;
        let di = nodes.iter().map(|node| self.datanode_info(node)).collect();
        response(&GetDatanodeReportResponseProto { di })
    }

    pub(crate) async fn get_datanode_storage_report(&self) -> CallResult {
        let nodes = self.datanodes().await?;
        let reports = nodes.iter().map(|node| DatanodeStorageReportProto {
            datanode_info: self.datanode_info(node),
            storage_reports: node.storages.iter().map(storage_report).collect(),
        });
        response(&GetDatanodeStorageReportResponseProto {
            datanode_storage_reports: reports.collect(),
        })
    }

    pub(crate) async fn set_safe_mode(&self) -> CallResult {
        let args: SetSafeModeRequestProto = self.request()?;
        if args.checked.unwrap_or(false) {
            let state = self.service_state().await?;
            if state != HaState::Active {
                let is_write = args.action != i32::from(SafeModeAction::Get);
                return Err(Fault::not_active(state, is_write, "Use the active NameNode").into());
            }
        }
        let action = match SafeModeAction::try_from(args.action) {
            Ok(SafeModeAction::Get) => admin::SafeModeAction::Get,
            Ok(SafeModeAction::Enter) => admin::SafeModeAction::Enter,
            Ok(SafeModeAction::Leave) => admin::SafeModeAction::Leave,
            Ok(SafeModeAction::ForceExit) => admin::SafeModeAction::ForceExit,
            Err(_) => return Err(Failure::unsupported("this setSafeMode action")),
        };
        let request = admin::Request::SafeMode { action };
        let answer = match action {
            // Any user may query the state.
            admin::SafeModeAction::Get => self.front_end.namenode.admin(request).await?,
            _ => self.admin_call(request).await?,
        };
        let result = parts!(answer, admin::Response::SafeMode { on, .. } => on);
        response(&FlagProto { result })
    }

    pub(crate) async fn set_balancer_bandwidth(&self) -> CallResult {
        let args: SetBalancerBandwidthRequestProto = self.request()?;
        let Ok(bytes_per_s) = u64::try_from(args.bandwidth) else {
            let message = "Bandwidth should not be negative";
            return Err(Failure::new(exception::ILLEGAL_ARGUMENT, message));
        };
        self.admin_command(admin::Request::SetBalancerBandwidth { bytes_per_s })
            .await
    }

    pub(crate) async fn get_current_edit_log_txid(&self) -> CallResult {
        let answer = self.forward(Request::GetCurrentTxid).await?;
        let value = parts!(answer, Response::CurrentTxid { txid } => txid.0);
        response(&NumberProto { value })
    }

    pub(crate) async fn get_edits_from_txid(&self) -> CallResult {
        let NumberProto { value } = self.request()?;
        // The txid is signed, and a negative one lies before the start of the journal.
        let from = TxId((value as i64).max(0).unsigned_abs());
        let answer = self.forward(Request::GetEvents { from }).await?;
        let page = parts!(answer, Response::Events { page } => page);
        response(&GetEditsFromTxidResponseProto::new(from, page)?)
    }
}

fn admin_state(state: DatanodeState) -> AdminStateProto {
    match state {
        DatanodeState::Decommissioning => AdminStateProto::DecommissionInprogress,
        DatanodeState::Decommissioned => AdminStateProto::Decommissioned,
        DatanodeState::EnteringMaintenance => AdminStateProto::EnteringMaintenance,
        state if state.is_in_maintenance() => AdminStateProto::InMaintenance,
        _ => AdminStateProto::Normal,
    }
}

/// Returns whether a report includes DataNodes in this state. Rejected DataNodes never appear in a
/// report.
fn matches_report_type(report_type: DatanodeReportType, state: DatanodeState) -> bool {
    match report_type {
        DatanodeReportType::All => state != DatanodeState::Refused,
        DatanodeReportType::Live => state.is_alive(),
        DatanodeReportType::Dead => state.is_dead(),
        DatanodeReportType::Decommissioning => state == DatanodeState::Decommissioning,
        DatanodeReportType::EnteringMaintenance => state == DatanodeState::EnteringMaintenance,
        DatanodeReportType::InMaintenance => state.is_in_maintenance(),
    }
}

fn datanode_info(node: &DatanodeStatus, now_ms: u64, https: bool) -> DatanodeInfoProto {
    let mut info = DatanodeInfoProto::from_target(&ReplicaTarget {
        datanode: node.uuid,
        storage: StorageUuid::default(),
        name: node.name.clone(),
        address: node.address,
        shards: node.shards,
        rack: node.rack.clone(),
        storage_type: Default::default(),
        http_port: node.http_address.port(),
        host_name: node.host_name.clone(),
        is_restarting: false,
    });
    if https {
        info.id.use_https();
    }
    let sum = |part: fn(&StorageReport) -> u64| node.storages.iter().map(part).sum::<u64>();
    let (capacity, used, remaining) = (
        sum(|storage| storage.capacity),
        sum(|storage| storage.used),
        sum(|storage| storage.remaining),
    );
    info.capacity = Some(capacity);
    info.dfs_used = Some(used);
    info.remaining = Some(remaining);
    info.block_pool_used = Some(sum(|storage| storage.pool_used));
    info.non_dfs_used = Some(capacity.saturating_sub(used).saturating_sub(remaining));
    info.last_update = Some(now_ms.saturating_sub(node.last_contact_ms));
    info.last_block_report_time = node.last_report_ms.map(|it| now_ms.saturating_sub(it));
    info.xceiver_count = Some(node.streams);
    info.admin_state = Some(admin_state(node.state).into());
    info.num_blocks = Some(u32::try_from(node.replicas).unwrap_or(u32::MAX));
    info
}

fn storage_report(storage: &StorageReport) -> StorageReportProto {
    let storage_uuid = storage.storage.to_string();
    StorageReportProto {
        storage_uuid: storage_uuid.clone(),
        failed: Some(storage.failed),
        capacity: Some(storage.capacity),
        dfs_used: Some(storage.used),
        remaining: Some(storage.remaining),
        block_pool_used: Some(storage.pool_used),
        storage: Some(DatanodeStorageProto {
            storage_uuid,
            storage_type: Some(StorageTypeProto::from(storage.storage_type).into()),
        }),
    }
}
