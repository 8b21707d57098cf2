//! Messages for access control lists.

use crate::hdfs::FsPermissionProto;
use hadal_proto::client::{AclEntry, AclKind};
use hadal_proto::{Fault, FaultClass};
use hadal_protobuf::protobuf;

protobuf! {
    /// The request for `setAcl`, `modifyAclEntries` and `removeAclEntries`.
    pub message AclRequestProto {
        /// The path whose ACL to change.
        required string src = 1;
        /// The entries to set or remove.
        repeated AclEntryProto acl_spec = 2;
    }

    /// One entry of an ACL.
    pub message AclEntryProto {
        /// The entry type: 0 is user, 1 is group, 2 is mask and 3 is other.
        required uint32 kind = 1;
        /// The entry scope: 0 is access and 1 is default.
        required uint32 scope = 2;
        /// A bit mask of 4 (read), 2 (write) and 1 (execute).
        required uint32 permissions = 3;
        /// The user or group name. Absent for the owner, owning group, mask and "other" entries.
        optional string name = 4;
    }

    /// A path's ownership and ACL.
    pub message AclStatusProto {
        /// The owner's user name.
        required string owner = 1;
        /// The name of the owning group.
        required string group = 2;
        /// The sticky bit.
        required bool sticky = 3;
        /// The entries that the permission bits do not represent.
        repeated AclEntryProto entries = 4;
        /// The permission bits.
        optional FsPermissionProto permission = 5;
    }

    /// The response to `getAclStatus`.
    pub message GetAclStatusResponseProto {
        /// The path's ACL.
        required AclStatusProto result = 1;
    }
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
