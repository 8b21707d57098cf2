//! Messages for ACLs, extended attributes, quotas and policies.

use crate::hdfs::{BlockStoragePolicyProto, FsPermissionProto};
use hadal_proto::client::{AclEntry, AclKind};
use hadal_proto::{Fault, FaultClass};

/// The request for `setStoragePolicy` and `setErasureCodingPolicy`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetPolicyRequestProto {
    /// The path to set the policy on.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The policy to set. If absent, the cluster's default erasure coding policy is used.
    #[prost(string, optional, tag = "2")]
    pub policy_name: Option<String>,
}

/// The response to `getStoragePolicy`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetStoragePolicyResponseProto {
    /// The path's own policy, or the one that it inherits.
    #[prost(message, required, tag = "1")]
    pub storage_policy: BlockStoragePolicyProto,
}

/// The request for `setAcl`, `modifyAclEntries` and `removeAclEntries`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AclRequestProto {
    /// The path whose ACL to change.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The entries to set or remove.
    #[prost(message, repeated, tag = "2")]
    pub acl_spec: Vec<AclEntryProto>,
}

/// One entry of an ACL.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AclEntryProto {
    /// The entry type: 0 is user, 1 is group, 2 is mask and 3 is other.
    #[prost(uint32, required, tag = "1")]
    pub kind: u32,
    /// The entry scope: 0 is access and 1 is default.
    #[prost(uint32, required, tag = "2")]
    pub scope: u32,
    /// A bit mask of 4 (read), 2 (write) and 1 (execute).
    #[prost(uint32, required, tag = "3")]
    pub permissions: u32,
    /// The user or group name. Absent for the owner, owning group, mask and "other" entries.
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

/// An ACL. The field for extended entries is omitted because Hadal has only permission bits.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AclStatusProto {
    /// The owner's user name.
    #[prost(string, required, tag = "1")]
    pub owner: String,
    /// The name of the owning group.
    #[prost(string, required, tag = "2")]
    pub group: String,
    /// The sticky bit.
    #[prost(bool, required, tag = "3")]
    pub sticky: bool,
    /// The permission bits.
    #[prost(message, optional, tag = "5")]
    pub permission: Option<FsPermissionProto>,
}

/// The response to `getAclStatus`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetAclStatusResponseProto {
    /// The path's ACL.
    #[prost(message, required, tag = "1")]
    pub result: AclStatusProto,
}

/// The request for `getXAttrs`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetXAttrsRequestProto {
    /// The path whose attributes to read.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The attributes to return. An empty list requests all of them.
    #[prost(message, repeated, tag = "2")]
    pub x_attrs: Vec<XAttrProto>,
}

/// The name of an extended attribute.
#[derive(Clone, PartialEq, prost::Message)]
pub struct XAttrProto {
    /// The namespace: 0 is user, 1 is trusted, 2 is security, 3 is system and 4 is raw.
    #[prost(uint32, required, tag = "1")]
    pub namespace: u32,
    /// The name without its namespace.
    #[prost(string, required, tag = "2")]
    pub name: String,
}

/// The extended attribute namespaces, indexed by their protocol number.
pub const XATTR_NAMESPACES: [&str; 5] = ["user", "trusted", "security", "system", "raw"];

impl XAttrProto {
    /// Returns the name with its namespace prefix, such as `user.color`.
    #[must_use]
    pub fn prefixed_name(&self) -> String {
        let namespace = XATTR_NAMESPACES.get(self.namespace as usize);
        format!("{}.{}", namespace.unwrap_or(&"unknown"), self.name)
    }
}

/// An empty response to `listCachePools`, `listCacheDirectives`, `listEncryptionZones` or
/// `listReencryptionStatus`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct EmptyBatchProto {
    /// Whether another page follows.
    #[prost(bool, required, tag = "2")]
    pub has_more: bool,
}
