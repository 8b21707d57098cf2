//! Messages for access control lists.

use crate::hdfs::FsPermissionProto;
use hadal_proto::client::{AclEntry, AclKind};
use hadal_proto::{Fault, FaultClass};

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
        let (Some(kind), 0..=1, Ok(access @ 0..=7)) = (
            AclKind::ALL.get(entry.kind as usize).copied(),
            entry.scope,
            u8::try_from(entry.permissions),
        ) else {
            let message = format!("malformed ACL entry: {entry:?}");
            return Err(Fault::new(FaultClass::InvalidArgument, message));
        };
        Ok(Self {
            is_default: entry.scope == 1,
            kind,
            name: entry.name.unwrap_or_default(),
            access,
        })
    }
}

impl From<AclEntry> for AclEntryProto {
    fn from(entry: AclEntry) -> Self {
        Self {
            kind: entry.kind.tag().into(),
            scope: entry.is_default.into(),
            permissions: entry.access.into(),
            name: (!entry.name.is_empty()).then_some(entry.name),
        }
    }
}

/// A path's ownership and ACL.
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
    /// The entries that the permission bits do not represent.
    #[prost(message, repeated, tag = "4")]
    pub entries: Vec<AclEntryProto>,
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
