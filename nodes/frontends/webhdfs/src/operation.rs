//! The REST API's operations.

use crate::attributes::Attribute;
use crate::erasure::EcOperation;
use crate::snapshot::SnapshotOperation;
use axum::http::Method;
use hadal_http::exception::{RemoteException, UNSUPPORTED};

/// The operations that Hadal supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Operation {
    Open,
    GetFileStatus,
    ListStatus,
    ListStatusBatch,
    GetContentSummary,
    GetQuotaUsage,
    GetFileChecksum,
    GetHomeDirectory,
    GetTrashRoot,
    MoveToTrash,
    RestoreFromTrash,
    GetServerDefaults,
    GetFileBlockLocations,
    GetBlockLocations,
    CheckAccess,
    GetStatus,
    Create,
    Mkdirs,
    Rename,
    SetReplication,
    SetOwner,
    SetPermission,
    SetTimes,
    SetQuota,
    SetTypeQuota,
    Snapshot(SnapshotOperation),
    Append,
    Concat,
    Truncate,
    Delete,
    Attribute(Attribute),
    GetLinkTarget,
    GetTrashRoots,
    Ec(EcOperation),
    StoragePolicy(PolicyOperation),
    Token(TokenOperation),
}

/// Operations on delegation tokens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TokenOperation {
    Get,
    Renew,
    Cancel,
}

/// Operations on storage policies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PolicyOperation {
    GetAll,
    Get,
    Set,
    Unset,
    Satisfy,
}

impl Operation {
    /// Looks up an operation by its HTTP method and uppercase name.
    pub(crate) fn parse(method: &Method, name: &str) -> Result<Self, RemoteException> {
        Ok(match (method.as_str(), name) {
            ("GET", "OPEN") => Self::Open,
            // These are equivalent because Hadal has no symbolic links.
            ("GET", "GETFILESTATUS" | "GETFILELINKSTATUS") => Self::GetFileStatus,
            ("GET", "LISTSTATUS") => Self::ListStatus,
            ("GET", "LISTSTATUS_BATCH") => Self::ListStatusBatch,
            ("GET", "GETCONTENTSUMMARY") => Self::GetContentSummary,
            ("GET", "GETQUOTAUSAGE") => Self::GetQuotaUsage,
            ("GET", "GETFILECHECKSUM") => Self::GetFileChecksum,
            ("GET", "GETHOMEDIRECTORY") => Self::GetHomeDirectory,
            ("GET", "GETTRASHROOT") => Self::GetTrashRoot,
            ("GET", "GETSERVERDEFAULTS") => Self::GetServerDefaults,
            ("GET", "GETFILEBLOCKLOCATIONS") => Self::GetFileBlockLocations,
            ("GET", "GET_BLOCK_LOCATIONS") => Self::GetBlockLocations,
            ("GET", "CHECKACCESS") => Self::CheckAccess,
            ("GET", "GETSTATUS") => Self::GetStatus,
            ("PUT", "CREATE") => Self::Create,
            ("PUT", "MKDIRS") => Self::Mkdirs,
            ("PUT", "RENAME") => Self::Rename,
            // HDFS does not have these two. The web UI uses them.
            ("PUT", "MOVETOTRASH") => Self::MoveToTrash,
            ("PUT", "RESTOREFROMTRASH") => Self::RestoreFromTrash,
            ("PUT", "SETREPLICATION") => Self::SetReplication,
            ("PUT", "SETOWNER") => Self::SetOwner,
            ("PUT", "SETPERMISSION") => Self::SetPermission,
            ("PUT", "SETTIMES") => Self::SetTimes,
            ("PUT", "SETQUOTA") => Self::SetQuota,
            ("PUT", "SETQUOTABYSTORAGETYPE") => Self::SetTypeQuota,
            ("PUT", "ALLOWSNAPSHOT") => Self::Snapshot(SnapshotOperation::Allow),
            ("PUT", "DISALLOWSNAPSHOT") => Self::Snapshot(SnapshotOperation::Disallow),
            ("PUT", "CREATESNAPSHOT") => Self::Snapshot(SnapshotOperation::Create),
            ("PUT", "RENAMESNAPSHOT") => Self::Snapshot(SnapshotOperation::Rename),
            ("DELETE", "DELETESNAPSHOT") => Self::Snapshot(SnapshotOperation::Delete),
            ("GET", "GETSNAPSHOTTABLEDIRECTORYLIST") => {
                Self::Snapshot(SnapshotOperation::ListDirectories)
            }
            ("GET", "GETSNAPSHOTLIST") => Self::Snapshot(SnapshotOperation::List),
            ("GET", "GETSNAPSHOTDIFF") => Self::Snapshot(SnapshotOperation::Diff),
            ("GET", "GETSNAPSHOTDIFFLISTING") => Self::Snapshot(SnapshotOperation::DiffListing),
            ("POST", "APPEND") => Self::Append,
            ("POST", "CONCAT") => Self::Concat,
            ("POST", "TRUNCATE") => Self::Truncate,
            ("DELETE", "DELETE") => Self::Delete,
            ("GET", "GETLINKTARGET") => Self::GetLinkTarget,
            ("GET", "GETTRASHROOTS") => Self::GetTrashRoots,
            ("GET", "GETACLSTATUS") => Self::Attribute(Attribute::GetAclStatus),
            ("PUT", "SETACL") => Self::Attribute(Attribute::SetAcl),
            ("PUT", "MODIFYACLENTRIES") => Self::Attribute(Attribute::ModifyAclEntries),
            ("PUT", "REMOVEACLENTRIES") => Self::Attribute(Attribute::RemoveAclEntries),
            ("PUT", "REMOVEDEFAULTACL") => Self::Attribute(Attribute::RemoveDefaultAcl),
            ("PUT", "REMOVEACL") => Self::Attribute(Attribute::RemoveAcl),
            ("PUT", "SETXATTR") => Self::Attribute(Attribute::SetXAttr),
            ("PUT", "REMOVEXATTR") => Self::Attribute(Attribute::RemoveXAttr),
            ("GET", "GETXATTRS") => Self::Attribute(Attribute::GetXAttrs),
            ("GET", "LISTXATTRS") => Self::Attribute(Attribute::ListXAttrs),
            ("GET", "GETALLSTORAGEPOLICY") => Self::StoragePolicy(PolicyOperation::GetAll),
            ("GET", "GETSTORAGEPOLICY") => Self::StoragePolicy(PolicyOperation::Get),
            ("PUT", "SETSTORAGEPOLICY") => Self::StoragePolicy(PolicyOperation::Set),
            ("POST", "UNSETSTORAGEPOLICY") => Self::StoragePolicy(PolicyOperation::Unset),
            ("PUT", "SATISFYSTORAGEPOLICY") => Self::StoragePolicy(PolicyOperation::Satisfy),
            ("GET", "GETECPOLICY") => Self::Ec(EcOperation::Get),
            ("PUT", "SETECPOLICY") => Self::Ec(EcOperation::Set),
            ("POST", "UNSETECPOLICY") => Self::Ec(EcOperation::Unset),
            ("PUT", "ENABLEECPOLICY") => Self::Ec(EcOperation::SetEnabled(true)),
            ("PUT", "DISABLEECPOLICY") => Self::Ec(EcOperation::SetEnabled(false)),
            ("GET", "GETECPOLICIES") => Self::Ec(EcOperation::ListPolicies),
            ("GET", "GETECCODECS") => Self::Ec(EcOperation::ListCodecs),
            ("GET", "GETDELEGATIONTOKEN") => Self::Token(TokenOperation::Get),
            ("PUT", "RENEWDELEGATIONTOKEN") => Self::Token(TokenOperation::Renew),
            ("PUT", "CANCELDELEGATIONTOKEN") => Self::Token(TokenOperation::Cancel),
            ("GET" | "PUT" | "POST" | "DELETE", "NULL") | ("PUT", "CREATESYMLINK") => {
                return Err(unsupported(name));
            }
            (method, name) => {
                let reason = format!("{name} is not a valid {method} operation.");
                return Err(RemoteException::parameter("op", reason));
            }
        })
    }
}

/// Creates the error for an HDFS operation that Hadal does not support.
pub(crate) fn unsupported(name: &str) -> RemoteException {
    RemoteException::new(UNSUPPORTED, format!("op={name} is not supported"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_http::exception::ILLEGAL_ARGUMENT;

    #[test]
    fn operation_requires_the_correct_http_method() {
        let parse = Operation::parse;
        assert_eq!(parse(&Method::PUT, "MKDIRS").unwrap(), Operation::Mkdirs);
        let error = parse(&Method::GET, "MKDIRS").unwrap_err();
        assert_eq!(error.class, ILLEGAL_ARGUMENT);
        assert!(
            error
                .message
                .contains("MKDIRS is not a valid GET operation")
        );
    }

    #[test]
    fn error_names_the_unsupported_operation() {
        for (method, name) in [(Method::PUT, "CREATESYMLINK"), (Method::GET, "NULL")] {
            let error = Operation::parse(&method, name).unwrap_err();
            assert_eq!(error.class, UNSUPPORTED);
            assert_eq!(error.message, format!("op={name} is not supported"));
        }
    }
}
