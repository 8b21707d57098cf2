//! Converts Hadal's types to Hadoop's messages and back.
//!
//! Clients echo the DataNode and block descriptions that they receive: to the NameNode when setting
//! up a new pipeline, and to a DataNode when listing its downstream targets. Any information that
//! Hadal needs in those requests must therefore be stored in a field that clients preserve.

use super::{
    BlockStoragePolicyProto, ChecksumTypeProto, ContentSummaryProto, DatanodeIdProto,
    DatanodeInfoProto, ExtendedBlockProto, FileEncryptionInfoProto, FileTypeProto,
    FsPermissionProto, FsServerDefaultsProto, HdfsFileStatusProto, LocatedBlockProto,
    LocatedBlocksProto, QuotaUsageProto, StorageTypeProto, StorageTypeQuotaInfoProto,
    StorageTypeQuotaInfosProto, StorageTypesProto, TokenProto,
};
use bytes::Bytes;
use hadal_proto::client::{
    BlockToken, ContentSummary, FileStatus, LocatedBlock, LocatedBlocks, ReplicaTarget,
    ServerDefaults,
};
use hadal_proto::encryption::{CIPHER_SUITE, FileEncryption, PROTOCOL_VERSION};
use hadal_proto::storage::{StoragePolicy, StorageType};
use hadal_types::{
    Block, BlockId, BlockPoolId, CrcType, DatanodeUuid, GenerationStamp, StorageUuid,
};
use std::fmt;
use std::net::IpAddr;

/// The token kind that Hadoop uses for block tokens.
const BLOCK_TOKEN_KIND: &str = "HDFS_BLOCK_TOKEN";
/// HDFS's default number of bytes per checksum, which differs from Hadal's. Hadoop clients get this
/// value so that their file checksums match those of identical files in HDFS.
pub const BYTES_PER_CHECKSUM: u32 = 512;
/// HDFS's ID for the `HOT` storage policy.
pub const HOT_POLICY_ID: u32 = 7;

/// HDFS's packet and buffer sizes. Hadal's own packets are larger than Hadoop clients expect.
const WRITE_PACKET_SIZE: u32 = 64 << 10;
const FILE_BUFFER_SIZE: u32 = 4 << 10;

impl ExtendedBlockProto {
    /// Qualifies `block` with its pool.
    #[must_use]
    pub fn new(pool: &BlockPoolId, block: &Block) -> Self {
        Self {
            pool_id: pool.0.clone(),
            block_id: block.id.0,
            generation_stamp: block.generation_stamp.0,
            num_bytes: Some(block.length),
        }
    }

    /// The block without its pool.
    #[must_use]
    pub fn block(&self) -> Block {
        Block {
            id: BlockId(self.block_id),
            generation_stamp: GenerationStamp(self.generation_stamp),
            length: self.num_bytes.unwrap_or(0),
        }
    }

    /// The block pool ID.
    #[must_use]
    pub fn pool(&self) -> BlockPoolId {
        BlockPoolId(self.pool_id.clone())
    }
}

/// Matches HDFS's `ExtendedBlock.toString`.
impl fmt::Display for ExtendedBlockProto {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}:{}_{}",
            self.pool_id,
            BlockId(self.block_id),
            self.generation_stamp
        )
    }
}

impl TokenProto {
    /// Wraps a Hadal block token in the format that Hadoop clients expect.
    #[must_use]
    pub fn from_block_token(token: &BlockToken) -> Self {
        Self {
            identifier: Bytes::new(),
            password: token.bytes.clone(),
            kind: BLOCK_TOKEN_KIND.into(),
            service: String::new(),
        }
    }
}

impl DatanodeIdProto {
    /// Describes a DataNode to clients.
    ///
    /// * Both DataTransferProtocol and ClientDatanodeProtocol are served over TCP, at the same IP
    ///   address and port that the DataNode's first shard uses for UDP. The first bytes of a
    ///   connection identify the protocol: Hadoop RPC starts with `hrpc`.
    /// * `datanodeUuid` is opaque to clients. It holds Hadal's ID, followed by the shard count if
    ///   there is more than one shard (`dn-0123...cdef/4`). When a client sends this value back,
    ///   the server can use it to dial the shard that owns a block.
    #[must_use]
    pub fn from_target(target: &ReplicaTarget) -> Self {
        let port = u32::from(target.address.port());
        let datanode_uuid = match target.shards {
            0 | 1 => target.datanode.to_string(),
            shards => format!("{}/{shards}", target.datanode),
        };
        Self {
            host_name: target.host(),
            ip_addr: host_of(target.address.ip()),
            datanode_uuid,
            xfer_port: port,
            info_port: target.http_port.into(),
            ipc_port: port,
            info_secure_port: None,
        }
    }

    /// Reports the DataNode's web port as an HTTPS port.
    pub fn use_https(&mut self) {
        self.info_secure_port = Some(std::mem::take(&mut self.info_port));
    }

    /// Returns the DataNode's UUID, or `None` if this is not a Hadal DataNode.
    #[must_use]
    pub fn uuid(&self) -> Option<DatanodeUuid> {
        self.uuid_and_shards().map(|(uuid, _)| uuid)
    }

    fn uuid_and_shards(&self) -> Option<(DatanodeUuid, u16)> {
        let (uuid, shards) = match self.datanode_uuid.split_once('/') {
            Some((uuid, shards)) => (uuid, shards.parse().ok()?),
            None => (self.datanode_uuid.as_str(), 1),
        };
        Some((DatanodeUuid(parse_prefixed_hex("dn-", uuid)?), shards))
    }

    /// Reverses [`Self::from_target`]. The result has the given storage, but no names or rack.
    /// Returns `None` if this is not a Hadal DataNode.
    #[must_use]
    pub fn target(&self, storage: StorageUuid) -> Option<ReplicaTarget> {
        let (datanode, shards) = self.uuid_and_shards()?;
        let address = format!("{}:{}", self.ip_addr, self.xfer_port)
            .parse()
            .ok()?;
        Some(ReplicaTarget {
            datanode,
            storage,
            name: String::new(),
            address,
            shards,
            rack: String::new(),
            storage_type: Default::default(),
            http_port: 0,
            host_name: Default::default(),
            is_restarting: false,
        })
    }
}

impl DatanodeInfoProto {
    /// Describes a DataNode, including its rack but not its statistics.
    #[must_use]
    pub fn from_target(target: &ReplicaTarget) -> Self {
        Self {
            id: DatanodeIdProto::from_target(target),
            location: Some(target.rack.clone()),
            ..Self::default()
        }
    }

    /// Like [`DatanodeIdProto::target`], but also fills in the rack.
    #[must_use]
    pub fn target(&self, storage: StorageUuid) -> Option<ReplicaTarget> {
        let mut target = self.id.target(storage)?;
        target.rack = self.location.clone().unwrap_or_default();
        Some(target)
    }
}

impl LocatedBlockProto {
    /// Converts a block or striped group and its locations. Clients see a member of a converted
    /// group as an ordinary block.
    #[must_use]
    pub fn new(pool: &BlockPoolId, block: &LocatedBlock) -> Self {
        match &block.group {
            Some(located) if located.group.is_striped() => Self::striped(pool, block, located),
            _ => Self::on_targets(pool, block, block.locations.iter()),
        }
    }

    pub(super) fn on_targets<'a>(
        pool: &BlockPoolId,
        block: &LocatedBlock,
        targets: impl Iterator<Item = &'a ReplicaTarget> + Clone,
    ) -> Self {
        let replicas = || targets.clone();
        let locs: Vec<_> = replicas().map(DatanodeInfoProto::from_target).collect();
        Self {
            b: ExtendedBlockProto::new(pool, &block.block),
            offset: block.offset,
            corrupt: block.corrupt,
            block_token: TokenProto::from_block_token(&block.token),
            is_cached: vec![false; locs.len()],
            storage_types: replicas()
                .map(|target| StorageTypeProto::from(target.storage_type).into())
                .collect(),
            storage_ids: replicas()
                .map(|target| target.storage.to_string())
                .collect(),
            locs,
            block_indices: None,
            block_tokens: Vec::new(),
        }
    }
}

impl From<&FileEncryption> for FileEncryptionInfoProto {
    fn from(FileEncryption { key_name, key }: &FileEncryption) -> Self {
        Self {
            suite: CIPHER_SUITE,
            crypto_protocol_version: PROTOCOL_VERSION,
            key: key.material.clone(),
            iv: key.iv.into(),
            key_name: key_name.clone(),
            ez_key_version_name: key.version.clone(),
        }
    }
}

impl LocatedBlocksProto {
    /// Converts a file's blocks. The length excludes the last block of an open replicated file, so
    /// readers get that block's length from a DataNode.
    #[must_use]
    pub fn new(file: &LocatedBlocks) -> Self {
        if let Some(policy) = file.ec_policy {
            return Self::striped(file, policy);
        }
        let last = file.last_block();
        let open = last.filter(|last| last.under_construction);
        let convert = |block| LocatedBlockProto::new(&file.pool, block);
        let mut last_block = last.map(convert);
        if let Some(last) = &mut last_block
            && open.is_some_and(|open| !open.may_be_unwritten())
        {
            // Report at least one byte, because a length of zero may only mean that the writer
            // never recorded a length. `DFSInputStream` would treat a zero-length block as empty,
            // whereas a nonzero length makes it throw if no DataNode can provide the real length.
            last.b.num_bytes = last.b.num_bytes.max(Some(1));
        }
        Self {
            file_length: file.file_length - open.map_or(0, |open| open.block.length),
            blocks: file.blocks.iter().map(convert).collect(),
            under_construction: file.under_construction,
            last_block,
            is_last_block_complete: last.is_some() && open.is_none(),
            file_encryption_info: file.encryption.as_deref().map(|it| Box::new(it.into())),
            ec_policy: None,
        }
    }
}

impl HdfsFileStatusProto {
    /// Converts the status of the requested path itself. The name is left empty because clients
    /// would append it to the path.
    #[must_use]
    pub fn unnamed(status: FileStatus) -> Self {
        let file_type = if status.is_dir {
            FileTypeProto::IsDir
        } else {
            FileTypeProto::IsFile
        };
        let flags = u32::from(status.has_acl)
            | (u32::from(status.is_encrypted) << 1)
            | (u32::from(status.ec_policy.is_some()) << 2)
            | (u32::from(status.is_snapshottable) << 3);
        // Hadoop 2 predates `flags`, and looks for these two above the mode. Hadoop 3 ignores them.
        let legacy_flags =
            (u32::from(status.has_acl) << 12) | (u32::from(status.is_encrypted) << 13);
        Self {
            file_type: file_type.into(),
            path: Bytes::new(),
            length: status.length,
            permission: FsPermissionProto {
                perm: u32::from(status.permission) | legacy_flags,
            },
            owner: status.owner,
            group: status.group,
            modification_time: status.modified_ms,
            access_time: status.accessed_ms,
            block_replication: Some(status.replication.into()),
            blocksize: Some(status.block_size),
            locations: status
                .locations
                .map(|blocks| Box::new(LocatedBlocksProto::new(&blocks))),
            file_id: Some(status.inode.0),
            children_num: Some(i32::try_from(status.children).unwrap_or(i32::MAX)),
            storage_policy: Some(status.storage_policy.map_or(0, |it| u32::from(it.tag()))),
            ec_policy: status.ec_policy.map(|policy| Box::new(policy.into())),
            file_encryption_info: status.encryption.as_deref().map(|it| Box::new(it.into())),
            flags: (flags != 0).then_some(flags),
        }
    }

    /// Converts the status of a directory entry.
    #[must_use]
    pub fn named(mut status: FileStatus) -> Self {
        Self {
            path: core::mem::take(&mut status.name).into(),
            ..Self::unnamed(status)
        }
    }
}

impl From<StorageType> for StorageTypeProto {
    fn from(storage_type: StorageType) -> Self {
        match storage_type {
            StorageType::Ssd => Self::Ssd,
            StorageType::Disk => Self::Disk,
            StorageType::Archive => Self::Archive,
        }
    }
}

/// Converts the storage type that a writer passes on from the NameNode to a DataNode. The
/// protocol's default is DISK, which also stands in for the types that no Hadal volume can have.
#[must_use]
pub fn requested_storage_type(number: Option<i32>) -> StorageType {
    let is_requested = |it: &StorageType| number == Some(StorageTypeProto::from(*it) as i32);
    StorageType::ALL
        .into_iter()
        .find(is_requested)
        .unwrap_or(StorageType::Disk)
}

impl From<StoragePolicy> for BlockStoragePolicyProto {
    fn from(policy: StoragePolicy) -> Self {
        let types = |types: &[StorageType]| StorageTypesProto {
            storage_types: types
                .iter()
                .map(|it| StorageTypeProto::from(*it).into())
                .collect(),
        };
        Self {
            policy_id: policy.tag().into(),
            name: policy.hdfs_name().into(),
            creation_policy: types(&policy.distinct_types()),
            creation_fallback_policy: Some(types(policy.creation_fallbacks())),
            replication_fallback_policy: Some(types(policy.replication_fallbacks())),
        }
    }
}

/// Returns the default number of bytes per checksum for Hadoop clients. The result is always a
/// divisor of the default block size, because `FileContext` refuses to create files otherwise.
#[must_use]
pub fn bytes_per_checksum(defaults: &ServerDefaults) -> u32 {
    let zeros = defaults.block_size.trailing_zeros();
    1 << zeros.min(BYTES_PER_CHECKSUM.ilog2())
}

impl FsServerDefaultsProto {
    /// Converts the server defaults.
    #[must_use]
    pub fn new(defaults: &ServerDefaults, encrypt_data_transfer: bool) -> Self {
        Self {
            block_size: defaults.block_size,
            bytes_per_checksum: bytes_per_checksum(defaults),
            write_packet_size: WRITE_PACKET_SIZE,
            replication: defaults.replication.into(),
            file_buffer_size: FILE_BUFFER_SIZE,
            encrypt_data_transfer: Some(encrypt_data_transfer),
            trash_interval: Some(defaults.trash_interval_minutes()),
            checksum_type: Some(ChecksumTypeProto::ChecksumCrc32c.into()),
            key_provider_uri: Some(defaults.key_provider_uri.clone()),
            policy_id: Some(HOT_POLICY_ID),
        }
    }
}

impl From<CrcType> for ChecksumTypeProto {
    fn from(kind: CrcType) -> Self {
        match kind {
            CrcType::Crc32 => Self::ChecksumCrc32,
            CrcType::Crc32c => Self::ChecksumCrc32c,
            CrcType::Null => Self::ChecksumNull,
        }
    }
}

impl ContentSummaryProto {
    /// Converts a content summary.
    #[must_use]
    pub fn new(summary: &ContentSummary) -> Self {
        Self {
            length: summary.length,
            file_count: summary.files,
            directory_count: summary.directories,
            quota: quota(summary.quota),
            space_consumed: summary.space_consumed,
            space_quota: quota(summary.space_quota),
            type_quota_infos: type_quotas(summary),
            snapshot_length: Some(summary.in_snapshots.length),
            snapshot_file_count: Some(summary.in_snapshots.files),
            snapshot_directory_count: Some(summary.in_snapshots.directories),
            snapshot_space_consumed: Some(summary.in_snapshots.space_consumed),
            erasure_coding_policy: Some(erasure_coding_label(summary)),
        }
    }
}

/// Returns the policy name that `count -e` shows for the summarized path.
#[must_use]
pub fn erasure_coding_label(summary: &ContentSummary) -> String {
    let is_file = summary.directories == 0;
    match summary.layout {
        Some(policy) => policy.to_string(),
        None if is_file => "Replicated".into(),
        None => String::new(),
    }
}

impl QuotaUsageProto {
    /// Extracts the quotas and their usage from a content summary.
    #[must_use]
    pub fn new(summary: &ContentSummary) -> Self {
        Self {
            file_and_directory_count: summary.files + summary.directories,
            quota: quota(summary.quota),
            space_consumed: summary.space_consumed,
            space_quota: quota(summary.space_quota),
            type_quota_infos: type_quotas(summary),
        }
    }
}

fn type_quotas(summary: &ContentSummary) -> Option<StorageTypeQuotaInfosProto> {
    let mut types = summary.types.iter();
    let has_figures = types.any(|usage| usage.quota.is_some() || usage.consumed > 0);
    let infos = summary.types.iter().map(|usage| StorageTypeQuotaInfoProto {
        storage_type: Some(StorageTypeProto::from(usage.storage_type).into()),
        quota: quota(usage.quota),
        consumed: usage.consumed,
    });
    has_figures.then(|| StorageTypeQuotaInfosProto {
        type_quota_info: infos.collect(),
    })
}

/// Encodes a quota. Hadoop represents "no quota" as -1, even though the field is unsigned.
fn quota(quota: Option<u64>) -> u64 {
    quota.unwrap_or(u64::MAX)
}

/// Formats an IP address as a host for Hadoop clients. They append `:port` to it, so an IPv6
/// address needs brackets.
#[must_use]
pub fn host_of(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

/// Parses a storage ID in the display format of [`StorageUuid`]. Returns `None` if it is not a
/// Hadal storage ID.
#[must_use]
pub fn parse_storage(text: &str) -> Option<StorageUuid> {
    parse_prefixed_hex("DS-", text).map(StorageUuid)
}

fn parse_prefixed_hex(prefix: &str, text: &str) -> Option<u128> {
    let digits = text.strip_prefix(prefix)?;
    let all_digits = digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    u128::from_str_radix(digits, 16).ok().filter(|_| all_digits)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn target(shards: u16) -> ReplicaTarget {
        ReplicaTarget {
            datanode: DatanodeUuid(0x0123),
            storage: StorageUuid(u128::MAX),
            name: String::new(),
            address: ([10, 1, 2, 3], 9866).into(),
            shards,
            rack: "/default-rack".into(),
            storage_type: Default::default(),
            http_port: 0,
            host_name: Default::default(),
            is_restarting: false,
        }
    }

    /// Hadal must recognize the DataNode and storage IDs that clients send back to it.
    #[test]
    fn datanode_round_trips() {
        for shards in [1, 4] {
            let target = target(shards);
            let info = DatanodeInfoProto::from_target(&target);
            let storage = parse_storage(&target.storage.to_string()).unwrap();
            assert_eq!(info.target(storage).unwrap(), target);
            assert_eq!(info.id.uuid(), Some(target.datanode));
        }
    }

    pub(crate) fn blank_status() -> FileStatus {
        FileStatus {
            name: String::new(),
            inode: hadal_types::InodeId(1),
            is_dir: false,
            length: 0,
            replication: 1,
            block_size: 0,
            modified_ms: 0,
            accessed_ms: 0,
            permission: 0o1750,
            owner: String::new(),
            group: String::new(),
            children: 0,
            under_construction: false,
            locations: None,
            has_acl: false,
            is_snapshottable: false,
            storage_policy: None,
            ec_policy: None,
            is_encrypted: false,
            encryption: None,
            version: None,
            digest: None,
            checksum_kind: None,
            has_lost_bytes: false,
        }
    }

    #[test]
    fn hadoop_2_finds_acls_and_encryption_in_the_permission() {
        for (has_acl, is_encrypted, perm) in [
            (false, false, 0o1750),
            (true, false, 0o11750),
            (false, true, 0o21750),
        ] {
            let status = FileStatus {
                has_acl,
                is_encrypted,
                ..blank_status()
            };
            assert_eq!(HdfsFileStatusProto::named(status).permission.perm, perm);
        }
    }

    #[test]
    fn clients_can_append_a_port_to_an_ipv6_host() {
        let target = ReplicaTarget {
            address: "[fd00::2]:9866".parse().unwrap(),
            ..target(1)
        };
        let info = DatanodeInfoProto::from_target(&target);
        assert_eq!([&info.id.ip_addr, &info.id.host_name], ["[fd00::2]"; 2]);
        assert_eq!(info.target(target.storage).unwrap(), target);
    }

    #[test]
    fn block_token_round_trips_without_identifier() {
        let token = BlockToken {
            bytes: Bytes::from_static(b"signed"),
        };
        let proto = TokenProto::from_block_token(&token);
        assert_eq!(proto.block_token(), token);
        assert!(proto.identifier.is_empty());
    }

    #[test]
    fn foreign_storage_ids_are_rejected() {
        for text in [
            "",
            "DS-",
            "DS-+123456789012345678901234567890a",
            "DS-12",
            "dn-00000000000000000000000000000123",
        ] {
            assert_eq!(parse_storage(text), None, "{text}");
        }
    }
}
