//! Messages about ACLs, extended attributes, quotas and policies.

use crate::hdfs::{BlockStoragePolicyProto, FsPermissionProto};
use hadal_proto::client::{AclEntry, AclKind, QuotaChange};
use hadal_proto::{Fault, FaultClass};

/// To setStoragePolicy and setErasureCodingPolicy.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetPolicyRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Absent for the cluster's default erasure coding policy.
    #[prost(string, optional, tag = "2")]
    pub policy_name: Option<String>,
}

/// From getStoragePolicy.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetStoragePolicyResponseProto {
    /// The path's own policy, or the one that it inherits.
    #[prost(message, required, tag = "1")]
    pub storage_policy: BlockStoragePolicyProto,
}

/// To setAcl, modifyAclEntries and removeAclEntries.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AclRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The entries to set or remove.
    #[prost(message, repeated, tag = "2")]
    pub acl_spec: Vec<AclEntryProto>,
}

/// One entry of an ACL.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AclEntryProto {
    /// 0: user, 1: group, 2: mask, 3: other.
    #[prost(uint32, required, tag = "1")]
    pub kind: u32,
    /// 0: access, 1: default.
    #[prost(uint32, required, tag = "2")]
    pub scope: u32,
    /// A sum of 4 (read), 2 (write) and 1 (execute).
    #[prost(uint32, required, tag = "3")]
    pub permissions: u32,
    /// Absent for the inode's own owner and group, the mask and others.
    #[prost(string, optional, tag = "4")]
    pub name: Option<String>,
}

impl TryFrom<AclEntryProto> for AclEntry {
    type Error = Fault;

    fn try_from(entry: AclEntryProto) -> Result<Self, Fault> {
        let kinds = [AclKind::User, AclKind::Group, AclKind::Mask, AclKind::Other];
        let (Some(kind), 0..=1, Ok(access @ 0..=7)) = (
            kinds.get(entry.kind as usize),
            entry.scope,
            u8::try_from(entry.permissions),
        ) else {
            let message = format!("malformed ACL entry: {entry:?}");
            return Err(Fault::new(FaultClass::InvalidArgument, message));
        };
        Ok(Self {
            is_default: entry.scope == 1,
            kind: *kind,
            name: entry.name.unwrap_or_default(),
            access,
        })
    }
}

/// An ACL. The entries beyond the permission bits are omitted, because there are none.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AclStatusProto {
    /// Owner's name.
    #[prost(string, required, tag = "1")]
    pub owner: String,
    /// Group's name.
    #[prost(string, required, tag = "2")]
    pub group: String,
    /// The sticky bit.
    #[prost(bool, required, tag = "3")]
    pub sticky: bool,
    /// The permission bits.
    #[prost(message, optional, tag = "5")]
    pub permission: Option<FsPermissionProto>,
}

/// From getAclStatus.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetAclStatusResponseProto {
    /// The path's ACL.
    #[prost(message, required, tag = "1")]
    pub result: AclStatusProto,
}

/// To getXAttrs.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetXAttrsRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The attributes wanted; empty for all.
    #[prost(message, repeated, tag = "2")]
    pub x_attrs: Vec<XAttrProto>,
}

/// The name of an extended attribute.
#[derive(Clone, PartialEq, prost::Message)]
pub struct XAttrProto {
    /// 0: user, 1: trusted, 2: security, 3: system, 4: raw.
    #[prost(uint32, required, tag = "1")]
    pub namespace: u32,
    /// The name without its namespace.
    #[prost(string, required, tag = "2")]
    pub name: String,
}

/// The namespaces of extended attributes, in the order of their numbers.
pub const XATTR_NAMESPACES: [&str; 5] = ["user", "trusted", "security", "system", "raw"];

impl XAttrProto {
    /// The name as users write it, such as `user.color`.
    #[must_use]
    pub fn prefixed_name(&self) -> String {
        let namespace = XATTR_NAMESPACES.get(self.namespace as usize);
        format!("{}.{}", namespace.unwrap_or(&"unknown"), self.name)
    }
}

/// To setQuota. See [`quota_change`] for the values.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetQuotaRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub path: String,
    /// Files and directories.
    #[prost(int64, required, tag = "2")]
    pub namespace_quota: i64,
    /// Bytes times replication, in total or on one type of storage.
    #[prost(int64, required, tag = "3")]
    pub storagespace_quota: i64,
}

/// What a quota in a request means: -1 clears the quota, and the largest `long` keeps it.
///
/// # Errors
/// `InvalidArgument` for any other negative number.
pub fn quota_change(sent: i64) -> Result<QuotaChange, Fault> {
    match (sent, u64::try_from(sent)) {
        (-1, _) => Ok(QuotaChange::Clear),
        (i64::MAX, _) => Ok(QuotaChange::Keep),
        (_, Ok(limit)) => Ok(QuotaChange::Set { limit }),
        (_, Err(_)) => {
            let message = format!("Illegal value for nsQuota or ssQuota : {sent}");
            Err(Fault::new(FaultClass::InvalidArgument, message))
        }
    }
}

/// From listCachePools, listCacheDirectives, listEncryptionZones and listReencryptionStatus, without
/// the entries.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct EmptyBatchProto {
    /// Whether another page follows.
    #[prost(bool, required, tag = "2")]
    pub has_more: bool,
}
